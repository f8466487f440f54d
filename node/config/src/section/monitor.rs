//! `[[monitor]]`: a periodic health check, and the recovery that follows if it fails.
//!
//! `recovery.target` is a resource, a group, or `cluster` for every group on the server where the check failed. The
//! target is restarted `restarts` times (default 0) on its server, then failed over `failovers` times (default 1), and
//! then the action `final` (default `none`) is taken. An `ip` monitor triggers recovery only if another server of the
//! group can reach the addresses.

use std::{sync::LazyLock, time::Duration};

use tasuki_core::{
    config::{FinalAction, MonitorConfig, MonitorKind, MonitorTiming, RecoveryConfig, RecoveryTarget, Value},
    ids::{MonitorName, ResourceName},
    registry::Level,
    types::FLOATING_IP,
};
use tasuki_probes::{PROBE_TYPES, ProbeType, probe_type};
use toml::{Spanned, de::DeValue};

use super::table::{
    self, Codec, Key, POSITIVE_TIME, SERVERS, TEXT, TIME, choice, key, keyword, number, path, plain,
    reference, text, texts,
};
use crate::{
    assemble::CLUSTER_TARGET,
    draft::{MonitorDraft, MonitorParts},
    form::{
        Input, SectionKind,
        choices::{choices, monitor_types, one_of},
    },
    problem::Code,
    reader::Section,
    section::{exec, policies, server, typed},
    write::{Item, TomlSection},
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

/// The monitor types: those with keys in this module, then the table-driven ones.
pub(crate) fn types() -> Vec<&'static str> {
    let probes = PROBE_TYPES.iter().filter(|probe| !probe.keys.is_empty()).map(|probe| probe.name);
    ["pid", "ip", "exec", "mirror", "mirror_link"].into_iter().chain(probes).collect()
}

type Row = Key<MonitorConfig, MonitorParts>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::name("The monitor's name.").required("name = \"…\""),
    Row::new("type", Input::Word(monitor_types()), "`pid`: the process of an exec resource with `wait = false` is running; `ip`: addresses answer a ping; `exec`: a command exits with 0; `mirror`, `mirror_link`: the replica and the replication link of a mirrored disk; or one of the types below.", read_type)
        .required("type = \"pid\", type = \"ip\" or type = \"exec\"")
        .with_writer(|monitor| text(monitor.kind.type_name())),
    key!(MonitorConfig.comment, TEXT, "Free text.").front(),
    key!(MonitorConfig.target, reference::<ResourceName>(), "The resource to check. Required for `pid`, `mirror`, `mirror_link`, `floating_ip` and `while_active`.").input(Input::Proposed(Vec::new()))
        .front().offers(&[SectionKind::Member, SectionKind::Resource]),
    Row::stored("addresses", Input::Names(Vec::new()), "For `ip`: the addresses to ping.", addresses,
        |to, all| if let MonitorKind::Ip { addresses } | MonitorKind::IpAny { addresses } = &mut to.config.kind { *addresses = all })
        .default("required").front().only_for(&["ip"])
        .with_writer(|monitor| match &monitor.kind { MonitorKind::Ip { addresses } | MonitorKind::IpAny { addresses } => texts(addresses), _ => None }),
    Row::stored("answers", one_of(&ANSWERS), "For `ip`: whether `all` addresses must answer, or `any` of them.", choice!(ANSWERS).read,
        |to, any| if any { to.config.kind = MonitorKind::IpAny { addresses: Vec::new() } })
        .front().only_for(&["ip"]).since(Level::PATIENCE)
        .with_writer(|monitor| Some(keyword(&ANSWERS, matches!(monitor.kind, MonitorKind::IpAny { .. })))),
    Row::stored("command", Input::Command, "For `exec`: the program and its arguments.", exec::command,
        |to, words| if let MonitorKind::Exec { command, .. } = &mut to.config.kind { *command = words })
        .default("required").front().only_for(&["exec"])
        .with_writer(|monitor| match &monitor.kind { MonitorKind::Exec { command, .. } => texts(command), _ => None }),
    Row::stored("user", Input::Text, "For `exec`: the user that runs the command.", exec::USER.read,
        |to, name| if let MonitorKind::Exec { user, .. } = &mut to.config.kind { *user = Some(name) })
        .default("Tasuki's own").front().only_for(&["exec"])
        .with_writer(|monitor| match &monitor.kind { MonitorKind::Exec { user, .. } => text(user.as_ref()?), _ => None }),
    Row::stored("directory", Input::Text, "For `exec`: the working directory.", exec::DIRECTORY.read,
        |to, path| if let MonitorKind::Exec { directory, .. } = &mut to.config.kind { *directory = Some(path) })
        .default("Tasuki's own").front().only_for(&["exec"])
        .with_writer(|monitor| match &monitor.kind { MonitorKind::Exec { directory, .. } => path(directory.as_ref()?), _ => None }),
    Row::stored("on_degraded", one_of(&ON_DEGRADED), "For the types below: `alert` if a degraded check (a connection limit, a refused login, no name server) only raises an alert, or `fail` if it counts as a failed check.", choice!(ON_DEGRADED).read, store_on_degraded).default("`alert`").front().only_for(&[ANY_PROBE]).since(Level::MAINTENANCE),
    key!(MonitorConfig.interval, POSITIVE_TIME, "The time from the end of one check to the start of the next."),
    key!(MonitorConfig.timeout, POSITIVE_TIME, "The timeout of one check."),
    key!(MonitorConfig.retries, number::<0, { policies::MAX_RETRIES }>(), "The number of consecutive failed checks that are tolerated before the monitor reports a failure."),
    key!(MonitorConfig.start_delay, TIME, "The time from the start of the target to the first check."),
    key!(MonitorConfig.timing, choice!(TIMINGS), "`always`, or `while_active` to check only while the target runs.")
        .default("`while_active` for `pid` and for `floating_ip` with a target; otherwise `always`"),
    key!(MonitorConfig.nice, NICE, "The nice value of its programs, -20 to 19."),
    key!(MonitorConfig.servers, SERVERS, "The servers that run the check.")
        .default("all; for `mirror` and `mirror_link`, those with a replica").offers(&[SectionKind::Server]),
    Row::new("recovery", Input::Any, "`{ target, restarts, failovers, final }`; see below.", recovery)
        .default("required, except for `mirror` and `mirror_link`").with_writer(|monitor| Some(Item::Table(table::entries(&RECOVERY_KEYS, &monitor.recovery, None)))),
]);

