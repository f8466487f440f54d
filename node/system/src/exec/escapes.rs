//! The node's search for processes that act for a resource outside its cgroup (R47).
//!
//! | found | response | at lease expiry, the guard |
//! |---|---|---|
//! | a descendant | it is moved back | freezes it |
//! | a descendant in a container, or one that cannot be moved | it keeps its cgroup | kills it, and runs `stop` |
//! | the daemon's successor in its pid file, with the successor of its wrapper | it is moved in | kills it, and runs `stop` |
//! | a lookalike of a daemon that has ended | it is reported | runs `stop` |
//! | the client of a container engine or service manager | none | runs `stop` |

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use tasuki_core::{
    config::GroupConfig,
    group::{
        cleanup::Name,
        containment::{GroupFootprint, search_interval, waits_for_container},
        succession::{ProcessDescription, Succession},
    },
    ids::{Epoch, GroupName},
    time::Timestamp,
};
use tokio::{
    sync::{Notify, oneshot},
    task::spawn_blocking,
    time::{Interval, sleep, timeout},
};

use super::{ExecError, Launcher, daemon::Daemon, spawn::Run};
use crate::{
    clock,
    confinement::{Cell, Confinement, EscapedProcess, Part},
    containment::{ContainmentRecords, Escape},
    process::{self, ProcessId, Stat},
};

/// The delay of the pass after a start, by which most daemons have written their pid files.
const AFTER_START: Duration = Duration::from_secs(1);
/// How long a stop or a restart waits for the search, in case a pid file is on a hung disk. It must be far more than an
/// overloaded server needs: a search that is given up restarts a reloaded daemon, or leaves it running after a stop.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of a resource's processes that are read, oldest first.
const MAX_DESCRIBED_PROCESSES: usize = 8;

/// Whether a command line hands a program to a container engine or a service manager.
type IsClient = fn(&[String]) -> bool;

/// The results of the search.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Findings {
    /// The guard could not end these resources.
    pub uncontained: BTreeSet<Name>,
    /// A process that looks like each of these runs here, whether the resource does or not.
    pub lookalikes: BTreeSet<Name>,
    /// Sentences about the processes that were moved or reported since the last call.
    pub recaptured: Vec<(Name, String)>,
    /// The name of a daemon that ends with each of these resources, although others may use it.
    pub undeclared_daemons: BTreeMap<Name, String>,
}

#[derive(Debug)]
pub(super) struct EscapeSearch {
    confinement: Confinement,
    records: ContainmentRecords,
    /// A pass skips a watch that is locked, so a pid file on a hung disk holds up only its own resource.
    watches: Mutex<BTreeMap<Name, Arc<Mutex<Watch>>>>,
    /// They outlast the stop of their resource.
    lookalikes: Mutex<BTreeMap<Name, Vec<ProcessId>>>,
    footprints: Mutex<BTreeMap<GroupName, Arc<GroupFootprint>>>,
    is_client: OnceLock<IsClient>,
    findings: Mutex<Findings>,
    started: Notify,
    asked: Notify,
    waiting: Mutex<Vec<oneshot::Sender<()>>>,
}

/// The callers that wait for a pass. With any, it reads everything again.
pub(super) struct Request(Vec<oneshot::Sender<()>>);

