//! Explains the placement of a unit: why it is on its server or on none, and how every other server compares.
//! It runs the real placement logic on the current state.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};

use super::{
    board::Board,
    candidate::Rank,
    constraint::join_names,
    dependency::{Reach, StartBlocker},
    plan::{Input, Round},
    snapshot::{ServerId, UnitId},
    start::{Starts, Verdict},
    timers::Elapsed,
};
pub use super::{candidate::Rule, constraint::Rejection, final_action::WithheldFinalAction};
use crate::{
    config::{DependencyTarget, Exclusive, GroupConfig},
    ids::{GroupName, ServerName, VolumeName},
    reason::Reason,
    registry::{
        state::{ClusterMode, Vacate},
        waiting::ExclusiveItem,
    },
    wording::{Worded, Wording, display_stable, sentence},
};

/// The explanation of one unit's placement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub unit: GroupName,
    pub place: UnitLocation,
    /// Every configured server, by number.
    pub servers: Vec<(ServerName, CandidateStatus)>,
    /// The unit's final action, if it is being withheld.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withheld: Option<WithheldFinalAction>,
}

/// A unit's server, or the reason why it has none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "snake_case")]
pub enum UnitLocation {
    /// A server owns it.
    Owned { server: ServerName, because: Reason },
    /// A server owns it and should release it.
    Leaves { server: ServerName, because: Reason },
    /// It has no owner, and is being assigned to this server.
    Goes { server: ServerName },
    /// It has no owner.
    Nowhere { because: UnplacedReason },
}

/// Why a unit has no owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "why", rename_all = "snake_case")]
pub enum UnplacedReason {
    Disabled,
    /// Its desired state is offline.
    NotWanted,
    /// A pullup dependency has started, so its desired state is about to become online.
    PulledUp {
        by: GroupName,
    },
    /// Its failover is manual: an operator starts it again.
    OperatorStarts,
    /// It stopped with a dependency, and nothing has pulled it up since.
    StoppedWith {
        on: GroupName,
    },
    /// No server is eligible.
    NoServer,
    /// No otherwise eligible server has an up-to-date replica of one of its volumes (R40).
    WaitsForCopy {
        volume: VolumeName,
        /// The servers with an up-to-date replica.
        on: BTreeSet<ServerName>,
    },
    /// Another group has not yet released an address, mount or volume that it needs.
    StillHeld {
        by: GroupName,
        thing: ExclusiveItem,
    },
    /// A hard dependency is not up on any eligible server.
    Needs {
        named: DependencyTarget,
    },
    /// It waits for a weak dependency that is starting.
    StartsAfter {
        named: DependencyTarget,
    },
    /// Other groups are started for it first.
    OthersFirst {
        groups: Vec<GroupName>,
    },
    /// The cluster has just started, and a better server may be up in a moment.
    WaitsForServers,
    /// More related units can run without it.
    GivesWay,
    /// Server pools are filled first.
    PoolsFirst,
    /// It is in maintenance.
    Maintenance,
    /// The cluster is suspended: nothing starts automatically.
    Suspended,
    /// The cluster is being shut down.
    Stopping,
}

/// A server's status as a candidate for a unit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "snake_case")]
pub enum CandidateStatus {
    /// It owns the unit.
    Owner,
    /// It is not eligible.
    Rejected { why: Rejection },
    /// It is the best eligible server.
    Best {
        /// The rule by which it beats the runner-up, if there is one.
        by: Option<Rule>,
    },
    /// It is eligible, but another server is better.
    Worse { than: ServerName, by: Rule },
    /// It is better than the owner, but a running unit is not moved for a preference.
    Stays {
        /// The rule by which it would be better.
        by: Rule,
    },
}

/// Reports on one unit; `None` when there is no such unit.
#[must_use]
pub fn report(input: &Input<'_>, unit: &GroupName) -> Option<Report> {
    let Round { mut board, mode, pools_settled, withheld, .. } =
        Round::begin(input, &BTreeSet::new(), Elapsed::default(), BTreeMap::new());
    let id = board.snapshot.unit(unit)?;
    let reach = Reach::new(&board);
    let ownership = &board.snapshot.units[id].entry.ownership.value;
    let location = match &ownership.owner {
        Some(server) => match board.release_of(id) {
            Some((_, because)) => UnitLocation::Leaves { server: server.clone(), because: because.clone() },
            None => {
                let assigned = ownership.assigned.as_ref().map(|assigned| assigned.reason.clone());
                UnitLocation::Owned {
                    server: server.clone(),
                    because: assigned.unwrap_or(Reason::StillWanted),
                }
            }
        },
        None => {
            let verdict = Starts::new(&mut board, &reach, input.since_start, pools_settled).verdict(id);
            unowned_location(&board, id, mode, verdict)
        }
    };
    let servers = board.candidate_statuses(id);
    let withheld = withheld.into_iter().find(|withheld| withheld.group == *unit);
    Some(Report { unit: unit.clone(), place: location, servers, withheld })
}

