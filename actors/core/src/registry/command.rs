//! Every command that can be in the log, and what `apply` answers.

use std::{collections::BTreeMap, fmt, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    Author, Key,
    access::{Role, Which},
    alerts::AlertCommand,
    claims::ClaimCommand,
    keys::KeysCommand,
    leftovers::Leftovers,
    level::{Level, Spoken},
    mirror::VolumeCommand,
    passwords::PasswordCommand,
    state::{AfterStop, ClusterMode, FailureKind, GroupReport, Joiner, MonitorReport, StartEvent},
    wishes::Wishes,
};
use crate::{
    config::{ClusterConfig, FinalAction},
    ids::{
        BootId, Epoch, FenceName, Fingerprint, GroupName, Incarnation, Lineage, MonitorName, PoolName,
        ProposalId, RaftId, ResourceName, Revision, ServerName, VolumeName,
    },
    membership::{knob::Setting, tie_break::Record},
    reason::Reason,
    time::{WallTime, millis},
};

pub use super::refusal::{ModeWord, Refusal, TokenRefusal};

/// A command with who proposed it, why, and what it was computed from: one registry log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// Names it, where it may be sent again: the second one gets the first one's answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<ProposalId>,
    /// Who.
    pub author: Author,
    /// When, by the proposer's clock; for people.
    pub at: WallTime,
    /// The registry history it was meant for (R24); `None` only for the very first command.
    pub lineage: Option<Lineage>,
    /// Every object the decision read, with its revision then. If one has moved on, the command is
    /// refused (R12). Others do not matter.
    pub read: Vec<(Key, Revision)>,
    /// Why.
    pub reason: Option<Reason>,
    /// What.
    pub command: Command,
}

