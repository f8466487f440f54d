//! What one server publishes about its last rehearsal.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::{FenceName, MonitorName, ResourceName, ServerName};

/// The result of one rehearsal on one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rehearsal {
    /// What has passed is not listed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<Finding>,
    /// The user of each resource whose group has a disk, and for a disk the user that owns its root directory. Only the
    /// disk's owner can see who owns the data, so the servers compare their ids instead.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub accounts: BTreeMap<ResourceName, Account>,
    /// How full the file system of each disk is that Tasuki has mounted here, in percent.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub usage: BTreeMap<ResourceName, u8>,
    /// The user id that owned the root directory of each file system when it was last mounted here.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub owners: BTreeMap<ResourceName, u32>,
}

/// A user as one server knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    pub user: String,
    pub uid: u32,
    /// The id of the user's primary group.
    pub gid: u32,
}

/// One part of a rehearsal that has not passed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Finding {
    pub subject: Subject,
    pub part: Part,
    pub outcome: Outcome,
    /// What is missing, then `; ` and the remedy. It names neither the server nor the subject, and holds no secret.
    pub text: String,
    #[serde(default, skip_serializing_if = "Progress::is_complete")]
    pub progress: Progress,
}

impl Finding {
    #[must_use]
    pub fn failed(subject: Subject, part: Part, text: impl Into<String>) -> Self {
        Self { subject, part, outcome: Outcome::Failed, text: text.into(), progress: Progress::Complete }
    }

    /// For a check that has not run to its end.
    #[must_use]
    pub fn unknown(subject: Subject, part: Part, text: impl Into<String>) -> Self {
        Self { subject, part, outcome: Outcome::Unknown, text: text.into(), progress: Progress::Incomplete }
    }
}

/// Whether the check behind a finding has run to its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Progress {
    /// Its outcome may still be unknown, also on a healthy server: a missing file may be created by an earlier resource.
    #[default]
    Complete,
    /// It timed out or was left out, so it disproves no earlier failure.
    Incomplete,
    /// It has been incomplete for minutes, which is a warning.
    Overdue,
}

impl Progress {
    #[must_use]
    pub fn is_complete(&self) -> bool {
        *self == Self::Complete
    }
}

/// What a finding is about, which decides the groups that it concerns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// Every start on this server.
    Server,
    Resource(ResourceName),
    Monitor(MonitorName),
    /// A fencing device, as this server would use it against `target`.
    Fence {
        device: FenceName,
        target: ServerName,
    },
    /// A receiver of notifications.
    Receiver(String),
}

/// The kind of thing that was rehearsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    /// A program, unit or agent, or its user.
    Program,
    /// A directory, interface, mount point or kernel feature.
    Server,
    Disk,
    Database,
    Fencing,
    Receiver,
    /// A resource's `ready` command.
    Site,
    /// A real start has failed.
    Start,
    /// Nothing: the rehearsal was left out, or is outstanding.
    Pending,
    /// A part of a later version.
    #[serde(other)]
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The real thing would probably fail too.
    Failed,
    /// The rehearsal could not run, or could not tell. That counts against no server.
    Unknown,
}
