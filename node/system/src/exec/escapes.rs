//! The node's search for processes that act for a resource outside its cgroup (R47).
//!
//! | found | response |
//! |---|---|
//! | a descendant | it is moved back |
//! | an instance that was started by hand | it is adopted, which moves it too |
//! | a descendant in a container, or one that cannot be moved | it keeps its cgroup and limits, and the guard kills it |
//! | an instance that systemd runs | the same, but systemd may start it again |
//! | the client of a container engine or service manager | the guard runs the `stop` command |

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use rustix::process::Signal;
use tasuki_core::{
    config::GroupConfig,
    group::{
        cleanup::Name,
        containment::{Fingerprint, GroupFootprint, pid_files_in},
    },
    ids::{Epoch, GroupName},
    time::Timestamp,
};
use tokio::{
    sync::{Notify, oneshot},
    task::spawn_blocking,
    time::{Interval, sleep, timeout},
};

use super::{Launcher, holdings};
use crate::{
    clock,
    confinement::{Cell, Confinement, ConfinementError, Lineage, Part, members_of},
    containment::{ContainmentRecords, Escape},
    guard::guard_pid,
    process::{self, ProcessId},
};

/// The delay of the pass after a start, by which most daemons have opened their listeners.
const AFTER_START: Duration = Duration::from_secs(1);
/// How long a stop or a restart waits for a pass.
const QUICK_PASS_TIMEOUT: Duration = Duration::from_millis(200);
/// The interval at which known processes are looked at again. New ones are looked at in every pass.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);
/// What a resource holds is read again when its age has doubled, and at least this often.
const MAX_LEARNING_INTERVAL: Duration = Duration::from_secs(600);
/// The number of a resource's processes that are read, oldest first.
const MAX_LEARNED_PROCESSES: usize = 8;

/// Whether a command line hands a program to a container engine or a service manager.
type IsClient = fn(&[String]) -> bool;

/// The results of the search.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Findings {
    /// The guard could not end these resources.
    pub uncontained: BTreeSet<Name>,
    /// A sentence for each process that was moved since the last call, and that came first for its resource.
    pub recaptured: Vec<(Name, String)>,
}

#[derive(Debug)]
pub(super) struct EscapeSearch {
    confinement: Confinement,
    records: ContainmentRecords,
    /// `None` without cgroups. Stops use it too, so nothing that may wait for a disk is done under this lock.
    lineage: Option<Mutex<Lineage>>,
    instances: Mutex<Instances>,
    /// The resources whose cgroups were removed since the last pass.
    ended: Mutex<BTreeSet<Name>>,
    /// The main process of each resource's latest adopted instance.
    adopted: Mutex<BTreeMap<Name, ProcessId>>,
    footprints: Mutex<BTreeMap<GroupName, Arc<GroupFootprint>>>,
    is_client: OnceLock<IsClient>,
    findings: Mutex<Findings>,
    started: Notify,
    asked: Notify,
    waiting: Mutex<Vec<oneshot::Sender<()>>>,
}

/// The callers that wait for a pass. With any, it reads everything again.
pub(super) struct Request(Vec<oneshot::Sender<()>>);

#[derive(Debug, Default)]
struct Instances {
    resources: BTreeMap<Name, Resource>,
    /// Foreign processes that are new, or have the executable of a resource.
    suspects: Vec<ProcessId>,
    next_recheck: Timestamp,
}

