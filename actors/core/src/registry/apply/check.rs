//! Preconditions that are checked before anything is written.

use super::Change;
use crate::{
    config::{Exclusive, GroupConfig},
    ids::{Epoch, GroupName, Incarnation, ServerName},
    membership::fencing::is_withheld,
    mirror::mutant::{self, MirrorMutant},
    placement::pools::pool_of,
    planted::{self, Planted},
    registry::{
        Refusal,
        mirror::volumes_of,
        state::{GroupEntry, Presence, ServerMode},
    },
};

impl Change<'_> {
    pub(super) fn group(&self, group: &GroupName) -> Result<&GroupEntry, Refusal> {
        self.state.groups.get(group).ok_or_else(|| Refusal::NoSuchGroup(group.clone()))
    }

    pub(super) fn presence(&self, server: &ServerName) -> Result<&Presence, Refusal> {
        let entry = self.state.servers.get(server);
        let entry = entry.ok_or_else(|| Refusal::NoSuchServer(server.clone()))?;
        entry.presence.as_ref().map(|p| &p.value).ok_or_else(|| Refusal::NotJoined(server.clone()))
    }

    /// R5: "gone" and "stopped" are refused for any but the current incarnation.
    pub(super) fn check_incarnation(&self, server: &ServerName, named: Incarnation) -> Result<(), Refusal> {
        let presence = self.presence(server)?;
        if presence.incarnation != named {
            let current = presence.incarnation;
            return Err(Refusal::OtherIncarnation { server: server.clone(), named, current });
        }
        if !presence.up {
            return Err(Refusal::ServerDown(server.clone()));
        }
        Ok(())
    }

    /// Like [`Self::check_incarnation`], but also accepts an awaited one.
    pub(super) fn check_not_ended(&self, server: &ServerName, named: Incarnation) -> Result<(), Refusal> {
        match self.check_incarnation(server, named) {
            Err(Refusal::ServerDown(_)) if self.state.is_awaited(server) => Ok(()),
            checked => checked,
        }
    }

    /// Whether a server could be given a group now: it is listed for it, up, not leaving, in one of its
    /// pools, and has no conflicting exclusive group. Only placement checks dependencies.
    pub(super) fn check_may_run(&self, group: &GroupName, server: &ServerName) -> Result<(), Refusal> {
        let not_allowed = || Refusal::NotAllowed { group: group.clone(), server: server.clone() };
        let config = &self.group(group)?.config.as_ref().ok_or_else(not_allowed)?.value;
        if !self.state.servers.contains_key(server) {
            return Err(Refusal::NoSuchServer(server.clone()));
        }
        if !config.servers.contains(server) {
            return Err(not_allowed());
        }
        let presence = self.presence(server)?;
        if !presence.up || presence.mode != ServerMode::Active {
            return Err(Refusal::ServerDown(server.clone()));
        }
        if self.state.standby(server).is_some() {
            return Err(Refusal::OnStandby(server.clone()));
        }
        // R12: not while it is fenced; it may be unable to reach its storage.
        if is_withheld(self.state, server) {
            return Err(Refusal::StillFenced(server.clone()));
        }
        if self.state.has_leftover(server, group) {
            return Err(Refusal::Leftover { group: group.clone(), server: server.clone() });
        }
        self.check_enabled(group)?;
        if !config.pools.is_empty() && !config.pools.contains(&pool_of(self.state, server)) {
            return Err(Refusal::NotInPool { group: group.clone(), server: server.clone() });
        }
        // Only where every mirrored volume has a good replica.
        let bad = volumes_of(config).find(|volume| {
            self.state.volumes.get(volume).is_some_and(|facts| !facts.value.good.contains(server))
        });
        if let Some(volume) = bad.filter(|_| !mutant::is_active(MirrorMutant::AnyCopy)) {
            return Err(Refusal::NotGood { volume, server: server.clone() });
        }
        match self.conflicting_group(group, config, server) {
            Some(other) => {
                Err(Refusal::Exclusive { group: group.clone(), server: server.clone(), other: other.clone() })
            }
            None => Ok(()),
        }
    }

    /// Whether the resources that a group promotes run on a server, and may be promoted there. Otherwise a
    /// move would only interrupt the service.
    pub(super) fn check_promotable(&self, group: &GroupName, server: &ServerName) -> Result<(), Refusal> {
        let config = self.group(group)?.config.as_ref().map(|config| &config.value);
        let mut promoted = config
            .into_iter()
            .flat_map(|config| config.resources.values())
            .filter_map(|one| one.kind.promotes());
        let fit = |of: &str| {
            let score = self.state.promotion_score(of, server);
            score.is_some_and(|score| score >= 0) && self.state.roles(of).0.contains(server)
        };
        match promoted.find(|of| !fit(of)) {
            Some(of) => {
                Err(Refusal::NotFit { group: group.clone(), server: server.clone(), resource: of.into() })
            }
            None => Ok(()),
        }
    }

    /// The group on a server that conflicts with this one: both are exclusive, and one of them completely.
    fn conflicting_group(
        &self,
        group: &GroupName,
        config: &GroupConfig,
        server: &ServerName,
    ) -> Option<&GroupName> {
        if config.exclusive == Exclusive::No {
            return None;
        }
        let of = |entry: &GroupEntry| entry.config.as_ref().map_or(Exclusive::No, |c| c.value.exclusive);
        let clashes = |entry: &GroupEntry| match of(entry) {
            Exclusive::No => false,
            Exclusive::Normal => config.exclusive == Exclusive::Complete,
            Exclusive::Complete => true,
        };
        let mut there = self.state.groups.iter();
        let found = there.find(|(name, entry)| {
            *name != group && entry.ownership.value.owner.as_ref() == Some(server) && clashes(entry)
        });
        found.map(|(name, _)| name)
    }

    /// Refuses a disabled group.
    pub(super) fn check_enabled(&self, group: &GroupName) -> Result<(), Refusal> {
        let config = self.group(group)?.config.as_ref();
        if config.is_some_and(|config| !config.value.enabled) {
            return Err(Refusal::Disabled(group.clone()));
        }
        Ok(())
    }

    pub(super) fn owner_at(&self, group: &GroupName, epoch: Epoch) -> Result<ServerName, Refusal> {
        let ownership = &self.group(group)?.ownership.value;
        if ownership.epoch != epoch && !planted::is(Planted::NoEpoch) {
            let current = ownership.epoch;
            return Err(Refusal::OtherEpoch { group: group.clone(), named: epoch, current });
        }
        ownership.owner.clone().ok_or_else(|| Refusal::NotRunning(group.clone()))
    }

    pub(super) fn check_owner(
        &self,
        group: &GroupName,
        server: &ServerName,
        epoch: Epoch,
    ) -> Result<(), Refusal> {
        if self.owner_at(group, epoch)? == *server {
            Ok(())
        } else {
            Err(Refusal::NotOwner { group: group.clone(), server: server.clone() })
        }
    }
}
