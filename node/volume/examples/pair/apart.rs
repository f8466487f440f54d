//! Runs one replica, whose peers are on other machines, over TCP. Commands come on standard input. Their
//! sender acts as the registry, and learns from the console which replica is up to date.
//!
//! ```text
//!  open EPOCH FROM SEED both          writes from number FROM, once the peers have connected
//!  open EPOCH FROM SEED alone UPTO    the peers are outdated; first checks that all writes up to UPTO are here
//!  stop                               ends the writes; all replicas are then in sync and flushed
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write as _},
    net::SocketAddr,
    path::Path,
    sync::Arc,
    thread,
    time::Duration,
};

use bytes::Bytes;
use tasuki_core::{
    ids::{Epoch, Generation, ServerName},
    mirror::{DiskState, state::PeerMode},
};
use tasuki_storage::volume::{Area, AreaError, FileArea, Management};
use tasuki_volume::{
    block::{Request, VolumeHandle},
    path::{
        Options, StreamAcceptor, Volume, VolumeEvent,
        stream::{TcpDialer, tcp},
    },
};
use tokio::{
    net::TcpListener,
    sync::{mpsc, oneshot, watch},
};

use crate::{
    check::Written,
    load::{BLOCK, geometry, mixed, numbers_of, owner},
    watched::Watched,
    write::{GENERATIONS, write},
};

/// The port on which replicas listen.
pub const PORT: u16 = 29051;
/// Writes that may have started after the last known one.
const AHEAD: u64 = 4096;

/// The other servers with a replica, and their addresses.
pub type Peers = BTreeMap<ServerName, SocketAddr>;

/// A replica's paths and its server.
pub struct ReplicaPaths<'a> {
    pub meta: &'a Path,
    pub data: &'a Path,
    pub server: &'a str,
}

fn print_line(what: &str) {
    println!("{what}");
    io::stdout().flush().unwrap();
}

pub fn options(timeout_secs: u64, rate: u64) -> Options {
    Options {
        peer_timeout: Duration::from_secs(timeout_secs),
        resync_floor: rate,
        resync_ceiling: rate,
        ..Options::default()
    }
}

/// Opens the replica, and accepts connections from primaries.
pub async fn begin(
    here: &ReplicaPaths<'_>,
    peers: &Peers,
    options: Options,
    port: u16,
) -> (Arc<Volume>, mpsc::UnboundedReceiver<VolumeEvent>) {
    let meta = Arc::new(Watched::new(Arc::new(FileArea::data(here.meta, None).unwrap())));
    let management = match Management::open(meta.clone(), &owner(here.server)) {
        Err(AreaError::Blank(_)) => Management::create(meta, &owner(here.server), geometry()),
        opened => opened,
    };
    let peers = peers.keys().cloned().collect();
    let data = Arc::new(FileArea::data(here.data, None).unwrap());
    let (volume, events) =
        Volume::open(data, management.unwrap(), &peers, options, Arc::new(TcpDialer)).unwrap();
    let reception = Arc::new(StreamAcceptor::default());
    reception.add("data".into(), &volume);
    let listener = TcpListener::bind(("0.0.0.0", port)).await.unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let reception = reception.clone();
            tokio::spawn(async move { reception.accept(tcp(stream).unwrap(), None).await });
        }
    });
    (volume, events)
}

pub fn run(here: &ReplicaPaths<'_>, peers: Peers, options: Options) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let (volume, events) = begin(here, &peers, options, PORT).await;
        let (tx, mut commands) = mpsc::unbounded_channel();
        thread::spawn(move || io::stdin().lines().map_while(Result::ok).try_for_each(|line| tx.send(line)));
        print_line("MARK up");
        // Without a command, it stays a secondary.
        let Some(command) = commands.recv().await else { return std::future::pending().await };
        let args: Vec<&str> = command.split(' ').collect();
        let number = |arg: &str| arg.trim().parse::<u64>().unwrap();
        let ["open", epoch, from, seed, with @ ..] = args.as_slice() else { panic!("{command:?}") };
        let (epoch, from, seed) = (number(epoch), number(from), number(seed));
        let upto = match with {
            ["alone", upto] => Some(number(upto)),
            _ => None,
        };
        let driver = Driver::new(here.server, peers, epoch, &volume);
        let handle = volume.door();
        let good = driver.good.subscribe();
        driver.open(events, if upto.is_some() { Peer::Out } else { Peer::Blank }).await;
        if let Some(upto) = upto {
            match verify_blocks(&handle, seed, upto).await {
                Ok(blocks) => print_line(&format!("MARK found {blocks} blocks")),
                Err(why) => print_line(&format!("MARK missing {why}")),
            }
        }
        let (stop, stopped) = watch::channel(false);
        tokio::spawn(async move {
            while let Some(command) = commands.recv().await {
                if command.trim() == "stop" {
                    let _nobody_writes = stop.send(true);
                }
            }
        });
        load((&volume, &handle), seed, from, stopped, good).await;
        // The test cuts the power from outside.
        std::future::pending::<()>().await;
    });
}

