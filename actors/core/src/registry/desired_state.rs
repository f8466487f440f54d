//! The desired state that a restore takes from a backup. It includes no runtime state (R35).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{State, state::Target};
use crate::ids::{Epoch, GroupName, Revision};

/// The desired state besides the configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Wishes")]
pub struct DesiredState {
    /// The backup's revision.
    pub from: Revision,
    pub online: BTreeSet<GroupName>,
    pub offline: BTreeSet<GroupName>,
    /// The backup's highest epoch: none up to it is reused.
    pub epoch: Epoch,
}

impl State {
    /// The former name of [`Self::desired_state`].
    #[must_use]
    pub fn wishes(&self) -> DesiredState {
        self.desired_state()
    }

    /// The desired state of the configured groups.
    #[must_use]
    pub fn desired_state(&self) -> DesiredState {
        let wanted = |target| {
            let groups = self.groups.iter().filter(move |(_, group)| group.config.is_some());
            groups
                .filter(move |(_, group)| group.target.value == target)
                .map(|(name, _)| name.clone())
                .collect()
        };
        DesiredState {
            from: self.revision,
            online: wanted(Target::Online),
            offline: wanted(Target::Offline),
            epoch: self.highest_epoch(),
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::DesiredState as Wishes;
