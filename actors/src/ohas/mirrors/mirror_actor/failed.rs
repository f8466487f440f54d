//! Records a disk failure until an operator declares the disk repaired.

use tasuki_core::{mirror::DiskState, registry::State as Registry};

use super::{
    super::{handle::MirrorError, path_queue::PathRequest},
    Phase, State,
};

impl State {
    /// Records the failure only once the registry no longer counts this replica as good, so that the next
    /// node retries the last good replica.
    pub(super) fn record_failure(&mut self) {
        if self.failure_recorded || self.machine.is_none() {
            return;
        }
        let out = |registry: &Registry| {
            let facts = registry.volumes.get(&self.volume);
            facts.is_some_and(|item| !item.value.good.contains(self.context.me()))
        };
        let failed = self.volume_slot.path().is_some_and(|path| path.view().disk == DiskState::Failed);
        if failed && out(&self.context.state()) {
            self.failure_recorded = true;
            self.send_request(PathRequest::RememberFailure);
        }
    }

    /// Whether this is the last up-to-date replica, and its disk has failed since it was opened.
    pub(super) fn must_retry_disk(&self) -> bool {
        let registry = self.context.state();
        let is_last =
            registry.volumes.get(&self.volume).is_some_and(|it| it.value.good.iter().eq([self.context.me()]));
        let has_failed = self.volume_slot.path().is_some_and(|path| path.view().disk == DiskState::Failed);
        is_last && has_failed && !self.is_disk_retried
    }

    /// Reopens the replica before a start, which then recovers as after a crash.
    pub(super) fn retry_disk(&mut self) {
        let open = self.volume_slot.inner().open.take();
        (self.machine, self.path_queue, self.is_disk_retried) = (None, None, true);
        self.close_and_open(open.map(|(path, _)| path));
    }

    /// Reopens the replica on a repaired disk with its content distrusted, then answers the waiting callers.
    pub(super) fn repair_replica(&mut self) {
        let failed = self.volume_slot.path().is_some_and(|path| path.view().disk == DiskState::Failed);
        let open = {
            let mut inner = self.volume_slot.inner();
            if inner.repairs.is_empty() {
                return;
            }
            if self.phase != Phase::Closed || inner.wanted.is_some() {
                inner.answer_repairs(|| Err(MirrorError::OpenHere(self.volume.clone())));
                return;
            }
            if inner.open.is_none() {
                return; // it is being opened: waiters are answered afterwards
            }
            if !failed {
                inner.answer_repairs(|| Ok(()));
                return;
            }
            inner.open.take()
        };
        (self.machine, self.path_queue) = (None, None);
        self.close_and_open(open.map(|(path, _)| path));
    }
}
