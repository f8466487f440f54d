//! The steps of a forecast.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::{
    config::FinalAction,
    ids::{GroupName, NetworkName, PoolName, ResourceName, ServerName},
    reason::Reason,
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The time since the start of the forecast.
    pub after_ms: u64,
    pub what: StepKind,
    /// Present if the step is a placement decision.
    pub reason: Option<Reason>,
}

/// What happens in a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum StepKind {
    /// Hypothetical: a server loses power.
    Lost { server: ServerName },
    /// Hypothetical: a server starts.
    Joined { server: ServerName },
    /// Hypothetical: a server's link goes down.
    Cut { server: ServerName, network: NetworkName },
    /// Hypothetical: an operator's command.
    Asked { what: String },
    /// The server's lease has certainly expired: its groups may start elsewhere.
    Gone { server: ServerName },
    /// A group is assigned to a server.
    Assign { group: GroupName, server: ServerName },
    /// An owner is told to stop a group.
    Release {
        group: GroupName,
        server: ServerName,
        /// The destination, if already chosen.
        to: Option<ServerName>,
    },
    /// Placement sets a group's desired state to online.
    Want { group: GroupName },
    /// Servers change pools.
    Pools {
        /// The new pool of each server.
        members: BTreeMap<ServerName, PoolName>,
    },
    /// A resource is stopped.
    Stop {
        group: GroupName,
        resource: ResourceName,
        server: ServerName,
        /// The last measured duration.
        takes_ms: Option<u64>,
    },
    /// A resource is started.
    Start {
        group: GroupName,
        resource: ResourceName,
        server: ServerName,
        /// The last measured duration.
        takes_ms: Option<u64>,
    },
    /// A floating IP address fails because its link is down.
    Fails {
        group: GroupName,
        resource: ResourceName,
        server: ServerName,
        network: NetworkName,
        /// Whether it failed to start, rather than while running.
        start: bool,
    },
    /// A group has stopped and has no owner.
    Released { group: GroupName, server: ServerName },
    /// All resources of a group are running.
    Online { group: GroupName, server: ServerName },
    /// The last escalation step.
    Finally { group: GroupName, resource: ResourceName, action: FinalAction },
    /// A server has finished shutting down.
    Stopped { server: ServerName },
    /// Quorum is lost: every server self-fences when its lease expires.
    StandDown,
    /// Like `StandDown`, but some groups resume later or keep running (R43, R44).
    Isolate,
    /// The server's lease has certainly expired, and a group waits for its failover delay (R45).
    Delay { group: GroupName, server: ServerName, delay_ms: u64 },
    /// An announced pause postpones the takeover.
    Pause { server: ServerName, left_ms: u64 },
    /// A group is taken from a silent server for which other groups still wait.
    Revoke { group: GroupName, server: ServerName },
    /// A group stays down, and this server does not meet its requirements.
    RuleUnmet { group: GroupName, server: ServerName, unmet: String },
}

impl StepKind {
    #[must_use]
    pub fn group(&self) -> Option<&GroupName> {
        match self {
            Self::Assign { group, .. }
            | Self::Release { group, .. }
            | Self::Want { group }
            | Self::RuleUnmet { group, .. }
            | Self::Stop { group, .. }
            | Self::Start { group, .. }
            | Self::Fails { group, .. }
            | Self::Released { group, .. }
            | Self::Online { group, .. }
            | Self::Delay { group, .. }
            | Self::Revoke { group, .. }
            | Self::Finally { group, .. } => Some(group),
            _ => None,
        }
    }

    #[must_use]
    pub fn server(&self) -> Option<&ServerName> {
        match self {
            Self::Lost { server }
            | Self::Joined { server }
            | Self::Cut { server, .. }
            | Self::Gone { server }
            | Self::RuleUnmet { server, .. }
            | Self::Stopped { server }
            | Self::Assign { server, .. }
            | Self::Release { server, .. }
            | Self::Stop { server, .. }
            | Self::Start { server, .. }
            | Self::Fails { server, .. }
            | Self::Released { server, .. }
            | Self::Delay { server, .. }
            | Self::Pause { server, .. }
            | Self::Revoke { server, .. }
            | Self::Online { server, .. } => Some(server),
            _ => None,
        }
    }

