//! Carries out [`Cleanup`]: finds what this server runs, and kills, removes and stops it.
//!
//! While no node runs, [`Cleaner::stop_all`] searches the whole server. Once a node runs again,
//! [`Cleaner::step`] only continues with the leftovers and touches nothing else.

mod escaped;
mod sparing;

use std::{
    collections::{BTreeMap, VecDeque},
    ffi::OsString,
    fs, io,
};

use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use tasuki_core::{
    group::cleanup::{
        Action, AgentCall, AgentStop, Cleanup, Event, Name, Part, Work, monitor_command, source_address,
    },
    ids::BootId,
    registry::leftovers::{Leftovers, describe},
    time::Timestamp,
    types::{OCF, PROMOTED},
};

use self::escaped::Outside;
pub(super) use self::sparing::{Frozen, Spared};
use super::{LeftoverFile, agent_call};
use crate::{
    address::{self, HeldAddress},
    clock,
    confinement::{self, Cell, Confinement, HeldUnit, UnitGroup},
    containment::ContainmentRecords,
    isolation::IsolationFiles,
    layout::Layout,
    records::{ExecRecord, Records, Undo},
};

#[derive(Debug)]
pub(super) struct Cleaner {
    layout: Layout,
    confinement: Confinement,
    programs: Records<ExecRecord>,
    addresses: Records<HeldAddress>,
    /// These records are the node's to remove: it has to tell systemd first.
    units: Records<HeldUnit>,
    /// For the units whose work a kill does not end.
    unit_stops: Records<Undo>,
    agents: Records<Undo>,
    /// Promoted roles. These records are the node's to remove.
    roles: Records<Undo>,
    containment: ContainmentRecords,
    /// The node's program, which runs a stop command as its user.
    trampoline: OsString,
    isolation: IsolationFiles,
    cleanup: Cleanup,
    targets: BTreeMap<Name, Target>,
    /// The agents that are running.
    calls: BTreeMap<Pid, (Name, AgentCall)>,
    /// Actions that the next step performs.
    due: VecDeque<Action>,
    /// Stopped parts whose records remain. Removing a record may block on a file system, so it comes last.
    gone: Vec<(Name, Part)>,
    file: LeftoverFile,
    /// The file's content; `None` while that is unknown.
    published: Option<Leftovers>,
}

/// The parts of one resource that were found.
#[derive(Debug, Default)]
struct Target {
    cells: Vec<Cell>,
    unit: Option<UnitGroup>,
    address: Option<HeldAddress>,
    agent: Option<Undo>,
    /// The calls that follow if the agent's present `stop` fails.
    fallback: VecDeque<Undo>,
    /// Its cgroup had processes before the guard killed them.
    had_processes: bool,
    outside: Outside,
}

impl Cleaner {
    pub(super) fn new(
        layout: &Layout,
        confinement: Confinement,
        boot: &BootId,
        trampoline: OsString,
    ) -> Self {
        Self {
            layout: layout.clone(),
            confinement,
            programs: Records::new(layout.resource_records(), boot.clone()),
            addresses: Records::new(layout.address_records(), boot.clone()),
            units: Records::new(layout.unit_records(), boot.clone()),
            unit_stops: Records::new(layout.unit_stop_records(), boot.clone()),
            agents: Records::new(layout.records_of(OCF), boot.clone()),
            roles: Records::new(layout.records_of(PROMOTED), boot.clone()),
            containment: ContainmentRecords::new(layout, boot),
            trampoline,
            isolation: IsolationFiles::new(layout, boot.clone()),
            cleanup: Cleanup::default(),
            targets: BTreeMap::new(),
            calls: BTreeMap::new(),
            due: VecDeque::new(),
            gone: Vec::new(),
            file: LeftoverFile::of_guard(layout, boot.clone()),
            published: None,
        }
    }

    /// Takes over the leftovers of the previous guard of this boot.
    pub(super) fn resume(&mut self) {
        let left = self.file.read().unwrap_or_default();
        if !left.is_empty() {
            let is_left = |(group, name): &Name| left.get(group).is_some_and(|left| left.contains_key(name));
            self.search(is_left, |_| false, clock::now());
        }
        self.publish();
    }

    /// Begins to stop everything but `spared`. Returns whether the search was complete.
    pub(super) fn stop_all(&mut self, spared: &Spared, deadline: Timestamp) -> bool {
        let forbidden = match fs::remove_file(self.layout.unit_permit()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => true,
            removed => logged("keep systemd from starting units", removed).is_some(),
        };
        self.search(|name| !spared.resources.contains(name), |name| spared.programs.contains(name), deadline)
            && forbidden
    }

