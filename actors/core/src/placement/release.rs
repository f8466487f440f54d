//! Decides which running units must be released, why, and in which order.

use std::collections::BTreeSet;

use super::{
    board::Board,
    constraint::Rejection,
    decision::{Decision, read_set},
    dependency::LostDependency,
    drain::DrainStep,
    final_action::{WithheldFinalAction, WithholdReason},
    rules::RuleMove,
    snapshot::{ServerId, UnitId},
};
use crate::{
    config::{Automatic, FinalAction, GroupConfig, Placement, StartKind},
    ids::ServerName,
    internal::logical_slots,
    leaving::quorum,
    reason::Reason,
    recovery::{
        self,
        escalation::{Escalation, escalate},
    },
    registry::{
        Command, Key, Level,
        command::Charge,
        mirror::volumes_of,
        roles::score_name,
        state::{
            ClusterMode, FailedResource, FailureKind, GroupReport, GroupState, Presence, ResourceState,
            ServerMode, StartEvent, Target,
        },
    },
};

/// The releases of one round.
pub(super) struct Releases<'b, 'a> {
    board: &'b mut Board<'a>,
    mode: ClusterMode,
    pools_settled: bool,
    /// Each decision with its depth in the chain of stop dependencies. The deepest come first.
    decided: Vec<(usize, UnitId, Decision)>,
    /// The servers that this round's final actions take down.
    going_down: Vec<ServerId>,
    withheld: Vec<WithheldFinalAction>,
}

struct Release {
    to: Option<ServerName>,
    reason: Reason,
    event: StartEvent,
    charge: Option<Charge>,
    read_set: Vec<Key>,
}

impl Release {
    fn because(reason: Reason) -> Self {
        Self { to: None, reason, event: StartEvent::Start, charge: None, read_set: Vec::new() }
    }
}

impl<'b, 'a> Releases<'b, 'a> {
    pub(super) fn new(board: &'b mut Board<'a>, mode: ClusterMode, pools_settled: bool) -> Self {
        Self { board, mode, pools_settled, decided: Vec::new(), going_down: Vec::new(), withheld: Vec::new() }
    }

    /// Returns the releases, dependants before their dependencies.
    pub(super) fn decide(mut self) -> (Vec<Decision>, Vec<WithheldFinalAction>) {
        let owned: Vec<UnitId> =
            (0..self.board.snapshot.units.len()).filter(|unit| self.owner(*unit).is_some()).collect();
        let is_suspended = self.board.snapshot.state.cluster_mode() == ClusterMode::Suspended;
        for unit in &owned {
            if self.board.is_leaving(*unit) && !is_suspended {
                self.escalate_stop_failure(*unit);
            }
        }
        // A unit's own reason to leave comes before the loss of a dependency, after which it would wait for a pullup.
        self.release_forced(&owned);
        if self.mode == ClusterMode::Running && self.pools_settled {
            self.drain_standby_servers(&owned);
        }
        self.deepen_dependents();
        self.release_lost_dependents(owned.clone());
        if !is_suspended {
            let mut by_priority = owned;
            by_priority.sort_by_cached_key(|unit| std::cmp::Reverse(self.board.group_keys(*unit).priority));
            for unit in by_priority {
                if !self.board.is_leaving(unit) && !self.board.in_maintenance(unit) {
                    self.consider_release(unit);
                }
            }
        }
        self.decided.sort_by_key(|(depth, unit, _)| (std::cmp::Reverse(*depth), *unit));
        (self.decided.into_iter().map(|(_, _, decision)| decision).collect(), self.withheld)
    }

    fn owner(&self, unit: UnitId) -> Option<ServerId> {
        self.board.snapshot.units[unit].owner
    }

    /// Releases the units that may not stay on their owners.
    fn release_forced(&mut self, owned: &[UnitId]) {
        let staying = owned.iter().copied().filter(|unit| !self.board.is_leaving(*unit));
        let forced: Vec<(UnitId, Release)> =
            staying.filter_map(|unit| Some((unit, self.forced_release(unit)?))).collect();
        // A destination must suit all units that leave, not only those whose names sort earlier.
        for (unit, release) in &forced {
            self.board.release(*unit, None, release.reason.clone());
        }
        for (unit, _) in forced {
            if let Some(release) = self.forced_release(unit) {
                self.record_release(unit, 0, release);
            }
        }
    }

