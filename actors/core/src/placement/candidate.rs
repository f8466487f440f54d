//! Ranks the eligible servers of a unit by an ordered list of preference rules.

use serde::{Deserialize, Serialize};

pub use super::constraint::Rejection;
use super::{
    board::Board,
    related::RelatedUnits,
    snapshot::{Member, MemberState, ServerId, TargetId, UnitId},
};
use crate::{
    config::{Exclusive, Placement, StartKind},
    ids::{Revision, ServerName},
    internal::rehearsal::Readiness,
    monitor::is_bad_for,
    registry::state::{GroupEntry, StartEvent},
    wording::{Worded, Wording, display_stable, sentence},
};

/// A preference rule. Earlier variants take precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rule {
    /// It meets `require_attributes`. A server that does not is eligible only as a last resort.
    Required,
    /// The operator's command or the release named this server.
    Chosen,
    /// The unit would not share the server with another exclusive group.
    Exclusive,
    /// No external prerequisite, such as a link, is known to be missing there. After `Score`, it also means that
    /// the server's rehearsal has passed.
    Outside,
    /// The unit has a stray there, which blocks its start on a server without one.
    Stray,
    /// Its required attributes are confirmed.
    Confirmed,
    /// A more important monitor of `prefer_healthy` fails on the other server.
    Healthy,
    /// The unit has failed over from this server less often.
    HandedOn,
    /// The agent there gave a higher score for the promoted role.
    Score,
    /// Fewer instances of the same resource are there.
    Siblings,
    /// More units can run in total, counting its dependants and the units that it would exclude.
    Others,
    /// It meets an earlier condition of `prefer_attributes`.
    Preferred,
    /// More of its weak dependencies are there.
    Weak,
    /// Fewer of its dispersion targets are there.
    Dispersion,
    /// More of its attraction targets are there.
    Attraction,
    /// It comes earlier in the list of servers.
    ListOrder,
    /// Its hard dependency started there first.
    FirstRisen,
    /// It carries less load.
    Load,
    /// It has the lower number.
    Number,
}

display_stable!(Rule);

impl Worded for Rule {
    fn worded(&self, wording: Wording) -> String {
        match self {
            Self::Required => sentence!(wording, "it has the required attributes"),
            Self::Confirmed => sentence!(wording, "its required attributes are confirmed"),
            Self::Healthy => sentence!(wording, "it is healthier by the monitors of prefer_healthy"),
            Self::Preferred => sentence!(wording, "it has the preferred attributes"),
            Self::Chosen => sentence!(wording, "it was chosen explicitly"),
            Self::Exclusive => sentence!(wording, "no other exclusive group is there"),
            Self::Outside => sentence!(wording, "its external prerequisites are available"),
            Self::Stray => sentence!(wording, "a stray runs there, which blocks a start elsewhere"),
            Self::HandedOn => sentence!(wording, "it has a lower fail count"),
            Self::Score => sentence!(wording, "it has a higher promotion score"),
            Self::Siblings => sentence!(wording, "fewer instances of the same resource are there"),
            Self::Others => sentence!(wording, "more related groups can run"),
            Self::Weak => sentence!(wording, "more weak dependencies run there"),
            Self::Dispersion => sentence!(wording, "fewer dispersion targets run there"),
            Self::Attraction => sentence!(wording, "more attraction targets run there"),
            Self::ListOrder => sentence!(wording, "it comes earlier in the list of servers"),
            Self::FirstRisen => sentence!(wording, "the hard dependency started there first"),
            Self::Load => sentence!(wording, "it has less load"),
            Self::Number => sentence!(wording, "it has the lower server number"),
        }
    }
}

/// A server's rank for a unit. Lower is better, and the first field that differs decides.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    violates_rules: bool,
    not_chosen: bool,
    shares_exclusive: bool,
    lacks_prerequisite: bool,
    stray_elsewhere: bool,
    unconfirmed: bool,
    failing_monitors: u32,
    pub(super) failovers: u32,
    /// The sum of the promotion scores, negated.
    negated_score: i64,
    /// How many of the unit and its local dependants the server is not ready for. A rehearsal is only a guess, so it
    /// counts less than a real failure, and less than a promotion score, which may tell where the newest data is.
    unready: usize,
    siblings: u32,
    pub(super) stranded: usize,
    unmet_preferences: u32,
    missing_weak: usize,
    dispersion_conflicts: usize,
    missing_attractions: usize,
    position: usize,
    dependency_online_at: Revision,
    load: u64,
    number: u32,
}

