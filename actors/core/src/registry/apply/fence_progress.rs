//! Applies the steps of a fencing: its operations, its delegation, its withdrawal and the power-on after it (R59).

use super::Change;
use crate::{
    ids::{FenceName, Revision, ServerName},
    internal::fencing::{
        FENCING_WINDOW, FENCINGS_LIMIT, FenceJob, FenceProgress, FenceStep, Power, cuts_power, is_pending,
        is_watchdog, on_return, rebooting_devices, records_operations, withdrawal,
    },
    registry::{Author, Refusal, fencing::progress::FENCE_PROGRESS},
};

impl Change<'_> {
    pub(super) fn fence_step(
        &mut self,
        server: &ServerName,
        step: &FenceStep,
        author: &Author,
    ) -> Result<(), Refusal> {
        let state = &*self.state;
        let mut progress = FenceProgress::of(state, server);
        let outdated = || Refusal::NotFenced(server.clone());
        let require = |holds: bool| holds.then_some(()).ok_or_else(outdated);
        let job = |request: &Revision| FenceJob::of(state, server).filter(|job| job.request == *request);
        match step {
            FenceStep::Begin { request, operation } => {
                let leads = matches!(author, Author::Leader(_));
                let job = FenceJob::to_begin(state, server, &operation.by, leads);
                require(job.is_some_and(|job| job.request == *request && job.power == operation.power))?;
                let device = &operation.device;
                require(operation.power == Power::Off || progress.to_power_on.first() == Some(device))?;
                // A server that asks for its lease shows that it has power, but not that it reaches its disks.
                progress.has_cut |= !cuts_power(state, device) && !is_watchdog(state, device);
                progress.delegate.take_if(|_| leads);
                progress.operations.insert(state.revision.next(), operation.clone());
            }
            FenceStep::End { operation, succeeded } => {
                let ended = progress.operations.remove(operation).ok_or_else(outdated)?;
                match ended.power {
                    Power::Off if *succeeded => {
                        (progress.has_cut, progress.has_returned) = (true, false);
                        progress.switched_off.retain(|device| *device != ended.device);
                        progress.switched_off.push(ended.device);
                    }
                    Power::Off => {}
                    Power::On => progress.has_unanswered_power_on = true,
                }
            }
            FenceStep::PoweredOn { operation, device } => {
                progress.operations.remove(operation).ok_or_else(outdated)?;
                progress.to_power_on.retain(|owed| owed != device);
            }
            FenceStep::PowerOnFailed { request } => {
                require(job(request).is_some_and(|job| job.power == Power::On))?;
                progress.failed_power_ons += 1;
                progress.delegate = None;
            }
            FenceStep::Delegate { request, to } => {
                require(job(request).is_some())?;
                progress.delegate = Some(to.clone());
            }
            FenceStep::Decline { by } => require(progress.delegate.take().as_ref() == Some(by))?,
            FenceStep::Returned { .. } => {
                require(on_return(state, server).as_ref() == Some(step))?;
                progress.has_returned = true;
            }
            FenceStep::Withdraw { .. } => {
                require(withdrawal(state, server).as_ref() == Some(step))?;
                progress.delegate = None;
                self.abandon_fencing(server);
            }
        }
        self.set_fence_progress(server, &progress)
    }

    /// Call it before the request changes the fencing's state.
    pub(super) fn record_fence_request(
        &mut self,
        server: &ServerName,
        author: &Author,
    ) -> Result<(), Refusal> {
        if !records_operations(self.state) {
            return Ok(());
        }
        let mut progress = FenceProgress::of(self.state, server);
        if !is_pending(self.state, server) {
            (progress.is_automatic, progress.has_cut, progress.has_returned) = (true, false, false);
            progress.switched_off.clear();
        }
        if !matches!(author, Author::Leader(_)) {
            (progress.is_automatic, progress.has_returned) = (false, false);
        }
        (progress.request, progress.delegate) = (self.state.revision.next(), None);
        self.set_fence_progress(server, &progress)
    }

    /// Decides the power-on in the same entry as the confirmation, so that no change of the leader loses it. Call it
    /// before the confirmation changes the fencing's state. An operator's confirmation has no devices, and cancels it.
    pub(super) fn plan_power_on(&mut self, server: &ServerName, by: &[FenceName]) -> Result<(), Refusal> {
        if !records_operations(self.state) {
            return Ok(());
        }
        let mut progress = FenceProgress::of(self.state, server);
        let mut devices = rebooting_devices(self.state, by);
        let was_requested = is_pending(self.state, server);
        if was_requested && !devices.is_empty() {
            // The outlets of a level that has failed would otherwise stay off.
            let others = progress.switched_off.iter().filter(|device| !by.contains(device));
            devices.extend(
                others.flat_map(|device| rebooting_devices(self.state, std::slice::from_ref(device))),
            );
        }
        let is_operators = was_requested && !progress.is_automatic;
        let counts = !devices.is_empty() && !is_operators;
        progress.fenced_at.retain(|at| u128::from(self.at.0.abs_diff(at.0)) < FENCING_WINDOW.as_millis());
        progress.fenced_at.extend(counts.then_some(self.at));
        progress.is_kept_off = counts && progress.fenced_at.len() >= FENCINGS_LIMIT;
        progress.fenced_at.drain(..progress.fenced_at.len().saturating_sub(FENCINGS_LIMIT));
        progress.to_power_on = if progress.is_kept_off { Vec::new() } else { devices };
        (progress.failed_power_ons, progress.delegate) = (0, None);
        self.set_fence_progress(server, &progress)
    }

    /// A server that has shut down since its fencing is meant to be off.
    pub(super) fn cancel_power_on(&mut self, server: &ServerName) -> Result<(), Refusal> {
        let mut progress = FenceProgress::of(self.state, server);
        if std::mem::take(&mut progress.to_power_on).is_empty() {
            return Ok(());
        }
        self.set_fence_progress(server, &progress)
    }

    fn set_fence_progress(&mut self, server: &ServerName, progress: &FenceProgress) -> Result<(), Refusal> {
        self.set_attribute(FENCE_PROGRESS.name(), Some(server), Some(&FENCE_PROGRESS.encode(progress)), false)
    }
}