/// What can happen to the registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// The first command of a registry.
    Initialise {
        /// Its lineage.
        lineage: Lineage,
        /// The first configuration.
        config: ClusterConfig,
        /// The server that makes it, which gets Raft id 1.
        founder: ServerName,
        /// The operator's file, as in [`Command::PushConfig`]: the registry begins at level 6 with it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        text: Option<String>,
    },
    /// A new configuration: wishes only.
    SetConfig {
        /// The whole of it.
        config: ClusterConfig,
    },
    /// The same, as its operator wrote it. Needs level 6 of the registry.
    PushConfig {
        /// The whole of it.
        config: ClusterConfig,
        /// The file that says so, with its comments; empty when none is kept.
        text: String,
    },
    /// The wishes of a registry that was kept come back; facts do not (R35). Needs level 7 of the registry.
    Restore {
        /// The configuration of then, the whole of it.
        config: ClusterConfig,
        /// The operator's file of then, as in [`Command::PushConfig`].
        text: String,
        /// What else was wanted.
        wishes: Wishes,
    },
    /// A token with which one server may join.
    IssueToken {
        /// Its public part.
        id: String,
        /// SHA-256 of its secret part.
        digest: String,
        /// For this server only.
        server: Option<ServerName>,
        /// Not after.
        expires: WallTime,
    },
    /// A server joins with a token. Uses the token up, gives a new Raft id out.
    Join {
        /// The token's public part.
        token: String,
        /// SHA-256 of the secret that was presented.
        digest: String,
        /// Who joins.
        server: ServerName,
    },
    /// The same, by a server that can ask again: it gets the same place as long as it has not begun anew.
    /// Needs level 7 of the registry.
    JoinByKey {
        /// The token's public part.
        token: String,
        /// SHA-256 of the secret that was presented.
        digest: String,
        /// Who joins.
        server: ServerName,
        /// How it is known from then on.
        by: Joiner,
    },
    /// A member that joined without it says by which key it is known. Needs level 7 of the registry.
    ShowKey {
        /// Who.
        server: ServerName,
        /// Which of its stores says it.
        raft_id: RaftId,
        /// Its key.
        key: Fingerprint,
    },
    /// Somebody outside was given a certificate. Needs level 7 of the registry.
    IssueCertificate {
        /// Its key.
        key: Fingerprint,
        /// Who has it.
        name: String,
        /// What they may do with it.
        role: Role,
        /// When it ends by itself.
        until: WallTime,
    },
    /// Certificates of people are good no more. Needs level 7 of the registry.
    Revoke {
        /// Which.
        which: Which,
    },
    /// The cluster gets new keys. Needs level 8 of the registry.
    Keys {
        /// What becomes of them.
        command: KeysCommand,
    },
    /// Somebody gets a password for the web manager, or has none any more. Needs level 9 of the registry.
    Password {
        /// What becomes of it.
        command: PasswordCommand,
    },
    /// The leader sets `detect`, where that is the cluster's to do. Needs level 10 of the registry.
    SetKnob {
        /// To what, and why.
        setting: Setting,
    },
    /// The leader has waited out the leases that were granted under earlier times (R9). Needs level 11 of the registry.
    ExpireLeaseBounds {
        /// For each server, the revision of the bound that was waited out.
        servers: BTreeMap<ServerName, Revision>,
    },
    /// A node has started and will ask for a lease (R5).
    ServerStarted {
        /// Which server.
        server: ServerName,
        /// Its new incarnation; above all before.
        incarnation: Incarnation,
        /// The machine's boot. A new one releases what the server owned: see [`boot`](crate::membership::boot).
        boot: BootId,
    },
    /// The leader judged an incarnation lost: its lease has provably ended (R4, R5).
    ServerGone {
        /// Which server.
        server: ServerName,
        /// Which incarnation; refused for any but the current one.
        incarnation: Incarnation,
    },
    /// A server has stopped everything and given its lease back (R7).
    ServerStopped {
        /// Which server.
        server: ServerName,
        /// Which incarnation.
        incarnation: Incarnation,
    },
    /// A server should hand its groups over and stop.
    ServerLeave {
        /// Which.
        server: ServerName,
        /// What then.
        after: AfterStop,
    },
    /// A server should hand its groups over, keep its vote, and be given none. Said again, the last one
    /// holds. Needs level 5 of the registry.
    ServerStandby {
        /// Which.
        server: ServerName,
        /// Until then, by the leader's clock; for good otherwise.
        until: Option<WallTime>,
        /// What can run nowhere else stops too.
        force: bool,
    },
    /// A server on standby takes groups again. Needs level 5 of the registry.
    ServerResume {
        /// Which.
        server: ServerName,
    },
    /// Run, suspend or stop the cluster as a whole.
    SetMode {
        /// The new mode.
        mode: ClusterMode,
    },
    /// An operator wants a group online.
    StartGroup {
        /// Which.
        group: GroupName,
        /// Where, when they chose.
        on: Option<ServerName>,
    },
    /// The leader fills the server pools: the whole membership.
    FillPools {
        /// Which server is in which pool; those not named are in `Free`.
        members: BTreeMap<ServerName, PoolName>,
    },
    /// An operator wants a group offline.
    StopGroup {
        /// Which.
        group: GroupName,
        /// Also when that stops others that depend on it.
        #[serde(default)]
        force: bool,
    },
    /// An operator wants a group elsewhere.
    MoveGroup {
        /// Which.
        group: GroupName,
        /// Where; the next allowed server otherwise.
        to: Option<ServerName>,
        /// Also when that stops others that depend on it.
        #[serde(default)]
        force: bool,
    },
    /// Placement gives a group that nobody owns to a server.
    Assign {
        /// Which.
        group: GroupName,
        /// To whom.
        server: ServerName,
        /// Under which epoch: one above the last.
        epoch: Epoch,
        /// What its programs are told.
        event: StartEvent,
    },
    /// Placement wants the owner to stop a group and release it (R13: the wish to move).
    Release {
        /// Which.
        group: GroupName,
        /// The ownership that should end.
        epoch: Epoch,
        /// Where it should go next, if chosen.
        to: Option<ServerName>,
        /// What its programs will be told there.
        event: StartEvent,
        /// Whose failover is used up by this.
        charge: Option<Charge>,
    },
    /// The owner has stopped a group and no longer owns it (R13).
    Released {
        /// Which.
        group: GroupName,
        /// The ownership that ended.
        epoch: Epoch,
        /// Whose.
        server: ServerName,
    },
    /// The owner tells what it sees.
    Report {
        /// Which group.
        group: GroupName,
        /// What.
        report: GroupReport,
    },
    /// The owner used one retry up.
    CountRetry {
        /// Which group.
        group: GroupName,
        /// Under which epoch.
        epoch: Epoch,
        /// Which resource.
        resource: ResourceName,
        /// On which server.
        server: ServerName,
        /// Of what.
        kind: FailureKind,
    },
    /// The owner restarts what a monitor found bad, and counts it.
    CountRestart {
        /// Which group.
        group: GroupName,
        /// Under which epoch.
        epoch: Epoch,
        /// Whose finding.
        monitor: MonitorName,
        /// Which resource failed by it.
        resource: ResourceName,
        /// On which server.
        server: ServerName,
    },
    /// What a server's monitor finds has changed.
    MonitorReport {
        /// Which monitor.
        monitor: MonitorName,
        /// Where.
        server: ServerName,
        /// What.
        report: MonitorReport,
    },
    /// A monitor should not look, and what it found counts for nothing. Said again, the last one holds. Needs
    /// level 5 of the registry.
    MonitorSuspend {
        /// Which.
        monitor: MonitorName,
        /// Until then, by the leader's clock; for good otherwise.
        until: Option<WallTime>,
    },
    /// A suspended monitor looks again. Needs level 5 of the registry.
    MonitorResume {
        /// Which.
        monitor: MonitorName,
    },
    /// A monitor should do on one server as if it had found something wrong. Needs level 5 of the registry.
    MonitorFail {
        /// Which.
        monitor: MonitorName,
        /// Where.
        server: ServerName,
    },
    /// An agent notes something for others of its kind, or forgets it. Needs level 6 of the registry.
    Note {
        /// Under which name.
        name: String,
        /// Of which server; of the cluster as a whole otherwise.
        server: Option<ServerName>,
        /// What; nothing any more otherwise.
        value: Option<String>,
        /// Over with this boot of the server.
        until_reboot: bool,
    },
    /// Something about the alerts. Needs level 8 of the registry.
    Alerts {
        /// What.
        command: AlertCommand,
    },
    /// A resource has run long enough: its counters start again.
    Steady {
        /// Which group.
        group: GroupName,
        /// Under which epoch.
        epoch: Epoch,
        /// Which resource.
        resource: ResourceName,
        /// The monitors whose recovery counters start again with it.
        #[serde(default)]
        monitors: Vec<MonitorName>,
    },
    /// The last rung of the ladder.
    Finally {
        /// Which group.
        group: GroupName,
        /// Under which epoch.
        epoch: Epoch,
        /// Which resource.
        resource: ResourceName,
        /// What.
        action: FinalAction,
    },
    /// All tries of a resource were used up everywhere, and its owner has waited: the ladder is climbed
    /// again from its first rung. Needs level 3 of the registry.
    ClimbAnew {
        /// Which group.
        group: GroupName,
        /// Under which epoch.
        epoch: Epoch,
        /// Which resource.
        resource: ResourceName,
    },
    /// A server says whether something of the outside that a group needs is missing there: its owner
    /// first, and then those that could take it. Needs level 3 of the registry.
    Lacks {
        /// Which group.
        group: GroupName,
        /// Under which epoch.
        epoch: Epoch,
        /// Which resource needs it.
        resource: ResourceName,
        /// Who says it.
        server: ServerName,
        /// What is missing; nothing when all of it is there.
        what: Option<String>,
    },
    /// The leader tells what the tie-break record will say, or was found to say (R15, R17).
    NoteTieBreak {
        /// The record.
        record: Record,
        /// It was read back.
        made: bool,
        /// Where it is kept; empty while there is no register.
        #[serde(default)]
        place: String,
    },
    /// A server should be fenced.
    RequestFence {
        /// Which.
        server: ServerName,
        /// Which incarnation.
        incarnation: Incarnation,
        /// Why, for people.
        because: String,
    },
    /// Devices were tried.
    FenceTried {
        /// Whom they should fence.
        server: ServerName,
        /// Which incarnation.
        incarnation: Incarnation,
        /// The devices, and why they failed.
        tried: Vec<(FenceName, Option<String>)>,
        /// No level is left.
        failed: bool,
    },
    /// A server is off, or cut off from what it could write to: confirmed (R13).
    ServerFenced {
        /// Which.
        server: ServerName,
        /// Which incarnation.
        incarnation: Incarnation,
        /// The devices that confirmed it; none when an operator did.
        by: Vec<FenceName>,
    },
    /// The guard of a server has armed a watchdog: one that is gone cannot keep its machine running.
    WatchdogArmed {
        /// Whose.
        server: ServerName,
        /// Which incarnation tells it (R5).
        incarnation: Incarnation,
        /// The machine is reset when it was not petted for so long.
        #[serde(with = "millis")]
        timeout: Duration,
    },
    /// A server reports the resources that it could not stop when its lease expired (R42). Needs level 11.
    Leftovers {
        /// The server that reports.
        server: ServerName,
        /// Replaces its previous report; empty once everything has stopped.
        leftovers: Leftovers,
    },
    /// A member that keeps the registry says what its program reads.
    Announce {
        /// Who.
        server: ServerName,
        /// Which incarnation tells it (R5); zero of a witness.
        incarnation: Incarnation,
        /// What.
        speaks: Spoken,
    },
    /// All members read this level: from here on entries may need it.
    RaiseLevel {
        /// The level; above the present one.
        level: Level,
    },
    /// A fenced server's devices let it in again.
    FenceLifted {
        /// Which.
        server: ServerName,
    },
    /// A server that is down leaves the cluster for good: its store's place in Raft is given up.
    RemoveServer {
        /// Which.
        server: ServerName,
        /// The configuration without it.
        config: ClusterConfig,
        /// The operator's file without it, as in [`Command::PushConfig`]. Needs level 6 of the registry.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        text: Option<String>,
    },
    /// Something happens to a mirrored volume (R25).
    Volume {
        /// Which.
        volume: VolumeName,
        /// What.
        command: VolumeCommand,
    },
    /// A program wants a lock or joins a crew, or gives its place back. Needs level 8 of the registry.
    Claim {
        /// What.
        command: ClaimCommand,
    },
    /// An operator resets a group's counters.
    ResetFailures {
        /// Which group.
        group: GroupName,
    },
    /// A part of a command that is too large for one entry: see [`parts`](super::parts). Changes nothing yet.
    /// Needs level 7 of the registry.
    Part {
        /// The attempt that it belongs to.
        of: ProposalId,
        /// Which part, counted from 0.
        number: u32,
        /// What stands there.
        text: String,
    },
    /// The command that has come in parts. Needs level 7 of the registry.
    Whole {
        /// The attempt that they belong to.
        of: ProposalId,
    },
}

/// Whose failover a release uses up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Charge {
    /// A resource's.
    Resource(ResourceName),
    /// A monitor's.
    Monitor(MonitorName),
}

/// What `apply` answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// Accepted as this revision.
    Applied {
        /// The revision.
        revision: Revision,
        /// The Raft id that a [`Command::Join`] gave out.
        raft_id: Option<RaftId>,
    },
    /// Refused; nothing changed.
    Refused(Refusal),
}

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
            Self::SetMode { mode } => write!(f, "cluster is {}", ModeWord(*mode)),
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
            Self::Leftovers { server, leftovers } if leftovers.is_empty() => {
                write!(f, "server {server} has stopped its leftover resources")
            }
            Self::Leftovers { server, leftovers } => {
                write!(f, "server {server} could not stop {}", super::leftovers::describe(leftovers))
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
            Self::ResetFailures { group } => write!(f, "reset failure counters of {group}"),
            Self::Part { number, .. } => write!(f, "part {number} of a large change"),
            Self::Whole { .. } => f.write_str("a large change"),
        }
    }
}