impl Rank {
    /// Whether two servers tie on every rule up to [`Rule::Others`]. Those rules concern availability or an
    /// explicit choice; the later ones are mere preferences.
    pub(super) fn as_available_as(&self, better: &Self) -> bool {
        better.better_by(self).is_none_or(|rule| rule > Rule::Others)
    }

    /// The rule by which this one is better than another.
    pub(super) fn better_by(&self, other: &Self) -> Option<Rule> {
        let rules = [
            (Rule::Required, self.violates_rules.cmp(&other.violates_rules)),
            (Rule::Chosen, self.not_chosen.cmp(&other.not_chosen)),
            (Rule::Exclusive, self.shares_exclusive.cmp(&other.shares_exclusive)),
            (Rule::Outside, self.lacks_prerequisite.cmp(&other.lacks_prerequisite)),
            (Rule::Stray, self.stray_elsewhere.cmp(&other.stray_elsewhere)),
            (Rule::Confirmed, self.unconfirmed.cmp(&other.unconfirmed)),
            (Rule::Healthy, self.failing_monitors.cmp(&other.failing_monitors)),
            (Rule::HandedOn, self.failovers.cmp(&other.failovers)),
            (Rule::Score, self.negated_score.cmp(&other.negated_score)),
            (Rule::Outside, self.unready.cmp(&other.unready)),
            (Rule::Siblings, self.siblings.cmp(&other.siblings)),
            (Rule::Others, self.stranded.cmp(&other.stranded)),
            (Rule::Preferred, self.unmet_preferences.cmp(&other.unmet_preferences)),
            (Rule::Weak, self.missing_weak.cmp(&other.missing_weak)),
            (Rule::Dispersion, self.dispersion_conflicts.cmp(&other.dispersion_conflicts)),
            (Rule::Attraction, self.missing_attractions.cmp(&other.missing_attractions)),
            (Rule::ListOrder, self.position.cmp(&other.position)),
            (Rule::FirstRisen, self.dependency_online_at.cmp(&other.dependency_online_at)),
            (Rule::Load, self.load.cmp(&other.load)),
            (Rule::Number, self.number.cmp(&other.number)),
        ];
        let (rule, ordering) = rules.into_iter().find(|(_, ordering)| ordering.is_ne())?;
        ordering.is_lt().then_some(rule)
    }
}

