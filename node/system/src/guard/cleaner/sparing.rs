//! The resources that survive lease expiry: frozen ones (R43), and those that need no lease (R44).
//!
//! A process counts as frozen once the kernel has accepted the request. One that runs is interrupted at once, and one
//! that is blocked in the kernel finishes that call, as a killed one would, but freezes before it returns from it.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use tasuki_core::{
    config::AtLeaseEnd,
    group::{cleanup::Name, isolation::IsolationPolicy},
    registry::roles::INSTANCE,
    time::Timestamp,
};

use super::{Cleaner, name_of};
use crate::{
    address,
    confinement::{Cell, Part, UnitGroup},
    records::{Phase, Record, Records},
};

/// The resources that a stop leaves alone.
#[derive(Debug, Default)]
pub(in crate::guard) struct Spared {
    /// Only their main processes stay.
    pub(super) programs: BTreeSet<Name>,
    /// All their parts stay.
    pub(super) resources: BTreeSet<Name>,
}

impl Spared {
    pub(super) fn contains(&self, name: &Name) -> bool {
        self.programs.contains(name) || self.resources.contains(name)
    }
}

/// What an isolation did.
#[derive(Debug, Default)]
pub(in crate::guard) struct Frozen {
    /// The policy at that time.
    policy: IsolationPolicy,
    /// For each promoted instance, its role.
    roles: BTreeMap<Name, Name>,
    cells: Vec<Cell>,
    units: Vec<(Name, UnitGroup)>,
    spared: BTreeSet<Name>,
    stopped: BTreeSet<Name>,
}

impl Frozen {
    pub(in crate::guard) fn spared(&self) -> Spared {
        Spared { resources: self.spared.clone(), ..Spared::default() }
    }

    fn action(&self, name: &Name) -> AtLeaseEnd {
        self.roles
            .get(name)
            .map_or(self.policy.action(name), |role| self.policy.action_as_promoted(name, role))
    }

    /// Isolates one part of a resource. The resource is stopped if `freeze` cannot suspend that part.
    fn isolate(&mut self, name: &Name, freeze: impl FnOnce() -> bool) {
        let survives = match self.action(name) {
            AtLeaseEnd::Stop => false,
            AtLeaseEnd::Freeze => freeze(),
            AtLeaseEnd::RunOn => true,
        };
        if survives && !self.stopped.contains(name) {
            self.spared.insert(name.clone());
        } else {
            self.spared.remove(name);
            self.stopped.insert(name.clone());
        }
    }

    fn may_resume(&self, name: &Name, now: &IsolationPolicy) -> bool {
        [Some(name), self.roles.get(name)]
            .into_iter()
            .flatten()
            .all(|(group, _)| self.policy.still_owns(group, now))
    }
}

impl Cleaner {
    /// Freezes the processes and removes the addresses that the policy spares, and begins to stop the rest. The
    /// node must not be starting anything.
    pub(in crate::guard) fn freeze(&mut self, deadline: Timestamp) -> io::Result<Frozen> {
        let policy =
            self.isolation.policy().ok_or_else(|| io::Error::other("the node's policy is missing"))?;
        let mut frozen = Frozen { policy, roles: self.promoted_instances()?, ..Frozen::default() };
        for cell in self.confinement.cells()? {
            let (name, mut is_frozen) = (name_of(&cell), false);
            frozen.isolate(&name, || {
                is_frozen = cell.suspend().is_ok();
                is_frozen
            });
            frozen.cells.extend(is_frozen.then_some(cell));
        }
        for (name, unit) in named(&self.units)? {
            let mut is_frozen = false;
            frozen.isolate(&name, || {
                is_frozen = unit.group.freeze().unwrap_or(false);
                is_frozen
            });
            frozen.units.extend(is_frozen.then_some((name, unit.group)));
        }
        for (name, _) in named(&self.agents)? {
            frozen.isolate(&name, || self.has_daemon(&name));
        }
        // An address keeps its record in any case, because the node restores it.
        let mut addresses = named(&self.addresses)?;
        frozen.spared.extend(addresses.iter().map(|(name, _)| name.clone()));
        // Before the addresses go: this detaches the routes that an agent has tied to one.
        self.stop_all(&frozen.spared(), deadline);
        addresses.retain(|(name, _)| !frozen.policy.is_exempt(name));
        let addresses: Vec<_> = addresses.into_iter().map(|(_, address)| address).collect();
        address::remove_now(&addresses).map_err(io::Error::other)?;
        Ok(frozen)
    }

