//! A server's entry: its configuration, presence, fencing and standby.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use super::level::SupportedVersion;
use crate::{
    config::ServerConfig,
    ids::{BootId, Incarnation, RaftId, Revision},
    reason::Reason,
    registry::{Item, fencing::Fencing},
    time::WallTime,
};

/// One server's configuration and runtime state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerEntry {
    pub config: Item<ServerConfig>,
    /// `None` until it has joined.
    pub presence: Option<Item<Presence>>,
    /// Its last fencing.
    #[serde(default)]
    pub fencing: Option<Item<Fencing>>,
    /// Needs level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<Item<Standby>>,
}

/// A server on standby hands its groups over and gets no others. It keeps its vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standby {
    /// The end, by the leader's clock; `None` until an operator ends it.
    pub until: Option<WallTime>,
    /// Also stop the groups that can run nowhere else.
    pub force: bool,
}

/// The runtime state of a server that has joined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Presence {
    pub raft_id: RaftId,
    /// Its present incarnation; zero until it first started.
    pub incarnation: Incarnation,
    /// The revision at which the registry accepted that incarnation.
    pub started: Revision,
    /// The machine's boot id when that incarnation started.
    pub boot: Option<BootId>,
    /// Whether that incarnation may hold a lease.
    pub up: bool,
    /// Whether it is active or leaving.
    pub mode: ServerMode,
    /// Why it is not up.
    pub down_because: Option<Reason>,
    /// The timeout of the watchdog that this incarnation's guard has armed. A push that changes which disks the
    /// watchdog fences clears this field, until the server reports the watchdog again (R37).
    #[serde(default)]
    pub watchdog: Option<Duration>,
    /// The version and feature level that this incarnation announced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub speaks: Option<SupportedVersion>,
    /// The previous incarnation did not stop cleanly. Recorded from level 5 on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub after_loss: bool,
    /// The resources that it could not stop when a lease expired (R42). Needs level 11.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub leftovers: super::leftovers::Leftovers,
    /// The end of an announced pause, by the leader's clock. Needs level 12.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_until: Option<WallTime>,
    /// The revision that last revoked groups from this incarnation. Cleared when the server reports that it has resumed
    /// after its isolation. Needs level 12.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revoked: Option<Revision>,
}

impl Presence {
    /// Whether the server is down and has no lease, but may still return without a restart of its node, and resume the
    /// groups that have not been revoked (R45).
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        !self.up && self.revoked.is_some()
    }

    /// Whether this incarnation will never hold a lease again.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        !self.up && !self.is_awaited()
    }
}

/// Whether a server takes groups or is leaving the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServerMode {
    /// Takes groups.
    Active,
    /// Hands its groups over and then stops.
    Leaving(AfterStop),
}

/// What the machine does after its server has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AfterStop {
    /// The machine stays up.
    Nothing,
    /// Reboot the machine.
    Reboot,
    /// Power the machine off.
    PowerOff,
    /// Reset the machine. If only one server is to leave, rather than the whole cluster, it resets at once, without
    /// stopping anything first.
    Reset,
}