impl Board<'_> {
    /// The eligible servers of a unit, ignoring dependencies, each with its position in the unit's list. A
    /// normally exclusive unit shares a server only if [it may](Self::may_share), and only if no other is eligible or
    /// a drain has planned it so.
    pub(super) fn candidates(&self, unit: UnitId, event: StartEvent) -> Vec<(ServerId, usize)> {
        let Some(config) = self.snapshot.units[unit].config.filter(|config| config.enabled) else {
            return Vec::new();
        };
        let listed = config.servers.iter().enumerate();
        let mut servers: Vec<(ServerId, usize)> = listed
            .filter_map(|(position, name)| Some((self.snapshot.server(name)?, position)))
            .filter(|(server, _)| self.check_eligible(unit, *server).is_ok())
            .collect();
        if config.exclusive == Exclusive::Normal {
            let alone = |(server, _): &(ServerId, usize)| self.would_share(unit, *server).is_none();
            if !self.may_share(unit, event) || servers.iter().any(alone) {
                servers.retain(|one| alone(one) || self.planned_server(unit) == Some(one.0));
            }
        }
        servers
    }

    /// Puts servers in order, best first.
    pub(super) fn rank(
        &self,
        unit: UnitId,
        servers: &[(ServerId, usize)],
        chosen: Option<&ServerName>,
    ) -> Vec<(Rank, ServerId)> {
        let together = RelatedUnits::around(self, unit);
        let mut ranked: Vec<(Rank, ServerId)> = servers
            .iter()
            .map(|(server, position)| {
                (self.rank_of(unit, *server, *position, chosen, together.as_ref()), *server)
            })
            .collect();
        ranked.sort_unstable();
        self.pass_over_damped(unit, &mut ranked);
        ranked
    }

    fn rank_of(
        &self,
        unit: UnitId,
        server: ServerId,
        position: usize,
        chosen: Option<&ServerName>,
        together: Option<&RelatedUnits<'_, '_>>,
    ) -> Rank {
        let of = &self.snapshot.units[unit];
        let at = &self.snapshot.servers[server];
        let balanced = of.config.is_some_and(|config| config.placement == Placement::Balanced);
        let mut rank = Rank {
            violates_rules: self.violates_rules(unit, server),
            unconfirmed: !self.is_confirmed_fit(unit, server),
            failing_monitors: self.failing_bits(unit, server),
            unmet_preferences: self.unmet_preferences(unit, server),
            not_chosen: chosen != Some(at.name),
            shares_exclusive: self.would_share(unit, server).is_some(),
            lacks_prerequisite: self.lacks_prerequisite(unit, server),
            stray_elsewhere: self.snapshot.state.has_stray_elsewhere(of.name, at.name),
            failovers: failover_count(of.entry, at.name),
            negated_score: -self
                .promoted_resources(unit)
                .filter_map(|of| self.snapshot.state.promotion_score(of, at.name))
                .sum::<i64>(),
            unready: self.unready_units(unit, server),
            siblings: self.siblings(unit, server),
            stranded: together.map_or(0, |all| all.count() - all.max_runnable_with(unit, Some(server))),
            number: at.number,
            ..Rank::default()
        };
        if balanced {
            rank.dependency_online_at = self.dependency_online_at(unit, server);
            rank.load = self.load_without(unit, server);
        } else {
            rank.position = position;
        }
        for (target, kind) in &of.start {
            match kind {
                StartKind::Weak { global: false, .. } => {
                    rank.missing_weak += usize::from(!self.is_up_or_starting(*target, unit, server, true));
                }
                StartKind::Attraction { intermediate } => {
                    rank.missing_attractions +=
                        usize::from(!self.is_up_or_starting(*target, unit, server, *intermediate));
                }
                StartKind::Dispersion { intermediate, .. } => {
                    rank.dispersion_conflicts +=
                        usize::from(self.is_up_or_starting(*target, unit, server, *intermediate));
                }
                _ => {}
            }
        }
        if !self.avoiders.is_empty() {
            let avoided = of.serves.iter().filter(|target| self.avoiders.contains_key(&(**target, server)));
            rank.dispersion_conflicts += avoided.count();
        }
        rank
    }

    /// How many of a unit and its local dependants would probably fail to start on a server. Zero on the unit's owner,
    /// so that no rehearsal moves a running unit.
    fn unready_units(&self, unit: UnitId, server: ServerId) -> usize {
        let readiness = self.readiness.get_or_init(|| Readiness::of(self.snapshot.state));
        if readiness.is_empty() || self.snapshot.units[unit].owner == Some(server) {
            return 0;
        }
        let (units, server) = (&self.snapshot.units, self.snapshot.servers[server].name);
        self.with_dependents(unit)
            .into_iter()
            .filter(|one| !readiness.is_ready(units[*one].name, server))
            .count()
    }

    /// Whether a server has rehearsed a unit and its local dependants with success.
    pub(super) fn has_passed_rehearsal(&self, unit: UnitId, server: ServerId) -> bool {
        let readiness = self.readiness.get_or_init(|| Readiness::of(self.snapshot.state));
        let (units, server) = (&self.snapshot.units, self.snapshot.servers[server].name);
        readiness.is_empty()
            || self.with_dependents(unit).iter().all(|one| readiness.has_passed(units[*one].name, server))
    }

    /// Whether a start of a unit on a server would wait, for a prerequisite or for a stray on another server.
    pub(super) fn start_would_wait(&self, unit: UnitId, server: ServerId) -> bool {
        let (group, name) = (self.snapshot.units[unit].name, self.snapshot.servers[server].name);
        self.lacks_prerequisite(unit, server) || self.snapshot.state.has_stray_elsewhere(group, name)
    }

    /// Whether an availability check or a monitor has found an external prerequisite of a unit missing on a
    /// server.
    fn lacks_prerequisite(&self, unit: UnitId, server: ServerId) -> bool {
        let (unit, server) = (self.snapshot.units[unit].name, self.snapshot.servers[server].name);
        let report = self.snapshot.state.lacking.get(unit);
        report.is_some_and(|report| report.value.is_on(server))
            || is_bad_for(self.snapshot.state, unit, server)
    }

    /// Whether a member of a target is up or starting on a server.
    fn is_up_or_starting(
        &self,
        target: TargetId,
        unit: UnitId,
        server: ServerId,
        intermediate: bool,
    ) -> bool {
        let counts = |m: &Member| m.state == MemberState::Pending || m.state.is_up(intermediate);
        self.members(target, unit, Some(server)).any(counts)
    }

    /// The revision at which the unit's first local hard dependency came up on this server.
    fn dependency_online_at(&self, unit: UnitId, server: ServerId) -> Revision {
        let first = self.hard_dependencies(unit).find(|(_, _, global)| !global);
        let up = first
            .and_then(|(target, intermediate, _)| self.first_up(target, unit, Some(server), intermediate));
        up.map_or(Revision(0), |member| member.online_at)
    }
}

