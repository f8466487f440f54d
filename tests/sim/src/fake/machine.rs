//! A fake machine: its clock, guard and resources. It outlives its node.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use async_trait::async_trait;
use tasuki_actors::{
    NodeHandle,
    ohas::mirrors::MirrorsHandle,
    ports::{AgentError, Clock, Guard, ResourceAgent, ResourceRequest, RunStatus},
};
use tasuki_core::{
    config::ResourceKind,
    ids::{BootId, GroupName, ResourceName, ServerName, VolumeName},
    registry::{leftovers::Leftovers, state::AfterStop},
    time::{Timestamp, WallTime},
};
use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};

use super::{probes::ProbeResults, volumes::Disks};

/// A resource on a machine.
type ResourceKey = (GroupName, ResourceName);

/// An event on a machine. The log pairs it with the time since the cluster was created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MachineEvent {
    Started(ResourceKey),
    Stopped(ResourceKey),
    /// The guard has stopped everything.
    StoodDown(String),
    /// The machine was reset, which ended all its resources.
    Reset(String),
    /// The node has left.
    Left,
}

pub struct Machine {
    name: ServerName,
    inner: Arc<Mutex<Inner>>,
    renewed: Arc<Notify>,
    pub(super) probes: ProbeResults,
    mirrors: Mutex<Option<MirrorsHandle>>,
}

struct Inner {
    /// Shared by all machines, so that their logs are comparable.
    zero: Instant,
    boots: u64,
    /// Set from a power loss until the next boot. Requests from the old node's remaining tasks are ignored.
    off: bool,
    lease: Option<Timestamp>,
    running: BTreeMap<ResourceKey, Vec<oneshot::Sender<String>>>,
    log: Vec<(Duration, MachineEvent)>,
    fail_starts: u32,
    fails_stops: bool,
    /// Resources that are mirrored volumes: they end with the mirror process.
    mirrored: BTreeSet<ResourceKey>,
    /// Resources that are shared disks: the guard cannot stop them.
    shared: BTreeSet<ResourceKey>,
    /// The kernel does not release the shared disks.
    holds_disks: bool,
    /// The node has started without a lease, and could not release them.
    has_leftovers: bool,
    disks: Option<(ServerName, Arc<Disks>)>,
    watchdog: Option<Duration>,
}

/// The initial wall-clock time, in milliseconds.
const WALL: u64 = 1_700_000_000_000;

const HELD: &str = "the kernel holds the disk";

/// The guard. It runs outside the node, as the real one is a separate process.
async fn guard(watched: Weak<Mutex<Inner>>, renewed: Arc<Notify>) {
    while let Some(inner) = watched.upgrade() {
        let ends = {
            let mut inner = inner.lock().unwrap_or_else(PoisonError::into_inner);
            if inner.lease.is_some_and(|end| inner.now() >= end) {
                inner.stand_down("the lease has ended");
            }
            inner.lease.map(|end| inner.zero + Duration::from_nanos(end.0))
        };
        drop(inner);
        match ends {
            Some(end) => tokio::time::sleep_until(end).await,
            None => renewed.notified().await,
        }
    }
}

impl Machine {
    /// A freshly booted machine. Its guard runs on the caller's runtime.
    #[must_use]
    pub fn new(name: ServerName, zero: Instant) -> Self {
        let inner = Inner {
            zero,
            boots: 1,
            off: false,
            lease: None,
            running: BTreeMap::new(),
            log: Vec::new(),
            fail_starts: 0,
            fails_stops: false,
            mirrored: BTreeSet::new(),
            shared: BTreeSet::new(),
            holds_disks: false,
            has_leftovers: false,
            disks: None,
            watchdog: None,
        };
        let inner = Arc::new(Mutex::new(inner));
        let renewed: Arc<Notify> = Arc::default();
        drop(tokio::spawn(guard(Arc::downgrade(&inner), renewed.clone())));
        Self { name, inner, renewed, probes: ProbeResults::default(), mirrors: Mutex::default() }
    }

    /// Attaches the machine's disks.
    pub(super) fn has_disks(&self, server: &ServerName, disks: &Arc<Disks>) {
        self.inner().disks = Some((server.clone(), disks.clone()));
    }

    /// Powers the machine on, before a node starts.
    pub(super) fn switch_on(&self) {
        let mut inner = self.inner();
        inner.off = false;
        inner.has_leftovers = inner.lease.is_none() && inner.release_shared_disks().is_err();
    }

    /// Attaches a running node.
    pub(super) fn runs(&self, node: &NodeHandle) {
        *self.mirrors.lock().unwrap_or_else(PoisonError::into_inner) = Some(node.mirrors());
    }

    /// The node process has died. The mirror process outlives it, unless the machine has self-fenced or is off.
    pub(super) fn node_dies(&self) {
        *self.mirrors.lock().unwrap_or_else(PoisonError::into_inner) = None;
        let mut inner = self.inner();
        let Some((server, disks)) = &inner.disks else { return };
        if inner.lease.is_some() {
            return disks.node_dies(server);
        }
        disks.process_dies(server);
        for which in std::mem::take(&mut inner.mirrored) {
            if inner.running.remove(&which).is_some() {
                inner.record(MachineEvent::Stopped(which));
            }
        }
    }

