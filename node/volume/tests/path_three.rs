//! Three replicas: one or two are lost, and the service continues on the rest. The tests make the decisions
//! that the mirror's state machine makes in a node.

mod min_replicas;
mod secondary_maps;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use tasuki_core::{
    ids::{Epoch, Generation, Lineage, ServerName, VolumeName},
    mirror::{Role, geometry::Geometry, state::PeerMode},
};
use tasuki_storage::volume::{Management, MemoryArea, Owner, Superblock};
use tasuki_volume::{
    block::{BlockError, VolumeHandle},
    path::{Dialer, Duplex, Options, StreamAcceptor, StreamEnded, Volume, VolumeEvent},
};
use tokio::sync::watch;

use crate::path_common::{Cable, EXTENT, SIZE, Wire, begin_write, block, flush, read, run, write};

/// A link to each server, and the directory for saved blocks.
#[derive(Clone)]
struct Cables(BTreeMap<ServerName, Arc<Cable>>, Arc<tempfile::TempDir>);

#[async_trait]
impl Dialer for Cables {
    async fn dial(
        &self,
        volume: &VolumeName,
        peer: &ServerName,
        at: &[SocketAddr],
    ) -> Result<Duplex, StreamEnded> {
        Wire(self.0[peer].clone()).dial(volume, peer, at).await
    }
}

struct Server {
    name: ServerName,
    volume: Arc<Volume>,
    data: MemoryArea,
    metadata: MemoryArea,
    events: watch::Receiver<Vec<VolumeEvent>>,
    _reception: Arc<StreamAcceptor>,
}

struct Three {
    servers: Vec<Server>,
    cables: Cables,
}

impl Three {
    /// With metadata that is bound to its data area (R50), as a node's is.
    async fn new() -> Self {
        Self::with_superblocks(|superblock| superblock.bind().samples.clear()).await
    }

    async fn with_superblocks(prepare: fn(&mut Superblock)) -> Self {
        let names = ["kiki", "lala", "mimi"].map(ServerName::from);
        let cables = Cables(
            names.iter().map(|name| (name.clone(), Cable::new())).collect(),
            Arc::new(tempfile::tempdir().unwrap()),
        );
        let new_server = |name| {
            let metadata = MemoryArea::new(10 << 20);
            let management =
                Management::create(Arc::new(metadata.clone()), &owner(name), Geometry::of(SIZE)).unwrap();
            management.store(prepare).unwrap();
            server(name, MemoryArea::new(SIZE), metadata, &cables)
        };
        Self { servers: names.iter().map(new_server).collect(), cables }
    }

    fn cable(&self, number: usize) -> &Cable {
        &self.cables.0[&self.servers[number].name]
    }

    /// Opens the volume on a server with these peers, all in sync.
    async fn promote(&self, number: usize, epoch: u64, peers: &[usize]) -> VolumeHandle {
        let server = &self.servers[number];
        server.volume.store_epoch(Epoch(epoch)).await.unwrap();
        server.volume.store_step(Generation(epoch), &server.name).await.unwrap();
        for peer in peers {
            self.meet(number, *peer, epoch).await;
            assert!(server.volume.set_peer(&self.servers[*peer].name, PeerMode::Required).await);
        }
        server.volume.become_primary(Epoch(epoch)).await.unwrap();
        server.volume.door()
    }

    async fn meet(&self, number: usize, peer: usize, epoch: u64) {
        let (server, peer) = (&self.servers[number], &self.servers[peer].name);
        let seen = server.events.borrow().len();
        server.volume.connect(peer, &[], Epoch(epoch));
        self.wait_for_event(
            number,
            seen,
            |event| matches!(event, VolumeEvent::PeerMet { welcome, .. } if welcome.server == *peer),
        )
        .await;
    }

    fn seen(&self, number: usize) -> usize {
        self.servers[number].events.borrow().len()
    }

    /// Waits for a matching event from a server's data path, after the first `seen` events.
    async fn wait_for_event(&self, number: usize, seen: usize, what: impl Fn(&VolumeEvent) -> bool) {
        let mut events = self.servers[number].events.clone();
        events.wait_for(|events| events[seen..].iter().any(&what)).await.unwrap();
    }

    fn equal(&self, one: usize, other: usize) -> bool {
        self.servers[one].data.differs(&self.servers[other].data).is_none()
    }

    fn name(&self, number: usize) -> &ServerName {
        &self.servers[number].name
    }
}

fn owner(name: &ServerName) -> Owner {
    Owner { lineage: Lineage::from("line"), volume: VolumeName::from("data"), server: name.clone() }
}

