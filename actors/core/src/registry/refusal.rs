//! The reasons for which `apply` refuses a command. The variants are stored, but their texts are not.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Key, claims::ClaimRefusal, level::Level, state::ClusterMode};
use crate::ids::{
    Epoch, GroupName, Incarnation, Lineage, MonitorName, PoolName, ResourceName, Revision, ServerName,
    VolumeName,
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// R12: an object that the decision read has changed since.
    #[error("{key} has changed since this was decided (revision {now}, decided on {then})")]
    MovedOn {
        key: Key,
        /// Its revision when the decision was made.
        then: Revision,
        /// Its revision now.
        now: Revision,
    },
    /// R24: meant for another registry.
    #[error("this registry has another cluster ID; the command was meant for {0:?}")]
    OtherLineage(Option<Lineage>),
    /// Parts of it are missing. Needs level 7 of the registry.
    #[error("parts of the change are missing")]
    NotWhole,
    /// Another rotation has begun since. Needs level 8.
    #[error("that key rotation is not the current one")]
    OtherKeys,
    /// These members do not trust the new keys yet. Needs level 8.
    #[error("the new keys are not yet trusted by {}", list(.0))]
    KeysNotTaken(Vec<ServerName>),
    /// These members have not yet switched to the previous rotation's keys. Needs level 8.
    #[error("the previous key rotation is still in progress; waiting for {}", list(.0))]
    KeysChangeOver(Vec<ServerName>),
    #[error("the registry is already initialised")]
    AlreadyInitialised,
    #[error("no server is called {0}")]
    NoSuchServer(ServerName),
    #[error("no group is called {0}")]
    NoSuchGroup(GroupName),
    #[error("server {0} has not joined the cluster")]
    NotJoined(ServerName),
    /// R5: not the current incarnation.
    #[error("server {server} is incarnation {current}, not {named}")]
    OtherIncarnation {
        server: ServerName,
        /// The one the command names.
        named: Incarnation,
        current: Incarnation,
    },
    /// The incarnation is already down.
    #[error("server {0} is down")]
    ServerDown(ServerName),
    /// R13: the group still has an owner.
    #[error("group {group} is still owned by {owner}")]
    StillOwned { group: GroupName, owner: ServerName },
    /// The command cites another epoch.
    #[error("group {group} is at epoch {current}, not {named}")]
    OtherEpoch {
        group: GroupName,
        /// The one the command names.
        named: Epoch,
        current: Epoch,
    },
    #[error("there is no volume {0}")]
    NoSuchVolume(VolumeName),
    #[error("volume {0} already exists")]
    VolumeKnown(VolumeName),
    /// Not under the present epoch of the volume, or not by its owner (R25).
    #[error("volume {volume} is at epoch {current}, not {named}, or open elsewhere")]
    OtherVolumeEpoch {
        volume: VolumeName,
        /// The one the command names.
        named: Epoch,
        current: Epoch,
    },
    /// Only a good replica may be opened.
    #[error("the replica of volume {volume} on {server} is not up to date")]
    NotGood { volume: VolumeName, server: ServerName },
    /// R25: at least one replica must stay good.
    #[error("that would leave volume {0} without an up-to-date replica")]
    LastGood(VolumeName),
    #[error("volume {volume} is open on {server}")]
    VolumeOpen { volume: VolumeName, server: ServerName },
    #[error("group {group} is not owned by {server}")]
    NotOwner { group: GroupName, server: ServerName },
    #[error("group {group} may not run on {server}")]
    NotAllowed { group: GroupName, server: ServerName },
    #[error("group {group} runs on {server} already")]
    AlreadyRuns { group: GroupName, server: ServerName },
    #[error("group {0} is not running")]
    NotRunning(GroupName),
    /// The group is stopping already.
    #[error("group {0} is already being stopped or moved")]
    Busy(GroupName),
    #[error("no other server can take group {0} now")]
    NowhereToGo(GroupName),
    /// The join token is unknown, used, expired, or for another server.
    #[error("the join token {0}")]
    Token(TokenRefusal),
    /// A configuration that would take a server out that has joined.
    #[error("server {0} has joined and cannot be left out of the configuration")]
    ServerInUse(ServerName),
    #[error("no server pool is called {0}")]
    NoSuchPool(PoolName),
    /// The pool would have more servers than it may.
    #[error("server pool {pool} is limited to {max} servers")]
    PoolFull { pool: PoolName, max: u32 },
    /// The server may not be in that pool.
    #[error("server {server} may not be in server pool {pool}")]
    NotForPool { pool: PoolName, server: ServerName },
    #[error("no monitor is called {0}")]
    NoSuchMonitor(MonitorName),
    /// Stopping it would stop others that run.
    #[error("stopping {group} would stop {}, which depend on it", list(.dependents))]
    StopsOthers {
        group: GroupName,
        /// The groups that would stop with it.
        dependents: Vec<GroupName>,
    },
    #[error("{0} is disabled")]
    Disabled(GroupName),
    /// An exclusive group is there already.
    #[error("group {group} cannot share {server} with {other}")]
    Exclusive {
        group: GroupName,
        server: ServerName,
        /// The conflicting group.
        other: GroupName,
    },
    /// The server is in none of its pools.
    #[error("{server} is in no server pool that {group} may use")]
    NotInPool { group: GroupName, server: ServerName },
    /// Its instance there does not run, or its agent says that it may not be promoted.
    #[error("{server} has no instance of {resource} that {group} can promote now")]
    NotFit { group: GroupName, server: ServerName, resource: ResourceName },
    /// The server does not meet `require_attributes` or `prefer_healthy`, and another does. Needs level 14.
    #[error("{group} requires {unmet}")]
    RuleUnmet { group: GroupName, unmet: String },
    /// R15: a newer record is known.
    #[error("tie-break record {named} is older than {known}")]
    OlderRecord { known: u64, named: u64 },
    /// At most one fencing at a time.
    #[error("server {0} is already being fenced")]
    FencingUnderWay(ServerName),
    /// This incarnation has been fenced.
    #[error("server {0} has already been fenced")]
    AlreadyFenced(ServerName),
    /// No fencing was requested for that incarnation.
    #[error("no fencing of server {0} is known")]
    NotFenced(ServerName),
    /// R36: a timeout is not enough; fencing must be confirmed.
    #[error("server {0} has fencing devices: it must be fenced, and a timeout cannot declare it dead")]
    FenceFirst(ServerName),
    /// It has been fenced, and not unfenced since.
    #[error("server {0} is fenced, and has not been unfenced yet")]
    StillFenced(ServerName),
    /// R42: the group must not start beside what is left of it.
    #[error("server {server} has not stopped all resources of group {group} yet")]
    Leftover {
        /// The group that is blocked there.
        group: GroupName,
        /// The server with the leftover.
        server: ServerName,
    },
    /// It must have stopped first.
    #[error("server {0} is up; stop it first")]
    StillUp(ServerName),
    #[error("server {0} is on standby")]
    OnStandby(ServerName),
    #[error("server {0} is not on standby")]
    NotOnStandby(ServerName),
    /// Needs level 14.
    #[error("group {0} is in maintenance")]
    InMaintenance(GroupName),
    /// Needs level 14.
    #[error("group {0} has no maintenance to end")]
    NotInMaintenance(GroupName),
    /// Needs level 14.
    #[error("group {0} could not start again on its server, so it is not stopped")]
    CannotRestart(GroupName),
    /// Needs level 14.
    #[error("a group is already called {0}")]
    GroupExists(GroupName),
    /// Needs level 14.
    #[error("the name {name} is reserved: it is the original name of group {group}")]
    NameReserved { name: GroupName, group: GroupName },
    /// Needs level 14.
    #[error("group {0} is neither online nor stopped")]
    NotSettled(GroupName),
    #[error("monitor {0} is suspended")]
    MonitorSuspended(MonitorName),
    #[error("monitor {0} is not suspended")]
    MonitorNotSuspended(MonitorName),
    /// A failure can be simulated only where the monitor is active.
    #[error("monitor {monitor} is not active on {server}")]
    DoesNotLook { monitor: MonitorName, server: ServerName },
    /// A witness never holds a lease, so it cannot start or go on standby as a server.
    #[error("{0} is a witness, not a server")]
    RunsNoGroups(ServerName),
    /// Another machine is, or was, that server.
    #[error("server {0} is registered with another key")]
    OtherKey(ServerName),
    /// A member is removed, not revoked.
    #[error("that is the key of server {0}, which is a member")]
    KeyOfMember(ServerName),
    /// Some member does not support the level that this needs.
    #[error(
        "this needs feature level {needs}, but the cluster is at level {level}{}",
        upgrade_hint(.below)
    )]
    NotYet {
        needs: Level,
        level: Level,
        /// The members that support a lower level, or have not announced one.
        below: Vec<ServerName>,
    },
    /// A member's version does not support the registry's level.
    #[error(
        "{server} supports feature level {speaks}, but the cluster is at level {level}: its version is too old"
    )]
    TooOld { server: ServerName, speaks: Level, level: Level },
    /// A claim on a lock or a crew was refused. Needs level 8.
    #[error(transparent)]
    Claim(ClaimRefusal),
    /// The cluster is not in a mode in which this makes sense.
    #[error("the cluster is {0}")]
    WrongMode(ClusterModeLabel),
}

