//! A group's entry: its desired state, its ownership, and the start and stop history of its resources.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Failures, GroupReport};
use crate::{
    config::GroupConfig,
    ids::{Epoch, ResourceName, Revision, ServerName},
    reason::Reason,
    registry::{Item, Shared},
    time::WallTime,
};

/// One group's configuration and runtime state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupEntry {
    /// `None` if it was removed from the configuration while it was still running.
    pub config: Option<Shared<Item<GroupConfig>>>,
    pub target: Item<Target>,
    /// Its owner and epoch.
    pub ownership: Item<Ownership>,
    /// The state that its owner last reported.
    pub report: Option<Shared<Item<GroupReport>>>,
    /// Its failure counters.
    pub failures: Item<Failures>,
    /// The start and stop history of its resources.
    #[serde(default)]
    pub facts: Shared<BTreeMap<ResourceName, Item<Facts>>>,
}

impl GroupEntry {
    /// The last report, if it comes from the present owner.
    pub(crate) fn current_report(&self) -> Option<&Item<GroupReport>> {
        let ownership = &self.ownership.value;
        self.report
            .as_deref()
            .filter(|report| ownership.owner.is_some() && report.value.epoch == ownership.epoch)
    }
}

/// The start and stop history of one resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Facts {
    /// How often the resource has come online. Operators see this as `INCARNATION`.
    pub starts: u64,
    /// The revision at which it last came online.
    pub rose: Revision,
    /// The revision at which it last left ONLINE.
    pub left_online: Revision,
    /// The revision at which it last ceased to be ONLINE or INTERMEDIATE.
    pub fell: Revision,
    /// `left_online` and `fell` for each server on which the resource has been up. Its dependants on such a server need
    /// these revisions even if the resource now runs elsewhere.
    #[serde(default)]
    pub falls: BTreeMap<ServerName, Fall>,
    /// When the resource last came online. Operators see this as `LAST_RESTART`.
    pub last_restart: WallTime,
    /// Where the resource last came online. Operators see this as `LAST_SERVER`.
    pub last_server: Option<ServerName>,
    /// How long its last start took, in milliseconds.
    pub start_took: Option<u64>,
    /// How long its last stop took, in milliseconds.
    pub stop_took: Option<u64>,
}

/// When a resource last went down on one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fall {
    /// The revision at which it last left ONLINE.
    pub left_online: Revision,
    /// The revision at which it last ceased to be ONLINE or INTERMEDIATE.
    pub fell: Revision,
}

/// A group's desired state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    Online,
    Offline,
}

/// A group's owner and epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    /// Grows with each owner.
    pub epoch: Epoch,
    /// The only server that may run the group. It stays the owner until it commits `Released`, or until it is gone
    /// (R13).
    pub owner: Option<ServerName>,
    /// Why and when the owner got it.
    pub assigned: Option<GroupAssignment>,
    /// Set while the owner is asked to stop the group and release it.
    pub release: Option<Vacate>,
    /// Why the group has no owner, and where it should go next.
    pub vacated: Option<Vacate>,
    /// The previous owner.
    pub previous: Option<ServerName>,
    /// The owner may keep running the group without a lease (R44). Needs level 12.
    ///
    /// If the owner is declared dead, the flag stays set and no other server gets the group.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exempt: bool,
}

impl Ownership {
    /// The former owner of an exempt group that has no owner now. That server is down, but may still be running the
    /// group (R44).
    #[must_use]
    pub fn retained_on(&self) -> Option<&ServerName> {
        self.previous.as_ref().filter(|_| self.exempt && self.owner.is_none())
    }
}

/// Why and when a group was assigned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Assigned")]
pub struct GroupAssignment {
    pub reason: Reason,
    /// Tells the group's scripts whether this is an ordinary start or a failover.
    pub event: StartEvent,
    pub at: WallTime,
}

/// Why a group leaves, or left, its owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vacate {
    /// The destination, if one was chosen.
    pub to: Option<ServerName>,
    pub reason: Reason,
    /// Tells the group's scripts, at their next start, whether that is an ordinary start or a failover.
    pub event: StartEvent,
}

impl Vacate {
    /// Whether the group was stopped because a dependency stopped, and waits for that dependency. False if the group
    /// was sent to another server.
    #[must_use]
    pub fn waits_there(&self) -> bool {
        self.to.is_none() && matches!(self.reason, Reason::DependencyStopped { .. })
    }
}

/// The value of `CLP_EVENT` for programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StartEvent {
    /// Cluster start, group start, move, restart on the same server.
    Start,
    /// After a server's death or a failure.
    Failover,
}
