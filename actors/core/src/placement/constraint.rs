//! The hard constraints that make a server eligible for a unit, and the reasons for rejecting one.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{
    board::Board,
    rules::meets_requirements,
    snapshot::{ServerId, TargetId, UnitId},
};
use crate::{
    config::{DependencyTarget, Exclusive, StartKind},
    ids::{GroupName, PoolName, ServerName, VolumeName},
    mirror::mutant::{self, MirrorMutant},
    reason::Reason,
    registry::{
        fencing::FencingState,
        former::{FormerResources, Persistence},
        mirror::volumes_of,
        state::{ServerMode, StartEvent},
        waiting::ExclusiveItem,
    },
    wording::{Worded, Wording, display_stable, sentence},
};

/// Why a server cannot take a unit now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "snake_case")]
pub enum Rejection {
    /// It is not in the group's list.
    NotListed,
    /// It has not joined.
    NotJoined,
    /// It is down.
    Down { because: String },
    /// It is being shut down.
    Leaving,
    /// It is on standby.
    Standby,
    /// Its lease is not being renewed at this moment.
    NoLease,
    /// It could not stop a resource of the group when its lease expired (R42).
    Leftover,
    /// The group needed no lease on a server that is down now, and may still be running there. Or one of its
    /// resources may still be running in the group that had it before a push (R44).
    MayStillRun { on: ServerName },
    /// It is in another server pool.
    OtherPool { pool: PoolName },
    /// An exclusive group is there or moving there, and the two cannot share a server.
    Exclusive { group: GroupName },
    /// Another group has not yet released an address, mount or volume that this one needs.
    StillHeld { by: GroupName, thing: ExclusiveItem },
    /// A local hard dependency is not up there.
    NotUpThere { named: DependencyTarget },
    /// A global hard dependency is not up anywhere.
    NotUp { named: DependencyTarget },
    /// A stop dependency is about to stop there.
    Stopping { named: DependencyTarget },
    /// No pullup dependency has started there.
    NotPulledUp,
    /// The agent's promotion score for this server is negative, or not reported yet.
    NotFit { resource: String, score: Option<i64> },
    /// It does not meet `require_attributes`.
    RuleUnmet {
        /// The condition, and the server's value.
        unmet: String,
        /// An agent may still report the attribute.
        unreported: bool,
    },
    /// Its replica of one of the group's mirrored volumes is not up to date.
    NotGood {
        volume: VolumeName,
        /// The servers with an up-to-date replica.
        good: BTreeSet<ServerName>,
        /// The primary, which resyncs the other replicas.
        open: Option<ServerName>,
    },
}

display_stable!(Rejection);

impl Worded for Rejection {
    fn worded(&self, wording: Wording) -> String {
        match self {
            Self::NotListed => sentence!(wording, "it is not in the group's list of servers"),
            Self::NotJoined => sentence!(wording, "it has not joined the cluster"),
            // `because` is in the stable wording.
            Self::Down { because } if because.is_empty() || wording.is_for_people() => {
                sentence!(wording, "it is down")
            }
            Self::Down { because } => sentence!(wording, "it is down: {reason}", reason = because),
            Self::Leaving => sentence!(wording, "it is shutting down"),
            Self::Standby => sentence!(wording, "it is on standby"),
            Self::NoLease => sentence!(wording, "its lease is not being renewed"),
            Self::Leftover => {
                sentence!(wording, "it has not stopped all of the group's resources yet (TSK-1506)")
            }
            Self::MayStillRun { on } => {
                sentence!(wording, "a resource of the group may still be running on {on}", on)
            }
            Self::OtherPool { pool } => {
                sentence!(wording, "it is in server pool {pool}, which is not one of the group's pools", pool)
            }
            Self::Exclusive { group } => {
                sentence!(wording, "exclusive group {group} runs there or is moving there", group)
            }
            Self::StillHeld { by, thing } => {
                sentence!(wording, "waiting for {by} to release {thing}", by, thing)
            }
            Self::NotUpThere { named } => {
                sentence!(wording, "{named} is not up there, and must be on the same server", named)
            }
            Self::NotUp { named } => {
                sentence!(wording, "its dependency {named} is not up on any server", named)
            }
            Self::Stopping { named } => sentence!(wording, "its stop dependency {named} is stopping", named),
            Self::RuleUnmet { unmet, .. } => sentence!(wording, "the group requires {unmet}", unmet),
            Self::NotPulledUp => sentence!(wording, "no pullup dependency has started there"),
            Self::NotFit { resource, score: None } => {
                sentence!(
                    wording,
                    "the agent of {resource} has not reported a promotion score there yet",
                    resource
                )
            }
            Self::NotFit { resource, score: Some(score) } => {
                sentence!(
                    wording,
                    "the agent of {resource} reports that it cannot be promoted there (score {score})",
                    resource,
                    score
                )
            }
            Self::NotGood { volume, open: Some(open), .. } => {
                sentence!(
                    wording,
                    "its copy of {volume} is not up to date; {open} has the volume open, and a resync from there is under way or needed",
                    volume,
                    open
                )
            }
            Self::NotGood { volume, good, open: None } => {
                sentence!(
                    wording,
                    "its copy of {volume} is not up to date; the copy on {servers} is",
                    volume,
                    servers = join_names(good)
                )
            }
        }
    }
}

