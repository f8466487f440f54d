//! Which words may stand in the registry: its level, while servers of several versions share it.
//!
//! A log entry is read by every member, also by one that is started again much later with the
//! version that it has. So nothing is written that a member cannot read:
//!
//! 1. every program has a level, the highest whose words it knows ([`KNOWN`]), and says it at each
//!    start ([`Command::Announce`]);
//! 2. the leader raises the registry's level once all members have announced a higher one
//!    ([`next_level`], [`Command::RaiseLevel`]); it never falls;
//! 3. what needs a higher level than the registry has ([`needs`]) is refused by whoever would propose
//!    it, by the leader before it is in the log, and by `apply`.
//!
//! Who adds a command, a reason, a refusal, or a field of what they carry, adds a level, and says
//! here what needs it; the matches below have no wildcard, so that nobody forgets a variant.
//! Level 2: an operator's own words for what they do ([`Reason::Said`]). Level 3: patience: the ladder is
//! climbed anew after a pause, what a group lacks of the outside, and what a changed group still holds.
//! Level 4: resources of types that are tables ([`ResourceKind::Typed`](crate::config::ResourceKind)), for
//! every such type, and monitors of kinds that only who looks knows. Level 5: servers on standby,
//! monitors in an operator's hand, limits of programs and what they do when a server is back. Level 6: agents
//! with roles, addresses that know their home, and the operator's own text of the configuration. Level 7: who
//! may still call, changes that come in parts, and wishes that come back from a backup. Level 8: what people and
//! programs share: alerts that somebody has seen, named groups and locks, and a second authority. Level 9: what
//! somebody proves who they are with: certificates of members that end, and passwords for the web manager. Level 10:
//! a `detect` that the cluster sets itself. Level 11: what an incarnation may still do after it was lost, such as its
//! leftover resources.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use super::{Command, Key, Refusal, State, keys::KeysCommand, mirror::VolumeCommand, state::FailureKind};
use crate::{
    config::ClusterConfig,
    ids::{Revision, ServerName},
    reason::Reason,
};

/// How much of the registry's vocabulary is known, or used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Level(pub u32);

impl Level {
    /// What every version knows, and what a registry has that says nothing.
    pub const BASE: Self = Self(1);
    /// With an operator's own words.
    pub const OWN_WORDS: Self = Self(2);
    /// With what lets a group wait, and be tried again.
    pub const PATIENCE: Self = Self(3);
    /// With resources that are kept as their type's table says.
    pub const TYPES: Self = Self(4);
    /// With what an operator sets aside for a while: servers on standby, and suspended monitors; and with limits of
    /// programs.
    pub const SET_ASIDE: Self = Self(5);
    /// With agents that have roles, addresses away from home, and the configuration as the operator wrote it.
    pub const ROLES: Self = Self(6);
    /// With who may still call, with changes that come in parts, and with wishes that come back from a backup.
    pub const ACCESS: Self = Self(7);
    /// With what people and programs share: alerts that somebody has seen, named groups and locks, and a second
    /// authority beside the first.
    pub const SHARED: Self = Self(8);
    /// With certificates of members that end, keys of theirs that change, and passwords for the web manager.
    pub const CREDENTIALS: Self = Self(9);
    /// With a `detect` that the cluster sets itself, and members that stand for election in turn.
    pub const KNOB: Self = Self(10);
    /// With what an incarnation may still do after it was lost.
    pub const INCARNATIONS: Self = Self(11);
}

/// The highest level that this program knows.
#[cfg(not(feature = "level-1"))]
pub const KNOWN: Level = Level::INCARNATIONS;
/// The highest level that this program knows.
#[cfg(feature = "level-1")]
pub const KNOWN: Level = Level::BASE;

