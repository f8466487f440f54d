//! Stop dependencies: a unit stops when its dependency stops, and before it.

use std::collections::BTreeSet;

use crate::{
    config::{Automatic, StartKind, StopDependency},
    ids::{GroupName, Revision, ServerName},
    placement::{
        board::Board,
        snapshot::{ServerId, TargetId, UnitId},
    },
    reason::Reason,
    registry::{
        State,
        state::{ClusterMode, ServerMode, StartEvent},
    },
};

/// A unit's stop dependency is down or stopping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::placement) struct LostDependency {
    /// The unit that provided the dependency.
    pub(in crate::placement) on: UnitId,
    /// The destination and reason, if the unit can follow its dependency.
    pub(in crate::placement) follows: Option<(ServerName, Reason)>,
}

impl Board<'_> {
    /// The stop dependency that a running unit has lost, if any. With `only_leaving`, or if it is in
    /// maintenance, only units that are being released count.
    pub(in crate::placement) fn lost_dependency(
        &self,
        unit: UnitId,
        only_leaving: bool,
    ) -> Option<LostDependency> {
        let of = &self.snapshot.units[unit];
        let owner = of.owner?;
        let only_leaving = only_leaving || self.in_maintenance(unit);
        let on = of.stop.iter().find_map(|(target, dependency)| {
            let scope = (!dependency.global).then_some(owner);
            if self.is_up(*target, unit, scope, dependency.intermediate) {
                return self.bounced_member(unit, *target, dependency).filter(|_| !only_leaving);
            }
            let leaving = self.up_but_leaving(*target, dependency, unit, scope);
            if leaving.is_some() || only_leaving || dependency.shutdown {
                return leaving;
            }
            // A dependency that was never up while the unit ran is not a loss.
            let last_down = self.snapshot.targets[*target].last_down_at(unit, scope, dependency.intermediate);
            last_down.filter(|(at, _)| *at > of.entry.ownership.modified).map(|(_, on)| on)
        })?;
        let follows = self.follows(unit, on);
        Some(LostDependency { on, follows: follows.or_else(|| self.failover_destination(unit, on)) })
    }

    /// The member of a target that went down and came back between two placement rounds, after the unit had
    /// come up. That still counts as a loss.
    fn bounced_member(&self, unit: UnitId, target: TargetId, dependency: &StopDependency) -> Option<UnitId> {
        let of = &self.snapshot.units[unit];
        if dependency.shutdown {
            return None; // nothing leaves
        }
        let scope = of.owner.filter(|_| !dependency.global);
        let (down_at, on) =
            self.snapshot.targets[target].last_down_at(unit, scope, dependency.intermediate)?;
        // A member that is only now being released has covered the gap too.
        let members = self.snapshot.targets[target].members.iter();
        let in_scope = |member: UnitId| {
            member != unit && (scope.is_none() || self.snapshot.units[member].owner == scope)
        };
        let mut up = members.filter(|m| in_scope(m.unit) && m.state.is_up(dependency.intermediate));
        (down_at > self.up_since_revision(unit)? && up.all(|member| member.online_at > down_at)).then_some(on)
    }

    /// The revision since which a unit has been up without interruption, with the same configuration, cluster
    /// mode and node incarnations; `None` if it is not up. Earlier failures were handled, or ignored on
    /// purpose.
    fn up_since_revision(&self, unit: UnitId) -> Option<Revision> {
        let (state, entry) = (self.snapshot.state, self.snapshot.units[unit].entry);
        let facts = || entry.facts.values().map(|facts| &facts.value);
        if facts().any(|facts| facts.fell >= facts.rose) {
            return None;
        }
        let rules =
            [state.mode.as_ref().map(|mode| mode.modified), entry.config.as_ref().map(|c| c.modified)];
        let servers = self.snapshot.servers.iter().filter_map(|server| Some(server.presence?.started));
        let up_at = facts().map(|facts| facts.rose).min()?;
        rules.into_iter().flatten().chain(servers).chain([up_at, entry.ownership.modified]).max()
    }

    /// The best other server for a unit whose dependency, an instance bound to this server, has failed. If
    /// the instance was stopped deliberately, the unit waits for it instead.
    fn failover_destination(&self, unit: UnitId, on: UnitId) -> Option<(ServerName, Reason)> {
        let of = &self.snapshot.units[unit];
        let instance = |unit: UnitId| self.snapshot.units[unit].config?.instance.as_ref();
        let bound = instance(on).is_some_and(|instance| instance.bound.is_some());
        let automatic = of.config.is_some_and(|config| config.failover == Automatic::Auto);
        if !bound || !automatic || !self.has_failed(on) {
            return None;
        }
        let mut others = self.candidates(unit, StartEvent::Failover);
        others
            .retain(|(server, _)| Some(*server) != of.owner && self.dependencies_hold(unit, *server).is_ok());
        let (_, best) = *self.rank(unit, &others, None).first()?;
        let on = self.snapshot.units[on].name.clone();
        Some((self.snapshot.servers[best].name.clone(), Reason::DependencyStopped { on }))
    }

    /// Whether a unit is down because it or a dependency failed, rather than because it was stopped.
    fn has_failed(&self, unit: UnitId) -> bool {
        let mut unit = unit;
        for _ in 0..self.snapshot.units.len() {
            match self.release_of(unit) {
                None => return self.snapshot.units[unit].owner.is_some(),
                Some((_, Reason::DependencyStopped { on })) => match self.snapshot.unit(on) {
                    Some(on) => unit = on,
                    None => return false,
                },
                Some(_) => return false,
            }
        }
        false // a cycle
    }

    /// A stop dependency of an unowned unit that, on this server, only units being released would satisfy.
    pub(in crate::placement) fn stopping_dependency(
        &self,
        unit: UnitId,
        server: ServerId,
    ) -> Option<TargetId> {
        let stop = self.snapshot.units[unit].stop.iter();
        let mut stopping = stop.filter(|(target, dependency)| {
            let scope = (!dependency.global).then_some(server);
            !self.is_up(*target, unit, scope, dependency.intermediate)
                && self.up_but_leaving(*target, dependency, unit, scope).is_some()
        });
        stopping.next().map(|(target, _)| *target)
    }

    /// A unit that is up in scope and is being released.
    fn up_but_leaving(
        &self,
        target: TargetId,
        dependency: &StopDependency,
        unit: UnitId,
        scope: Option<ServerId>,
    ) -> Option<UnitId> {
        let mut members = self.snapshot.targets[target].members.iter();
        let found = members.find(|member| {
            let owner = self.snapshot.units[member.unit].owner;
            member.unit != unit
                && owner.is_some()
                && (scope.is_none() || owner == scope)
                && self.is_leaving(member.unit)
                && member.state.is_up(dependency.intermediate)
                && self.applies(dependency, owner)
        });
        found.map(|member| member.unit)
    }

    /// Whether a dependency counts at all when a member on this server stops.
    fn applies(&self, dependency: &StopDependency, server: Option<ServerId>) -> bool {
        let presence = server.and_then(|server| self.snapshot.servers[server].presence);
        !dependency.shutdown
            || matches!(self.snapshot.state.placement_mode(), ClusterMode::Stopping(_))
            || presence.is_some_and(|presence| presence.mode != ServerMode::Active)
    }

    /// The destination and reason of a unit that is being moved, other than after its own failure.
    fn destination(&self, unit: UnitId) -> Option<(ServerName, Reason)> {
        let vacated = self.snapshot.units[unit].entry.ownership.value.vacated.as_ref();
        let vacated = vacated.map(|vacated| (vacated.to.clone(), vacated.reason.clone()));
        let (to, reason) = self.release_of(unit).cloned().or(vacated)?;
        let moved = matches!(
            reason,
            Reason::OperatorMoved { .. }
                | Reason::OperatorRestarted { .. }
                | Reason::HomeIsBack { .. }
                | Reason::ServerJoined { .. }
                | Reason::RuleUnmet { .. }
                | Reason::ServerOnStandby { .. }
                | Reason::DependencyStopped { .. }
        );
        Some((to.filter(|_| moved)?, reason))
    }

    /// Where a unit starts again after `on` was moved or restarted, and why. A restart leaves it on its own server.
    fn follows(&self, unit: UnitId, on: UnitId) -> Option<(ServerName, Reason)> {
        let (to, reason) = self.destination(on).filter(|_| !self.in_maintenance(unit))?;
        if matches!(reason, Reason::OperatorRestarted { .. }) {
            return Some((self.snapshot.servers[self.eligible_owner(unit)?].name.clone(), reason));
        }
        self.can_follow(unit, on, &to, &reason).then_some((to, reason))
    }

    /// A unit's owner, if the unit could be started there again.
    fn eligible_owner(&self, unit: UnitId) -> Option<ServerId> {
        let candidates = self.candidates(unit, StartEvent::Start);
        self.snapshot.units[unit].owner.filter(|owner| candidates.iter().any(|(server, _)| server == owner))
    }

    /// Whether a unit follows `on` to another server and is eligible there. It follows if it must share a
    /// server with `on`, or if both leave the same server because of standby.
    fn can_follow(&self, unit: UnitId, on: UnitId, to: &ServerName, reason: &Reason) -> bool {
        let Some(server) = self.snapshot.server(to) else { return false };
        let leaves_too = matches!(reason, Reason::ServerOnStandby { .. })
            && self.snapshot.units[unit].owner == self.snapshot.units[on].owner;
        let shares = |(target, kind): &(TargetId, StartKind)| {
            matches!(kind, StartKind::Hard { global: false, .. })
                && self.snapshot.units[on].serves.contains(target)
        };
        (leaves_too || self.snapshot.units[unit].start.iter().any(shares))
            && self.check_listed(unit, server).is_ok()
            && self.check_eligible(unit, server).is_ok()
    }

    /// The owned units with a stop dependency that only `unit` satisfies.
    pub(in crate::placement) fn stop_dependents(&self, unit: UnitId) -> impl Iterator<Item = UnitId> {
        let served = self.snapshot.units[unit].serves.iter();
        let stops = served.flat_map(|target| self.snapshot.targets[*target].stop_dependents.iter().copied());
        stops.filter(move |dependent| *dependent != unit && self.relies_on(*dependent, unit))
    }

    fn relies_on(&self, dependent: UnitId, unit: UnitId) -> bool {
        let of = &self.snapshot.units[dependent];
        let (Some(owner), Some(server)) = (of.owner, self.snapshot.units[unit].owner) else { return false };
        of.stop.iter().any(|(target, dependency)| {
            let scope = (!dependency.global).then_some(owner);
            let up = |m: &&crate::placement::snapshot::Member| {
                m.unit == unit && (m.state.is_up(dependency.intermediate) || self.is_leaving(dependent))
            };
            (dependency.global || owner == server)
                && self.applies(dependency, Some(server))
                && self.snapshot.targets[*target].members.iter().any(|member| up(&member))
                && !self
                    .members(*target, dependent, scope)
                    .any(|m| m.unit != unit && m.state.is_up(dependency.intermediate))
        })
    }

    /// Whether `unit` has a transitive stop dependency on `other`. Units in a cycle do not wait for each
    /// other.
    fn stops_with(&self, unit: UnitId, other: UnitId) -> bool {
        let mut seen = BTreeSet::from([unit]);
        let mut left = vec![unit];
        while let Some(next) = left.pop() {
            for (target, _) in &self.snapshot.units[next].stop {
                for member in &self.snapshot.targets[*target].members {
                    if member.unit == other {
                        return true;
                    }
                    if seen.insert(member.unit) {
                        left.push(member.unit);
                    }
                }
            }
        }
        false
    }
}

