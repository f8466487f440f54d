//! `prefer_healthy`: a group follows the servers on which its monitors pass.
//!
//! Health is a preference, never a constraint: a group starts and keeps running where every server fails. A running
//! group leaves only a server that is known to fail, and only for one that is known to pass.

use std::collections::BTreeSet;

use super::{
    board::Board,
    candidate::failover_count,
    rules::RuleMove,
    snapshot::{ServerId, UnitId},
};
use crate::{
    config::{Cardinality, instances::instance_name},
    ids::{GroupName, MonitorName, ResourceName, Revision, ServerName},
    reason::Reason,
    registry::{
        Key, State,
        state::{MonitorState, ResourceState, StartEvent, Target},
    },
};

/// The result of one monitor on one server, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    Passing,
    /// It has no result yet, or is paused.
    Unknown,
    Failing,
}

impl State {
    fn health(&self, monitor: &MonitorName, server: &ServerName) -> Health {
        let Some(entry) = self.monitors.get(monitor) else { return Health::Unknown };
        let config = &entry.config.value;
        match entry.reports.get(server).map(|report| report.value.state) {
            _ if !config.servers.is_empty() && !config.servers.contains(server) => Health::Passing,
            _ if entry.suspended.is_some() || self.pauses_monitor(config, server) => Health::Unknown,
            _ if self.missing_target(monitor, server).is_some() => Health::Failing,
            Some(MonitorState::Error) => Health::Failing,
            Some(MonitorState::Normal | MonitorState::Caution) => Health::Passing,
            Some(MonitorState::Unused | MonitorState::Unknown) | None => Health::Unknown,
        }
    }

    /// A monitor's target and the group of its instance on a server, if the target runs on every server.
    fn target_instance(
        &self,
        monitor: &MonitorName,
        server: &ServerName,
    ) -> Option<(&ResourceName, GroupName)> {
        let target = self.monitors.get(monitor)?.config.value.target.as_ref()?;
        let cardinality = &self.definitions.get(target)?.value.cardinality;
        let number = self.servers.get(server)?.config.value.number;
        matches!(cardinality, Cardinality::Uniform | Cardinality::Local)
            .then(|| (target, instance_name(target, number)))
    }

    /// Such a target, if it is not serving there. That shows at once, while a check takes an interval or is off.
    fn missing_target(&self, monitor: &MonitorName, server: &ServerName) -> Option<&ResourceName> {
        let (target, instance) = self.target_instance(monitor, server)?;
        let state = self.groups.get(&instance).and_then(|entry| {
            let ownership = &entry.ownership.value;
            let report = &entry.report.as_ref()?.value;
            let stays = ownership.owner.as_ref() == Some(server) && ownership.release.is_none();
            report
                .resources
                .get(target)
                .filter(|_| stays && report.epoch == ownership.epoch)
                .map(|one| one.state)
        });
        // A node that has restarted does not know the state until it has adopted the resource.
        (!matches!(state, Some(ResourceState::Online | ResourceState::Unknown))).then_some(target)
    }

    /// Follows "requires" or "prefers".
    fn health_text(&self, monitor: &MonitorName, server: &ServerName) -> String {
        match self.missing_target(monitor, server) {
            Some(target) => format!("`{monitor}` to pass, but {target} is not online on {server}"),
            None => format!("`{monitor}` to pass, but it fails on {server}"),
        }
    }

    /// The first monitor that fails on `from` and passes on `to`, unless an earlier one does worse on `to`.
    fn health_gain<'a>(
        &self,
        monitors: &'a [MonitorName],
        from: &ServerName,
        to: &ServerName,
    ) -> Option<&'a MonitorName> {
        let compared = monitors.iter().map(|one| (one, self.health(one, from), self.health(one, to)));
        let mut no_worse = compared.take_while(|(_, here, there)| there <= here);
        let gain = no_worse.find(|(_, here, there)| (*here, *there) == (Health::Failing, Health::Passing));
        gain.map(|(monitor, ..)| monitor)
    }

    /// Why a group with these monitors would leave `from` for `to`, if it would. The text follows "requires".
    pub(crate) fn why_healthier(
        &self,
        monitors: &[MonitorName],
        from: &ServerName,
        to: &ServerName,
    ) -> Option<String> {
        self.health_gain(monitors, from, to).map(|monitor| self.health_text(monitor, from))
    }

    /// A text for each of these monitors that fails on a server. It follows "prefers".
    #[must_use]
    pub fn failing_monitors(&self, monitors: &[MonitorName], server: &ServerName) -> Vec<String> {
        let failing = monitors.iter().filter(|monitor| self.health(monitor, server) == Health::Failing);
        failing.map(|monitor| self.health_text(monitor, server)).collect()
    }
}

