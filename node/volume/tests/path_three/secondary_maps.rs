//! The dirty maps that secondaries keep for each other (R62), and the verification of three replicas.

use std::sync::Mutex;

use tasuki_storage::volume::{Area as _, memory::Operation};
use tasuki_volume::path::VerifyReport;

use super::*;
use crate::{
    path_bad_blocks::decay,
    path_common::{begin_durable, until},
};

/// The walks write these many extents, which lie in all regions of the volume.
const PLACES: u64 = 16;

fn offset_of(place: u64) -> u64 {
    place * (SIZE / PLACES)
}

impl Three {
    fn lacks(&self, server: usize, peer: usize) -> Vec<(u64, u64)> {
        self.servers[server].volume.lacks(self.name(peer))
    }

    /// A power loss, after which the replica is opened again. Of its unflushed writes, it keeps those that `survives`.
    fn reboot(&mut self, number: usize, mut survives: impl FnMut() -> bool) {
        let Server { name, volume, data, metadata, .. } = &self.servers[number];
        let areas = [data, metadata];
        areas.iter().for_each(|area| area.watch(|_| Err(io::Error::other("the power is off"))));
        volume.fail_io();
        self.cables.0.keys().for_each(|peer| volume.disconnect(peer));
        self.cable(number).cut();
        let [data, metadata] = areas.map(|area| {
            area.power_loss(|_| survives());
            area.snapshot()
        });
        self.servers[number] = server(name, data, metadata, &self.cables);
        self.cable(number).restore();
    }

    /// The primary continues without a peer.
    pub(super) async fn drop_peer(&self, primary: usize, peer: usize) {
        let volume = &self.servers[primary].volume;
        volume.set_peer(self.name(peer), PeerMode::Absent).await;
        volume.disconnect(self.name(peer));
    }

    /// Connects a peer, and copies only what the two dirty maps name.
    pub(super) async fn resync(&self, primary: usize, peer: usize, epoch: u64) {
        let (volume, seen) = (&self.servers[primary].volume, self.seen(primary));
        self.meet(primary, peer, epoch).await;
        volume.set_peer(self.name(peer), PeerMode::Syncing).await;
        volume.start_resync(self.name(peer), false, false);
        self.wait_for_event(primary, seen, |event| matches!(event, VolumeEvent::Synced { .. })).await;
        assert!(volume.set_peer(self.name(peer), PeerMode::Required).await);
    }

    /// The rule itself: the maps of any two replicas together name every extent in which they differ.
    fn find_unmarked_difference(&self) -> Option<String> {
        let content = |server: usize, offset: u64| {
            let mut bytes = block(0);
            self.servers[server].data.read_at(&mut bytes, offset).unwrap();
            bytes
        };
        [(0, 1), (0, 2), (1, 2)].into_iter().find_map(|(one, other)| {
            let marked = [self.lacks(one, other), self.lacks(other, one)].concat();
            let is_marked =
                |offset: &u64| marked.iter().any(|(at, length)| (*at..at + length).contains(offset));
            let mut unmarked = (0..PLACES).map(offset_of).filter(|offset| !is_marked(offset));
            let offset = unmarked.find(|offset| content(one, *offset) != content(other, *offset))?;
            Some(format!("{} and {} differ at {offset}", self.name(one), self.name(other)))
        })
    }

    async fn verify(&self, source: Option<usize>) -> VerifyReport {
        let (primary, seen) = (&self.servers[0], self.seen(0));
        match source {
            Some(source) => primary.volume.repair(self.name(1), self.name(source)),
            None => primary.volume.verify(self.name(1), false),
        }
        let report_in = |event: &VolumeEvent| match event {
            VolumeEvent::Verified(report) if report.compared > 0 || report.problem.is_some() => {
                Some(report.clone())
            }
            _ => None,
        };
        self.wait_for_event(0, seen, |event| report_in(event).is_some()).await;
        primary.events.borrow()[seen..].iter().find_map(report_in).unwrap()
    }
}

#[test]
fn r62_after_a_crash_the_survivors_copy_only_the_writes_since_the_last_checkpoint() {
    run(async {
        let mut three = Three::new().await;
        let handle = three.promote(0, 1, &[1, 2]).await;
        write(&handle, 0, block(1)).await.unwrap();
        until(|| three.lacks(1, 2).is_empty() && three.lacks(2, 1).is_empty()).await;

        three.cable(2).hold(true);
        let _never_acknowledged = begin_write(&handle, EXTENT, block(2)).await;
        until(|| !three.equal(1, 2)).await;
        three.cable(2).cut();
        three.reboot(0, || false);
        three.cable(2).restore();
        three.cable(2).hold(false);
        assert_eq!((three.lacks(1, 2), three.lacks(2, 1)), (vec![(EXTENT, EXTENT)], vec![]));

        let _handle = three.promote(1, 2, &[]).await;
        three.resync(1, 2, 2).await;
        assert!(three.equal(1, 2));
    });
}

