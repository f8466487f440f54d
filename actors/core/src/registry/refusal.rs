//! Why a command was refused.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Key, claims::ClaimRefusal, level::Level, state::ClusterMode};
use crate::ids::{
    Epoch, GroupName, Incarnation, Lineage, MonitorName, PoolName, ResourceName, Revision, ServerName,
    VolumeName,
};

/// Why a command was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// R12: an object that the decision read has changed since.
    #[error("{key} has changed since this was decided (revision {now}, decided on {then})")]
    MovedOn {
        /// Which.
        key: Key,
        /// Its revision when the decision was made.
        then: Revision,
        /// Its revision now.
        now: Revision,
    },
    /// R24: meant for another registry.
    #[error("this registry has another lineage; the command was meant for {0:?}")]
    OtherLineage(Option<Lineage>),
    /// Parts of it are missing. Needs level 7 of the registry.
    #[error("the change did not arrive whole")]
    NotWhole,
    /// The cluster has got other keys since. Needs level 8 of the registry.
    #[error("the cluster has other new keys by now, or none")]
    OtherKeys,
    /// Some would be left behind. Needs level 8 of the registry.
    #[error("{} cannot trust the new keys yet", list(.0))]
    KeysNotTaken(Vec<ServerName>),
    /// Servers are changing over. Needs level 8 of the registry.
    #[error("the cluster is changing over to the keys before these; {} still has to", list(.0))]
    KeysChangeOver(Vec<ServerName>),
    /// The registry has been initialised already.
    #[error("the registry has been initialised already")]
    AlreadyInitialised,
    /// No such server.
    #[error("no server is called {0}")]
    NoSuchServer(ServerName),
    /// No such group.
    #[error("no group is called {0}")]
    NoSuchGroup(GroupName),
    /// The server has not joined.
    #[error("server {0} has not joined the cluster")]
    NotJoined(ServerName),
    /// R5: not the current incarnation.
    #[error("server {server} is incarnation {current}, not {named}")]
    OtherIncarnation {
        /// Which server.
        server: ServerName,
        /// The one the command names.
        named: Incarnation,
        /// The current one.
        current: Incarnation,
    },
    /// The incarnation is already down.
    #[error("server {0} is down")]
    ServerDown(ServerName),
    /// R13: somebody still owns the group.
    #[error("group {group} is still owned by {owner}")]
    StillOwned {
        /// Which group.
        group: GroupName,
        /// By whom.
        owner: ServerName,
    },
    /// Not under the present ownership.
    #[error("group {group} is at epoch {current}, not {named}")]
    OtherEpoch {
        /// Which group.
        group: GroupName,
        /// The one the command names.
        named: Epoch,
        /// The current one.
        current: Epoch,
    },
    /// The registry has no such volume.
    #[error("there is no volume {0}")]
    NoSuchVolume(VolumeName),
    /// The volume has its facts already.
    #[error("volume {0} is known already")]
    VolumeKnown(VolumeName),
    /// Not under the present epoch of the volume, or not by its owner (R25).
    #[error("volume {volume} is at epoch {current}, not {named}, or open elsewhere")]
    OtherVolumeEpoch {
        /// Which volume.
        volume: VolumeName,
        /// The one the command names.
        named: Epoch,
        /// The current one.
        current: Epoch,
    },
    /// Only a good copy may be opened (T2).
    #[error("the copy of volume {volume} on {server} is not up to date")]
    NotGood {
        /// Which volume.
        volume: VolumeName,
        /// Whose copy.
        server: ServerName,
    },
    /// R25: the good copies are never none.
    #[error("that would leave volume {0} without a good copy")]
    LastGood(VolumeName),
    /// Somebody has it open.
    #[error("volume {volume} is open on {server}")]
    VolumeOpen {
        /// Which volume.
        volume: VolumeName,
        /// Where.
        server: ServerName,
    },
    /// The named server is not the owner.
    #[error("group {group} is not owned by {server}")]
    NotOwner {
        /// Which group.
        group: GroupName,
        /// Who is not.
        server: ServerName,
    },
    /// The server may not run the group.
    #[error("group {group} may not run on {server}")]
    NotAllowed {
        /// Which group.
        group: GroupName,
        /// Where not.
        server: ServerName,
    },
    /// The group runs already.
    #[error("group {group} runs on {server} already")]
    AlreadyRuns {
        /// Which group.
        group: GroupName,
        /// Where.
        server: ServerName,
    },
    /// The group is not running.
    #[error("group {0} is not running")]
    NotRunning(GroupName),
    /// The group is stopping already.
    #[error("group {0} is being stopped or moved already")]
    Busy(GroupName),
    /// No other server could take the group.
    #[error("no other server can take group {0} now")]
    NowhereToGo(GroupName),
    /// The join token is unknown, used, expired, or for another server.
    #[error("the join token {0}")]
    Token(TokenRefusal),
    /// A configuration that would take a server out that has joined.
    #[error("server {0} has joined and cannot be left out of the configuration")]
    ServerInUse(ServerName),
    /// No such server pool.
    #[error("no server pool is called {0}")]
    NoSuchPool(PoolName),
    /// The pool would have more servers than it may.
    #[error("server pool {pool} has no more than {max} servers")]
    PoolFull {
        /// Which pool.
        pool: PoolName,
        /// Its limit.
        max: u32,
    },
    /// The server may not be in that pool.
    #[error("server {server} may not be in server pool {pool}")]
    NotForPool {
        /// Which pool.
        pool: PoolName,
        /// Who not.
        server: ServerName,
    },
    /// No such monitor.
    #[error("no monitor is called {0}")]
    NoSuchMonitor(MonitorName),
    /// Stopping it would stop others that run.
    #[error("stopping {group} would stop {}, which depend on it", list(.dependents))]
    StopsOthers {
        /// Which group.
        group: GroupName,
        /// What would stop with it.
        dependents: Vec<GroupName>,
    },
    /// It is disabled.
    #[error("{0} is disabled")]
    Disabled(GroupName),
    /// An exclusive group is there already.
    #[error("group {group} does not share {server} with {other}")]
    Exclusive {
        /// Which group.
        group: GroupName,
        /// Where not.
        server: ServerName,
        /// Who is there.
        other: GroupName,
    },
    /// The server is in none of its pools.
    #[error("{server} is in no server pool that {group} may use")]
    NotInPool {
        /// Which group.
        group: GroupName,
        /// Where not.
        server: ServerName,
    },
    /// Its instance there does not run, or its agent says that it may not be promoted.
    #[error("{server} has no instance of {resource} that {group} could have promoted now")]
    NotFit {
        /// Which group.
        group: GroupName,
        /// Where not.
        server: ServerName,
        /// Whose instance.
        resource: ResourceName,
    },
    /// R15: a newer record is known.
    #[error("tie-break record {named} is older than {known}")]
    OlderRecord {
        /// The one that is known.
        known: u64,
        /// The one that the command names.
        named: u64,
    },
    /// At most one fencing at a time.
    #[error("server {0} is being fenced already")]
    FencingUnderWay(ServerName),
    /// This incarnation has been fenced.
    #[error("server {0} has been fenced already")]
    AlreadyFenced(ServerName),
    /// Nobody asked for that incarnation to be fenced.
    #[error("no fencing of server {0} is known")]
    NotFenced(ServerName),
    /// R36: its end is confirmed, never only waited for.
    #[error("server {0} has fencing devices: it is fenced, not judged by time")]
    FenceFirst(ServerName),
    /// It has been fenced, and its devices have not let it in again.
    #[error("server {0} has been fenced and was not let in again")]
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
    /// The server was told to take no groups.
    #[error("server {0} is on standby")]
    OnStandby(ServerName),
    /// Nothing is to be lifted.
    #[error("server {0} is not on standby")]
    NotOnStandby(ServerName),
    /// The monitor was told not to look.
    #[error("monitor {0} is suspended")]
    MonitorSuspended(MonitorName),
    /// Nothing is to be lifted.
    #[error("monitor {0} is not suspended")]
    MonitorNotSuspended(MonitorName),
    /// It finds nothing there, and nothing can be found in its name.
    #[error("monitor {monitor} does not look on {server} now")]
    DoesNotLook {
        /// Which.
        monitor: MonitorName,
        /// Where.
        server: ServerName,
    },
    /// A witness starts, as a server would: it never holds a lease.
    #[error("{0} is a witness, and not a server")]
    RunsNoGroups(ServerName),
    /// Another machine has the place of that server, or had it.
    #[error("server {0} is known by another key")]
    OtherKey(ServerName),
    /// Members are taken out, and not only refused.
    #[error("that is the key of server {0}, which is a member")]
    KeyOfMember(ServerName),
    /// Some member does not read what this would write.
    #[error(
        "this needs level {needs} of the registry, which is at {level}{}",
        held_back(.below)
    )]
    NotYet {
        /// The level that it needs.
        needs: Level,
        /// The registry's.
        level: Level,
        /// The members that read less, or have not said what they read.
        below: Vec<ServerName>,
    },
    /// A member's program does not read what is written here.
    #[error("{server} reads level {speaks} of the registry, which is at {level}: its program is too old")]
    TooOld {
        /// Whose.
        server: ServerName,
        /// What it reads.
        speaks: Level,
        /// The registry's level.
        level: Level,
    },
    /// A program does not get a place. Needs level 8 of the registry.
    #[error(transparent)]
    Claim(ClaimRefusal),
    /// The cluster is not in a mode in which this makes sense.
    #[error("the cluster is {0}")]
    WrongMode(ModeWord),
}

fn list(names: &[impl fmt::Display]) -> String {
    names.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// `: kiki, lala read less`
fn held_back(below: &[ServerName]) -> String {
    match below {
        [] => ", and about to be raised".to_owned(),
        [one] => format!(": {one} reads less"),
        some => format!(": {} read less", some.iter().map(ServerName::as_str).collect::<Vec<_>>().join(", ")),
    }
}

/// A mode as a word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModeWord(pub ClusterMode);

impl fmt::Display for ModeWord {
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
    /// Used before.
    #[error("has been used already")]
    Used,
    /// Too late.
    #[error("has expired")]
    Expired,
    /// Issued for another server.
    #[error("was issued for another server")]
    OtherServer,
    /// Issued for any server, and a witness has this place already: whether it runs is not known here.
    #[error("was issued for no server, and a witness has this place: only one for its name gives that away")]
    OpenForWitness,
}
