//! Places the unowned units that should be online, and starts their dependencies first.

use std::{cmp::Reverse, time::Duration};

use super::{
    board::Board,
    candidate::Rank,
    constraint::Rejection,
    decision::Decision,
    dependency::{DependencyStart, Reach, StartBlocker},
    related::RelatedUnits,
    snapshot::{ServerId, UnitId},
    start_limit::SlotUse,
    wait::WaitReason,
};
use crate::{
    config::{DependencyTarget, GroupConfig, Placement},
    ids::{GroupName, ServerName},
    leaving::quorum,
    reason::Reason,
    registry::{
        Command, Key,
        mirror::volumes_of,
        state::{StartEvent, Vacate},
    },
};

/// The starts of one round.
pub(super) struct Starts<'b, 'a> {
    board: &'b mut Board<'a>,
    reach: &'b Reach,
    since_start: Duration,
    pools_settled: bool,
    /// Units whose start was requested in this round.
    start_requested: Vec<bool>,
    priorities: Vec<u32>,
    /// Units that need no start slot.
    exempt: Vec<bool>,
    decided: Vec<Decision>,
}

/// The decision for an unowned unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It starts there.
    Goes { server: ServerId, pulled_by: Option<UnitId> },
    /// It starts there after these units, which fill the server's slots.
    Queued { server: ServerId, behind: Vec<GroupName> },
    /// Its dependencies are started first.
    Wakes { needed: Vec<DependencyStart> },
    /// It does not start automatically.
    Closed(StartBlocker),
    /// Its desired state is offline, but a dependency pulls it up.
    Pulled { by: UnitId, on: Option<ServerId> },
    /// No server is eligible.
    NoServer,
    /// A hard dependency is not up.
    Needs(DependencyTarget),
    /// It waits for a weak dependency that is starting, or for its network on a better server.
    After(DependencyTarget),
    /// A better server may be up in a moment.
    WaitsForHome,
    /// More related units can run without it.
    GivesWay,
}

impl<'b, 'a> Starts<'b, 'a> {
    pub(super) fn new(
        board: &'b mut Board<'a>,
        reach: &'b Reach,
        since_start: Duration,
        pools_settled: bool,
    ) -> Self {
        let woken = vec![false; board.snapshot.units.len()];
        let (priorities, exempt) = (board.start_priorities(), board.exempt_from_limit());
        Self {
            board,
            reach,
            since_start,
            pools_settled,
            start_requested: woken,
            priorities,
            exempt,
            decided: Vec::new(),
        }
    }

    /// Decides for every unowned unit: by priority, and dependencies first.
    pub(super) fn decide(mut self) -> Vec<Decision> {
        self.decide_before(None);
        self.decided
    }

    /// The verdict for one unit, after those before it have been decided. `None` if it is no longer unowned
    /// by then, or has to wait for the pools to be filled.
    pub(super) fn verdict(mut self, unit: UnitId) -> Option<Verdict> {
        self.decide_before(Some(unit));
        let config = self.board.snapshot.units[unit].config.filter(|config| self.is_due(unit, config))?;
        Some(self.verdict_within_limit(unit, config))
    }

    fn verdict_within_limit(&self, unit: UnitId, config: &GroupConfig) -> Verdict {
        let unlimited = verdict(self.board, self.reach, self.since_start, unit, config);
        if let Verdict::Goes { server, .. } = unlimited
            && !self.exempt[unit]
            && let Some(behind) = self.board.starts_ahead(unit, server, &self.priorities)
        {
            return Verdict::Queued { server, behind };
        }
        unlimited
    }

    fn decide_before(&mut self, last: Option<UnitId>) {
        let mut order = self.reach.order.clone();
        // The sort is stable, and a dependency has at least the priority of the units that wait for it.
        order.sort_by_key(|unit| Reverse(self.priorities[*unit]));
        for unit in order.iter().take_while(|unit| Some(**unit) != last) {
            let Some(config) = self.board.snapshot.units[*unit].config else { continue };
            if self.is_due(*unit, config) {
                self.apply_verdict(*unit, config);
            }
        }
    }

