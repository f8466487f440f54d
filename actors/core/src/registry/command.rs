//! The commands of the registry's log, and the replies of `apply`.
//!
//! "Needs level N" refers to the registry's feature level: the command is refused until the cluster has reached that
//! level, which it does only when every member supports it.

mod text;

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

pub use super::refusal::{ClusterModeLabel, Refusal, TokenRefusal};
use super::{
    Author, Key,
    access::{RevocationScope, Role},
    alerts::AlertCommand,
    claims::ClaimCommand,
    desired_state::DesiredState,
    drift::DriftUpdate,
    keys::KeysCommand,
    leftovers::Leftovers,
    level::{Level, SupportedVersion},
    mirror::VolumeCommand,
    passwords::{PasswordCommand, SessionCommand},
    state::{AfterStop, ClusterMode, FailureKind, GroupReport, Joiner, MonitorReport, StartEvent},
};
use crate::{
    config::{ClusterConfig, FinalAction},
    ids::{
        BootId, Epoch, FenceName, Fingerprint, GroupName, Incarnation, Lineage, MonitorName, PoolName,
        ProposalId, RaftId, ResourceName, Revision, ServerName, VolumeName,
    },
    incidents::local::Gap,
    membership::{adaptive_detect::DetectSetting, tie_break::Record},
    reason::Reason,
    time::{WallTime, millis},
};

/// One registry log entry: a command with its author, its reason and the revisions that it read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// An idempotency key: a proposal that repeats an id gets the same reply as the first proposal with that id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<ProposalId>,
    pub author: Author,
    /// The proposer's wall clock; informational.
    pub at: WallTime,
    /// The ID of the cluster that the proposal is meant for (R24); `None` only for the first command.
    pub lineage: Option<Lineage>,
    /// Every object that the decision read, with the revision that it had at the time. If any of these objects has
    /// changed since, the command is refused (R12).
    pub read: Vec<(Key, Revision)>,
    pub reason: Option<Reason>,
    pub command: Command,
}