/// Comma-separated server names.
pub(super) fn join_names(servers: &BTreeSet<ServerName>) -> String {
    let names: Vec<&str> = servers.iter().map(ServerName::as_str).collect();
    names.join(", ")
}

/// One constraint.
type Constraint = fn(&Board<'_>, UnitId, ServerId) -> Result<(), Rejection>;

/// The constraints other than dependencies, in the order of evaluation.
const ELIGIBILITY_CONSTRAINTS: [Constraint; 14] = [
    joined,
    up,
    not_leaving,
    not_on_standby,
    lease_renewed,
    no_leftovers,
    not_retained,
    in_pool,
    exclusive,
    not_held_by_others,
    good_copies,
    instance_is_managed,
    can_be_promoted,
    meets_requirements,
];

/// Whether a server is ineligible for a reason that the loss of the unit's owner does not change.
pub(super) fn is_ruled_out(board: &Board<'_>, unit: UnitId, server: ServerId) -> bool {
    let lasting: [Constraint; 6] = [joined, up, not_leaving, not_on_standby, no_leftovers, good_copies];
    lasting.iter().any(|rule| rule(board, unit, server).is_err())
}

impl Board<'_> {
    /// Whether a server in the unit's list is eligible, ignoring dependencies.
    pub(super) fn check_eligible(&self, unit: UnitId, server: ServerId) -> Result<(), Rejection> {
        ELIGIBILITY_CONSTRAINTS.iter().try_for_each(|rule| rule(self, unit, server))
    }

    /// Whether a server is in the unit's list.
    pub(super) fn check_listed(&self, unit: UnitId, server: ServerId) -> Result<(), Rejection> {
        let name = self.snapshot.servers[server].name;
        let listed = self.snapshot.units[unit].config.is_some_and(|config| config.servers.contains(name));
        if listed { Ok(()) } else { Err(Rejection::NotListed) }
    }

    /// Whether the unit's local hard dependencies are up on this server, its global ones are up somewhere,
    /// and none of its stop dependencies is about to stop.
    pub(super) fn dependencies_hold(&self, unit: UnitId, server: ServerId) -> Result<(), Rejection> {
        self.hard_dependencies(unit).try_for_each(|(target, intermediate, global)| {
            let on = (!global).then_some(server);
            if self.is_up(target, unit, on, intermediate) {
                return Ok(());
            }
            let named = self.snapshot.targets[target].named.clone();
            Err(if global { Rejection::NotUp { named } } else { Rejection::NotUpThere { named } })
        })?;
        // The unit would have to stop again at once, and a unit that waits for that stop would wait for ever.
        match self.stopping_dependency(unit, server) {
            None => Ok(()),
            Some(target) => Err(Rejection::Stopping { named: self.snapshot.targets[target].named.clone() }),
        }
    }

    /// The unit's hard start dependencies: target, intermediate, global.
    pub(super) fn hard_dependencies(&self, unit: UnitId) -> impl Iterator<Item = (TargetId, bool, bool)> {
        self.snapshot.units[unit].start.iter().filter_map(|(target, kind)| match kind {
            StartKind::Hard { intermediate, global } => Some((*target, *intermediate, *global)),
            _ => None,
        })
    }

    /// Whether a server is ineligible only because it may still be starting.
    pub(super) fn may_come_up(&self, unit: UnitId, server: ServerId) -> bool {
        match self.check_eligible(unit, server) {
            Err(Rejection::Down { .. }) if self.is_confirmed_off(server) => false,
            Err(
                Rejection::NotJoined
                | Rejection::Down { .. }
                | Rejection::NoLease
                | Rejection::RuleUnmet { unreported: true, .. },
            ) => true,
            // The last server to shut down has no quorum to record its stop.
            Err(Rejection::Leaving) => !self.is_lease_renewed(server),
            _ => false,
        }
    }

    /// Whether an operator has confirmed that the server is off, and it has not started since.
    fn is_confirmed_off(&self, server: ServerId) -> bool {
        let (state, server) = (self.snapshot.state, &self.snapshot.servers[server]);
        let fencing = state.servers.get(server.name).and_then(|entry| entry.fencing.as_ref());
        fencing.zip(server.presence).is_some_and(|(fencing, presence)| {
            fencing.value.incarnation == presence.incarnation
                && matches!(&fencing.value.state, FencingState::Confirmed { by } if by.is_empty())
        })
    }

    /// The resources of which a unit promotes an instance.
    pub(super) fn promoted_resources(&self, unit: UnitId) -> impl Iterator<Item = &str> {
        // Promotable resources are definitions, and most clusters have none.
        let any = !self.snapshot.state.definitions.is_empty();
        let config = self.snapshot.units[unit].config.filter(|_| any);
        config.into_iter().flat_map(|config| config.resources.values()).filter_map(|one| one.kind.promotes())
    }

    /// Whether an exclusive unit would have to share this server with another one.
    pub(super) fn would_share(&self, unit: UnitId, server: ServerId) -> Option<UnitId> {
        (self.exclusivity(unit) != Exclusive::No).then(|| self.exclusive_at(unit, server).next()).flatten()
    }

    /// The other exclusive units on a server or moving to it. A unit that is moving keeps precedence over one
    /// that was only waiting for the server, but not over one that is failing over.
    fn exclusive_at(&self, unit: UnitId, server: ServerId) -> impl Iterator<Item = UnitId> {
        let there = self.exclusive[server].iter().copied().filter(move |other| *other != unit);
        let moves = move |unit: UnitId| {
            self.needs_server(unit)
                && self.snapshot.units[unit].owner != Some(server)
                && self.counts_at(unit, server)
        };
        let stuck = |unit: UnitId| {
            let report = self.snapshot.units[unit].entry.report.as_ref();
            report.is_some_and(|report| report.value.failed.is_some())
        };
        let incoming = self.exclusive_units.iter().copied().filter(move |other| {
            *other != unit
                && self.start_event(unit) == StartEvent::Start
                && !moves(unit)
                && !stuck(*other)
                && moves(*other)
                && (self.is_leaving(*other)
                    || self.dependencies_hold(*other, server).is_ok()
                    || self.restarts_on(*other, server))
                && self.check_eligible(*other, server).is_ok()
        });
        there.chain(incoming)
    }

    pub(super) fn exclusivity(&self, unit: UnitId) -> Exclusive {
        self.snapshot.units[unit].config.map_or(Exclusive::No, |config| config.exclusive)
    }

    /// Whether a normally exclusive unit may share a server when it has no other. It may if it has to give up its
    /// server: in a failover, for a standby or shutdown, or because a dependency has stopped.
    pub(super) fn may_share(&self, unit: UnitId, event: StartEvent) -> bool {
        let vacated = self.snapshot.units[unit].entry.ownership.value.vacated.as_ref();
        let reason =
            self.release_of(unit).map(|(_, reason)| reason).or(vacated.map(|vacated| &vacated.reason));
        let is_displaced = matches!(
            reason,
            Some(
                Reason::ServerOnStandby { .. }
                    | Reason::ServerLeaving { .. }
                    | Reason::DependencyStopped { .. }
            )
        );
        event == StartEvent::Failover || is_displaced || self.is_drained(unit)
    }
}

