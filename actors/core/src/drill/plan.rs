//! Decides whether a drill may run, and forecasts its effect.

use std::{collections::BTreeSet, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    probe::{DrillProbe, watches},
    progress::{is_in_sync, is_online},
    record::{DrillFault, DrillStep},
};
use crate::{
    config::{FinalAction, GroupConfig, ResourceKind, TieBreak, instances::resource_of},
    ids::{Epoch, FenceName, GroupName, NetworkName, ResourceName, ServerName},
    monitor::summary,
    placement::forecast::{
        Change, ClusterSnapshot, Forecast, ForecastError, ForecastOutcome, StepKind, forecast,
    },
    registry::{
        Author, Command, Proposal, Refusal, Reply, State, apply,
        state::{ClusterMode, GroupEntry, MonitorState, ServerMode, Target},
    },
    time::WallTime,
    types::{DISK, NETWORK, PROMOTED, ROUTE, SCAN_VIP, VIP},
};

/// The longest `timeout`.
pub const MAX_TIMEOUT: Duration = Duration::from_secs(3600);
/// Added to the time for which a server stays silent, so that a slow takeover still happens.
const SILENCE_MARGIN_MS: u64 = 3000;
/// Added to the lifetime of the record, for clocks that differ.
const EXPIRY_MARGIN_MS: u64 = 30_000;

/// An operator's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DrillRequest {
    pub group: GroupName,
    pub fault: DrillFault,
    /// The server through which the drill is conducted.
    pub client: ServerName,
    /// The limit for the recovery, and again for the restoration.
    pub timeout: Duration,
}

/// What a drill would do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillPlan {
    pub group: GroupName,
    pub fault: DrillFault,
    /// The group's owner.
    pub server: ServerName,
    pub epoch: Epoch,
    /// The server through which the drill is conducted.
    pub client: ServerName,
    /// When the fault ends by itself, in milliseconds from its beginning.
    pub lasts_ms: u64,
    /// The group, then every other that is interrupted.
    pub affected: Vec<AffectedGroup>,
    /// The devices that would fence the owner, from all levels.
    pub fencing: Vec<FenceName>,
    pub probe: Option<DrillProbe>,
}

/// A group that a drill interrupts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AffectedGroup {
    pub group: GroupName,
    pub from: ServerName,
    /// `None` for an instance that waits for its server, and for a `service` fault.
    pub to: Option<ServerName>,
    /// The forecast downtime. Starts and stops that were never measured count as zero.
    pub downtime_ms: Option<u64>,
}

/// Why a drill may not run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DrillRefusal {
    #[error(transparent)]
    Registry(Refusal),
    #[error("a drill of {group} by {by} is in progress")]
    InProgress { group: GroupName, by: Author, until: WallTime },
    #[error("{server} runs {group}, so it cannot watch the drill from outside")]
    OnOwner { group: GroupName, server: ServerName, other: Option<ServerName> },
    /// Something is wrong already.
    #[error("{0}")]
    Unhealthy(String),
    #[error("the cluster would lose its quorum without {0}")]
    NoQuorum(ServerName),
    #[error("a cut does not keep {0} from the tie-break, so it could win against the other server")]
    TieBreak(ServerName),
    #[error("{0} would stay down")]
    StaysDown(GroupName),
    #[error("the forecast does not reach a stable state")]
    Unsettled,
    #[error("one more failure of {0} would end its recovery or cause its final action")]
    LastFailure(String),
}

impl DrillRefusal {
    #[must_use]
    pub fn remedy(&self) -> String {
        match self {
            Self::InProgress { until, .. } => {
                format!("wait for its end; if its command was killed, it expires at {until}")
            }
            Self::OnOwner { other: Some(other), .. } => format!("run the same command on {other}"),
            Self::OnOwner { .. } => "a drill needs a second server".to_owned(),
            Self::Registry(_) | Self::Unhealthy(_) => {
                "`tasuki status` shows the details; repeat the drill when the cluster is healthy".to_owned()
            }
            Self::NoQuorum(_) => "add a witness or a third server, or use `--fault move`".to_owned(),
            Self::TieBreak(_) => "use `--fault kill`".to_owned(),
            Self::StaysDown(group) => format!(
                "`tasuki explain {group}` shows where it can run; give it another server, or stop it for the drill"
            ),
            Self::Unsettled => "`tasuki plan` shows the steps".to_owned(),
            Self::LastFailure(_) => {
                "clear the fail counts with `tasuki group reset`, or allow it a restart".to_owned()
            }
        }
    }
}