impl Default for Level {
    fn default() -> Self {
        Self::BASE
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// What a member's program says of itself at its start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spoken {
    /// The highest level that it reads, or lower, where it is held back so that the older version
    /// can be started again.
    pub level: Level,
    /// Its version, for people.
    pub version: String,
}

impl Spoken {
    /// This program, which reads all that it knows.
    #[must_use]
    pub fn here(version: impl Into<String>) -> Self {
        Self { level: KNOWN, version: version.into() }
    }
}

/// The level that a command with this reason needs.
#[must_use]
pub fn needs(command: &Command, reason: Option<&Reason>) -> Level {
    of_command(command).max(reason.map_or(Level::BASE, of_reason))
}

fn of_command(command: &Command) -> Level {
    match command {
        Command::SetConfig { config } | Command::RemoveServer { config, text: None, .. } => of_config(config),
        Command::PushConfig { config, .. } | Command::RemoveServer { config, .. } => {
            of_config(config).max(Level::ROLES)
        }
        // The first configuration is written before anybody can have said what they read.
        Command::Initialise { .. }
        | Command::IssueToken { .. }
        | Command::Join { .. }
        | Command::ServerStarted { .. }
        | Command::ServerGone { .. }
        | Command::ServerStopped { .. }
        | Command::ServerLeave { .. }
        | Command::SetMode { .. }
        | Command::StartGroup { .. }
        | Command::FillPools { .. }
        | Command::StopGroup { .. }
        | Command::MoveGroup { .. }
        | Command::Assign { .. }
        | Command::Release { .. }
        | Command::Released { .. }
        | Command::CountRestart { .. }
        | Command::MonitorReport { .. }
        | Command::Steady { .. }
        | Command::Finally { .. }
        | Command::NoteTieBreak { .. }
        | Command::RequestFence { .. }
        | Command::FenceTried { .. }
        | Command::ServerFenced { .. }
        | Command::WatchdogArmed { .. }
        | Command::FenceLifted { .. }
        | Command::ResetFailures { .. }
        | Command::Announce { .. }
        | Command::RaiseLevel { .. } => Level::BASE,
        Command::Report { report, .. } => {
            report.failed.as_ref().map_or(Level::BASE, |failed| failed.kind.level())
        }
        Command::CountRetry { kind, .. } => kind.level(),
        Command::ClimbAnew { .. } | Command::Lacks { .. } => Level::PATIENCE,
        Command::ServerStandby { .. }
        | Command::ServerResume { .. }
        | Command::MonitorSuspend { .. }
        | Command::MonitorResume { .. }
        | Command::MonitorFail { .. } => Level::SET_ASIDE,
        Command::Note { .. } => Level::ROLES,
        Command::Alerts { .. } => Level::SHARED,
        Command::JoinByKey { .. }
        | Command::ShowKey { .. }
        | Command::IssueCertificate { .. }
        | Command::Revoke { .. }
        | Command::Part { .. }
        | Command::Whole { .. }
        | Command::Restore { .. } => Level::ACCESS,
        Command::Keys { command: KeysCommand::Certify { .. } | KeysCommand::Uses { .. } } => {
            Level::CREDENTIALS
        }
        Command::Keys { .. } => Level::SHARED,
        Command::Password { .. } => Level::CREDENTIALS,
        Command::SetKnob { .. } => Level::KNOB,
        Command::ExpireLeaseBounds { .. } => Level::INCARNATIONS,
        Command::Leftovers { .. } => Level::INCARNATIONS,
        Command::Claim { command: super::claims::ClaimCommand::Pin { .. } } => Level::INCARNATIONS,
        Command::Claim { .. } => Level::SHARED,
        Command::Volume { command, .. } => of_volume(command),
    }
}

/// What stands in a configuration.
#[must_use]
pub fn of_config(config: &ClusterConfig) -> Level {
    let monitors = config.monitors.values().map(|monitor| monitor.kind.level());
    let resources = config.all_resources().map(|resource| resource.kind.level());
    // Members of before know one promoted instance, in a group.
    let promoters = config.resources.values().filter(|alone| alone.resource.kind.promotes().is_some());
    let promoters = promoters.map(|_| Level::ACCESS);
    let notices = (!config.settings.notify.is_empty()).then_some(Level::SHARED);
    let least = config.settings.least_detect.map(|_| Level::KNOB);
    monitors.chain(resources).chain(promoters).chain(notices).chain(least).fold(Level::BASE, Level::max)
}

impl FailureKind {
    fn level(self) -> Level {
        match self {
            Self::Start | Self::Ended | Self::Stop | Self::Found | Self::TooOften => Level::BASE,
            Self::Misconfigured => Level::ROLES,
        }
    }

