//! The working state of one placement round: the snapshot plus the releases and assignments decided so far,
//! and the resulting load of each server.

use std::{
    cell::{Cell, OnceCell},
    collections::{BTreeMap, BTreeSet},
};

use super::{
    failback_timing::DelayedFailback,
    snapshot::{Member, MemberState, ServerId, Snapshot, TargetId, UnitId},
    start_limit::Slots,
    timers::Elapsed,
    wait::Wait,
};
use crate::{
    config::{Exclusive, StartKind},
    ids::{GroupName, ResourceName, Revision, ServerName},
    internal::rehearsal::Readiness,
    reason::Reason,
    registry::{
        State,
        former::FormerResources,
        state::{StartEvent, Target, Vacate},
    },
};

/// The search budget of one round for related units ([`super::related`]), in steps; about 0.1 s.
const SEARCH_STEPS_PER_ROUND: u32 = 200_000;

#[derive(Debug)]
pub(super) struct Board<'a> {
    pub(super) snapshot: Snapshot<'a>,
    pub(super) former: OnceCell<FormerResources<'a>>,
    pub(super) readiness: OnceCell<Readiness<'a>>,
    /// Whether each server's lease is being renewed.
    lease_renewed: Vec<bool>,
    /// Whether each server is under flap damping.
    pub(super) damped: Vec<bool>,
    /// Each unit's release, from an earlier round or this one: destination and reason.
    leaving: Vec<Option<(Option<ServerName>, Reason)>>,
    /// Where a unit was placed in this round.
    placed: Vec<Option<ServerId>>,
    /// The units left unplaced in this round so that more of the others can run.
    pub(super) yielded: Vec<bool>,
    /// Each server's load, including units that are moving to it.
    load: Vec<u64>,
    /// Where each unit's load counts.
    load_counted_at: Vec<Option<ServerId>>,
    /// The exclusive units on each server.
    pub(super) exclusive: Vec<Vec<UnitId>>,
    /// The number of instances of a resource on a server.
    siblings: BTreeMap<(&'a ResourceName, ServerId), u32>,
    /// The units that are normally or completely exclusive.
    pub(super) exclusive_units: Vec<UnitId>,
    /// The remainder of [`SEARCH_STEPS_PER_ROUND`].
    pub(super) search_budget: Cell<u32>,
    /// How many units that avoid a target were placed on a server in this round.
    pub(super) avoiders: BTreeMap<(TargetId, ServerId), u32>,
    pub(super) elapsed: Elapsed,
    /// `None` without a limit on concurrent starts.
    pub(super) slots: Option<Slots>,
    /// The servers that admit no optional move in this round, with the units that start there instead.
    pub(super) needed_slots: BTreeMap<ServerId, Vec<GroupName>>,
    /// The destinations of this round's optional moves.
    pub(super) admitted_moves: BTreeSet<ServerId>,
    /// The failbacks with a delay whose destinations are ready.
    pub(super) delayed_failbacks: BTreeSet<DelayedFailback>,
    pub(super) waits: Vec<Wait>,
}

impl<'a> Board<'a> {
    /// The board at the beginning of a round. Without `fit`, every server's lease counts as renewed.
    pub(super) fn new(state: &'a State, fit: Option<&BTreeSet<ServerName>>) -> Self {
        let snapshot = Snapshot::new(state);
        let servers = snapshot.servers.len();
        let fit = snapshot.servers.iter().map(|s| fit.is_none_or(|fit| fit.contains(s.name))).collect();
        let leaving = snapshot.units.iter().map(|unit| {
            let release = unit.entry.ownership.value.release.as_ref();
            release.map(|release| (release.to.clone(), release.reason.clone()))
        });
        let mut board = Self {
            lease_renewed: fit,
            damped: vec![false; servers],
            leaving: leaving.collect(),
            placed: vec![None; snapshot.units.len()],
            yielded: vec![false; snapshot.units.len()],
            load: vec![0; servers],
            load_counted_at: vec![None; snapshot.units.len()],
            exclusive: vec![Vec::new(); servers],
            siblings: BTreeMap::new(),
            exclusive_units: Vec::new(),
            search_budget: Cell::new(SEARCH_STEPS_PER_ROUND),
            avoiders: BTreeMap::new(),
            elapsed: Elapsed::default(),
            slots: None,
            needed_slots: BTreeMap::new(),
            admitted_moves: BTreeSet::new(),
            delayed_failbacks: BTreeSet::new(),
            waits: Vec::new(),
            former: OnceCell::new(),
            readiness: OnceCell::new(),
            snapshot,
        };
        for unit in 0..board.snapshot.units.len() {
            if let Some(owner) = board.snapshot.units[unit].owner {
                board.occupy(unit, owner);
            }
            board.count_destination(unit);
            let config = board.snapshot.units[unit].config;
            if config.is_some_and(|config| config.exclusive != Exclusive::No) {
                board.exclusive_units.push(unit);
            }
        }
        board
    }

    /// Counts a unit's load on its destination if it has one, otherwise on its owner.
    fn count_destination(&mut self, unit: UnitId) {
        let entry = self.snapshot.units[unit].entry;
        let ownership = &entry.ownership.value;
        let to = |vacate: &Option<Vacate>| vacate.as_ref().and_then(|vacate| vacate.to.clone());
        let wanted = entry.target.value == Target::Online;
        let next = to(&ownership.release).or_else(|| to(&ownership.vacated)).filter(|_| wanted);
        let next = next.and_then(|next| self.snapshot.server(&next));
        self.move_load(unit, next.or(self.snapshot.units[unit].owner));
    }

