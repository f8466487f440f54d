//! Resync and verification of fake replicas.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tasuki_actors::ports::volumes::{VerifyReport, VolumeEvent};
use tasuki_core::{ids::ServerName, mirror::DiskState};

use super::{BLOCKS, Disks, Inner, ReplicaKey};

/// The time to copy one block.
const EACH: Duration = Duration::from_millis(1);

/// Copies the union of both sides' dirty blocks (R30), then reports completion.
pub(super) async fn run(disks: Arc<Disks>, which: ReplicaKey, life: u64, peer: ServerName, full: bool) {
    let there = (peer.clone(), which.1.clone());
    let to_copy: BTreeSet<usize> = {
        let mut inner = disks.inner();
        let all = || (0..BLOCKS).collect();
        let own = inner.copies.get(&which).map(|copy| copy.differing(&peer)).unwrap_or_default();
        let Some(copy) = inner.copies.get_mut(&there) else { return };
        copy.disk = DiskState::Inconsistent;
        let to_copy = if full { all() } else { own.union(&copy.differing(&which.0)).copied().collect() };
        inner.mark_for_others(&there, std::slice::from_ref(&which.0), &to_copy);
        to_copy
    };
    for block in to_copy {
        loop {
            tokio::time::sleep(EACH).await;
            let mut inner = disks.inner();
            let Some(live) = inner.open.get(&which).filter(|live| live.life == life) else { return };
            if live.resyncs.get(&peer).is_some_and(|(_, rests)| *rests) {
                continue;
            }
            if !disks.is_connected(&inner, &which, &peer) {
                return;
            }
            let Some(value) = inner.copies.get(&which).map(|copy| copy.blocks[block]) else { return };
            if let Some(copy) = inner.copies.get_mut(&there) {
                copy.blocks[block] = value;
            }
            inner.resynced += 1;
            break;
        }
    }
    let mut inner = disks.inner();
    if !disks.is_connected(&inner, &which, &peer) {
        return;
    }
    let Some(source) = inner.copies.get_mut(&which) else { return };
    source.dirty.remove(&peer);
    let (history, counter) = (source.history.clone(), source.counter);
    if let Some(copy) = inner.copies.get_mut(&there) {
        (copy.disk, copy.history, copy.crashed) = (DiskState::Consistent, history, false);
        copy.dirty.remove(&which.0);
        copy.log.clear();
        copy.counter = counter;
    }
    if let Some(live) = inner.open.get_mut(&which).filter(|live| live.life == life) {
        let _gone = live.events.send(VolumeEvent::Synced { peer: peer.clone() });
        // This task removes its own handle, so it must be forgotten rather than aborted.
        if let Some((task, _)) = live.resyncs.remove(&peer) {
            drop(inner);
            drop(task);
        }
    }
}

/// Compares all blocks at once, and repairs them from `source`.
pub(super) fn verify(inner: &mut Inner, which: &ReplicaKey, peer: &ServerName, source: Option<&ServerName>) {
    let there = (peer.clone(), which.1.clone());
    let (Some(own), Some(theirs)) = (inner.copies.get(which), inner.copies.get(&there)) else { return };
    let differ: Vec<usize> =
        (0..BLOCKS).filter(|block| own.blocks[*block] != theirs.blocks[*block]).collect();
    let repair = source.map(|source| if source == peer { (theirs, which) } else { (own, &there) });
    if let Some((blocks, target)) = repair.map(|(source, target)| (source.blocks.clone(), target))
        && let Some(target) = inner.copies.get_mut(target)
    {
        target.blocks = blocks;
    }
    let report = VerifyReport {
        peer: Some(peer.clone()),
        compared: BLOCKS as u64 * 4096,
        different: differ.iter().map(|block| (*block as u64 * 4096, 4096)).collect(),
        repaired: source.is_some(),
        saved: None,
        problem: None,
    };
    if let Some(live) = inner.open.get(which) {
        let _gone = live.events.send(VolumeEvent::Verified(report));
    }
}
