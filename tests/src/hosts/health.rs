//! Checks whether a node's status shows a fully healthy cluster.

use tasuki_proto::v1 as wire;

use super::GROUP;

/// The maximum number of voters.
const VOTERS: usize = 5;

pub fn online(group: &wire::GroupStatus) -> bool {
    group.state == i32::from(wire::RunState::Online)
}

/// Why the cluster is not fully healthy, if it is not.
pub fn missing(status: &wire::ClusterStatusResponse) -> Option<String> {
    missing_servers(status).or_else(|| match status.groups.iter().find(|group| group.name == GROUP) {
        Some(group) if online(group) => None,
        _ => Some("the group is not online".to_owned()),
    })
}

/// A group that is not on its home server.
pub fn not_at_home(status: &wire::ClusterStatusResponse) -> Option<String> {
    let away = status.groups.iter().find(|group| !online(group) || group.server != group.home)?;
    Some(format!("{} is not online at home: {}", away.name, away.reason))
}

/// Why the servers are not fully healthy, if they are not.
pub fn missing_servers(status: &wire::ClusterStatusResponse) -> Option<String> {
    unheard(status).or_else(|| match &status.survival {
        Some(survival) if survival.survives && survival.stranded.is_empty() => None,
        _ => Some("one more loss would not be survived".to_owned()),
    })
}

/// A server that is not fully up and connected.
pub fn unheard(status: &wire::ClusterStatusResponse) -> Option<String> {
    if !status.confirmed {
        return Some("no quorum".to_owned());
    }
    let is_server = |server: &&wire::ServerStatus| server.kind == i32::from(wire::MemberKind::Server);
    for witness in status.servers.iter().filter(|server| !is_server(server)) {
        let votes = witness.voter || witness.kind == i32::from(wire::MemberKind::Register);
        if witness.state != i32::from(wire::ServerState::Heard) || !votes {
            return Some(format!("witness {} is not heard, or has no vote", witness.name));
        }
    }
    let enough = status.servers.iter().filter(|server| server.voter).count() >= VOTERS;
    for server in status.servers.iter().filter(is_server) {
        let up = server.state == i32::from(wire::ServerState::Up);
        if !up || server.silent || !(server.voter || enough) {
            return Some(format!("{} is not up, silent, or has no vote", server.name));
        }
        // After a reboot the registry shows the old incarnation as up until its lease expires.
        if server.name == status.seen_from && server.lease_left_ms.is_none() {
            return Some(format!("{} has no lease yet", server.name));
        }
        let normal = i32::from(wire::PathState::Normal);
        // A server has no path to itself.
        let poor = server.paths.iter().find(|path| path.state != normal);
        if let Some(path) = poor.filter(|_| server.name != status.seen_from) {
            return Some(format!("{} is not heard on {}", server.name, path.network));
        }
    }
    None
}

/// Whether a line of `tasuki check` is only the warning about jitter, which lasts for minutes after a stall of the host.
#[must_use]
pub fn is_only_jitter(line: &str) -> bool {
    // It has one semicolon of its own.
    line.starts_with("WARNING") && line.contains("TSK-1790") && line.matches(';').count() == 1
}