/// The peers' state when a volume is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Peer {
    /// Never written, like this replica.
    Blank,
    /// Up to date, but the previous process was killed, so the regions in the activity log may differ.
    Good,
    /// Outdated.
    Out,
}

/// Makes a primary's decisions, in place of the cluster.
pub struct Driver {
    me: ServerName,
    peers: Peers,
    epoch: Epoch,
    generation: u64,
    volume: Arc<Volume>,
    up_to_date: BTreeSet<ServerName>,
    /// All peers are up to date.
    pub good: watch::Sender<bool>,
    /// The peers that were too slow. They are connected again when their streams have ended.
    slow: BTreeSet<ServerName>,
}

impl Driver {
    pub fn new(me: &str, peers: Peers, epoch: u64, volume: &Arc<Volume>) -> Self {
        Self {
            me: me.into(),
            peers,
            epoch: Epoch(epoch),
            generation: epoch * GENERATIONS,
            volume: volume.clone(),
            up_to_date: BTreeSet::new(),
            good: watch::channel(false).0,
            slow: BTreeSet::new(),
        }
    }

    /// Opens the volume, then handles its events in a background task.
    pub async fn open(mut self, mut events: mpsc::UnboundedReceiver<VolumeEvent>, state: Peer) {
        self.volume.store_epoch(self.epoch).await.unwrap();
        self.volume.store_step(Generation(self.generation), &self.me).await.unwrap();
        if state != Peer::Out {
            self.peers.keys().for_each(|peer| self.connect(peer));
            for _ in 0..self.peers.len() {
                self.meet_next_peer(&mut events, state).await;
            }
        }
        self.volume.become_primary(self.epoch).await.unwrap();
        print_line("MARK open");
        if state == Peer::Out {
            self.peers.keys().for_each(|peer| self.connect(peer));
        }
        tokio::spawn(async move {
            while let Some(event) = events.recv().await {
                self.on(event).await;
            }
        });
    }

    async fn meet_next_peer(&mut self, events: &mut mpsc::UnboundedReceiver<VolumeEvent>, state: Peer) {
        loop {
            match events.recv().await.unwrap() {
                // It is outdated until the resync is complete.
                met @ VolumeEvent::PeerMet { .. } if state == Peer::Good => return self.on(met).await,
                VolumeEvent::PeerMet { welcome, differing } => {
                    assert_eq!((differing, welcome.differing), (0, 0), "both are blank");
                    return assert!(self.require(welcome.server).await);
                }
                // The connection is retried.
                VolumeEvent::PeerLost { .. } => {}
                other => print_line(&format!("{other:?}")),
            }
        }
    }

    fn connect(&self, peer: &ServerName) {
        self.volume.connect(peer, &[self.peers[peer]], self.epoch);
    }

    /// Returns whether the peer is in sync.
    async fn require(&mut self, peer: ServerName) -> bool {
        let is_in_sync = self.volume.set_peer(&peer, PeerMode::Required).await;
        self.up_to_date.extend(is_in_sync.then_some(peer));
        self.good.send_replace(self.up_to_date.len() == self.peers.len());
        is_in_sync
    }

    async fn on(&mut self, event: VolumeEvent) {
        match event {
            VolumeEvent::PeerMet { welcome, .. } => {
                print_line("MARK resync");
                self.volume.set_peer(&welcome.server, PeerMode::Syncing).await;
                self.volume.start_resync(&welcome.server, false, false);
            }
            VolumeEvent::PeerSlow { peer } => {
                self.volume.disconnect(&peer);
                self.slow.insert(peer);
            }
            VolumeEvent::PeerLost { peer, why } => {
                if self.up_to_date.remove(&peer) {
                    self.good.send_replace(false);
                    print_line(&format!("MARK out: {why}"));
                    self.generation += 1;
                    self.volume.store_step(Generation(self.generation), &self.me).await.unwrap();
                }
                self.volume.set_peer(&peer, PeerMode::Absent).await;
                if self.slow.remove(&peer) {
                    self.connect(&peer);
                }
            }
            VolumeEvent::Synced { peer } => {
                if self.require(peer).await {
                    print_line("MARK back");
                }
            }
            VolumeEvent::DiskFailed { .. } | VolumeEvent::Ended { .. } => panic!("{event:?}"),
            _ => {}
        }
    }
}