/// A change to the registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// The first command of a registry.
    Initialise {
        lineage: Lineage,
        /// The first configuration.
        config: ClusterConfig,
        /// The bootstrap server, which gets Raft id 1.
        founder: ServerName,
        /// The operator's file, as in [`Command::PushConfig`]. If it is given, the registry begins at level 6.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        text: Option<String>,
    },
    /// Replaces the configuration; runtime state is not changed.
    SetConfig { config: ClusterConfig },
    /// Replaces the configuration, and keeps the operator's file. Needs level 6.
    PushConfig {
        config: ClusterConfig,
        /// The file, with its comments; empty if none is kept.
        text: String,
    },
    /// Restores the desired state from a backup, but no runtime state (R35). Needs level 7.
    Restore {
        /// The backup's configuration.
        config: ClusterConfig,
        /// The backup's operator file, as in [`Command::PushConfig`].
        text: String,
        /// The rest of the desired state.
        wishes: DesiredState,
    },
    /// Issues a one-time join token.
    IssueToken {
        /// The token's public part.
        id: String,
        /// SHA-256 of the token's secret part.
        digest: String,
        /// If set, only this server may join with the token.
        server: Option<ServerName>,
        expires: WallTime,
    },
    /// A server joins: consumes the token and assigns a new Raft id.
    Join {
        /// The token's public part.
        token: String,
        /// SHA-256 of the secret that was presented.
        digest: String,
        server: ServerName,
    },
    /// An idempotent join. A joiner that retries gets the same Raft id again, unless it has begun a new attempt from
    /// scratch. Needs level 7.
    JoinByKey {
        /// The token's public part.
        token: String,
        /// SHA-256 of the secret that was presented.
        digest: String,
        server: ServerName,
        /// The joiner's identity, by which a retry is recognised.
        by: Joiner,
    },
    /// A member that joined without giving a key registers its key. Needs level 7.
    ShowKey {
        server: ServerName,
        /// The Raft id of the member that sends this command.
        raft_id: RaftId,
        key: Fingerprint,
    },
    /// Records a client certificate. Needs level 7.
    IssueCertificate {
        key: Fingerprint,
        name: String,
        role: Role,
        /// Its expiry.
        until: WallTime,
    },
    /// Revokes client certificates. Needs level 7.
    Revoke { which: RevocationScope },
    /// A step of key rotation. Needs level 8.
    Keys { command: KeysCommand },
    /// Sets or removes a password for the web manager. Needs level 9.
    Password { command: PasswordCommand },
    /// Records a login link or a log-out of the web manager. Needs level 15.
    Session { command: SessionCommand },
    /// The leader adjusts the failure detection timeout, `detect`, when that is configured as `"auto"`. Needs level 10.
    SetKnob { setting: DetectSetting },
    /// Drops lease bounds: the leader has waited until every lease that was granted under earlier timing settings has
    /// run out (R9). Needs level 11.
    ExpireLeaseBounds {
        /// For each server, the revision of the bound that the leader waited for. A bound that has changed since stays.
        servers: BTreeMap<ServerName, Revision>,
    },
    /// A node has started and will ask for a lease (R5).
    ServerStarted {
        server: ServerName,
        /// Its new incarnation, higher than all earlier ones.
        incarnation: Incarnation,
        /// The machine's boot id. A new boot id frees the groups that the server owned: see
        /// [`boot`](crate::membership::boot).
        boot: BootId,
    },
    /// The leader declares an incarnation dead: its lease has provably expired (R4, R5).
    ServerGone {
        server: ServerName,
        /// Which incarnation; refused for any but the current one.
        incarnation: Incarnation,
    },
    /// The leader takes some groups, and all locks, from a server whose lease has provably expired (R45).
    ///
    /// The server keeps its other groups, which still wait for it. Needs level 12. From level 20 on, the server also
    /// counts as down until it returns.
    RevokeGroups { server: ServerName, incarnation: Incarnation, groups: BTreeMap<GroupName, Epoch> },
    /// Announces that a server will be silent for a while, so that the leader takes no groups or locks from it during
    /// that time. Needs level 12.
    ServerPause {
        server: ServerName,
        /// When the pause ends, by the leader's clock; `None` ends it now.
        until: Option<WallTime>,
    },
    /// A server has resumed its groups after an isolation. Needs level 12.
    RodeThrough {
        server: ServerName,
        incarnation: Incarnation,
        #[serde(with = "millis")]
        isolated_for: Duration,
    },
    /// A server that has regained its lease reports how long it was without a lease. Needs level 15.
    ReportGap { server: ServerName, gap: Gap },
    /// Ends a group's exemption from the lease. The owner's guard will again isolate the group at lease expiry, so the
    /// group may fail over (R44). Needs level 12.
    EndExemption { group: GroupName, epoch: Epoch },
    /// A server has stopped everything and released its lease (R7).
    ServerStopped { server: ServerName, incarnation: Incarnation },
    /// A server should hand its groups over and stop.
    ServerLeave { server: ServerName, after: AfterStop },
    /// Puts a server on standby: it hands its groups over and gets no others, but keeps its vote. Repeating
    /// the command replaces the setting. Needs level 5.
    ServerStandby {
        server: ServerName,
        /// The end, by the leader's clock; `None` for indefinitely.
        until: Option<WallTime>,
        /// Also stop the groups that can run nowhere else.
        force: bool,
    },
    /// A server on standby takes groups again. Needs level 5.
    ServerResume { server: ServerName },
    /// Run, suspend or stop the cluster as a whole.
    SetMode { mode: ClusterMode },
    /// An operator wants a group online.
    StartGroup {
        group: GroupName,
        /// The server, if the operator chose one.
        on: Option<ServerName>,
    },
    /// The leader replaces the membership of all server pools.
    FillPools {
        /// The pool of each server. A server that is not listed is in the pool `Free`.
        members: BTreeMap<ServerName, PoolName>,
    },
    /// An operator wants a group offline.
    StopGroup {
        group: GroupName,
        /// Stop the group even if that stops its dependants.
        #[serde(default)]
        force: bool,
    },
    /// An operator wants a group elsewhere.
    MoveGroup {
        group: GroupName,
        /// The destination; by default the next allowed server.
        to: Option<ServerName>,
        /// Move the group even if that stops its dependants.
        #[serde(default)]
        force: bool,
    },
    /// An operator wants a group, or one member of it, restarted where it runs. Needs level 14.
    Restart {
        group: GroupName,
        member: Option<ResourceName>,
        /// Restart even if that stops dependants that may not start again afterwards.
        force: bool,
    },
    /// The owner has finished the restart of a member, successfully or not. Needs level 14.
    Restarted {
        group: GroupName,
        /// The revision of the restart request.
        request: Revision,
    },
    /// Puts a group in maintenance. Repeating the command replaces the setting. Needs level 14.
    BeginMaintenance {
        group: GroupName,
        /// The end, by the leader's clock; `None` for indefinitely.
        until: Option<WallTime>,
    },
    /// A group in maintenance is managed again. Needs level 14.
    EndMaintenance { group: GroupName },
    /// Renames a group, which keeps its owner and epoch. Needs level 14.
    RenameGroup {
        group: GroupName,
        name: GroupName,
        /// The configuration with the new name.
        config: ClusterConfig,
        /// The operator's file with the new name, as in [`Command::PushConfig`].
        text: String,
    },
    /// Placement assigns an unowned group to a server.
    Assign {
        group: GroupName,
        server: ServerName,
        /// The new epoch: one above the last.
        epoch: Epoch,
        /// Tells the group's scripts whether this is an ordinary start or a failover.
        event: StartEvent,
    },
    /// Placement asks the owner to stop a group and release it. This is only a request (R13).
    Release {
        group: GroupName,
        /// The epoch of the ownership that should end.
        epoch: Epoch,
        /// The destination, if one was chosen.
        to: Option<ServerName>,
        /// Tells the group's scripts, at their next start, whether that is an ordinary start or a failover.
        event: StartEvent,
        /// The failover counter to increment.
        charge: Option<Charge>,
    },
    /// The owner has stopped a group and no longer owns it (R13).
    Released {
        group: GroupName,
        /// The epoch of the ownership that has ended.
        epoch: Epoch,
        server: ServerName,
    },
    /// The owner reports a group's state.
    Report { group: GroupName, report: GroupReport },
    /// Counts one retry by the owner.
    CountRetry {
        group: GroupName,
        epoch: Epoch,
        resource: ResourceName,
        server: ServerName,
        kind: FailureKind,
    },
    /// Counts one restart after a failed health check.
    CountRestart {
        group: GroupName,
        epoch: Epoch,
        /// The monitor that failed.
        monitor: MonitorName,
        /// The resource that is restarted.
        resource: ResourceName,
        server: ServerName,
    },
    /// A monitor's state on one server has changed.
    MonitorReport { monitor: MonitorName, server: ServerName, report: MonitorReport },
    /// Pauses a monitor; its last result no longer counts. Repeating the command replaces the setting. Needs
    /// level 5.
    MonitorSuspend {
        monitor: MonitorName,
        /// The end, by the leader's clock; `None` for indefinitely.
        until: Option<WallTime>,
    },
    /// Resumes a suspended monitor. Needs level 5.
    MonitorResume { monitor: MonitorName },
    /// Simulates a failure of a monitor on one server. Needs level 5.
    MonitorFail { monitor: MonitorName, server: ServerName },
    /// An agent sets or deletes an attribute that other instances can read. Needs level 6.
    ///
    /// Names that begin with `@` are reserved: Tasuki uses them to carry newer state and commands, for which this enum
    /// has no variant.
    Note {
        name: String,
        /// The server that the attribute belongs to; `None` for a cluster-wide attribute.
        server: Option<ServerName>,
        /// `None` deletes the attribute.
        value: Option<String>,
        /// Whether the attribute is deleted when the server reboots.
        until_reboot: bool,
    },
    /// Raises alerts, acknowledges them, or marks them as delivered. Needs level 8.
    Alerts { command: AlertCommand },
    /// A resource has been stable long enough: its failure counters are reset.
    Steady {
        group: GroupName,
        epoch: Epoch,
        resource: ResourceName,
        /// The monitors whose recovery counters are reset with it.
        #[serde(default)]
        monitors: Vec<MonitorName>,
    },
    /// Takes the final action for a failed resource, such as a reboot of its server. This is the last escalation step.
    Finally { group: GroupName, epoch: Epoch, resource: ResourceName, action: FinalAction },
    /// Restarts escalation from its first step, after a resource has used up its retries on every server and the owner
    /// has waited for the back-off. Needs level 3.
    ClimbAnew { group: GroupName, epoch: Epoch, resource: ResourceName },
    /// A server reports whether it lacks an external prerequisite of a group, such as a link. Needs level 3.
    ///
    /// The owner reports first. The servers that could take the group over then check for the same prerequisite.
    Lacks {
        group: GroupName,
        epoch: Epoch,
        /// The resource that needs the prerequisite.
        resource: ResourceName,
        server: ServerName,
        /// What is missing; `None` if nothing is.
        what: Option<String>,
    },
    /// The leader records the intended or observed value of the tie-break record (R15, R17).
    NoteTieBreak {
        record: Record,
        /// Whether the record has been read back from its store, and so is known to exist.
        made: bool,
        /// Where the record is stored; empty if the tie-break keeps no record.
        #[serde(default)]
        place: String,
    },
    /// A server should be fenced.
    RequestFence {
        server: ServerName,
        incarnation: Incarnation,
        /// The reason, for operators.
        because: String,
    },
    /// The results of fencing devices.
    FenceTried {
        server: ServerName,
        incarnation: Incarnation,
        /// Each device, with its error if it failed.
        tried: Vec<(FenceName, Option<String>)>,
        /// Whether the fencing has failed, because no fencing level is left to try.
        failed: bool,
    },
    /// Fencing is confirmed: the server is off, or cut off from its storage (R13).
    ServerFenced {
        server: ServerName,
        incarnation: Incarnation,
        /// The devices that confirmed the fencing; empty if an operator confirmed it.
        by: Vec<FenceName>,
    },
    /// A server's guard has armed a watchdog, which resets the machine if the guard dies.
    WatchdogArmed {
        server: ServerName,
        /// The incarnation that reports it (R5).
        incarnation: Incarnation,
        /// The watchdog's timeout.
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
    /// A server reports drift: resources that run there although it does not own them, or that run outside its control.
    /// It also reports how far its probes for them have got. Needs level 14.
    ReportDrift { server: ServerName, update: DriftUpdate },
    /// A member with a copy of the registry announces its version and feature level.
    Announce {
        server: ServerName,
        /// The incarnation that reports it (R5); zero for a witness.
        incarnation: Incarnation,
        speaks: SupportedVersion,
    },
    /// Every member supports this level, so entries may now require it.
    RaiseLevel {
        /// Higher than the current level.
        level: Level,
    },
    /// A fenced server has been unfenced.
    FenceLifted { server: ServerName },
    /// Removes a server that is down from the cluster, and retires its Raft id.
    RemoveServer {
        server: ServerName,
        /// The configuration without the server.
        config: ClusterConfig,
        /// The operator's file without the server, as in [`Command::PushConfig`]. Needs level 6.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        text: Option<String>,
    },
    /// Changes a mirrored volume's state (R25).
    Volume { volume: VolumeName, command: VolumeCommand },
    /// Changes a program's claim on a lock, or its membership of a crew (a process group). Needs level 8.
    Claim { command: ClaimCommand },
    /// A step of a drill. Needs level 15.
    Drill { group: GroupName, step: crate::drill::record::DrillStep },
    /// An operator resets a group's counters.
    ResetFailures { group: GroupName },
    /// One part of a command that is too large for one log entry: see [`parts`](super::parts). The command takes effect
    /// only with `Whole`. Needs level 7.
    Part {
        /// Identifies the attempt to send the command. All its parts have the same id.
        of: ProposalId,
        /// The part's index, from 0.
        number: u32,
        text: String,
    },
    /// Applies the command that arrived in parts. Needs level 7.
    Whole {
        /// The id that the parts were sent with.
        of: ProposalId,
    },
}

/// The failover counter that a release increments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Charge {
    Resource(ResourceName),
    Monitor(MonitorName),
}

/// The result of `apply`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// Accepted as this revision.
    Applied {
        revision: Revision,
        /// The Raft id that a [`Command::Join`] assigned.
        raft_id: Option<RaftId>,
    },
    /// Refused; nothing changed.
    Refused(Refusal),
}

// Former names.
#[doc(hidden)]
pub use self::ClusterModeLabel as ModeWord;
