//! Helpers that write objects. A revision advances only when the value changes, so that a repeated command
//! does not make other decisions stale (R12).

use std::collections::BTreeMap;

use super::{Change, invariants};
use crate::{
    ids::{GroupName, Revision, ServerName},
    registry::{
        Item, Key, State,
        state::{Failures, Ownership, Presence, Target},
    },
    time::WallTime,
};

impl Change<'_> {
    pub(super) fn new_item<T>(&mut self, value: T, key: Key) -> Item<T> {
        self.updated_item(value, key, |_| None)
    }

    pub(super) fn updated_item<T>(
        &mut self,
        value: T,
        key: Key,
        old: impl FnOnce(&State) -> Option<&Item<T>>,
    ) -> Item<T> {
        let revision = self.state.revision.next();
        let created = old(self.state).map_or(revision, |old| old.created);
        self.touch(key);
        Item { value, created, modified: revision, at: self.at }
    }

    pub(super) fn touch(&mut self, key: Key) {
        if self.seen.insert(key.clone()) {
            self.keys.push(key);
        }
    }

    pub(super) fn change_presence(&mut self, server: &ServerName, change: impl FnOnce(&mut Presence)) {
        let (revision, at) = (self.state.revision.next(), self.at);
        if let Some(item) = self.state.servers.get_mut(server).and_then(|s| s.presence.as_mut())
            && update_item(item, revision, at, change)
        {
            self.touch(Key::Presence(server.clone()));
        }
    }

    pub(super) fn change_ownership(&mut self, group: &GroupName, change: impl FnOnce(&mut Ownership)) {
        let (revision, at) = (self.state.revision.next(), self.at);
        let Some(entry) = self.state.groups.get_mut(group) else { return };
        let before = cfg!(debug_assertions).then(|| entry.ownership.value.clone());
        if !update_item(&mut entry.ownership, revision, at, change) {
            return;
        }
        if let Some(before) = before {
            invariants::check_ownership(&before, &entry.ownership.value);
        }
        let ownership = &entry.ownership.value;
        let finished = entry.config.is_none() && ownership.owner.is_none() && !ownership.exempt;
        if finished {
            self.retire(group);
        }
        self.touch(Key::Ownership(group.clone()));
        self.reconcile_volumes();
    }

    pub(super) fn change_target(&mut self, group: &GroupName, target: Target) {
        let (revision, at) = (self.state.revision.next(), self.at);
        if let Some(entry) = self.state.groups.get_mut(group)
            && update_item(&mut entry.target, revision, at, |value| *value = target)
        {
            self.touch(Key::Target(group.clone()));
        }
    }

    pub(super) fn change_failures(&mut self, group: &GroupName, change: impl FnOnce(&mut Failures)) {
        let (revision, at) = (self.state.revision.next(), self.at);
        if let Some(entry) = self.state.groups.get_mut(group)
            && update_item(&mut entry.failures, revision, at, change)
        {
            self.touch(Key::Failures(group.clone()));
        }
    }
}

/// Changes an object; its revision moves only when its value did.
pub(super) fn update_item<T: Clone + PartialEq>(
    item: &mut Item<T>,
    revision: Revision,
    at: WallTime,
    change: impl FnOnce(&mut T),
) -> bool {
    let before = item.value.clone();
    change(&mut item.value);
    if item.value == before {
        return false;
    }
    (item.modified, item.at) = (revision, at);
    true
}

/// Makes `kept` hold what `wanted` says; only what differs gets a new revision.
pub(super) fn replace<K: Clone + Ord, T: Clone + PartialEq>(
    kept: &mut BTreeMap<K, Item<T>>,
    wanted: &BTreeMap<K, T>,
    modified: Revision,
    at: WallTime,
    mut touched: impl FnMut(K),
) {
    kept.retain(|name, _| {
        let keep = wanted.contains_key(name);
        if !keep {
            touched(name.clone());
        }
        keep
    });
    for (name, value) in wanted {
        let known = kept.get(name);
        if known.is_some_and(|known| known.value == *value) {
            continue;
        }
        let created = known.map_or(modified, |known| known.created);
        touched(name.clone());
        kept.insert(name.clone(), Item { value: value.clone(), created, modified, at });
    }
}
