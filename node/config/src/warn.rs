//! Warnings about settings that are valid but risky.

mod agents;
mod limits;
mod monitors;
mod quorum_loss;

pub use limits::limits_warning;
pub use monitors::monitor_file_warnings;
pub use quorum_loss::freezer_warning;

use std::path::Path;

use tasuki_core::config::{ClusterConfig, NetworkUse};

use crate::{
    check::{fences, votes, witnesses},
    draft::{Draft, HeartbeatKind, KindDraft, Name},
    problem::{Code, Problem},
    source::{Reading, Span},
    units::format_duration,
};

pub(crate) fn warnings(reading: &Reading, draft: &Draft) -> Vec<Problem> {
    let mut warnings = Vec::new();
    let lans: Vec<_> =
        draft.heartbeats.iter().filter(|path| path.parts.kind == Some(HeartbeatKind::Lan)).collect();
    if let [only] = &lans[..]
        && draft.servers.len() > 1
    {
        let message =
            "there is only one heartbeat path: a failed cable or switch cannot be told from a failed server";
        warnings.push(
            reading
                .problem(Code::OneHeartbeatPath, &only.span, message)
                .found("one heartbeat path")
                .expected("two or more, over separate network cards and switches")
                .remedy("add a [[heartbeat]] on a second network"),
        );
    }
    warnings.extend(no_interconnect(reading, draft));
    warnings.extend(bound_to_servers(reading, draft));
    warnings.extend(monitors::tcp_at_mysql(reading, draft));
    let last = draft.servers.last().map_or(0..0, |server| server.span.clone());
    warnings.extend(voters(reading, draft, &last));
    warnings.extend(witnesses::unused_warning(reading, draft));
    warnings.extend(votes::unsafe_ping_warning(reading, draft));
    warnings.extend(fences::unused_warnings(reading, draft));
    warnings.extend(agents::slow_stops(reading, draft));
    warnings.extend(draft.groups.iter().flat_map(|group| quorum_loss::read_only(reading, group)));
    warnings
}

/// Without an interconnect, cluster traffic shares the clients' network.
fn no_interconnect(reading: &Reading, draft: &Draft) -> Option<Problem> {
    let first = draft.networks.first()?;
    let several = draft.servers.len() > 1;
    let apart = draft.networks.iter().any(|network| network.config.uses.contains(&NetworkUse::Interconnect));
    (several && !apart).then(|| {
        reading
            .problem(
                Code::NoInterconnect,
                &first.span,
                "no network is an interconnect: traffic between the servers may use the public network",
            )
            .found("no network with use = \"interconnect\"")
            .expected("a private network dedicated to the servers")
            .remedy("add a [[network]] with use = \"interconnect\", and a [[heartbeat]] on it")
    })
}

/// Settings for single servers, where the servers come from pools and change.
fn bound_to_servers(reading: &Reading, draft: &Draft) -> Vec<Problem> {
    let warning = |setting: &Name, message: String, found: &str, remedy: &str| {
        reading
            .problem(Code::BoundToServer, &setting.span(), message)
            .found(found)
            .expected("settings that apply to every server of its pools")
            .remedy(remedy)
    };
    let mut warnings = Vec::new();
    for (pools, resource) in draft.resources().filter(|(pools, _)| !pools.is_empty()) {
        let Some(KindDraft::FloatingIp(floating)) = &resource.parts.kind else { continue };
        let Some((server, _)) = floating.parts.per_server.first() else { continue };
        let name = resource.label();
        let message = format!(
            "{name} has a server-specific address on `{}`, but its servers come from pool `{}` and may change",
            server.get_ref(),
            pools[0].get_ref()
        );
        let remedy = "use one address on all servers, or remove `server_pools`";
        warnings.push(warning(server, message, "`per_server` with `server_pools`", remedy));
    }
    for definition in draft.definitions.iter().filter(|one| !one.names("server_pools").is_empty()) {
        let Some(server) = definition.hosting_members().first() else { continue };
        let name = definition.label();
        let message = format!(
            "{name} prefers `{}`, but runs only on the servers of pool `{}`",
            server.get_ref(),
            definition.names("server_pools")[0].get_ref()
        );
        let remedy = "remove one of the two, or add these servers to the pool";
        warnings.push(warning(server, message, "`hosting_members` with `server_pools`", remedy));
    }
    warnings
}

fn voters(reading: &Reading, draft: &Draft, last: &Span) -> Option<Problem> {
    let last = draft.witnesses.last().map_or(last, |witness| &witness.span);
    let votes = draft.voter_count();
    match votes {
        2 if draft.has_tie_break() => None,
        // The witness lowers availability: without it, one server is its own quorum.
        2 if draft.servers.len() == 1 => Some(
            reading
                .problem(
                    Code::EvenVoters,
                    last,
                    "one server and a voting witness: if EITHER fails, quorum is lost and all groups stop",
                )
                .found("one server, one voting witness")
                .expected("one server alone, or two servers with one witness")
                .remedy("remove the witness, or add a second server"),
        ),
        2 => Some(
            reading
                .problem(
                    Code::NoTieBreak,
                    last,
                    "two servers without a tie-break: if either fails, the other loses quorum and \
                     STOPS ALL GROUPS until both are back",
                )
                .found("two servers, no tie-break")
                .expected("a tie-break, or a third voter")
                .remedy("add a [[witness]] on a third machine, or a third server; it need not run any group"),
        ),
        4 => Some(
            reading
                .problem(
                    Code::EvenVoters,
                    last,
                    "an even number of voters tolerates no more failures than one voter fewer",
                )
                .found(describe_four_voters(draft))
                .expected("an odd number of voters")
                .remedy("add a fifth server, or keep the fourth only for its capacity"),
        ),
        _ => None,
    }
}

fn describe_four_voters(draft: &Draft) -> String {
    let servers = draft.servers.len();
    match draft.voter_count() - servers {
        0 => format!("{servers} servers: one may fail, as with 3"),
        1 => format!("{servers} servers and a voting witness: one may fail, as with 3"),
        more => format!("{servers} servers and {more} voting witnesses: one may fail, as with 3"),
    }
}

/// Warnings about machines rather than about the file: without a watchdog device (R10), a server
/// whose guard dies is not provably stopped; a slow one makes takeovers wait (R9).
#[must_use]
pub fn host_warnings(config: &ClusterConfig, watchdog: &Path) -> Vec<Problem> {
    let mut warnings = monitor_file_warnings(config);
    if !watchdog.exists() && config.runners().len() > 1 {
        let message = format!("this machine has no watchdog ({} is missing)", watchdog.display());
        warnings.push(
            Problem::without_location(Code::NoWatchdog, "", message)
                .found("no watchdog device")
                .expected("a watchdog that resets the machine when its guard dies or hangs")
                .remedy("load the driver of the machine's watchdog, or `softdog`: modprobe softdog"),
        );
    }
    let timing = &config.settings.timing;
    let cost = timing.watchdog_cost();
    if !cost.is_zero() {
        let message = format!(
            "a watchdog timeout of {} delays the failover from a failed server by {}",
            format_duration(timing.watchdog),
            format_duration(cost)
        );
        warnings.push(
            Problem::without_location(Code::SlowWatchdog, "", message)
                .found(format!("a failover after {}", format_duration(timing.takeover_wait())))
                .expected(format!("a timeout of at most {}", format_duration(timing.watchdog - cost)))
                .remedy("use a shorter watchdog timeout or a larger `detect`, or accept the delay"),
        );
    }
    warnings
}