    /// The same in the words of a registry of that level.
    #[must_use]
    pub fn at(self, level: Level) -> Self {
        if self.level() <= level { self } else { Self::Start }
    }
}

fn of_volume(command: &VolumeCommand) -> Level {
    match command {
        VolumeCommand::Form { .. }
        | VolumeCommand::Open { .. }
        | VolumeCommand::Outdate { .. }
        | VolumeCommand::UpToDate { .. }
        | VolumeCommand::Resize { .. }
        | VolumeCommand::Close { .. }
        | VolumeCommand::Force { .. }
        | VolumeCommand::Forget => Level::BASE,
    }
}

fn of_reason(reason: &Reason) -> Level {
    match reason {
        Reason::ClusterStarted
        | Reason::OperatorStarted { .. }
        | Reason::OperatorStopped { .. }
        | Reason::OperatorMoved { .. }
        | Reason::ServerGone { .. }
        | Reason::ServerLeaving { .. }
        | Reason::ClusterStopping
        | Reason::StartFailed { .. }
        | Reason::ResourceFailed { .. }
        | Reason::HomeIsBack { .. }
        | Reason::StillWanted
        | Reason::NotConfigured
        | Reason::MonitorFound { .. }
        | Reason::FailedTooOften { .. }
        | Reason::DependencyStopped { .. }
        | Reason::PulledUp { .. }
        | Reason::NeededBy { .. }
        | Reason::PoolChanged { .. }
        | Reason::PoolsFilled { .. }
        | Reason::ServerJoined { .. }
        | Reason::ServerStarted { .. }
        | Reason::LeaseRanOut { .. }
        | Reason::SaidSo
        | Reason::Fenced { .. } => Level::BASE,
        #[cfg(not(feature = "level-1"))]
        Reason::Said { .. } => Level::OWN_WORDS,
        Reason::Lacks { .. } => Level::PATIENCE,
        Reason::InstanceStopped { .. } => Level::ROLES,
        Reason::ServerOnStandby { .. } | Reason::StandbyOver | Reason::SuspensionOver => Level::SET_ASIDE,
    }
}

impl State {
    /// The level of this registry.
    #[must_use]
    pub fn level(&self) -> Level {
        self.level.as_ref().map_or(Level::BASE, |level| level.value)
    }

    /// What each member that keeps the registry has said that it reads.
    fn said(&self) -> impl Iterator<Item = (&ServerName, Option<Level>)> {
        let readers = self.servers.iter().filter(|(_, server)| server.config.value.role.may_vote());
        readers.filter_map(|(name, server)| {
            let spoken = server.presence.as_ref()?.value.speaks.as_ref();
            Some((name, spoken.map(|spoken| spoken.level)))
        })
    }

    /// The same; the lowest where it has not said.
    fn spoken(&self) -> impl Iterator<Item = (&ServerName, Level)> {
        self.said().map(|(name, level)| (name, level.unwrap_or_default()))
    }

    /// Whether the registry is below a level only because somebody has not spoken yet, or nobody has raised
    /// it: a cluster that has just begun gets there by itself.
    #[must_use]
    pub fn is_soon_at(&self, level: Level) -> bool {
        self.level() < level && self.said().all(|(_, said)| said.is_none_or(|said| said >= level))
    }

    /// The members that keep the registry from a level, because they do not read it or have not said
    /// that they do.
    #[must_use]
    pub fn below(&self, level: Level) -> BTreeSet<ServerName> {
        self.spoken().filter(|(_, speaks)| *speaks < level).map(|(name, _)| name.clone()).collect()
    }

    /// Why a level is not to be used now.
    #[must_use]
    pub fn not_yet(&self, needs: Level) -> Refusal {
        Refusal::NotYet { needs, level: self.level(), below: self.below(needs).into_iter().collect() }
    }

    /// The highest level that any member has announced.
    #[must_use]
    pub fn highest_spoken(&self) -> Level {
        self.spoken().map(|(_, level)| level).max().unwrap_or_default()
    }
}

/// The level that the registry can be raised to, and what that was read from (R12): the lowest that
/// all its members have announced. One that is down counts too: it reads the log when it returns.
#[must_use]
pub fn next_level(state: &State) -> Option<(Level, Vec<(Key, Revision)>)> {
    let level = state.spoken().map(|(_, level)| level).min()?;
    if level <= state.level() {
        return None;
    }
    let members = state.spoken().map(|(name, _)| Key::Presence(name.clone()));
    let read = members.chain([Key::Level]).map(|key| {
        let revision = state.revision_of(&key);
        (key, revision)
    });
    Some((level, read.collect()))
}
