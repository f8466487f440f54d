//! Floating IP addresses: interface selection, duplicate detection, adding, announcing, watching and
//! removing. Uses netlink and packet sockets directly, and no other program.
//!
//! The order of calls:
//!
//! 1. [`plan`] chooses the interface, and refuses an address that the server already has.
//! 2. [`probe_duplicate`] checks that no other machine answers for it (about 40 ms).
//! 3. The caller *records* the [`HeldAddress`] where the guard finds it. From then on it counts as Tasuki's,
//!    whichever process crashes.
//! 4. [`acquire`] adds and announces it. If the address is present already, it is not Tasuki's: the call
//!    fails, and the caller removes the record.
//! 5. [`watch`] repeats the announcement, and restores the address whatever happens to its interface.
//!    [`watch_defended`] also defends it against foreign hosts.
//!    [`Network::missing`] reports a missing link or interface, also before a start.
//! 6. [`release`], or in the guard [`remove_now`], removes exactly what was recorded.
//!
//! A restarted node reads its records, checks [`is_present`] and calls [`watch`] again, without removing or
//! adding anything (R6). Loopback addresses pass through all steps and change nothing.
//!
//! All functions but the probe and the watch are synchronous and take well under a millisecond, unless
//! another program holds the kernel's network configuration lock.

mod bridge;
mod clones;
mod conflict;
mod error;
mod frame;
mod netlink;
mod network;
mod packet;
mod plan;
mod primary;
mod probe;
mod restore;
mod route;
mod subnet;
mod watch;

use std::{io, net::IpAddr};

use serde::{Deserialize, Serialize};

pub use self::{
    clones::{AddressConflict, find_original, refuse_clones},
    conflict::{AddressOwner, ConflictEvent, Defence, Stamp},
    error::{AddressError, DeviceState, Loss},
    frame::Mac,
    network::Network,
    probe::probe_duplicate,
    route::{Route, detach_routes},
    watch::{Watch, WatchOptions, watch, watch_defended, watch_under},
};
use self::{
    netlink::{InterfaceAddress, Link, Netlink},
    packet::PacketSocket,
};

/// A floating address as configured for this server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressSpec {
    pub address: IpAddr,
    /// Its prefix length, in bits.
    pub prefix: u8,
    /// The interface. By default, the one that carries the subnet.
    pub device: Option<String>,
    /// The label's suffix: `web` for `eth0:web`. IPv4 only.
    pub label: Option<String>,
}

/// A floating IP address with its interface, as it is recorded and later removed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HeldAddress {
    pub address: IpAddr,
    /// Its prefix length, in bits.
    pub prefix: u8,
    pub device: String,
    /// A loopback address: every machine has it, so it is never added, announced or removed.
    #[serde(default)]
    pub loopback: bool,
    /// The full label, if it differs from the interface's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
}

/// Chooses the interface for an address. Changes nothing.
///
/// # Errors
/// If no usable interface fits, the address is not a host address, or this machine has it already.
pub fn plan(spec: &AddressSpec) -> Result<HeldAddress, AddressError> {
    let mut netlink = Netlink::open()?;
    plan::choose(spec, &netlink.links()?, &netlink.addresses()?)
}

/// Adds the address to its interface and announces it.
///
/// # Errors
/// [`AddressError::AlreadyConfigured`] if it is present: either it is not Tasuki's, or the caller did not
/// check [`is_present`]. After any error, nothing has been added.
pub fn acquire(held: &HeldAddress) -> Result<(), AddressError> {
    acquire_stamped(held, None)
}

/// Like [`acquire`], with a stamp in the announcement.
///
/// # Errors
/// As for [`acquire`].
pub fn acquire_stamped(held: &HeldAddress, stamp: Option<Stamp>) -> Result<(), AddressError> {
    if held.loopback {
        return Ok(());
    }
    let mut netlink = Netlink::open()?;
    let link = find_link(&mut netlink, &held.device)?;
    plan::check_usable(&link)?;
    // Opened first: an address that cannot be announced must not be added.
    let socket = PacketSocket::open(&link, held.address)?;
    netlink
        .add(link.index, held.address, held.prefix, held.label.as_deref())
        .map_err(|error| add_error(held, error))?;
    if let Some(socket) = socket {
        if let Err(error) = socket.announce(stamp) {
            // The watch repeats it.
            tracing::warn!(address = %held.address, device = held.device, %error, "first announcement failed");
        }
        packet::close_in_background(socket);
    }
    Ok(())
}

/// Announces an address that is held, once. [`watch`] does it by itself.
///
/// # Errors
/// When the interface is gone or unusable.
pub fn announce(held: &HeldAddress) -> Result<(), AddressError> {
    if held.loopback {
        return Ok(());
    }
    let link = find_link(&mut Netlink::open()?, &held.device)?;
    match PacketSocket::open(&link, held.address)? {
        Some(socket) => {
            let sent = socket.announce(None);
            packet::close_in_background(socket);
            sent.map_err(|error| AddressError::kernel("announce the address", error))
        }
        None => Ok(()),
    }
}