/// The state of one resource, from its start to the removal of its cgroup.
#[derive(Debug, Default)]
struct Watch {
    first_seen: Timestamp,
    next_search: Timestamp,
    daemons: Vec<Daemon>,
    has_reported_move: bool,
    recorded: Escape,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Launcher {
    /// Tells the search what a group's resources declare. Call it before they start; `None` after their stop.
    pub fn describe(&self, group: &GroupName, config: Option<&GroupConfig>) {
        let mut footprints = lock(&self.search.footprints);
        match config {
            Some(config) => footprints.insert(group.clone(), Arc::new(GroupFootprint::of(config))),
            None => footprints.remove(group),
        };
    }

    pub fn recognise_clients(&self, is_client: IsClient) {
        self.search.is_client.get_or_init(|| is_client);
    }

    /// Returns after a whole pass of the search. [`tend`](Self::tend) must be running.
    pub async fn recapture(&self) {
        let (done, is_done) = oneshot::channel();
        lock(&self.search.waiting).push(done);
        self.search.asked.notify_one();
        let _the_pass_drops_the_sender = is_done.await;
    }

    /// Looks for a replacement of the resource's daemon, if that has ended.
    pub(super) async fn search_now(&self, (group, resource): &Name) {
        let (search, cell) = (self.search.clone(), self.confinement.cell(group, resource, Part::Main));
        let examine = spawn_blocking(move || {
            if let Some(shared) = search.watch_of(&cell) {
                search.examine(&cell, &shared, &mut lock(&shared), &OnceCell::new());
            }
        });
        let _a_disk_may_hang = timeout(SEARCH_TIMEOUT, examine).await;
    }

    #[must_use]
    pub fn findings(&self) -> Findings {
        let mut lookalikes = lock(&self.search.lookalikes);
        lookalikes.retain(|_, processes| processes.iter().any(ProcessId::is_alive));
        let mut findings = lock(&self.search.findings);
        Findings {
            lookalikes: lookalikes.keys().cloned().collect(),
            uncontained: findings.uncontained.clone(),
            recaptured: std::mem::take(&mut findings.recaptured),
            undeclared_daemons: findings.undeclared_daemons.clone(),
        }
    }
}

/// Moves back the descendants that a finished command has left elsewhere, with a warning for each. Fails if one cannot
/// be moved.
pub(super) async fn recapture_after(run: &Run<'_>, cell: &Cell) -> Result<Vec<String>, ExecError> {
    let (cell, what) = (cell.clone(), run.masked_command_line());
    let moved = spawn_blocking(move || {
        let remark = |process: &EscapedProcess| match (describe_escape(process), cell.recapture(process)) {
            (text, Ok(())) => Some(Ok(format!("{text}; it was brought back"))),
            (text, Err(error)) => {
                process.id.is_alive().then(|| Err(format!("{text}, and could not be brought back ({error})")))
            }
        };
        cell.escaped().iter().filter_map(remark).collect()
    });
    moved
        .await
        .unwrap_or_else(|error| Err(error.to_string()))
        .map_err(|why| ExecError::Elsewhere { what, why })
}

fn describe_escape(EscapedProcess { id, cgroup, .. }: &EscapedProcess) -> String {
    format!("{} (process {}) had moved to cgroup {cgroup}", id.name(), id.pid)
}

impl EscapeSearch {
    pub(super) fn new(confinement: &Confinement, records: &ContainmentRecords) -> Self {
        let recorded = records.lookalikes.all().into_iter().flatten();
        Self {
            confinement: confinement.clone(),
            records: records.clone(),
            watches: Mutex::default(),
            lookalikes: Mutex::new(recorded.map(|it| ((it.group, it.resource), it.content)).collect()),
            footprints: Mutex::default(),
            is_client: OnceLock::new(),
            findings: Mutex::default(),
            started: Notify::new(),
            asked: Notify::new(),
            waiting: Mutex::default(),
        }
    }

    pub(super) fn footprint(&self, group: &GroupName) -> Arc<GroupFootprint> {
        lock(&self.footprints).get(group).cloned().unwrap_or_default()
    }

    /// The running process that has replaced a resource's daemon.
    pub(super) fn successor(&self, name: &Name) -> Option<ProcessId> {
        self.last_successor(name).filter(ProcessId::is_alive)
    }

    /// The same, although it may have ended.
    pub(super) fn last_successor(&self, name: &Name) -> Option<ProcessId> {
        self.records.escape_of(name)?.successor
    }

    /// The processes of the start command are not the daemon, so the watch begins again.
    pub(super) fn on_start(&self, name: &Name) {
        self.forget(name);
        self.started.notify_one();
    }