/// A unit's failovers away from a server, over the failures that have not expired.
#[must_use]
pub fn failover_count(entry: &GroupEntry, server: &ServerName) -> u32 {
    let failures = &entry.failures.value;
    let by_resource = failures.counts.values().filter_map(|by| by.get(server));
    let by_monitor = failures.monitors.values().filter_map(|by| by.get(server));
    by_resource.chain(by_monitor).map(|count| count.failovers).sum()
}

// Former names.
#[doc(hidden)]
pub use self::failover_count as handed_on;

#[cfg(test)]
mod tests {
    use super::*;

    /// One rank for each rule, worse than the default by that rule alone, in the order of the rules.
    fn worse() -> Vec<(Rule, Rank)> {
        let best = Rank::default;
        vec![
            (Rule::Required, Rank { violates_rules: true, ..best() }),
            (Rule::Chosen, Rank { not_chosen: true, ..best() }),
            (Rule::Exclusive, Rank { shares_exclusive: true, ..best() }),
            (Rule::Outside, Rank { lacks_prerequisite: true, ..best() }),
            (Rule::Stray, Rank { stray_elsewhere: true, ..best() }),
            (Rule::Confirmed, Rank { unconfirmed: true, ..best() }),
            (Rule::Healthy, Rank { failing_monitors: 1, ..best() }),
            (Rule::HandedOn, Rank { failovers: 1, ..best() }),
            (Rule::Score, Rank { negated_score: 1, ..best() }),
            (Rule::Siblings, Rank { siblings: 1, ..best() }),
            (Rule::Others, Rank { stranded: 1, ..best() }),
            (Rule::Preferred, Rank { unmet_preferences: 1, ..best() }),
            (Rule::Weak, Rank { missing_weak: 1, ..best() }),
            (Rule::Dispersion, Rank { dispersion_conflicts: 1, ..best() }),
            (Rule::Attraction, Rank { missing_attractions: 1, ..best() }),
            (Rule::ListOrder, Rank { position: 1, ..best() }),
            (Rule::FirstRisen, Rank { dependency_online_at: Revision(1), ..best() }),
            (Rule::Load, Rank { load: 1, ..best() }),
            (Rule::Number, Rank { number: 1, ..best() }),
        ]
    }

    #[test]
    fn an_earlier_rule_decides_before_a_later_one_and_is_the_one_that_is_named() {
        let ranks = worse();
        for (earlier, (rule, by_earlier)) in ranks.iter().enumerate() {
            assert_eq!(Rank::default().better_by(by_earlier), Some(*rule));
            assert_eq!(by_earlier.better_by(&Rank::default()), None);
            for (_, by_later) in &ranks[earlier + 1..] {
                assert!(by_later < by_earlier, "{by_later:?} {by_earlier:?}");
                assert_eq!(by_later.better_by(by_earlier), Some(*rule));
            }
        }
        assert!(
            ranks.iter().map(|(rule, _)| rule).is_sorted(),
            "rules stand in the order in which they decide"
        );
    }
}