#[test]
fn r62_a_switchover_and_a_clean_restart_leave_nothing_to_copy() {
    run(async {
        let mut three = Three::new().await;
        let handle = three.promote(0, 1, &[1, 2]).await;
        write(&handle, 0, block(1)).await.unwrap();
        three.servers[0].volume.quiet().await.unwrap();
        three.servers[0].volume.become_secondary().await.unwrap();
        three.servers[2].volume.close().await;
        three.reboot(2, || false);
        for (server, peer) in [(1, 0), (1, 2), (2, 0), (2, 1)] {
            assert_eq!(three.lacks(server, peer), [], "{server} for {peer}");
        }
    });
}

#[test]
fn r62_the_maps_of_an_older_version_are_not_trusted() {
    run(async {
        let mut three = Three::new().await;
        let management =
            Management::open(Arc::new(three.servers[1].metadata.clone()), &owner(three.name(1))).unwrap();
        management.store(|superblock| superblock.bind().has_secondary_maps = false).unwrap();
        three.reboot(1, || false);
        assert_eq!(three.lacks(1, 2), [(0, SIZE)]);
        three.reboot(1, || false);
        assert_eq!(three.lacks(1, 2), [(0, SIZE)], "the marks are stored");
    });
}

#[test]
fn r50_secondaries_raise_their_write_counters_for_each_other() {
    run(async {
        let three = Three::new().await;
        let _handle = three.promote(0, 1, &[1, 2]).await;
        let counter = |server: usize, peer: usize| {
            let metadata = Arc::new(three.servers[server].metadata.snapshot());
            let superblock = Management::open(metadata, &owner(three.name(server))).unwrap().superblock();
            superblock.binding().unwrap().counters.get(three.name(peer)).copied()
        };
        while (counter(1, 2), counter(2, 1)) != (Some(3), Some(3)) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
}

/// Writes, lost peers, power losses and changes of the primary, in a random order. No resync is ever a full one.
async fn walk(seed: u64) {
    let (mut three, mut state) = (Three::new().await, seed);
    let mut below = |end: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % end
    };
    let (mut primary, mut epoch, mut in_sync) = (0, 1, BTreeSet::from([1, 2]));
    let mut handle = three.promote(primary, epoch, &[1, 2]).await;
    for step in 0..60 {
        let peer = (primary + 1 + below(2) as usize) % 3;
        let (offset, content) = (offset_of(below(PLACES)), block(below(3) as u8));
        match below(10) {
            0..=3 => write(&handle, offset, content).await.unwrap(),
            4 => three.servers[primary].volume.quiet().await.unwrap(),
            5 if in_sync.remove(&peer) => three.drop_peer(primary, peer).await,
            6 => {
                in_sync.remove(&peer);
                three.drop_peer(primary, peer).await;
                three.reboot(peer, || below(2) == 0);
            }
            7 if in_sync.contains(&peer) => {
                let _may_be_acknowledged = begin_write(&handle, offset, content).await;
                // Varies how far the write has come at the crash.
                tokio::time::sleep(Duration::from_millis(below(2))).await;
                three.reboot(primary, || below(2) == 0);
                (primary, epoch, in_sync) = (peer, epoch + 1, BTreeSet::new());
                // Ends the old streams, whose last frames may still be arriving.
                for server in &three.servers {
                    server.volume.store_epoch(Epoch(epoch)).await.unwrap();
                }
                handle = three.promote(primary, epoch, &[]).await;
            }
            _ if in_sync.insert(peer) => three.resync(primary, peer, epoch).await,
            _ => {}
        }
        assert_eq!(three.find_unmarked_difference(), None, "seed {seed}, step {step}");
        assert!(in_sync.iter().all(|peer| three.equal(primary, *peer)), "seed {seed}, step {step}");
    }
}

#[test]
fn r62_the_maps_of_any_two_replicas_name_all_their_differences() {
    let first = std::env::var("TASUKI_SEED").map_or(1, |seed| seed.parse().unwrap());
    (first..first + 4).for_each(|seed| run(walk(seed)));
}

#[test]
fn a_verification_names_the_outvoted_replica_and_a_repair_saves_only_its_blocks() {
    run(async {
        let three = Three::new().await;
        let _handle = three.promote(0, 1, &[1, 2]).await;
        let outvoted = || Vec::from_iter(three.servers[0].volume.report().outvoted);
        for (wrong, source) in [(2, 1), (0, 2), (1, 0)] {
            three.servers[wrong].data.write_at(&block(9), 5 * EXTENT).unwrap();
            assert_eq!(three.verify(None).await.different, [(5 * EXTENT, EXTENT)]);
            assert_eq!(outvoted(), [three.name(wrong).clone()]);

            let report = three.verify(Some(source)).await;
            let image = report.saved.unwrap();
            assert!(
                report.repaired
                    && image.to_string_lossy().contains(&format!("data-{}-repair", three.name(wrong)))
            );
            assert!(std::fs::read(image).unwrap().ends_with(&block(9)));
            assert!(three.equal(0, 1) && three.equal(0, 2) && outvoted().is_empty());
        }
    });
}

#[test]
fn an_outdated_replica_is_neither_compared_nor_the_source_of_a_repair() {
    run(async {
        let three = Three::new().await;
        let handle = three.promote(0, 1, &[1, 2]).await;
        three.servers[0].volume.set_peer(three.name(2), PeerMode::Absent).await;
        write(&handle, 5 * EXTENT, block(1)).await.unwrap();
        let report = three.verify(None).await;
        assert_eq!((report.different, report.problem), (vec![], None));
        let refused = three.verify(Some(2)).await.problem.unwrap();
        assert!(refused.starts_with("mimi is not in sync"), "{refused}");
        assert!(read(&handle, 5 * EXTENT, 4096).await.unwrap() == block(1));
    });
}

#[test]
fn r57_a_resync_takes_the_primarys_bad_block_from_the_other_secondary() {
    run(async {
        let three = Three::new().await;
        let handle = three.promote(0, 1, &[1, 2]).await;
        three.drop_peer(0, 2).await;
        write(&handle, 5 * EXTENT, block(1)).await.unwrap();
        decay(&three.servers[0].data, 5..6);
        three.resync(0, 2, 1).await;
        assert!(three.equal(1, 2) && three.servers[2].volume.report().bad_blocks.is_empty());
    });
}

#[test]
fn r57_a_diskless_primary_reads_a_bad_block_from_the_other_secondary() {
    run(async {
        let three = Three::new().await;
        let handle = three.promote(0, 1, &[1, 2]).await;
        write(&handle, 5 * EXTENT, block(1)).await.unwrap();
        three.servers[0].volume.go_diskless(three.name(1)).await.unwrap();
        decay(&three.servers[1].data, 5..6);
        assert!(read(&handle, 5 * EXTENT, 4096).await.unwrap() == block(1));
    });
}

/// Records the operations on an area.
fn record(area: &MemoryArea) -> Arc<Mutex<Vec<Operation>>> {
    let operations = Arc::new(Mutex::new(Vec::new()));
    let recorded = operations.clone();
    area.watch(move |operation| {
        recorded.lock().unwrap().push(operation);
        Ok(())
    });
    operations
}

#[test]
fn a_commit_reaches_both_secondaries_at_once_and_writes_no_metadata_in_a_warm_region() {
    run(async {
        // Without a binding, no timer writes samples or counters to the metadata.
        let three = Three::with_superblocks(|_| ()).await;
        let handle = three.promote(0, 1, &[1, 2]).await;
        write(&handle, 0, block(1)).await.unwrap();
        three.servers[0].volume.quiet().await.unwrap();
        let metadata = Vec::from_iter(three.servers.iter().map(|server| record(&server.metadata)));
        for (slow, fast) in [(1, 2), (2, 1)] {
            three.cable(slow).hold(true);
            let mut commit = begin_durable(&handle, EXTENT, block(slow as u8)).await;
            until(|| !three.equal(fast, slow) && three.servers[fast].data.unsynced() == 0).await;
            assert!(commit.try_recv().is_err(), "it does not wait for {}", three.name(slow));
            three.cable(slow).hold(false);
            commit.await.unwrap().unwrap();
        }
        assert!(metadata.iter().all(|operations| operations.lock().unwrap().is_empty()), "{metadata:?}");
    });
}

#[test]
fn a_replica_that_was_away_for_many_generations_follows_a_growth() {
    run(async {
        let three = Three::new().await;
        let _handle = three.promote(0, 1, &[1, 2]).await;
        let primary = &three.servers[0].volume;
        three.drop_peer(0, 2).await;
        for generation in 2..20 {
            primary.store_step(Generation(generation), three.name(0)).await.unwrap();
        }
        three.servers.iter().for_each(|server| server.data.resize(2 * SIZE));
        assert_eq!(primary.resize().await, Ok(2 * SIZE));
        three.meet(0, 2, 1).await;
        assert_eq!(three.servers[2].volume.copy().geometry.size, 2 * SIZE);
    });
}