async fn load(
    (volume, handle): (&Volume, &VolumeHandle),
    seed: u64,
    from: u64,
    mut stopped: watch::Receiver<bool>,
    mut good: watch::Receiver<bool>,
) {
    let (mut next, mut rounds) = (from, 0_u64);
    while !*stopped.borrow_and_update() {
        let end = next + 1 + mixed(seed ^ next << 32) % 8;
        let mut answers = Vec::new();
        for number in next..end {
            answers.push(write(handle, seed, number).await);
        }
        for answer in answers {
            answer.await.unwrap().unwrap();
        }
        next = end;
        rounds += 1;
        print_line(&format!("MARK answered {}", next - 1));
        if rounds.is_multiple_of(4) {
            flush(handle).await;
            print_line(&format!("MARK flushed {}", next - 1));
            // The target was marked inconsistent before anything was copied.
            let progress = volume.view().peers.iter().find_map(|peer| peer.progress);
            if let Some(it) = progress.filter(|it| it.done > 0 && it.done < it.total) {
                print_line(&format!("MARK amid {} of {}", it.done, it.total));
            }
        }
    }
    good.wait_for(|good| *good).await.unwrap();
    flush(handle).await;
    print_line(&format!("MARK stopped {}", next - 1));
}

async fn flush(handle: &VolumeHandle) {
    let (answer, done) = oneshot::channel();
    handle.requests.send(Request::Flush { answer }).await.unwrap();
    done.await.unwrap().unwrap();
}

/// Reads and checks every block that may have been written. Returns their number.
async fn verify_blocks(handle: &VolumeHandle, seed: u64, upto: u64) -> Result<usize, String> {
    let written = Written::upto(seed, upto + AHEAD);
    for (block, numbers) in &written.blocks {
        let (answer, read) = oneshot::channel();
        let request = Request::Read { offset: block * BLOCK, length: BLOCK as u32, answer };
        handle.requests.send(request).await.unwrap();
        let bytes: Bytes = read.await.unwrap().unwrap();
        check_block(&bytes, *block, numbers, upto)?;
    }
    Ok(written.blocks.len())
}

/// Checks that a block has the last write up to `upto`, or a later one.
fn check_block(bytes: &[u8], block: u64, numbers: &[u64], upto: u64) -> Result<(), String> {
    let required = numbers.iter().copied().filter(|number| *number <= upto).max().unwrap_or(0);
    for number in numbers_of(bytes, block) {
        match number {
            Some(0) if required == 0 => {}
            Some(number) if number >= required && numbers.contains(&number) => {}
            other => return Err(format!("block {block} has write {other:?}, and {required} was promised")),
        }
    }
    Ok(())
}

/// Checks that both replicas of a stopped pair are consistent and equal, and have every write in `spans`
/// (first and last).
pub fn compare(seed: u64, copies: [&ReplicaPaths<'_>; 2], spans: &[(u64, u64)]) -> Result<String, String> {
    let mut written = Written::default();
    for (first, last) in spans {
        written.add(seed, *first, *last + AHEAD);
    }
    let promised = |numbers: &[u64]| {
        let was = |number: &u64| spans.iter().any(|(first, last)| (first..=last).contains(&number));
        numbers.iter().copied().filter(was).max().unwrap_or(0)
    };
    for copy in copies {
        let state = state(copy.meta, copy.server);
        if state != DiskState::Consistent {
            return Err(format!("the copy of {} is {state:?}", copy.server));
        }
    }
    let areas = copies.map(|copy| FileArea::data(copy.data, None).unwrap());
    for (block, numbers) in &written.blocks {
        let read = |area: &FileArea| {
            let mut bytes = vec![0; BLOCK as usize];
            area.read_at(&mut bytes, block * BLOCK).unwrap();
            bytes
        };
        let [one, other] = [read(&areas[0]), read(&areas[1])];
        if one != other {
            return Err(format!("the copies differ in block {block}"));
        }
        check_block(&one, *block, numbers, promised(numbers))?;
    }
    Ok(format!("{} blocks are as they should be on both", written.blocks.len()))
}

/// A replica's state according to its superblock.
pub fn state(meta: &Path, server: &str) -> DiskState {
    let area = Arc::new(FileArea::data(meta, None).unwrap());
    Management::open(area, &owner(server)).unwrap().superblock().disk
}
