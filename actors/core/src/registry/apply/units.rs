//! Applies the configured units: the groups of the file, and the instances generated from definitions.

use super::Change;
use crate::{
    config::{ClusterConfig, GroupConfig, Startup, instances},
    ids::GroupName,
    reason::Reason,
    registry::{
        Key, Shared,
        state::{Failures, GroupEntry, Ownership, StartEvent, Target, Vacate},
    },
};

impl Change<'_> {
    pub(super) fn set_units(&mut self, config: &ClusterConfig) {
        let units = instances::units(config);
        for (name, unit) in &units {
            let unit = self.with_retiring_replica(name, unit, config);
            self.distrust_new_replicas(name, &unit);
            self.set_unit(name, &unit);
        }
        // A removed group is first stopped by its owner; its entry is deleted on release.
        let taken_out =
            |(name, group): &(&GroupName, &GroupEntry)| group.config.is_some() && !units.contains_key(*name);
        let gone: Vec<GroupName> =
            self.state.groups.iter().filter(taken_out).map(|(name, _)| name.clone()).collect();
        for name in gone {
            self.remove_unit(&name);
        }
    }

    pub(super) fn set_unit(&mut self, name: &GroupName, unit: &GroupConfig) {
        let known = self.state.groups.get(name).and_then(|g| g.config.as_ref());
        if known.is_some_and(|known| known.value == *unit) {
            return;
        }
        self.retain_held(name, Some(unit));
        let key = Key::GroupConfig(name.clone());
        let item = self.updated_item(unit.clone(), key, |s| s.groups.get(name)?.config.as_deref());
        let target = initial_target(unit);
        if let Some(known) = self.state.groups.get_mut(name) {
            let readded = known.config.is_none();
            known.config = Some(item.into());
            if readded {
                // Its release continues, but its desired state was lost when it was removed.
                self.change_target(name, target);
            }
            return;
        }
        let vacated = Vacate { to: None, reason: Reason::ClusterStarted, event: StartEvent::Start };
        // An earlier group may have had this name: its epochs are not reused.
        let epoch = self.state.retired_epoch;
        let ownership = Ownership { epoch, vacated: Some(vacated), ..Ownership::default() };
        let entry = GroupEntry {
            config: Some(item.into()),
            target: self.new_item(target, Key::Target(name.clone())),
            ownership: self.new_item(ownership, Key::Ownership(name.clone())),
            report: None,
            failures: self.new_item(Failures::default(), Key::Failures(name.clone())),
            facts: Shared::default(),
        };
        self.state.groups.insert(name.clone(), entry);
    }

    fn remove_unit(&mut self, name: &GroupName) {
        self.touch(Key::GroupConfig(name.clone()));
        let owned = self.state.groups.get(name).is_some_and(|g| g.ownership.value.owner.is_some());
        // R44: a retained group may still be running, so it stays until its server has released it.
        if !owned && self.state.retained_on(name).is_none() {
            self.retire(name);
            return;
        }
        self.retain_held(name, None);
        self.change_target(name, Target::Offline);
        self.change_ownership(name, |o| {
            o.release = Some(Vacate { to: None, reason: Reason::NotConfigured, event: StartEvent::Start });
        });
        if let Some(entry) = self.state.groups.get_mut(name) {
            entry.config = None;
        }
    }

    /// Deletes an unowned group that is no longer configured, and retires its epochs (R35).
    pub(super) fn retire(&mut self, group: &GroupName) {
        self.state.lacking.remove(group);
        self.state.renamed.retain(|_, current| current != group);
        self.forget_requests(group);
        if let Some(entry) = self.state.groups.remove(group) {
            self.state.retired_epoch = self.state.retired_epoch.max(entry.ownership.value.epoch);
        }
    }
}

/// A new group's desired state. A disabled group waits until it is started.
fn initial_target(unit: &GroupConfig) -> Target {
    match unit.startup {
        Startup::Always | Startup::Restore if unit.enabled => Target::Online,
        Startup::Always | Startup::Restore | Startup::Never => Target::Offline,
    }
}
