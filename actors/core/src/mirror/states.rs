//! The states of a volume on one server: role, disk state and link state.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A server's role for a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// It may be written here.
    Primary,
    /// It receives the primary's writes.
    #[default]
    Secondary,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Primary => "Primary",
            Self::Secondary => "Secondary",
        })
    }
}

/// The state of one replica, with DRBD's names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskState {
    /// There is no disk here, or it was detached.
    #[default]
    Diskless,
    Failed,
    /// A mixture of old and new data: a resync into it has not finished.
    Inconsistent,
    /// Consistent as of some earlier time.
    Outdated,
    /// Consistent, but the registry is not available to say whether it is up to date.
    Consistent,
    /// Consistent, with every acknowledged write.
    UpToDate,
}

impl DiskState {
    /// Combines the state in a replica's management area with whether the registry lists it as good (`None`:
    /// the registry is not available).
    #[must_use]
    pub fn of(own: Self, good: Option<bool>) -> Self {
        match (own, good) {
            (Self::Diskless | Self::Failed | Self::Inconsistent, _) => own,
            (_, None) => Self::Consistent,
            (_, Some(true)) => Self::UpToDate,
            (_, Some(false)) => Self::Outdated,
        }
    }
}

impl fmt::Display for DiskState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Diskless => "Diskless",
            Self::Failed => "Failed",
            Self::Inconsistent => "Inconsistent",
            Self::Outdated => "Outdated",
            Self::Consistent => "Consistent",
            Self::UpToDate => "UpToDate",
        })
    }
}

/// The state of the link to one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkState {
    #[default]
    Disconnected,
    Handshaking,
    /// Writes go to both.
    Connected,
    /// Writes go to both, and what the peer lacks is copied to it.
    SyncSource,
    /// Missing extents are copied from the peer to this replica.
    SyncTarget,
    /// An operator has paused the resync.
    Paused,
    /// Split brain: disconnected until an operator decides whose data to discard.
    Diverged,
}

impl fmt::Display for LinkState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Disconnected => "Disconnected",
            Self::Handshaking => "Handshaking",
            Self::Connected => "Connected",
            Self::SyncSource => "SyncSource",
            Self::SyncTarget => "SyncTarget",
            Self::Paused => "Paused",
            Self::Diverged => "Diverged",
        })
    }
}

/// A replica's colour, as in CLUSTERPRO's Mirror Disk Helper.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Colour {
    /// In sync.
    Green,
    /// Resyncing.
    Yellow,
    /// Outdated, failed, or without an in-sync peer.
    Red,
    /// Unknown: the server is down, or the volume does not exist yet.
    Grey,
}

impl fmt::Display for Colour {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Green => "green",
            Self::Yellow => "yellow",
            Self::Red => "red",
            Self::Grey => "grey",
        })
    }
}

impl Colour {
    #[must_use]
    pub fn of(disk: DiskState, link: LinkState) -> Self {
        match (disk, link) {
            (_, LinkState::SyncTarget | LinkState::Paused) => Self::Yellow,
            (DiskState::UpToDate, _) => Self::Green,
            (_, LinkState::Diverged) => Self::Red,
            (DiskState::Consistent | DiskState::Diskless, _) => Self::Grey,
            (DiskState::Failed | DiskState::Inconsistent | DiskState::Outdated, _) => Self::Red,
        }
    }
}
