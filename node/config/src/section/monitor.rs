//! `[[monitor]]`: a periodic health check, and the recovery that follows if it fails.
//!
//! `recovery.target` is a resource, a group, or `cluster` for every group on the server where the check failed. The
//! target is restarted `restarts` times (default 0) on its server, then failed over `failovers` times (default 1), and
//! then the action `final` (default `none`) is taken. An `ip` monitor triggers recovery only if another server of the
//! group can reach the addresses.

use std::{collections::BTreeMap, sync::LazyLock, time::Duration};

use tasuki_core::{
    config::{
        FinalAction, MonitorConfig, MonitorKind, MonitorTiming, RecoveryConfig, RecoveryTarget, TypedConfig,
        Value,
    },
    ids::MonitorName,
    registry::Level,
    types::FLOATING_IP,
};
use tasuki_probes::{PROBE_TYPES, ProbeType};
use toml::{Spanned, de::DeValue};

use super::table::{
    self, Codec, Key, POSITIVE_TIME, TEXT, TIME, key, keyword, number, path, plain, text, texts,
};
use crate::{
    assemble::CLUSTER_TARGET,
    draft::{MonitorDraft, MonitorKindDraft, RecoveryDraft},
    form::{
        Input, SectionKind,
        choices::{monitor_types, one_of},
    },
    problem::Code,
    reader::Section,
    section::{
        exec, policies, server,
        typed::{self, Rows},
    },
    write::{
        Item, TomlSection,
        text::{keyword_for, quoted},
    },
};

pub(crate) const TIMINGS: [(&str, MonitorTiming); 2] =
    [("always", MonitorTiming::Always), ("while_active", MonitorTiming::WhileActive)];

/// The values of `answers`: whether one address is enough.
pub(crate) const ANSWERS: [(&str, bool); 2] = [("all", false), ("any", true)];

/// The values of `on_degraded`: whether a degraded check counts as a failure.
pub(crate) const ON_DEGRADED: [(&str, bool); 2] = [("alert", false), (MonitorKind::FAIL, true)];

