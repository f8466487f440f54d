//! The redundancy that a scenario takes from groups that keep running.

use std::collections::BTreeMap;

use tasuki_core::{
    ids::{GroupName, ServerName},
    placement::forecast::Interruption,
    registry::State,
};

use super::PlanScenario;
use crate::wording::say;

/// The most groups that a clause names.
const MAX_NAMED: usize = 10;

/// Clauses for a plan's ending: the disks that lose a replica with a server, and the groups that lose their last
/// failover target to a standby. Rules and pools may leave a group with fewer targets than this counts.
pub(super) fn describe_losses(
    state: &State,
    scenario: &PlanScenario,
    lost: &[ServerName],
    interruptions: &[Interruption],
) -> Vec<String> {
    if scenario.config.is_some() {
        return Vec::new();
    }
    let moved: BTreeMap<_, _> = interruptions.iter().map(|one| (&one.group, one.to.as_ref())).collect();
    let owner_after = |group: &GroupName| match moved.get(group) {
        Some(to) => to.cloned(),
        None => state.groups.get(group)?.ownership.value.owner.clone(),
    };
    let is_up = |server: &ServerName| state.presence(server).is_some_and(|presence| presence.up);
    let is_lost = |server: &ServerName| scenario.server_down.contains(server) || lost.contains(server);
    let takes_groups = |server: &ServerName| is_up(server) && state.standby(server).is_none();
    let will_take_groups = |server: &ServerName| {
        let will_be_up = (is_up(server) || scenario.server_up.contains(server)) && !is_lost(server);
        let is_resumed = state.standby(server).is_none() || scenario.resumed.contains(server);
        will_be_up && is_resumed && !scenario.standby.contains(server)
    };

    let mut clauses = Vec::new();
    for (disk, volume) in &state.volumes {
        let (gone, left): (Vec<&ServerName>, Vec<&ServerName>) =
            volume.value.good.iter().partition(|server| is_lost(server));
        if let ([_, ..], [server]) = (&gone[..], &left[..]) {
            clauses.push(say!(
                "redundancy is lost: the only up-to-date replica of {disk} is on {server}",
                disk,
                server
            ));
        }
    }
    let is_stranded = |group: &GroupName, servers: &[ServerName]| {
        let Some(owner) = owner_after(group) else { return false };
        servers
            .iter()
            .any(|server| *server != owner && takes_groups(server) && scenario.standby.contains(server))
            && !servers.iter().any(|server| *server != owner && will_take_groups(server))
    };
    let stranded = state.groups.iter().filter(|(name, entry)| {
        entry.config.as_ref().is_some_and(|config| is_stranded(name, &config.value.servers))
    });
    let stranded: Vec<&str> = stranded.map(|(name, _)| name.as_str()).collect();
    if !stranded.is_empty() {
        let named = stranded[..stranded.len().min(MAX_NAMED)].join(", ");
        let more = if stranded.len() > MAX_NAMED { ", …" } else { "" };
        clauses.push(say!("redundancy is lost: no other server could take {groups}", groups = named + more));
    }
    clauses
}