impl DrillPlan {
    /// The registry command that begins this drill.
    #[must_use]
    pub fn command(&self, now: WallTime, timeout: Duration) -> Command {
        let until = now.0 + self.lasts_ms + 2 * millis(timeout.min(MAX_TIMEOUT)) + EXPIRY_MARGIN_MS;
        let step = DrillStep::Begin {
            fault: self.fault,
            server: self.server.clone(),
            epoch: self.epoch,
            groups: self.affected.iter().map(|one| one.group.clone()).collect(),
            lasts_ms: self.lasts_ms,
            until: WallTime(until),
        };
        Command::Drill { group: self.group.clone(), step }
    }
}

/// Plans a drill. `broken` lists the links that are down.
///
/// # Errors
/// If the cluster is not healthy, or would not survive the fault.
pub fn plan(
    snapshot: &ClusterSnapshot,
    broken: &BTreeSet<(ServerName, NetworkName)>,
    request: &DrillRequest,
) -> Result<DrillPlan, DrillRefusal> {
    let (state, DrillRequest { group, fault, client, timeout }) = (&snapshot.state, request);
    let entry =
        state.groups.get(group).ok_or_else(|| DrillRefusal::Registry(Refusal::NoSuchGroup(group.clone())))?;
    if let Some(other) = state.drill_at(snapshot.at) {
        let (group, by, until) = (other.group.clone(), other.by.clone(), other.until);
        return Err(DrillRefusal::InProgress { group, by, until });
    }
    let (Some(server), Some(config)) = (&entry.ownership.value.owner, &entry.config) else {
        return Err(DrillRefusal::Registry(Refusal::NotRunning(group.clone())));
    };
    if let Some(why) = unhealthy(snapshot, broken) {
        return Err(DrillRefusal::Unhealthy(why));
    }
    let predict = |change: Change| {
        forecast(snapshot, &[change], "drill").map_err(|error| match error {
            ForecastError::Refused { refusal, .. } => DrillRefusal::Registry(refusal),
            _ => DrillRefusal::Unsettled,
        })
    };
    let moved = || predict(Change::Move { group: group.clone(), to: None });
    let (expected, lasts_ms) = match fault {
        DrillFault::Move => (moved()?, 0),
        DrillFault::Service => {
            let can_move = moved().is_ok_and(|moved| moved.down.is_empty());
            if let Some(name) = at_last_failure(snapshot, (group, entry, &config.value), server, can_move) {
                return Err(DrillRefusal::LastFailure(name));
            }
            // Only to find the groups that depend on it.
            (predict(Change::Stop { group: group.clone() })?, millis((*timeout).min(MAX_TIMEOUT)))
        }
        DrillFault::Kill | DrillFault::Cut => {
            let lost = predict(Change::ServerDown { server: server.clone() })?;
            let lasts_ms = silence_ms(state, &lost);
            (lost, lasts_ms)
        }
    };
    if *fault != DrillFault::Service {
        check_survival(snapshot, &expected, request, server)?;
    }
    let affected = expected.interruptions.iter().filter_map(|one| {
        let (group, from) = (one.group.clone(), one.from.clone()?);
        Some(AffectedGroup { group, from, to: one.to.clone(), downtime_ms: one.total_ms() })
    });
    let mut affected: Vec<AffectedGroup> = affected.collect();
    affected.sort_by_key(|one| one.group != *group);
    for AffectedGroup { group, .. } in &affected {
        if state.in_maintenance(group) {
            return Err(DrillRefusal::Registry(Refusal::InMaintenance(group.clone())));
        }
        if !is_in_sync(state, group) {
            return Err(DrillRefusal::Unhealthy(format!("a mirrored disk of {group} is not in sync")));
        }
    }
    if client == server {
        let others =
            state.servers.iter().filter(|(name, s)| *name != server && s.config.value.role.runs_groups());
        let takes_over =
            |name: &&ServerName| affected.first().is_some_and(|one| one.to.as_ref() == Some(*name));
        let other = others.map(|(name, _)| name).min_by_key(takes_over).cloned();
        return Err(DrillRefusal::OnOwner { group: group.clone(), server: server.clone(), other });
    }
    let levels = state.servers.get(server).filter(|_| fault.loses_server()).map(|s| &s.config.value.fencing);
    let plan = DrillPlan {
        group: group.clone(),
        fault: *fault,
        server: server.clone(),
        epoch: entry.ownership.value.epoch,
        client: client.clone(),
        lasts_ms,
        affected,
        fencing: levels.into_iter().flatten().flatten().cloned().collect(),
        probe: DrillProbe::of(state, group, *fault),
    };
    // The registry has conditions of its own: its level, and for a move, that no other group must stop.
    let proposal = Proposal {
        id: None,
        author: Author::Server(client.clone()),
        at: snapshot.at,
        lineage: state.lineage.clone(),
        read: Vec::new(),
        reason: None,
        command: plan.command(snapshot.at, *timeout),
    };
    match apply(&mut state.clone(), &proposal) {
        Reply::Applied { .. } => Ok(plan),
        Reply::Refused(refusal) => Err(DrillRefusal::Registry(refusal)),
    }
}