/// The units that must be released before `unit` may stop: only `unit` satisfies one of their stop
/// dependencies.
#[must_use]
pub fn waits_for(state: &State, unit: &GroupName) -> Vec<GroupName> {
    if !has_stop_dependencies(state) {
        return Vec::new();
    }
    let board = Board::new(state, None);
    let Some(id) = board.snapshot.unit(unit) else { return Vec::new() };
    let first: BTreeSet<UnitId> =
        board.stop_dependents(id).filter(|dependent| !board.stops_with(id, *dependent)).collect();
    first.into_iter().map(|id| board.snapshot.units[id].name.clone()).collect()
}

/// The running units that stopping `unit` would stop, directly or through one another.
#[must_use]
pub fn stopped_by(state: &State, unit: &GroupName) -> Vec<GroupName> {
    let reason = Reason::OperatorStopped { by: String::new() };
    stopped_by_release(state, unit, &(None, reason))
}

/// The running units that moving `unit` would stop: they depend on it and cannot follow it.
#[must_use]
pub fn stopped_by_move(state: &State, unit: &GroupName, to: &ServerName) -> Vec<GroupName> {
    let reason = Reason::OperatorMoved { by: String::new() };
    stopped_by_release(state, unit, &(Some(to.clone()), reason))
}

/// The running units that restarting `unit` would stop, and that could not start again with it. `None` if `unit`
/// itself could not start again on its server.
#[must_use]
pub fn stopped_by_restart(state: &State, unit: &GroupName) -> Option<Vec<GroupName>> {
    let board = Board::new(state, None);
    let id = board.snapshot.unit(unit)?;
    let owner = board.eligible_owner(id).filter(|owner| board.dependencies_hold(id, *owner).is_ok())?;
    let to = board.snapshot.servers[owner].name.clone();
    Some(stopped_by_release(state, unit, &(Some(to), Reason::OperatorRestarted { by: String::new() })))
}