#[derive(Debug, Default)]
struct Resource {
    first_seen: Timestamp,
    next_learning: Timestamp,
    fingerprint: Fingerprint,
    client: Option<ProcessId>,
    /// Foreign instances that could not be adopted.
    rivals: Vec<ProcessId>,
    has_reported: bool,
    recorded: Option<Escape>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Launcher {
    /// Tells the search what a group's resources may hold. Call it before they start; `None` after their stop.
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

    /// Adopts the instances that were started since the last pass.
    pub(super) async fn adopt_new_instances(&self) {
        let search = self.search.clone();
        let pass = spawn_blocking(move || search.pass(Request(Vec::new())));
        let _a_disk_may_hang = timeout(QUICK_PASS_TIMEOUT, pass).await;
    }

    #[must_use]
    pub fn findings(&self) -> Findings {
        let mut findings = lock(&self.search.findings);
        Findings {
            uncontained: findings.uncontained.clone(),
            recaptured: std::mem::take(&mut findings.recaptured),
        }
    }
}

impl EscapeSearch {
    pub(super) fn new(confinement: &Confinement, records: &ContainmentRecords) -> Self {
        let guard = guard_pid().unwrap_or_else(|| std::process::id().cast_signed());
        Self {
            confinement: confinement.clone(),
            records: records.clone(),
            lineage: Lineage::new(confinement, guard).map(Mutex::new),
            instances: Mutex::default(),
            ended: Mutex::default(),
            adopted: Mutex::default(),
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

    /// The running process that has replaced a resource's main process.
    pub(super) fn successor(&self, name: &Name) -> Option<ProcessId> {
        lock(&self.adopted).get(name).copied().filter(|process| process.open().is_some())
    }

    pub(super) fn on_start(&self) {
        self.started.notify_one();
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

    /// Moves a resource's descendants back before its stop, so that they get its signals.
    pub(super) fn recapture(&self, cell: &Cell) {
        for process in
            self.escaped_from(cell).into_iter().filter(|it| holdings::shares_namespace(it.pid, "pid"))
        {
            let _killed_later_otherwise = cell.admit(process);
        }
    }

    /// Kills a resource's processes outside its cgroup, which must still exist: it identifies them.
    pub(super) fn kill_escaped(&self, cell: &Cell, deadline: Timestamp) -> Result<(), ConfinementError> {
        if cell.part != Part::Main || !cell.cgroup().is_some_and(|cgroup| cgroup.exists()) {
            return Ok(());
        }
        let recorded = self.records.escape_of(&cell.name()).unwrap_or_default().processes;
        loop {
            let mut left = self.escaped_from(cell);
            left.extend(recorded.iter().filter(|process| process.open().is_some()));
            if left.is_empty() {
                lock(&self.ended).insert(cell.name());
                lock(&self.adopted).remove(&cell.name());
                lock(&self.findings).uncontained.remove(&cell.name());
                return Ok(());
            }
            if clock::now() >= deadline {
                return Err(ConfinementError::StillThere { pids: left.iter().map(|it| it.pid).collect() });
            }
            left.iter().for_each(|process| process.signal(Signal::KILL));
            process::wait_for_an_end(&left.iter().filter_map(ProcessId::open).collect::<Vec<_>>(), 10);
        }
    }

    fn escaped_from(&self, cell: &Cell) -> Vec<ProcessId> {
        let name = cell.name();
        let exists = cell.cgroup().is_some_and(|cgroup| cgroup.exists());
        let escaped = if exists { self.escaped(|of| *of == name) } else { Vec::new() };
        escaped.into_iter().filter(|(of, _)| *of == name).map(|(_, process)| process).collect()
    }

    /// The escaped descendants of all resources, after a new look at the processes of the `doubted` ones.
    fn escaped(&self, doubted: impl Fn(&Name) -> bool) -> Vec<(Name, ProcessId)> {
        let Some(mut lineage) = self.lineage.as_ref().map(lock) else { return Vec::new() };
        lineage.doubt(doubted);
        if let Err(error) = lineage.update(None) {
            tracing::warn!(%error, "cannot list the processes");
        }
        lineage.escaped()
    }

    /// May block on a disk.
    pub(super) fn pass(&self, Request(waiting): Request) {
        let Some(lineage) = &self.lineage else { return };
        let Ok(cells) = self.confinement.cells() else { return };
        let cells: BTreeMap<Name, Cell> = cells
            .into_iter()
            .filter(|cell| cell.part == Part::Main)
            .map(|cell| (cell.name(), cell))
            .collect();
        let (mut instances, now, is_asked) = (lock(&self.instances), clock::now(), !waiting.is_empty());
        let ended = std::mem::take(&mut *lock(&self.ended));
        instances.resources.retain(|name, resource| {
            let is_there = cells.contains_key(name) && !ended.contains(name);
            if !is_there {
                self.record(name, resource, None);
            }
            is_there
        });
        let rechecks = is_asked || now >= instances.next_recheck;
        if rechecks {
            instances.next_recheck = now + RECHECK_INTERVAL;
        }
        let mut usual_pid_files = None;
        for (name, cell) in &cells {
            // An earlier node may have left a record.
            let new = || Resource {
                first_seen: now,
                recorded: self.records.escape_of(name),
                ..Resource::default()
            };
            let resource = instances.resources.entry(name.clone()).or_insert_with(new);
            if is_asked || now >= resource.next_learning {
                let usual = usual_pid_files.get_or_insert_with(|| {
                    holdings::read_pid_files(holdings::usual_pid_files().iter().map(PathBuf::as_path))
                });
                self.learn(cell, resource, usual.clone());
                resource.next_learning = now + now.since(resource.first_seen).min(MAX_LEARNING_INTERVAL);
            }
        }
        let mut outside: BTreeMap<Name, Vec<ProcessId>> = BTreeMap::new();
        for (name, process) in if cells.is_empty() { Vec::new() } else { self.escaped(|_| rechecks) } {
            let (Some(cell), Some(resource)) = (cells.get(&name), instances.resources.get_mut(&name)) else {
                continue;
            };
            let is_in_container = !holdings::shares_namespace(process.pid, "pid");
            if is_in_container || !self.admit(cell, resource, process, "descends from the resource") {
                outside.entry(name).or_default().push(process);
            }
        }
        let new_suspects = lock(lineage).take_foreign();
        instances.suspects.extend(new_suspects.into_iter().filter_map(ProcessId::of));
        self.adopt_instances(&cells, &mut instances, rechecks);
        let mut uncontained = BTreeSet::new();
        for (name, resource) in &mut instances.resources {
            let mut processes = outside.remove(name).unwrap_or_default();
            resource.rivals.retain(|rival| rival.open().is_some());
            // A client that runs the container as its own descendant needs no engine to end it.
            let has_client =
                processes.is_empty() && resource.client.is_some_and(|client| client.open().is_some());
            if !resource.rivals.is_empty() || has_client && self.records.stop_of(name).is_none() {
                uncontained.insert(name.clone());
            }
            processes.extend(&resource.rivals);
            self.record(
                name,
                resource,
                (has_client || !processes.is_empty()).then_some(Escape { processes }),
            );
        }
        lock(&self.findings).uncontained = uncontained;
    }

    fn learn(&self, cell: &Cell, resource: &mut Resource, mut pid_files: BTreeMap<PathBuf, i32>) {
        let (footprint, mut members) = (self.footprint(&cell.group), cell.members().unwrap_or_default());
        members.sort_by_key(|member| member.start_time);
        pid_files.extend(holdings::read_pid_files(footprint.pid_files()));
        resource.client = None;
        for member in members.into_iter().take(MAX_LEARNED_PROCESSES) {
            let Some(executable) = holdings::executable(member.pid) else { continue };
            let arguments = holdings::arguments(member.pid);
            let named: Vec<PathBuf> = arguments.iter().flat_map(|argument| pid_files_in(argument)).collect();
            pid_files.extend(holdings::read_pid_files(named.iter().map(PathBuf::as_path)));
            resource.fingerprint.learn(&executable, holdings::of(member, &footprint, &pid_files));
            // A shell's script may mention a client that it has not run, or that has ended.
            let is_script = arguments.iter().any(|argument| argument == "-c")
                && executable.to_string_lossy().ends_with("sh");
            if !is_script && self.is_client.get().is_some_and(|is_client| is_client(&arguments)) {
                resource.client = Some(member);
            }
        }
    }

    fn adopt_instances(&self, cells: &BTreeMap<Name, Cell>, instances: &mut Instances, rechecks: bool) {
        let Instances { resources, suspects, .. } = instances;
        let now = clock::now();
        suspects.retain(|suspect| {
            let is_young = now.since(suspect.began()) < RECHECK_INTERVAL;
            if !is_young && !rechecks {
                return true;
            }
            let Some(executable) = holdings::executable(suspect.pid).filter(|_| suspect.open().is_some())
            else {
                return false;
            };
            let mut known =
                resources.iter_mut().filter(|(_, it)| it.fingerprint.knows(&executable)).peekable();
            if known.peek().is_none() {
                return is_young; // it may still execute another program
            }
            if !["net", "pid"].iter().all(|kind| holdings::shares_namespace(suspect.pid, kind)) {
                return false;
            }
            for (name, resource) in known {
                let pid_files = holdings::read_pid_files(resource.fingerprint.pid_files());
                let held = holdings::of(*suspect, &self.footprint(&name.0), &pid_files);
                if let (Some(holding), Some(cell)) =
                    (resource.fingerprint.recognises(&executable, held), cells.get(name))
                {
                    self.adopt(cell, resource, *suspect, &holding.to_string());
                    return false;
                }
            }
            true
        });
    }

    /// Adopts a foreign instance with its master process and their descendants.
    fn adopt(&self, cell: &Cell, resource: &mut Resource, found: ProcessId, why: &str) {
        let parent = |pid: &i32| Some(process::stat(*pid)?.parent);
        let is_same = |pid: &i32| holdings::executable(*pid) == holdings::executable(found.pid);
        let root =
            std::iter::successors(Some(found.pid), parent).take_while(is_same).last().unwrap_or(found.pid);
        let cgroup = self.lineage.as_ref().and_then(|lineage| lock(lineage).cgroup_of(root));
        let tree = process::tree(root).unwrap_or_default();
        let members = cell.members().unwrap_or_default();
        let is_service = cgroup.is_some_and(|cgroup| {
            let is_alone = members_of(&cgroup).is_ok_and(|all| all.iter().all(|one| tree.contains(one)));
            is_alone && cgroup.extension().is_some_and(|extension| extension == "service")
        });
        for process in tree.into_iter().filter(|process| !members.contains(process)) {
            if (is_service || !self.admit(cell, resource, process, why))
                && !resource.rivals.contains(&process)
            {
                resource.rivals.push(process);
            }
        }
        if let Some(root) = ProcessId::of(root).filter(|root| !resource.rivals.contains(root)) {
            lock(&self.adopted).insert(cell.name(), root);
        }
    }

    /// Moves a process into the cgroup. Returns whether it is there now, or has ended.
    fn admit(&self, cell: &Cell, resource: &mut Resource, process: ProcessId, why: &str) -> bool {
        let Some(lineage) = &self.lineage else { return false };
        let from = lock(lineage).cgroup_of(process.pid).unwrap_or_default();
        let program = holdings::executable(process.pid).unwrap_or_default();
        if cell.admit(process).is_err() {
            return process.open().is_none();
        }
        lock(lineage).set_confined(process.pid, cell.name());
        resource.next_learning = Timestamp::default();
        if !std::mem::replace(&mut resource.has_reported, true) {
            let (program, pid, from) = (program.display(), process.pid, from.display());
            let text = format!(
                "{program} (process {pid}) {why}, but ran in {from}; it was moved into the resource's cgroup"
            );
            tracing::warn!(group = %cell.group, resource = %cell.resource, "{text}");
            lock(&self.findings).recaptured.push((cell.name(), text));
        }
        true
    }

    fn record(&self, (group, name): &Name, resource: &mut Resource, escape: Option<Escape>) {
        if resource.recorded == escape {
            return;
        }
        let written = match &escape {
            Some(escape) => self.records.escapes.write(group, name, Epoch::default(), escape.clone()),
            None => self.records.escapes.remove(group, name),
        };
        match written {
            Ok(()) => resource.recorded = escape,
            Err(error) => {
                tracing::error!(%error, %group, %name, "cannot record an escaped process for the guard")
            }
        }
    }
}
