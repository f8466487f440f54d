//! What is being done to a server's fencing devices, by whom, and what is still owed (R59). Stored from level 33 on.
//!
//! Every use of a device is committed before it starts, as an *open operation*. It stays open until its server reports
//! the end, or until the leader has waited for longer than the operation can last.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{FenceName, Revision, ServerName},
    internal::added_state::Entry,
    registry::{Key, Level, State},
    time::{WallTime, millis},
};

/// One value for each server that has been fenced, or was to be. It outlasts that server's reboots.
pub(crate) const FENCE_PROGRESS: Entry<FenceProgress> = Entry::new("@fence-progress", Level::POLICIES);

/// The progress of one server's fencing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FenceProgress {
    /// The revision of the last request to fence the server. A step that names another one is refused.
    pub request: Revision,
    /// The leader requested the fencing, and no operator has repeated the request.
    pub is_automatic: bool,
    /// A device has, or may have, cut the server's I/O or one of its power supplies.
    pub has_cut: bool,
    /// The devices that have succeeded for the present request, also in a level that has then failed.
    pub switched_off: Vec<FenceName>,
    /// The server is back, so no further power-off begins.
    pub has_returned: bool,
    /// The server that tries the devices in the leader's place.
    pub delegate: Option<ServerName>,
    /// The open operations, by the revision at which each began.
    pub operations: BTreeMap<Revision, FenceOperation>,
    /// The devices that still have to power the server on, in the order in which they powered it off.
    pub to_power_on: Vec<FenceName>,
    /// How often all servers have failed to power it on.
    pub failed_power_ons: u32,
    /// A power-on has ended without an answer, so it may still reach its device.
    pub has_unanswered_power_on: bool,
    /// When it was last fenced by devices that reboot, unless an operator asked for that. Oldest first.
    pub fenced_at: Vec<WallTime>,
    /// It was not powered on after its last fencing, because it keeps being fenced.
    pub is_kept_off: bool,
}

impl FenceProgress {
    #[must_use]
    pub fn of(state: &State, server: &ServerName) -> Self {
        FENCE_PROGRESS.get(state, Some(server)).unwrap_or_default()
    }

    /// For the read set of a decision (R12).
    #[must_use]
    pub fn key() -> Key {
        FENCE_PROGRESS.key()
    }

    /// Whether an operation in this direction is open.
    #[must_use]
    pub fn is_switching(&self, power: Power) -> bool {
        self.operations.values().any(|operation| operation.power == power)
    }
}

/// The direction of an operation. A device that cuts I/O, or waits for a watchdog, only ever has `Off`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Power {
    Off,
    On,
}

/// One use of one device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceOperation {
    /// The server that runs the device's program.
    pub by: ServerName,
    pub device: FenceName,
    pub power: Power,
    /// The device's timeout, as that server applies it.
    #[serde(with = "millis")]
    pub timeout: Duration,
}

/// A change of a server's [`FenceProgress`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum FenceStep {
    /// Opens an operation. The revision of this change identifies it.
    Begin { request: Revision, operation: FenceOperation },
    /// Closes an operation, unless it is a power-on that has succeeded.
    End { operation: Revision, succeeded: bool },
    /// Closes a power-on that has succeeded.
    PoweredOn { operation: Revision, device: FenceName },
    /// No server could power the server on in this round.
    PowerOnFailed { request: Revision },
    /// The leader has failed, and asks another server to try.
    Delegate { request: Revision, to: ServerName },
    /// The delegate has failed too.
    Decline { by: ServerName },
    /// The server asks for its lease again.
    Returned { request: Revision },
    /// Ends the fencing of a server that has returned.
    Withdraw { request: Revision },
}

impl FenceStep {
    /// Whether the step stays out of the history, which has each attempt's result anyway.
    pub(crate) fn is_bookkeeping(&self) -> bool {
        matches!(self, Self::Begin { .. } | Self::End { .. } | Self::Decline { .. } | Self::Returned { .. })
    }
}
