//! The configurations that the groups on this server have finished applying, for the monitors.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use tasuki_core::{
    config::MonitorConfig,
    group::applied::{AppliedConfig, overlaps_change},
    ids::{GroupName, Revision},
    time::Timestamp,
};

use crate::context::Context;

/// Written by the group actors.
#[derive(Default)]
pub struct AppliedConfigs(Mutex<BTreeMap<GroupName, AppliedConfig>>);

impl AppliedConfigs {
    /// Records the configuration that a group uses, unless it `is_applying` it still.
    pub(super) fn update(
        &self,
        context: &Context,
        group: &GroupName,
        revision: Revision,
        is_applying: impl FnOnce() -> bool,
    ) {
        let mut all = self.lock();
        let at = match all.get(group) {
            Some(applied) if applied.revision == revision || is_applying() => return,
            Some(_) => Some(context.ports.clock.now()),
            None => None,
        };
        all.insert(group.clone(), AppliedConfig { revision, at });
    }

    /// Removes a group that this server no longer owns.
    pub(super) fn forget(&self, group: &GroupName) {
        self.lock().remove(group);
    }

    /// Whether a probe that began at this time ran while one of the monitor's groups was applying a change.
    pub(crate) fn overlaps_change(
        &self,
        context: &Context,
        monitor: &MonitorConfig,
        began: Timestamp,
    ) -> bool {
        let registry = context.state();
        overlaps_change(&registry, context.me(), &self.lock(), monitor, began)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<GroupName, AppliedConfig>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
