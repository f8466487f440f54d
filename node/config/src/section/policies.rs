//! Failure handling: these keys apply to resources of every type.
//!
//! | key | meaning | default | reason for the default |
//! |---|---|---|---|
//! | `on_start_failure.retries`, `restart_attempts` | The number of retries on the same server | 2; 5 for a floating address | A local restart is the shortest interruption, and an address that is in use may soon be free |
//! | `on_start_failure.failovers` | The number of failovers from each server once the retries are used up | 1 | Every server gets one turn |
//! | `on_start_failure.final` | The final action once the failovers are used up | `none` | Stopping servers does not repair a resource that fails everywhere; it is retried after a pause |
//! | `on_stop_failure` | `{ retries, final }` for a failed stop | 0, `stop` | A resource that does not stop could run twice |
//! | `uptime_threshold` | The time online after which the failure counters are reset | `1m` | By then the start has proved stable |
//! | `failure_threshold` | The number of failures within `failure_interval` after which the resource stays stopped; at most 20, 0 for no limit | 0 | A failure may be temporary |
//! | `failure_interval` | The window for `failure_threshold`; `0s` disables counting | `0s` | |
//! | `on_stray` | The response to an instance on a server that does not own it: `report`, `stop`, or `ignore`, which does not probe | it is reported | A check may test a virtual IP, and then succeeds on every server |
//!
//! The final actions are `none`, `stop` (stops Tasuki and all resources on the server), `stop_and_reboot`,
//! `stop_and_power_off`, and `reset` (resets the machine at once, without stopping anything).

use std::time::Duration;

use tasuki_core::{
    config::{FinalAction, OnStray, StartFailurePolicy, StopFailurePolicy},
    types::RESTART_ATTEMPTS,
};
use toml::Spanned;

use crate::{draft::PoliciesDraft, problem::Code, reader::Section, section::keys};

pub(crate) const FINAL_ACTIONS: [(&str, FinalAction); 5] = [
    ("none", FinalAction::None),
    ("stop", FinalAction::Stop),
    ("stop_and_reboot", FinalAction::StopAndReboot),
    ("stop_and_power_off", FinalAction::StopAndPowerOff),
    ("reset", FinalAction::Reset),
];

pub(crate) const ON_STRAY: [(&str, OnStray); 3] =
    [("report", OnStray::Report), ("stop", OnStray::Stop), ("ignore", OnStray::Ignore)];

/// A resource that fails to stop could run twice. So by default the guard stops everything on the server, and
/// the group fails over.
pub(crate) const DEFAULT_STOP_FAILURE: StopFailurePolicy =
    StopFailurePolicy { retries: 0, last: FinalAction::Stop };

pub(crate) const DEFAULT_UPTIME: Duration = Duration::from_secs(60);

pub(crate) const MAX_RETRIES: u32 = 1000;
/// The upper bound of FAILURE_THRESHOLD in Oracle Clusterware.
pub(crate) const MAX_FAILURE_THRESHOLD: u32 = 20;

pub(crate) fn default_start_failure(is_address: bool) -> StartFailurePolicy {
    let retries = if is_address { 5 } else { RESTART_ATTEMPTS };
    StartFailurePolicy { retries, failovers: 1, last: FinalAction::None }
}

/// The default policies.
pub(crate) fn default_policies(is_address: bool) -> PoliciesDraft {
    PoliciesDraft {
        on_start_failure: default_start_failure(is_address),
        on_stop_failure: DEFAULT_STOP_FAILURE,
        uptime_threshold: DEFAULT_UPTIME,
        failure_threshold: 0,
        failure_interval: Duration::ZERO,
        on_stray: None,
    }
}

pub(crate) fn read(section: &Section<'_>, is_address: bool) -> PoliciesDraft {
    let usual = default_policies(is_address);
    let time = |key, default| keys::time(section, key).map_or(default, Spanned::into_inner);
    PoliciesDraft {
        on_start_failure: start_failure(section, is_address),
        on_stop_failure: stop_failure(section),
        uptime_threshold: time("uptime_threshold", usual.uptime_threshold),
        failure_threshold: section
            .integer("failure_threshold", 0..=MAX_FAILURE_THRESHOLD)
            .map_or(usual.failure_threshold, Spanned::into_inner),
        failure_interval: time("failure_interval", usual.failure_interval),
        on_stray: section.choice("on_stray", &ON_STRAY).map(Spanned::into_inner),
    }
}

/// `final` of a table.
pub(crate) fn final_action(table: &Section<'_>, default: FinalAction) -> FinalAction {
    table.choice("final", &FINAL_ACTIONS).map_or(default, Spanned::into_inner)
}

fn start_failure(section: &Section<'_>, is_address: bool) -> StartFailurePolicy {
    let mut policy = default_start_failure(is_address);
    let attempts = section.integer("restart_attempts", 0..=MAX_RETRIES);
    if let Some(attempts) = &attempts {
        policy.retries = *attempts.get_ref();
    }
    let example = "a table { retries = 2, failovers = 1, final = \"none\" }";
    if let Some(table) = section.table("on_start_failure", example) {
        let retries = table.integer("retries", 0..=MAX_RETRIES);
        if let (Some(attempts), Some(retries)) = (&attempts, &retries)
            && section.has_key("restart_attempts")
        {
            let message = format!("{} sets the number of start retries twice", section.what);
            let problem = section
                .reading
                .problem(Code::BadValue, &attempts.span(), message)
                .found(format!("restart_attempts = {}, retries = {}", attempts.get_ref(), retries.get_ref()))
                .expected("one of the two: they are equivalent")
                .remedy("remove one of them");
            section.reading.add(problem);
        }
        policy.retries = retries.map_or(policy.retries, Spanned::into_inner);
        let failovers = table.integer("failovers", 0..=MAX_RETRIES);
        policy.failovers = failovers.map_or(policy.failovers, Spanned::into_inner);
        policy.last = final_action(&table, policy.last);
        table.finish();
    }
    policy
}

fn stop_failure(section: &Section<'_>) -> StopFailurePolicy {
    let mut policy = DEFAULT_STOP_FAILURE;
    if let Some(table) = section.table("on_stop_failure", "a table { retries = 0, final = \"stop\" }") {
        let retries = table.integer("retries", 0..=MAX_RETRIES);
        policy.retries = retries.map_or(policy.retries, Spanned::into_inner);
        policy.last = final_action(&table, policy.last);
        table.finish();
    }
    policy
}