    /// Waits for the node to start, and returns its volumes.
    async fn mirrors(&self) -> MirrorsHandle {
        loop {
            let mirrors = self.mirrors.lock().unwrap_or_else(PoisonError::into_inner).clone();
            match mirrors {
                Some(mirrors) => return mirrors,
                None => tokio::time::sleep(Duration::from_millis(1)).await,
            }
        }
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The machine's events.
    #[must_use]
    pub fn log(&self) -> Vec<(Duration, MachineEvent)> {
        self.inner().log.clone()
    }

    /// How often a resource was started here.
    #[must_use]
    pub fn starts(&self) -> usize {
        self.inner().log.iter().filter(|(_, what)| matches!(what, MachineEvent::Started(_))).count()
    }

    /// Arms the guard's watchdog and has the node report it.
    pub fn arm_watchdog(&self, timeout: Duration) {
        self.inner().watchdog = Some(timeout);
    }

    /// Ends everything at once, until the next boot.
    pub fn lose_power(&self) {
        let mut inner = self.inner();
        inner.boots += 1;
        inner.off = true;
        inner.shared.clear();
        inner.lease = None;
        inner.stop_all();
    }

    /// Crashes a service.
    pub fn kill_service(&self, group: &str, resource: &str) {
        let which = (group.into(), resource.into());
        let mut inner = self.inner();
        if let Some(watchers) = inner.running.remove(&which) {
            inner.record(MachineEvent::Stopped(which));
            for watcher in watchers {
                let _ = watcher.send("killed by SIGKILL".into());
            }
        }
    }

    /// Makes a resource's self-check fail once, although the resource keeps running.
    pub fn fail_self_check(&self, group: &str, resource: &str) {
        let watchers = self.inner().running.get_mut(&(group.into(), resource.into())).map(std::mem::take);
        for watcher in watchers.into_iter().flatten() {
            let _ = watcher.send("it has become read-only".into());
        }
    }

    /// Makes the kernel hold the shared disks that are mounted here, or let go of them.
    pub fn hold_disks(&self, holds: bool) {
        let mut inner = self.inner();
        inner.holds_disks = holds;
        inner.has_leftovers = inner.has_leftovers && inner.release_shared_disks().is_err();
    }

    pub fn fail_starts(&self, count: u32) {
        self.inner().fail_starts = count;
    }

    /// While set, no resource stops.
    pub fn fail_stops(&self, fails: bool) {
        self.inner().fails_stops = fails;
    }
}

impl Inner {
    fn now(&self) -> Timestamp {
        Timestamp(u64::try_from(self.zero.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    fn record(&mut self, what: MachineEvent) {
        self.log.push((self.zero.elapsed(), what));
    }

    fn stop_all(&mut self) {
        let (stay, stop): (BTreeMap<_, _>, _) =
            std::mem::take(&mut self.running).into_iter().partition(|(which, _)| self.shared.contains(which));
        self.running = stay;
        stop.into_keys().for_each(|which| self.record(MachineEvent::Stopped(which)));
    }

    fn stop(&mut self, which: ResourceKey) -> Result<(), AgentError> {
        if self.holds_disks && self.shared.contains(&which) {
            return Err(AgentError::Failed(HELD.into()));
        }
        if self.fails_stops {
            return Err(AgentError::Failed("it does not stop".into()));
        }
        self.shared.remove(&which);
        if self.running.remove(&which).is_some() {
            self.record(MachineEvent::Stopped(which));
        }
        Ok(())
    }

    fn release_shared_disks(&mut self) -> Result<(), AgentError> {
        self.shared.clone().into_iter().try_for_each(|which| self.stop(which))
    }

    fn stand_down(&mut self, why: &str) {
        self.lease = None;
        // Stop all writes first (R10, R34).
        if let Some((server, disks)) = &self.disks {
            disks.self_fence(server);
        }
        self.stop_all();
        self.record(MachineEvent::StoodDown(why.into()));
    }

    fn run(&mut self, which: ResourceKey) -> oneshot::Receiver<String> {
        let (tx, ended) = oneshot::channel();
        if !self.running.contains_key(&which) {
            self.record(MachineEvent::Started(which.clone()));
        }
        self.running.entry(which).or_default().push(tx);
        ended
    }
}

impl Clock for Machine {
    fn now(&self) -> Timestamp {
        self.inner().now()
    }

    fn wall(&self) -> WallTime {
        WallTime(WALL + self.now().0 / 1_000_000)
    }

    fn boot_id(&self) -> BootId {
        BootId::new(format!("{}-{}", self.name, self.inner().boots))
    }
}

#[async_trait]
impl Guard for Machine {
    fn renew(&self, end: Timestamp) {
        let mut inner = self.inner();
        if !inner.off {
            inner.lease = Some(end);
            self.renewed.notify_one();
        }
    }

    fn lease_end(&self) -> Option<Timestamp> {
        let inner = self.inner();
        inner.lease.filter(|end| inner.now() < *end)
    }

    fn watchdog(&self) -> Option<Duration> {
        self.inner().watchdog
    }

    async fn end_lease(&self) -> Result<(), String> {
        let mut inner = self.inner();
        inner.lease = None;
        inner.stop_all();
        Ok(())
    }

    fn stand_down(&self, why: &str) {
        let mut inner = self.inner();
        if inner.lease.is_some() {
            inner.stand_down(why);
        }
    }

    fn reset(&self, why: &str) {
        let mut inner = self.inner();
        inner.record(MachineEvent::Reset(why.into()));
        inner.boots += 1;
        inner.shared.clear();
        inner.lease = None;
        inner.stop_all();
    }

    fn leave(&self, _: AfterStop) {
        self.inner().record(MachineEvent::Left);
    }
}

#[async_trait]
impl ResourceAgent for Machine {
    async fn start(
        &self,
        request: &ResourceRequest,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        if let ResourceKind::MirrorDisk(_) = request.kind {
            let volume = VolumeName::from(request.resource.as_str());
            let promoted = self.mirrors().await.promote(&volume, request.epoch).await;
            let promoted = promoted.map_err(|error| AgentError::Failed(error.to_string()))?;
            let which = (request.group.clone(), request.resource.clone());
            let mut inner = self.inner();
            inner.mirrored.insert(which.clone());
            let _watched_by_the_volume = inner.run(which);
            return Ok(Some(promoted.ended));
        }
        let mut inner = self.inner();
        if inner.off {
            return Err(AgentError::Failed("this machine has no power".into()));
        }
        if inner.fail_starts > 0 {
            inner.fail_starts -= 1;
            return Err(AgentError::Failed("exit code 1".into()));
        }
        // The real guard would kill it at once: a start without a lease is a bug of the actors.
        assert!(
            inner.lease.is_some_and(|end| inner.now() < end),
            "{} started without a lease",
            request.resource
        );
        let which = (request.group.clone(), request.resource.clone());
        inner.shared.extend(request.kind.mounted_device().map(|_| which.clone()));
        Ok(Some(inner.run(which)))
    }

    async fn stop(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        if let ResourceKind::MirrorDisk(_) = request.kind {
            let volume = VolumeName::from(request.resource.as_str());
            let demoted = self.mirrors().await.demote(&volume).await;
            demoted.map_err(|error| AgentError::Failed(error.to_string()))?;
        }
        self.clean(&request.group, &request.resource).await
    }

    async fn probe(&self, request: &ResourceRequest) -> Result<RunStatus, AgentError> {
        let which = (request.group.clone(), request.resource.clone());
        if !self.inner().running.contains_key(&which) {
            return Ok(RunStatus::Stopped);
        }
        if let ResourceKind::MirrorDisk(_) = request.kind {
            let (mirrors, volume) = (self.mirrors().await, VolumeName::from(request.resource.as_str()));
            mirrors.settled(&volume).await;
            let ended = mirrors.device(&volume).and_then(|_| mirrors.watch(&volume));
            return Ok(ended.map_or(RunStatus::Stopped, |ended| RunStatus::Running(Some(ended))));
        }
        Ok(RunStatus::Running(Some(self.inner().run(which))))
    }

    async fn running(&self) -> Result<BTreeSet<ResourceKey>, AgentError> {
        Ok(self.inner().running.keys().cloned().collect())
    }

    async fn clean(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError> {
        self.inner().stop((group.clone(), resource.clone()))
    }

    fn leftovers(&self) -> Leftovers {
        let inner = self.inner();
        let left = inner.shared.iter().filter(|_| inner.has_leftovers).cloned();
        left.map(|(group, resource)| (group, [(resource, HELD.to_owned())].into())).collect()
    }

    async fn release_shared_disks(&self) -> Result<(), AgentError> {
        self.inner().release_shared_disks()
    }
}

/// Asserts that no resource ever ran on two machines at once.
pub fn assert_never_two<'a>(machines: impl Iterator<Item = &'a Arc<Machine>>) {
    let mut moments: Vec<(Duration, ServerName, MachineEvent)> = Vec::new();
    for machine in machines {
        moments.extend(machine.log().into_iter().map(|(at, what)| (at, machine.name.clone(), what)));
    }
    moments.sort_by_key(|(at, ..)| *at);
    let mut runs: BTreeMap<ResourceKey, ServerName> = BTreeMap::new();
    for (at, server, what) in &moments {
        match what {
            MachineEvent::Started(which) => {
                if let Some(other) = runs.insert(which.clone(), server.clone()) {
                    panic!(
                        "{which:?} was started on {server} at {at:?} while it ran on {other}: {moments:#?}"
                    );
                }
            }
            MachineEvent::Stopped(which) => {
                runs.remove(which);
            }
            _ => {}
        }
    }
}
