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

use std::collections::BTreeSet;

pub use super::state::level::{KNOWN, Level, SupportedVersion};
use super::{
    Command, Key, Refusal, State,
    keys::KeysCommand,
    mirror::{VolumeCommand, volumes_of},
    state::FailureKind,
};
use crate::{
    config::ClusterConfig,
    ids::{Revision, ServerName},
    internal::added_commands::AddedCommand,
    reason::Reason,
};

/// The level that a command with this reason needs.
#[must_use]
pub fn needs(command: &Command, reason: Option<&Reason>) -> Level {
    of_command(command).max(reason.map_or(Level::BASE, of_reason))
}

/// Like [`needs`], for an added command that has been decoded already.
pub(super) fn needs_added(command: &AddedCommand, reason: Option<&Reason>) -> Level {
    command.level().max(reason.map_or(Level::BASE, of_reason))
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
        Command::Note { .. } => AddedCommand::level_of(command).unwrap_or(Level::ROLES),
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
        Command::SetKnob { .. } => Level::ADAPTIVE_DETECT,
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

/// The level that a configuration needs. `config/level.rs` has the level of each field.
#[must_use]
pub fn of_config(config: &ClusterConfig) -> Level {
    let has_routed =
        config.all_resources().any(|resource| resource.kind.is_routed(&config.settings.networks));
    // Not a part of a group's own level: a group that moves a replica has three servers at lower levels too.
    let has_three_replicas =
        config.groups.values().any(|group| group.servers.len() > 2 && volumes_of(group).next().is_some());
    let level_if = |is_used, level| if is_used { level } else { Level::BASE };
    config
        .level()
        .max(level_if(has_routed, Level::RECIPES))
        .max(level_if(has_three_replicas, Level::THREE_REPLICAS))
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
