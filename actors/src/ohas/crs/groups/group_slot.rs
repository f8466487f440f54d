//! Allows only one actor per group at a time. Actors of two epochs would share the resource actors: replies
//! would reach the wrong one, and the first one's exit would cancel the second one's requests. So the later
//! actor starts only after the earlier one has ended.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tasuki_core::ids::{Epoch, GroupName, ResourceName};
use tokio::sync::watch;

use crate::ohas::crs::agents::Agents;

/// The epoch of each group's live actor.
#[derive(Default)]
pub struct GroupSlots {
    epochs: Mutex<BTreeMap<GroupName, Epoch>>,
    released: watch::Sender<()>,
}

impl GroupSlots {
    fn lock_epochs(&self) -> MutexGuard<'_, BTreeMap<GroupName, Epoch>> {
        self.epochs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether an actor of this group is still alive in another epoch.
    pub(super) fn has_other(&self, group: &GroupName, epoch: Epoch) -> bool {
        self.lock_epochs().get(group).is_some_and(|other| *other != epoch)
    }

    /// Changes whenever an actor ends.
    pub(super) fn subscribe_released(&self) -> watch::Receiver<()> {
        self.released.subscribe()
    }
}

/// Held by a group actor for its lifetime. Dropping it removes the group's resource actors.
pub(super) struct GroupSlot {
    slots: Arc<GroupSlots>,
    agents: Arc<Agents>,
    group: GroupName,
    epoch: Epoch,
    resources: BTreeSet<ResourceName>,
}

impl GroupSlot {
    pub(super) fn take<'a>(
        (slots, agents): (&Arc<GroupSlots>, &Arc<Agents>),
        group: &GroupName,
        epoch: Epoch,
        resources: impl Iterator<Item = &'a ResourceName>,
    ) -> Self {
        slots.lock_epochs().insert(group.clone(), epoch);
        Self {
            slots: slots.clone(),
            agents: agents.clone(),
            group: group.clone(),
            epoch,
            resources: resources.cloned().collect(),
        }
    }

    /// Adds resources to those removed on drop.
    pub(super) fn add_resources<'a>(&mut self, resources: impl Iterator<Item = &'a ResourceName>) {
        for resource in resources.filter(|resource| !self.resources.contains(*resource)).collect::<Vec<_>>() {
            self.resources.insert(resource.clone());
        }
    }
}

impl Drop for GroupSlot {
    fn drop(&mut self) {
        for resource in std::mem::take(&mut self.resources) {
            self.agents.forget(&(self.group.clone(), resource));
        }
        let mut held = self.slots.lock_epochs();
        if held.get(&self.group) == Some(&self.epoch) {
            held.remove(&self.group);
        }
        drop(held);
        self.slots.released.send_replace(());
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_later_ownership_waits_until_the_earlier_one_has_ended() {
        let (slots, agents) = (Arc::new(GroupSlots::default()), Arc::new(Agents::default()));
        let group = GroupName::from("web");
        let take = |epoch| GroupSlot::take((&slots, &agents), &group, Epoch(epoch), std::iter::empty());
        let mut left = slots.subscribe_released();
        let first = take(1);
        assert!(!slots.has_other(&group, Epoch(1)) && slots.has_other(&group, Epoch(2)));
        assert!(!left.has_changed().unwrap());
        drop(first);
        assert!(!slots.has_other(&group, Epoch(2)));
        assert!(left.has_changed().unwrap());
        left.mark_unchanged();

        // Dropping does not release a slot that a later epoch has taken.
        let (before, after) = (take(2), take(3));
        drop(before);
        assert!(slots.has_other(&group, Epoch(2)), "the place is the later one's");
        drop(after);
        assert!(!slots.has_other(&group, Epoch(2)));
    }
}
