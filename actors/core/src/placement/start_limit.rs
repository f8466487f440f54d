//! `max_concurrent_starts`: each server has that many *slots*, and a unit takes one while it starts there.
//!
//! The limit decides only when a unit starts, never where or whether:
//!
//! - A unit waits without an owner, and gets one only when its dependencies are up. So it holds no slot while it waits.
//! - A start gives its slot up when it succeeds, fails or is known to be blocked, and after [`SLOT_TIMEOUT`] at the latest.
//! - A unit never waits for the start of one with a lower priority, which may have come first only because its failover
//!   delay is shorter.
//! - A unit that was stopped while it was healthy starts at once. An optional move waits for a slot before the stop.

use std::time::Duration;

use super::{
    board::Board,
    snapshot::{ServerId, UnitId},
    wait::{Wait, WaitReason},
};
use crate::{
    ids::{GroupName, ServerName},
    internal::added_keys::{AddedKeys as _, ClusterKeys},
    reason::Reason,
    registry::{
        State,
        former::current_report,
        state::{GroupEntry, GroupState, Target},
    },
};

/// The longest time for which one start or move holds a slot.
pub const SLOT_TIMEOUT: Duration = Duration::from_secs(60);

/// What a unit holds a slot for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SlotUse {
    Start,
    /// It is on its way to the server. That holds up other optional moves, but no unit that is down.
    Move,
}

/// The slots of all servers in one round.
#[derive(Debug)]
pub(super) struct Slots {
    limit: usize,
    taken: Vec<Vec<(UnitId, SlotUse)>>,
}

/// `None` if there is no limit.
pub(super) fn limit(state: &State) -> Option<usize> {
    let limit = ClusterKeys::in_registry(&state.types, ClusterKeys::NAME).max_concurrent_starts;
    usize::try_from(limit).ok().filter(|limit| *limit > 0)
}

/// The slot that a group holds, unless it has timed out.
pub(super) fn slot_of<'a>(
    state: &State,
    group: &GroupName,
    entry: &'a GroupEntry,
) -> Option<(&'a ServerName, SlotUse)> {
    let ownership = &entry.ownership.value;
    let Some(owner) = ownership.owner.as_ref().filter(|_| ownership.release.is_none()) else {
        let vacate = ownership.release.as_ref().or(ownership.vacated.as_ref())?;
        let moves = is_move(&vacate.reason) && entry.target.value == Target::Online;
        return vacate.to.as_ref().filter(|_| moves).map(|to| (to, SlotUse::Move));
    };
    let has_ended = current_report(entry)
        .is_some_and(|report| report.value.state == GroupState::Online || report.value.failed.is_some());
    let is_blocked = || {
        let lacking = state.lacking.get(group).map(|report| &report.value);
        lacking.is_some_and(|report| report.epoch == ownership.epoch && report.is_on(owner))
            || state.has_stray_elsewhere(group, owner)
    };
    (!has_ended && !is_blocked()).then_some((owner, SlotUse::Start))
}

/// Whether a unit that is released for this reason is meant to run again at once, and has not failed.
fn is_move(reason: &Reason) -> bool {
    matches!(
        reason,
        Reason::OperatorMoved { .. }
            | Reason::OperatorRestarted { .. }
            | Reason::HomeIsBack { .. }
            | Reason::ServerJoined { .. }
            | Reason::ServerOnStandby { .. }
            | Reason::ServerLeaving { .. }
            | Reason::PoolChanged { .. }
            | Reason::RuleUnmet { .. }
            | Reason::NotConfigured
    )
}

impl Board<'_> {
    /// Finds the slots that are taken at the beginning of a round.
    pub(super) fn count_slots(&mut self) {
        let state = self.snapshot.state;
        let Some(limit) = limit(state) else { return };
        let mut taken = vec![Vec::new(); self.snapshot.servers.len()];
        for (id, unit) in self.snapshot.units.iter().enumerate() {
            if let Some((server, used_for)) = slot_of(state, unit.name, unit.entry)
                && let Some(server) = self.snapshot.server(server)
                && !self.elapsed.slots.contains(unit.name)
            {
                taken[server].push((id, used_for));
            }
        }
        self.slots = Some(Slots { limit, taken });
    }

    pub(super) fn take_slot(&mut self, unit: UnitId, server: ServerId, used_for: SlotUse) {
        if let Some(slots) = &mut self.slots {
            slots.taken[server].push((unit, used_for));
        }
    }

    /// Whether each unit starts without a slot: it was stopped while it was healthy, or a unit that moves waits for it.
    pub(super) fn exempt_from_limit(&self) -> Vec<bool> {
        let reason = |unit: UnitId| {
            let vacated = self.snapshot.units[unit].entry.ownership.value.vacated.as_ref();
            self.release_of(unit).map(|(_, reason)| reason).or(vacated.map(|vacated| &vacated.reason))
        };
        let mut exempt = self.lend_to_dependencies(|unit| reason(unit).is_some_and(is_move));
        // These lend nothing, because their dependency may be one of the many groups of a lost server.
        for (unit, is_exempt) in exempt.iter_mut().enumerate() {
            *is_exempt |= matches!(
                reason(unit),
                Some(Reason::DependencyStopped { .. } | Reason::InstanceStopped { .. })
            );
        }
        exempt
    }

    /// The starts that an unowned unit has to wait for on a server, if any.
    pub(super) fn starts_ahead(
        &self,
        unit: UnitId,
        server: ServerId,
        priorities: &[u32],
    ) -> Option<Vec<GroupName>> {
        self.holders_if_full(server, |other, used_for| {
            used_for == SlotUse::Start && priorities[other] >= priorities[unit]
        })
    }

    /// Takes a slot for an optional move, or records that the move waits for one.
    pub(super) fn admit_move(&mut self, unit: UnitId, to: ServerId) -> bool {
        let needed = self.needed_slots.get(&to).cloned();
        let Some(behind) = self.holders_if_full(to, |_, _| true).or(needed) else {
            self.take_slot(unit, to, SlotUse::Move);
            self.admitted_moves.insert(to);
            return true;
        };
        self.record_wait(unit, to, WaitReason::MoveSlot { behind });
        false
    }

    /// The units that start on a server, if it has admitted more starts and moves together than it has slots.
    pub(super) fn starts_if_overbooked(&self, server: ServerId) -> Option<Vec<GroupName>> {
        let slots = self.slots.as_ref().filter(|slots| slots.taken[server].len() > slots.limit)?;
        let starts = slots.taken[server].iter().filter(|(_, used_for)| *used_for == SlotUse::Start);
        Some(starts.map(|(unit, _)| self.snapshot.units[*unit].name.clone()).collect::<Vec<_>>())
            .filter(|starts| !starts.is_empty())
    }

    /// The first holders that count, if they fill the slots of a server.
    fn holders_if_full(
        &self,
        server: ServerId,
        counts: impl Fn(UnitId, SlotUse) -> bool,
    ) -> Option<Vec<GroupName>> {
        let slots = self.slots.as_ref()?;
        let holders = slots.taken[server].iter().filter(|(unit, used_for)| counts(*unit, *used_for));
        let names: Vec<GroupName> =
            holders.take(slots.limit).map(|(unit, _)| self.snapshot.units[*unit].name.clone()).collect();
        (names.len() == slots.limit).then_some(names)
    }

    pub(super) fn record_wait(&mut self, unit: UnitId, server: ServerId, reason: WaitReason) {
        let (group, server) =
            (self.snapshot.units[unit].name.clone(), self.snapshot.servers[server].name.clone());
        self.waits.push(Wait { group, server, reason });
    }
}
