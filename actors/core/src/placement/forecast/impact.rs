//! Judges an operator's request before it is proposed: would it lose a quorum that something needs, stop a group that
//! it does not name, move a group to a replica that is known to differ or to a server that is not ready, repeat a stop that
//! has failed, lose a logical replication slot or cached writes, or miss its aim?
//!
//! A switchover is no hazard, because it is the purpose of a shutdown, a standby or a change of pools. Neither is
//! anything that would also happen without the request. `apply` cannot make this judgement: it must give the same
//! result in every version, and placement may change between versions.

use std::collections::BTreeSet;

use super::{
    ClusterSnapshot, ForecastOutcome, Hazard, Interruption,
    simulation::{Simulation, SimulationEnd},
};
use crate::{
    config::instances::resource_of,
    ids::{GroupName, ServerName},
    internal::{
        logical_slots, min_replicas, non_critical::unstoppable_members, rehearsal::Readiness,
        replica_sets::are_in_majority,
    },
    placement::{board::Board, constraint::Rejection},
    registry::{Command, Refusal, State, postgresql::Database, state::GroupState},
};

/// The judgement of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Assessment {
    /// The commands to propose. A move without a destination has got one if the registry's choice would fail.
    pub commands: Vec<Command>,
    /// Empty also if the registry refuses the request with a reason of its own, or the forecast does not finish.
    pub hazards: Vec<Hazard>,
}

/// Whether a command can change where groups run, other than by stopping the whole cluster.
#[must_use]
pub fn is_assessed(command: &Command) -> bool {
    matches!(
        command,
        Command::StartGroup { .. }
            | Command::StopGroup { .. }
            | Command::MoveGroup { .. }
            | Command::Restart { member: None, .. }
            | Command::ServerLeave { .. }
            | Command::ServerStandby { .. }
            | Command::ServerResume { .. }
            | Command::RequestFence { .. }
            | Command::SetConfig { .. }
            | Command::PushConfig { .. }
    )
}

/// Judges the commands of one request, applied in order.
#[must_use]
pub fn assess(snapshot: &ClusterSnapshot, commands: Vec<Command>) -> Assessment {
    let Some(trial) = Trial::run(snapshot, &commands) else {
        return Assessment { commands, hazards: Vec::new() };
    };
    let (commands, trial) = match &commands[..] {
        [Command::MoveGroup { group, to: None, force }]
            if !trial.missed_aims().is_empty()
                || !trial.unready_starts().is_empty()
                || !trial.lost_slots().is_empty() =>
        {
            other_destination(snapshot, group, *force).unwrap_or((commands, trial))
        }
        _ => (commands, trial),
    };
    let mut hazards = trial.hazards();
    if hazards.iter().all(|hazard| trial.is_refused_by_registry(hazard)) {
        hazards.clear();
    }
    let hazards = hazards.into_iter().flat_map(|hazard| trial.with_missing_replicas(hazard)).collect();
    Assessment { commands, hazards }
}

/// The first server in a group's list that it would reach, preferably without stopping another group.
fn other_destination<'a>(
    snapshot: &'a ClusterSnapshot,
    group: &GroupName,
    force: bool,
) -> Option<(Vec<Command>, Trial<'a>)> {
    let mut harmful = None;
    for to in &snapshot.state.group_config(group)?.servers {
        let commands = vec![Command::MoveGroup { group: group.clone(), to: Some(to.clone()), force }];
        match Trial::run(snapshot, &commands).filter(|trial| trial.missed_aims().is_empty()) {
            Some(trial) if trial.hazards().is_empty() => return Some((commands, trial)),
            Some(trial) => harmful = harmful.or(Some((commands, trial))),
            None => {}
        }
    }
    harmful
}

/// The state that a command asks for.
enum Aim {
    Started { group: GroupName, on: Option<ServerName> },
    Moved { group: GroupName, to: ServerName },
    Restarted(GroupName),
    Stopped(GroupName),
    ShutDown(ServerName),
}

