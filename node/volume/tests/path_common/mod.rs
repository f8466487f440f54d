//! Test fixture: two servers with in-memory replicas, a link between them, and a minimal version of the
//! mirror's decisions.
#![allow(dead_code, clippy::unwrap_used)]

mod link;
pub mod walk;

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use tasuki_core::{
    config::Acknowledge,
    ids::{Epoch, Generation, Lineage, ServerName, VolumeName},
    mirror::{
        DiskState,
        geometry::{Geometry, LOG_SLOTS},
        history::HistoryRelation,
        state::PeerMode,
        wire::WireVersions,
    },
};
use tasuki_storage::volume::{Management, MemoryArea, Owner, Superblock};
use tasuki_volume::{
    block::{BlockError, Request, VolumeHandle},
    path::{Options, Planted, StreamAcceptor, Volume, VolumeEvent},
};
use tokio::{
    sync::{Notify, oneshot, watch},
    task::JoinHandle,
};

pub use self::link::{Cable, SERVING, Wire};

pub const EXTENT: u64 = 4096;
pub const SIZE: u64 = 16 << 20;

pub fn name(number: usize) -> ServerName {
    ServerName::from(["kiki", "lala"][number])
}

/// The state that the registry would hold.
#[derive(Debug)]
pub struct Facts {
    pub epoch: Epoch,
    pub owner: usize,
    pub good: BTreeSet<usize>,
    pub generation: u64,
}

pub struct Host {
    pub data: MemoryArea,
    pub management: MemoryArea,
    pub up: Option<Up>,
}

/// A server whose node runs.
pub struct Up {
    pub volume: Arc<Volume>,
    pub reception: Arc<StreamAcceptor>,
    pub door: Option<VolumeHandle>,
    /// The events of its data path, which the driver also reads.
    pub said: watch::Sender<Vec<VolumeEvent>>,
    pub driver: Option<JoinHandle<()>>,
    listener: JoinHandle<()>,
}

pub struct Pair {
    pub hosts: [Host; 2],
    pub cable: Arc<Cable>,
    pub facts: Arc<Mutex<Facts>>,
    pub changed: Arc<Notify>,
    pub planted: Option<Planted>,
    /// Slots in the activity log.
    slots: usize,
    dir: Arc<tempfile::TempDir>,
    /// Takes effect at the next boot.
    pub peer_timeout: Duration,
    /// Takes effect at the next promotion.
    pub acknowledge: Acknowledge,
    /// Each server's protocol versions, from its next boot.
    pub wires: [WireVersions; 2],
    volume: VolumeName,
}

impl Pair {
    /// Two running servers, both secondary and up to date.
    pub fn new(planted: Option<Planted>) -> Self {
        Self::sized(planted, SIZE, LOG_SLOTS)
    }

    /// The same, with this size in bytes and this many activity log slots.
    pub fn sized(planted: Option<Planted>, size: u64, slots: usize) -> Self {
        Self::of("data".into(), planted, size, slots)
    }

    /// One of several volumes on the same two servers.
    pub fn named(volume: &str) -> Self {
        Self::of(volume.into(), None, SIZE, LOG_SLOTS)
    }

    /// With metadata that is bound to its data area (R50), as a node's is.
    pub fn bound() -> Self {
        Self::with_superblocks("data".into(), None, SIZE, LOG_SLOTS, |superblock| {
            superblock.bind().samples.clear()
        })
    }

    fn of(volume: VolumeName, planted: Option<Planted>, size: u64, slots: usize) -> Self {
        Self::with_superblocks(volume, planted, size, slots, |_| ())
    }

