//! Drift: resources that a server has found running where they should not, or outside its control.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::ids::{GroupName, ResourceName, Revision};

/// A change to a server's [`DriftReport`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DriftUpdate {
    pub probed: Revision,
    pub unprobed: BTreeSet<GroupName>,
    /// `None` removes a finding.
    pub changes: Vec<(GroupName, ResourceName, Option<Drift>)>,
}

/// What is wrong with one resource on one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Drift {
    /// It runs on a server that does not own it.
    Stray,
    /// Its check succeeds on a server that does not own it. This is no proof, because the check may be reaching the
    /// instance on the owner.
    PossibleStray,
    /// It runs on its owner, outside its cgroup.
    Unconfined,
    /// It has no process on its owner, and no check that could show whether it runs.
    NoProcess,
}

impl Drift {
    /// Whether it concerns a server other than the owner.
    #[must_use]
    pub fn is_stray(self) -> bool {
        matches!(self, Self::Stray | Self::PossibleStray)
    }

    #[must_use]
    pub fn code(self) -> &'static str {
        match self {
            Self::Stray => "TSK-1520",
            Self::PossibleStray => "TSK-1521",
            Self::Unconfined => "TSK-1522",
            Self::NoProcess => "TSK-1523",
        }
    }
}

/// One server's findings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DriftReport {
    /// The server has run all the probes that changes up to this revision called for, except for the groups in
    /// `unprobed`.
    pub probed: Revision,
    /// The groups that the server has not probed since they entered maintenance.
    pub unprobed: BTreeSet<GroupName>,
    pub found: BTreeMap<GroupName, BTreeMap<ResourceName, Drift>>,
}

impl DriftReport {
    #[must_use]
    pub fn of(&self, group: &GroupName, resource: &ResourceName) -> Option<Drift> {
        self.found.get(group)?.get(resource).copied()
    }

    pub fn all(&self) -> impl Iterator<Item = (&GroupName, &ResourceName, Drift)> {
        self.found.iter().flat_map(|(group, of)| of.iter().map(move |(name, drift)| (group, name, *drift)))
    }
}
