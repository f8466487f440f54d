//! What-if forecasts from the core, converted for the front ends. Read-only.

mod redundancy;
mod restart;
mod snapshot;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tasuki_core::{
    config::ClusterConfig,
    ids::{GroupName, NetworkName, ServerName},
    internal::{
        added_keys::{AddedKeys as _, ResourceKeys},
        logical_slots::lost_by_move,
        non_critical::{MemberPolicy, policies_of},
        rehearsal::Readiness,
        replica_sets::are_in_majority,
    },
    placement::{
        forecast::{
            self, Change, ClusterSnapshot, Forecast, ForecastError, ForecastOutcome, Interruption, StepKind,
            impact::assess,
        },
        matrix::{self, Loss},
        survivors::{IsolatedGroups, spared},
    },
    registry::{Author, Command, Proposal, Refusal, Reply, State, apply, desired_state::DesiredState},
};
use tasuki_storage::json::Json;

pub use self::restart::restart;
pub use self::snapshot::{broken, picture};
use super::{
    App, AppError, Caller, Role,
    config::parse_change,
    error::Exit,
    wording::{self, say, worded},
};

const MAX_UNREADY_CLAUSES: usize = 10;

/// A scenario: events that happen at the same time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlanScenario {
    /// A configuration that is pushed.
    pub config: Option<ClusterConfig>,
    /// The rest of the desired state, when a backup is restored.
    pub wishes: Option<DesiredState>,
    /// Servers that lose power.
    pub server_down: Vec<ServerName>,
    /// Servers that start.
    pub server_up: Vec<ServerName>,
    /// Servers that an operator puts on standby.
    pub standby: Vec<ServerName>,
    /// Servers that an operator resumes from standby.
    pub resumed: Vec<ServerName>,
    /// Links that go down, by server and network.
    pub cable_cut: Vec<(ServerName, NetworkName)>,
    /// Groups that an operator moves, and where to.
    pub moved: Vec<(GroupName, Option<ServerName>)>,
    /// Groups that an operator starts, and where.
    pub started: Vec<(GroupName, Option<ServerName>)>,
    /// Groups that an operator stops.
    pub stopped: Vec<GroupName>,
}

/// The forecast for a scenario.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The predicted steps, in order.
    pub steps: Vec<PlanStep>,
    /// Every affected group.
    pub interruptions: Vec<Interruption>,
    /// Groups that should run and would end up stopped.
    pub down: Vec<GroupName>,
    /// The forecast reached a stable state.
    pub settled: bool,
    /// How it would end, and then any warnings. `; ` separates them in every wording.
    pub ending: String,
    /// In the current state, a standby, move or stop of the scenario stops other groups too and needs `force`.
    #[serde(default)]
    pub needs_force: bool,
}

/// One step of what would happen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanStep {
    /// Milliseconds after the beginning.
    pub after_ms: u64,
    /// The kind of step, as one word.
    pub kind: String,
    pub text: String,
    /// Why, when it is a decision.
    pub reason: Option<String>,
    /// The group it is about.
    pub group: Option<GroupName>,
    /// The server it is about.
    pub server: Option<ServerName>,
}

/// The effect of a single failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MatrixRow {
    /// The kind of failure: `server`, `cable` or `network`.
    pub kind: String,
    pub loss: String,
    /// Servers that would be isolated.
    pub cut_off: Vec<ServerName>,
    /// The groups that would be interrupted.
    pub interruptions: Vec<Interruption>,
    /// Groups that run now and would not run any more.
    pub down: Vec<GroupName>,
    /// The forecast reached a stable state.
    pub settled: bool,
    /// How it would end, and then any warnings. `; ` separates them in every wording.
    pub ending: String,
    /// The cluster would lose quorum.
    #[serde(default)]
    pub no_quorum: bool,
}

