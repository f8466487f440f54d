//! The placement decision: a pure function from a registry snapshot to commands.
//!
//! The Raft leader runs it over all *units* together. A unit is a group that was configured, or that was generated for
//! one instance of a resource. Each round has three steps: fill the server pools, release the units that must move or
//! stop, and place the units that have no owner. A healthy unit is never moved to balance the load, or for any
//! preference other than health.
//!
//! Every decision lists the objects that it read (R12), and is refused if any of them has changed. The function is
//! deterministic, and returns no further decisions once its decisions have been applied.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

pub use super::decision::Decision;
use super::{
    board::Board,
    decision::{Plan, read_set},
    dependency::Reach,
    final_action::WithheldFinalAction,
    pools,
    release::Releases,
    snapshot::ServerId,
    start::Starts,
    timers::Elapsed,
};
use crate::{
    ids::{GroupName, PoolName, ServerName},
    reason::Reason,
    registry::{
        Command, Key, State,
        state::{ClusterMode, GroupEntry, ServerMode, StartEvent, Target},
    },
};

#[derive(Clone, Debug)]
pub struct Input<'a> {
    pub state: &'a State,
    /// The servers whose lease the leader is renewing.
    pub fit: &'a BTreeSet<ServerName>,
    /// The time since this leader began placing. A cold start waits briefly for home servers.
    pub since_start: Duration,
}

/// Decides for all units. This assumes that no timer has run out, so a failback with a delay or a time window is never
/// due.
#[must_use]
pub fn decide(input: &Input<'_>) -> Vec<Decision> {
    decide_with_withheld(input).0
}

/// Like [`decide`], and also returns the final actions that were withheld because the cluster cannot lose the server.
#[must_use]
pub fn decide_with_withheld(input: &Input<'_>) -> (Vec<Decision>, Vec<WithheldFinalAction>) {
    decide_damped(input, &BTreeSet::new())
}

/// Like [`decide_with_withheld`], with flap damping for the `damped` servers, whose leases have expired repeatedly.
///
/// Such a server gets a unit only if it is the unit's chosen destination, or if no other server could run the unit
/// equally well.
#[must_use]
pub fn decide_damped(
    input: &Input<'_>,
    damped: &BTreeSet<ServerName>,
) -> (Vec<Decision>, Vec<WithheldFinalAction>) {
    let Plan { decisions, withheld, .. } = plan(input, damped, Elapsed::default());
    (decisions, withheld)
}

pub(super) fn plan(input: &Input<'_>, damped: &BTreeSet<ServerName>, elapsed: Elapsed) -> Plan {
    let run = |needed_slots| Round::begin(input, damped, elapsed.clone(), needed_slots).with_starts(input);
    let mut round = run(BTreeMap::new());
    // `max_concurrent_starts` gives each server a number of slots for starts. Releases are decided before starts, so an
    // optional move may have taken a slot that a unit which is down needs. If so, the round runs again without optional
    // moves to that server.
    let destinations = round.board.admitted_moves.iter();
    let needed_slots: BTreeMap<_, _> =
        destinations.filter_map(|to| Some((*to, round.board.starts_if_overbooked(*to)?))).collect();
    if !needed_slots.is_empty() {
        round = run(needed_slots);
    }
    let Round { board: Board { waits, delayed_failbacks, .. }, decisions, withheld, .. } = round;
    Plan { decisions, withheld, waits, elapsed, delayed_failbacks }
}

/// A round in which everything but the starts has been decided.
pub(super) struct Round<'a> {
    pub(super) board: Board<'a>,
    decisions: Vec<Decision>,
    pub(super) mode: ClusterMode,
    /// Whether pool membership is unchanged in this round.
    pub(super) pools_settled: bool,
    pub(super) withheld: Vec<WithheldFinalAction>,
}