    pub(super) fn forget(&self, name: &Name) {
        lock(&self.watches).remove(name);
        let mut findings = lock(&self.findings);
        findings.uncontained.remove(name);
        findings.undeclared_daemons.remove(name);
    }

    pub(super) async fn next_request(&self, ticks: &mut Interval) -> Request {
        let after_start = async {
            self.started.notified().await;
            sleep(AFTER_START).await;
        };
        tokio::select! {
            _ = ticks.tick() => {}
            () = after_start => {}
            () = self.asked.notified() => {}
        }
        Request(std::mem::take(&mut lock(&self.waiting)))
    }

    /// May block on a disk.
    pub(super) fn pass(&self, Request(waiting): Request) {
        let Some(Ok(mut cells)) = (!self.confinement.is_marked()).then(|| self.confinement.cells()) else {
            return;
        };
        cells.retain(|cell| cell.part == Part::Main);
        let watched: BTreeSet<Name> = lock(&self.watches).keys().cloned().collect();
        (&watched - &cells.iter().map(Cell::name).collect()).iter().for_each(|name| self.forget(name));
        let watches: Vec<_> = cells.iter().filter_map(|cell| Some((cell, self.watch_of(cell)?))).collect();
        let processes = OnceCell::new();
        for (cell, shared) in watches {
            let Ok(mut watch) = shared.try_lock() else { continue };
            if !waiting.is_empty() {
                watch.next_search = Timestamp::default();
            }
            self.examine(cell, &shared, &mut watch, &processes);
        }
    }

    fn watch_of(&self, cell: &Cell) -> Option<Arc<Mutex<Watch>>> {
        let (mut watches, name) = (lock(&self.watches), cell.name());
        if !watches.contains_key(&name) && cell.cgroup().is_some_and(Path::exists) {
            // An earlier node may have left a record.
            let recorded = self.records.escape_of(&name).unwrap_or_default();
            let watch = Watch { first_seen: clock::now(), recorded, ..Watch::default() };
            watches.insert(name.clone(), Arc::new(Mutex::new(watch)));
        }
        watches.get(&name).cloned()
    }

    /// `watch` is the content of `shared`.
    fn examine(&self, cell: &Cell, shared: &Arc<Mutex<Watch>>, watch: &mut Watch, all: &OnceCell<Vec<Stat>>) {
        let (name, now, mut escape) = (cell.name(), clock::now(), watch.recorded.clone());
        let ended = watch.daemons.iter_mut().filter_map(|daemon| daemon.poll().then_some(daemon));
        let all = || all.get_or_init(|| process::all().unwrap_or_default());
        let found: Vec<_> = ended.map(|daemon| daemon.replacements(all())).collect();
        if found.is_empty() && now < watch.next_search && escape == Escape::default() {
            return;
        }
        // The resource may have stopped while a read was blocked.
        let if_current = || {
            Some(lock(&self.watches)).filter(|all| all.get(&name).is_some_and(|it| Arc::ptr_eq(it, shared)))
        };
        let Some(resources) = if_current().map(|all| all.len()) else { return };
        watch.next_search = now + search_interval(now.since(watch.first_seen), resources);
        self.on_replacements(cell, &found.concat(), &mut escape);
        escape.processes = self.recapture(cell, watch);

        let mut members = match cell.members() {
            // The record would be removed, and the guard needs it.
            Err(error) if process::is_shortage(&error) => return,
            members => members.unwrap_or_default(),
        };
        members.sort_by_key(|member| (member.start_time, member.pid));
        let members = members.into_iter().filter_map(|id| Some((id, id.describe()?)));
        let members: Vec<_> = members.take(MAX_DESCRIBED_PROCESSES).collect();
        let (footprint, has_stop) = (self.footprint(&cell.group), self.records.stop_of(&name).is_some());
        Daemon::update(
            &mut watch.daemons,
            &members,
            footprint.pid_files_of(&cell.resource),
            watch.first_seen,
        );
        // A client that runs the container as its own descendant needs no engine to end it.
        escape.has_client =
            escape.processes.is_empty() && members.iter().any(|(_, it)| self.is_client(it, has_stop));
        let undeclared = cell.undeclared_daemons().into_iter().next();

        let Some(_not_stopped_meanwhile) = if_current() else { return };
        let mut findings = lock(&self.findings);
        match escape.has_client && !has_stop {
            true => findings.uncontained.insert(name.clone()),
            false => findings.uncontained.remove(&name),
        };
        match undeclared.filter(|_| resources > 1 && footprint.has_environment(&cell.resource)) {
            Some(daemon) => findings.undeclared_daemons.insert(name.clone(), daemon.name()),
            None => findings.undeclared_daemons.remove(&name),
        };
        self.record(&name, watch, escape);
    }

