//! Decides when a running group gives up a virtual IP that a push has taken from it, so that another group can start it.
//!
//! The registry [holds](crate::registry::waiting) such an address for its old group. Only that group's owner can prove
//! that the address is gone (R44). It names only addresses that it has had itself, and has stopped since. Any other
//! address stays held until the group is released.

use std::{collections::BTreeSet, net::IpAddr};

use super::added_commands::AddedCommand;
use crate::{
    config::GroupConfig,
    ids::{Epoch, GroupName, Revision, ServerName},
    registry::{Level, State},
};

/// The virtual IPs of one group on its owner, during one ownership.
#[derive(Clone, Debug, Default)]
pub struct FormerAddresses {
    current: BTreeSet<IpAddr>,
    former: BTreeSet<IpAddr>,
}

impl FormerAddresses {
    /// `effective` keeps the settings with which a resource was started, until that resource has stopped.
    pub fn follow(&mut self, effective: &GroupConfig, owner: &ServerName) {
        let current = effective.addresses_on(owner).map(|(_, address)| address).collect();
        self.former.append(&mut self.current);
        self.current = current;
        self.former.retain(|address| !self.current.contains(address));
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.former.is_empty()
    }

    /// The command that frees the former addresses, if the registry still holds any. `applied` is the revision of the
    /// group's configuration that the owner follows.
    #[must_use]
    pub fn to_give_up(
        &self,
        state: &State,
        group: &GroupName,
        epoch: Epoch,
        applied: Revision,
    ) -> Option<AddedCommand> {
        let held = state.held.get(group).filter(|_| state.level() >= Level::ADDRESS_HANDOVER)?;
        let addresses: Vec<IpAddr> = held.addresses.intersection(&self.former).copied().collect();
        let is_due = !addresses.is_empty() && state.groups.get(group)?.config.as_ref()?.modified == applied;
        is_due.then(|| AddedCommand::GiveUpAddresses { group: group.clone(), epoch, addresses })
    }
}
