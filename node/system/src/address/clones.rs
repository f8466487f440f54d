//! Keeps a clone of a running server off the network.
//!
//! A clone has the original's addresses, keys and Raft id. Its first packet would point the peers' ARP caches at it,
//! which cuts the original off, and it would vote as the original. So a starting node first sends ARP probes
//! (RFC 5227), which change no cache, for its own addresses. A running node objects to such a probe.
//!
//! Both frames are probes with a marker in their padding. An ordinary ARP reply proves nothing, because proxies and
//! cloud networks answer for every address. For IPv6 the kernel's duplicate address detection does this job.

use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::{
    frame::{self, Mac, Sighting},
    netlink::Netlink,
    packet::{Listener, PacketSocket, close_in_background},
};

const STARTING_MARKER: &[u8] = b"tasuki?";
const RUNNING_MARKER: &[u8] = b"tasuki!";

const PROBE_INTERVAL: Duration = Duration::from_millis(10);
/// Probes for an address that no other machine answers for.
const PROBES: u32 = 4;
/// Probes after a kernel has answered: the node on that machine may be busy or restarting.
const PROBES_IF_ANSWERED: u32 = 100;
/// Delay before a failed socket is reopened.
const REOPEN_DELAY: Duration = Duration::from_secs(5);
/// One clone sends several probes; it is reported once in this time.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Another machine that uses an address of this server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressConflict {
    /// The server's address.
    pub address: Ipv4Addr,
    /// The other machine's hardware address.
    pub mac: Mac,
}

/// Looks for a running node with one of these addresses. Takes about 40 ms, or a second if another machine answers ARP
/// for one. Addresses that cannot be probed are skipped.
pub async fn find_original(addresses: impl IntoIterator<Item = IpAddr>) -> Option<AddressConflict> {
    let mut probes: JoinSet<_> = addresses.into_iter().filter_map(ipv4).map(probe).collect();
    while let Some(outcome) = probes.join_next().await {
        if let Ok(Some(conflict)) = outcome {
            return Some(conflict);
        }
    }
    None
}

/// Objects to every node that starts with one of these addresses, and reports it, until the future is dropped.
pub async fn refuse_clones(
    addresses: impl IntoIterator<Item = IpAddr>,
    report: impl Fn(AddressConflict) + Clone + Send + 'static,
) {
    let defences = addresses.into_iter().filter_map(ipv4).map(|address| defend(address, report.clone()));
    let defences: JoinSet<()> = defences.collect();
    defences.join_all().await;
}

fn ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) if !address.is_loopback() => Some(address),
        _ => None,
    }
}

fn listen(address: Ipv4Addr) -> Option<Listener> {
    let mut netlink = Netlink::open().ok()?;
    let index = netlink.addresses().ok()?.iter().find(|one| one.address == address)?.index;
    let link = netlink.links().ok()?.into_iter().find(|link| link.index == index)?;
    let listener = PacketSocket::open(&link, address.into()).and_then(|it| it.map(Listener::new).transpose());
    listener.inspect_err(|error| tracing::debug!(%address, %error, "no clone detection")).ok()?
}

async fn probe(address: Ipv4Addr) -> Option<AddressConflict> {
    let listener = listen(address)?;
    let (mut sent, mut probes, mut found) = (0, PROBES, None);
    while sent < probes && found.is_none() && listener.socket.probe_with(STARTING_MARKER).is_ok() {
        sent += 1;
        // A timeout polls the socket first, so frames that have arrived count on a busy machine too.
        let next = Instant::now() + PROBE_INTERVAL;
        let left = || next.saturating_duration_since(Instant::now());
        while let Ok(Ok(heard)) = timeout(left(), listener.receive()).await {
            match frame::sighting(&heard, address.into()) {
                Some(Sighting::Probed(mac)) if has_marker(&heard, RUNNING_MARKER) => {
                    found = Some(AddressConflict { address, mac });
                    break;
                }
                Some(Sighting::Claimed(mac)) if !is_own(mac) => probes = PROBES_IF_ANSWERED,
                _ => {}
            }
        }
    }
    close_in_background(listener);
    found
}

async fn defend(address: Ipv4Addr, report: impl Fn(AddressConflict)) {
    let mut reported: Option<Instant> = None;
    loop {
        if let Some(listener) = listen(address) {
            while let Ok(heard) = listener.receive().await {
                let Some(Sighting::Probed(mac)) = frame::sighting(&heard, address.into()) else { continue };
                if has_marker(&heard, STARTING_MARKER)
                    && listener.socket.probe_with(RUNNING_MARKER).is_ok()
                    && reported.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL)
                {
                    reported = Some(Instant::now());
                    report(AddressConflict { address, mac });
                }
            }
            close_in_background(listener);
        }
        sleep(REOPEN_DELAY).await;
    }
}

/// A machine with two interfaces on one switch answers its own probes.
fn is_own(mac: Mac) -> bool {
    let links = Netlink::open().and_then(|mut netlink| netlink.links());
    links.is_ok_and(|links| links.iter().any(|link| link.mac == Some(mac)))
}

fn has_marker(frame: &[u8], marker: &[u8]) -> bool {
    frame.get(frame::ARP_FRAME_LEN..).is_some_and(|padding| padding.starts_with(marker))
}