/// Whether a `service` fault could find a process in the group. Addresses and disks have none, and a promoted role runs
/// in its instance.
#[must_use]
pub fn may_have_processes(config: &GroupConfig) -> bool {
    config.resources.values().any(|resource| match &resource.kind {
        ResourceKind::Exec(exec) => !exec.only_configures,
        ResourceKind::FloatingIp(_) | ResourceKind::MirrorDisk(_) => false,
        ResourceKind::Typed(typed) => {
            !typed.flag("only_configures")
                && ![DISK, NETWORK, PROMOTED, ROUTE, SCAN_VIP, VIP].contains(&typed.name.as_str())
        }
    })
}

/// The first thing that is wrong with the cluster.
fn unhealthy(snapshot: &ClusterSnapshot, broken: &BTreeSet<(ServerName, NetworkName)>) -> Option<String> {
    let state = &snapshot.state;
    if state.cluster_mode() != ClusterMode::Running {
        return Some("the cluster is suspended or shutting down".to_owned());
    }
    let servers = state.servers.iter().filter(|(_, entry)| entry.config.value.role.runs_groups());
    let mut servers = servers.filter_map(|(name, _)| {
        let active =
            state.presence(name).filter(|presence| presence.up && presence.mode == ServerMode::Active);
        let what = match active {
            None => "is down or leaving",
            Some(_) if !snapshot.fit.contains(name) => "does not answer",
            Some(presence) if presence.paused_until > Some(snapshot.at) => "has announced a pause",
            Some(presence) if !presence.leftovers.is_empty() => "has resources that it could not stop",
            Some(_) => return None,
        };
        Some(format!("{name} {what}"))
    });
    let mut groups = state.groups.iter().filter_map(|(name, entry)| {
        let is_active = entry.target.value == Target::Online || entry.ownership.value.owner.is_some();
        if is_active && !is_online(entry) && !state.in_maintenance(name) {
            return Some(format!("{name} is not online"));
        }
        state
            .drift_of(name)
            .next()
            .map(|_| format!("a resource of {name} runs outside the cluster's control"))
    });
    let mut failing = state.monitors.iter().filter(|(_, monitor)| {
        monitor.suspended.is_none()
            && matches!(summary(state, monitor), MonitorState::Error | MonitorState::Caution)
    });
    (servers.next())
        .or_else(|| snapshot.unheard.first().map(|voter| format!("{voter} does not answer")))
        .or_else(|| {
            broken.first().map(|(server, network)| format!("the link of {server} to {network} is down"))
        })
        .or_else(|| groups.next())
        .or_else(|| failing.next().map(|(name, _)| format!("monitor {name} is not healthy")))
}