/// Whether the address is on its interface, with the same prefix. Always true for a loopback address, where
/// only the caller's record tells whether it is held.
///
/// # Errors
/// If netlink fails.
pub fn is_present(held: &HeldAddress) -> Result<bool, AddressError> {
    if held.loopback {
        return Ok(true);
    }
    let mut netlink = Netlink::open()?;
    let links = netlink.links()?;
    let addresses = netlink.addresses()?;
    Ok(find_held(held, &links, &addresses).or(primary::find_placeholder(held, &addresses)).is_some())
}

/// Removes an address. Succeeds if it is absent.
///
/// # Errors
/// If the kernel refuses.
pub fn release(held: &HeldAddress) -> Result<(), AddressError> {
    remove_now(std::slice::from_ref(held))
}

/// Removes exactly these addresses, skipping absent ones. Synchronous, and starts no thread or task, because
/// the guard calls it.
///
/// # Errors
/// The first error, after all addresses have been tried.
pub fn remove_now(held: &[HeldAddress]) -> Result<(), AddressError> {
    withdraw(held).map(drop)
}

/// Like [`remove_now`], and returns those that were present.
pub(crate) fn withdraw(held: &[HeldAddress]) -> Result<Vec<HeldAddress>, AddressError> {
    if held.iter().all(|one| one.loopback) {
        return Ok(Vec::new());
    }
    let _one_at_a_time = primary::lock();
    let mut netlink = Netlink::open()?;
    let links = netlink.links()?;
    let addresses = netlink.addresses()?;
    let (mut ours, mut removed) = (Vec::new(), Vec::new());
    for one in held.iter().filter(|one| !one.loopback) {
        let found = [find_held(one, &links, &addresses), primary::find_placeholder(one, &addresses)];
        if found != [None; 2] {
            ours.extend(found.into_iter().flatten());
            removed.push(one.clone());
        }
    }
    // Secondary ones first, so that none of them is promoted.
    ours.sort_by_key(|found| !found.secondary);
    let kept: Vec<_> = addresses.iter().filter(|other| !ours.contains(other)).collect();
    let mut outcome = Ok(());
    for found in ours {
        outcome = outcome.and(primary::remove(&mut netlink, &links, found, &kept));
    }
    outcome.map(|()| removed)
}

/// Adds an address without announcing it. Returns whether it was absent.
pub(crate) fn add(held: &HeldAddress) -> Result<bool, AddressError> {
    let mut netlink = Netlink::open()?;
    let link = find_link(&mut netlink, &held.device)?;
    match netlink.add(link.index, held.address, held.prefix, held.label.as_deref()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(add_error(held, error)),
    }
}

/// Checks that an interface can carry traffic.
///
/// # Errors
/// If it is missing, down or has no carrier.
pub fn linked(device: &str) -> Result<(), AddressError> {
    plan::check_usable(&find_link(&mut Netlink::open()?, device)?)
}

/// The interface that has an address, added by Tasuki or not; `None` if this machine does not have it.
///
/// # Errors
/// If netlink fails.
pub fn interface_of(address: IpAddr) -> Result<Option<String>, AddressError> {
    let mut netlink = Netlink::open()?;
    let links = netlink.links()?;
    let all = netlink.addresses()?;
    let found = all.iter().find(|one| one.address == address).map(|one| one.index);
    let named = links.into_iter().find(|link| match subnet::is_loopback(address) {
        true => link.loopback,
        false => Some(link.index) == found,
    });
    Ok(named.map(|link| link.name))
}

fn find_link(netlink: &mut Netlink, device: &str) -> Result<Link, AddressError> {
    netlink.links()?.into_iter().find(|link| link.name == device).ok_or_else(|| {
        AddressError::DeviceUnusable { device: device.to_owned(), state: DeviceState::Missing }
    })
}

fn find_held<'a>(
    held: &HeldAddress,
    links: &[Link],
    addresses: &'a [InterfaceAddress],
) -> Option<&'a InterfaceAddress> {
    let index = link_of(held, links, addresses)?.index;
    addresses.iter().find(|one| is_held_on(held, index, one))
}

/// The interface with the recorded name, which the watch keeps current. If none has it, the interface was renamed while
/// no node watched, and is the one that has the address: [`plan`] made sure that the server had it nowhere before.
fn link_of<'a>(held: &HeldAddress, links: &'a [Link], addresses: &[InterfaceAddress]) -> Option<&'a Link> {
    let has_it =
        |link: &&Link| !link.loopback && addresses.iter().any(|one| is_held_on(held, link.index, one));
    links.iter().find(|link| link.name == held.device).or_else(|| links.iter().find(has_it))
}

fn is_held_on(held: &HeldAddress, index: u32, found: &InterfaceAddress) -> bool {
    (found.index, found.address, found.prefix) == (index, held.address, held.prefix)
}

fn add_error(held: &HeldAddress, error: io::Error) -> AddressError {
    match error.raw_os_error() {
        Some(nix::libc::EEXIST) => {
            AddressError::AlreadyConfigured { address: held.address, device: held.device.clone() }
        }
        Some(nix::libc::ENODEV) => {
            AddressError::DeviceUnusable { device: held.device.clone(), state: DeviceState::Missing }
        }
        Some(nix::libc::EACCES) if held.address.is_ipv6() => AddressError::Unsuitable {
            address: held.address,
            prefix: held.prefix,
            reason: "IPv6 is disabled on its interface",
        },
        _ => AddressError::kernel("add the address", error),
    }
}

// Former names.
#[doc(hidden)]
pub use self::interface_of as home_of;