impl PlanScenario {
    /// The operator's commands in the scenario, without `force`.
    #[must_use]
    pub fn commands(&self, state: &State) -> Vec<Command> {
        let commands = self.changes(state).into_iter().filter_map(|change| match change {
            Change::Configure { config } => Some(Command::SetConfig { config: *config }),
            Change::Standby { server } => Some(Command::ServerStandby { server, until: None, force: false }),
            Change::Resume { server } => Some(Command::ServerResume { server }),
            Change::Move { group, to } => Some(Command::MoveGroup { group, to, force: false }),
            Change::Start { group, on } => Some(Command::StartGroup { group, on }),
            Change::Stop { group } => Some(Command::StopGroup { group, force: false }),
            _ => None,
        });
        commands.collect()
    }

    fn changes(&self, state: &State) -> Vec<Change> {
        let mut changes = Vec::new();
        changes.extend(self.config.iter().map(|config| {
            let config = Box::new(config.clone().at_level(state.level()));
            match self.wishes.clone().map(Box::new) {
                Some(wishes) => Change::Restore { config, wishes },
                None => Change::Configure { config },
            }
        }));
        changes.extend(self.server_down.iter().map(|s| Change::ServerDown { server: s.clone() }));
        changes.extend(self.server_up.iter().map(|s| Change::ServerUp { server: s.clone() }));
        changes.extend(self.standby.iter().map(|s| Change::Standby { server: s.clone() }));
        changes.extend(self.resumed.iter().map(|s| Change::Resume { server: s.clone() }));
        let cut = |(server, network): &(ServerName, NetworkName)| Change::CableCut {
            server: server.clone(),
            network: network.clone(),
        };
        changes.extend(self.cable_cut.iter().map(cut));
        let moved = self.moved.iter();
        changes.extend(moved.map(|(group, to)| Change::Move { group: group.clone(), to: to.clone() }));
        let started = self.started.iter();
        changes.extend(started.map(|(group, on)| Change::Start { group: group.clone(), on: on.clone() }));
        changes.extend(self.stopped.iter().map(|group| Change::Stop { group: group.clone() }));
        changes
    }
}

/// Simulates a scenario.
///
/// # Errors
/// When the scenario is impossible.
pub fn forecast(snapshot: &ClusterSnapshot, scenario: &PlanScenario, by: &str) -> Result<Plan, AppError> {
    let resolved = with_destination(snapshot, scenario);
    let scenario = resolved.as_ref().unwrap_or(scenario);
    let Forecast { steps, interruptions, down, ended } =
        forecast::forecast_in(wording::current(), snapshot, &scenario.changes(&snapshot.state), by)
            .map_err(forecast_error)?;
    // A server that is lost without losing power is cut off by the scenario's links.
    let cut_off = steps.iter().filter_map(|step| match &step.what {
        StepKind::Lost { server } if !scenario.cable_cut.is_empty() => Some(server.clone()),
        _ => None,
    });
    let cut_off: Vec<ServerName> = cut_off.collect();
    let isolated = isolated_groups(snapshot, &ended, &cut_off, &scenario.server_down);
    let steps = steps.into_iter().map(|step| PlanStep {
        after_ms: step.after_ms,
        kind: step.what.word().to_owned(),
        text: worded(&step.what),
        group: step.what.group().cloned(),
        server: step.what.server().cloned(),
        reason: step.reason.as_ref().map(worded),
    });
    let (settled, ending) = describe_outcome(&ended, &isolated);
    let clauses = [
        vec![ending],
        describe_leftovers(snapshot, &ended, &[]),
        describe_differences(&snapshot.state, &interruptions),
        describe_lost_slots(&snapshot.state, &interruptions),
        describe_non_critical(&snapshot.state, scenario, &interruptions),
        redundancy::describe_losses(&snapshot.state, scenario, &cut_off, &interruptions),
        describe_unready(
            &Readiness::of(&snapshot.state),
            &[&scenario.server_down[..], &cut_off].concat(),
            &interruptions,
        ),
    ];
    let ending = clauses.concat().join("; ");
    let needs_force = needs_force(snapshot, scenario, by);
    Ok(Plan { steps: steps.collect(), interruptions, down, settled, ending, needs_force })
}

