//! The metrics, which `docs/observe/metrics.md` lists. Label values are configured names and fixed words only.

mod groups;
mod mirrors;
mod postgresql;

use std::collections::BTreeMap;

use tasuki_app::{
    observation::{Observation, losses_survived},
    status::{ServerState, ServerStatus},
};
use tasuki_core::{
    ids::ServerName, membership::view::PathState, registry::state::ClusterMode, time::WallTime,
};

use crate::{exposition::Exposition, outages::Totals};

const SERVER_STATES: [&str; 5] = ["up", "leaving", "unreachable", "down", "not_joined"];

/// `clock_offsets` says how many seconds each peer's clock is ahead.
pub use mirrors::collect_replica_io;

pub use self::groups::collect_services;

pub fn collect(seen: &Observation, totals: &Totals, clock_offsets: &BTreeMap<ServerName, f64>) -> Exposition {
    let mut out = Exposition::default();
    let level = seen.state.level().to_string();
    out.gauge("build_info", "This server's version, and the cluster's feature level.")
        .add(&[("version", env!("CARGO_PKG_VERSION")), ("level", &level)], 1);
    quorum(&mut out, seen);
    timing(&mut out, seen);
    groups::collect(&mut out, seen, totals);
    mirrors::collect(&mut out, &seen.replicas);
    postgresql::collect(&mut out, &seen.state);
    suspensions(&mut out, seen);
    let offsets =
        out.gauge("clock_offset_seconds", "How far the peer's wall clock is ahead of this server's.");
    for (peer, offset) in clock_offsets {
        offsets.add(&[("peer", peer.as_str())], *offset);
    }
    let expiry = out.gauge("certificate_expiry_timestamp_seconds", "When this server's certificate expires.");
    seen.certificate_expiry.into_iter().for_each(|end| expiry.add(&[], seconds(end)));
    out.counter("traces_dropped", "Traces that did not reach the collector.").add(&[], totals.traces_dropped);
    out
}

fn seconds(time: WallTime) -> f64 {
    (time.0 / 1000) as f64
}

fn quorum(out: &mut Exposition, seen: &Observation) {
    let states = out.gauge("server_state", "The state of each server and witness.");
    for (server, responds) in &seen.servers {
        let state = server_state(server, *responds);
        states.add_states(&[("member", server.name.as_str())], &SERVER_STATES, state);
    }
    out.gauge("quorate", "Whether this server holds a lease from a quorum.").add(&[], seen.quorate);
    let votes = out.gauge("votes", "The voters: configured, up, and needed for a quorum.");
    votes.add(&[("type", "configured")], seen.votes.voters);
    votes.add(&[("type", "up")], seen.votes.voters_up);
    votes.add(&[("type", "needed")], seen.votes.needed);
    out.gauge("losses_survived", "How many more voters may fail before the quorum is lost.")
        .add(&[], losses_survived(&seen.votes));
    out.gauge("raft_has_leader", "Whether this server follows a leader, or leads.").add(&[], seen.has_leader);
    out.counter("raft_leader_changes", "The elections that this node has seen succeed.")
        .add(&[], seen.measurements.leader_changes());
}

fn server_state(server: &ServerStatus, responds: bool) -> &'static str {
    match server.state {
        ServerState::NotJoined => "not_joined",
        ServerState::Down => "down",
        _ if !responds => "unreachable",
        ServerState::Leaving => "leaving",
        _ => "up",
    }
}

fn timing(out: &mut Exposition, seen: &Observation) {
    let detect = out.gauge("detect_seconds", "The failure detection time in effect.");
    seen.state.timing().into_iter().for_each(|timing| detect.add(&[], timing.detect.as_secs_f64()));
    let paths = || {
        let peers = seen.view.peers.iter();
        let all =
            peers.flat_map(|(peer, view)| view.paths.iter().map(move |(path, view)| (peer, path, view)));
        all.filter(|(.., view)| view.state != PathState::Unused)
    };
    let up = out.gauge("path_up", "Whether the peer's heartbeats arrive on this path.");
    for (peer, path, view) in paths() {
        up.add(&[("peer", peer.as_str()), ("path", path.as_str())], view.is_heard());
    }
    let mut measured = seen.measurements.heartbeat_delays();
    let delays = out.histogram("beat_delay_seconds", "How much later than their interval heartbeats arrive.");
    for (peer, path, _) in paths() {
        if let Some(measured) = measured.remove(&(peer.clone(), path.clone())) {
            delays.add(&[("peer", peer.as_str()), ("path", path.as_str())], measured.histogram);
        }
    }
    out.histogram("stall_seconds", "How late the timer that sends this server's heartbeats runs.")
        .add(&[], seen.measurements.stalls());
    out.histogram("log_sync_seconds", "How long a sync of the Raft log takes.")
        .add(&[], seen.measurements.log_syncs());
}

fn suspensions(out: &mut Exposition, seen: &Observation) {
    let state = &*seen.state;
    let help = "When a suspension, standby or maintenance ends; 0 if only an operator ends it.";
    let ends = out.gauge("suspended_until_timestamp_seconds", help);
    let mut add = |kind: &str, name: &str, until: Option<WallTime>| {
        ends.add(&[("kind", kind), ("name", name)], until.map_or(0.0, seconds));
    };
    if let Some(settings) = state.settings.as_ref().filter(|_| state.cluster_mode() == ClusterMode::Suspended)
    {
        add("cluster", &settings.value.name, None);
    }
    for (server, _) in seen.servers.iter().filter(|(server, _)| server.standby) {
        add("server", server.name.as_str(), server.standby_until);
    }
    for (group, maintenance) in &state.maintenance {
        add("group", group.as_str(), maintenance.value.until);
    }
    for (monitor, entry) in &state.monitors {
        if let Some(suspension) = &entry.suspended {
            add("monitor", monitor.as_str(), suspension.value.until);
        }
    }
}
