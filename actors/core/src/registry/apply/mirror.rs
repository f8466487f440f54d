//! Applies commands on mirrored volumes: which server has one open, and which replicas are good (R25).
//!
//! An accepted command always advances the volume's revision, even if it changes nothing. A delayed command
//! that was decided on the earlier state is then refused (R26).

use std::collections::BTreeSet;

use super::{Change, invariants};
use crate::{
    config::ClusterConfig,
    ids::{Epoch, Generation, GroupName, Revision, ServerName, VolumeName},
    mirror::{
        group::{GroupReplicas, backs_diskless_primary, offline_source, only_complete_server},
        mutant::{self, MirrorMutant},
        verification::bounded,
    },
    registry::{
        Key, Level, Refusal,
        mirror::{ForcedReplica, Verification, Volume, VolumeCommand, areas_of, configured_volume},
    },
};

impl Change<'_> {
    /// `read` lists the revisions that the command was decided on. Every command but an operator's must cite
    /// the volume's revision.
    pub(super) fn volume(
        &mut self,
        name: &VolumeName,
        command: &VolumeCommand,
        read: &[(Key, Revision)],
    ) -> Result<(), Refusal> {
        let key = Key::Volume(name.clone());
        let by_hand = matches!(command, VolumeCommand::Force { .. } | VolumeCommand::Forget);
        let names_it = read.iter().any(|(named, _)| *named == key);
        let lapsed = mutant::is_active(MirrorMutant::OlderFacts) || mutant::is_active(MirrorMutant::AnyEpoch);
        if !by_hand && !names_it && !lapsed {
            let now = self.state.revision_of(&key);
            return Err(Refusal::MovedOn { key, then: Revision(0), now });
        }
        let volume = match command {
            VolumeCommand::Form { group, server, group_epoch, size, good } => {
                let group = &self.state.current_name(group).clone(); // mirror rules have the original name
                self.check_owner(group, server, *group_epoch)?;
                self.form_volume(name, group, *size, good)?
            }
            VolumeCommand::Open { server, group_epoch, epoch, without } => {
                self.open_volume(name, server, *group_epoch, *epoch, without)?
            }
            VolumeCommand::Outdate { server, epoch, copies } => {
                let given_up = self.volume_given_up_by(name, server, *epoch, copies);
                let mut volume = given_up.map_or_else(|| self.volume_opened_by(name, server, *epoch), Ok)?;
                mark_outdated(name, &mut volume, copies)?;
                volume
            }
            VolumeCommand::UpToDate { server, epoch, copy } => {
                self.mark_up_to_date(name, server, *epoch, copy)?
            }
            VolumeCommand::Resize { server, epoch, size } => {
                let mut volume = self.volume_opened_by(name, server, *epoch)?;
                volume.size = volume.size.max(*size);
                volume
            }
            VolumeCommand::Verified { server, epoch, different, complete } => {
                let mut volume = self.volume_opened_by(name, server, *epoch)?;
                let (at, kept) = if *complete {
                    (Some(self.at), &[][..])
                } else {
                    (volume.verified_at(), volume.differences())
                };
                let different = bounded(&[kept, different.as_slice()].concat());
                volume.verified = Some(Verification { at, different });
                volume
            }
            VolumeCommand::Close { server, epoch } => {
                let mut volume = self.volume_opened_by(name, server, *epoch)?;
                volume.owner = None;
                volume
            }
            VolumeCommand::Force { server } => self.force_volume(name, server)?,
            VolumeCommand::Forget => {
                self.check_not_open(name, &self.existing_volume(name)?)?;
                self.forget_volume(name);
                return Ok(());
            }
        };
        let required = GroupReplicas::around(self.state, name).required_reads(name, command);
        if let Some((key, now)) = required.into_iter().find(|required| !read.contains(required)) {
            return Err(Refusal::MovedOn { key, then: Revision(0), now });
        }
        let group = volume.group.clone();
        self.set_volume(name, volume);
        self.finish_replica_move(&group);
        self.reconcile_volumes();
        Ok(())
    }

    fn existing_volume(&self, name: &VolumeName) -> Result<Volume, Refusal> {
        let known = self.state.volumes.get(name).map(|item| item.value.clone());
        known.ok_or_else(|| Refusal::NoSuchVolume(name.clone()))
    }

    /// The volume, if this server has it open under this epoch (R25).
    fn volume_opened_by(
        &self,
        name: &VolumeName,
        server: &ServerName,
        epoch: Epoch,
    ) -> Result<Volume, Refusal> {
        let volume = self.existing_volume(name)?;
        let is_theirs = volume.epoch == epoch && volume.owner.as_ref() == Some(server);
        if !is_theirs && !mutant::is_active(MirrorMutant::AnyEpoch) {
            let (volume, current) = (name.clone(), volume.epoch);
            return Err(Refusal::OtherVolumeEpoch { volume, named: epoch, current });
        }
        Ok(volume)
    }

    /// The volume, if its group has no owner, and its only complete server outdates no replica but its own (R51).
    fn volume_given_up_by(
        &self,
        name: &VolumeName,
        server: &ServerName,
        epoch: Epoch,
        copies: &BTreeSet<ServerName>,
    ) -> Option<Volume> {
        let volume = &self.state.volumes.get(name)?.value;
        let is_given_up = self.state.groups.get(&volume.group)?.ownership.value.owner.is_none()
            && volume.epoch == epoch
            && copies.iter().eq([server])
            && only_complete_server(self.state, name).as_ref() == Some(server);
        is_given_up.then(|| volume.clone())
    }

    /// The servers that are configured to hold a replica.
    fn replica_servers(&self, name: &VolumeName) -> BTreeSet<ServerName> {
        let groups = self.state.groups.iter();
        let configs = groups.filter_map(|(group, entry)| Some((group, &entry.config.as_ref()?.value)));
        configured_volume(configs, name).map(|(_, servers)| servers).unwrap_or_default()
    }

    fn form_volume(
        &self,
        name: &VolumeName,
        group: &GroupName,
        size: u64,
        good: &BTreeSet<ServerName>,
    ) -> Result<Volume, Refusal> {
        let copies = self.replica_servers(name);
        if copies.is_empty() {
            return Err(Refusal::NoSuchVolume(name.clone()));
        }
        if self.state.volumes.contains_key(name) {
            return Err(Refusal::VolumeKnown(name.clone()));
        }
        let good: BTreeSet<ServerName> = good.intersection(&copies).cloned().collect();
        if good.is_empty() {
            return Err(Refusal::LastGood(name.clone()));
        }
        Ok(Volume {
            group: group.clone(),
            size,
            epoch: self.state.retired_epoch,
            owner: None,
            opened_by: None,
            good,
            generation: Generation(1),
            compare: BTreeSet::new(),
            forced: None,
            verified: None,
        })
    }

    fn open_volume(
        &self,
        name: &VolumeName,
        server: &ServerName,
        group_epoch: Epoch,
        epoch: Epoch,
        away: &BTreeSet<ServerName>,
    ) -> Result<Volume, Refusal> {
        let mut volume = self.existing_volume(name)?;
        if offline_source(self.state, &volume) != Some((server, group_epoch)) {
            self.check_owner(&volume.group, server, group_epoch)?;
        }
        if epoch != volume.epoch.next() {
            let (volume, current) = (name.clone(), volume.epoch);
            return Err(Refusal::OtherVolumeEpoch { volume, named: epoch, current });
        }
        if !volume.good.contains(server) && !mutant::is_active(MirrorMutant::AnyCopy) {
            return Err(Refusal::NotGood { volume: name.clone(), server: server.clone() });
        }
        if mutant::is_active(MirrorMutant::AnyCopy) {
            volume.good.insert(server.clone());
        }
        let gone = away | &self.distrust_unrecorded_replicas(name, &mut volume, server);
        (volume.epoch, volume.owner, volume.opened_by) = (epoch, Some(server.clone()), Some(server.clone()));
        mark_outdated(name, &mut volume, &gone)?;
        Ok(volume)
    }

    /// Demands a full comparison of the replicas whose differences from `server` only the last primary has recorded.
    /// Returns those that must also be outdated.
    ///
    /// From level 37 on, each replica has its own records (R62), and the handshake notices an older mirror process that
    /// keeps none. It can notice that only while the last primary is still in the set.
    fn distrust_unrecorded_replicas(
        &self,
        name: &VolumeName,
        volume: &mut Volume,
        server: &ServerName,
    ) -> BTreeSet<ServerName> {
        let (level, replicas) = (self.state.level(), self.replica_servers(name));
        let has_left = volume
            .opened_by
            .as_ref()
            .is_some_and(|last| level >= Level::REPLICAS && !replicas.contains(last));
        let mut outdated = BTreeSet::new();
        if level >= Level::THREE_REPLICAS && !has_left {
            return outdated;
        }
        if let Some(crashed) = volume.owner.as_ref().filter(|owner| *owner != server)
            && !mutant::is_active(MirrorMutant::NotCompared)
        {
            // A third replica may differ from this one in the writes that were in flight.
            outdated.extend(volume.good.iter().filter(|it| *it != crashed && *it != server).cloned());
        }
        if volume.opened_by.as_ref().is_some_and(|last| last != server) && (replicas.len() > 2 || has_left) {
            volume.compare.extend(replicas.difference(&volume.good).filter(|it| *it != server).cloned());
        }
        volume.compare.extend(outdated.iter().cloned());
        outdated
    }

    /// Marks a replica as good: the target of a resync from a good replica, or the owner's own recovered
    /// disk.
    fn mark_up_to_date(
        &self,
        name: &VolumeName,
        server: &ServerName,
        epoch: Epoch,
        copy: &ServerName,
    ) -> Result<Volume, Refusal> {
        let mut volume = self.volume_opened_by(name, server, epoch)?;
        if copy != server && !volume.good.contains(server) {
            return Err(Refusal::NotGood { volume: name.clone(), server: server.clone() });
        }
        if !self.replica_servers(name).contains(copy) {
            return Err(Refusal::NotAllowed { group: volume.group, server: copy.clone() });
        }
        volume.good.insert(copy.clone());
        volume.compare.remove(copy);
        Ok(volume)
    }

    /// Only for a volume that is not open.
    fn force_volume(&self, name: &VolumeName, server: &ServerName) -> Result<Volume, Refusal> {
        let mut volume = self.existing_volume(name)?;
        self.check_not_open(name, &volume)?;
        // The target of an offline resync may be half copied.
        if let Some(source) =
            volume.owner.as_ref().filter(|source| *source != server && self.state.is_open(&volume))
        {
            return Err(Refusal::VolumeOpen { volume: name.clone(), server: source.clone() });
        }
        let copies = self.replica_servers(name);
        if !copies.contains(server) {
            return Err(Refusal::NotAllowed { group: volume.group, server: server.clone() });
        }
        volume.generation = volume.generation.next();
        volume.forced = Some(ForcedReplica {
            server: server.clone(),
            instead_of: volume.good.clone(),
            generation: volume.generation,
            at: self.at,
        });
        volume.good = BTreeSet::from([server.clone()]);
        volume.owner = None;
        if copies.len() > 2 {
            volume.compare.extend(copies.into_iter().filter(|copy| copy != server));
        }
        Ok(volume)
    }

    fn check_not_open(&self, name: &VolumeName, volume: &Volume) -> Result<(), Refusal> {
        match &volume.owner {
            Some(server) if self.state.is_open_on_owner(volume) => {
                Err(Refusal::VolumeOpen { volume: name.clone(), server: server.clone() })
            }
            _ => Ok(()),
        }
    }

    /// A configuration may not remove all good replicas of a volume that it keeps.
    pub(super) fn check_keeps_good_replicas(&self, config: &ClusterConfig) -> Result<(), Refusal> {
        for (name, item) in &self.state.volumes {
            if let Some((_, servers)) = configured_volume(config.groups.iter(), name)
                && servers.is_disjoint(&item.value.good)
            {
                return Err(Refusal::LastGood(name.clone()));
            }
        }
        Ok(())
    }

    /// Nor may it replace the areas through which a diskless primary serves: there is no source to resync new ones from.
    pub(super) fn check_keeps_needed_areas(&self, config: &ClusterConfig) -> Result<(), Refusal> {
        for (name, item) in self.state.volumes.iter().filter(|_| self.state.level() >= Level::OFFLINE_REBUILD)
        {
            let volume = &item.value;
            let before = self.state.groups.get(&volume.group).and_then(|entry| entry.config.as_ref());
            let (Some(before), Some(after), Some(primary)) =
                (before, config.groups.get(&volume.group), &volume.owner)
            else {
                continue;
            };
            let is_replaced = |server: &ServerName| {
                backs_diskless_primary(self.state, volume, server)
                    && areas_of(&before.value, name, server)
                        .zip(areas_of(after, name, server))
                        .is_some_and(|(old, new)| old != new)
            };
            if after.servers.iter().any(is_replaced) {
                return Err(Refusal::VolumeOpen { volume: name.clone(), server: primary.clone() });
            }
        }
        Ok(())
    }

    /// Updates volumes that were removed from the configuration or moved to other servers. An open volume is
    /// kept until it is closed.
    pub(super) fn reconcile_volumes(&mut self) {
        let names: Vec<VolumeName> = self.state.volumes.keys().cloned().collect();
        for name in names {
            let Ok(mut volume) = self.existing_volume(&name) else { continue };
            let is_open = self.state.is_open_on_owner(&volume);
            // Resource names are unique, so the other groups are searched only if it has left its own.
            let groups = self.state.groups.get_key_value(&volume.group).into_iter().chain(&self.state.groups);
            let configs = groups.filter_map(|(group, entry)| Some((group, &entry.config.as_ref()?.value)));
            let Some((group, servers)) = configured_volume(configs, &name) else {
                if !is_open {
                    self.forget_volume(&name);
                }
                continue;
            };
            let group = group.clone();
            if !is_open {
                volume.group = group;
            }
            let owner = volume.owner.clone().filter(|_| is_open);
            let keep = |copy: &&ServerName| servers.contains(*copy) || owner.as_ref() == Some(*copy);
            let good: BTreeSet<ServerName> = volume.good.iter().filter(keep).cloned().collect();
            if good != volume.good && !good.is_empty() {
                volume.generation = volume.generation.next();
                // No dirty map is kept for a removed replica.
                volume.compare.extend(volume.good.difference(&good).cloned().collect::<Vec<_>>());
                volume.good = good;
            }
            if self.state.volumes.get(&name).is_some_and(|known| known.value != volume) {
                self.set_volume(&name, volume);
            }
        }
    }

    /// Retires its epochs, so that an old owner's epoch stays lower than any new one (R35).
    fn forget_volume(&mut self, name: &VolumeName) {
        if let Some(item) = self.state.volumes.remove(name) {
            self.state.retired_epoch = self.state.retired_epoch.max(item.value.epoch);
            self.touch(Key::Volume(name.clone()));
        }
    }

    pub(super) fn set_volume(&mut self, name: &VolumeName, volume: Volume) {
        if let Some(before) = self.state.volumes.get(name) {
            invariants::check_volume(&before.value, &volume);
        }
        let item = self.updated_item(volume, Key::Volume(name.clone()), |state| state.volumes.get(name));
        self.state.volumes.insert(name.clone(), item);
    }
}

/// Marks replicas as outdated, but never the last good one. Begins a new generation if that changes the set.
fn mark_outdated(
    name: &VolumeName,
    volume: &mut Volume,
    copies: &BTreeSet<ServerName>,
) -> Result<(), Refusal> {
    let left: BTreeSet<ServerName> = volume.good.difference(copies).cloned().collect();
    if left.is_empty() && !mutant::is_active(MirrorMutant::NoneGood) {
        return Err(Refusal::LastGood(name.clone()));
    }
    if left != volume.good {
        volume.good = left;
        volume.generation = volume.generation.next();
    }
    Ok(())
}