/// Gives a scenario that is only a move the destination that the request would get.
fn with_destination(snapshot: &ClusterSnapshot, scenario: &PlanScenario) -> Option<PlanScenario> {
    let [Change::Move { to: None, .. }] = scenario.changes(&snapshot.state)[..] else { return None };
    match assess(snapshot, scenario.commands(&snapshot.state)).commands.pop()? {
        Command::MoveGroup { group, to, .. } => {
            Some(PlanScenario { moved: vec![(group, to)], ..PlanScenario::default() })
        }
        _ => None,
    }
}

/// Whether the registry refuses a standby, move or stop without `force`. The forecast's steps say so only in
/// their text, so the commands are tried on a copy of the state, without the scenario's failures.
fn needs_force(snapshot: &ClusterSnapshot, scenario: &PlanScenario, by: &str) -> bool {
    let mut state = snapshot.state.clone();
    scenario.commands(&snapshot.state).into_iter().any(|command| {
        let proposal = Proposal {
            id: None,
            author: Author::Operator(by.to_owned()),
            at: snapshot.at,
            lineage: state.lineage.clone(),
            read: Vec::new(),
            reason: None,
            command,
        };
        matches!(apply(&mut state, &proposal), Reply::Refused(Refusal::StopsOthers { .. }))
    })
}

/// The effect of each single failure. `broken` lists the links that are down now.
#[must_use]
pub fn matrix(snapshot: &ClusterSnapshot, broken: &BTreeSet<(ServerName, NetworkName)>) -> Vec<MatrixRow> {
    let readiness = Readiness::of(&snapshot.state);
    let rows = matrix::matrix(snapshot, broken).into_iter().map(|row| {
        let kind = match row.loss {
            Loss::Server { .. } => "server",
            Loss::Cable { .. } => "cable",
            Loss::Network { .. } => "network",
        };
        let off = match &row.loss {
            Loss::Server { server } => std::slice::from_ref(server),
            Loss::Cable { .. } | Loss::Network { .. } => &[],
        };
        let isolated = isolated_groups(snapshot, &row.ended, &row.cut_off, off);
        let (settled, ending) = describe_outcome(&row.ended, &isolated);
        let unready = describe_unready(&readiness, &[off, &row.cut_off].concat(), &row.interruptions);
        let ending = [vec![ending], describe_leftovers(snapshot, &row.ended, &row.cut_off), unready]
            .concat()
            .join("; ");
        MatrixRow {
            kind: kind.to_owned(),
            loss: worded(&row.loss),
            cut_off: row.cut_off,
            interruptions: row.interruptions,
            down: row.down,
            settled,
            ending,
            no_quorum: matches!(row.ended, ForecastOutcome::NoQuorum { .. }),
        }
    });
    rows.collect()
}

/// Describes the resources that keep running or are frozen on servers that lose their lease: all servers if
/// quorum is lost, otherwise the isolated ones.
fn describe_leftovers(
    snapshot: &ClusterSnapshot,
    ended: &ForecastOutcome,
    cut_off: &[ServerName],
) -> Vec<String> {
    let all = matches!(ended, ForecastOutcome::NoQuorum { .. });
    let spared = spared(&snapshot.state, |server| all || cut_off.contains(server));
    spared.iter().map(worded).collect()
}

/// The rehearsals that speak against a forecast, in which every fencing and every start succeeds.
fn describe_unready(
    readiness: &Readiness<'_>,
    lost: &[ServerName],
    interruptions: &[Interruption],
) -> Vec<String> {
    let fencing = lost.iter().filter_map(|server| readiness.fencing_obstacle(server));
    let starts = interruptions.iter().filter_map(|one| readiness.obstacle(&one.group, one.to.as_ref()?));
    // A semicolon would begin another clause.
    let clause = |found| format!("{} (TSK-1990)", worded(&found).replace("; ", ": "));
    fencing.chain(starts).take(MAX_UNREADY_CLAUSES).map(clause).collect()
}