    fn with_superblocks(
        volume: VolumeName,
        planted: Option<Planted>,
        size: u64,
        slots: usize,
        prepare: fn(&mut Superblock),
    ) -> Self {
        let host = |number| {
            let management = MemoryArea::new(10 << 20);
            let made =
                Management::create(Arc::new(management.clone()), &owner(&volume, number), Geometry::of(size))
                    .unwrap();
            made.store(prepare).unwrap();
            Host { data: MemoryArea::new(size), management, up: None }
        };
        let facts = Facts { epoch: Epoch(0), owner: 0, good: BTreeSet::from([0, 1]), generation: 1 };
        let mut pair = Self {
            hosts: [host(0), host(1)],
            cable: Cable::new(),
            facts: Arc::new(Mutex::new(facts)),
            changed: Arc::default(),
            planted,
            slots,
            peer_timeout: Duration::from_secs(60),
            acknowledge: Acknowledge::Write,
            wires: [WireVersions::OURS; 2],
            volume: volume.clone(),
            dir: Arc::new(tempfile::tempdir().unwrap()),
        };
        pair.boot(0);
        pair.boot(1);
        pair
    }

    pub fn saved(&self) -> PathBuf {
        self.dir.path().to_owned()
    }

    /// Starts a server's node.
    pub fn boot(&mut self, number: usize) {
        let management = Arc::new(self.hosts[number].management.clone());
        let management = Management::open(management, &owner(&self.volume, number)).unwrap();
        let options = Options {
            redial: Duration::from_millis(5),
            peer_timeout: self.peer_timeout,
            awaited: Duration::from_millis(40),
            saved: self.saved(),
            planted: self.planted,
            slots: self.slots,
            wires: self.wires[number],
            ..Options::default()
        };
        let (data, dialer) = (Arc::new(self.hosts[number].data.clone()), Arc::new(Wire(self.cable.clone())));
        let peers = BTreeSet::from([name(1 - number)]);
        let (volume, mut events) = Volume::open(data, management, &peers, options, dialer).unwrap();
        let reception = Arc::new(StreamAcceptor::default());
        reception.add(self.volume.clone(), &volume);
        self.cable.receptions.lock().unwrap().insert(name(number), reception.clone());
        let event_log = watch::channel(Vec::new()).0;
        let hear = event_log.clone();
        let listener = SERVING.spawn(async move {
            while let Some(event) = events.recv().await {
                hear.send_modify(|event_log| event_log.push(event));
            }
        });
        self.hosts[number].up =
            Some(Up { volume, reception, door: None, said: event_log, driver: None, listener });
    }

    pub fn up(&self, number: usize) -> &Up {
        self.hosts[number].up.as_ref().unwrap()
    }

    /// Stops a server's driver; its data path keeps running.
    pub async fn still(&mut self, number: usize) {
        let driver = self.hosts[number].up.as_mut().and_then(|up| up.driver.take());
        if let Some(driver) = driver {
            driver.abort();
            let _aborted = driver.await;
        }
    }

    /// Kills a server's node; its disks are kept.
    pub async fn kill(&mut self, number: usize) {
        let Some(up) = self.hosts[number].up.take() else { return };
        self.cable.receptions.lock().unwrap().remove(&name(number));
        if let Some(driver) = up.driver {
            driver.abort();
            let _aborted = driver.await;
        }
        // Disk I/O in flight may or may not complete, but none happens later.
        up.volume.fail_io();
        up.volume.close().await;
        drop(up.door);
        let Up { volume, listener, .. } = Up { door: None, driver: None, ..up };
        volume.disconnect(&name(1 - number));
        let gone = Arc::downgrade(&volume);
        drop(volume);
        listener.await.unwrap();
        until(|| gone.strong_count() == 0).await;
    }

    /// A power loss: kills the node, and keeps only the unflushed sectors that `survives` selects.
    pub async fn power(&mut self, number: usize, mut survives: impl FnMut(u64) -> bool) {
        self.kill(number).await;
        for area in [&self.hosts[number].data, &self.hosts[number].management] {
            area.power_loss(|unsynced| survives(unsynced.sector));
        }
    }