    /// The release of a unit that may not stay on its owner, whatever its health.
    fn forced_release(&self, unit: UnitId) -> Option<Release> {
        let of = &self.board.snapshot.units[unit];
        let config = of.config?;
        let owner = &self.board.snapshot.servers[of.owner?];
        if matches!(self.mode, ClusterMode::Stopping(_)) {
            return self.release_for_quorum_end(unit).or(Some(Release::because(Reason::ClusterStopping)));
        }
        let is_shut_down = owner.presence.is_some_and(|presence| presence.mode != ServerMode::Active);
        // A suspension cannot keep a unit on a machine that is going down.
        if self.mode == ClusterMode::Suspended && !is_shut_down {
            return None;
        }
        if of.entry.target.value == Target::Offline {
            return Some(Release::because(Reason::NotConfigured));
        }
        // Only its server's shutdown or a forced standby stops a unit in maintenance.
        let is_evicted = is_shut_down || owner.standby.is_some_and(|standby| standby.force);
        if !is_evicted && self.board.in_maintenance(unit) {
            return None;
        }
        if !config.servers.contains(owner.name) {
            let to = self.next_server(unit, StartEvent::Start);
            return Some(Release { to, ..Release::because(Reason::NotConfigured) });
        }
        if owner.presence?.mode != ServerMode::Active {
            // A server's shutdown counts as a failover.
            let (to, server) = (self.next_server(unit, StartEvent::Failover), owner.name.clone());
            let release = Release::because(Reason::ServerLeaving { server });
            return Some(Release { to, event: StartEvent::Failover, ..release });
        }
        if owner.standby.is_some() {
            return None; // the drain decides
        }
        let refused = self.board.check_eligible(unit, of.owner?);
        if self.pools_settled && matches!(refused, Err(Rejection::OtherPool { .. })) {
            let (to, server) = (self.next_server(unit, StartEvent::Start), owner.name.clone());
            let release = Release::because(Reason::PoolChanged { server });
            return Some(Release { to, read_set: vec![Key::PoolMembers], ..release });
        }
        None
    }

    /// R56: the release of a unit before a shutdown ends the quorum. The unit returns to its server with the quorum.
    fn release_for_quorum_end(&self, unit: UnitId) -> Option<Release> {
        let state = self.board.snapshot.state;
        state.quorum_ends_with()?;
        let owner = &self.board.snapshot.servers[self.owner(unit)?];
        let to = owner.standby.is_none().then(|| owner.name.clone());
        let read_set = Vec::from_iter(quorum::record_key(state));
        Some(Release { to, read_set, ..Release::because(Reason::ClusterStopping) })
    }

    /// Moves the units off the servers on standby, and restarts the units elsewhere that stop with them.
    fn drain_standby_servers(&mut self, owned: &[UnitId]) {
        let mut planned = BTreeSet::new();
        for unit in owned {
            if self.board.is_drained(*unit) && !planned.contains(unit) {
                let units = self.board.drained_with(*unit);
                self.drain(&units);
                planned.extend(units);
            }
        }
    }

    fn drain(&mut self, units: &BTreeSet<UnitId>) {
        let snapshot = &self.board.snapshot;
        let drained = units.iter().filter(|unit| self.board.is_drained(**unit));
        let servers: BTreeSet<ServerId> = drained.filter_map(|unit| self.owner(*unit)).collect();
        let mut read: Vec<Key> =
            servers.into_iter().map(|server| Key::Standby(snapshot.servers[server].name.clone())).collect();
        let is_pooled = |unit: &UnitId| snapshot.units[*unit].config.is_some_and(|it| !it.pools.is_empty());
        read.extend(units.iter().any(is_pooled).then_some(Key::PoolMembers));
        for DrainStep { unit, to, stops_with } in self.board.plan_drain(units) {
            let Some(owner) = self.owner(unit) else { continue };
            let snapshot = &self.board.snapshot;
            let reason = match stops_with {
                Some(on) => Reason::DependencyStopped { on: snapshot.units[on].name.clone() },
                None => Reason::ServerOnStandby { server: snapshot.servers[owner].name.clone() },
            };
            let to = to.map(|to| snapshot.servers[to].name.clone());
            self.record_release(unit, 0, Release { to, read_set: read.clone(), ..Release::because(reason) });
        }
    }