    fn search(
        &mut self,
        wanted: impl Fn(&Name) -> bool,
        spares_program: impl Fn(&Name) -> bool,
        deadline: Timestamp,
    ) -> bool {
        let mut work = Vec::new();
        // A cgroup can be deleted only when it is empty.
        let cells = self.confinement.cells().or_else(|error| match error.kind() {
            io::ErrorKind::NotFound => Ok(Vec::new()),
            _ => Err(error),
        });
        let cells = logged("list the cgroups", cells);
        let is_main = |cell: &Cell| cell.part == confinement::Part::Main;
        let is_spared = |cell: &Cell| is_main(cell) && spares_program(&cell.name());
        for cell in cells.iter().flatten().filter(|cell| wanted(&cell.name()) && !is_spared(cell)) {
            let Target { cells: known, had_processes, .. } = self.targets.entry(cell.name()).or_default();
            if !known.iter().any(|known| known.part == cell.part) {
                *had_processes |= is_main(cell) && cell.is_populated();
                // Before any record is read, and before any cell is waited for.
                let _repeated_and_reported_by_the_next_step = cell.kill();
                known.push(cell.clone());
            }
            work.push((cell.name(), Work::Processes));
        }
        let units = read("read the records of systemd units", &self.units, &wanted);
        let addresses = read("read the records of addresses", &self.addresses, &wanted);
        // An agent that has just finished still has its record.
        let has_finished =
            |name: &Name| self.gone.iter().any(|(of, part)| (of, *part) == (name, Part::Agent));
        let agents =
            read("read the records of agents", &self.agents, |name| wanted(name) && !has_finished(name));
        let mut unit_stops = read("read the stop commands of units", &self.unit_stops, |name| {
            wanted(name) && !has_finished(name)
        })
        .map(BTreeMap::from_iter);
        let outside = self.find_outside(|name| wanted(name) && !spares_program(name));
        let complete = cells.is_some()
            && units.is_some()
            && unit_stops.is_some()
            && addresses.is_some()
            && agents.is_some()
            && outside.is_some();
        work.extend(outside.into_iter().flatten());
        for (name, unit) in units.into_iter().flatten() {
            let stop = unit_stops.as_mut().and_then(|stops| stops.remove(&name));
            if stop.is_some() {
                work.push((name.clone(), Work::Agent(AgentStop::recorded(&BTreeMap::new()))));
            }
            self.targets.entry(name.clone()).or_default().add_unit(unit.group, stop);
            work.push((name, Work::Processes));
        }
        for (name, address) in addresses.into_iter().flatten() {
            self.targets.entry(name.clone()).or_default().address = Some(address);
            work.push((name, Work::Address));
        }
        for (name, undo) in agents.into_iter().flatten() {
            let target = self.targets.entry(name.clone()).or_default();
            // The address goes within the budget, and a shell script may need longer than that.
            if let Some(source) = source_address(&undo.environment).filter(|_| target.agent.is_none()) {
                logged("keep the routes", address::detach_routes(source).map_err(io::Error::other));
            }
            let stop = Work::Agent(AgentStop::recorded(&undo.environment));
            work.push((name, if undo.only_programs { Work::Processes } else { stop }));
            target.agent = Some(undo);
        }
        self.on_event(Event::Found { work, deadline });
        complete
    }

    /// Does what is due, without waiting for anything.
    pub(super) fn step(&mut self) {
        self.on_event(Event::Tick);
        while let Some(action) = self.due.pop_front() {
            match action {
                Action::Kill(name) => {
                    let outcome = self.targets.get(&name).map_or(Ok(()), Target::kill);
                    self.on_event(Event::Tried(name, Part::Processes, outcome));
                }
                Action::RemoveAddress(name) => self.remove_addresses(name),
                Action::Call(name, call) => self.call(name, call),
                Action::Abort(name) => {
                    for (pid, _) in self.calls.iter().filter(|(_, (of, _))| *of == name) {
                        let _exited_meanwhile = killpg(*pid, Signal::SIGKILL);
                    }
                }
                Action::Forget(..) => {} // `take` has put it into `gone`
            }
        }
    }

    fn on_event(&mut self, event: Event) {
        for action in self.cleanup.on(event, clock::now()) {
            match action {
                Action::Forget(name, part) => self.gone.push((name, part)),
                other => self.due.push_back(other),
            }
        }
    }

