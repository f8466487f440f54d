//! The record of a drill that has begun.

use std::{collections::BTreeMap, fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use super::failures::Failures;
use crate::{
    ids::{Epoch, GroupName, ResourceName, Revision, ServerName},
    registry::Author,
    time::WallTime,
};

/// The fault that a drill injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrillFault {
    /// A planned move.
    Move,
    /// The group's processes are killed.
    Service,
    /// The owner self-fences, and the node that its guard starts next waits before it rejoins.
    Kill,
    /// The owner's node drops all traffic from and to the other members.
    Cut,
}

impl DrillFault {
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Move => "move",
            Self::Service => "service",
            Self::Kill => "kill",
            Self::Cut => "cut",
        }
    }

    /// Whether the other members see this fault as the loss of the owner.
    #[must_use]
    pub fn loses_server(self) -> bool {
        matches!(self, Self::Kill | Self::Cut)
    }
}

impl fmt::Display for DrillFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

impl FromStr for DrillFault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found =
            [Self::Move, Self::Kill, Self::Cut, Self::Service].into_iter().find(|one| one.word() == text);
        found.ok_or_else(|| format!("{text:?} is not a fault; use move, kill, cut or service"))
    }
}

/// A drill that has begun.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drill {
    /// The revision that began it.
    pub id: Revision,
    pub by: Author,
    pub group: GroupName,
    pub fault: DrillFault,
    /// The group's owner at the beginning.
    pub server: ServerName,
    /// How long the owner keeps the fault in effect, in milliseconds.
    pub lasts_ms: u64,
    /// When the record expires by itself, in case the command that runs the drill has died.
    pub until: WallTime,
    /// The state before the drill of the drilled group, and of every other group that the drill's plan names.
    pub groups: BTreeMap<GroupName, DrillBaseline>,
    /// The revision that allowed the fault to be injected. This is allowed only once, so a restarted node does not
    /// inject the fault again.
    pub injected: Option<Revision>,
    /// The resources whose processes a `service` fault kills, each with the time at which it came online.
    pub killed: BTreeMap<ResourceName, WallTime>,
    pub aborted: bool,
}

/// A group before the drill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillBaseline {
    pub server: ServerName,
    pub epoch: Epoch,
    pub failures: Failures,
}
