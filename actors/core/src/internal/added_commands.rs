//! Where the registry's commands grow.
//!
//! [`Command`] is public and exhaustive, so it cannot gain a variant. A new command is an [`AddedCommand`], which
//! travels in a [`Command::Note`] with a reserved name. It needs a new feature level like any other command, because a
//! member with an older version would store it as an attribute.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{added_state::Entry, json::to_json};
pub use crate::incidents::draft::IncidentUpdate;
use crate::{
    ids::{Epoch, GroupName, ResourceName, ServerName},
    registry::{Command, Level, fencing::progress::FenceStep},
};

/// The name of the note whose value is an [`AddedCommand`] as JSON.
const ENVELOPE: &str = "@command";

/// The member whose shutdown ends the quorum.
pub(crate) const QUORUM_ENDS_WITH: Entry<ServerName> =
    Entry::with_encoding("tasuki-quorum-ends-with", Level::QUORUM_SHUTDOWN, ServerName::to_string, |name| {
        Some(name.into())
    });

/// A change to the registry that [`Command`] has no variant for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum AddedCommand {
    /// A step in the fencing of `server`, or in the power-on after it (R59).
    Fence { server: ServerName, step: FenceStep },
    /// The leader records whose shutdown ends the quorum, or that the quorum is safe again (R56).
    SetQuorumEndsWith { member: Option<ServerName> },
    /// The leader commits its draft of the incidents and alerts.
    CommitIncidents { update: Box<IncidentUpdate> },
    /// An operator stops a non-critical member. `force` allows dependent groups to stop too.
    StopMember { group: GroupName, member: ResourceName, force: bool },
    /// An operator lets such a member run again.
    StartMember { group: GroupName, member: ResourceName },
    /// A group's owner has stopped the virtual IPs that a push has taken from the group (R44).
    GiveUpAddresses { group: GroupName, epoch: Epoch, addresses: Vec<IpAddr> },
}

impl AddedCommand {
    /// The added command that `command` carries. `None` also if only a newer version can read it.
    #[must_use]
    pub fn of(command: &Command) -> Option<Self> {
        let Command::Note { name, server: None, value, .. } = command else { return None };
        if name == QUORUM_ENDS_WITH.name() {
            return Some(Self::SetQuorumEndsWith { member: value.as_deref().map(ServerName::from) });
        }
        let enveloped = serde_json::from_str(value.as_ref().filter(|_| name == ENVELOPE)?).ok();
        // A member at level 30 would store the envelope of that command as an attribute.
        enveloped.filter(|added| !matches!(added, Self::SetQuorumEndsWith { .. }))
    }

    pub(crate) fn level(&self) -> Level {
        match self {
            Self::Fence { .. } => Level::POLICIES,
            Self::SetQuorumEndsWith { .. } => Level::QUORUM_SHUTDOWN,
            Self::CommitIncidents { .. } => Level::COMMITTED_INCIDENTS,
            Self::StopMember { .. } | Self::StartMember { .. } => Level::POLICIES,
            Self::GiveUpAddresses { .. } => Level::ADDRESS_HANDOVER,
        }
    }

    /// The feature level that a [`Command::Note`] needs for what it carries. `None` for an ordinary attribute.
    pub(crate) fn level_of(command: &Command) -> Option<Level> {
        let Command::Note { name, .. } = command else { return None };
        match Self::of(command) {
            Some(added) => Some(added.level()),
            None if name == QUORUM_ENDS_WITH.name() => Some(Level::QUORUM_SHUTDOWN),
            None => (name == ENVELOPE).then_some(Level::UNKNOWN),
        }
    }
}

impl From<AddedCommand> for Command {
    fn from(added: AddedCommand) -> Self {
        match added {
            // Members at level 30 know this command only as the attribute that it sets.
            AddedCommand::SetQuorumEndsWith { member } => QUORUM_ENDS_WITH.set(None, member.as_ref()),
            later => Self::Note {
                name: ENVELOPE.to_owned(),
                server: None,
                value: Some(to_json(&later)),
                until_reboot: false,
            },
        }
    }
}