impl Aim {
    /// `applied` is the registry after the command, which holds the default destination of a move.
    fn of(command: &Command, applied: &State) -> Option<Self> {
        Some(match command {
            Command::StartGroup { group, on } => Self::Started { group: group.clone(), on: on.clone() },
            Command::MoveGroup { group, .. } => {
                let release = applied.groups.get(group)?.ownership.value.release.as_ref()?;
                Self::Moved { group: group.clone(), to: release.to.clone()? }
            }
            Command::Restart { group, member: None, .. } => Self::Restarted(group.clone()),
            Command::StopGroup { group, .. } => Self::Stopped(group.clone()),
            Command::ServerLeave { server, .. } => Self::ShutDown(server.clone()),
            _ => return None,
        })
    }

    fn group(&self) -> Option<&GroupName> {
        match self {
            Self::Started { group, .. }
            | Self::Moved { group, .. }
            | Self::Restarted(group)
            | Self::Stopped(group) => Some(group),
            Self::ShutDown(_) => None,
        }
    }
}

/// A request and its simulated outcome.
struct Trial<'a> {
    snapshot: &'a ClusterSnapshot,
    aims: Vec<Aim>,
    /// The servers that the request takes out of service.
    vacated: BTreeSet<ServerName>,
    /// The dependants for which the registry itself demands `force`.
    dependants: BTreeSet<GroupName>,
    end: SimulationEnd,
}

impl<'a> Trial<'a> {
    /// `None` if the registry would refuse a command even with `force`.
    fn run(snapshot: &'a ClusterSnapshot, commands: &[Command]) -> Option<Self> {
        let mut simulation = Simulation::of_request(snapshot);
        let (mut aims, mut vacated, mut dependants) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        for command in commands {
            match simulation.submit(command.clone()) {
                Err(Refusal::StopsOthers { dependents, .. }) => {
                    dependants.extend(dependents);
                    simulation.submit(forced(command.clone())).ok()?;
                }
                reply => reply.ok()?,
            }
            aims.extend(Aim::of(command, &simulation.state));
            if let Command::ServerLeave { server, .. }
            | Command::ServerStandby { server, .. }
            | Command::RequestFence { server, .. } = command
            {
                vacated.insert(server.clone());
            }
        }
        Some(Self { snapshot, aims, vacated, dependants, end: simulation.settle() })
    }

    fn is_refused_by_registry(&self, hazard: &Hazard) -> bool {
        matches!(hazard, Hazard::Stops { group, .. } | Hazard::Restarts { group, .. } if self.dependants.contains(group))
    }

    fn hazards(&self) -> Vec<Hazard> {
        let mut hazards = match self.end.forecast.ended {
            ForecastOutcome::Unfinished { .. } => return Vec::new(),
            ForecastOutcome::NoQuorum { voters, left, needed } => {
                vec![Hazard::LosesQuorum { voters, left, needed }]
            }
            _ => self.missed_aims(),
        };
        let mut side_effects = self.side_effects();
        side_effects.extend(self.moves_to_differing_replicas());
        side_effects.extend(self.waits_for_resyncs());
        side_effects.extend(self.stops_with_blocked_writes());
        side_effects.extend(self.unready_starts());
        side_effects.extend(self.failing_stops());
        side_effects.extend(self.lost_slots());
        if hazards.is_empty() && side_effects.is_empty() {
            return hazards;
        }
        let baseline = Simulation::of_request(self.snapshot).settle();
        if matches!(baseline.forecast.ended, ForecastOutcome::NoQuorum { .. }) {
            return Vec::new();
        }
        let interrupted: BTreeSet<&GroupName> =
            baseline.forecast.interruptions.iter().map(|one| &one.group).collect();
        side_effects.retain(|hazard| match hazard {
            Hazard::Stops { group, .. } => baseline.online.contains_key(group),
            Hazard::Restarts { group, .. } => !interrupted.contains(group),
            Hazard::ReplicasDiffer { group, server, .. } | Hazard::LosesSlot { group, server, .. } => {
                baseline.online.get(group) != Some(server)
            }
            Hazard::NotReady(finding) => !finding.groups.iter().any(|group| interrupted.contains(group)),
            Hazard::MemberDoesNotStop { group, .. } | Hazard::LosesCachedWrites { group } => {
                !self.is_released(group, &baseline)
            }
            _ => true,
        });
        if side_effects.is_empty() && self.shuts_down_idle_cluster(&baseline) {
            hazards.retain(|hazard| !matches!(hazard, Hazard::LosesQuorum { .. }));
        }
        hazards.append(&mut side_effects);
        hazards
    }