/// Opens a replica. Its activity log has room for half of the volume's regions.
fn server(name: &ServerName, data: MemoryArea, metadata: MemoryArea, cables: &Cables) -> Server {
    let management = Management::open(Arc::new(metadata.clone()), &owner(name)).unwrap();
    let peers: BTreeSet<ServerName> = cables.0.keys().filter(|it| *it != name).cloned().collect();
    let options = Options {
        redial: Duration::from_millis(5),
        peer_timeout: Duration::from_secs(60),
        saved: cables.1.path().to_owned(),
        slots: 2,
        ..Options::default()
    };
    let (volume, mut events) =
        Volume::open(Arc::new(data.clone()), management, &peers, options, Arc::new(cables.clone())).unwrap();
    let reception = Arc::new(StreamAcceptor::default());
    reception.add(VolumeName::from("data"), &volume);
    cables.0[name].receptions.lock().unwrap().insert(name.clone(), reception.clone());
    let (hear, event_log) = watch::channel(Vec::new());
    tokio::spawn(async move {
        while let Some(event) = events.recv().await {
            hear.send_modify(|event_log| event_log.push(event));
        }
    });
    Server { name: name.clone(), volume, data, metadata, events: event_log, _reception: reception }
}

fn is_lost(event: &VolumeEvent, server: &ServerName) -> bool {
    matches!(event, VolumeEvent::PeerLost { peer, .. } if peer == server)
}

#[test]
fn one_of_two_peers_is_lost_and_only_what_it_missed_is_copied_to_it() {
    run(async {
        let three = Three::new().await;
        let handle = three.promote(0, 1, &[1, 2]).await;
        write(&handle, 0, block(1)).await.unwrap();
        flush(&handle).await.unwrap();
        let (volume, seen) = (&three.servers[0].volume, three.seen(0));
        three.cable(2).cut();
        three.wait_for_event(0, seen, |event| is_lost(event, three.name(2))).await;
        let mut waits = begin_write(&handle, EXTENT, block(2)).await;
        volume.answers().await.unwrap();
        assert!(volume.view().frozen && waits.try_recv().is_err(), "it is not put out yet");
        volume.set_peer(three.name(2), PeerMode::Absent).await;
        waits.await.unwrap().unwrap();
        flush(&handle).await.unwrap();
        assert!(three.equal(0, 1) && !three.equal(0, 2));
        assert_eq!(volume.lacks(three.name(2)), [(EXTENT, EXTENT)]);
        assert!(volume.lacks(three.name(1)).is_empty());
        let seen = three.seen(0);
        three.cable(2).restore();
        three.wait_for_event(0, seen, |event| matches!(event, VolumeEvent::PeerMet { .. })).await;
        volume.set_peer(three.name(2), PeerMode::Syncing).await;
        volume.start_resync(three.name(2), false, false);
        three.wait_for_event(0, seen, |event| matches!(event, VolumeEvent::Synced { .. })).await;
        assert!(volume.set_peer(three.name(2), PeerMode::Required).await);
        assert!(three.equal(0, 1) && three.equal(0, 2));
    });
}

#[test]
fn r27_without_its_own_disk_a_primary_goes_on_through_one_peer_and_then_the_other() {
    run(async {
        let three = Three::new().await;
        let handle = three.promote(0, 1, &[1, 2]).await;
        write(&handle, 0, block(1)).await.unwrap();
        flush(&handle).await.unwrap();
        let (volume, seen) = (&three.servers[0].volume, three.seen(0));
        three.servers[0].data.watch(|_| Err(io::Error::other("the disk is broken")));
        let waits = begin_write(&handle, 2 * EXTENT, block(2)).await;
        three.wait_for_event(0, seen, |event| matches!(event, VolumeEvent::DiskFailed { .. })).await;
        volume.go_diskless(three.name(1)).await.unwrap();
        waits.await.unwrap().unwrap();
        assert!(read(&handle, 2 * EXTENT, 4096).await.unwrap() == block(2));
        flush(&handle).await.unwrap();
        assert!(three.equal(1, 2), "both peers have it");
        assert!(!three.servers[1].volume.lacks(three.name(0)).is_empty(), "and one knows who lacks it");
        // That peer is lost too, with reads and writes waiting.
        let seen = three.seen(0);
        three.cable(1).cut();
        three.wait_for_event(0, seen, |event| is_lost(event, three.name(1))).await;
        volume.set_peer(three.name(1), PeerMode::Absent).await;
        let waits = begin_write(&handle, 3 * EXTENT, block(3)).await;
        let reads = tokio::spawn({
            let handle = handle.clone();
            async move { read(&handle, 2 * EXTENT, 4096).await }
        });
        volume.answers().await.unwrap();
        assert!(volume.view().frozen);
        volume.go_diskless(three.name(2)).await.unwrap();
        waits.await.unwrap().unwrap();
        assert!(reads.await.unwrap().unwrap() == block(2));
        assert!(read(&handle, 3 * EXTENT, 4096).await.unwrap() == block(3));
        flush(&handle).await.unwrap();
        let lacked = three.servers[2].volume.lacks(three.name(0));
        assert!(lacked.iter().any(|(at, length)| (*at..at + length).contains(&(3 * EXTENT))), "{lacked:?}");
        assert_eq!(volume.lacks(three.name(1)), [(3 * EXTENT, EXTENT)]);
    });
}