impl Board<'_> {
    fn followed_monitors(&self, unit: UnitId) -> &[MonitorName] {
        self.snapshot.units[unit].config.map(|config| config.rules.healthy.as_slice()).unwrap_or_default()
    }

    /// One bit for each monitor of a unit that fails on a server. The first monitor is the highest bit.
    pub(super) fn failing_bits(&self, unit: UnitId, server: ServerId) -> u32 {
        let (state, server) = (self.snapshot.state, self.snapshot.servers[server].name);
        let monitors = self.followed_monitors(unit).iter();
        monitors.fold(0, |bits, one| (bits << 1) | u32::from(state.health(one, server) == Health::Failing))
    }

    /// Whether every monitor of a unit, and of those that move with it, passes on a server. An optional move needs
    /// that, or [`Self::health_move`] would undo it.
    pub(super) fn is_healthy_for(&self, unit: UnitId, server: ServerId) -> bool {
        let (state, server) = (self.snapshot.state, self.snapshot.servers[server].name);
        let mut monitors = self.with_followers(unit).into_iter().flat_map(|one| self.followed_monitors(one));
        monitors.all(|monitor| state.health(monitor, server) == Health::Passing)
    }

    /// A unit's related units, and their dependants that are still on their way: those start after it.
    fn with_followers(&self, unit: UnitId) -> BTreeSet<UnitId> {
        let is_on_its_way = |other: &UnitId| {
            let of = &self.snapshot.units[*other];
            of.entry.target.value == Target::Online && (of.owner.is_none() || self.is_leaving(*other))
        };
        let mut all = self.related_units(unit);
        let mut left: Vec<UnitId> = all.iter().copied().collect();
        while let Some(next) = left.pop() {
            let served =
                self.snapshot.units[next].serves.iter().map(|target| &self.snapshot.targets[*target]);
            let dependents = served.flat_map(|target| target.needed_by.iter().chain(&target.stop_dependents));
            left.extend(dependents.copied().filter(is_on_its_way).filter(|other| all.insert(*other)));
        }
        all
    }

    /// Where a running unit moves because a monitor fails on its owner, if there is a healthier server.
    pub(super) fn health_move(&self, unit: UnitId) -> Option<RuleMove> {
        let (state, of) = (self.snapshot.state, &self.snapshot.units[unit]);
        let owner = of.owner.filter(|owner| self.failing_bits(unit, *owner) != 0)?;
        let name = |server: ServerId| self.snapshot.servers[server].name;
        let monitors = self.followed_monitors(unit);
        let units: Vec<UnitId> = self.related_units(unit).into_iter().collect();
        let is_better = |to: ServerId| {
            state.health_gain(monitors, name(owner), name(to)).is_some_and(|monitor| {
                let changed = self.last_result(monitor, owner).max(self.last_result(monitor, to));
                units.iter().all(|one| {
                    self.may_move_for_rule(*one, to)
                        && self.failing_bits(*one, to) <= self.failing_bits(*one, owner)
                        && self.may_try(*one, to, changed)
                })
            })
        };
        let to = self.evacuation_target_among(unit, is_better)?;
        let unmet = state.why_healthier(monitors, name(owner), name(to))?;
        let mut read: Vec<Key> = monitors.iter().cloned().map(Key::MonitorReports).collect();
        for (_, instance) in monitors.iter().filter_map(|monitor| state.target_instance(monitor, name(to))) {
            read.extend([Key::Ownership(instance.clone()), Key::Report(instance)]);
        }
        let reason = Reason::RuleUnmet { group: of.name.clone(), unmet };
        Some(RuleMove { units, to, reason, event: StartEvent::Failover, read })
    }

    fn last_result(&self, monitor: &MonitorName, server: ServerId) -> Option<Revision> {
        let reports = &self.snapshot.state.monitors.get(monitor)?.reports;
        Some(reports.get(self.snapshot.servers[server].name)?.modified)
    }

    /// A server on which a unit itself has failed gets one try for each change of health. Otherwise a unit that cannot
    /// start on the healthy server would go back and forth.
    fn may_try(&self, unit: UnitId, server: ServerId, health_changed: Option<Revision>) -> bool {
        let entry = self.snapshot.units[unit].entry;
        failover_count(entry, self.snapshot.servers[server].name) == 0
            || health_changed > Some(entry.ownership.modified)
    }
}