    /// Opens the volume on a server, with its peer if that is reachable, and starts its driver.
    pub async fn promote(&mut self, number: usize) -> VolumeHandle {
        let epoch = {
            let mut facts = self.facts.lock().unwrap();
            assert!(facts.good.contains(&number), "only a good copy is opened");
            facts.epoch = Epoch(facts.epoch.0 + 1);
            facts.owner = number;
            facts.epoch
        };
        let peer = name(1 - number);
        let up = self.up(number);
        up.volume.set_acknowledge(self.acknowledge);
        up.volume.store_epoch(epoch).await.unwrap();
        if up.volume.copy().history.0.is_empty() {
            up.volume.store_step(Generation(1), &name(number)).await.unwrap();
        }
        let driver = Driver {
            me: number,
            epoch,
            facts: self.facts.clone(),
            volume: up.volume.clone(),
            changed: self.changed.clone(),
        };
        let seen = up.said.borrow().len();
        let mut events = up.said.subscribe();
        up.volume.connect(&peer, &[], epoch);
        // The peer is connected, or marked outdated, before the first read (R28).
        let first = events.wait_for(|events| {
            events[seen..].iter().any(|event| {
                matches!(
                    event,
                    VolumeEvent::PeerMet { .. }
                        | VolumeEvent::PeerLost { .. }
                        | VolumeEvent::PeerRefused { .. }
                )
            })
        });
        let first = first.await.unwrap()[seen..]
            .iter()
            .position(|event| !matches!(event, VolumeEvent::Primary { .. }))
            .unwrap();
        let handled = seen + first + 1;
        let event = events.borrow()[seen + first].clone();
        driver.on(event).await;
        up.volume.become_primary(epoch).await.unwrap();
        let task = SERVING.spawn(async move { driver.run(events, handled).await });
        let handle = up.volume.door();
        let up = self.hosts[number].up.as_mut().unwrap();
        up.driver = Some(task);
        up.door = Some(handle.clone());
        handle
    }

    /// Closes the volume cleanly.
    pub async fn demote(&mut self, number: usize) {
        let up = self.hosts[number].up.as_mut().unwrap();
        drop(up.door.take());
        doing("quiet");
        up.volume.quiet().await.unwrap();
        doing("let go");
        // A clean disconnect must not count as a lost peer.
        if let Some(driver) = up.driver.take() {
            driver.abort();
        }
        up.volume.become_secondary().await.unwrap();
        doing("demoted");
    }

    /// Waits until both replicas are up to date.
    pub async fn both_good(&self) {
        self.facts_are(|facts| facts.good.len() == 2).await;
    }

    pub async fn facts_are(&self, mut are: impl FnMut(&Facts) -> bool) {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if are(&self.facts.lock().unwrap()) {
                return;
            }
            changed.await;
        }
    }

    pub fn equal(&self) -> bool {
        self.hosts[0].data.differs(&self.hosts[1].data).is_none()
    }
}

fn owner(volume: &VolumeName, number: usize) -> Owner {
    Owner { lineage: Lineage::from("line"), volume: volume.clone(), server: name(number) }
}

/// The decisions of a primary, each committed at once.
struct Driver {
    me: usize,
    epoch: Epoch,
    facts: Arc<Mutex<Facts>>,
    volume: Arc<Volume>,
    changed: Arc<Notify>,
}

impl Driver {
    async fn run(self, mut events: watch::Receiver<Vec<VolumeEvent>>, mut handled: usize) {
        loop {
            let event = match events.wait_for(|events| events.len() > handled).await {
                Ok(events) => events[handled].clone(),
                Err(_) => return,
            };
            handled += 1;
            self.on(event).await;
        }
    }

    /// Changes the facts if this server is still the owner, and returns the new generation.
    fn commit(&self, change: impl FnOnce(&mut Facts)) -> Option<u64> {
        let mut facts = self.facts.lock().unwrap();
        if facts.epoch != self.epoch {
            return None;
        }
        change(&mut facts);
        let generation = facts.generation;
        drop(facts);
        self.changed.notify_waiters();
        Some(generation)
    }

    async fn put_out(&self, who: usize) -> bool {
        let generation = self.commit(|facts| {
            assert!(facts.good.len() > 1 || !facts.good.contains(&who), "never the last one");
            if facts.good.remove(&who) {
                facts.generation += 1;
            }
        });
        match generation {
            Some(generation) => self.volume.store_step(Generation(generation), &name(self.me)).await.is_ok(),
            None => false,
        }
    }