/// Names the members that a starting group does not wait for.
fn describe_non_critical(
    state: &State,
    scenario: &PlanScenario,
    interruptions: &[Interruption],
) -> Vec<String> {
    let mut clauses = Vec::new();
    for group in interruptions.iter().filter(|one| one.to.is_some()).map(|one| &one.group) {
        for (resource, policy) in policies_of(state, group) {
            let pushed = scenario.config.as_ref().map(|config| ResourceKeys::of(config, resource.as_str()));
            clauses.extend(match policy {
                _ if pushed.is_some_and(|keys| !keys.non_critical) => None,
                MemberPolicy::Critical => None,
                MemberPolicy::NonCritical => Some(say!(
                    "{group} does not wait for its non-critical member {resource}",
                    group,
                    resource
                )),
                MemberPolicy::Stopped => {
                    Some(say!("{resource} stays stopped until `tasuki resource start {resource}`", resource))
                }
            });
        }
    }
    clauses
}

/// Names the disks with known differences whose group changes to the other replica.
fn describe_differences(state: &State, interruptions: &[Interruption]) -> Vec<String> {
    let moved = state.differing_volumes().filter_map(|(disk, volume)| {
        let group = &volume.group;
        let moves = interruptions.iter().find(|one| one.group == *group && one.from != one.to)?;
        let to = moves.to.as_ref()?;
        if moves.from.as_ref().is_some_and(|from| are_in_majority(state, disk, [from, to])) {
            return None;
        }
        Some(say!(
            "the replicas of {disk} differ, so {group} may read corrupt data on {to} (TSK-1911)",
            disk,
            group,
            to
        ))
    });
    moved.collect()
}

/// Names the logical slots of which a database's next primary has no copy.
fn describe_lost_slots(state: &State, interruptions: &[Interruption]) -> Vec<String> {
    let moves = interruptions.iter().filter_map(|one| Some((&one.group, one.to.as_ref()?)));
    let lost = moves.flat_map(|(group, server)| {
        lost_by_move(state, group, server).map(move |(database, slot)| {
            say!(
                "{database} would lose its logical slot {slot}, because {server} has no usable copy of it (TSK-1972)",
                database,
                slot,
                server
            )
        })
    });
    lost.collect()
}

/// The groups on the servers that lose their lease and are not powered `off`.
fn isolated_groups(
    snapshot: &ClusterSnapshot,
    ended: &ForecastOutcome,
    cut_off: &[ServerName],
    off: &[ServerName],
) -> IsolatedGroups {
    let all = matches!(ended, ForecastOutcome::NoQuorum { .. });
    IsolatedGroups::of(&snapshot.state, |server| (all || cut_off.contains(server)) && !off.contains(server))
}

fn describe_outcome(ended: &ForecastOutcome, isolated: &IsolatedGroups) -> (bool, String) {
    let (settled, ending) = match ended {
        ForecastOutcome::NoQuorum { voters, left, needed } if isolated.spares_some() => (
            true,
            say!("no quorum: {left} of {voters} voters are left, {needed} are needed", left, voters, needed),
        ),
        ForecastOutcome::Settled => (true, say!("then nothing more follows" => "the cluster is then stable")),
        ForecastOutcome::NoQuorum { voters, left, needed } => (
            true,
            say!(
                "no quorum: {left} of {voters} voters are left, {needed} are needed; every server stops what \
                 it runs",
                left,
                voters,
                needed
            ),
        ),
        ForecastOutcome::Unfinished { rounds } => (
            false,
            say!(
                "not at rest after {rounds} rounds of deciding: what is shown is only the beginning"
                    => "no stable state after {rounds} placement rounds: only the first steps are shown",
                rounds
            ),
        ),
        ForecastOutcome::Waiting { groups } => {
            let names: Vec<&str> = groups.iter().map(GroupName::as_str).collect();
            let ending = say!(
                "{groups} should stop and wait for others that do not"
                    => "{groups} cannot stop until other groups do",
                groups = names.join(", ")
            );
            (false, ending)
        }
        ForecastOutcome::Stuck { refusal } => (
            false,
            say!("what is decided next is refused: {refusal}" => "the next decision is refused: {refusal}", refusal),
        ),
    };
    (settled, if isolated.spares_some() { format!("{ending}; {}", worded(isolated)) } else { ending })
}