/// The keys of `recovery`.
#[rustfmt::skip]
pub(crate) static RECOVERY_KEYS: LazyLock<Vec<Key<RecoveryConfig>>> = LazyLock::new(|| vec![
    Key::validated("target", TEXT, "The resource or group to restart and then fail over, or `cluster` for every group on the server where the check failed.")
        .required("target = \"…\": a resource, a group, or \"cluster\"").with_writer(write_recovery_target)
        .input(Input::Proposed(choices([CLUSTER_TARGET.to_owned()]))).offers(&[SectionKind::Group, SectionKind::Member, SectionKind::Resource]),
    key!(RecoveryConfig.restarts, number::<0, { policies::MAX_RETRIES }>(), "The number of restarts on the same server."),
    key!(RecoveryConfig.failovers, number::<0, { policies::MAX_RETRIES }>(), "The number of failovers once the restarts are used up."),
    key!(RecoveryConfig.last as "final", choice!(policies::FINAL_ACTIONS), "The final action once the failovers are used up."),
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
        let keys = probe_type(probe.name.as_str()).map(|of| of.keys);
        crate::write::typed::write(&mut section, keys.unwrap_or_default(), probe);
    }
    table::write(&mut section, after, monitor, Some(&defaults));
    section
}

fn write_recovery_target(recovery: &RecoveryConfig) -> Option<Item> {
    match &recovery.target {
        RecoveryTarget::Resource(resource) => text(resource),
        RecoveryTarget::Group(group) => text(group),
        RecoveryTarget::Cluster => text(CLUSTER_TARGET),
    }
}

pub(crate) fn read(section: Section<'_>) -> MonitorDraft {
    section.list_first(&["type", "target", "nice"]);
    let mut draft = table::read(&section, KEYS.iter().filter(|key| key.is_common()), defaults(false));
    if !draft.config.kind.is_of_mirror() {
        section.require(
            "recovery",
            "recovery = { target = \"…\", restarts = 0, failovers = 1, final = \"none\" }",
        );
    } else if section.get("recovery").is_none() {
        draft.config.recovery.failovers = 0;
        draft.parts.recovery_target = draft.text("target").cloned();
    }
    if draft.has("type") {
        draft.parts.complete = read_keys_of_type(&section, &mut draft);
        section.finish();
    } else {
        section.finish_missing();
    }
    draft
}

