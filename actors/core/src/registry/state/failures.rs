//! Failures of resources, and the counters that drive escalation.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{MonitorName, ResourceName, ServerName},
    time::WallTime,
};

/// How many failures are kept in the history of one resource.
pub const FAILURES_LIMIT: usize = 20;

/// A failure that local retries did not fix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedResource {
    pub resource: ResourceName,
    pub kind: FailureKind,
    /// The monitor that detected it, whose recovery rules apply.
    #[serde(default)]
    pub monitor: Option<MonitorName>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    /// It did not start.
    Start,
    /// It exited unexpectedly.
    Ended,
    /// It did not stop.
    Stop,
    /// A health check failed.
    Found,
    /// It failed too often within its interval.
    TooOften,
    /// It did not start, and with this configuration it would not start on any server. Needs level 6.
    Misconfigured,
}

/// The failure counters that drive escalation, by resource and server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failures {
    pub counts: BTreeMap<ResourceName, BTreeMap<ServerName, FailureCount>>,
    /// The counters of monitors whose recovery target is in this group; restarts count as retries.
    #[serde(default)]
    pub monitors: BTreeMap<MonitorName, BTreeMap<ServerName, FailureCount>>,
    /// The last failures of each resource, oldest first. Operators see them as `FAILURE_HISTORY`.
    #[serde(default)]
    pub history: BTreeMap<ResourceName, VecDeque<FailureRecord>>,
    /// How many times in a row each resource has used up its retries on every server. The back-off grows with this
    /// count.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rounds: BTreeMap<ResourceName, u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureRecord {
    pub at: WallTime,
    pub server: ServerName,
    pub kind: FailureKind,
}

impl Failures {
    /// The counters of one resource on one server.
    #[must_use]
    pub fn of(&self, resource: &ResourceName, server: &ServerName) -> FailureCount {
        self.counts.get(resource).and_then(|by| by.get(server)).copied().unwrap_or_default()
    }

    /// The counters of one monitor on one server.
    #[must_use]
    pub fn of_monitor(&self, monitor: &MonitorName, server: &ServerName) -> FailureCount {
        self.monitors.get(monitor).and_then(|by| by.get(server)).copied().unwrap_or_default()
    }

    pub(crate) fn of_monitor_mut(&mut self, monitor: &MonitorName, server: &ServerName) -> &mut FailureCount {
        self.monitors.entry(monitor.clone()).or_default().entry(server.clone()).or_default()
    }

    pub(crate) fn of_mut(&mut self, resource: &ResourceName, server: &ServerName) -> &mut FailureCount {
        self.counts.entry(resource.clone()).or_default().entry(server.clone()).or_default()
    }
}

/// Counters of one resource on one server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureCount {
    /// Retries used.
    pub retries: u32,
    /// Failovers from this server.
    pub failovers: u32,
}