    /// Whether the request is a shutdown after which no group, lock or crew needs a quorum. `baseline` includes the
    /// groups that are about to start.
    fn shuts_down_idle_cluster(&self, baseline: &SimulationEnd) -> bool {
        let state = &self.snapshot.state;
        let mut staying = state.servers.keys().filter(|server| !self.vacated.contains(*server));
        let is_unharmed = |(group, server): (&GroupName, &ServerName)| {
            self.end.online.contains_key(group) || self.stops_with_server(group, server)
        };
        matches!(self.aims[..], [Aim::ShutDown(_)])
            && baseline.online.iter().all(is_unharmed)
            && !staying.any(|server| state.claims.has_some(server))
    }

    /// The groups that stop or restart although the request does not name them.
    fn side_effects(&self) -> Vec<Hazard> {
        let (before, after) = (&self.snapshot.state, &self.end.state);
        let named: BTreeSet<&GroupName> = self.aims.iter().filter_map(Aim::group).collect();
        let stops = before.groups.iter().filter_map(|(group, entry)| {
            let server = entry.ownership.value.owner.as_ref()?;
            // A configuration names a group by omitting it.
            let is_expected = self.end.online.contains_key(group)
                || named.contains(group)
                || after.group_config(group).is_none()
                || self.stops_with_server(group, server);
            (!is_expected).then(|| Hazard::Stops { group: group.clone(), server: server.clone() })
        });
        // A restart includes the dependants of its group, and a standby those of the groups that it moves.
        let includes_dependants = self.aims.iter().any(|aim| matches!(aim, Aim::Restarted(_)))
            || self.vacated.iter().any(|server| after.standby(server) != before.standby(server));
        let interruptions = self.end.forecast.interruptions.iter();
        let restarts = interruptions.filter(|one| !includes_dependants && one.from == one.to);
        let restarts = restarts.filter_map(|one| {
            let (group, server) = (&one.group, one.to.clone()?);
            let is_expected =
                named.contains(group) || before.group_config(group) != after.group_config(group);
            (!is_expected).then(|| Hazard::Restarts { group: group.clone(), server })
        });
        stops.chain(restarts).collect()
    }

    /// The groups that would leave the replica that they used last, although it differs from the next and is still available.
    fn moves_to_differing_replicas(&self) -> impl Iterator<Item = Hazard> {
        let state = &self.snapshot.state;
        state.differing_volumes().filter_map(|(name, volume)| {
            let (from, to) = (volume.opened_by.as_ref()?, self.end.online.get(&volume.group)?);
            let could_stay =
                volume.good.contains(from) && state.presence(from).is_some_and(|presence| presence.up);
            (from != to && could_stay && !are_in_majority(state, name, [from, to])).then(|| {
                Hazard::ReplicasDiffer {
                    group: volume.group.clone(),
                    server: to.clone(),
                    volume: name.clone(),
                }
            })
        })
    }

    /// The running groups that would have enough servers for `min_replicas`, but stop until a resync has finished.
    fn waits_for_resyncs(&self) -> impl Iterator<Item = Hazard> {
        let (before, after) = (&self.snapshot.state, &self.end.state);
        self.end.online.keys().filter_map(|group| {
            let server = before.groups.get(group)?.ownership.value.owner.clone()?;
            min_replicas::falls_below(before, after, group)
                .then(|| Hazard::Stops { group: group.clone(), server })
        })
    }

    /// The groups that the request stops while they are online with too few replicas to write.
    fn stops_with_blocked_writes(&self) -> impl Iterator<Item = Hazard> {
        let state = &self.snapshot.state;
        let online = state.groups.iter().filter(|(_, entry)| {
            entry.current_report().is_some_and(|report| report.value.state == GroupState::Online)
        });
        online
            .filter(|(group, _)| {
                self.is_released(group, &self.end) && min_replicas::lacks_replicas(state, group)
            })
            .map(|(group, _)| Hazard::LosesCachedWrites { group: group.clone() })
    }