    fn is_due(&self, unit: UnitId, config: &GroupConfig) -> bool {
        let settled = self.pools_settled || config.pools.is_empty();
        settled && self.board.is_vacant(unit) && !self.start_requested[unit]
    }

    fn apply_verdict(&mut self, unit: UnitId, config: &GroupConfig) {
        match self.verdict_within_limit(unit, config) {
            Verdict::Goes { server, pulled_by } => self.assign(unit, server, pulled_by),
            Verdict::Queued { server, behind } => {
                // Later units choose their servers as if this one had started.
                self.board.place(unit, server);
                self.board.record_wait(unit, server, WaitReason::StartSlot { behind });
            }
            Verdict::Wakes { needed } => {
                for DependencyStart { unit: needed, on } in needed {
                    let name = self.board.snapshot.units[unit].name.clone();
                    let because = [Key::Target(name.clone()), Key::Ownership(name.clone())];
                    self.request_start(needed, on, Reason::NeededBy { group: name }, because.to_vec());
                }
            }
            Verdict::Pulled { by, on } => {
                let by = self.board.snapshot.units[by].name.clone();
                let because = [Key::Ownership(by.clone()), Key::Report(by.clone())];
                self.request_start(unit, on, Reason::PulledUp { by }, because.to_vec());
            }
            Verdict::Closed(_)
            | Verdict::NoServer
            | Verdict::Needs(_)
            | Verdict::After(_)
            | Verdict::WaitsForHome => {}
            Verdict::GivesWay => self.board.yielded[unit] = true,
        }
    }

    /// Requests the start of a unit that would not start automatically.
    fn request_start(&mut self, unit: UnitId, on: Option<ServerId>, reason: Reason, because: Vec<Key>) {
        if std::mem::replace(&mut self.start_requested[unit], true) {
            return;
        }
        let group = self.board.snapshot.units[unit].name.clone();
        let on = on.map(|server| self.board.snapshot.servers[server].name.clone());
        let command = Command::StartGroup { group, on };
        let decision = self.board.decision(unit, command, reason, because);
        self.decided.push(decision);
    }

    fn assign(&mut self, unit: UnitId, server: ServerId, pulled_by: Option<UnitId>) {
        let of = &self.board.snapshot.units[unit];
        let ownership = &of.entry.ownership.value;
        let name = |unit: UnitId| self.board.snapshot.units[unit].name.clone();
        let vacated = ownership.vacated.as_ref().map(|vacated| vacated.reason.clone());
        let reason = match (pulled_by, vacated) {
            (Some(by), _) => Reason::PulledUp { by: name(by) },
            // The shutdown is over, and would be no reason for a start.
            (None, None | Some(Reason::ClusterStopping)) => Reason::StillWanted,
            (None, Some(Reason::DependencyStopped { on })) if self.board.restarts_on(unit, server) => {
                Reason::PulledUp { by: on }
            }
            (None, Some(reason)) => reason,
        };
        let mut keys = vec![Key::Presence(self.board.snapshot.servers[server].name.clone())];
        keys.extend(quorum::record_key(self.board.snapshot.state));
        keys.extend(of.config.into_iter().flat_map(volumes_of).map(Key::Volume));
        if of.config.is_some_and(|config| !config.pools.is_empty()) {
            keys.push(Key::PoolMembers);
        }
        keys.extend(pulled_by.into_iter().flat_map(|by| [Key::Ownership(name(by)), Key::Report(name(by))]));
        keys.extend(self.board.dependency_keys(unit, server));
        let command = Command::Assign {
            group: of.name.clone(),
            server: self.board.snapshot.servers[server].name.clone(),
            epoch: ownership.epoch.next(),
            event: self.board.start_event(unit),
        };
        let decision = self.board.decision(unit, command, reason, keys);
        self.decided.push(decision);
        self.board.place(unit, server);
        self.board.take_slot(unit, server, SlotUse::Start);
    }
}

