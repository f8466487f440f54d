//! Out-of-band heartbeat paths: serial lines and shared disks. They carry only evidence of liveness (R21), in
//! the same authenticated datagrams as the networks, so senders without the cluster's key or with another
//! cluster ID are ignored.
//!
//! This module has the shared parts: authentication, replay protection and delivery to the actors.

mod disk;
mod frames;
mod serial;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, RwLock},
    time::Duration,
};

use bytes::Bytes;
use tasuki_actors::ports::Datagram;
use tasuki_core::{
    config::HeartbeatPath,
    ids::{Incarnation, NetworkName, ServerName},
};
use tokio::{sync::mpsc, time::Instant};

pub(super) use self::{disk::DiskLink, serial::SerialLink};
use super::{
    Cuts,
    datagram::{DatagramAuth, DatagramError, ReplayWindow},
    link_socket::{Counters, LinkCounts, increment},
};

/// The minimum interval between log lines about a foreign cluster.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// State shared by the out-of-band paths.
pub(super) struct OutOfBand {
    server: ServerName,
    incarnation: Incarnation,
    auth: DatagramAuth,
    cuts: Arc<Cuts>,
    queue: mpsc::Sender<Datagram>,
    pub(super) counters: Counters,
    /// Every server's number in the configuration.
    numbers: RwLock<BTreeMap<ServerName, u32>>,
    peers: Mutex<BTreeMap<(ServerName, NetworkName), Peer>>,
    last_warning: Mutex<Option<Instant>>,
}

/// Counters for one peer on one path. They outlive the path's removal, so that datagrams sent after it is
/// added again do not look like replays.
#[derive(Default)]
struct Peer {
    sent: u64,
    window: ReplayWindow,
}

/// The outcome of receiving a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReceiveOutcome {
    /// Handed to the actors.
    Fresh,
    /// A duplicate. Normal on a disk, where blocks persist.
    Repeated,
    /// Not for this server, or not of its cluster.
    Refused,
}

impl OutOfBand {
    pub(super) fn new(
        server: ServerName,
        incarnation: Incarnation,
        auth: DatagramAuth,
        cuts: Arc<Cuts>,
        queue: mpsc::Sender<Datagram>,
    ) -> Self {
        Self {
            server,
            incarnation,
            auth,
            cuts,
            queue,
            counters: Counters::default(),
            numbers: RwLock::default(),
            peers: Mutex::default(),
            last_warning: Mutex::default(),
        }
    }

    pub(super) fn counts(&self) -> LinkCounts {
        self.counters.read()
    }

    /// Sets every server's number, including this one's.
    pub(super) fn set_numbers(&self, numbers: BTreeMap<ServerName, u32>) {
        *self.numbers.write().unwrap_or_else(PoisonError::into_inner) = numbers;
    }

    fn number(&self, server: &ServerName) -> Option<u32> {
        self.numbers.read().unwrap_or_else(PoisonError::into_inner).get(server).copied()
    }

    fn own_number(&self) -> Option<u32> {
        self.number(&self.server)
    }

    fn highest_number(&self) -> u32 {
        let numbers = self.numbers.read().unwrap_or_else(PoisonError::into_inner);
        numbers.values().copied().max().unwrap_or(0)
    }

    /// Builds the authenticated datagram for a message, with the receiver's number. `None` drops the message.
    pub(super) fn build_datagram(
        &self,
        to: &ServerName,
        path: &NetworkName,
        body: &[u8],
    ) -> Option<(u32, Vec<u8>)> {
        let number = self.number(to)?;
        if self.cuts.is_cut(to, path) {
            return None;
        }
        let counter = {
            let mut peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
            let peer = peers.entry((to.clone(), path.clone())).or_default();
            peer.sent += 1;
            peer.sent
        };
        let datagram = self.auth.close(&self.server, self.incarnation, counter, to, path, body)?;
        Some((number, datagram))
    }

    /// Verifies and delivers a datagram, or counts the reason for dropping it.
    pub(super) fn receive_datagram(&self, path: &NetworkName, datagram: &[u8]) -> ReceiveOutcome {
        let refuse = |counter| {
            increment(counter);
            ReceiveOutcome::Refused
        };
        let opened = match self.auth.open(datagram, &self.server, path) {
            Ok(opened) => opened,
            Err(DatagramError::Malformed) => return refuse(&self.counters.malformed),
            Err(DatagramError::Forged) => return refuse(&self.counters.forged),
            Err(DatagramError::OtherLineage) => {
                self.warn_foreign_cluster(path);
                return refuse(&self.counters.other_lineage);
            }
        };
        if opened.from == self.server || self.number(&opened.from).is_none() {
            return refuse(&self.counters.unknown_sender);
        }
        if self.cuts.is_cut(&opened.from, path) {
            return ReceiveOutcome::Refused;
        }
        let fresh = {
            let mut peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
            let peer = peers.entry((opened.from.clone(), path.clone())).or_default();
            peer.window.accept(opened.incarnation, opened.counter)
        };
        if !fresh {
            return ReceiveOutcome::Repeated;
        }
        let body = Bytes::copy_from_slice(opened.body);
        match self.queue.try_reserve() {
            // Count it before the receiver can see it.
            Ok(permit) => {
                increment(&self.counters.received);
                permit.send(Datagram { from: opened.from, path: path.clone(), body });
            }
            Err(_) => increment(&self.counters.overflow),
        }
        ReceiveOutcome::Fresh
    }

    /// Warns about a second cluster, or a server that kept an old registry.
    fn warn_foreign_cluster(&self, path: &NetworkName) {
        let mut last_warning = self.last_warning.lock().unwrap_or_else(PoisonError::into_inner);
        if last_warning.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *last_warning = Some(Instant::now());
            tracing::warn!(%path, "a second cluster uses this path; its heartbeats are ignored (TSK-1113)");
        }
    }
}

/// One path. Closed when dropped.
pub(super) enum OutOfBandLink {
    Serial(SerialLink),
    Disk(DiskLink),
}

impl OutOfBandLink {
    /// Starts receiving on a path; `None` for a network path.
    pub(super) fn start(path: &HeartbeatPath, out_of_band: &Arc<OutOfBand>) -> Option<Self> {
        Self::start_as(path, path.name(), out_of_band)
    }

    /// Like `start`, with an explicit path name. The HMAC covers the name, so both ends must use the same
    /// one.
    pub(super) fn start_as(
        path: &HeartbeatPath,
        name: NetworkName,
        out_of_band: &Arc<OutOfBand>,
    ) -> Option<Self> {
        match path {
            HeartbeatPath::Lan { .. } => None,
            HeartbeatPath::Com { device } => {
                Some(Self::Serial(SerialLink::start(device.clone(), name, out_of_band.clone())))
            }
            HeartbeatPath::Disk { device } => DiskLink::start(
                device.clone(),
                name.clone(),
                out_of_band.clone(),
            )
            .map(Self::Disk)
            .inspect_err(
                |error| tracing::error!(path = %name, %error, "cannot start the thread for this path"),
            )
            .ok(),
        }
    }

    /// Never blocks. Returns whether the datagram was queued.
    pub(super) fn send(&self, number: u32, datagram: Vec<u8>) -> bool {
        match self {
            Self::Serial(line) => line.send(&datagram),
            Self::Disk(disk) => {
                disk.send(number, datagram);
                true
            }
        }
    }
}
