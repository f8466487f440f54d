//! Applies the rename of a group. Its entry moves with its owner and epoch, and servers keep its original name.

use std::{collections::BTreeMap, sync::Arc};

use super::Change;
use crate::{
    config::ClusterConfig,
    ids::GroupName,
    reason::Reason,
    registry::{Author, Key, Refusal, state::GroupState},
};

impl Change<'_> {
    pub(super) fn rename_group(
        &mut self,
        (old, new): (&GroupName, &GroupName),
        config: &ClusterConfig,
        text: &str,
        author: &Author,
    ) -> Result<(), Refusal> {
        self.check_settled(old)?;
        if self.state.groups.contains_key(new) {
            return Err(Refusal::GroupExists(new.clone()));
        }
        let original = self.state.original_name(old).clone();
        self.check_names_free(config.groups.keys().filter(|name| *name != new || original != *new))?;
        self.check_servers_kept(config, None)?;

        self.forget_requests(old);
        let (revision, at) = (self.state.revision.next(), self.at);
        let state = &mut *self.state;
        if original == *new {
            state.renamed.remove(&original);
        } else {
            state.renamed.insert(original, new.clone());
        }
        rekey(&mut state.groups, old, new);
        rekey(&mut state.lacking, old, new);
        rekey(&mut state.held, old, new);
        for report in state.drift.values_mut().map(Arc::make_mut) {
            rekey(&mut report.found, old, new);
            if report.unprobed.remove(old) {
                report.unprobed.insert(new.clone());
            }
        }
        // Placement brings a dependant back after the group that it stopped with.
        for ownership in state.groups.values_mut().map(|entry| &mut entry.ownership.value) {
            for vacate in ownership.release.iter_mut().chain(&mut ownership.vacated) {
                if let Reason::DependencyStopped { on } = &mut vacate.reason
                    && *on == *old
                {
                    *on = new.clone();
                }
            }
        }
        // Without a new revision, which would void the owner's commands that are in flight.
        for volume in state.volumes.values_mut().filter(|volume| volume.value.group == *old) {
            volume.value.group = new.clone();
        }
        if let Some(entry) = state.groups.get_mut(new) {
            // R35: a later group may take the name that this one leaves.
            state.retired_epoch = state.retired_epoch.max(entry.ownership.value.epoch);
            if let Some(item) = entry.config.as_deref_mut() {
                (item.modified, item.at) = (revision, at);
            }
        }
        self.touch(Key::GroupConfig(old.clone()));
        self.touch(Key::GroupConfig(new.clone()));
        self.set_config(config, Some(text), author);
        Ok(())
    }

    /// The group is online, or runs nowhere. Otherwise commands that name it are likely to be in flight.
    fn check_settled(&self, group: &GroupName) -> Result<(), Refusal> {
        let entry = self.group(group)?;
        self.check_not_in_maintenance(group)?;
        let ownership = &entry.ownership.value;
        let is_online = entry.report.as_ref().is_some_and(|report| {
            report.value.epoch == ownership.epoch && report.value.state == GroupState::Online
        });
        let is_settled = match ownership.owner {
            Some(_) => is_online && ownership.release.is_none() && self.state.member_restart(group).is_none(),
            None => ownership.retained_on().is_none(),
        };
        if is_settled { Ok(()) } else { Err(Refusal::NotSettled(group.clone())) }
    }

    /// A group with the original name of another would share its cgroups and records.
    pub(super) fn check_names_free<'a>(
        &self,
        mut names: impl Iterator<Item = &'a GroupName>,
    ) -> Result<(), Refusal> {
        match names.find_map(|name| self.state.renamed.get_key_value(name)) {
            Some((name, group)) => Err(Refusal::NameReserved { name: name.clone(), group: group.clone() }),
            None => Ok(()),
        }
    }
}

fn rekey<T>(map: &mut BTreeMap<GroupName, T>, old: &GroupName, new: &GroupName) {
    if let Some(value) = map.remove(old) {
        map.insert(new.clone(), value);
    }
}
