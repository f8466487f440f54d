//! Starts scheduled verifications, and records the result of every one in the registry.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tasuki_core::{
    ids::{Epoch, ServerName, VolumeName},
    internal::replica_sets::{may_hide_differences, record_outvoted},
    mirror::{
        LinkState,
        state::PeerMode,
        verification::{bounded, is_due},
    },
    registry::{Author, Command, Key, Level, mirror::VolumeCommand},
};

use super::{super::handle::is_busy, Phase, State};
use crate::{
    context::Context,
    ports::volumes::{PeerView, VerifyReport},
    propose::propose,
    task,
};

/// A scheduled verification that was stopped or failed is repeated after this time, or its interval if that is less.
const RETRY_DELAY: Duration = Duration::from_secs(3600);
/// A result is proposed this often, because the volume's other commands and elections may get in its way.
const MAX_PROPOSALS: u32 = 10;

impl State {
    pub(super) fn verify_if_due(&self) {
        let Some(every) = self.config.as_ref().and_then(|config| config.disk.verify_every) else { return };
        let (clock, registry) = (&self.context.ports.clock, self.context.state());
        let last = self.volume_slot.inner().verification_active;
        // Without the third replica, such a verification never counts as complete, and repeating it sooner would not help.
        let rest = if may_hide_differences(&registry, &self.volume) { every } else { every.min(RETRY_DELAY) };
        let has_rested = last.is_none_or(|last| clock.now().since(last) >= rest);
        let facts = registry.volumes.get(&self.volume);
        if has_rested && facts.is_some_and(|facts| is_due(&facts.value, Some(every), clock.wall())) {
            self.start_verification();
        }
    }

    /// A resync may have overwritten the differences that are on record.
    pub(super) fn verify_known_differences(&self) {
        let registry = self.context.state();
        let verified = registry.volumes.get(&self.volume).and_then(|facts| facts.value.verified.as_ref());
        if verified.is_some_and(|verified| !verified.different.is_empty()) {
            self.start_verification();
        }
    }

    fn start_verification(&self) {
        let path = self
            .volume_slot
            .path()
            .filter(|path| matches!(self.phase, Phase::Open(_)) && !is_busy(&path.view()));
        let Some(path) = path else { return };
        let is_in_sync =
            |peer: &PeerView| peer.mode == PeerMode::Required && peer.link == LinkState::Connected;
        // It compares all replicas that are in sync, whichever of them is named.
        if let Some(peer) = path.view().peers.into_iter().find(is_in_sync) {
            self.volume_slot.inner().verification_active = Some(self.context.ports.clock.now());
            path.verify(&peer.server, false);
        }
    }

    /// Shows the report once the registry has it, so that the operator's next command sees the same.
    pub(super) fn on_verified(&self, report: VerifyReport) {
        let text = match (&report.problem, report.different.len(), &report.saved) {
            (Some(why), ..) => format!("verification ended early: {why}"),
            (None, 0, _) => format!("the replicas are identical: {} bytes compared", report.compared),
            (None, spans, Some(image)) => {
                format!("repaired {spans} ranges; their former content is in {}", image.display())
            }
            (None, spans, None) => format!("TSK-1809: the replicas differ in {spans} ranges"),
        };
        self.emit_event("mirror-verified", text);
        let ended = Some(self.context.ports.clock.now());
        self.volume_slot.inner().verification_active = ended;
        let (context, volume_slot) = (self.context.clone(), self.volume_slot.clone());
        let (volume, epoch) = (self.volume.clone(), self.epoch);
        let outvoted = volume_slot.path().and_then(|path| path.report()).unwrap_or_default().outvoted;
        task::spawn(async move {
            record(&context, volume, epoch, &report, outvoted).await;
            let mut inner = volume_slot.inner();
            if inner.verification_active == ended {
                inner.verified = Some(report);
            }
        });
    }
}

async fn record(
    context: &Arc<Context>,
    volume: VolumeName,
    epoch: Epoch,
    report: &VerifyReport,
    outvoted: BTreeSet<ServerName>,
) {
    let complete = report.problem.is_none() && !may_hide_differences(&context.state(), &volume);
    let different = if report.repaired { Vec::new() } else { bounded(&report.different) };
    if context.state().level() < Level::INTEGRITY || !complete && different.is_empty() {
        return;
    }
    let command = VolumeCommand::Verified { server: context.me().clone(), epoch, different, complete };
    // First the outvoted replicas, so that no failover sees the differences without them.
    let outvoted = record_outvoted(&context.state(), &volume, outvoted, complete);
    for command in outvoted.into_iter().chain([Command::Volume { volume: volume.clone(), command }]) {
        propose_result(context, &volume, command).await;
    }
}

async fn propose_result(context: &Arc<Context>, volume: &VolumeName, command: Command) {
    let key = Key::Volume(volume.clone());
    for attempt in 1..=MAX_PROPOSALS {
        let read = vec![(key.clone(), context.state().revision_of(&key))];
        match propose(context, Author::Server(context.me().clone()), command.clone(), None, read).await {
            Ok(_) => return,
            Err(error) if attempt == MAX_PROPOSALS => {
                tracing::warn!(%volume, %error, "cannot record a verification")
            }
            Err(_) => tokio::time::sleep(context.timing().beat).await,
        }
    }
}