    /// The step's name in machine-readable output.
    #[must_use]
    pub fn word(&self) -> &'static str {
        match self {
            Self::Lost { .. } => "lost",
            Self::Joined { .. } => "joined",
            Self::Cut { .. } => "cut",
            Self::Asked { .. } => "asked",
            Self::Gone { .. } => "gone",
            Self::Assign { .. } => "assign",
            Self::Release { .. } => "release",
            Self::Want { .. } => "want",
            Self::Pools { .. } => "pools",
            Self::Stop { .. } => "stop",
            Self::Start { .. } => "start",
            Self::Fails { .. } => "fails",
            Self::Released { .. } => "released",
            Self::Online { .. } => "online",
            Self::Finally { .. } => "finally",
            Self::Stopped { .. } => "stopped",
            Self::StandDown | Self::Isolate => "stand_down",
            Self::Delay { .. } => "delay",
            Self::Pause { .. } => "pause",
            Self::Revoke { .. } => "revoke",
            Self::RuleUnmet { .. } => "rule_unmet",
        }
    }
}

fn write_duration(f: &mut fmt::Formatter<'_>, takes_ms: Option<u64>) -> fmt::Result {
    match takes_ms {
        Some(ms) => write!(f, " ({ms} ms last time)"),
        None => f.write_str(" (never measured)"),
    }
}

impl fmt::Display for StepKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lost { server } => write!(f, "{server} is lost"),
            Self::Joined { server } => write!(f, "{server} starts"),
            Self::Cut { server, network } => write!(f, "the cable of {server} to {network} is cut"),
            Self::Asked { what } => f.write_str(what),
            Self::Gone { server } => {
                write!(f, "the lease of {server} has ended for certain: it is gone")
            }
            Self::Assign { group, server } => write!(f, "{server} gets {group}"),
            Self::Release { group, server, to: Some(to) } => {
                write!(f, "{server} is told to stop {group}, which goes to {to}")
            }
            Self::Release { group, server, to: None } => write!(f, "{server} is told to stop {group}"),
            Self::RuleUnmet { group, unmet, .. } => write!(f, "{group} cannot start: it requires {unmet}"),
            Self::Want { group } => write!(f, "{group} is wanted online"),
            Self::Pools { members } => {
                f.write_str("server pools:")?;
                for (at, (server, pool)) in members.iter().enumerate() {
                    write!(f, "{} {server} in {pool}", if at > 0 { "," } else { "" })?;
                }
                Ok(())
            }
            Self::Stop { group, resource, server, takes_ms } => {
                write!(f, "{server} stops {resource} of {group}")?;
                write_duration(f, *takes_ms)
            }
            Self::Start { group, resource, server, takes_ms } => {
                write!(f, "{server} starts {resource} of {group}")?;
                write_duration(f, *takes_ms)
            }
            Self::Fails { group, resource, server, network, start: true } => {
                write!(
                    f,
                    "{server} cannot start {resource} of {group}: its cable to {network} carries nothing"
                )
            }
            Self::Fails { group, resource, server, network, start: false } => {
                write!(f, "{resource} of {group} fails on {server}: its cable to {network} carries nothing")
            }
            Self::Released { group, server } => write!(f, "{server} has stopped {group}"),
            Self::Online { group, server } => write!(f, "{group} is online on {server}"),
            Self::Finally { group, resource, action } => {
                write!(f, "final action of {resource} of {group}: {action:?}")
            }
            Self::Stopped { server } => write!(f, "{server} has stopped"),
            Self::StandDown => {
                f.write_str("too few voters are left: every server stops what it runs as its lease ends")
            }
            Self::Isolate => {
                f.write_str("quorum is lost: every server isolates its groups when its lease expires")
            }
            Self::Delay { group, server, delay_ms } => {
                write!(f, "{group} waits for {server} (failover delay {delay_ms} ms)")
            }
            Self::Pause { server, left_ms } => {
                write!(f, "nothing is taken from {server} during its announced pause ({left_ms} ms left)")
            }
            Self::Revoke { group, server } => write!(f, "{group} is taken from {server}"),
        }
    }
}
