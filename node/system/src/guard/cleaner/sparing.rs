//! The resources that survive lease expiry: frozen ones (R43), and those that need no lease (R44).
//!
//! A process counts as frozen once the kernel has accepted the request. One that runs is interrupted at once, and one
//! that is blocked in the kernel finishes that call, as a killed one would, but freezes before it returns from it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
};

use tasuki_core::{
    config::AtLeaseEnd,
    group::{
        cleanup::{Name, mount_point},
        isolation::IsolationPolicy,
    },
    registry::roles::INSTANCE,
    time::Timestamp,
};

use super::Cleaner;
use crate::{
    address::{self, HeldAddress},
    confinement::{Cell, Part, UnitGroup},
    guard::file_locks::{self, LockedFile},
    isolation::HadProcesses,
    procfs,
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
    /// For each unit that has been tried, whether systemd can start commands in it again.
    is_unblocked: BTreeMap<Name, bool>,
    spared: BTreeSet<Name>,
    stopped: BTreeSet<Name>,
    /// The addresses that were in place.
    withdrawn: Vec<(Name, HeldAddress)>,
    had_processes: HadProcesses,
    /// The locked files whose holders have been looked for.
    examined: BTreeSet<LockedFile>,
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

    fn note_processes(&mut self, (group, resource): &Name, has_any: bool) {
        self.had_processes.entry(group.clone()).or_default().insert(resource.clone(), has_any);
    }

    /// Kills the resources that hold a file lock which a new owner may need. A server that is cut off cannot learn of
    /// a takeover, so this does not wait for one. They start again if their groups resume.
    pub(in crate::guard) fn kill_lock_holders(&mut self) {
        let has_frozen = !self.cells.is_empty() || !self.units.is_empty();
        let files =
            if has_frozen { &file_locks::on_shared_storage() - &self.examined } else { BTreeSet::new() };
        if files.is_empty() {
            return;
        }
        let holds = |members: io::Result<Vec<_>>| {
            members.iter().flatten().any(|it| file_locks::holds_any(it, &files))
        };
        let cells =
            self.cells.iter().filter(|cell| holds(cell.members()) && cell.kill().is_ok()).map(Cell::name);
        let units = self.units.iter().filter(|(_, unit)| holds(unit.members()) && unit.kill().is_ok());
        for name in cells.chain(units.map(|(name, _)| name.clone())).collect::<Vec<_>>() {
            tracing::warn!(group = %name.0, resource = %name.1, "killed a frozen resource to release its file lock");
            self.spared.remove(&name);
            self.stopped.insert(name);
        }
        self.examined.extend(files);
    }

    /// Keeps the frozen units from blocking systemd, and systemd's commands from running in them. Called after the guard
    /// has met its deadline, and then repeatedly.
    pub(in crate::guard) fn tend_units(&mut self) {
        for (name @ (group, resource), unit) in &self.units {
            if self.is_unblocked.get(name) == Some(&true) {
                let _repeated_at_the_next_call = unit.kill_commands();
                continue;
            }
            let result = unit.unblock_systemd();
            let is_first_attempt = self.is_unblocked.insert(name.clone(), result.is_ok()).is_none();
            if let Some(error) = result.err().filter(|_| is_first_attempt) {
                tracing::warn!(%group, %resource, %error, "a command of this frozen unit could block systemd");
            }
        }
    }

    pub(in crate::guard) fn has_units(&self) -> bool {
        !self.units.is_empty()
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
        let mut populated = BTreeSet::new();
        for cell in self.confinement.cells()? {
            let (name, mut is_frozen) = (cell.name(), false);
            frozen.isolate(&name, || {
                is_frozen = cell.suspend().is_ok();
                is_frozen
            });
            if cell.part == Part::Main {
                populated.extend(cell.is_populated().then(|| name.clone()));
            }
            frozen.cells.extend(is_frozen.then_some(cell));
        }
        // R47: the policy learns of these only after their start.
        let unit_stops = named(&self.unit_stops)?.into_iter();
        let work_outside: BTreeSet<Name> =
            unit_stops.filter(|(_, stop)| !stop.only_programs).map(|(name, _)| name).collect();
        for (name, unit) in named(&self.units)? {
            frozen.note_processes(&name, unit.group.members().is_ok_and(|members| !members.is_empty()));
            let mut is_frozen = false;
            frozen.isolate(&name, || {
                is_frozen = !work_outside.contains(&name) && unit.group.freeze().unwrap_or(false);
                is_frozen
            });
            frozen.units.extend(is_frozen.then_some((name, unit.group)));
        }
        let mut mounted = Vec::new();
        for (name, undo) in named(&self.agents)? {
            frozen.isolate(&name, || self.has_daemon(&name));
            mounted.extend(mount_point(&undo.environment).map(|path| (name, is_mounted(path))));
        }
        // R47: these act although their cgroups are frozen.
        let stops = named(&self.containment.stops)?.into_iter();
        let undone = stops.filter(|(name, stop)| stop.when.applies(populated.contains(name), false));
        let escaped = named(&self.containment.escapes)?.into_iter().map(|(name, _)| name);
        undone.map(|(name, _)| name).chain(escaped).for_each(|name| frozen.isolate(&name, || false));
        for name in frozen.stopped.clone() {
            let record = self.programs.read(&name.0, &name.1).ok().flatten();
            if record.is_some_and(|record| record.content.left != Some(false)) {
                frozen.note_processes(&name, false);
            }
        }
        populated.iter().for_each(|name| frozen.note_processes(name, true));
        mounted.iter().for_each(|(name, is_mounted)| frozen.note_processes(name, *is_mounted));
        // An address keeps its record in any case, because it is restored.
        let mut addresses = named(&self.addresses)?;
        frozen.spared.extend(addresses.iter().map(|(name, _)| name.clone()));
        // Before the addresses go: this detaches the routes that an agent has tied to one.
        self.stop_all(&frozen.spared(), deadline);
        addresses.retain(|(name, _)| !frozen.policy.is_exempt(name));
        let held: Vec<_> = addresses.iter().map(|(_, address)| address.clone()).collect();
        let removed = address::withdraw(&held).map_err(io::Error::other)?;
        addresses.retain(|(_, address)| removed.contains(address));
        frozen.withdrawn = addresses;
        Ok(frozen)
    }

    /// Resumes the resources that the present policy names under the same ownership, and kills the others. Addresses
    /// come first, and whatever depends on a stopped resource is left to the node (R48).
    pub(in crate::guard) fn thaw(&self, frozen: &Frozen) -> io::Result<()> {
        let now = self.isolation.policy().ok_or_else(|| io::Error::other("the node's policy is missing"))?;
        let (order, mut stopped) = (self.isolation.take_resume_order(), frozen.stopped.clone());
        let is_stopped =
            |name: &Name| frozen.stopped.contains(name) || frozen.policy.action(name) == AtLeaseEnd::Stop;
        let resumes = |name: &Name| frozen.spared.contains(name) && frozen.may_resume(name, &now);
        for (name @ (group, resource), held) in frozen.withdrawn.iter().filter(|(name, _)| resumes(name)) {
            if order.waits(name, is_stopped) {
                self.addresses.remove(group, resource)?;
                stopped.insert(name.clone());
            } else if self.addresses.read(group, resource)?.is_some_and(|record| record.content == *held) {
                let _the_node_repeats_it = address::add(held);
            }
        }
        for cell in &frozen.cells {
            let name = cell.name();
            if !resumes(&name) {
                cell.kill()?;
                self.containment.defer_stop(&name)?;
            } else if !(cell.part == Part::Main && order.waits(&name, is_stopped) && self.has_daemon(&name)) {
                cell.thaw()?;
                continue;
            }
            stopped.insert(name);
        }
        // A restart may be waiting for the thaw. If any unit stays down, the node permits starts later.
        let units = named(&self.units)?;
        if !units.is_empty() && units.iter().all(|(name, _)| resumes(name) && !order.waits(name, is_stopped))
        {
            let _the_node_repeats_it = fs::write(self.layout.unit_permit(), "");
        }
        for (name, unit) in &frozen.units {
            // Only a unit that does not block systemd can wait: its dependencies may be units too.
            let can_wait = frozen.is_unblocked.get(name) == Some(&true);
            if !resumes(name) {
                unit.kill()?;
            } else if !(can_wait && order.waits(name, is_stopped)) {
                unit.thaw()?;
                continue;
            }
            stopped.insert(name.clone());
        }
        self.isolation.set_had_processes(&frozen.had_processes)?;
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
    pub(super) fn promoted_instances(&self) -> io::Result<BTreeMap<Name, Name>> {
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
                AtLeaseEnd::Freeze
                    if self.containment.may_act_outside(&cell.name(), || cell.is_populated()) =>
                {
                    false
                }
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
            resources.remove(&cell.name());
        }
        Spared { programs: programs.map(Cell::name).collect(), resources }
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
        let stops = named(&self.containment.stops)?.into_iter();
        names.extend(stops.filter(|(_, stop)| stop.when.applies(false, false)).map(|(name, _)| name));
        names.extend(named(&self.agents)?.into_iter().chain(named(&self.unit_stops)?).map(|(name, _)| name));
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

/// Reads only `/proc`, so a file server that does not answer cannot block it.
fn is_mounted(path: &str) -> bool {
    procfs::mounts().iter().any(|mount| mount.point.as_os_str() == path)
}