    /// Gives the releases that have been decided so far their depths.
    fn deepen_dependents(&mut self) {
        let depths = self.board.dependency_depths(&self.decided.iter().map(|(_, unit, _)| *unit).collect());
        for (depth, unit, _) in &mut self.decided {
            *depth = depths[unit];
        }
    }

    /// Releases the units that have lost a stop dependency, transitively.
    fn release_lost_dependents(&mut self, owned: Vec<UnitId>) {
        let only_leaving = self.mode == ClusterMode::Suspended;
        for unit in owned {
            if !self.board.snapshot.units[unit].stop.is_empty() && !self.board.is_leaving(unit) {
                let lost = self.board.lost_dependency(unit, only_leaving);
                self.release_cascade(unit, lost, 1);
            }
        }
    }

    /// Releases a unit that has lost a stop dependency, then its dependants.
    fn release_cascade(&mut self, unit: UnitId, lost: Option<LostDependency>, depth: usize) {
        let mut left = vec![(unit, lost, depth)];
        while let Some((unit, lost, depth)) = left.pop() {
            let Some(LostDependency { on, follows }) = lost.filter(|_| !self.board.is_leaving(unit)) else {
                continue;
            };
            let on = self.board.snapshot.units[on].name.clone();
            let read = vec![Key::Ownership(on.clone()), Key::Report(on.clone())];
            let release = match follows {
                Some((to, reason)) => Release { to: Some(to), ..Release::because(reason) },
                // Another instance can be promoted at once.
                None if self.board.promoted_resources(unit).next().is_some() => {
                    Release::because(Reason::InstanceStopped { on })
                }
                None => Release::because(Reason::DependencyStopped { on }),
            };
            // A unit that stopped for its dependency would not start again by itself.
            let release = self.release_for_quorum_end(unit).unwrap_or(Release { read_set: read, ..release });
            self.record_release(unit, depth, release);
            left.extend(
                self.affected_dependents(unit).into_iter().map(|(id, lost)| (id, Some(lost), depth + 1)),
            );
        }
    }

    /// The units that lose a stop dependency when this one is released.
    fn affected_dependents(&self, unit: UnitId) -> Vec<(UnitId, LostDependency)> {
        let only_leaving = self.mode == ClusterMode::Suspended;
        let served = self.board.snapshot.units[unit].serves.iter();
        let dependents: BTreeSet<UnitId> = served
            .flat_map(|target| self.board.snapshot.targets[*target].stop_dependents.iter().copied())
            .collect();
        let dependents = dependents.into_iter().filter(|id| *id != unit && self.owner(*id).is_some());
        let dependents = dependents.filter(|id| !self.board.is_leaving(*id));
        dependents.filter_map(|id| Some((id, self.board.lost_dependency(id, only_leaving)?))).collect()
    }

    /// Handles a unit that may stay on its owner: a missing prerequisite, a failure, dispersion or failback.
    fn consider_release(&mut self, unit: UnitId) {
        let of = &self.board.snapshot.units[unit];
        let (Some(config), Some(owner)) = (of.config, of.owner) else { return };
        let Some(report) = of.entry.report.as_ref().map(|report| &report.value) else { return };
        if report.epoch != of.entry.ownership.value.epoch {
            return; // a stale report
        }
        if self.board.snapshot.servers[owner].presence.is_some_and(Presence::is_awaited) {
            return; // R45: a release would end its wait, and a server that is down loses every comparison
        }
        if let Some(release) = self.prerequisite_failover(unit, config, owner) {
            self.release(unit, 0, release);
        } else if let Some(failed) = &report.failed {
            self.escalate_failure(unit, failed);
        } else if report.state == GroupState::Online && self.pools_settled | config.pools.is_empty() {
            let rule_move = self.board.rule_move(unit).or_else(|| self.board.health_move(unit));
            if let Some(rule_move) = rule_move.filter(|_| self.mode == ClusterMode::Running) {
                return self.release_for_rule(unit, owner, rule_move);
            }
            let better = self.disperse(unit, config, owner).or_else(|| self.failback(unit, config, owner));
            // A move would escalate the failed stop of a non-critical member, which is pending whenever it is retried.
            let may_not_stop = [ResourceState::OfflineFailure, ResourceState::OfflinePending];
            let can_stop = || report.resources.values().all(|it| !may_not_stop.contains(&it.state));
            let is_harmless = || {
                can_stop()
                    && !self.board.stops_unit_in_maintenance(unit)
                    && !self.has_differing_replicas(config)
            };
            if let Some(release) = better.filter(|release| is_harmless() && !self.loses_slot(unit, release))
                && self.admit_optional_move(unit, &release)
            {
                self.release(unit, 0, release);
            }
        }
    }