    /// A hazard, followed by its cause if that is `min_replicas`.
    fn with_missing_replicas(&self, hazard: Hazard) -> impl Iterator<Item = Hazard> + use<> {
        let (before, after) = (&self.snapshot.state, &self.end.state);
        let cause = match &hazard {
            Hazard::Stops { group, .. } | Hazard::DoesNotStart { group }
                if min_replicas::lacks_servers(after, group)
                    || min_replicas::falls_below(before, after, group) =>
            {
                Some(Hazard::TooFewReplicas { group: group.clone() })
            }
            _ => None,
        };
        [hazard].into_iter().chain(cause)
    }

    /// The logical slots that a database would leave behind on a server that is still up.
    fn lost_slots(&self) -> Vec<Hazard> {
        let state = &self.snapshot.state;
        let could_stay =
            |database: &Database| state.presence(&database.record.primary).is_some_and(|it| it.up);
        let promoters = state.databases().filter(|(_, it)| could_stay(it));
        let groups: BTreeSet<_> = promoters.filter_map(|(name, _)| state.promoter(name.as_str())).collect();
        let mut hazards = Vec::new();
        for (group, server) in self.end.online.iter().filter(|(group, _)| groups.contains(group)) {
            hazards.extend(logical_slots::lost_by_move(state, group, server).map(|(database, slot)| {
                Hazard::LosesSlot {
                    group: group.clone(),
                    server: server.clone(),
                    database: database.clone(),
                    slot: slot.to_owned(),
                }
            }));
        }
        hazards
    }

    /// The running groups that would start again on a server that is not ready for them. A rehearsal says nothing about
    /// a group whose configuration the request changes, and the change may well be the repair.
    fn unready_starts(&self) -> Vec<Hazard> {
        let (before, after) = (&self.snapshot.state, &self.end.state);
        let readiness = Readiness::of(before);
        let restarted = self.end.forecast.interruptions.iter().filter(|one| one.interrupts());
        let restarted =
            restarted.filter(|one| before.group_config(&one.group) == after.group_config(&one.group));
        let obstacle = |one: &Interruption| {
            let former = one.from.as_ref().filter(|from| !self.vacated.contains(*from));
            let on_destination = readiness.obstacle(&one.group, one.to.as_ref()?);
            on_destination.or_else(|| readiness.demotion_obstacle(&one.group, former?))
        };
        restarted.filter_map(obstacle).map(Hazard::NotReady).collect()
    }

    /// The non-critical members whose failed stop the request would repeat, and this time escalate. A server that shuts
    /// down or is fenced has nothing to fear from that.
    fn failing_stops(&self) -> Vec<Hazard> {
        let (before, after) = (&self.snapshot.state, &self.end.state);
        let mut hazards = Vec::new();
        for group in before.groups.keys().filter(|group| self.is_released(group, &self.end)) {
            let stays = |server: &&ServerName| {
                !self.vacated.contains(*server) || after.standby(server) != before.standby(server)
            };
            let Some(server) = owner_of(before, group).filter(stays) else { continue };
            hazards.extend(unstoppable_members(before, group).map(|member| Hazard::MemberDoesNotStop {
                group: group.clone(),
                member: member.clone(),
                server: server.clone(),
            }));
        }
        hazards
    }

    /// Whether a group's present ownership is over at the end of a simulation.
    fn is_released(&self, group: &GroupName, end: &SimulationEnd) -> bool {
        let ownership = |state: &State| {
            let ownership = &state.groups.get(group)?.ownership.value;
            ownership.owner.is_some().then_some(ownership.epoch)
        };
        ownership(&self.snapshot.state) != ownership(&end.state)
    }

    /// Whether a group is an instance on a named server, and its resource is local or still runs elsewhere.
    fn stops_with_server(&self, group: &GroupName, server: &ServerName) -> bool {
        let instance = self.snapshot.state.group_config(group).and_then(|config| config.instance.as_ref());
        instance.filter(|_| self.vacated.contains(server)).is_some_and(|instance| {
            let is_sibling = |other: &GroupName| resource_of(other).as_ref() == Some(&instance.resource);
            instance.local || self.end.online.keys().any(is_sibling)
        })
    }

