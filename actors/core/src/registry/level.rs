//! Feature levels, which let servers of different versions share the registry during a rolling upgrade.
//!
//! Every member reads every log entry, even a member that restarts much later with an old version. Nothing
//! may therefore be written that some member cannot read:
//!
//! 1. each version supports levels up to [`KNOWN`], and announces that at each start ([`Command::Announce`]);
//! 2. the leader raises the registry's level once all members have announced a higher one ([`next_level`],
//!    [`Command::RaiseLevel`]); it is never lowered;
//! 3. a command that [`needs`] a higher level is refused by its proposer, by the leader before it enters the
//!    log, and by `apply`.
//!
//! A new command, reason, refusal or field needs a new level, declared here and described on its constant of
//! [`Level`]. The matches below have no wildcard, so that no variant is forgotten.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use super::{Command, Key, Refusal, State, keys::KeysCommand, mirror::VolumeCommand, state::FailureKind};
use crate::{
    config::{ClusterConfig, QuorumLoss},
    ids::{Revision, ServerName},
    membership::adaptive_detect,
    reason::Reason,
};

/// A feature level of the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Level(pub u32);

impl Level {
    /// Supported by every version; the level of a registry that records none.
    pub const BASE: Self = Self(1);
    /// Free-text reasons from operators (`Reason::Said`).
    pub const OWN_WORDS: Self = Self(2);
    /// Escalation that restarts after a pause, missing external prerequisites, and resources that a
    /// reconfigured group still holds.
    pub const PATIENCE: Self = Self(3);
    /// Table-defined resource types ([`ResourceKind::Typed`](crate::config::ResourceKind)) and monitor kinds.
    pub const TYPES: Self = Self(4);
    /// Standby servers, suspended monitors and simulated failures, limits of programs, and their actions when
    /// a server returns.
    pub const SET_ASIDE: Self = Self(5);
    /// Promotable agents, addresses with a home server, and the operator's original configuration text.
    pub const ROLES: Self = Self(6);
    /// Credential tracking and revocation, multi-part commands, and restoring from a backup.
    pub const ACCESS: Self = Self(7);
    /// Alerts, locks and crews, and CA rotation.
    pub const SHARED: Self = Self(8);
    /// Member certificates that expire, member key changes, and passwords for the web manager.
    pub const CREDENTIALS: Self = Self(9);
    /// Adaptive `detect`, and staggered elections.
    pub const KNOB: Self = Self(10);
    /// What a lost incarnation may still do: lease bounds, leftover resources and pinned locks.
    pub const INCARNATIONS: Self = Self(11);
    /// Isolation instead of a stop at lease expiry, failover delays, announced pauses and exempt groups.
    pub const ISOLATION: Self = Self(12);
    /// The results of verifying a mirrored volume, its `verify_every` and its `disk_timeout`.
    pub const INTEGRITY: Self = Self(13);
    /// Maintenance, restarts and renames of groups, strays, degraded health checks, server attributes, init scripts
    /// and fabric fencing.
    pub const MAINTENANCE: Self = Self(14);
    /// Incidents, named receivers of notifications, and the settings of metrics and traces.
    pub const INCIDENTS: Self = Self(15);
    /// Health ports, routed addresses, and groups that prefer a healthy server.
    pub const RECIPES: Self = Self(16);
    /// A replaced replica stays until its successor is up to date; the snapshot keys of a mirrored disk.
    pub const REPLICAS: Self = Self(17);
    /// The `postgresql` type. The registry orders the records of a replicated database, and raises its alerts.
    pub const POSTGRESQL: Self = Self(18);
    /// An outage after a failed health check lasts until that check passes; deliveries stay out of the history; a
    /// template's `secret_file`.
    pub const PAGING: Self = Self(19);
    /// A revocation marks its server as down, and the same incarnation may return to the groups that wait for it.
    pub const AWAITED: Self = Self(20);
    /// Incidents count the outages of services, and a closed one is not reopened; the alert `port-blocked`; traces
    /// over HTTPS.
    pub const VERDICTS: Self = Self(21);
    /// A server's late report also corrects the beginning of an outage that has reopened an incident, and a database's
    /// outage lasts until its first commit.
    pub const WHOLE_OUTAGES: Self = Self(22);
    /// A server's report of a gap covers the groups that have left it since, continues the incident of its link, and
    /// backdates no later loss. A database is down from before its report that commits wait.
    pub const GAP_REPORTS: Self = Self(23);
    /// Changes and derived alerts are also stored as [events](crate::events).
    pub const EVENTS: Self = Self(24);
    /// A group keeps, or regains, a server that is up to date in all its mirrored volumes.
    pub const COMPLETE_SERVERS: Self = Self(25);
    /// An outage of any cause lasts until the health checks that start with the service have answered, and a degraded
    /// answer counts. A reboot does not continue the closed incident of another server.
    pub const FIRST_PASS: Self = Self(26);
    /// The replica of a stopped group's only complete server can be outdated, so that it is rebuilt. A push keeps the
    /// areas through which a diskless primary serves.
    pub const OFFLINE_REBUILD: Self = Self(27);
    /// The key `acknowledge` of a mirrored disk.
    pub const WRITE_CACHE: Self = Self(28);
}

