//! A monitor's entry: its configuration, and its result on each server.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::{config::MonitorConfig, ids::ServerName, registry::Item, time::WallTime};

/// One monitor's configuration and results.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MonitorEntry {
    pub config: Item<MonitorConfig>,
    /// The last result on each server.
    #[serde(default)]
    pub reports: BTreeMap<ServerName, Item<MonitorReport>>,
    /// An operator has paused it. Needs level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspended: Option<Item<Suspension>>,
    /// The server on which an operator last simulated a failure, to test recovery. Needs level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<Item<ServerName>>,
}

impl MonitorEntry {
    /// A monitor without results.
    #[must_use]
    pub fn new(config: Item<MonitorConfig>) -> Self {
        Self { config, reports: BTreeMap::new(), suspended: None, failed: None }
    }
}

/// The pause of a monitor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspension {
    /// The end, by the leader's clock; `None` until an operator ends it.
    pub until: Option<WallTime>,
}

/// A monitor's last result on one server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MonitorReport {
    pub state: MonitorState,
    pub detail: String,
}

/// The state of a monitor, either on one server or combined over all servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MonitorState {
    /// The check passes.
    Normal,
    /// It fails on some servers.
    Caution,
    /// It fails.
    Error,
    /// The monitor is inactive or paused here.
    Unused,
    /// No result yet.
    Unknown,
}

impl MonitorState {
    /// Whether the monitor is active and has a result.
    #[must_use]
    pub fn looks(self) -> bool {
        !matches!(self, Self::Unused | Self::Unknown)
    }
}

impl fmt::Display for MonitorState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Normal => "Normal",
            Self::Caution => "Caution",
            Self::Error => "Error",
            Self::Unused => "Unused",
            Self::Unknown => "Unknown",
        })
    }
}