fn check_survival(
    snapshot: &ClusterSnapshot,
    expected: &Forecast,
    request: &DrillRequest,
    server: &ServerName,
) -> Result<(), DrillRefusal> {
    let state = &snapshot.state;
    match expected.ended {
        ForecastOutcome::Settled => {}
        ForecastOutcome::NoQuorum { .. } => return Err(DrillRefusal::NoQuorum(server.clone())),
        _ => return Err(DrillRefusal::Unsettled),
    }
    // A cut leaves voting files, fencing devices and pings within the owner's reach.
    let tie_break = state.settings.as_ref().map(|settings| &settings.value.votes.tie_break);
    let voters = snapshot.voting();
    let is_tie = voters.len() == 2 && voters.contains(server);
    if request.fault == DrillFault::Cut && is_tie && !matches!(tie_break, Some(TieBreak::Witness { .. })) {
        return Err(DrillRefusal::TieBreak(server.clone()));
    }
    // One instance of a resource may wait for its server while another keeps running.
    let is_covered = |group: &GroupName| {
        let resource = resource_of(group).filter(|_| *group != request.group);
        let mut running =
            state.groups.iter().filter(|(name, e)| is_online(e) && !expected.down.contains(*name));
        resource.is_some() && running.any(|(name, _)| resource_of(name) == resource)
    };
    match expected.down.iter().find(|group| !is_covered(group)) {
        Some(group) => Err(DrillRefusal::StaysDown(group.clone())),
        None => Ok(()),
    }
}

/// The resource or monitor that would not simply restart or fail over after one more failure.
fn at_last_failure(
    snapshot: &ClusterSnapshot,
    (group, entry, config): (&GroupName, &GroupEntry, &GroupConfig),
    server: &ServerName,
    can_move: bool,
) -> Option<String> {
    let failures = &entry.failures.value;
    let recent = |name: &ResourceName, interval: Duration| {
        let records = failures.history.get(name).into_iter().flatten();
        records.filter(|record| snapshot.at.0.saturating_sub(record.at.0) < millis(interval)).count()
    };
    let resources = config.resources.iter().filter(|(name, resource)| {
        let (policy, used) = (resource.on_start_failure, failures.of(name, server));
        let recovers = used.retries < policy.retries || can_move && used.failovers < policy.failovers;
        let threshold = usize::try_from(resource.failure_threshold).unwrap_or(usize::MAX);
        let has_threshold = threshold > 0 && !resource.failure_interval.is_zero();
        !recovers && policy.last != FinalAction::None
            || has_threshold && recent(name, resource.failure_interval) + 1 >= threshold
    });
    let monitors = snapshot.state.monitors.iter().filter(|(name, monitor)| {
        let (policy, used) = (&monitor.config.value.recovery, failures.of_monitor(name, server));
        let recovers = used.retries < policy.restarts || can_move && used.failovers < policy.failovers;
        watches(&monitor.config.value, group, config) && !recovers && policy.last != FinalAction::None
    });
    let resources = resources.map(|(name, _)| format!("resource {name}"));
    resources.chain(monitors.map(|(name, _)| format!("monitor {name}"))).next()
}

/// How long the owner stays silent: until it is declared dead, and two more takeover waits for an election and a
/// tie-break.
fn silence_ms(state: &State, lost: &Forecast) -> u64 {
    let wait = state.timing().map_or(0, |timing| millis(timing.takeover_wait()));
    let gone = lost.steps.iter().filter(|step| matches!(step.what, StepKind::Gone { .. }));
    gone.map(|step| step.after_ms).max().unwrap_or(wait) + 2 * wait + SILENCE_MARGIN_MS
}

pub(super) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