/// Sets the kind, without the values of its own keys, and the defaults that depend on it.
fn read_type(section: &Section<'_>, key: &str, to: &mut MonitorDraft) -> Option<()> {
    let names: Vec<_> = types().into_iter().map(|name| (name, name)).collect();
    let name = section.choice(key, &names)?.into_inner();
    let kind = match name {
        "pid" => MonitorKind::Pid,
        "ip" => MonitorKind::Ip { addresses: Vec::new() },
        "exec" => MonitorKind::Exec { command: Vec::new(), user: None, directory: None },
        "mirror" => MonitorKind::Mirror,
        "mirror_link" => MonitorKind::MirrorLink,
        probe => MonitorKind::Look(typed::empty(probe)),
    };
    let (timing, defaults) =
        (default_timing(name, section.get("target").is_some()), defaults(kind.is_of_mirror()));
    to.config = MonitorConfig { kind, timing, ..defaults };
    Some(())
}

/// Returns whether the kind is complete.
fn read_keys_of_type(section: &Section<'_>, draft: &mut MonitorDraft) -> bool {
    let name = draft.config.kind.type_name().to_owned();
    let required = match name.as_str() {
        "pid" => Some(("target", "target = \"…\": the exec resource whose process to watch")),
        "ip" => Some(("addresses", "addresses = [\"10.1.0.1\"]")),
        "exec" => Some(("command", "command = \"PROGRAM ARGUMENT…\"")),
        "mirror" | "mirror_link" => Some(("target", "target = \"…\": the mirrored disk to check")),
        FLOATING_IP if section.get("address").is_none() => {
            Some(("target", "target = \"…\": the floating address to check"))
        }
        _ => None,
    };
    if let Some((key, example)) = required {
        section.require(key, example);
    }
    // `answers` chooses the kind that holds the addresses.
    table::read_into(section, table::ending_with(keys_only_of(&name), &["addresses"]), draft);
    match draft.config.kind {
        MonitorKind::Ip { .. } | MonitorKind::IpAny { .. } => draft.has("addresses"),
        MonitorKind::Exec { .. } => draft.has("command"),
        MonitorKind::Look(_) => probe_type(&name).is_some_and(|probe| read_probe(section, probe, draft)),
        MonitorKind::Pid | MonitorKind::Mirror | MonitorKind::MirrorLink => true,
    }
}

pub(crate) fn keys_only_of(kind: &str) -> impl Iterator<Item = &'static Row> {
    KEYS.iter().filter(move |key| key.kinds.contains(&kind))
}

/// Returns whether the keys of a table-driven probe are valid.
fn read_probe(section: &Section<'_>, probe: &ProbeType, draft: &mut MonitorDraft) -> bool {
    let own = typed::read_attributes(section, probe.name, probe.keys);
    (draft.config.kind, draft.parts.probe_spans) = (MonitorKind::Look(own.config), own.parts.spans);
    table::read_into(section, keys_only_of(ANY_PROBE), draft);
    let (MonitorKind::Look(config), true) = (&draft.config.kind, own.parts.complete) else { return false };
    let Err(fault) = (probe.check)(config) else { return true };
    let span = draft.parts.probe_spans.get(fault.key).unwrap_or(&section.span);
    section
        .report(Code::BadValue, span, format!("{} {}", section.label(fault.key), fault.why))
        .found(format!("`{}`", section.reading.source.slice(span).unwrap_or_default()))
        .expected(fault.expected)
        .remedy(format!("use {}", fault.expected));
    false
}

/// The default is not stored, so that older versions can read the configuration.
fn store_on_degraded(to: &mut MonitorDraft, fails: bool) {
    if fails && let MonitorKind::Look(probe) = &mut to.config.kind {
        probe.values.insert(MonitorKind::ON_DEGRADED.to_owned(), Value::String(MonitorKind::FAIL.to_owned()));
    }
}

fn recovery(section: &Section<'_>, key: &str, to: &mut MonitorDraft) -> Option<()> {
    let example = "a table { target = \"…\", restarts = 0, failovers = 1, final = \"none\" }";
    let recovery = table::read_all(section.table(key, example)?, &RECOVERY_KEYS, to.config.recovery.clone());
    to.parts.recovery_target = Some(recovery.text("target")?.clone());
    to.config.recovery = recovery.config;
    Some(())
}

fn addresses(section: &Section<'_>, key: &str) -> Option<Vec<std::net::IpAddr>> {
    let (value, label) = (section.get(key)?, section.label(key));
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
            .report(Code::Missing, &value.span(), format!("{label} is empty"))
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