    fn missed_aims(&self) -> Vec<Hazard> {
        let state = &self.end.state;
        let mut hazards = Vec::new();
        for aim in &self.aims {
            match aim {
                Aim::Started { group, on } if self.starts_later(group, on.as_ref()) => {}
                Aim::Started { group, on } => hazards.extend(self.misplacement(group, on.as_ref())),
                Aim::Moved { group, to } => hazards.extend(self.misplacement(group, Some(to))),
                Aim::Restarted(group) => hazards.extend(self.misplacement(group, None)),
                Aim::Stopped(group) => hazards.extend(
                    owner_of(state, group)
                        .map(|server| Hazard::DoesNotStop { group: group.clone(), server: server.clone() }),
                ),
                Aim::ShutDown(server) if state.owned_by(server).next().is_some() => {
                    hazards.push(Hazard::ShutdownWaits { server: server.clone() });
                }
                Aim::ShutDown(_) => {}
            }
        }
        hazards
    }

    /// How and why a group is not online in the end, on `wanted` if that is given.
    fn misplacement(&self, group: &GroupName, wanted: Option<&ServerName>) -> Vec<Hazard> {
        let name = group.clone();
        let hazard = match (owner_of(&self.snapshot.state, group), self.end.online.get(group)) {
            (_, Some(server)) if wanted.is_none_or(|wanted| wanted == server) => return Vec::new(),
            (Some(from), Some(to)) if from == to => Hazard::Restarts { group: name, server: to.clone() },
            (_, Some(to)) => Hazard::StartsElsewhere { group: name, server: to.clone() },
            (Some(from), None) => Hazard::Stops { group: name, server: from.clone() },
            (None, None) => Hazard::DoesNotStart { group: name },
        };
        let board = Board::new(&self.end.state, None);
        let causes = rejections(&board, group).into_iter();
        let causes = causes.filter(|(server, _)| wanted.is_none_or(|wanted| wanted == server));
        let causes =
            causes.map(|(server, rejection)| Hazard::Rejected { group: group.clone(), server, rejection });
        std::iter::once(hazard).chain(causes).collect()
    }

    /// Whether a start waits for something that the simulation lacks: the return of one of its servers, or
    /// an agent's report, which follows the start of its resource.
    fn starts_later(&self, group: &GroupName, on: Option<&ServerName>) -> bool {
        let state = &self.end.state;
        if self.end.online.contains_key(group) {
            return false;
        }
        let board = Board::new(state, None);
        let rejected = rejections(&board, group);
        let is_away = |(server, why): &(ServerName, Rejection)| {
            on.is_none_or(|on| on == server)
                && matches!(
                    why,
                    Rejection::NotJoined | Rejection::Down { .. } | Rejection::Leaving | Rejection::Standby
                )
        };
        if rejected.iter().any(is_away) {
            return true;
        }
        // The agent has already ruled out the named server, but not all of them.
        let is_unfit = |(server, why): &(ServerName, Rejection)| {
            Some(server) == on && matches!(why, Rejection::NotFit { score: Some(_), .. })
        };
        let listed = state.group_config(group).map_or(0, |config| config.servers.len());
        if rejected.iter().any(is_unfit) && rejected.len() < listed {
            return false;
        }
        // The group that waits for the report may be a dependency.
        self.end.forecast.down.iter().flat_map(|down| rejections(&board, down)).any(|(_, rejection)| {
            matches!(rejection, Rejection::NotFit { .. } | Rejection::RuleUnmet { unreported: true, .. })
        })
    }
}

/// The servers in a group's list that cannot take it, each with the reason.
fn rejections(board: &Board<'_>, group: &GroupName) -> Vec<(ServerName, Rejection)> {
    let (Some(unit), Some(config)) = (board.snapshot.unit(group), board.snapshot.state.group_config(group))
    else {
        return Vec::new();
    };
    let rejection = |name: &ServerName| {
        let server = board.snapshot.server(name)?;
        let verdict = board.check_eligible(unit, server).and_then(|()| board.dependencies_hold(unit, server));
        Some((name.clone(), verdict.err()?))
    };
    config.servers.iter().filter_map(rejection).collect()
}

fn forced(mut command: Command) -> Command {
    if let Command::StopGroup { force, .. }
    | Command::MoveGroup { force, .. }
    | Command::Restart { force, .. } = &mut command
    {
        *force = true;
    }
    command
}

fn owner_of<'a>(state: &'a State, group: &GroupName) -> Option<&'a ServerName> {
    state.groups.get(group)?.ownership.value.owner.as_ref()
}