fn stopped_by_release(
    state: &State,
    unit: &GroupName,
    leaves: &(Option<ServerName>, Reason),
) -> Vec<GroupName> {
    if !has_stop_dependencies(state) {
        return Vec::new();
    }
    let mut board = Board::new(state, None);
    let Some(id) = board.snapshot.unit(unit) else { return Vec::new() };
    let (to, reason) = leaves.clone();
    board.release(id, to, reason);
    let mut stopped = BTreeSet::new();
    let mut left = vec![id];
    while let Some(next) = left.pop() {
        let dependents: BTreeSet<UnitId> =
            board.stop_dependents(next).filter(|id| !board.is_leaving(*id)).collect();
        for dependent in dependents {
            let (to, reason) = match board.follows(dependent, next) {
                Some((to, reason)) => (Some(to), reason),
                None => {
                    stopped.insert(dependent);
                    let on = board.snapshot.units[next].name.clone();
                    (None, Reason::DependencyStopped { on })
                }
            };
            board.release(dependent, to, reason);
            left.push(dependent);
        }
    }
    stopped.into_iter().map(|id| board.snapshot.units[id].name.clone()).collect()
}

/// A fast path: owners call this at every registry change, and most clusters have no stop dependencies.
fn has_stop_dependencies(state: &State) -> bool {
    state.groups.values().any(|g| g.config.as_ref().is_some_and(|config| !config.value.stop.is_empty()))
}
