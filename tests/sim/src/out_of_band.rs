//! Out-of-band heartbeat paths (R21): serial lines and blocks on a shared disk. A line is slow, loses frames
//! to noise, and may work in one direction only. A disk holds the last datagram for each reader, which polls
//! a few times a second. A block read during a write is torn, and reads or writes may hang.
//!
//! Data that the real paths' authentication would reject (noise, torn blocks) is not delivered.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tasuki_actors::ports::Datagram;
use tasuki_core::{
    config::{ClusterConfig, HeartbeatPath},
    ids::NetworkName,
};

use super::{
    network::{InFlightMessage, Wire},
    rng::SeededRng,
    world::{STEP, State},
};

/// The disk polling interval in milliseconds.
const DISK_POLL_MS: u64 = 250;
/// The range of a serial line's latency in milliseconds.
const LINE: (u64, u64) = (8, 25);

/// The state of all out-of-band paths.
#[derive(Default)]
pub struct OutOfBandPaths {
    /// The last datagram on a disk for each reader, with the sender's path.
    blocks: BTreeMap<Wire, Bytes>,
    /// Datagrams per thousand that noise corrupts, each along with its successor.
    pub garbage: BTreeMap<Wire, u64>,
    /// Lines whose last datagram was corrupted.
    hit: BTreeSet<Wire>,
    /// Reads per thousand that find a torn block.
    pub torn: u64,
    /// Machines whose disk writes or reads hang.
    pub hangs: BTreeMap<usize, Hangs>,
}

/// The disk operations that hang on a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hangs {
    /// Its heartbeats do not reach the disk.
    Writes,
    /// It reads no heartbeats from the disk.
    Reads,
}

/// Whether the path is out of band.
#[must_use]
pub fn is_aside(path: &NetworkName) -> bool {
    HeartbeatPath::is_evidence_only(path)
}

/// Adds out-of-band paths for some seeds: a serial line for two servers, a disk for any number.
pub fn add(config: &mut ClusterConfig, seed: u64) {
    let mut dice = SeededRng::new(seed ^ 0xa51d);
    if config.servers.len() == 2 && dice.permille(400) {
        config.settings.heartbeats.push(HeartbeatPath::Com { device: "/dev/ttyS0".into() });
    }
    if dice.permille(400) {
        config.settings.heartbeats.push(HeartbeatPath::Disk { device: "/dev/beats".into() });
    }
    // Exercise the kill block also where voting files are not the tie-break.
    if config.servers.len() > 2 && dice.permille(400) {
        config.settings.votes.files = vec!["/votes/1".into()];
    }
}

impl State {
    /// Sends a datagram over a serial line, or writes it to a disk.
    pub fn send_aside(&mut self, from: usize, to: usize, path: &NetworkName, body: &[u8]) {
        let wire = (from, to, path.clone());
        if path.as_str().starts_with("disk:") {
            if self.network.aside.hangs.get(&from) != Some(&Hangs::Writes) {
                self.network.aside.blocks.insert(wire, Bytes::copy_from_slice(body));
            }
            return;
        }
        if self.network.quality(from, to, path).cut {
            return;
        }
        let garbage = self.network.aside.garbage.get(&wire).copied().unwrap_or(0);
        let after = self.network.aside.hit.remove(&wire);
        if garbage > 0 && self.dice.permille(garbage) {
            self.network.aside.hit.insert(wire);
            return;
        }
        if after {
            return;
        }
        let takes = self.dice.between(LINE.0, LINE.1);
        let datagram = self.datagram(&wire, Bytes::copy_from_slice(body));
        let at = self.now + STEP + takes * 1_000_000;
        self.network.push(at, InFlightMessage::Datagram { from, to, datagram });
    }

    /// Polls the disks when due, for every machine that is on.
    pub fn disks_turn(&mut self) {
        if !(self.now / STEP).is_multiple_of(DISK_POLL_MS) || self.network.aside.blocks.is_empty() {
            return;
        }
        let torn = self.network.aside.torn;
        for (wire, body) in std::mem::take(&mut self.network.aside.blocks) {
            let hangs = self.network.aside.hangs.get(&wire.1) == Some(&Hangs::Reads);
            if hangs || !self.machines[wire.1].moves() || torn > 0 && self.dice.permille(torn) {
                // The block stays until it is overwritten.
                self.network.aside.blocks.insert(wire, body);
                continue;
            }
            let (from, to) = (wire.0, wire.1);
            let datagram = self.datagram(&wire, body);
            self.network.push(self.now + STEP, InFlightMessage::Datagram { from, to, datagram });
        }
    }

    fn datagram(&self, (from, _, path): &Wire, body: Bytes) -> Datagram {
        Datagram { from: self.machines[*from].name.clone(), path: path.clone(), body }
    }
}

// Former names.
#[doc(hidden)]
pub use self::OutOfBandPaths as Aside;
