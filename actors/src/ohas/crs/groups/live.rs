//! The resources running on this server, for the monitors. This local view is ahead of the registry.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tasuki_core::{
    ids::{GroupName, ResourceName},
    time::Timestamp,
};
use tokio::sync::watch;

use super::applied::AppliedConfigs;
use crate::ohas::crs::agents::ResourceKey;

/// A running resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Live {
    /// Identifies this run: every start and every adoption gets a new number.
    pub run: u64,
    /// How its process exited, for a monitor to act on.
    pub ended: Option<String>,
}

pub type LiveMap = BTreeMap<ResourceKey, Live>;

/// The runs of one resource: several, if it has instances.
pub type Runs = BTreeMap<GroupName, Live>;

/// Written by the group actors.
#[derive(Default)]
pub struct LiveResources {
    all: watch::Sender<LiveMap>,
    /// The same by resource, so that a start wakes only its own monitors.
    by_resource: Mutex<BTreeMap<ResourceName, watch::Sender<Runs>>>,
    /// When each resource was last started, and the limit of its grace period.
    starts: Mutex<BTreeMap<ResourceKey, (Timestamp, Duration)>>,
    /// The last run number issued.
    last_run: AtomicU64,
    pub(super) applied: AppliedConfigs,
}

impl LiveResources {
    pub(super) fn subscribe(&self) -> watch::Receiver<LiveMap> {
        self.all.subscribe()
    }

    pub(super) fn runs_of(&self, resource: &ResourceName) -> watch::Receiver<Runs> {
        let mut by_resource = self.by_resource.lock().unwrap_or_else(PoisonError::into_inner);
        by_resource.entry(resource.clone()).or_default().subscribe()
    }

    fn publish(&self, (group, resource): &ResourceKey, live: Option<&Live>) {
        let mut by_resource = self.by_resource.lock().unwrap_or_else(PoisonError::into_inner);
        let runs = by_resource.entry(resource.clone()).or_default();
        runs.send_modify(|runs| {
            runs.remove(group);
            runs.extend(live.map(|live| (group.clone(), live.clone())));
        });
        if runs.is_closed() && runs.borrow().is_empty() {
            by_resource.remove(resource);
        }
    }

    /// Sets the group's running resources. Those already running keep their run number. Subscribers are
    /// notified only of changes.
    pub(super) fn set<'a>(&self, group: &GroupName, up: impl Iterator<Item = &'a ResourceName>) {
        let up: Vec<&ResourceName> = up.collect();
        self.all.send_if_modified(|all| {
            let gone: Vec<ResourceKey> =
                keys_of(all, group).filter(|(_, resource)| !up.contains(&resource)).cloned().collect();
            for key in &gone {
                all.remove(key);
                self.publish(key, None);
            }
            let mut changed = !gone.is_empty();
            for resource in up {
                all.entry((group.clone(), resource.clone())).or_insert_with_key(|key| {
                    changed = true;
                    let live = Live { run: self.last_run.fetch_add(1, Ordering::Relaxed) + 1, ended: None };
                    self.publish(key, Some(&live));
                    live
                });
            }
            changed
        });
    }

    pub(super) fn record_start(&self, key: ResourceKey, at: Timestamp, grace: Duration) {
        self.starts.lock().unwrap_or_else(PoisonError::into_inner).insert(key, (at, grace));
    }

    /// `None` for a resource that was adopted.
    pub(super) fn start_of(&self, key: &ResourceKey) -> Option<(Timestamp, Duration)> {
        self.starts.lock().unwrap_or_else(PoisonError::into_inner).get(key).copied()
    }

    /// Records the exit of a running resource's process.
    pub(super) fn record_exit(&self, key: &ResourceKey, how: String) {
        self.all.send_if_modified(|all| {
            let Some(live) = all.get_mut(key).filter(|live| live.ended.is_none()) else { return false };
            live.ended = Some(how);
            self.publish(key, Some(live));
            true
        });
    }

    /// Removes a group that this server no longer owns.
    pub(super) fn forget(&self, group: &GroupName) {
        self.applied.forget(group);
        self.starts.lock().unwrap_or_else(PoisonError::into_inner).retain(|(of, _), _| of != group);
        self.set(group, std::iter::empty());
    }
}

/// The resources of one group.
fn keys_of<'a>(all: &'a LiveMap, group: &'a GroupName) -> impl Iterator<Item = &'a ResourceKey> {
    let from = (group.clone(), ResourceName::from(""));
    all.range(from..).map(|(key, _)| key).take_while(move |(other, _)| other == group)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn the_watcher_of_a_resource_sees_all_its_runs_and_is_woken_by_no_other() {
        let live = LiveResources::default();
        let (first, second) = (GroupName::from("db#1"), GroupName::from("db#2"));
        let (db, other) = (ResourceName::from("db"), ResourceName::from("other"));
        live.set(&first, [&db].into_iter());
        let mut runs = live.runs_of(&db);
        live.set(&first, [&db, &other].into_iter());
        live.set(&first, [&db].into_iter());
        assert!(!runs.has_changed().unwrap());
        live.set(&second, [&db].into_iter());
        live.record_exit(&(first.clone(), db.clone()), "killed".into());
        assert!(runs.has_changed().unwrap());
        let ended: Vec<bool> = runs.borrow_and_update().values().map(|run| run.ended.is_some()).collect();
        assert_eq!(ended, [true, false]);
        live.forget(&first);
        live.forget(&second);
        assert!(runs.has_changed().unwrap() && runs.borrow().is_empty());
    }

    #[test]
    fn a_restart_is_another_run_and_others_go_on() {
        let live = LiveResources::default();
        let (group, a, b) = (GroupName::from("g"), ResourceName::from("a"), ResourceName::from("b"));
        let mut seen = live.subscribe();
        let run = |resource: &ResourceName| {
            live.subscribe().borrow().get(&(group.clone(), resource.clone())).map(|live| live.run)
        };
        live.set(&group, [&a, &b].into_iter());
        let (first_a, first_b) = (run(&a).unwrap(), run(&b).unwrap());
        assert!(seen.has_changed().unwrap());
        seen.mark_unchanged();
        live.set(&group, [&a, &b].into_iter());
        assert!(!seen.has_changed().unwrap(), "nothing new is not told");
        live.record_exit(&(group.clone(), a.clone()), "killed".into());
        assert_eq!(seen.borrow()[&(group.clone(), a.clone())].ended.as_deref(), Some("killed"));
        live.set(&group, [&b].into_iter());
        assert_eq!(run(&a), None);
        live.set(&group, [&a, &b].into_iter());
        assert!(run(&a).unwrap() > first_a && run(&b) == Some(first_b));
        assert_eq!(live.subscribe().borrow()[&(group.clone(), a.clone())].ended, None);
        live.forget(&group);
        assert!(live.subscribe().borrow().is_empty());
    }
}