    /// Thaws the resources that the present policy names under the same ownership, and kills the others.
    pub(in crate::guard) fn thaw(&self, frozen: &Frozen) -> io::Result<()> {
        let now = self.isolation.policy().ok_or_else(|| io::Error::other("the node's policy is missing"))?;
        let mut stopped = frozen.stopped.clone();
        let mut resumes = |name: &Name| {
            let resumes = frozen.spared.contains(name) && frozen.may_resume(name, &now);
            stopped.extend((!resumes).then(|| name.clone()));
            resumes
        };
        for cell in &frozen.cells {
            if resumes(&name_of(cell)) { cell.thaw()? } else { cell.kill()? }
        }
        for (name, unit) in &frozen.units {
            if resumes(name) { unit.thaw()? } else { unit.kill()? }
        }
        self.isolation.set_stopped(&stopped)
    }

    /// Whether an agent has finished its start, and has left processes in its cgroup. Otherwise its service may be
    /// somewhere else, where freezing does not reach it.
    fn has_daemon(&self, (group, resource): &Name) -> bool {
        let record = self.programs.read(group, resource).ok().flatten();
        record.is_some_and(|record| record.content.phase == Phase::Up)
            && self.confinement.cell(group, resource, Part::Main).is_populated()
    }

    /// The role of each instance that is promoted, or may be.
    fn promoted_instances(&self) -> io::Result<BTreeMap<Name, Name>> {
        let instances = named(&self.roles)?.into_iter().filter_map(|(role, undo)| {
            let of = |name: &str| undo.environment.get(name).map(String::as_str);
            Some(((of(INSTANCE)?.into(), of("OCF_RESOURCE_INSTANCE")?.into()), role))
        });
        Ok(instances.collect())
    }

    /// The resources that need no lease.
    fn exempt(&self, policy: &IsolationPolicy) -> BTreeSet<Name> {
        let Ok(promoted) = self.promoted_instances() else { return BTreeSet::new() };
        policy.exempt().filter(|name| !promoted.contains_key(name)).collect()
    }

    /// The resources that survive the node: `exempt` groups, and `at_expiry` the programs of groups that are to be
    /// frozen or to keep reading. Freezes those programs; one that has not frozen by `deadline` is not spared.
    pub(in crate::guard) fn spare(&self, exempt: bool, at_expiry: bool, deadline: Timestamp) -> Spared {
        if self.confinement.is_marked() {
            return Spared::default();
        }
        let policy = self.isolation.policy().filter(|_| exempt).unwrap_or_default();
        let survives = |cell: &Cell| {
            let record = self.programs.read(&cell.group, &cell.resource).ok().flatten();
            match record.map(|record| record.content.at_lease_end).unwrap_or_default() {
                AtLeaseEnd::Stop => false,
                AtLeaseEnd::Freeze => cell.freeze(deadline).unwrap_or(false),
                AtLeaseEnd::RunOn => true,
            }
        };
        let may_survive =
            |cell: &Cell| at_expiry || policy.groups.get(&cell.group).is_some_and(|group| group.exempt);
        let cells = self.confinement.cells().unwrap_or_default();
        let programs =
            cells.iter().filter(|cell| cell.part == Part::Main && may_survive(cell) && survives(cell));
        let mut resources = self.exempt(&policy);
        // An instance that was frozen as promoted has lost that role.
        for cell in cells.iter().filter(|cell| cell.is_frozen().unwrap_or(true)) {
            resources.remove(&name_of(cell));
        }
        Spared { programs: programs.map(name_of).collect(), resources }
    }

    /// Whether something runs here that needs a lease. When that cannot be found out, the answer is yes.
    pub(in crate::guard) fn needs_lease(&self, lease_has_ended: bool) -> bool {
        self.unspared(lease_has_ended).map_or(true, |names| !names.is_empty())
    }

    fn unspared(&self, lease_has_ended: bool) -> io::Result<BTreeSet<Name>> {
        let mut spared = self.exempt(&self.isolation.policy().unwrap_or_default());
        let mut names: BTreeSet<Name> = self.confinement.running()?.into_keys().collect();
        for (name, program) in named(&self.programs)? {
            let is_spared = match program.at_lease_end {
                AtLeaseEnd::Stop => false,
                AtLeaseEnd::Freeze => self.confinement.cell(&name.0, &name.1, Part::Main).is_frozen()?,
                AtLeaseEnd::RunOn => lease_has_ended,
            };
            if is_spared { &mut spared } else { &mut names }.insert(name);
        }
        names.extend(named(&self.addresses)?.into_iter().map(|(name, _)| name));
        names.extend(named(&self.agents)?.into_iter().map(|(name, _)| name));
        for (name, unit) in named(&self.units)? {
            names.extend((!unit.group.members()?.is_empty()).then_some(name));
        }
        Ok(&names - &spared)
    }
}

fn named<T: serde::Serialize + serde::de::DeserializeOwned>(
    records: &Records<T>,
) -> io::Result<Vec<(Name, T)>> {
    let name = |record: Record<T>| ((record.group, record.resource), record.content);
    Ok(records.all()?.into_iter().map(name).collect())
}