    /// Removes this address together with those that are due next: each call lists all interfaces.
    fn remove_addresses(&mut self, first: Name) {
        let mut names = vec![first];
        while let Some(Action::RemoveAddress(next)) = self.due.front() {
            names.push(next.clone());
            self.due.pop_front();
        }
        let remove = |targets: &BTreeMap<Name, Target>, names: &[Name]| {
            let held: Vec<_> = names.iter().filter_map(|name| targets.get(name)?.address.clone()).collect();
            address::remove_now(&held).map_err(|error| error.to_string())
        };
        let all = remove(&self.targets, &names);
        for name in names {
            let outcome = all.clone().or_else(|_| remove(&self.targets, std::slice::from_ref(&name)));
            self.on_event(Event::Tried(name, Part::Address, outcome));
        }
    }

    fn call(&mut self, name: Name, call: AgentCall) {
        if let Some(outside) =
            self.targets.get(&name).map(|target| &target.outside).filter(|it| it.has_stop())
        {
            return match outside.call(call, &self.trampoline) {
                Ok(pid) => drop(self.calls.insert(pid, (name, call))),
                Err(code) => self.on_event(Event::Exited(name, code)),
            };
        }
        let fallback = if call == AgentCall::Stop { self.demotion_and_stop(&name) } else { VecDeque::new() };
        if let Some(target) = self.targets.get_mut(&name) {
            target.fallback = fallback;
        }
        let started = self.targets.get(&name).and_then(|target| target.agent.as_ref()).and_then(|undo| {
            let command = match call {
                AgentCall::Stop => undo.command.clone(),
                AgentCall::Monitor => monitor_command(&undo.command)?,
            };
            logged("start an agent", agent_call::start(&command, &undo.environment))
        });
        match started {
            Some(pid) => drop(self.calls.insert(pid, (name, call))),
            None => self.on_event(Event::Exited(name, None)),
        }
    }

    /// The calls for a promoted instance whose agent refuses to stop it. `demote` does not come first, because it may wait
    /// for the cluster, and would then delay a `stop` that works.
    fn demotion_and_stop(&self, instance: &Name) -> VecDeque<Undo> {
        let role = self.promoted_instances().ok().and_then(|mut roles| roles.remove(instance));
        let demote = role.and_then(|(group, role)| self.roles.read(&group, &role).ok()?);
        let stop = self.targets.get(instance).and_then(|target| target.agent.clone());
        demote.zip(stop).map_or_else(VecDeque::new, |(demote, stop)| [demote.content, stop].into())
    }

    /// Starts the next call of the fallback after a call has exited with `code`. Returns whether there was one.
    fn fall_back(&mut self, name: &Name, code: Option<i32>) -> bool {
        let Some(Target { fallback, .. }) = self.targets.get_mut(name) else { return false };
        // A call without a code was aborted. The last call is a `stop`, which follows whatever `demote` has answered.
        let goes_on = code.is_some_and(|code| code != 0 || fallback.len() == 1);
        let Some(next) = fallback.pop_front().filter(|_| goes_on) else { return false };
        match logged("start an agent", agent_call::start(&next.command, &next.environment)) {
            Some(pid) => drop(self.calls.insert(pid, (name.clone(), AgentCall::Stop))),
            None => self.on_event(Event::Exited(name.clone(), None)),
        }
        true
    }

    /// A child of the guard has exited, with this code or by a signal.
    pub(super) fn exited(&mut self, pid: Pid, code: Option<i32>) {
        if let Some((name, call)) = self.calls.remove(&pid)
            && !self.fall_back(&name, code)
        {
            let is_check =
                call == AgentCall::Monitor && self.targets.get(&name).is_some_and(|it| it.outside.has_stop());
            let code = if is_check { code.map(escaped::as_monitor_code) } else { code };
            self.on_event(Event::Exited(name, code));
        }
    }

    pub(super) fn is_agent(&self, pid: i32) -> bool {
        self.calls.contains_key(&Pid::from_raw(pid))
    }

    pub(super) fn cleanup(&self) -> &Cleanup {
        &self.cleanup
    }

    /// Kills what systemd still starts in the units' cgroups, such as `ExecStopPost=`. Returns whether they are
    /// empty.
    pub(super) fn end_units(&self, deadline: Timestamp) -> bool {
        let units: Vec<UnitGroup> = self.targets.values().filter_map(|target| target.unit.clone()).collect();
        UnitGroup::end_all(&units, deadline).is_ok()
    }

