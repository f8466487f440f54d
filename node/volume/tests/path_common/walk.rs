//! The steps of a random walk over the real data path, and the client's model of the blocks that it wrote.
#![allow(dead_code, clippy::unwrap_used)]

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tasuki_core::config::Acknowledge;
use tasuki_volume::block::{BlockError, VolumeHandle};
use tokio::sync::oneshot;

use crate::path_common::{self, EXTENT, Pair, begin_durable, begin_write, block, flush, read, run, write};

#[derive(Clone, Copy, Debug)]
pub enum Step {
    Write(usize),
    /// A write that is not awaited.
    Begin(usize),
    /// A FUA write.
    Durable(usize),
    Flush,
    /// Enough write and flush pairs that the next flush is predicted, then one more write.
    Row(usize),
    Cut,
    RestoreLink,
    /// The primary's node is killed. The other server opens the volume if its replica is up to date;
    /// otherwise the same server reopens it.
    KillPrimary,
    KillPeer,
    PeerPower(u8),
    /// Both lose power; a server with an up-to-date replica reopens the volume.
    AllPower(u8),
    Move,
    BothGood,
}

/// Enough pairs to trigger flush prediction, even if a write was in flight at the first.
const ROW: usize = 9;

/// The permitted contents of a block.
#[derive(Clone, Debug, Default)]
struct Known {
    /// The last write that was acknowledged and then flushed.
    flushed: u8,
    /// Every later write, oldest first, and whether it was acknowledged.
    since: Vec<(u8, bool)>,
}

struct Walk {
    pair: Pair,
    /// The blocks that are written.
    blocks: Vec<u64>,
    primary: usize,
    handle: Option<VolumeHandle>,
    known: BTreeMap<usize, Known>,
    /// The peer lost power, perhaps unnoticed. If the primary fails too, only flushed writes are guaranteed.
    doubt: bool,
    /// Writes that were begun and not awaited.
    begun: Vec<oneshot::Receiver<Result<(), BlockError>>>,
    next: u8,
}

impl Walk {
    async fn new(mut pair: Pair, blocks: &[u64]) -> Self {
        let handle = pair.promote(0).await;
        let known = (0..blocks.len()).map(|at| (at, Known::default())).collect();
        let blocks = blocks.to_vec();
        Self {
            pair,
            blocks,
            primary: 0,
            handle: Some(handle),
            known,
            doubt: false,
            begun: Vec::new(),
            next: 0,
        }
    }

    fn handle(&self) -> &VolumeHandle {
        self.handle.as_ref().unwrap()
    }

    fn doing(&self, what: &str) {
        let last_events = |number: usize| {
            let up = self.pair.hosts[number].up.as_ref();
            up.map(|up| up.said.borrow().iter().rev().take(4).cloned().collect::<Vec<_>>())
        };
        let facts = self.pair.facts.lock().unwrap();
        let text = format!(
            "{what} with {} primary; {facts:?}; {:?}; {:?}",
            self.primary,
            last_events(0),
            last_events(1)
        );
        *path_common::DOING.lock().unwrap() = text;
    }

