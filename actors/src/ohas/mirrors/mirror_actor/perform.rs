//! Performs the actions of the mirror's state machine.

use std::time::Duration;

use tasuki_core::{
    ids::Revision,
    mirror::state::{Action, Event, Mirror, Note, Outcome, PromoteError, Wake},
    registry::{Author, Command, Key, mirror::VolumeCommand},
};

use super::{
    super::{event_text, path_queue::PathRequest, wiring::listen_addresses},
    MirrorMsg, Phase, State,
};
use crate::{propose::propose, status::RegistryError, task};

impl State {
    pub(super) fn perform(&mut self, action: Action) {
        tracing::debug!(volume = %self.volume, ?action, "mirror");
        match action {
            Action::StoreEpoch(epoch) => {
                self.epoch = epoch;
                self.send_request(PathRequest::StoreEpoch(epoch));
            }
            Action::StoreStep { generation, by } => {
                self.send_request(PathRequest::StoreStep { generation, by })
            }
            Action::Connect { peer, epoch } => {
                if let (Some(path), Some(config)) = (self.volume_slot.path(), &self.config) {
                    let at = listen_addresses(&self.context.config(), &config.disk, &peer);
                    path.connect(&peer, &at, epoch);
                    self.dialled.insert(peer, (at, epoch));
                }
            }
            Action::Disconnect { peer } => {
                self.dialled.remove(&peer);
                if let Some(path) = self.volume_slot.path() {
                    path.disconnect(&peer);
                }
            }
            Action::SetPeer { peer, mode } => self.send_request(PathRequest::SetPeer { peer, mode }),
            Action::Propose { command, read } => self.propose(command, read),
            Action::StartResync { peer, full, save } => {
                self.send_request(PathRequest::StartResync { peer, full, save });
            }
            Action::PauseResync { peer, rest } => self.send_request(PathRequest::PauseResync { peer, rest }),
            Action::StopResync { peer } => self.send_request(PathRequest::StopResync { peer }),
            Action::Attach
                if self.offline_epoch.is_some()
                    || self.machine.as_ref().is_some_and(Mirror::withholds_device) =>
            {
                self.send_request(PathRequest::BecomePrimary(self.epoch))
            }
            Action::Attach => self.send_request(PathRequest::Attach(self.epoch)),
            Action::Detach => self.send_request(PathRequest::Detach),
            Action::GoDiskless { through } => self.send_request(PathRequest::GoDiskless { through }),
            Action::FailIo => {
                if let Some(path) = self.volume_slot.path() {
                    path.fail_io();
                }
                if self.offline_epoch.is_some() {
                    self.has_offline_failed = true;
                    return;
                }
                // Notify the users and demote: nothing else would close the volume once the ownership is
                // over.
                let mut inner = self.volume_slot.inner();
                inner.wanted = None;
                inner.end_use("the volume may no longer be used here");
                drop(inner);
                self.schedule_reconcile();
            }
            Action::Promoted(promoted) => self.on_promoted(promoted),
            Action::Demoted => self.send_request(PathRequest::BecomeSecondary),
            Action::Wake(wake) => self.set_timer(wake),
            Action::Tell(note) => {
                let (kind, text) = event_text::kind_and_message(&note);
                self.emit_event(kind, text);
                if matches!(note, Note::InStep(_)) {
                    self.verify_known_differences();
                }
            }
        }
    }

    /// Schedules reconciliation after the desired state changed while an event was handled.
    pub(super) fn schedule_reconcile(&self) {
        let _gone = self.me.cast(MirrorMsg::Wanted);
    }

    pub(super) fn send_request(&self, request: PathRequest) {
        if let Some(queue) = &self.path_queue {
            queue.give(request);
        }
    }

    pub(super) fn on_promoted(&mut self, on_promoted: Result<(), PromoteError>) {
        match on_promoted {
            Ok(()) => {
                if let Phase::Opening(epoch) = self.phase {
                    self.set_phase(Phase::Open(epoch));
                }
                self.reconcile();
            }
            Err(why) if self.offline_epoch.is_some() => self.on_offline_promotion_failed(&why.to_string()),
            Err(why) => {
                let mut inner = self.volume_slot.inner();
                inner.answer_promoting(|| Err(why.clone().into()));
                if self.phase == Phase::Closing {
                    return; // `Demoted` follows
                }
                inner.wanted = None;
                inner.end_use(&why.to_string());
                drop(inner);
                // An adopted device is in use, and its requests may be waiting for a decision.
                if let Some(path) = self.volume_slot.path().filter(|_| self.device.is_some()) {
                    path.fail_io();
                }
                self.set_phase(Phase::Closing);
                self.send_request(PathRequest::BecomeSecondary);
            }
        }
    }

    pub(super) fn propose(&self, command: VolumeCommand, read: Option<Revision>) {
        let (context, me, volume) = (self.context.clone(), self.me.clone(), self.volume.clone());
        let mut read = vec![(Key::Volume(volume.clone()), read.unwrap_or_default())];
        read.extend(self.machine.iter().flat_map(|machine| machine.group.required_reads(&volume, &command)));
        task::spawn(async move {
            let whole = Command::Volume { volume: volume.clone(), command: command.clone() };
            let author = Author::Server(context.me().clone());
            let outcome = match propose(&context, author, whole, None, read).await {
                Ok(accepted) => Outcome::Accepted(accepted.revision),
                Err(RegistryError::Refused(why)) => {
                    tracing::info!(%volume, %command, %why, "refused");
                    Outcome::Refused
                }
                Err(error) => {
                    tracing::warn!(%volume, %command, %error, "outcome unknown");
                    Outcome::Unclear
                }
            };
            let _gone = me.cast(MirrorMsg::Event(Event::Outcome { command, outcome }));
        });
    }

    pub(super) fn set_timer(&mut self, set_timer: Wake) {
        let timing = self.context.timing();
        let after = match set_timer {
            // Only peers that are up in the registry are awaited. One that does not answer within the failure
            // detection timeout is excluded.
            Wake::Meet => timing.detect.max(Duration::from_millis(500)),
            Wake::Again => timing.beat.max(Duration::from_millis(20)),
            Wake::Patience => timing.beat,
        };
        let me = self.me.clone();
        let task = task::spawn(async move {
            tokio::time::sleep(after).await;
            let _gone = me.cast(MirrorMsg::Event(Event::Woken(set_timer)));
        });
        if let Some(before) = self.timers.insert(set_timer, task) {
            before.abort();
        }
    }

    pub(super) fn emit_event(&self, kind: &str, text: String) {
        self.context.tell(kind, format!("volume/{}", self.volume), text);
    }
}
