//! The configuration of an `exec` resource: its commands, limits and health check.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};

use crate::time::millis;

/// A program or a pair of scripts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecConfig {
    /// Command line to start it: program and arguments.
    pub start: Vec<String>,
    /// Command line to stop it. Without one, what runs gets SIGTERM, then SIGKILL.
    pub stop: Option<Vec<String>>,
    /// Synchronous: the start command must end with 0. Asynchronous: it keeps running and is
    /// watched.
    pub wait: bool,
    /// By default Tasuki's own user.
    pub user: Option<String>,
    pub directory: Option<PathBuf>,
    /// Additional environment variables.
    pub environment: BTreeMap<String, String>,
    /// A file on each server with more variables, for secrets. Needs feature level 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment_file: Option<PathBuf>,
    /// How long the start command may take.
    #[serde(with = "millis")]
    pub start_timeout: Duration,
    /// How long the stop command and the running processes may take to exit.
    #[serde(with = "millis")]
    pub stop_timeout: Duration,
    /// Asynchronous only: whether its exit is a failure. If a `pid` monitor watches it, that monitor's
    /// recovery applies instead.
    pub watch: bool,
    /// Its health check.
    #[serde(default)]
    pub check: Option<CheckConfig>,
    /// It only reads. If its group's `on_quorum_loss` is `read_only`, it keeps running without a lease, even
    /// while another server runs the group.
    #[serde(default)]
    pub read_only: bool,
    /// `start` only configures something, and leaves no process that Tasuki has to stop.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_configures: bool,
    /// Limits for the start command and its descendants. Needs feature level 5.
    #[serde(default, skip_serializing_if = "ProgramLimits::is_none")]
    pub limits: ProgramLimits,
    /// Runs on a server that returns after a failure while another server runs the resource. Needs feature
    /// level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recover: Option<Vec<String>>,
}

/// A program's resource limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgramLimits {
    /// Open files per process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_files: Option<u32>,
    /// Bytes of memory, all of its processes together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<u64>,
    /// Total CPU time, in percent of one CPU.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_percent: Option<u32>,
}

impl ProgramLimits {
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// Whether any limit applies to all processes together, which needs a cgroup.
    #[must_use]
    pub fn need_control_group(&self) -> bool {
        self.memory.is_some() || self.cpu_percent.is_some()
    }
}

/// A health check command. Exit codes: 0 online, 1 ended, 2 ended as planned, 3 unknown, 4 intermediate,
/// anything else failed. Its first line of output becomes the resource's STATE_DETAILS.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckConfig {
    /// Program and arguments.
    pub command: Vec<String>,
    /// CHECK_INTERVAL.
    #[serde(with = "millis")]
    pub interval: Duration,
    #[serde(with = "millis")]
    pub timeout: Duration,
}

impl ExecConfig {
    /// A synchronous program without a stop command, with everything else at its default.
    #[must_use]
    pub fn of(start: Vec<String>) -> Self {
        Self {
            start,
            stop: None,
            wait: true,
            user: None,
            directory: None,
            environment: BTreeMap::new(),
            environment_file: None,
            start_timeout: Duration::from_secs(1800),
            stop_timeout: Duration::from_secs(1800),
            watch: true,
            check: None,
            read_only: false,
            only_configures: false,
            limits: ProgramLimits::default(),
            recover: None,
        }
    }

    /// Adds its variables to a command's environment. The launcher reads the file that [`ENVIRONMENT_FILE`]
    /// names.
    pub fn tell(&self, environment: &mut BTreeMap<String, String>) {
        environment.extend(self.environment.clone());
        if let Some(file) = &self.environment_file {
            environment.insert(ENVIRONMENT_FILE.to_owned(), file.display().to_string());
        }
    }
}

/// Passes the path of the environment file to the launcher. The program does not see this variable.
pub const ENVIRONMENT_FILE: &str = "TASUKI_ENVIRONMENT_FILE";