/// The highest level that this version supports.
#[cfg(not(feature = "level-1"))]
pub const KNOWN: Level = Level::WRITE_CACHE;
/// The highest level that this version supports.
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

/// The version and feature level that a member announces at its start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Spoken")]
pub struct SupportedVersion {
    /// The highest level that it supports, or a lower one if it is held back to allow a downgrade.
    pub level: Level,
    /// Informational.
    pub version: String,
}

impl SupportedVersion {
    /// This build, at its highest level.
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
        // The first configuration is written before any member has announced a level.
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
        Command::Alerts { command: super::alerts::AlertCommand::Delivered { .. } } => Level::INCIDENTS,
        Command::Alerts { .. } => Level::SHARED,
        Command::JoinByKey { .. }
        | Command::ShowKey { .. }
        | Command::IssueCertificate { .. }
        | Command::Revoke { .. }
        | Command::Part { .. }
        | Command::Whole { .. } => Level::ACCESS,
        Command::Restore { config, .. } => of_config(config).max(Level::ACCESS),
        Command::Keys { command: KeysCommand::Certify { .. } | KeysCommand::Uses { .. } } => {
            Level::CREDENTIALS
        }
        Command::Keys { .. } => Level::SHARED,
        Command::Password { .. } => Level::CREDENTIALS,
        Command::Session { .. } => Level::INCIDENTS,
        Command::ReportGap { .. } => Level::INCIDENTS,
        Command::SetKnob { .. } => Level::KNOB,
        Command::Drill { .. } => Level::INCIDENTS,
        Command::ExpireLeaseBounds { .. } => Level::INCARNATIONS,
        Command::ReportDrift { .. } => Level::MAINTENANCE,
        Command::Leftovers { .. } => Level::INCARNATIONS,
        Command::RevokeGroups { .. }
        | Command::ServerPause { .. }
        | Command::RodeThrough { .. }
        | Command::EndExemption { .. } => Level::ISOLATION,
        Command::Claim { command: super::claims::ClaimCommand::Pin { .. } } => Level::INCARNATIONS,
        Command::Claim { .. } => Level::SHARED,
        Command::Restart { .. }
        | Command::Restarted { .. }
        | Command::BeginMaintenance { .. }
        | Command::EndMaintenance { .. } => Level::MAINTENANCE,
        Command::RenameGroup { config, .. } => of_config(config).max(Level::MAINTENANCE),
        Command::Volume { command, .. } => of_volume(command),
    }
}

/// The level that a configuration needs.
#[must_use]
pub fn of_config(config: &ClusterConfig) -> Level {
    let monitors = config.monitors.values().map(|monitor| monitor.kind.level());
    let resources = config.all_resources().map(|resource| resource.kind.level());
    // Older members support only one promoted instance, in a group.
    let promoters = config.resources.values().filter(|alone| alone.resource.kind.promotes().is_some());
    let promoters = promoters.map(|_| Level::ACCESS);
    let fences = config.settings.fences.values().map(|fence| fence.kind.level());
    let sets_probes = config.settings.probe_interval.is_some()
        || config.all_resources().any(|resource| resource.on_stray.is_some());
    let resources = resources.chain(sets_probes.then_some(Level::MAINTENANCE));
    let has_routed =
        config.all_resources().any(|resource| resource.kind.is_routed(&config.settings.networks));
    let resources = resources.chain(has_routed.then_some(Level::RECIPES));
    let notices = Some(config.settings.notify.level());
    let least =
        config.settings.least_detect.map(|least| match adaptive_detect::values().any(|step| step == least) {
            true => Level::KNOB,
            false => Level::ISOLATION,
        });
    let groups = config.groups.values();
    let isolates =
        groups.filter(|group| group.on_quorum_loss == QuorumLoss::Isolate || group.failover_delay.is_some());
    let all = monitors
        .chain(resources)
        .chain(promoters)
        .chain(config.uses_health_or_standalone_units().then_some(Level::RECIPES))
        .chain(config.uses_attributes().then_some(Level::MAINTENANCE))
        .chain(fences)
        .chain((!config.settings.telemetry.is_off()).then_some(Level::INCIDENTS))
        .chain(config.settings.telemetry.traces.iter().filter(|it| it.uses_tls()).map(|_| Level::VERDICTS))
        .chain(notices)
        .chain(least);
    all.chain(isolates.map(|_| Level::ISOLATION)).fold(Level::BASE, Level::max)
}

