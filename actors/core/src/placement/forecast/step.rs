//! The steps of a forecast.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    config::FinalAction,
    ids::{GroupName, NetworkName, PoolName, ResourceName, ServerName},
    reason::Reason,
    wording::{Worded, Wording, display_stable, sentence},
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

fn duration(takes_ms: Option<u64>, wording: Wording) -> String {
    match takes_ms {
        Some(ms) => sentence!(wording, "{ms} ms last time", ms),
        None => sentence!(wording, "never measured"),
    }
}

display_stable!(StepKind);

impl Worded for StepKind {
    fn worded(&self, wording: Wording) -> String {
        match self {
            Self::Lost { server } => sentence!(wording, "{server} is lost", server),
            Self::Joined { server } => sentence!(wording, "{server} starts", server),
            Self::Cut { server, network } => sentence!(
                wording,
                "the cable of {server} to {network} is cut"
                    => "the link of {server} to {network} goes down",
                server, network
            ),
            Self::Asked { what } => what.clone(),
            Self::Gone { server } => sentence!(
                wording,
                "the lease of {server} has ended for certain: it is gone"
                    => "the lease of {server} expires: it is declared dead",
                server
            ),
            Self::Assign { group, server } => sentence!(
                wording,
                "{server} gets {group}" => "{group} is assigned to {server}",
                server, group
            ),
            Self::Release { group, server, to: Some(to) } => {
                sentence!(wording, "{server} is told to stop {group}, which goes to {to}", server, group, to)
            }
            Self::Release { group, server, to: None } => {
                sentence!(wording, "{server} is told to stop {group}", server, group)
            }
            Self::RuleUnmet { group, unmet, .. } => {
                sentence!(wording, "{group} cannot start: it requires {unmet}", group, unmet)
            }
            Self::Want { group } => sentence!(
                wording,
                "{group} is wanted online" => "the desired state of {group} becomes online",
                group
            ),
            Self::Pools { members } => {
                let members = members
                    .iter()
                    .map(|(server, pool)| sentence!(wording, "{server} in {pool}", server, pool));
                let pools = members.collect::<Vec<_>>().join(", ");
                sentence!(wording, "server pools: {pools}", pools).trim_end().into()
            }
            Self::Stop { group, resource, server, takes_ms } => {
                let duration = duration(*takes_ms, wording);
                sentence!(
                    wording,
                    "{server} stops {resource} of {group} ({duration})",
                    server,
                    resource,
                    group,
                    duration
                )
            }
            Self::Start { group, resource, server, takes_ms } => {
                let duration = duration(*takes_ms, wording);
                sentence!(
                    wording,
                    "{server} starts {resource} of {group} ({duration})",
                    server,
                    resource,
                    group,
                    duration
                )
            }
            Self::Fails { group, resource, server, network, start: true } => sentence!(
                wording,
                "{server} cannot start {resource} of {group}: its cable to {network} carries nothing"
                    => "{server} cannot start {resource} of {group}: its link to {network} is down",
                server, resource, group, network
            ),
            Self::Fails { group, resource, server, network, start: false } => sentence!(
                wording,
                "{resource} of {group} fails on {server}: its cable to {network} carries nothing"
                    => "{resource} of {group} fails on {server}: its link to {network} is down",
                resource, group, server, network
            ),
            Self::Released { group, server } => {
                sentence!(wording, "{server} has stopped {group}", server, group)
            }
            Self::Online { group, server } => {
                sentence!(wording, "{group} is online on {server}", group, server)
            }
            Self::Finally { group, resource, action } => {
                sentence!(
                    wording,
                    "final action of {resource} of {group}: {action}",
                    resource,
                    group,
                    action = action.event().worded(wording)
                )
            }
            Self::Stopped { server } => sentence!(wording, "{server} has stopped", server),
            Self::StandDown => sentence!(
                wording,
                "too few voters are left: every server stops what it runs as its lease ends"
                    => "quorum is lost: every server self-fences when its lease expires"
            ),
            Self::Isolate => {
                sentence!(wording, "quorum is lost: every server isolates its groups when its lease expires")
            }
            Self::Delay { group, server, delay_ms } => {
                sentence!(
                    wording,
                    "{group} waits for {server} (failover delay {delay_ms} ms)",
                    group,
                    server,
                    delay_ms
                )
            }
            Self::Pause { server, left_ms } => {
                sentence!(
                    wording,
                    "nothing is taken from {server} during its announced pause ({left_ms} ms left)",
                    server,
                    left_ms
                )
            }
            Self::Revoke { group, server } => {
                sentence!(wording, "{group} is taken from {server}", group, server)
            }
        }
    }
}