fn joined(board: &Board<'_>, _: UnitId, server: ServerId) -> Result<(), Rejection> {
    board.snapshot.servers[server].presence.map(|_| ()).ok_or(Rejection::NotJoined)
}

fn up(board: &Board<'_>, _: UnitId, server: ServerId) -> Result<(), Rejection> {
    match board.snapshot.servers[server].presence {
        Some(presence) if !presence.up => {
            let because = presence.down_because.as_ref().map(ToString::to_string).unwrap_or_default();
            Err(Rejection::Down { because })
        }
        _ => Ok(()),
    }
}

fn not_leaving(board: &Board<'_>, _: UnitId, server: ServerId) -> Result<(), Rejection> {
    match board.snapshot.servers[server].presence {
        Some(presence) if presence.mode != ServerMode::Active => Err(Rejection::Leaving),
        _ => Ok(()),
    }
}

fn not_on_standby(board: &Board<'_>, _: UnitId, server: ServerId) -> Result<(), Rejection> {
    board.snapshot.servers[server].standby.map_or(Ok(()), |_| Err(Rejection::Standby))
}

fn lease_renewed(board: &Board<'_>, _: UnitId, server: ServerId) -> Result<(), Rejection> {
    if board.is_lease_renewed(server) { Ok(()) } else { Err(Rejection::NoLease) }
}

fn no_leftovers(board: &Board<'_>, unit: UnitId, server: ServerId) -> Result<(), Rejection> {
    let name = || board.snapshot.state.original_name(board.snapshot.units[unit].name);
    match board.snapshot.servers[server].presence {
        Some(presence) if !presence.leftovers.is_empty() && presence.leftovers.contains_key(name()) => {
            Err(Rejection::Leftover)
        }
        _ => Ok(()),
    }
}