fn unowned_location(
    board: &Board<'_>,
    unit: UnitId,
    mode: ClusterMode,
    verdict: Option<Verdict>,
) -> UnitLocation {
    let name = |unit: &UnitId| board.snapshot.units[*unit].name.clone();
    let because = match (mode, verdict) {
        (_, Some(Verdict::Closed(closed))) => match closed {
            StartBlocker::Disabled => UnplacedReason::Disabled,
            StartBlocker::Maintenance => UnplacedReason::Maintenance,
            StartBlocker::Offline => UnplacedReason::NotWanted,
            StartBlocker::Manual => UnplacedReason::OperatorStarts,
            StartBlocker::Stopped { on } => UnplacedReason::StoppedWith { on },
        },
        (ClusterMode::Suspended, _) => UnplacedReason::Suspended,
        (ClusterMode::Stopping(_), _) => UnplacedReason::Stopping,
        (ClusterMode::Running, None) => UnplacedReason::PoolsFirst,
        (ClusterMode::Running, Some(verdict)) => match verdict {
            Verdict::Goes { server, .. } => {
                return UnitLocation::Goes { server: board.snapshot.servers[server].name.clone() };
            }
            Verdict::Wakes { needed } => UnplacedReason::OthersFirst {
                groups: needed.iter().map(|needed| name(&needed.unit)).collect(),
            },
            Verdict::Queued { behind, .. } => UnplacedReason::OthersFirst { groups: behind },
            Verdict::Pulled { by, .. } => UnplacedReason::PulledUp { by: name(&by) },
            Verdict::NoServer => board.wait_reason(unit).unwrap_or(UnplacedReason::NoServer),
            Verdict::Needs(named) => UnplacedReason::Needs { named },
            Verdict::After(named) => UnplacedReason::StartsAfter { named },
            Verdict::WaitsForHome => UnplacedReason::WaitsForServers,
            Verdict::GivesWay => UnplacedReason::GivesWay,
            Verdict::Closed(_) => UnplacedReason::NotWanted,
        },
    };
    UnitLocation::Nowhere { because }
}

impl Board<'_> {
    /// The reason, if some server is ineligible because of an outdated replica (R40) or of something that
    /// another group still holds.
    fn wait_reason(&self, unit: UnitId) -> Option<UnplacedReason> {
        let listed =
            (0..self.snapshot.servers.len()).filter(|server| self.check_listed(unit, *server).is_ok());
        let mut refused = listed.filter_map(|server| self.check_eligible(unit, server).err());
        refused.find_map(|why| match why {
            Rejection::NotGood { volume, good, .. } => {
                Some(UnplacedReason::WaitsForCopy { volume, on: good })
            }
            Rejection::StillHeld { by, thing } => Some(UnplacedReason::StillHeld { by, thing }),
            _ => None,
        })
    }

    /// The status of every server for a unit, by server number.
    fn candidate_statuses(&self, unit: UnitId) -> Vec<(ServerName, CandidateStatus)> {
        let mut all: Vec<ServerId> = (0..self.snapshot.servers.len()).collect();
        all.sort_by_key(|server| self.snapshot.servers[*server].number);
        let of = &self.snapshot.units[unit];
        let name = |server: ServerId| self.snapshot.servers[server].name.clone();
        let config = of.config;
        let candidates = self.candidates(unit, self.start_event(unit));
        let rejected: BTreeMap<ServerId, Rejection> = all
            .iter()
            .filter_map(|server| Some((*server, self.rejection(unit, config, *server, &candidates)?)))
            .collect();
        let owner = of.owner;
        let position = |server: ServerId| {
            let listed = config.into_iter().flat_map(|config| &config.servers);
            listed.into_iter().position(|listed| listed == self.snapshot.servers[server].name)
        };
        let eligible = all.iter().filter(|server| owner == Some(**server) || !rejected.contains_key(server));
        let eligible: Vec<(ServerId, usize)> =
            eligible.map(|server| (*server, position(*server).unwrap_or(usize::MAX))).collect();
        let chosen = of.entry.ownership.value.vacated.as_ref().and_then(|vacated| vacated.to.as_ref());
        let ranked = self.rank(unit, &eligible, chosen);
        let rank_of =
            |server: ServerId| ranked.iter().find(|(_, ranked)| *ranked == server).map(|(rank, _)| rank);
        let status = |server: ServerId| {
            if owner == Some(server) {
                return CandidateStatus::Owner;
            }
            if let Some(why) = rejected.get(&server) {
                return CandidateStatus::Rejected { why: why.clone() };
            }
            let against =
                owner.or_else(|| ranked.iter().map(|(_, server)| *server).find(|best| *best != server));
            compare(rank_of(server), against.map(name), against.and_then(rank_of), owner.is_some())
        };
        all.iter().map(|server| (name(*server), status(*server))).collect()
    }

    /// Why a server could not take a unit now.
    fn rejection(
        &self,
        unit: UnitId,
        config: Option<&GroupConfig>,
        server: ServerId,
        candidates: &[(ServerId, usize)],
    ) -> Option<Rejection> {
        let all = || {
            self.check_listed(unit, server)?;
            self.check_eligible(unit, server)?;
            let exclusive = config.is_some_and(|config| config.exclusive != Exclusive::No);
            if exclusive
                && !candidates.iter().any(|(candidate, _)| *candidate == server)
                && let Some(other) = self.would_share(unit, server)
            {
                return Err(Rejection::Exclusive { group: self.snapshot.units[other].name.clone() });
            }
            self.dependencies_hold(unit, server)?;
            self.check_pullup(unit, server)
        };
        all().err()
    }

    /// Whether a unit that stopped with what it depends on may come back on this server.
    fn check_pullup(&self, unit: UnitId, server: ServerId) -> Result<(), Rejection> {
        let vacated = self.snapshot.units[unit].entry.ownership.value.vacated.as_ref();
        if !vacated.is_some_and(Vacate::waits_there) {
            return Ok(());
        }
        let pulled = self.pulled_up(unit);
        let here = pulled.iter().any(|(_, on)| on.is_none_or(|on| on == server));
        if here { Ok(()) } else { Err(Rejection::NotPulledUp) }
    }
}

