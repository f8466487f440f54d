//! Promotion: registers the volume, commits and stores a new epoch, and decides when the device may come up.

use std::collections::BTreeSet;

use super::{Action, Mirror, OwnDisk, Peer, PeerMode, PromoteError, Wake, closing::CloseProgress};
use crate::{
    ids::{Epoch, ServerName},
    mirror::{
        DiskState,
        mutant::{self, MirrorMutant},
    },
    registry::mirror::{Volume, VolumeCommand},
};

/// One term as primary, from `Promote` until the volume is closed.
#[derive(Clone, Debug)]
pub(super) struct Tenure {
    pub group_epoch: Epoch,
    /// The local registry has shown this ownership.
    pub owned: bool,
    /// The epoch of the volume that was proposed last.
    pub wants: Option<Epoch>,
    /// The epoch under which it is open.
    pub epoch: Option<Epoch>,
    pub stored: EpochStorage,
    /// The timeout for peers to connect has expired.
    pub waited: bool,
    pub device: Device,
    /// An earlier node's device is in use, although `device` does not say so yet (R46).
    pub inherits_device: bool,
    /// The data path is the primary without a device, until `min_replicas` replicas are in sync (R63).
    pub withholds_device: bool,
    /// `Promoted` was emitted.
    pub promoted: bool,
    /// I/O is failing, and only closing remains.
    pub failing: bool,
    pub ends: Option<CloseProgress>,
}

/// Whether the epoch is stored durably.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EpochStorage {
    No,
    Asked,
    Yes,
}

/// The progress of `Attach` and `Detach`. With `withholds_device`, they only change the role of the data path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Device {
    None,
    Asked,
    There,
    Leaving,
}

impl Tenure {
    pub fn of(group_epoch: Epoch) -> Self {
        Self {
            group_epoch,
            owned: false,
            wants: None,
            epoch: None,
            stored: EpochStorage::No,
            waited: false,
            device: Device::None,
            inherits_device: false,
            withholds_device: false,
            promoted: false,
            failing: false,
            ends: None,
        }
    }

    /// Begins closing. The first reason is kept.
    pub fn end(&mut self, why: PromoteError) {
        self.ends.get_or_insert_with(CloseProgress::default).why.get_or_insert(why);
    }
}

impl Mirror {
    pub(super) fn promote(&mut self, group_epoch: Epoch, actions: &mut Vec<Action>) {
        let Some(tenure) = &self.tenure else {
            (self.disk, self.storing) = (OwnDisk::Works, None);
            self.tenure = Some(Tenure::of(group_epoch));
            return;
        };
        if tenure.ends.is_some() || tenure.failing {
            actions.push(Action::Promoted(Err(PromoteError::Stopped)));
        } else if tenure.group_epoch != group_epoch {
            actions.push(Action::Promoted(Err(PromoteError::NotOwner(self.rules.group.clone()))));
        } else if tenure.promoted {
            actions.push(Action::Promoted(Ok(())));
        }
    }

    /// Fails I/O if the group's ownership or the volume's epoch has passed to another server.
    pub(super) fn check_ownership(&mut self, actions: &mut Vec<Action>) {
        let Some(tenure) = &mut self.tenure else { return };
        let me = &self.rules.me;
        let owned = match &self.owner {
            Some((owner, epoch)) if owner == me && *epoch == tenure.group_epoch => {
                tenure.owned = true;
                true
            }
            // `Promote` may arrive before the local registry shows the ownership.
            Some((_, epoch)) => *epoch < tenure.group_epoch && !tenure.owned,
            None => !tenure.owned,
        };
        // R46: a dead node's `Open` may be committed after this one has resumed. This one goes on in that epoch.
        if let (true, Some((facts, _)), None) = (owned, &self.volume, &tenure.ends)
            && facts.owner.as_ref() == Some(me)
            && tenure.wants.is_none()
            && tenure.epoch.is_some_and(|epoch| epoch < facts.epoch)
        {
            (tenure.epoch, tenure.stored) = (Some(facts.epoch), EpochStorage::No);
        }
        let is_mine = |facts: &Volume| Some(facts.epoch) == tenure.epoch && facts.owner.as_ref() == Some(me);
        let open = tenure.epoch.is_none() || self.volume.as_ref().is_some_and(|(facts, _)| is_mine(facts));
        let closing = tenure.ends.as_ref().is_some_and(|ends| ends.closing);
        if tenure.failing || closing || owned && open {
            return;
        }
        tenure.failing = true;
        if tenure.device != Device::None || tenure.inherits_device {
            actions.push(Action::FailIo);
        }
        if !tenure.promoted {
            tenure.end(PromoteError::NotOwner(self.rules.group.clone()));
        }
    }