fn list(names: &[impl fmt::Display]) -> String {
    names.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// `: kiki, lala must be upgraded first`
fn upgrade_hint(below: &[ServerName]) -> String {
    match below {
        [] => ", which is about to be raised".to_owned(),
        [one] => format!(": {one} must be upgraded first"),
        some => format!(
            ": {} must be upgraded first",
            some.iter().map(ServerName::as_str).collect::<Vec<_>>().join(", ")
        ),
    }
}

/// Displays a [`ClusterMode`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "ModeWord")]
pub struct ClusterModeLabel(pub ClusterMode);

impl fmt::Display for ClusterModeLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            ClusterMode::Running => "running",
            ClusterMode::Suspended => "suspended",
            ClusterMode::Stopping(_) => "shutting down",
        })
    }
}

/// What is wrong with a join token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum TokenRefusal {
    /// Never issued, or the secret is wrong.
    #[error("is not known here")]
    Unknown,
    #[error("has already been used")]
    Used,
    #[error("has expired")]
    Expired,
    #[error("was issued for another server")]
    OtherServer,
    /// Not issued for this name, and a witness has already joined under it: that witness may still be
    /// running.
    #[error(
        "names no server, and a witness has already joined under this name: replacing it needs a token for \
         that name"
    )]
    OpenForWitness,
}

// Former names.
#[doc(hidden)]
pub use self::ClusterModeLabel as ModeWord;