fn forecast_error(error: ForecastError) -> AppError {
    match error {
        ForecastError::Refused { refusal, .. } => AppError::Refused(refusal),
        other @ (ForecastError::AlreadyUp(_) | ForecastError::Both(_) | ForecastError::NoNetwork(_)) => {
            AppError::Coded {
                code: "TSK-1720".to_owned(),
                message: other.to_string(),
                remedy:
                    "`tasuki server list` shows which servers are up, `tasuki config show` the networks; \
                     choose a possible scenario"
                        .to_owned(),
                exit: Exit::Usage,
            }
        }
    }
}

/// Parses a snapshot that `tasuki plan --save` wrote.
///
/// # Errors
/// When the text is not a snapshot.
pub fn read_snapshot(text: &str, file: &str) -> Result<ClusterSnapshot, AppError> {
    ClusterSnapshot::from_json(text.as_bytes()).map_err(|error| AppError::Coded {
        code: "TSK-1721".to_owned(),
        message: format!("{file} is not a saved state: {error}"),
        remedy: "`tasuki plan --save FILE` writes one, on a server of the cluster".to_owned(),
        exit: Exit::Failed,
    })
}

impl App {
    /// Forecasts a scenario from the current state.
    ///
    /// # Errors
    /// Not allowed, no quorum, or the scenario is impossible.
    pub async fn plan_forecast(&self, by: &Caller, scenario: &PlanScenario) -> Result<Plan, AppError> {
        by.must_be(Role::Viewer)?;
        let snapshot = self.cluster_snapshot().await?;
        forecast(&snapshot, scenario, &by.name)
    }

    /// Like [`App::plan_forecast`], with the configuration as text.
    ///
    /// # Errors
    /// Also an invalid configuration.
    pub async fn plan_forecast_with(
        &self,
        by: &Caller,
        mut scenario: PlanScenario,
        config: &str,
        file: &str,
    ) -> Result<Plan, AppError> {
        by.must_be(Role::Viewer)?;
        if !config.is_empty() {
            scenario.config = Some(parse_change(config, file, self.stored_config(by).as_ref())?.0);
        }
        self.plan_forecast(by, &scenario).await
    }

    /// The effect of losing each single server, link and network now.
    ///
    /// # Errors
    /// Not allowed, no quorum.
    pub async fn plan_matrix(&self, by: &Caller) -> Result<Vec<MatrixRow>, AppError> {
        by.must_be(Role::Viewer)?;
        let snapshot = self.cluster_snapshot().await?;
        Ok(matrix(&snapshot, &broken(&self.node.status().server, &self.node.view())))
    }

    /// The snapshot from which a forecast starts.
    ///
    /// # Errors
    /// Not allowed, no quorum.
    pub async fn plan_picture(&self, by: &Caller) -> Result<ClusterSnapshot, AppError> {
        by.must_be(Role::Viewer)?;
        self.cluster_snapshot().await
    }

    /// A quorum read of the registry, without secrets, and this server's view of its peers.
    async fn cluster_snapshot(&self) -> Result<ClusterSnapshot, AppError> {
        let state = super::secrets::hidden(&*self.read().await?);
        Ok(picture(&state, &self.node.view(), &self.node.status()))
    }
}

// Former names.
#[doc(hidden)]
pub use self::{PlanScenario as Supposed, read_snapshot as read_picture};