impl<'a> Round<'a> {
    pub(super) fn begin(
        input: &Input<'a>,
        damped: &BTreeSet<ServerName>,
        elapsed: Elapsed,
        needed_slots: BTreeMap<ServerId, Vec<GroupName>>,
    ) -> Self {
        let mode = input.state.placement_mode();
        let mut board = Board::new(input.state, Some(input.fit));
        board.damped = board.snapshot.servers.iter().map(|server| damped.contains(server.name)).collect();
        (board.elapsed, board.needed_slots) = (elapsed, needed_slots);
        board.count_slots();
        let filled = if mode == ClusterMode::Running { fill_pools(input.state) } else { None };
        let pools_settled = filled.is_none();
        let mut decisions = Vec::from_iter(filled);
        let (releases, withheld) = Releases::new(&mut board, mode, pools_settled).decide();
        decisions.extend(releases);
        Self { board, decisions, mode, pools_settled, withheld }
    }

    fn with_starts(mut self, input: &Input<'_>) -> Self {
        if self.mode == ClusterMode::Running {
            let reach = Reach::new(&self.board);
            self.decisions
                .extend(Starts::new(&mut self.board, &reach, input.since_start, self.pools_settled).decide());
        }
        self
    }
}

/// Decides which server is in which pool; `None` if nothing changes. Units that depend on pools wait until this
/// decision has been applied.
fn fill_pools(state: &State) -> Option<Decision> {
    if state.pools.is_empty() && state.pool_members.is_none() {
        return None;
    }
    let is_available = |name: &&ServerName| {
        state.presence(name).is_some_and(|presence| {
            (presence.up || keeps_its_pool(state, name)) && presence.mode == ServerMode::Active
        }) && state.standby(name).is_none()
    };
    let available: BTreeSet<ServerName> = state.servers.keys().filter(is_available).cloned().collect();
    let members = pools::fill(state, &available);
    let known = state.pool_members.as_ref().map(|item| &item.value);
    if known.map_or(members.is_empty(), |known| *known == members) {
        return None;
    }
    let mut changed: BTreeSet<PoolName> = BTreeSet::new();
    for server in state.servers.keys() {
        let (before, after) = (known.and_then(|known| known.get(server)), members.get(server));
        if before != after {
            changed.extend(before.into_iter().chain(after).cloned());
        }
    }
    let mut read = vec![Key::Settings, Key::Mode, Key::PoolMembers];
    read.extend(state.pools.keys().cloned().map(Key::Pool));
    read.extend(state.servers.keys().cloned().map(Key::Presence));
    let on_standby = state.servers.keys().filter(|name| state.standby(name).is_some());
    read.extend(on_standby.cloned().map(Key::Standby));
    Some(Decision {
        command: Command::FillPools { members },
        reason: Reason::PoolsFilled { pools: changed.into_iter().collect() },
        read: read_set(state, read),
    })
}

/// R45: whether an awaited server stays in its pool, so that it can return to the groups that wait for it.
///
/// It loses its place if a group of that pool was already revoked from it, and has no other server to run on. Another
/// server can then take that place.
fn keeps_its_pool(state: &State, server: &ServerName) -> bool {
    let pool = pools::pool_of(state, server);
    let is_pooled =
        |entry: &GroupEntry| entry.config.as_ref().is_some_and(|it| it.value.pools.contains(&pool));
    let was_revoked = |entry: &GroupEntry| {
        let ownership = &entry.ownership.value;
        ownership.owner.is_none()
            && ownership.previous.as_ref() == Some(server)
            && entry.target.value == Target::Online
    };
    state.is_awaited(server)
        && state.owned_by(server).any(|(_, entry)| is_pooled(entry))
        && all_have_candidates(
            state,
            state
                .groups
                .iter()
                .filter(|(_, entry)| is_pooled(entry) && was_revoked(entry))
                .map(|(name, _)| name),
        )
}

fn all_have_candidates<'a>(state: &State, groups: impl Iterator<Item = &'a GroupName>) -> bool {
    let board = Board::new(state, None);
    groups
        .filter_map(|group| board.snapshot.unit(group))
        .all(|unit| !board.candidates(unit, StartEvent::Failover).is_empty())
}

// Former names.
#[doc(hidden)]
pub use self::decide_with_withheld as decide_aloud;
