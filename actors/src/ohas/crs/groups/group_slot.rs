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
    held: Mutex<BTreeMap<GroupName, Epoch>>,
    left: watch::Sender<()>,
}

impl GroupSlots {
    fn lock_epochs(&self) -> MutexGuard<'_, BTreeMap<GroupName, Epoch>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether an actor of this group is still alive in another epoch.
    pub(super) fn has_other(&self, group: &GroupName, epoch: Epoch) -> bool {
        self.lock_epochs().get(group).is_some_and(|other| *other != epoch)
    }

    /// Changes whenever an actor ends.
    pub(super) fn left(&self) -> watch::Receiver<()> {
        self.left.subscribe()
    }
}

/// Held by a group actor for its lifetime. Dropping it removes the group's resource actors.
pub(super) struct GroupSlot {
    places: Arc<GroupSlots>,
    agents: Arc<Agents>,
    group: GroupName,
    epoch: Epoch,
    resources: BTreeSet<ResourceName>,
}

impl GroupSlot {
    pub(super) fn take<'a>(
        (places, agents): (&Arc<GroupSlots>, &Arc<Agents>),
        group: &GroupName,
        epoch: Epoch,
        resources: impl Iterator<Item = &'a ResourceName>,
    ) -> Self {
        places.lock_epochs().insert(group.clone(), epoch);
        Self {
            places: places.clone(),
            agents: agents.clone(),
            group: group.clone(),
            epoch,
            resources: resources.cloned().collect(),
        }
    }

    /// Adds resources to those removed on drop.
    pub(super) fn holds<'a>(&mut self, resources: impl Iterator<Item = &'a ResourceName>) {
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
        let mut held = self.places.lock_epochs();
        if held.get(&self.group) == Some(&self.epoch) {
            held.remove(&self.group);
        }
        drop(held);
        self.places.left.send_replace(());
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_later_ownership_waits_until_the_earlier_one_has_ended() {
        let (places, agents) = (Arc::new(GroupSlots::default()), Arc::new(Agents::default()));
        let group = GroupName::from("web");
        let take = |epoch| GroupSlot::take((&places, &agents), &group, Epoch(epoch), std::iter::empty());
        let mut left = places.left();
        let first = take(1);
        assert!(!places.has_other(&group, Epoch(1)) && places.has_other(&group, Epoch(2)));
        assert!(!left.has_changed().unwrap());
        drop(first);
        assert!(!places.has_other(&group, Epoch(2)));
        assert!(left.has_changed().unwrap());
        left.mark_unchanged();

        // Dropping does not release a slot that a later epoch has taken.
        let (before, after) = (take(2), take(3));
        drop(before);
        assert!(places.has_other(&group, Epoch(2)), "the place is the later one's");
        drop(after);
        assert!(!places.has_other(&group, Epoch(2)));
    }
}