/// Compares a server with the owner or, without one, with the best other server.
fn compare(
    rank: Option<&Rank>,
    other: Option<ServerName>,
    other_rank: Option<&Rank>,
    owned: bool,
) -> CandidateStatus {
    let (Some(rank), Some(than), Some(other_rank)) = (rank, other, other_rank) else {
        return CandidateStatus::Best { by: None };
    };
    match (rank.better_by(other_rank), other_rank.better_by(rank)) {
        (Some(by), _) if owned => CandidateStatus::Stays { by },
        (Some(by), _) => CandidateStatus::Best { by: Some(by) },
        (None, Some(by)) => CandidateStatus::Worse { than, by },
        (None, None) => CandidateStatus::Best { by: None },
    }
}

impl fmt::Display for UnitLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Owned { server, because } => write!(f, "on {server}: {because}"),
            Self::Leaves { server, because } => write!(f, "leaves {server}: {because}"),
            Self::Goes { server } => write!(f, "goes to {server}"),
            Self::Nowhere { because } => write!(f, "on no server: {because}"),
        }
    }
}

display_stable!(UnplacedReason);

impl Worded for UnplacedReason {
    fn worded(&self, wording: Wording) -> String {
        match self {
            Self::Disabled => sentence!(wording, "it is disabled"),
            Self::NotWanted => sentence!(wording, "its desired state is offline"),
            Self::PulledUp { by } => sentence!(wording, "{by} has started and pulls it up", by),
            Self::OperatorStarts => sentence!(wording, "its failover is manual: an operator must start it"),
            Self::StoppedWith { on } => {
                sentence!(wording, "it stopped with {on}, and no pullup dependency has started since", on)
            }
            Self::NoServer => sentence!(wording, "no server is eligible"),
            Self::WaitsForCopy { volume, on } => {
                sentence!(
                    wording,
                    "it waits for {servers}, which alone has a good copy of {volume}",
                    servers = join_names(on),
                    volume
                )
            }
            Self::StillHeld { by, thing } => {
                sentence!(wording, "it waits for {by}, which still has {thing}", by, thing)
            }
            Self::Needs { named } => {
                sentence!(wording, "it needs {named}, which is not up where it could run", named)
            }
            Self::StartsAfter { named } => {
                sentence!(wording, "it starts after {named}, which is starting", named)
            }
            Self::OthersFirst { groups } => {
                let groups: Vec<&str> = groups.iter().map(GroupName::as_str).collect();
                sentence!(wording, "{groups} must be started for it first", groups = groups.join(", "))
            }
            Self::WaitsForServers => {
                sentence!(wording, "the cluster has just started, and a better server may be up in a moment")
            }
            Self::GivesWay => sentence!(wording, "more related groups can run without it"),
            Self::PoolsFirst => sentence!(wording, "it waits for the server pools to be filled"),
            Self::Maintenance => sentence!(wording, "it starts only when its maintenance has ended"),
            Self::Suspended => {
                sentence!(wording, "the cluster is suspended, so nothing starts automatically")
            }
            Self::Stopping => sentence!(wording, "the cluster is being shut down"),
        }
    }
}

impl fmt::Display for CandidateStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Owner => f.write_str("it runs there"),
            Self::Rejected { why } => write!(f, "{why}"),
            Self::Best { by: None } => f.write_str("the only eligible server"),
            Self::Best { by: Some(by) } => write!(f, "the best: {by}"),
            Self::Worse { than, by } => write!(f, "{than} is better: {by}"),
            Self::Stays { by } => write!(f, "{by}, but a running group is not moved for that"),
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::{
    CandidateStatus as Standing, UnitLocation as Place, UnplacedReason as Idle,
    WithheldFinalAction as Withheld,
};