    /// Whether a failback or a dispersion may begin now. Until then, the unit keeps running where it is.
    fn admit_optional_move(&mut self, unit: UnitId, release: &Release) -> bool {
        let Some(to) = release.to.as_ref().and_then(|to| self.board.snapshot.server(to)) else { return true };
        let is_failback = matches!(release.reason, Reason::HomeIsBack { .. });
        (!is_failback || self.board.admit_failback(unit, to)) && self.board.admit_move(unit, to)
    }

    /// Whether a verification has found that the unit would read different data on another server.
    fn has_differing_replicas(&self, config: &GroupConfig) -> bool {
        let mut differing = self.board.snapshot.state.differing_volumes();
        differing.any(|(name, _)| volumes_of(config).any(|own| own == *name))
    }

    /// Whether the destination lacks a logical replication slot of a database that the unit promotes.
    fn loses_slot(&self, unit: UnitId, release: &Release) -> bool {
        let (state, group) = (self.board.snapshot.state, self.board.snapshot.units[unit].name);
        release.to.as_ref().is_some_and(|to| logical_slots::lost_by_move(state, group, to).next().is_some())
    }

    /// Moves a unit for its requirements or its health, together with the units tied to it.
    fn release_for_rule(&mut self, unit: UnitId, owner: ServerId, rule_move: RuleMove) {
        let RuleMove { units, to, reason, event, mut read } = rule_move;
        read.extend([owner, to].into_iter().flat_map(|server| self.board.rule_keys(unit, server)));
        let to = self.board.snapshot.servers[to].name;
        for one in units {
            let release = Release::because(reason.clone());
            self.record_release(
                one,
                0,
                Release { to: Some(to.clone()), event, read_set: read.clone(), ..release },
            );
        }
    }

    /// Fails over when an external prerequisite is missing here and the best other server has reported that
    /// it has it. Waits for that server's report. Does nothing if the prerequisite is missing everywhere.
    fn prerequisite_failover(&self, unit: UnitId, config: &GroupConfig, owner: ServerId) -> Option<Release> {
        let of = &self.board.snapshot.units[unit];
        let report = &self.board.snapshot.state.lacking.get(of.name)?.value;
        let current = report.epoch == of.entry.ownership.value.epoch;
        if !current || config.failover == Automatic::Manual || self.mode != ClusterMode::Running {
            return None;
        }
        let report_of = |server: ServerId| report.servers.get(self.board.snapshot.servers[server].name);
        let better = |server: ServerId| !matches!(report_of(server), Some(Some(_)));
        let next = self.next_server_among(unit, StartEvent::Failover, better)?;
        if !matches!(report_of(next), Some(None)) {
            return None;
        }
        let (server, to) = (self.board.snapshot.servers[owner].name, self.board.snapshot.servers[next].name);
        let reason = Reason::Lacks { resource: report.resource.clone(), server: server.clone() };
        // Counted as a failure, which prevents failback in the meantime.
        let charge = Some(Charge::Resource(report.resource.clone()));
        let read = vec![Key::Facts(of.name.clone())];
        let (to, event) = (Some(to.clone()), StartEvent::Failover);
        Some(Release { to, event, charge, read_set: read, ..Release::because(reason) })
    }

    /// For a unit that is being released: escalates a failed stop, once.
    fn escalate_stop_failure(&mut self, unit: UnitId) {
        let of = &self.board.snapshot.units[unit];
        let Some(GroupReport { epoch, failed: Some(failed), .. }) =
            of.entry.report.as_ref().map(|r| &r.value)
        else {
            return;
        };
        let presence = of.owner.and_then(|owner| self.board.snapshot.servers[owner].presence);
        let owner_active = presence.is_some_and(|presence| presence.mode == ServerMode::Active);
        let current = *epoch == of.entry.ownership.value.epoch;
        if failed.kind == FailureKind::Stop && current && owner_active {
            self.escalate_failure(unit, failed);
        }
    }

