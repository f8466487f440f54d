//! Failure handling: these keys apply to resources of every type.
//!
//! The final actions are `none`, `stop` (stops Tasuki and all resources on the server), `stop_and_reboot`,
//! `stop_and_power_off`, and `reset` (resets the machine at once, without stopping anything).
//!
//! The reasons for the defaults:
//!
//! - A local restart is the shortest interruption, and an address that is in use may soon be free.
//! - Every server gets one turn. Stopping servers does not repair a resource that fails everywhere, and the failure may be
//!   temporary, so the resource is retried after a pause.
//! - A resource that does not stop could run twice.
//! - A stray is only reported, because a check that tests a virtual IP succeeds on every server.

use std::sync::LazyLock;

use tasuki_core::{
    config::{FinalAction, OnStray, ResourceConfig, ResourceKind, StartFailurePolicy, StopFailurePolicy},
    registry::Level,
    types::RESTART_ATTEMPTS,
};

use super::{
    exec, keys,
    resource::Row,
    table::{self, Codec, Key, choice, key, number},
};
use crate::{
    draft::ResourceDraft,
    form::Input,
    problem::Code,
    reader::Section,
    write::{Item, TomlSection},
};

pub(crate) const FINAL_ACTIONS: [(&str, FinalAction); 5] = [
    ("none", FinalAction::None),
    ("stop", FinalAction::Stop),
    ("stop_and_reboot", FinalAction::StopAndReboot),
    ("stop_and_power_off", FinalAction::StopAndPowerOff),
    ("reset", FinalAction::Reset),
];

const ON_STRAY: [(&str, OnStray); 3] =
    [("report", OnStray::Report), ("stop", OnStray::Stop), ("ignore", OnStray::Ignore)];

const DEFAULT_STOP_FAILURE: StopFailurePolicy = StopFailurePolicy { retries: 0, last: FinalAction::Stop };

pub(crate) const MAX_RETRIES: u32 = 1000;
/// The upper bound of FAILURE_THRESHOLD in Oracle Clusterware.
pub(crate) const MAX_FAILURE_THRESHOLD: u32 = 20;

const DEFAULT_RETRIES: &str = "2; 5 for a floating address";

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::stored("restart_attempts", Input::Number, "The same as `on_start_failure.retries`.", number::<0, MAX_RETRIES>().read, |to, retries| to.config.on_start_failure.retries = retries).default(DEFAULT_RETRIES),
    Row::new("on_start_failure", Input::Any, "", start_failure),
    key!(ResourceConfig.on_stop_failure, STOP_FAILURE),
    key!(ResourceConfig.uptime_threshold, keys::BOUNDED_TIME, "The time online after which the failure counters are reset."),
    key!(ResourceConfig.failure_threshold, number::<0, MAX_FAILURE_THRESHOLD>(), "The number of failures within `failure_interval` after which the resource stays stopped; at most 20, 0 for no limit."),
    key!(ResourceConfig.failure_interval, keys::BOUNDED_TIME, "The window for `failure_threshold`; `0s` disables counting."),
    key!(ResourceConfig.on_stray, choice!(ON_STRAY), "The response to an instance on a server that does not own it: `report`, `stop`, or `ignore`, which does not probe.").default("it is reported").since(Level::MAINTENANCE),
]);

/// The keys of `on_start_failure`.
#[rustfmt::skip]
pub(crate) static START_KEYS: LazyLock<Vec<Key<StartFailurePolicy>>> = LazyLock::new(|| vec![
    key!(StartFailurePolicy.retries, number::<0, MAX_RETRIES>(), "The number of retries on the same server.").default(DEFAULT_RETRIES),
    key!(StartFailurePolicy.failovers, number::<0, MAX_RETRIES>(), "The number of failovers from each server once the retries are used up."),
    key!(StartFailurePolicy.last as "final", choice!(FINAL_ACTIONS), "The final action once the failovers are used up."),
]);

/// The keys of `on_stop_failure`.
#[rustfmt::skip]
pub(crate) static STOP_KEYS: LazyLock<Vec<Key<StopFailurePolicy>>> = LazyLock::new(|| vec![
    key!(StopFailurePolicy.retries, number::<0, MAX_RETRIES>(), "The number of retries of a failed stop."),
    key!(StopFailurePolicy.last as "final", choice!(FINAL_ACTIONS), "The final action if the resource does not stop."),
]);

const STOP_FAILURE: Codec<StopFailurePolicy> = Codec {
    input: Input::Any,
    read: stop_failure,
    // An empty table is not written.
    write: |policy| match *policy {
        DEFAULT_STOP_FAILURE => Item::Table(Vec::new()),
        _ => Item::Table(table::entries(&STOP_KEYS, policy, None)),
    },
};

/// The default policies, in a resource whose `kind` is yet to be set.
pub(crate) fn defaults(is_address: bool) -> ResourceConfig {
    let retries = if is_address { 5 } else { RESTART_ATTEMPTS };
    ResourceConfig {
        on_start_failure: StartFailurePolicy { retries, failovers: 1, last: FinalAction::None },
        on_stop_failure: DEFAULT_STOP_FAILURE,
        ..ResourceConfig::of(ResourceKind::Exec(exec::defaults()))
    }
}

/// The retries of a standalone resource are written as `restart_attempts`.
pub(crate) fn write(section: &mut TomlSection, resource: &ResourceConfig, is_standalone: bool) {
    let defaults = defaults(matches!(resource.kind, ResourceKind::FloatingIp(_)));
    let (start, mut default) = (resource.on_start_failure, defaults.on_start_failure);
    let mut entries = table::entries(&START_KEYS, &start, None);
    if is_standalone || section.presets.contains_key("restart_attempts") {
        section.pair_unless_default(
            &default.retries.to_string(),
            "restart_attempts",
            start.retries.to_string(),
        );
        entries.retain(|(key, _)| key != "retries");
        default.retries = start.retries;
    }
    if start != default {
        section.table("on_start_failure", entries);
    }
    table::write(section, KEYS.iter(), resource, Some(&defaults));
}

fn start_failure(section: &Section<'_>, key: &str, to: &mut ResourceDraft) -> Option<()> {
    let table = section.table(key, "a table { retries = 2, failovers = 1, final = \"none\" }")?;
    let attempts = to.config.on_start_failure.retries;
    let policy = table::read_all(table, &START_KEYS, to.config.on_start_failure);
    if policy.has("retries") && to.has("restart_attempts") && section.has_key("restart_attempts") {
        let message = format!("{} sets the number of start retries twice", section.what);
        section
            .report(Code::BadValue, &to.value_span("restart_attempts"), message)
            .found(format!("restart_attempts = {attempts}, retries = {}", policy.config.retries))
            .expected("one of the two: they are equivalent")
            .remedy("remove one of them");
    }
    to.config.on_start_failure = policy.config;
    Some(())
}

fn stop_failure(section: &Section<'_>, key: &str) -> Option<StopFailurePolicy> {
    let table = section.table(key, "a table { retries = 0, final = \"stop\" }")?;
    Some(table::read_all(table, &STOP_KEYS, DEFAULT_STOP_FAILURE).config)
}