#[test]
fn r31_a_primary_that_one_of_two_peers_has_left_for_another_acknowledges_nothing() {
    run(async {
        let three = Three::new().await;
        let handle = three.promote(0, 1, &[1, 2]).await;
        write(&handle, 0, block(1)).await.unwrap();
        three.servers[0].volume.quiet().await.unwrap();
        // One peer learns the new epoch before this server hears of the new primary.
        let seen = three.seen(0);
        three.servers[2].volume.store_epoch(Epoch(2)).await.unwrap();
        three.wait_for_event(0, seen, |event| is_lost(event, three.name(2))).await;
        let mut waits = begin_write(&handle, EXTENT, block(2)).await;
        three.servers[0].volume.answers().await.unwrap();
        assert!(waits.try_recv().is_err());
        let other = three.promote(1, 2, &[2]).await;
        three.meet(1, 0, 2).await;
        assert_eq!(waits.await.unwrap(), Err(BlockError::Io));
        assert_eq!(write(&handle, EXTENT, block(3)).await, Err(BlockError::Io));
        assert!(read(&other, 0, 4096).await.unwrap() == block(1));
        assert!(read(&other, EXTENT, 4096).await.unwrap() != block(3));
    });
}

/// Kiki has been primary with lala. Mimi replaces lala while kiki is a secondary, and kiki becomes primary again.
async fn serves_after_a_replica_move(three: &Three) {
    let kiki = &three.servers[0].volume;
    kiki.set_topology(&BTreeSet::from([three.name(2).clone()]), &Arc::default());
    kiki.store_epoch(Epoch(3)).await.unwrap();
    kiki.set_peer(three.name(2), PeerMode::Absent).await;
    kiki.become_primary(Epoch(3)).await.unwrap();
    assert!(!kiki.view().frozen, "it waits for the removed peer");
    let handle = kiki.door();
    write(&handle, EXTENT, block(2)).await.unwrap();
    flush(&handle).await.unwrap();
}

#[test]
fn r52_a_demoted_primary_does_not_wait_for_a_peer_that_was_removed_since() {
    run(async {
        let three = Three::new().await;
        drop(three.promote(0, 1, &[1]).await);
        three.servers[0].volume.become_secondary().await.unwrap();
        serves_after_a_replica_move(&three).await;
    });
}

#[test]
fn r52_an_overthrown_primary_does_not_wait_for_a_peer_that_was_removed_since() {
    run(async {
        let three = Three::new().await;
        drop(three.promote(0, 1, &[1]).await);
        three.servers[1].volume.store_epoch(Epoch(2)).await.unwrap();
        three.meet(1, 0, 2).await;
        assert_eq!(three.servers[0].volume.view().role, Role::Secondary);
        three.servers[1].volume.become_secondary().await.unwrap();
        // Its state machine learns of the takeover later.
        three.servers[0].volume.become_secondary().await.unwrap();
        serves_after_a_replica_move(&three).await;
    });
}

/// The configuration that a node has just read may be out of date, so only the state machine releases a peer. A node
/// that dies before it has done so leaves that to the next one, which learns of the peer from the view (R46).
#[test]
fn r52_a_primary_waits_for_a_removed_peer_and_shows_it_until_it_is_released() {
    run(async {
        let three = Three::new().await;
        let handle = three.promote(0, 1, &[1, 2]).await;
        let (kiki, seen) = (&three.servers[0].volume, three.seen(0));
        let shown = || kiki.view().peers.into_iter().map(|peer| peer.server).collect::<Vec<_>>();
        kiki.set_topology(&BTreeSet::from([three.name(2).clone()]), &Arc::default());
        three.cable(1).cut();
        three.wait_for_event(0, seen, |event| is_lost(event, three.name(1))).await;
        let mut waits = begin_write(&handle, 0, block(1)).await;
        kiki.answers().await.unwrap();
        assert!(kiki.view().frozen && waits.try_recv().is_err());
        assert_eq!(shown(), [three.name(1).clone(), three.name(2).clone()]);

        kiki.set_peer(three.name(1), PeerMode::Absent).await;
        waits.await.unwrap().unwrap();
        assert_eq!(shown(), [three.name(2).clone()]);
    });
}