    /// Starts a task that records the volumes' state after 30 s, for the timeout message.
    fn record_state_later(&self) {
        let volumes: Vec<_> = self
            .pair
            .hosts
            .iter()
            .filter_map(|host| host.up.as_ref().map(|up| Arc::downgrade(&up.volume)))
            .collect();
        let events = self.pair.up(self.primary).said.clone();
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_secs(30)).await;
            let views: Vec<_> =
                volumes.iter().filter_map(|volume| volume.upgrade()).map(|volume| volume.view()).collect();
            let events: Vec<_> = events.borrow().iter().rev().take(3).cloned().collect();
            path_common::doing(&format!("{views:?} {events:?}"));
        });
    }

    fn fresh(&mut self) -> u8 {
        self.next = self.next.checked_add(1).unwrap_or(1);
        self.next
    }

    async fn step(&mut self, step: Step) {
        self.doing(&format!("{step:?}"));
        match step {
            Step::Write(at) => {
                let value = self.fresh();
                self.record_state_later();
                write(self.handle(), self.blocks[at] * EXTENT, block(value)).await.unwrap();
                self.known.get_mut(&at).unwrap().since.push((value, true));
            }
            Step::Begin(at) => {
                let value = self.fresh();
                let begun = begin_write(self.handle(), self.blocks[at] * EXTENT, block(value)).await;
                self.begun.push(begun);
                self.known.get_mut(&at).unwrap().since.push((value, false));
            }
            Step::Durable(at) => {
                let value = self.fresh();
                self.record_state_later();
                let written = begin_durable(self.handle(), self.blocks[at] * EXTENT, block(value)).await;
                written.await.unwrap().unwrap();
                // Earlier writes to this block have completed, since overlapping writes are serialised.
                *self.known.get_mut(&at).unwrap() = Known { flushed: value, since: Vec::new() };
            }
            Step::Flush => {
                flush(self.handle()).await.unwrap();
                for known in self.known.values_mut() {
                    if let Some(last) = known.since.iter().rposition(|(_, answered)| *answered) {
                        known.flushed = known.since[last].0;
                        // Earlier writes have completed; later ones are unacknowledged.
                        known.since.drain(..=last);
                    }
                }
            }
            Step::Row(at) => {
                for step in [Step::Write(at), Step::Flush].repeat(ROW) {
                    Box::pin(self.step(step)).await;
                }
                Box::pin(self.step(Step::Write(at))).await;
            }
            Step::Cut => self.pair.cable.cut(),
            Step::RestoreLink => self.pair.cable.restore(),
            Step::KillPrimary => {
                self.handle = None;
                self.pair.kill(self.primary).await;
                let other = 1 - self.primary;
                let good = self.pair.facts.lock().unwrap().good.contains(&other);
                if good && self.pair.hosts[other].up.is_some() {
                    self.boot(self.primary);
                    self.open(other, self.pair.acknowledge == Acknowledge::Flush).await;
                } else {
                    self.boot(self.primary);
                    self.open(self.primary, false).await;
                }
            }
            Step::KillPeer => {
                let peer = 1 - self.primary;
                self.pair.kill(peer).await;
                self.boot(peer);
            }
            Step::PeerPower(seed) => {
                let peer = 1 - self.primary;
                self.pair.power(peer, chance(seed)).await;
                if seed % 2 == 0 {
                    // The primary notices before anything else happens.
                    self.pair.facts_are(|facts| !facts.good.contains(&peer)).await;
                } else {
                    self.doubt = true;
                }
                self.boot(peer);
            }
            Step::AllPower(seed) => {
                self.handle = None;
                self.pair.still(self.primary).await;
                self.pair.cable.cut();
                for number in [0, 1] {
                    self.pair.power(number, chance(seed.wrapping_add(number as u8 * 31))).await;
                }
                self.boot(0);
                self.boot(1);
                if seed % 2 == 0 {
                    self.pair.cable.restore();
                }
                let good = self.pair.facts.lock().unwrap().good.clone();
                let first = if good.contains(&usize::from(seed % 3 == 0)) {
                    usize::from(seed % 3 == 0)
                } else {
                    *good.iter().next().unwrap()
                };
                self.open(first, true).await;
            }
            Step::Move => {
                let other = 1 - self.primary;
                // An up-to-date peer is required: closing waits until it replies or is marked outdated.
                self.handle = None;
                self.pair.demote(self.primary).await;
                let good = self.pair.facts.lock().unwrap().good.contains(&other);
                let to = if good { other } else { self.primary };
                self.open(to, false).await;
            }
            Step::BothGood => {
                self.pair.cable.restore();
                self.pair.both_good().await;
            }
        }
    }

    fn boot(&mut self, number: usize) {
        if self.pair.hosts[number].up.is_none() {
            self.pair.boot(number);
        }
    }

    /// Opens the volume, reads every block, and records the contents, which must not change without a write.
    async fn open(&mut self, number: usize, power: bool) {
        let power = std::mem::take(&mut self.doubt) || power;
        self.handle = Some(self.pair.promote(number).await);
        self.primary = number;
        for (at, extent) in self.blocks.clone().into_iter().enumerate() {
            let bytes = read(self.handle(), extent * EXTENT, EXTENT as u32).await.unwrap();
            let seen = bytes[0];
            // A power loss may tear a block; a client that never flushed may see that.
            let torn = bytes.iter().any(|byte| *byte != seen);
            let known = self.known.get_mut(&at).unwrap();
            let answered = known.since.iter().rposition(|(_, answered)| *answered);
            let oldest = if power { None } else { answered };
            let mut allowed: Vec<u8> =
                known.since[oldest.unwrap_or(0)..].iter().map(|(value, _)| *value).collect();
            if oldest.is_none() {
                allowed.push(known.flushed);
            }
            if torn {
                assert!(power && bytes.iter().all(|byte| allowed.contains(byte)), "torn block {at}");
                // Rewrite it, as a client does with a corrupt block.
                let value = self.fresh();
                write(self.handle(), self.blocks[at] * EXTENT, block(value)).await.unwrap();
                self.known.insert(at, Known { flushed: value, since: Vec::new() });
                flush(self.handle()).await.unwrap();
                continue;
            }
            assert!(allowed.contains(&seen), "block {at} holds {seen}, allowed are {allowed:?}, {known:?}");
            *known = Known { flushed: seen, since: Vec::new() };
        }
        // Flush, so that the contents just read are durable for the rest of the walk.
        flush(self.handle()).await.unwrap();
    }
}

/// Selects the sectors that survive a power loss.
fn chance(seed: u8) -> impl FnMut(u64) -> bool {
    let mut state = u64::from(seed).wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    move |sector| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.wrapping_add(sector).count_ones() % 2 == 0
    }
}

/// Runs the steps on this pair, over these blocks.
pub fn walk(pair: impl FnOnce() -> Pair, blocks: &[u64], steps: &[Step]) {
    run(async {
        let mut walk = Walk::new(pair(), blocks).await;
        for step in steps {
            walk.step(*step).await;
        }
        // While a write is in flight, only one replica may have it.
        path_common::doing("writes that were not waited for");
        for begun in walk.begun.drain(..) {
            let _answered_or_its_primary_was_killed = begun.await;
        }
        // A flush completes once the peer has confirmed it or is marked outdated. An outdated peer must
        // resync first.
        loop {
            walk.step(Step::BothGood).await;
            walk.step(Step::Flush).await;
            if walk.pair.facts.lock().unwrap().good.len() == 2 {
                break;
            }
        }
        let differs = walk.pair.hosts[0].data.differs(&walk.pair.hosts[1].data);
        walk.handle = None;
        walk.pair.kill(0).await;
        walk.pair.kill(1).await;
        assert!(differs.is_none(), "the copies differ at {differs:?}");
    });
}