/// The default of `timing`: a monitor of something that exists only while its target runs is `while_active`.
pub(crate) fn default_timing(type_name: &str, has_target: bool) -> MonitorTiming {
    match type_name {
        "pid" => MonitorTiming::WhileActive,
        FLOATING_IP if has_target => MonitorTiming::WhileActive,
        _ => MonitorTiming::Always,
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Type {
    Pid,
    Ip,
    Exec,
    Mirror,
    MirrorLink,
    Probe(&'static ProbeType),
}

/// The monitor types: those with keys in this module, then the table-driven ones.
pub(crate) fn types() -> Vec<(&'static str, Type)> {
    let own = [
        ("pid", Type::Pid),
        ("ip", Type::Ip),
        ("exec", Type::Exec),
        ("mirror", Type::Mirror),
        ("mirror_link", Type::MirrorLink),
    ];
    let tables = PROBE_TYPES
        .iter()
        .filter(|probe| !probe.keys.is_empty())
        .map(|probe| (probe.name, Type::Probe(probe)));
    own.into_iter().chain(tables).collect()
}

type Row = Key<MonitorConfig>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::special("name", Input::Text, "The monitor's name.").required("name = \"…\""),
    Row::special("type", Input::Word(monitor_types()), "`pid`: the process of an exec resource with `wait = false` is running; `ip`: addresses answer a ping; `exec`: a command exits with 0; `mirror`, `mirror_link`: the replica and the replication link of a mirrored disk; or one of the types below.")
        .required("type = \"pid\", type = \"ip\" or type = \"exec\"")
        .with_writer(|monitor| text(monitor.kind.type_name())),
    key!(MonitorConfig.comment, TEXT, "Free text.").front(),
    Row::special("target", Input::Proposed(Vec::new()), "The resource to check. Required for `pid`, `mirror`, `mirror_link`, `floating_ip` and `while_active`.")
        .front().offers(&[SectionKind::Member, SectionKind::Resource])
        .with_writer(|monitor| text(monitor.target.as_ref()?)),
    Row::special("addresses", Input::Names(Vec::new()), "For `ip`: the addresses to ping.")
        .default("required").front().only_for(&["ip"])
        .with_writer(|monitor| match &monitor.kind { MonitorKind::Ip { addresses } | MonitorKind::IpAny { addresses } => texts(addresses), _ => None }),
    Row::special("answers", one_of(&ANSWERS), "For `ip`: whether `all` addresses must answer, or `any` of them.")
        .front().only_for(&["ip"]).since(Level::PATIENCE)
        .with_writer(|monitor| Some(keyword(&ANSWERS, matches!(monitor.kind, MonitorKind::IpAny { .. })))),
    Row::special("command", Input::Command, "For `exec`: the program and its arguments.")
        .default("required").front().only_for(&["exec"])
        .with_writer(|monitor| match &monitor.kind { MonitorKind::Exec { command, .. } => texts(command), _ => None }),
    Row::special("user", Input::Text, "For `exec`: the user that runs the command.")
        .default("Tasuki's own").front().only_for(&["exec"])
        .with_writer(|monitor| match &monitor.kind { MonitorKind::Exec { user, .. } => text(user.as_ref()?), _ => None }),
    Row::special("directory", Input::Text, "For `exec`: the working directory.")
        .default("Tasuki's own").front().only_for(&["exec"])
        .with_writer(|monitor| match &monitor.kind { MonitorKind::Exec { directory, .. } => path(directory.as_ref()?), _ => None }),
    Row::special("on_degraded", one_of(&ON_DEGRADED), "For the types below: `alert` if a degraded check (a connection limit, a refused login, no name server) only raises an alert, or `fail` if it counts as a failed check.").default("`alert`").front().only_for(&[ANY_PROBE]).since(Level::MAINTENANCE),
    key!(MonitorConfig.interval, POSITIVE_TIME, "The time from the end of one check to the start of the next."),
    key!(MonitorConfig.timeout, POSITIVE_TIME, "The timeout of one check."),
    key!(MonitorConfig.retries, number::<0, { policies::MAX_RETRIES }>(), "The number of consecutive failed checks that are tolerated before the monitor reports a failure."),
    key!(MonitorConfig.start_delay, TIME, "The time from the start of the target to the first check."),
    Row::special("timing", one_of(&TIMINGS), "`always`, or `while_active` to check only while the target runs.")
        .default("`while_active` for `pid` and for `floating_ip` with a target; otherwise `always`")
        .with_writer(|monitor| Some(keyword(&TIMINGS, monitor.timing))),
    key!(MonitorConfig.nice, NICE, "The nice value of its programs, -20 to 19."),
    Row::special("servers", Input::Several(Vec::new()), "The servers that run the check.")
        .default("all; for `mirror` and `mirror_link`, those with a replica").offers(&[SectionKind::Server])
        .with_writer(|monitor| texts(&monitor.servers)),
    Row::special("recovery", Input::Any, "`{ target, restarts, failovers, final }`; see below.")
        .default("required, except for `mirror` and `mirror_link`").with_writer(write_recovery),
]);

/// In a row's kinds, stands for every table-driven probe. The probe's own keys come before that row.
pub(crate) const ANY_PROBE: &str = "*";

const NICE: Codec<i8> = Codec {
    input: Input::Number,
    read: |section, key| section.signed_integer(key, -20..=19)?.into_inner().try_into().ok(),
    write: plain,
};

pub(crate) fn defaults(of_mirror: bool) -> MonitorConfig {
    MonitorConfig {
        comment: String::new(),
        kind: MonitorKind::Pid,
        interval: Duration::from_secs(if of_mirror { 10 } else { 60 }), // checking a mirrored disk is cheap
        timeout: Duration::from_secs(60),
        retries: 0,
        start_delay: Duration::ZERO,
        timing: MonitorTiming::Always,
        target: None,
        nice: 0,
        servers: Vec::new(),
        recovery: RecoveryConfig {
            target: RecoveryTarget::Cluster,
            restarts: 0,
            failovers: 1,
            last: FinalAction::None,
        },
    }
}

pub(crate) fn write(name: &MonitorName, monitor: &MonitorConfig) -> TomlSection {
    let mut section = TomlSection::named("[[monitor]]", name.as_str());
    let timing = default_timing(monitor.kind.type_name(), monitor.target.is_some());
    let defaults = MonitorConfig { timing, ..defaults(monitor.kind.is_of_mirror()) };
    let (before, after) = KEYS.split_at(KEYS.iter().take_while(|key| key.kinds != [ANY_PROBE]).count());
    table::write(&mut section, before, monitor, Some(&defaults));
    if let MonitorKind::Look(probe) = &monitor.kind {
        let keys = tasuki_probes::probe_type(probe.name.as_str()).map(|of| of.keys);
        crate::write::typed::write(&mut section, keys.unwrap_or_default(), probe);
    }
    table::write(&mut section, after, monitor, Some(&defaults));
    section
}

fn write_recovery(monitor: &MonitorConfig) -> Option<Item> {
    let recovery = &monitor.recovery;
    let target = match &recovery.target {
        RecoveryTarget::Resource(resource) => resource.as_str(),
        RecoveryTarget::Group(group) => group.as_str(),
        RecoveryTarget::Cluster => CLUSTER_TARGET,
    };
    let entries = [
        ("target", quoted(target)),
        ("restarts", recovery.restarts.to_string()),
        ("failovers", recovery.failovers.to_string()),
        ("final", quoted(keyword_for(&policies::FINAL_ACTIONS, recovery.last))),
    ];
    Some(Item::Table(entries.map(|(key, value)| (key.to_owned(), value)).into()))
}

pub(crate) fn read(section: Section<'_>) -> MonitorDraft {
    section.list_first(&["type", "target", "nice"]);
    let kind = section.choice("type", &types()).map(Spanned::into_inner);
    let of_mirror = matches!(kind, Some(Type::Mirror | Type::MirrorLink));
    let mut config = defaults(of_mirror);
    table::read(&section, KEYS.iter(), &mut config);
    if of_mirror {
        section.require("target", "target = \"…\": the mirrored disk to check");
    } else {
        section.require(
            "recovery",
            "recovery = { target = \"…\", restarts = 0, failovers = 1, final = \"none\" }",
        );
    }
    match kind {
        Some(Type::Pid) => {
            section.require("target", "target = \"…\": the exec resource whose process to watch");
        }
        Some(Type::Probe(probe)) if probe.name == FLOATING_IP && section.get("address").is_none() => {
            section.require("target", "target = \"…\": the floating address to check");
        }
        _ => {}
    }
    let type_name = match kind {
        Some(Type::Pid) => "pid",
        Some(Type::Probe(probe)) => probe.name,
        _ => "",
    };
    let timing = default_timing(type_name, section.get("target").is_some());
    let mut draft = MonitorDraft {
        config,
        name: section.string("name"),
        timing: section
            .choice("timing", &TIMINGS)
            .unwrap_or_else(|| Spanned::new(section.span.clone(), timing)),
        target: section.string("target"),
        servers: section
            .names("servers", "a list of server names, such as [\"kiki\", \"lala\"]")
            .unwrap_or_default(),
        recovery: recovery(&section),
        kind: None,
    };
    let Some(kind) = kind else {
        section.finish_missing();
        return draft;
    };
    if of_mirror && section.get("recovery").is_none() {
        let nothing =
            |target| RecoveryDraft { target, restarts: 0, failovers: 0, final_action: FinalAction::None };
        draft.recovery = draft.target.clone().map(nothing);
    }
    draft.kind = match kind {
        Type::Mirror => Some(MonitorKindDraft::Mirror),
        Type::MirrorLink => Some(MonitorKindDraft::MirrorLink),
        Type::Pid => Some(MonitorKindDraft::Pid),
        Type::Ip => {
            section.require("addresses", "addresses = [\"10.1.0.1\"]");
            let any = section.choice("answers", &ANSWERS).is_some_and(Spanned::into_inner);
            addresses(&section).map(|all| match any {
                true => MonitorKindDraft::IpAny(all),
                false => MonitorKindDraft::Ip(all),
            })
        }
        Type::Exec => {
            section.require("command", "command = \"PROGRAM ARGUMENT…\"");
            let command = exec::command(&section, "command");
            let user = (exec::USER.read)(&section, "user");
            let directory = (exec::DIRECTORY.read)(&section, "directory");
            let span = section.key_span("command");
            command.map(|command| MonitorKindDraft::Exec { command, user, directory, span })
        }
        Type::Probe(probe) => read_probe_keys(&section, probe),
    };
    section.finish();
    draft
}

/// Reads the keys of a table-driven probe.
fn read_probe_keys(section: &Section<'_>, probe: &ProbeType) -> Option<MonitorKindDraft> {
    let Rows { mut values, spans, complete } = typed::rows(section, probe.keys);
    // The default is not stored, so that older versions can read the configuration.
    if section.choice(MonitorKind::ON_DEGRADED, &ON_DEGRADED).is_some_and(Spanned::into_inner) {
        values.insert(MonitorKind::ON_DEGRADED.to_owned(), Value::String(MonitorKind::FAIL.to_owned()));
    }
    let what = TypedConfig { name: probe.name.into(), values, per_server: BTreeMap::new() };
    if !complete {
        return None; // that has been reported
    }
    let Err(fault) = (probe.check)(&what) else { return Some(MonitorKindDraft::Probe(what, spans)) };
    let span = spans.get(fault.key).cloned().unwrap_or_else(|| section.span.clone());
    let found = section.reading.source.slice(&span).unwrap_or_default();
    section
        .report(Code::BadValue, &span, format!("{} {}", section.label(fault.key), fault.why))
        .found(format!("`{found}`"))
        .expected(fault.expected)
        .remedy(format!("use {}", fault.expected));
    None
}

fn recovery(section: &Section<'_>) -> Option<RecoveryDraft> {
    let example = "a table { target = \"…\", restarts = 0, failovers = 1, final = \"none\" }";
    let table = section.table("recovery", example)?;
    table.require("target", "target = \"…\": a resource, a group, or \"cluster\"");
    let count =
        |key, default| table.integer(key, 0..=policies::MAX_RETRIES).map_or(default, Spanned::into_inner);
    let (target, restarts) = (table.string("target"), count("restarts", 0));
    let failovers = count("failovers", 1);
    let last = policies::final_action(&table, FinalAction::None);
    table.finish();
    Some(RecoveryDraft { target: target?, restarts, failovers, final_action: last })
}

fn addresses(section: &Section<'_>) -> Option<Vec<std::net::IpAddr>> {
    let value = section.get("addresses")?;
    let label = section.label("addresses");
    let one = |value: &Spanned<DeValue<'_>>, label: &str| {
        server::address(section, value, label).map(Spanned::into_inner)
    };
    let found: Option<Vec<_>> = match value.get_ref() {
        DeValue::Array(list) => {
            list.iter().map(|value| one(value, &format!("an entry of {label}"))).collect()
        }
        DeValue::String(_) => one(value, &label).map(|address| vec![address]),
        _ => section.wrong_type(value, &label, "a list of addresses in quotes, such as [\"10.1.0.1\"]"),
    };
    if found.as_ref().is_some_and(Vec::is_empty) {
        section
            .report(crate::problem::Code::Missing, &value.span(), format!("{label} is empty"))
            .found("an empty list")
            .expected("at least one address")
            .remedy("list the addresses to ping");
        return None;
    }
    found
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use tasuki_core::config::MonitorKind;

    const SAMPLE: &str = include_str!("../../tests/three_servers.toml");
    const MONITOR: &str = r#"
[[monitor]]
name = "routers"
type = "ip"
addresses = ["10.1.0.1", "10.1.0.2"]
recovery = { target = "database" }
"#;

    #[test]
    fn all_addresses_must_answer_unless_any_is_configured() {
        for (answers, any) in [("", false), ("answers = \"all\"\n", false), ("answers = \"any\"\n", true)] {
            let config = crate::parse(&format!("{SAMPLE}{MONITOR}{answers}"), "file").unwrap().config;
            let kind = &config.monitors[&"routers".into()].kind;
            assert_eq!(matches!(kind, MonitorKind::IpAny { .. }), any, "{kind:?}");
            assert_eq!(crate::parse(&crate::to_toml(&config), "again").unwrap().config, config);
        }
    }
}