    fn move_load(&mut self, unit: UnitId, server: Option<ServerId>) {
        let load = self.snapshot.units[unit].config.map_or(0, |config| u64::from(config.load));
        if let Some(before) = std::mem::replace(&mut self.load_counted_at[unit], server) {
            self.load[before] -= load;
        }
        if let Some(now) = server {
            self.load[now] += load;
        }
    }

    /// Whether an exclusive unit would meet another one that is on a server or moving to it.
    pub(super) fn will_share(&self, unit: UnitId, server: ServerId) -> bool {
        let mut others = self.exclusive_units.iter().filter(|other| **other != unit);
        self.exclusive_units.contains(&unit) && others.any(|other| self.counts_at(*other, server))
    }

    /// Whether a unit is on a server, or was chosen to go there.
    pub(super) fn counts_at(&self, unit: UnitId, server: ServerId) -> bool {
        self.load_counted_at[unit] == Some(server)
    }

    /// The load of a server without a unit's own.
    pub(super) fn load_without(&self, unit: UnitId, server: ServerId) -> u64 {
        let load = self.snapshot.units[unit].config.map_or(0, |config| u64::from(config.load));
        self.load[server] - if self.counts_at(unit, server) { load } else { 0 }
    }

    fn occupy(&mut self, unit: UnitId, server: ServerId) {
        let Some(config) = self.snapshot.units[unit].config else { return };
        if config.exclusive != Exclusive::No {
            self.exclusive[server].push(unit);
        }
        if let Some(instance) = config.instance.as_ref().filter(|instance| instance.bound.is_none()) {
            *self.siblings.entry((&instance.resource, server)).or_default() += 1;
        }
    }

    pub(super) fn place(&mut self, unit: UnitId, server: ServerId) {
        self.occupy(unit, server);
        self.move_load(unit, Some(server));
        let of = &self.snapshot.units[unit];
        for (target, kind) in &of.start {
            if matches!(kind, StartKind::Dispersion { .. }) {
                *self.avoiders.entry((*target, server)).or_default() += 1;
            }
        }
        let member = Member { unit, state: MemberState::Pending, online_at: Revision(0) };
        for target in self.snapshot.units[unit].serves.clone() {
            self.snapshot.targets[target].at.entry(server).or_default().push(member);
        }
        self.placed[unit] = Some(server);
    }

    pub(super) fn release(&mut self, unit: UnitId, to: Option<ServerName>, reason: Reason) {
        if let Some(next) = to.as_ref().and_then(|to| self.snapshot.server(to)) {
            self.move_load(unit, Some(next));
        }
        self.leaving[unit] = Some((to, reason));
    }

    /// Whether a unit is being released, since an earlier round or this one.
    pub(super) fn is_leaving(&self, unit: UnitId) -> bool {
        self.leaving[unit].is_some()
    }

    /// Where a unit that is being released goes, and why.
    pub(super) fn release_of(&self, unit: UnitId) -> Option<&(Option<ServerName>, Reason)> {
        self.leaving[unit].as_ref()
    }

    /// Whether a server's lease is being renewed.
    pub(super) fn is_lease_renewed(&self, server: ServerId) -> bool {
        self.lease_renewed[server]
    }

    /// Whether a unit has no owner and was not placed in this round.
    pub(super) fn is_vacant(&self, unit: UnitId) -> bool {
        self.snapshot.units[unit].entry.ownership.value.owner.is_none() && self.placed[unit].is_none()
    }

    /// How many other instances of the same resource a server has.
    pub(super) fn siblings(&self, unit: UnitId, server: ServerId) -> u32 {
        let of = &self.snapshot.units[unit];
        let instance = of.config.and_then(|config| config.instance.as_ref());
        let Some(instance) = instance.filter(|instance| instance.bound.is_none()) else { return 0 };
        let all = self.siblings.get(&(&instance.resource, server)).copied().unwrap_or(0);
        all.saturating_sub(u32::from(of.owner == Some(server)))
    }

    /// The members of a target on one server (or on any), except those of `unit` and those being released.
    pub(super) fn members(
        &self,
        target: TargetId,
        unit: UnitId,
        on: Option<ServerId>,
    ) -> impl Iterator<Item = &Member> {
        let at = &self.snapshot.targets[target].at;
        let here = on.and_then(|server| at.get(&server)).into_iter();
        let anywhere = at.values().filter(move |_| on.is_none());
        here.chain(anywhere).flatten().filter(move |m| m.unit != unit && !self.is_leaving(m.unit))
    }

    /// The member of a target that has been up longest on one server (or on any).
    pub(super) fn first_up(
        &self,
        target: TargetId,
        unit: UnitId,
        on: Option<ServerId>,
        intermediate: bool,
    ) -> Option<&Member> {
        let up = self.members(target, unit, on).filter(|m| m.state.is_up(intermediate));
        up.min_by_key(|member| (member.online_at, member.unit))
    }

    /// Whether a member of a target is up on one server (or on any).
    pub(super) fn is_up(
        &self,
        target: TargetId,
        unit: UnitId,
        on: Option<ServerId>,
        intermediate: bool,
    ) -> bool {
        self.members(target, unit, on).any(|member| member.state.is_up(intermediate))
    }

    /// The event that a unit's programs get at their next start.
    pub(super) fn start_event(&self, unit: UnitId) -> StartEvent {
        let vacated = self.snapshot.units[unit].entry.ownership.value.vacated.as_ref();
        vacated.map_or(StartEvent::Start, |vacated| vacated.event)
    }
}