    #[allow(clippy::collapsible_match)] // an await in a match guard would hide its effect
    async fn on(&self, event: VolumeEvent) {
        let other = 1 - self.me;
        let peer = name(other);
        match event {
            VolumeEvent::PeerMet { welcome, differing } => {
                let good = self.facts.lock().unwrap().good.contains(&other);
                let nothing =
                    differing == 0 && welcome.differing == 0 && welcome.copy.disk == DiskState::Consistent;
                let compared = self.volume.copy().history.compare(&welcome.copy.history);
                assert!(matches!(compared, HistoryRelation::Same | HistoryRelation::Ahead), "{compared:?}");
                if good && nothing {
                    self.volume.set_peer(&peer, PeerMode::Required).await;
                } else if self.put_out(other).await {
                    self.volume.set_peer(&peer, PeerMode::Syncing).await;
                    self.volume.start_resync(&peer, false, false);
                }
            }
            VolumeEvent::PeerLost { .. } | VolumeEvent::PeerRefused { .. } => {
                if self.put_out(other).await {
                    self.volume.set_peer(&peer, PeerMode::Absent).await;
                }
            }
            VolumeEvent::Synced { .. } => {
                if self.volume.set_peer(&peer, PeerMode::Required).await {
                    self.commit(|facts| {
                        facts.good.insert(other);
                    });
                }
            }
            VolumeEvent::DiskFailed { .. } => {
                let lost = self.facts.lock().unwrap().good.len() == 1;
                if !lost && self.put_out(self.me).await {
                    self.volume.set_peer(&peer, PeerMode::Required).await;
                    if self.volume.go_diskless(&peer).await.is_err() {
                        self.volume.fail_io();
                    }
                } else {
                    self.volume.fail_io();
                }
            }
            _ => {}
        }
    }
}

/// Polls until the condition holds.
pub async fn until(mut is: impl FnMut() -> bool) {
    while !is() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

type Answered = oneshot::Receiver<Result<(), BlockError>>;

async fn begin(handle: &VolumeHandle, offset: u64, data: Vec<u8>, durable: bool) -> Answered {
    let (answer, answered) = oneshot::channel();
    let request = Request::Write { offset, data: data.into(), durable, answer };
    handle.requests.send(request).await.unwrap();
    answered
}

pub async fn begin_write(handle: &VolumeHandle, offset: u64, data: Vec<u8>) -> Answered {
    begin(handle, offset, data, false).await
}

/// Begins a FUA write.
pub async fn begin_durable(handle: &VolumeHandle, offset: u64, data: Vec<u8>) -> Answered {
    begin(handle, offset, data, true).await
}

pub async fn write(handle: &VolumeHandle, offset: u64, data: Vec<u8>) -> Result<(), BlockError> {
    begin_write(handle, offset, data).await.await.unwrap_or(Err(BlockError::Closing))
}

pub async fn begin_flush(handle: &VolumeHandle) -> Answered {
    let (answer, answered) = oneshot::channel();
    handle.requests.send(Request::Flush { answer }).await.unwrap();
    answered
}

pub async fn flush(handle: &VolumeHandle) -> Result<(), BlockError> {
    begin_flush(handle).await.await.unwrap_or(Err(BlockError::Closing))
}

pub async fn trim(handle: &VolumeHandle, offset: u64, length: u64) -> Result<(), BlockError> {
    let (answer, answered) = oneshot::channel();
    handle.requests.send(Request::Trim { offset, length, durable: false, answer }).await.unwrap();
    answered.await.unwrap_or(Err(BlockError::Closing))
}

pub async fn read(handle: &VolumeHandle, offset: u64, length: u32) -> Result<Bytes, BlockError> {
    let (answer, answered) = oneshot::channel();
    handle.requests.send(Request::Read { offset, length, answer }).await.unwrap();
    answered.await.unwrap_or(Err(BlockError::Closing))
}

pub fn block(value: u8) -> Vec<u8> {
    vec![value; EXTENT as usize]
}

/// The test's current step, for the timeout message.
pub static DOING: Mutex<String> = Mutex::new(String::new());

pub fn doing(what: &str) {
    DOING.lock().unwrap().push_str(&format!("; {what}"));
}

pub fn run<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        match tokio::time::timeout(Duration::from_secs(60), test).await {
            Ok(result) => result,
            Err(_) => panic!("it does not come to an end: {}", DOING.lock().unwrap()),
        }
    })
}