pub(super) fn verdict(
    board: &Board<'_>,
    reach: &Reach,
    since_start: Duration,
    unit: UnitId,
    config: &GroupConfig,
) -> Verdict {
    let event = board.start_event(unit);
    if let Some(closed) = board.start_blocker(unit, config) {
        return if closed == StartBlocker::Offline {
            pullup_verdict(board, unit)
        } else {
            Verdict::Closed(closed)
        };
    }
    let vacated = board.snapshot.units[unit].entry.ownership.value.vacated.as_ref();
    let stopped = vacated.is_some_and(Vacate::waits_there);
    let pulled = if stopped { board.pulled_up(unit) } else { Vec::new() };
    let mut servers = board.candidates(unit, event);
    if let Some(only) = board.manual_return_server(unit) {
        servers.retain(|(server, _)| *server == only);
    }
    if stopped {
        let by = |server: ServerId| pulled.iter().any(|(_, on)| on.is_none_or(|on| on == server));
        servers.retain(|(server, _)| by(*server));
    }
    if servers.is_empty() {
        return Verdict::NoServer;
    }
    let chosen = vacated.and_then(|vacated| vacated.to.as_ref());
    if let Some(resource) = awaited_agent(board, reach, unit) {
        return Verdict::After(resource);
    }
    // A restart waits for its dependencies on its own server, and a drain on the planned one, unless they cannot
    // come up there.
    let restarts = vacated.is_some_and(|vacated| matches!(vacated.reason, Reason::OperatorRestarted { .. }));
    let own = chosen.filter(|_| restarts).and_then(|chosen| board.snapshot.server(chosen));
    let awaited = own.or_else(|| board.planned_server(unit));
    if let Some(awaited) = servers.iter().copied().find(|(server, _)| Some(*server) == awaited)
        && reach.dependencies_may_hold(board, unit, awaited.0)
    {
        servers = vec![awaited];
    }
    let holds = |server: ServerId| board.dependencies_hold(unit, server).is_ok();
    if !servers.iter().any(|(server, _)| holds(*server)) {
        let is_chosen = |server: &ServerId| chosen == Some(board.snapshot.servers[*server].name);
        let mut order: Vec<ServerId> = servers.iter().map(|(server, _)| *server).collect();
        order.sort_by_key(|server| !is_chosen(server)); // stable: the list's order stays
        let (needed, waiting) = board.starts_for_hard(unit, &order, reach);
        return match waiting {
            Some(_) if !needed.is_empty() => Verdict::Wakes { needed },
            Some(named) => Verdict::Needs(named),
            None => Verdict::NoServer,
        };
    }
    let (servers, unready): (Vec<_>, Vec<_>) = servers.into_iter().partition(|(server, _)| holds(*server));
    let ranked = board.rank(unit, &servers, chosen);
    // Only a first start waits. After a failure, any server is better than none.
    if vacated.is_some_and(|vacated| vacated.reason == Reason::ClusterStarted)
        && let Some(best) = ranked.first().and_then(|(_, best)| servers.iter().find(|one| one.0 == *best))
        && let Some(network) = board.network_awaited_to_spread(unit, *best, &unready)
    {
        return Verdict::After(network);
    }
    if chosen.is_none()
        && ranked.iter().all(|(rank, _)| rank.stranded > 0)
        && should_yield(board, unit, &ranked)
    {
        return Verdict::GivesWay;
    }
    let order: Vec<ServerId> = ranked.into_iter().map(|(_, server)| server).collect();
    let (needed, waiting) = board.starts_for_weak(unit, &order, reach);
    if !needed.is_empty() {
        return Verdict::Wakes { needed };
    }
    if let Some(named) = waiting {
        return Verdict::After(named);
    }
    let Some(server) = order.first().copied() else { return Verdict::NoServer };
    let was_chosen = chosen == Some(board.snapshot.servers[server].name);
    let is_better_server_late = || match vacated.map(|vacated| &vacated.reason) {
        Some(Reason::ClusterStarted) => better_server_may_start(board, reach, unit, config, server),
        // R56: it ran there until the quorum ended.
        Some(Reason::ClusterStopping) => {
            chosen.is_some_and(|chosen| may_be_ready_soon(board, reach, unit, chosen))
        }
        _ => false,
    };
    if !was_chosen && since_start < startup_wait(board) && is_better_server_late() {
        return Verdict::WaitsForHome;
    }
    let by = |(_, on): &&(UnitId, Option<ServerId>)| on.is_none_or(|on| on == server);
    Verdict::Goes { server, pulled_by: pulled.iter().find(by).map(|(by, _)| *by) }
}