    /// Takes the next step until the epoch is committed and stored.
    pub(super) fn open(&mut self, actions: &mut Vec<Action>) {
        let Some(tenure) = &mut self.tenure else { return };
        if tenure.epoch.is_none()
            && let Some((facts, _)) = &self.volume
            && Some(facts.epoch) == tenure.wants
            && facts.owner.as_ref() == Some(&self.rules.me)
        {
            tenure.epoch = tenure.wants;
        }
        if tenure.ends.is_some() || tenure.failing {
            return;
        }
        if let Some(epoch) = tenure.epoch {
            if tenure.stored == EpochStorage::No {
                tenure.stored = EpochStorage::Asked;
                actions.push(Action::StoreEpoch(epoch));
            }
            return;
        }
        if !tenure.owned || self.pending.is_some() || self.storing.is_some() {
            return;
        }
        match self.next_open_command() {
            Ok(None) => self.store_generation(actions),
            Ok(Some(command)) => {
                if let (VolumeCommand::Open { epoch, .. }, Some(tenure)) = (&command, &mut self.tenure) {
                    tenure.wants = Some(*epoch);
                }
                self.propose(command, actions);
            }
            Err(why) => {
                if let Some(tenure) = &mut self.tenure {
                    tenure.end(why);
                }
            }
        }
    }

    /// The next command towards a new epoch; `None` if the local replica must first store its generation.
    fn next_open_command(&self) -> Result<Option<VolumeCommand>, PromoteError> {
        let name = || self.rules.volume.clone();
        let me = &self.rules.me;
        let Some(own) = &self.own else {
            return Err(PromoteError::NoDisk(name(), "it is not open".to_owned()));
        };
        if let OwnDisk::Failed { why } = &self.disk {
            return Err(PromoteError::NoDisk(name(), why.clone()));
        }
        if matches!(own.disk, DiskState::Failed | DiskState::Diskless) {
            return Err(PromoteError::NoDisk(name(), own.disk.to_string()));
        }
        let group_epoch = self.tenure.as_ref().map(|tenure| tenure.group_epoch).unwrap_or_default();
        let Some((facts, _)) = &self.volume else {
            let mut good = BTreeSet::from([me.clone()]);
            if self.rules.known_equal {
                good.extend(self.rules.peers.iter().cloned());
            }
            let (group, server) = (self.rules.group.clone(), me.clone());
            return Ok(Some(VolumeCommand::Form {
                group,
                server,
                group_epoch,
                size: own.geometry.size,
                good,
            }));
        };
        self.may_open(facts)?;
        if !self.has_latest_generation() {
            return Ok(None);
        }
        let may_go = |peer: &&ServerName| {
            *peer != me && !self.is_starting_on_changed_device() && self.has_enough_servers()
        };
        let away: BTreeSet<_> = self.away.intersection(&facts.good).filter(may_go).cloned().collect();
        let without = &away - &self.group.last_among(&away);
        Ok(Some(VolumeCommand::Open { server: me.clone(), group_epoch, epoch: facts.epoch.next(), without }))
    }

    /// Such a replica may be an incomplete copy, so it must meet every up-to-date peer before it serves (R50).
    pub(super) fn is_starting_on_changed_device(&self) -> bool {
        self.changed_devices.contains(&self.rules.me)
            && self.tenure.as_ref().is_some_and(|tenure| !tenure.promoted)
    }