fn not_retained(board: &Board<'_>, unit: UnitId, _: ServerId) -> Result<(), Rejection> {
    match board.snapshot.units[unit].entry.ownership.value.retained_on() {
        Some(on) => Err(Rejection::MayStillRun { on: on.clone() }),
        None => Ok(()),
    }
}

fn in_pool(board: &Board<'_>, unit: UnitId, server: ServerId) -> Result<(), Rejection> {
    let Some(config) = board.snapshot.units[unit].config else { return Ok(()) };
    let local = config.instance.as_ref().is_some_and(|instance| instance.local);
    let pool = board.snapshot.servers[server].pool;
    if local || config.pools.is_empty() || config.pools.iter().any(|name| name.as_str() == pool) {
        return Ok(());
    }
    Err(Rejection::OtherPool { pool: pool.into() })
}

/// Waits for any group that still holds this unit's address, mount or volume under an earlier configuration, or that
/// may still run one of its resources (R44).
fn not_held_by_others(board: &Board<'_>, unit: UnitId, server: ServerId) -> Result<(), Rejection> {
    let (state, group) = (board.snapshot.state, board.snapshot.units[unit].name);
    let Some(config) = board.snapshot.units[unit].config else { return Ok(()) };
    let server = board.snapshot.servers[server].name;
    if let Some((by, thing)) = state.held_by_other(group, config, server) {
        return Err(Rejection::StillHeld { by: by.clone(), thing });
    }
    let former = board.former.get_or_init(|| FormerResources::of(state));
    former.blocking(group, config, server).map_or(Ok(()), |former| match former.persistence {
        Persistence::Leftover { .. } if former.server == server => Err(Rejection::Leftover),
        _ => Err(Rejection::MayStillRun { on: former.server.clone() }),
    })
}

/// Requires an up-to-date replica of each of the unit's mirrored volumes. A volume that has no state in the
/// registry yet restricts nothing.
fn good_copies(board: &Board<'_>, unit: UnitId, server: ServerId) -> Result<(), Rejection> {
    let (state, server) = (board.snapshot.state, board.snapshot.servers[server].name);
    let Some(config) = board.snapshot.units[unit].config.filter(|_| !state.volumes.is_empty()) else {
        return Ok(());
    };
    for volume in volumes_of(config) {
        let Some(facts) = state.volumes.get(&volume).map(|item| &item.value) else { continue };
        if !facts.good.contains(server) && !mutant::is_active(MirrorMutant::AnyCopy) {
            let open = state.is_open(facts).then(|| facts.owner.clone()).flatten();
            return Err(Rejection::NotGood { volume, good: facts.good.clone(), open });
        }
    }
    Ok(())
}

/// An instance in maintenance may have been stopped by hand, so its last report and score prove nothing, and neither
/// `promote` nor `demote` may touch it. A role that it already has stays.
fn instance_is_managed(board: &Board<'_>, unit: UnitId, server: ServerId) -> Result<(), Rejection> {
    let (state, name) = (board.snapshot.state, board.snapshot.servers[server].name);
    if board.snapshot.units[unit].owner == Some(server) {
        return Ok(());
    }
    let unmanaged = state
        .maintenance
        .keys()
        .filter_map(|group| state.groups.get(group)?.config.as_ref()?.value.instance.as_ref());
    let mut here = unmanaged.filter(|instance| instance.bound.as_ref() == Some(name));
    match here.find(|instance| board.promoted_resources(unit).any(|of| of == instance.resource.as_str())) {
        Some(instance) => {
            Err(Rejection::NotUpThere { named: DependencyTarget::Resource(instance.resource.clone()) })
        }
        None => Ok(()),
    }
}

/// Only the agents know which instance has data that is safe to promote.
fn can_be_promoted(board: &Board<'_>, unit: UnitId, server: ServerId) -> Result<(), Rejection> {
    let (state, server) = (board.snapshot.state, board.snapshot.servers[server].name);
    board.promoted_resources(unit).try_for_each(|resource| match state.promotion_score(resource, server) {
        Some(0..) => Ok(()),
        score => Err(Rejection::NotFit { resource: resource.to_owned(), score }),
    })
}

/// A completely exclusive unit never shares a server with another exclusive unit.
fn exclusive(board: &Board<'_>, unit: UnitId, server: ServerId) -> Result<(), Rejection> {
    let of = |unit: UnitId| board.exclusivity(unit);
    if of(unit) == Exclusive::No {
        return Ok(());
    }
    let complete = |other: UnitId| of(unit) == Exclusive::Complete || of(other) == Exclusive::Complete;
    let there = board.exclusive_at(unit, server).find(|other| complete(*other));
    there
        .map_or(Ok(()), |other| Err(Rejection::Exclusive { group: board.snapshot.units[other].name.clone() }))
}