/// The resource that is not yet promotable on the server which an operator has named. Another server must not overtake
/// that one by reporting first, because its promotion would discard a restore there.
fn awaited_agent(board: &Board<'_>, reach: &Reach, unit: UnitId) -> Option<DependencyTarget> {
    let vacated = board.snapshot.units[unit].entry.ownership.value.vacated.as_ref()?;
    let named = vacated.to.as_ref().filter(|_| matches!(vacated.reason, Reason::OperatorStarted { .. }))?;
    let server = board.snapshot.server(named)?;
    match board.check_eligible(unit, server) {
        Err(Rejection::NotFit { resource, .. }) if reach.dependencies_may_hold(board, unit, server) => {
            Some(DependencyTarget::Resource(resource.as_str().into()))
        }
        _ => None,
    }
}

/// Whether more units can run if this one stays unplaced.
fn should_yield(board: &Board<'_>, unit: UnitId, ranked: &[(Rank, ServerId)]) -> bool {
    RelatedUnits::around(board, unit).filter(|together| together.complete).is_some_and(|together| {
        let with = ranked.iter().map(|(rank, _)| together.count() - rank.stranded).max();
        with.is_some_and(|with| together.max_runnable_with(unit, None) > with)
    })
}

/// The verdict for an offline unit: an `always` pullup dependency may start it.
fn pullup_verdict(board: &Board<'_>, unit: UnitId) -> Verdict {
    let servers = board.candidates(unit, StartEvent::Start);
    let pulled = board
        .pulled_up(unit)
        .into_iter()
        .find(|(_, on)| servers.iter().any(|(server, _)| on.is_none_or(|on| on == *server)));
    pulled.map_or(Verdict::Closed(StartBlocker::Offline), |(by, on)| Verdict::Pulled { by, on })
}

fn startup_wait(board: &Board<'_>) -> Duration {
    board.snapshot.state.settings.as_ref().map_or(Duration::ZERO, |settings| settings.value.startup_wait)
}

/// Whether a better server may still come up: the home server or, with balanced placement, any. Also true
/// while the unit's dependencies are starting on its home server.
fn better_server_may_start(
    board: &Board<'_>,
    reach: &Reach,
    unit: UnitId,
    config: &GroupConfig,
    server: ServerId,
) -> bool {
    let missing = |name: &ServerName| {
        let other = board.snapshot.server(name);
        other.is_none_or(|other| other != server && board.may_come_up(unit, other))
    };
    match config.placement {
        Placement::Ordered => config.servers.first().is_some_and(|home| {
            board.snapshot.server(home) != Some(server) && may_be_ready_soon(board, reach, unit, home)
        }),
        Placement::Balanced => config.servers.iter().any(missing),
    }
}

/// Whether a server cannot take a unit only because it, or one of the unit's dependencies there, is still starting.
fn may_be_ready_soon(board: &Board<'_>, reach: &Reach, unit: UnitId, server: &ServerName) -> bool {
    board.snapshot.server(server).is_none_or(|server| {
        board.may_come_up(unit, server)
            || board.check_eligible(unit, server).is_ok()
                && board.dependencies_hold(unit, server).is_err()
                && reach.dependencies_may_hold(board, unit, server)
    })
}
