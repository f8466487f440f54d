//! Placement rules on server attributes ([`crate::registry::attributes`]).
//!
//! Requirements decide where a unit may start. A running unit leaves a server only if that is confirmed not to
//! meet them, and only for one that is confirmed to meet them. A rule never leaves a running unit stopped.

use std::time::Duration;

use super::{
    board::Board,
    constraint::Rejection,
    decision::{Decision, read_set},
    snapshot::{ServerId, UnitId},
};
use crate::{
    config::{
        Automatic,
        rules::{Condition, PlacementRules},
    },
    reason::Reason,
    registry::{Command, Key, State, attributes::Evidence, state::StartEvent},
    time::WallTime,
};

/// How long an attribute's new value waits for its agent to repeat it: three checks at the default interval.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(30);

/// Confirms the new values that have not changed for a while, for agents that report only changes.
#[must_use]
pub fn confirmations(state: &State, now: WallTime) -> Vec<Decision> {
    let is_due = |at: WallTime| Duration::from_millis(now.0.saturating_sub(at.0)) >= CONFIRMATION_DELAY;
    let due = state.notes.iter().filter(|(_, item)| is_due(item.at));
    let confirmed = due.filter_map(|(name, item)| {
        let (server, set) = item.value.servers.iter().find(|(_, set)| set.previous.is_some())?;
        let (server, value) = (Some(server.clone()), Some(set.value.clone()));
        Some(Decision {
            command: Command::Note { name: name.clone(), server, value, until_reboot: set.until_reboot },
            reason: Reason::AttributeUnchanged,
            read: read_set(state, [Key::Note(name.clone())]),
        })
    });
    confirmed.collect()
}

/// The move of a unit off a server that does not meet its requirements, or is less healthy than another.
pub(super) struct RuleMove {
    /// The unit, and those that must share its server.
    pub(super) units: Vec<UnitId>,
    pub(super) to: ServerId,
    pub(super) reason: Reason,
    pub(super) event: StartEvent,
    /// The keys that it was decided on, besides the attributes.
    pub(super) read: Vec<Key>,
}

/// The constraint. It does not apply to the destination that a stopped unit was given, nor to the server that
/// it left for a rule: if the attributes changed during the move, it would stay down. Such a server ranks last.
pub(super) fn meets_requirements(board: &Board<'_>, unit: UnitId, server: ServerId) -> Result<(), Rejection> {
    let Some(rules) = board.rules(unit) else { return Ok(()) };
    let name = board.snapshot.servers[server].name;
    let ownership = &board.snapshot.units[unit].entry.ownership.value;
    let is_last_resort = ownership.vacated.as_ref().is_some_and(|vacated| {
        let left_for_rule = matches!(vacated.reason, Reason::RuleUnmet { .. });
        vacated.to.as_ref() == Some(name) || (left_for_rule && ownership.previous.as_ref() == Some(name))
    });
    match board.snapshot.state.unmet_requirement(rules, name).filter(|_| !is_last_resort) {
        Some(unmet) => Err(Rejection::RuleUnmet {
            unreported: unmet.evidence == Evidence::Unreported,
            unmet: unmet.text,
        }),
        None => Ok(()),
    }
}

impl Board<'_> {
    fn rules(&self, unit: UnitId) -> Option<&PlacementRules> {
        self.snapshot.units[unit].config.map(|config| &config.rules).filter(|rules| !rules.is_empty())
    }

    /// Whether a server fails a requirement of a unit.
    pub(super) fn violates_rules(&self, unit: UnitId, server: ServerId) -> bool {
        let (state, server) = (self.snapshot.state, self.snapshot.servers[server].name);
        self.rules(unit).is_some_and(|rules| !rules.require.iter().all(|one| state.meets(one, server)))
    }

    /// Whether a server is confirmed to meet a unit's requirements.
    pub(super) fn is_confirmed_fit(&self, unit: UnitId, server: ServerId) -> bool {
        self.rules(unit).is_none_or(|rules| {
            let owner = self.snapshot.units[unit].entry.ownership.value.owner.as_ref();
            self.snapshot.state.is_confirmed_fit(rules, self.snapshot.servers[server].name, owner)
        })
    }

    /// One bit for each preference that a server does not meet. The first preference is the highest bit.
    pub(super) fn unmet_preferences(&self, unit: UnitId, server: ServerId) -> u32 {
        let (state, server) = (self.snapshot.state, self.snapshot.servers[server].name);
        let prefer = self.rules(unit).into_iter().flat_map(|rules| &rules.prefer);
        prefer.fold(0, |bits, one| (bits << 1) | u32::from(!state.meets(one, server)))
    }

    /// Whether the rules let a healthy unit fail back. The owner must not lose its rank only because an agent
    /// there is restarting.
    pub(super) fn rules_allow_failback(&self, unit: UnitId, owner: ServerId, home: ServerId) -> bool {
        let state = self.snapshot.state;
        let (here, there) = (self.snapshot.servers[owner].name, self.snapshot.servers[home].name);
        let is_unknown = |one: &Condition| state.is_unreported(one, here) && !state.is_unreported(one, there);
        let may_be_worse = |one: &Condition| is_unknown(one) && !state.meets(one, there);
        self.is_confirmed_fit(unit, home)
            && self.rules(unit).is_none_or(|rules| {
                !rules.require.iter().any(is_unknown) && !rules.prefer.iter().any(may_be_worse)
            })
    }

    /// Where a running unit moves because its owner does not meet its requirements, if it has to and can.
    pub(super) fn rule_move(&self, unit: UnitId) -> Option<RuleMove> {
        let of = &self.snapshot.units[unit];
        let owner = self.snapshot.servers[of.owner?].name;
        let unmet = self.snapshot.state.unmet_requirement(self.rules(unit)?, owner)?;
        let event = match unmet.evidence {
            Evidence::Unreported | Evidence::Unconfirmed => return None,
            Evidence::Confirmed => StartEvent::Failover,
            Evidence::Configured => StartEvent::Start,
        };
        let to = self.evacuation_target(unit)?;
        let units: Vec<UnitId> = self.related_units(unit).into_iter().collect();
        let may_move = units.iter().all(|one| self.may_move_for_rule(*one, to));
        let reason = Reason::RuleUnmet { group: of.name.clone(), unmet: unmet.text };
        may_move.then_some(RuleMove { units, to, reason, event, read: Vec::new() })
    }

    pub(super) fn may_move_for_rule(&self, unit: UnitId, to: ServerId) -> bool {
        self.snapshot.units[unit].config.is_some_and(|config| config.failover == Automatic::Auto)
            && !self.is_leaving(unit)
            && self.is_confirmed_fit(unit, to)
    }

    /// The keys that must not change for a unit's requirements to hold on a server.
    pub(super) fn rule_keys(&self, unit: UnitId, server: ServerId) -> Vec<Key> {
        let Some(rules) = self.rules(unit) else { return Vec::new() };
        let notes = rules.require.iter().map(|condition| Key::Note(condition.attribute.clone()));
        notes.chain([Key::ServerConfig(self.snapshot.servers[server].name.clone())]).collect()
    }
}