    /// Whether the local replica may become primary.
    fn may_open(&self, facts: &Volume) -> Result<(), PromoteError> {
        let name = || self.rules.volume.clone();
        let (Some(own), me) = (&self.own, &self.rules.me) else { return Ok(()) };
        if !facts.good.contains(me) && !mutant::is_active(MirrorMutant::AnyCopy) {
            return Err(PromoteError::NotGood { volume: name(), good: facts.good.clone() });
        }
        if own.geometry.size < facts.size {
            return Err(PromoteError::OtherSize {
                volume: name(),
                found: own.geometry.size,
                size: facts.size,
            });
        }
        let forced = facts.forced.as_ref();
        if forced.is_some_and(|forced| forced.server == *me && forced.generation == facts.generation) {
            return Ok(()); // forced by an operator
        }
        if own.disk == DiskState::Inconsistent && !mutant::is_active(MirrorMutant::AnyCopy) {
            return Err(PromoteError::Inconsistent(name()));
        }
        // A good replica stores each generation before the next begins.
        let own = own.history.generation();
        if own.next() < facts.generation && !mutant::is_active(MirrorMutant::AnyCopy) {
            return Err(PromoteError::Older { volume: name(), own, known: facts.generation });
        }
        Ok(())
    }

    /// The epoch is durable, so older ones are refused here (R31). Connects to the peers.
    pub(super) fn on_epoch_stored(&mut self, actions: &mut Vec<Action>) {
        let Some(tenure) = self.tenure.as_mut().filter(|tenure| tenure.stored == EpochStorage::Asked) else {
            return;
        };
        tenure.stored = EpochStorage::Yes;
        let Some(epoch) = tenure.epoch else { return };
        if let Some(own) = &mut self.own {
            own.epoch = epoch;
        }
        self.inherited_peers.extend(std::mem::take(&mut self.peers).into_keys());
        if tenure.ends.is_some() {
            return;
        }
        self.sync_peers_with_config(actions);
        actions.push(Action::Wake(Wake::Meet));
    }

    /// Whether the epoch is stored, and the device is up or may come up.
    pub(super) fn is_serving(&self) -> bool {
        self.tenure.as_ref().is_some_and(|tenure| {
            let still_open = tenure.ends.is_none() || tenure.device != Device::None;
            tenure.stored == EpochStorage::Yes && !tenure.failing && still_open
        })
    }

    /// Brings the device up once every replica that may be good is in sync, or is committed as outdated
    /// (R28).
    pub(super) fn attach(&mut self, actions: &mut Vec<Action>) {
        let ready = self.pending.is_none() && self.has_latest_generation() && self.disk == OwnDisk::Works;
        let known: BTreeSet<&ServerName> = self.peers.keys().collect();
        let Some((facts, _)) = self.volume.as_ref().filter(|_| ready) else { return };
        let has_unknown_replicas =
            facts.good.iter().any(|server| *server != self.rules.me && !known.contains(server));
        let settled = |(name, peer): (&ServerName, &Peer)| {
            if self.may_be_good(name) && !self.is_left_good(name, peer) {
                peer.is_in_step() && peer.is_set(PeerMode::Required) && peer.generation >= self.generation()
            } else {
                peer.setting.is_none() && peer.mode.is_some_and(|mode| mode != PeerMode::Required)
            }
        };
        if has_unknown_replicas || !self.peers.iter().all(settled) {
            return;
        }
        let must_wait = self.awaits_replicas();
        let Some(tenure) = &mut self.tenure else { return };
        let has_waited = tenure.device == Device::There && tenure.withholds_device && !must_wait;
        if (tenure.device == Device::None || has_waited) && tenure.ends.is_none() {
            (tenure.device, tenure.withholds_device) = (Device::Asked, must_wait);
            actions.push(Action::Attach);
        }
    }

    pub(super) fn on_attached(&mut self, actions: &mut Vec<Action>) {
        let Some(tenure) = self.tenure.as_mut().filter(|tenure| tenure.device == Device::Asked) else {
            return;
        };
        (tenure.device, tenure.inherits_device) = (Device::There, false);
        if tenure.ends.is_none() && !tenure.withholds_device {
            tenure.promoted = true;
            actions.push(Action::Promoted(Ok(())));
        }
    }

    pub(super) fn on_attach_failed(&mut self, why: String) {
        let Some(tenure) = self.tenure.as_mut().filter(|tenure| tenure.device == Device::Asked) else {
            return;
        };
        tenure.device = Device::None;
        tenure.end(PromoteError::NoDevice(self.rules.volume.clone(), why));
    }
}
