//! Whether another server could take each group of a silent server now (R45).
//!
//! That answer errs towards yes. Promotion scores, pools and attributes may change only once that server is declared
//! dead, so they are no obstacle here.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    board::Board,
    constraint::is_ruled_out,
    snapshot::{ServerId, UnitId},
};
use crate::{
    config::Automatic,
    ids::{GroupName, ServerName},
    registry::{
        State,
        state::{ClusterMode, ServerMode, StartEvent, Target},
    },
    wording::{Worded, Wording, display_stable, sentence},
};

/// Why no other server takes a group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TakeoverObstacle {
    Maintenance,
    ClusterSuspended,
    ManualFailover,
    /// Its other servers are down, on standby, or lack an up-to-date replica.
    NoServer,
    /// It has a hard dependency on this group, which stays on the silent server for longer.
    Dependency(GroupName),
}

display_stable!(TakeoverObstacle);

impl Worded for TakeoverObstacle {
    fn worded(&self, wording: Wording) -> String {
        match self {
            Self::Maintenance => sentence!(wording, "it is in maintenance"),
            Self::ClusterSuspended => sentence!(wording, "the cluster is suspended"),
            Self::ManualFailover => {
                sentence!(wording, "its failover is manual; `tasuki group start` starts it elsewhere")
            }
            Self::NoServer => sentence!(wording, "no other server can run it"),
            Self::Dependency(group) => sentence!(wording, "it needs {group}, which is still there", group),
        }
    }
}

/// One group's prospect of running elsewhere.
#[derive(Debug, Default)]
pub(crate) struct Prospect<'a> {
    pub(crate) obstacle: Option<TakeoverObstacle>,
    /// For each hard dependency that only the silent server satisfies, the groups of which one must move.
    pub(crate) needs: Vec<Vec<&'a GroupName>>,
}

/// The prospects of the groups that `server` owns, and that are meant to keep running there.
pub(crate) fn prospects<'a>(state: &'a State, server: &ServerName) -> BTreeMap<&'a GroupName, Prospect<'a>> {
    let is_leaving = state.presence(server).is_none_or(|presence| presence.mode != ServerMode::Active)
        || matches!(state.placement_mode(), ClusterMode::Stopping(_));
    let board = Board::new(state, None);
    let Some(silent) = board.snapshot.server(server).filter(|_| !is_leaving) else { return BTreeMap::new() };
    let units = board.snapshot.units.iter().enumerate().filter(|(id, unit)| {
        unit.owner == Some(silent) && unit.entry.target.value == Target::Online && !board.is_leaving(*id)
    });
    let prospect = |id| Prospect { obstacle: obstacle(&board, id, silent), needs: needs(&board, id, silent) };
    units.map(|(id, unit)| (unit.name, prospect(id))).collect()
}

/// Each hard or stop dependency between two groups of a server, with the dependent first.
pub(crate) fn local_dependencies<'a>(
    state: &'a State,
    server: &ServerName,
) -> Vec<(&'a GroupName, &'a GroupName)> {
    let board = Board::new(state, None);
    let (snapshot, mut pairs) = (&board.snapshot, Vec::new());
    let Some(server) = snapshot.server(server) else { return pairs };
    for (id, unit) in snapshot.units.iter().enumerate().filter(|(_, unit)| unit.owner == Some(server)) {
        let hard = board.hard_dependencies(id).map(|(target, ..)| target);
        let targets = hard.chain(unit.stop.iter().map(|(target, _)| *target));
        let members = targets.filter_map(|target| snapshot.targets[target].at.get(&server)).flatten();
        pairs.extend(members.map(|member| (unit.name, snapshot.units[member.unit].name)));
    }
    pairs
}

/// Whether another server would take a group over at once if it failed on its owner. This answer errs towards no.
#[must_use]
pub fn can_fail_over(state: &State, group: &GroupName) -> bool {
    let board = Board::new(state, None);
    let Some(unit) = board.snapshot.unit(group) else { return false };
    let Some(owner) = board.snapshot.units[unit].owner else { return false };
    let mut others = board.candidates(unit, StartEvent::Failover).into_iter().map(|(server, _)| server);
    obstacle(&board, unit, owner).is_none()
        && others.any(|other| other != owner && board.dependencies_hold(unit, other).is_ok())
}

/// The servers that a group may not use, or that cannot take it for now, whatever their promotion scores are.
#[must_use]
pub fn unfit_servers(state: &State, group: &GroupName) -> BTreeSet<ServerName> {
    let board = Board::new(state, None);
    let Some(unit) = board.snapshot.unit(group) else { return BTreeSet::new() };
    let servers = board.snapshot.servers.iter().enumerate();
    let unfit =
        servers.filter(|(id, _)| board.check_listed(unit, *id).is_err() || is_ruled_out(&board, unit, *id));
    unfit.map(|(_, server)| server.name.clone()).collect()
}

fn obstacle(board: &Board<'_>, unit: UnitId, silent: ServerId) -> Option<TakeoverObstacle> {
    let config = board.snapshot.units[unit].config?;
    let mut others = config.servers.iter().filter_map(|name| board.snapshot.server(name));
    if board.snapshot.state.cluster_mode() == ClusterMode::Suspended {
        Some(TakeoverObstacle::ClusterSuspended)
    } else if board.in_maintenance(unit) {
        Some(TakeoverObstacle::Maintenance)
    } else if config.instance.as_ref().is_some_and(|instance| instance.bound.is_some()) {
        None // the other instances must learn that it is gone
    } else if config.failover == Automatic::Manual {
        Some(TakeoverObstacle::ManualFailover)
    } else {
        let has_taker = others.any(|other| other != silent && !is_ruled_out(board, unit, other));
        (!has_taker).then_some(TakeoverObstacle::NoServer)
    }
}

fn needs<'a>(board: &Board<'a>, unit: UnitId, silent: ServerId) -> Vec<Vec<&'a GroupName>> {
    let only_there = board.hard_dependencies(unit).filter_map(|(target, ..)| {
        let members = board.snapshot.targets[target].members.iter().filter(|member| member.unit != unit);
        let units = members.map(|member| &board.snapshot.units[member.unit]);
        units.map(|of| (of.owner == Some(silent)).then_some(of.name)).collect::<Option<Vec<_>>>()
    });
    only_there.filter(|groups| !groups.is_empty()).collect()
}