    /// Escalates a failure that the owner could not recover locally.
    fn escalate_failure(&mut self, unit: UnitId, escalate_failure: &FailedResource) {
        let of = &self.board.snapshot.units[unit];
        let (Some(config), Some(owner)) = (of.config, of.owner) else { return };
        if !config.resources.contains_key(&escalate_failure.resource) {
            return;
        }
        let server = self.board.snapshot.servers[owner].name;
        let policy = recovery::policy(self.board.snapshot.state, of.entry, escalate_failure);
        let count = recovery::count(of.entry, escalate_failure, server);
        let next = self.next_server(unit, StartEvent::Failover);
        let reason = recovery::reason(escalate_failure, server);
        match escalate(policy, count, config.failover, next.is_some()) {
            Escalation::FailOver => {
                let (event, charge) = (StartEvent::Failover, Some(recovery::charge(escalate_failure)));
                self.release(unit, 0, Release { to: next, event, charge, ..Release::because(reason) });
            }
            Escalation::Wait | Escalation::Final(FinalAction::None) => {}
            Escalation::Final(action) if let Err(because) = self.check_final_action(action, owner) => {
                let (group, resource) = (of.name.clone(), escalate_failure.resource.clone());
                self.withheld.push(WithheldFinalAction { group, resource, server: server.clone(), because });
            }
            Escalation::Final(action) => {
                let epoch = of.entry.ownership.value.epoch;
                let (group, resource) = (of.name.clone(), escalate_failure.resource.clone());
                let command = Command::Finally { group, epoch, resource, action };
                // Read every server's presence, so that the second of two concurrent final actions is
                // refused.
                let all = self.board.snapshot.state.servers.keys().cloned().map(Key::Presence);
                let decision = self.board.decision(unit, command, reason, all);
                self.decided.push((0, unit, decision));
                self.going_down.push(owner);
            }
        }
    }

    /// Whether a final action may take a server down. It always may during a cluster shutdown.
    fn check_final_action(&self, action: FinalAction, server: ServerId) -> Result<(), WithholdReason> {
        if matches!(self.mode, ClusterMode::Stopping(_)) || self.going_down.contains(&server) {
            return Ok(());
        }
        self.board.check_can_lose(server, action, &self.going_down)
    }

    /// Active dispersion: moves a unit that shares a server with a dispersion target to a server that has
    /// joined since.
    fn disperse(&self, unit: UnitId, config: &GroupConfig, owner: ServerId) -> Option<Release> {
        let of = &self.board.snapshot.units[unit];
        let newer = |presence: &Presence| presence.started > of.entry.ownership.modified;
        if !self.board.snapshot.servers.iter().any(|server| server.presence.is_some_and(newer)) {
            return None;
        }
        of.start.iter().find_map(|(target, kind)| {
            let StartKind::Dispersion { active: true, intermediate } = *kind else { return None };
            let avoids = self.board.first_up(*target, unit, Some(owner), intermediate)?.unit;
            let candidates =
                self.board.candidates(unit, StartEvent::Start).into_iter().filter(|(server, _)| {
                    let presence = self.board.snapshot.servers[*server].presence;
                    presence.is_some_and(newer)
                        && !self.board.damped[*server]
                        && !self.board.has_or_may_get_any(*target, unit, *server)
                        && self.board.dependencies_hold(unit, *server).is_ok()
                        && self.board.is_healthy_for(unit, *server)
                        && self.board.has_passed_rehearsal(unit, *server)
                });
            let joined: Vec<(ServerId, usize)> = candidates.collect();
            let (_, server) = *self.board.rank(unit, &joined, None).first()?;
            let server = self.board.snapshot.servers[server].name.clone();
            let avoids = self.board.snapshot.units[avoids].name.clone();
            let read = vec![Key::Ownership(avoids.clone()), Key::Report(avoids.clone())];
            let to = Some(server.clone());
            debug_assert!(config.servers.contains(&server));
            Some(Release { to, read_set: read, ..Release::because(Reason::ServerJoined { server, avoids }) })
        })
    }