impl FailureKind {
    fn level(self) -> Level {
        match self {
            Self::Start | Self::Ended | Self::Stop | Self::Found | Self::TooOften => Level::BASE,
            Self::Misconfigured => Level::ROLES,
        }
    }

    /// The nearest kind that exists at `level`.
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
        VolumeCommand::Verified { .. } => Level::INTEGRITY,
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
        Reason::OperatorRestarted { .. } | Reason::MaintenanceOver => Level::MAINTENANCE,
        Reason::InstanceStopped { .. } => Level::ROLES,
        Reason::RuleUnmet { .. } | Reason::AttributeUnchanged => Level::MAINTENANCE,
        Reason::ServerOnStandby { .. } | Reason::StandbyOver | Reason::SuspensionOver => Level::SET_ASIDE,
    }
}

impl State {
    #[must_use]
    pub fn level(&self) -> Level {
        self.level.as_ref().map_or(Level::BASE, |level| level.value)
    }

    /// The level that each member with a copy of the registry has announced.
    fn announced_levels(&self) -> impl Iterator<Item = (&ServerName, Option<Level>)> {
        let readers = self.servers.iter().filter(|(_, server)| server.config.value.role.may_vote());
        readers.filter_map(|(name, server)| {
            let supported = server.presence.as_ref()?.value.speaks.as_ref();
            Some((name, supported.map(|supported| supported.level)))
        })
    }

    /// The same, with the base level for a member that has not announced one.
    fn supported_levels(&self) -> impl Iterator<Item = (&ServerName, Level)> {
        self.announced_levels().map(|(name, level)| (name, level.unwrap_or_default()))
    }

    /// Whether `level` only awaits announcements or the leader's raise. A new cluster reaches it without
    /// intervention.
    #[must_use]
    pub fn is_soon_at(&self, level: Level) -> bool {
        self.level() < level
            && self
                .announced_levels()
                .all(|(_, announced)| announced.is_none_or(|announced| announced >= level))
    }

    /// The members that do not support `level`, or have not announced that they do.
    #[must_use]
    pub fn below(&self, level: Level) -> BTreeSet<ServerName> {
        self.supported_levels()
            .filter(|(_, supported)| *supported < level)
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// The refusal for a command that needs a higher level.
    #[must_use]
    pub fn not_yet(&self, needs: Level) -> Refusal {
        Refusal::NotYet { needs, level: self.level(), below: self.below(needs).into_iter().collect() }
    }

    /// The highest level that any member has announced.
    #[must_use]
    pub fn highest_spoken(&self) -> Level {
        self.supported_levels().map(|(_, level)| level).max().unwrap_or_default()
    }
}

/// The level that the registry can be raised to, and the revisions that this was read from (R12): the lowest
/// level that its members have announced. A member that is down counts too, because it reads the log when it
/// returns.
#[must_use]
pub fn next_level(state: &State) -> Option<(Level, Vec<(Key, Revision)>)> {
    let level = state.supported_levels().map(|(_, level)| level).min()?;
    if level <= state.level() {
        return None;
    }
    let members = state.supported_levels().map(|(name, _)| Key::Presence(name.clone()));
    let read = members.chain([Key::Level]).map(|key| {
        let revision = state.revision_of(&key);
        (key, revision)
    });
    Some((level, read.collect()))
}

// Former names.
#[doc(hidden)]
pub use self::SupportedVersion as Spoken;
