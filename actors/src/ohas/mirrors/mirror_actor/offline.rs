//! Resyncs a volume of a split group that does not run (R51). It is an ordinary promotion, but has no device, and gives
//! way to a start of the resource, whose callers never see its outcome.

use std::time::Duration;

use tasuki_core::{
    ids::Epoch,
    mirror::group::{may_open_offline, offline_source},
};

use super::{super::path_queue::PathRequest, Phase, State};

/// Between two attempts, each of which commits an epoch.
const RETRY_DELAY: Duration = Duration::from_secs(10);

impl State {
    /// The group's epoch, if this server is the source. Without a lease, it may have missed a force of the target.
    fn epoch_as_source(&self) -> Option<Epoch> {
        let registry = self.context.state();
        let (source, epoch) = offline_source(&registry, &registry.volumes.get(&self.volume)?.value)?;
        (source == self.context.me() && self.context.holds_lease()).then_some(epoch)
    }

    pub(super) fn resync_offline_if_due(&mut self) {
        if self.phase != Phase::Closed || self.machine.is_none() || self.volume_slot.is_in_use() {
            return;
        }
        let Some(epoch) = self.epoch_as_source() else { return };
        let (registry, now) = (self.context.state(), self.context.ports.clock.now());
        let wall = self.context.ports.clock.wall();
        let may_open =
            registry.volumes.get(&self.volume).is_some_and(|it| may_open_offline(&registry, &it.value, wall));
        if !may_open || self.offline_began.is_some_and(|began| now.since(began) < RETRY_DELAY) {
            return;
        }
        if self.must_retry_disk() {
            return self.retry_disk();
        }
        tracing::info!(volume = %self.volume, "no server is up to date in all disks of the group: resyncing offline");
        (self.offline_epoch, self.offline_began, self.has_offline_failed) = (Some(epoch), Some(now), false);
        self.set_phase(Phase::Offline);
        self.promote(epoch);
    }

    pub(super) fn end_offline_resync_if_due(&mut self) {
        if self.phase == Phase::Offline
            && (self.has_offline_failed || self.epoch_as_source() != self.offline_epoch)
        {
            self.demote();
        }
    }

    pub(super) fn on_offline_promotion_failed(&mut self, why: &str) {
        if self.phase == Phase::Offline {
            tracing::warn!(volume = %self.volume, why, "cannot resync offline");
            self.set_phase(Phase::Closing);
            self.send_request(PathRequest::BecomeSecondary);
        }
    }
}