    /// Moves a healthy unit back to an eligible server that is earlier in its list.
    fn failback(&self, unit: UnitId, config: &GroupConfig, owner: ServerId) -> Option<Release> {
        if config.failback == Automatic::Manual || config.placement == Placement::Balanced || !config.enabled
        {
            return None;
        }
        let here = self.board.snapshot.servers[owner].name;
        let owner_position = config.servers.iter().position(|server| server == here)?;
        let before = config.servers.iter().take(owner_position).enumerate();
        let home = before.filter_map(|(position, name)| Some((self.board.snapshot.server(name)?, position)));
        let home = home.filter(|(server, _)| {
            !self.board.damped[*server]
                && self.board.check_eligible(unit, *server).is_ok()
                && self.board.would_share(unit, *server).is_none()
                && !self.board.start_would_wait(unit, *server)
                && self.board.rules_allow_failback(unit, owner, *server)
                && self.board.dependencies_hold(unit, *server).is_ok()
                && self.board.is_healthy_for(unit, *server)
                && self.board.has_passed_rehearsal(unit, *server)
        });
        let mut both: Vec<(ServerId, usize)> = home.collect();
        both.push((owner, owner_position));
        let (rank, best) = *self.board.rank(unit, &both, None).first()?;
        if best == owner || rank.failovers > 0 {
            return None;
        }
        let server = self.board.snapshot.servers[best].name.clone();
        let to = Some(server.clone());
        let read = self.board.dependency_keys(unit, best);
        Some(Release { to, read_set: read, ..Release::because(Reason::HomeIsBack { server }) })
    }

    /// The best eligible server other than the owner.
    fn next_server(&self, unit: UnitId, event: StartEvent) -> Option<ServerName> {
        let best = self.next_server_among(unit, event, |_| true)?;
        Some(self.board.snapshot.servers[best].name.clone())
    }

    fn next_server_among(
        &self,
        unit: UnitId,
        event: StartEvent,
        these: impl Fn(ServerId) -> bool,
    ) -> Option<ServerId> {
        let owner = self.owner(unit);
        let mut others = self.board.candidates(unit, event);
        others.retain(|(server, _)| {
            Some(*server) != owner && these(*server) && self.board.dependencies_hold(unit, *server).is_ok()
        });
        self.board.rank(unit, &others, None).first().map(|(_, best)| *best)
    }

    /// Releases a unit and its dependants.
    fn release(&mut self, unit: UnitId, depth: usize, release: Release) {
        self.record_release(unit, depth, release);
        for (id, lost) in self.affected_dependents(unit) {
            self.release_cascade(id, Some(lost), depth + 1);
        }
    }

    fn record_release(&mut self, unit: UnitId, depth: usize, release: Release) {
        let of = &self.board.snapshot.units[unit];
        let Release { to, reason, event, charge, read_set: read } = release;
        let (group, epoch) = (of.name.clone(), of.entry.ownership.value.epoch);
        let owner = of.entry.ownership.value.owner.clone();
        let mut keys: Vec<Key> = owner.into_iter().map(Key::Presence).collect();
        keys.push(Key::Report(group.clone()));
        keys.extend(to.iter().cloned().map(Key::Presence));
        keys.extend(read);
        let command = Command::Release { group, epoch, to: to.clone(), event, charge };
        let decision = self.board.decision(unit, command, reason.clone(), keys);
        self.board.release(unit, to, reason);
        self.decided.push((depth, unit, decision));
    }
}

impl Board<'_> {
    /// Builds a decision about a unit. Its read set is the unit's own keys and the cluster mode, plus `also`.
    pub(super) fn decision(
        &self,
        unit: UnitId,
        command: Command,
        reason: Reason,
        also: impl IntoIterator<Item = Key>,
    ) -> Decision {
        let of = &self.snapshot.units[unit];
        let name = || of.name.clone();
        let keys = [
            Key::Mode,
            Key::GroupConfig(name()),
            Key::Target(name()),
            Key::Ownership(name()),
            Key::Failures(name()),
        ];
        // Older members cannot read this key.
        let maintenance =
            (self.snapshot.state.level() >= Level::MAINTENANCE).then(|| Key::Maintenance(name()));
        let keys = keys.into_iter().chain(maintenance).chain(also);
        Decision { command, reason, read: read_set(self.snapshot.state, keys) }
    }

    /// The keys that must not change for a unit's hard dependencies to hold on a server.
    pub(super) fn dependency_keys(&self, unit: UnitId, server: ServerId) -> Vec<Key> {
        let ups = self.hard_dependencies(unit).filter_map(|(target, intermediate, global)| {
            self.first_up(target, unit, (!global).then_some(server), intermediate)
        });
        let names = ups.map(|member| self.snapshot.units[member.unit].name.clone());
        let scores = self
            .promoted_resources(unit)
            .map(|of| Key::Note(score_name(of)))
            .chain(self.rule_keys(unit, server));
        names.flat_map(|name| [Key::Ownership(name.clone()), Key::Report(name)]).chain(scores).collect()
    }
}
