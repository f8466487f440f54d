//! The text of a command. It is stored in the history, so it must be the same in every version.

use std::{collections::BTreeMap, fmt};

use super::{ClusterModeLabel, Command, Proposal};
use crate::{
    ids::{GroupName, PoolName, ServerName},
    registry::leftovers,
};

/// `front: kiki, lala; back: momo`
fn by_pool(members: &BTreeMap<ServerName, PoolName>) -> String {
    let mut pools: BTreeMap<&PoolName, Vec<&str>> = BTreeMap::new();
    for (server, pool) in members {
        pools.entry(pool).or_default().push(server.as_str());
    }
    let pool = |(pool, servers): (&PoolName, Vec<&str>)| format!("{pool}: {}", servers.join(", "));
    pools.into_iter().map(pool).collect::<Vec<_>>().join("; ")
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.author, self.command)
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Initialise { config, .. } => write!(f, "initialise cluster {}", config.settings.name),
            Self::SetConfig { .. } | Self::PushConfig { .. } => f.write_str("set configuration"),
            Self::Restore { wishes, .. } => write!(f, "restore what was wanted at revision {}", wishes.from),
            Self::IssueToken { id, .. } => write!(f, "issue join token {id}"),
            Self::Join { server, .. } | Self::JoinByKey { server, .. } => write!(f, "join {server}"),
            Self::ShowKey { server, .. } => write!(f, "server {server} is known by its key"),
            Self::IssueCertificate { name, role, until, .. } => {
                write!(f, "{name} has a certificate as {role} until {until}")
            }
            Self::Revoke { which } => write!(f, "{which} is good no more"),
            Self::Keys { command } => command.fmt(f),
            Self::Password { command } => command.fmt(f),
            Self::Session { command } => command.fmt(f),
            Self::SetKnob { setting } => setting.fmt(f),
            Self::ExpireLeaseBounds { .. } => {
                f.write_str("leases granted under earlier timeouts have expired")
            }
            Self::ServerStarted { server, incarnation, .. } => {
                write!(f, "server {server} started as incarnation {incarnation}")
            }
            Self::ServerGone { server, incarnation } => {
                write!(f, "server {server} (incarnation {incarnation}) is gone")
            }
            Self::ServerStopped { server, incarnation } => {
                write!(f, "server {server} (incarnation {incarnation}) has stopped")
            }
            Self::RevokeGroups { server, groups, .. } if groups.is_empty() => {
                write!(f, "server {server} loses its locks")
            }
            Self::RevokeGroups { server, groups, .. } => {
                let names: Vec<&str> = groups.keys().map(GroupName::as_str).collect();
                write!(f, "server {server} loses {}", names.join(", "))
            }
            Self::ServerPause { server, until: Some(until) } => {
                write!(f, "server {server} may pause until {until}")
            }
            Self::ServerPause { server, until: None } => write!(f, "the pause of server {server} has ended"),
            Self::RodeThrough { server, isolated_for, .. } => {
                write!(f, "server {server} rode through {} ms without a lease", isolated_for.as_millis())
            }
            Self::ReportGap { server, gap } => {
                write!(f, "server {server} had no lease from {} to {}", gap.since, gap.until)
            }
            Self::EndExemption { group, .. } => write!(f, "{group} needs a lease again"),
            Self::ServerLeave { server, .. } => write!(f, "server {server} leaves"),
            Self::ServerStandby { server, until, force } => {
                write!(f, "server {server} is on standby")?;
                until.map_or(Ok(()), |until| write!(f, " until {until}"))?;
                f.write_str(if *force { ", and all of its groups stop" } else { "" })
            }
            Self::ServerResume { server } => write!(f, "server {server} takes groups again"),
            Self::MonitorSuspend { monitor, until } => {
                write!(f, "monitor {monitor} is suspended")?;
                until.map_or(Ok(()), |until| write!(f, " until {until}"))
            }
            Self::MonitorResume { monitor } => write!(f, "monitor {monitor} looks again"),
            Self::MonitorFail { monitor, server } => {
                write!(f, "monitor {monitor} does on {server} as if it had found something wrong")
            }
            Self::Note { name, server, value, .. } => {
                let of = server.as_ref().map_or("the cluster", ServerName::as_str);
                match value {
                    Some(value) => write!(f, "an agent notes {name} of {of}: {value}"),
                    None => write!(f, "an agent notes {name} of {of} no more"),
                }
            }
            Self::SetMode { mode } => write!(f, "cluster is {}", ClusterModeLabel(*mode)),
            Self::StartGroup { group, on: Some(server) } => write!(f, "start {group} on {server}"),
            Self::StartGroup { group, on: None } => write!(f, "start {group}"),
            Self::FillPools { members } if members.is_empty() => f.write_str("all servers are in pool Free"),
            Self::FillPools { members } => write!(f, "server pools have {}", by_pool(members)),
            Self::CountRestart { resource, monitor, server, .. } => {
                write!(f, "monitor {monitor} has {resource} restarted on {server}")
            }
            Self::MonitorReport { monitor, server, report } => {
                write!(f, "monitor {monitor} is {} on {server}", report.state)
            }
            Self::Restart { group, member: None, .. } => write!(f, "restart {group}"),
            Self::Restart { group, member: Some(member), .. } => write!(f, "restart {member} of {group}"),
            Self::Restarted { group, .. } => write!(f, "the restart in {group} has ended"),
            Self::BeginMaintenance { group, until } => {
                write!(f, "group {group} is in maintenance")?;
                until.map_or(Ok(()), |until| write!(f, " until {until}"))
            }
            Self::EndMaintenance { group } => write!(f, "group {group} leaves maintenance"),
            Self::RenameGroup { group, name, .. } => write!(f, "rename group {group} to {name}"),
            Self::StopGroup { group, .. } => write!(f, "stop {group}"),
            Self::MoveGroup { group, to: Some(server), .. } => write!(f, "move {group} to {server}"),
            Self::MoveGroup { group, to: None, .. } => write!(f, "move {group}"),
            Self::Assign { group, server, epoch, .. } => {
                write!(f, "{server} owns {group}, epoch {epoch}")
            }
            Self::Release { group, epoch, .. } => write!(f, "{group} (epoch {epoch}) should be released"),
            Self::Released { group, epoch, server } => {
                write!(f, "{server} released {group}, epoch {epoch}")
            }
            Self::Report { group, report } => write!(f, "{group} is {} on {}", report.state, report.server),
            Self::CountRetry { resource, server, .. } => write!(f, "{resource} retried on {server}"),
            Self::Alerts { command } => command.fmt(f),
            Self::Steady { resource, .. } => write!(f, "{resource} is steady"),
            Self::Finally { resource, action, .. } => write!(f, "final action of {resource}: {action:?}"),
            Self::ClimbAnew { resource, .. } => write!(f, "{resource} is tried again from the first"),
            Self::Lacks { group, server, what: Some(what), .. } => {
                write!(f, "{group} lacks something on {server}: {what}")
            }
            Self::Lacks { group, server, what: None, .. } => write!(f, "{group} lacks nothing on {server}"),
            Self::NoteTieBreak { record, made: true, .. } => write!(f, "the tie-break record says {record}"),
            Self::NoteTieBreak { record, made: false, .. } => {
                write!(f, "the tie-break record shall say {record}")
            }
            Self::RequestFence { server, incarnation, .. } => {
                write!(f, "server {server} (incarnation {incarnation}) should be fenced")
            }
            Self::FenceTried { server, failed: true, .. } => write!(f, "server {server} could not be fenced"),
            Self::FenceTried { server, tried, .. } if tried.iter().all(|(_, error)| error.is_none()) => {
                write!(f, "a fencing device confirmed for server {server}")
            }
            Self::FenceTried { server, .. } => write!(f, "a fencing device failed for server {server}"),
            Self::ServerFenced { server, incarnation, .. } => {
                write!(f, "server {server} (incarnation {incarnation}) is fenced")
            }
            Self::WatchdogArmed { server, timeout, .. } => {
                write!(f, "server {server} has armed a watchdog of {} s", timeout.as_secs())
            }
            Self::ReportDrift { server, update } => match update.changes.len() {
                0 => write!(f, "server {server} has probed its resources"),
                count => write!(f, "server {server} has probed its resources; changed findings: {count}"),
            },
            Self::Leftovers { server, leftovers } if leftovers.is_empty() => {
                write!(f, "server {server} has stopped its leftover resources")
            }
            Self::Leftovers { server, leftovers } => {
                write!(f, "server {server} could not stop {}", leftovers::describe(leftovers))
            }
            Self::Announce { server, speaks, .. } => {
                write!(
                    f,
                    "server {server} runs version {}, which reads level {}",
                    speaks.version, speaks.level
                )
            }
            Self::RaiseLevel { level } => write!(f, "the registry is at level {level}"),
            Self::FenceLifted { server } => write!(f, "server {server} is fenced no more"),
            Self::RemoveServer { server, .. } => write!(f, "remove server {server}"),
            Self::Volume { volume, command } => write!(f, "volume {volume}: {command}"),
            Self::Claim { command } => command.fmt(f),
            Self::Drill { group, step } => write!(f, "drill of {group} {step}"),
            Self::ResetFailures { group } => write!(f, "reset failure counters of {group}"),
            Self::Part { number, .. } => write!(f, "part {number} of a large change"),
            Self::Whole { .. } => f.write_str("a large change"),
        }
    }
}
