//! `[[monitor]]`: a periodic health check, and the recovery that follows if it fails.
//!
//! | key | meaning | default |
//! |---|---|---|
//! | `name` | The monitor's name | required |
//! | `comment` | Free text | empty |
//! | `type` | `pid`: the process of an exec resource with `wait = false` is running; `ip`: addresses answer a ping; `exec`: a command exits with 0; `mirror`, `mirror_link`: the replica and the replication link of a mirrored disk; or one of the types below | required |
//! | `interval` | The time from the end of one check to the start of the next | `60s` |
//! | `timeout` | The timeout of one check | `60s` |
//! | `retries` | The number of consecutive failed checks that are tolerated before the monitor reports a failure | 0 |
//! | `start_delay` | The time from the start of the target to the first check | `0s` |
//! | `timing` | `always`, or `while_active` to check only while the target runs | `while_active` for `pid` and for `floating_ip` with a target; otherwise `always` |
//! | `target` | The resource to check. Required for `pid`, `mirror`, `mirror_link`, `floating_ip` and `while_active` | none |
//! | `nice` | The nice value of its programs, -20 to 19 | 0 |
//! | `servers` | The servers that run the check | all; for `mirror` and `mirror_link`, those with a replica |
//! | `addresses` | For `ip`: the addresses to ping | required |
//! | `answers` | For `ip`: whether `all` addresses must answer, or `any` of them | `all` |
//! | `command` | For `exec`: the program and its arguments | required |
//! | `user` | For `exec`: the user that runs the command | Tasuki's own |
//! | `directory` | For `exec`: the working directory | Tasuki's own |
//! | `on_degraded` | For the types below: `alert` if a degraded check (a connection limit, a refused login, no name server) only raises an alert, or `fail` if it counts as a failed check | `alert` |
//! | `recovery` | `{ target, restarts, failovers, final }`; see below | required, except for `mirror` and `mirror_link` |
//!
//! `recovery.target` is a resource, a group, or `cluster` for every group on the server where the check failed. The
//! target is restarted `restarts` times (default 0) on its server, then failed over `failovers` times (default 1), and
//! then the action `final` (default `none`) is taken. An `ip` monitor triggers recovery only if another server of the
//! group can reach the addresses.

use std::{collections::BTreeMap, time::Duration};

use tasuki_core::{
    config::{FinalAction, MonitorKind, MonitorTiming, TypedConfig, Value},
    types::FLOATING_IP,
};
use tasuki_probes::{PROBE_TYPES, ProbeType};
use toml::{Spanned, de::DeValue};

use crate::{
    draft::{MonitorDraft, MonitorKindDraft, RecoveryDraft},
    problem::Code,
    reader::Section,
    section::{
        exec, policies, server,
        typed::{self, Rows},
    },
};

pub(crate) const DEFAULT_INTERVAL: Duration = Duration::from_secs(60);
/// Checking a mirrored disk is cheap.
pub(crate) const MIRROR_INTERVAL: Duration = Duration::from_secs(10);
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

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
    Look(&'static ProbeType),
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
        .map(|probe| (probe.name, Type::Look(probe)));
    own.into_iter().chain(tables).collect()
}

pub(crate) fn read(section: Section<'_>) -> MonitorDraft {
    section.require("name", "name = \"…\"");
    section.require("type", "type = \"pid\", type = \"ip\" or type = \"exec\"");
    let kind = section.choice("type", &types()).map(Spanned::into_inner);
    let of_mirror = matches!(kind, Some(Type::Mirror | Type::MirrorLink));
    if of_mirror {
        section.require("target", "target = \"…\": the mirrored disk to check");
    } else {
        section.require(
            "recovery",
            "recovery = { target = \"…\", restarts = 0, failovers = 1, final = \"none\" }",
        );
    }
    let time = |key, default| section.positive_duration(key).map_or(default, Spanned::into_inner);
    match kind {
        Some(Type::Pid) => {
            section.require("target", "target = \"…\": the exec resource whose process to watch");
        }
        Some(Type::Look(probe)) if probe.name == FLOATING_IP && section.get("address").is_none() => {
            section.require("target", "target = \"…\": the floating address to check");
        }
        _ => {}
    }
    let type_name = match kind {
        Some(Type::Pid) => "pid",
        Some(Type::Look(probe)) => probe.name,
        _ => "",
    };
    let timing = default_timing(type_name, section.get("target").is_some());
    let nice = section.signed_integer("nice", -20..=19).and_then(|nice| i8::try_from(nice.into_inner()).ok());
    let mut draft = MonitorDraft {
        name: section.string("name"),
        comment: section.comment(),
        interval: time("interval", if of_mirror { MIRROR_INTERVAL } else { DEFAULT_INTERVAL }),
        timeout: time("timeout", DEFAULT_TIMEOUT),
        retries: section.integer("retries", 0..=policies::MAX_RETRIES).map_or(0, Spanned::into_inner),
        start_delay: section.duration("start_delay").map_or(Duration::ZERO, Spanned::into_inner),
        timing: section
            .choice("timing", &TIMINGS)
            .unwrap_or_else(|| Spanned::new(section.span.clone(), timing)),
        target: section.string("target"),
        nice: nice.unwrap_or(0),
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
        Type::Look(probe) => read_probe_keys(&section, probe),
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
    let Err(fault) = (probe.check)(&what) else { return Some(MonitorKindDraft::Look(what, spans)) };
    let span = spans.get(fault.key).cloned().unwrap_or_else(|| section.span.clone());
    let found = section.reading.source.slice(&span).unwrap_or_default();
    let problem = section
        .reading
        .problem(Code::BadValue, &span, format!("{} {}", section.label(fault.key), fault.why))
        .found(format!("`{found}`"))
        .expected(fault.expected)
        .remedy(format!("use {}", fault.expected));
    section.reading.add(problem);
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
        let problem = section
            .reading
            .problem(crate::problem::Code::Missing, &value.span(), format!("{label} is empty"))
            .found("an empty list")
            .expected("at least one address")
            .remedy("list the addresses to ping");
        section.reading.add(problem);
        return None;
    }
    found
}