    fn on_replacements(&self, cell: &Cell, found: &[(ProcessId, Succession)], escape: &mut Escape) {
        let successor = found.iter().find(|(id, it)| *it == Succession::Successor && cell.admit(*id).is_ok());
        let mut all = lock(&self.lookalikes);
        let known = all.entry(cell.name()).or_default();
        known.retain(ProcessId::is_alive);
        let report =
            |id: &ProcessId, text| self.report(cell, format!("{} (process {}) {text}", id.name(), id.pid));
        if let Some((id, _)) = successor {
            report(id, "has taken over the pid file, and was moved into the resource's cgroup");
            escape.successor = Some(*id);
            let adopted = id.tree();
            known.retain(|lookalike| !adopted.contains(lookalike));
        } else if let Some((id, _)) = found.first().filter(|_| known.is_empty()) {
            report(
                id,
                "looks like this resource, but Tasuki did not start it and will not kill it: stop it by hand",
            );
            known.extend(found.iter().map(|(id, _)| *id));
        }
        if escape.lookalikes != *known {
            let _the_next_node_forgets_them =
                self.records.lookalikes.write(&cell.group, &cell.resource, Epoch::default(), known.clone());
        }
        escape.lookalikes.clone_from(known);
    }

    /// Moves descendants back, and returns those that stay outside.
    fn recapture(&self, cell: &Cell, watch: &mut Watch) -> Vec<ProcessId> {
        let mut outside = Vec::new();
        for process in cell.escaped() {
            if process.is_in_container() || cell.recapture(&process).is_err() {
                outside.extend(Some(process.id).filter(ProcessId::is_alive));
            } else if !std::mem::replace(&mut watch.has_reported_move, true) {
                self.report(cell, format!("{}; it was brought back", describe_escape(&process)));
            }
        }
        outside
    }

    fn is_client(&self, process: &ProcessDescription, has_stop: bool) -> bool {
        let arguments = &process.arguments;
        // A shell's script may mention a client that it has not run, or that has ended.
        let is_script = process.program.ends_with("sh") && arguments.iter().any(|argument| argument == "-c");
        let hands_over = self.is_client.get().is_some_and(|is_client| is_client(arguments));
        !is_script && hands_over || waits_for_container(arguments, has_stop)
    }

    fn report(&self, cell: &Cell, text: String) {
        tracing::warn!(group = %cell.group, resource = %cell.resource, "{text}");
        lock(&self.findings).recaptured.push((cell.name(), text));
    }

    fn record(&self, (group, name): &Name, watch: &mut Watch, escape: Escape) {
        let written = match &escape {
            none if *none == Escape::default() => self.records.escapes.remove(group, name),
            same if *same == watch.recorded => return,
            _ => self.records.escapes.write(group, name, Epoch::default(), escape.clone()),
        };
        match written {
            Ok(()) => watch.recorded = escape,
            Err(error) => {
                tracing::error!(%error, %group, %name, "cannot record an escaped process for the guard")
            }
        }
    }
}