    /// Removes the records of all programs that are neither spared nor left over. No node may be starting any.
    pub(super) fn forget_programs(&self, spared: &Spared) {
        let left = self.cleanup.leftovers();
        let cleared = self.programs.clear_but(|group, name| {
            left.get(group).is_some_and(|left| left.contains_key(name))
                || spared.contains(&(group.clone(), name.clone()))
        });
        logged("remove the records of programs", cleared);
    }

    /// Removes the cgroups and records of what is gone.
    pub(super) fn forget(&mut self) {
        for (name, part) in std::mem::take(&mut self.gone) {
            let Some(target) = self.targets.get_mut(&name) else { continue };
            let (group, resource) = &name;
            let removed = match part {
                Part::Processes => {
                    let mut removed = target.cells.iter().try_for_each(Cell::remove);
                    if removed.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::ResourceBusy) {
                        // A program that the node was starting has entered the cgroup since it was empty.
                        self.on_event(Event::Found {
                            work: vec![(name, Work::Processes)],
                            deadline: clock::now(),
                        });
                        continue;
                    }
                    let cells = std::mem::take(&mut target.cells);
                    if cells.iter().any(|cell| cell.part == confinement::Part::Main) {
                        removed = removed.and(self.programs.remove(group, resource));
                    }
                    if target.agent.as_ref().is_some_and(|agent| agent.only_programs) {
                        removed = removed.and(self.agents.remove(group, resource));
                    }
                    if !target.outside.has_stop() {
                        removed = removed
                            .and(self.containment.defer_stop(&name))
                            .and(self.containment.escapes.remove(group, resource));
                    }
                    removed
                }
                Part::Address => self.addresses.remove(group, resource),
                Part::Agent => {
                    target.outside = Outside::default();
                    let removed =
                        self.agents.remove(group, resource).and(self.unit_stops.remove(group, resource));
                    removed.and(self.containment.remove(&name))
                }
            };
            logged("remove a record or a cgroup", removed);
        }
        let left = self.cleanup.leftovers();
        self.targets.retain(|(group, name), _| left.get(group).is_some_and(|left| left.contains_key(name)));
    }

    /// Writes the leftovers to the file for the node. Returns whether the file is current.
    pub(super) fn publish(&mut self) -> bool {
        let left = self.cleanup.leftovers();
        if self.published.as_ref() != Some(&left) {
            if !left.is_empty() {
                tracing::warn!("not stopped yet: {}", describe(&left));
            } else if self.published.as_ref().is_some_and(|before| !before.is_empty()) {
                tracing::info!("all leftover resources have stopped");
            }
            self.published = logged("write the list of leftovers", self.file.write(&left)).map(|()| left);
        }
        self.published.is_some()
    }

    /// The file was deleted.
    pub(super) fn republish(&mut self) {
        self.published = None;
        self.publish();
    }
}

impl Target {
    /// A unit with a `stop` is killed only once, because systemd then runs the commands that end its work (R47).
    fn add_unit(&mut self, unit: UnitGroup, stop: Option<Undo>) {
        if stop.is_none() {
            self.unit = Some(unit);
        } else if self.agent.is_none() {
            match unit.members().and_then(|members| unit.kill().map(|()| members)) {
                Ok(killed) => self.outside.processes.extend(killed),
                Err(_) => self.unit = Some(unit),
            }
            self.agent = stop;
        }
    }

    fn kill(&self) -> Result<(), String> {
        let now = clock::now();
        let cells = self.cells.iter().map(|cell| cell.kill_and_wait(now));
        let unit = UnitGroup::end_all(self.unit.as_slice(), now);
        cells.fold(unit, Result::and).and(self.outside.kill()).map_err(|error| error.to_string())
    }
}

fn read<T: serde::Serialize + serde::de::DeserializeOwned>(
    what: &str,
    records: &Records<T>,
    wanted: impl Fn(&Name) -> bool,
) -> Option<Vec<(Name, T)>> {
    let all = logged(what, records.all())?.into_iter();
    Some(
        all.map(|record| ((record.group, record.resource), record.content))
            .filter(|(name, _)| wanted(name))
            .collect(),
    )
}

fn logged<T>(what: &str, outcome: io::Result<T>) -> Option<T> {
    outcome.inspect_err(|error| tracing::error!(%error, "the guard could not {what}")).ok()
}
