//! The first IPv4 address of a subnet on an interface is its primary one. It is the source of outgoing connections, and
//! its removal removes the secondary ones.

use std::{
    fs, io,
    sync::{Mutex, MutexGuard, PoisonError},
};

use super::{
    AddressError, HeldAddress, find_held,
    netlink::{InterfaceAddress, Link, Netlink},
    plan, subnet,
};

/// Marks the /32 that keeps an address local during [`demote`].
const PLACEHOLDER_LABEL: &str = "tasuki-demoting";

/// Held from listing addresses until removing one, since each removal can change the primary one.
pub(super) fn lock() -> MutexGuard<'static, ()> {
    static REMOVAL: Mutex<()> = Mutex::new(());
    REMOVAL.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn shares_subnet(one: &InterfaceAddress, other: &InterfaceAddress) -> bool {
    (one.index, one.prefix) == (other.index, other.prefix)
        && subnet::same_subnet(one.address, other.address, one.prefix)
}

/// It outlasts [`demote`] only if that fails or the node dies, and is then removed with the address.
pub(super) fn find_placeholder<'a>(
    held: &HeldAddress,
    addresses: &'a [InterfaceAddress],
) -> Option<&'a InterfaceAddress> {
    addresses
        .iter()
        .find(|one| one.address == held.address && one.label.as_deref() == Some(PLACEHOLDER_LABEL))
}

/// Makes a primary address the last of its subnet, by removing and adding it. Its sockets and routes notice nothing.
pub(super) fn demote(held: &HeldAddress) -> Result<(), AddressError> {
    let _one_at_a_time = lock();
    let mut netlink = Netlink::open()?;
    let (links, addresses) = (netlink.links()?, netlink.addresses()?);
    let Some(found) = find_held(held, &links, &addresses).filter(|found| !found.secondary) else {
        return Ok(());
    };
    let InterfaceAddress { index, address, prefix, ref label, .. } = *found;
    let mut reorder = || {
        let _until_it_is_back = PromoteSecondaries::enable(index, &links)?;
        if find_placeholder(held, &addresses).is_none() {
            netlink.add(index, address, 32, Some(PLACEHOLDER_LABEL))?;
        }
        netlink.delete(index, address, prefix)?;
        netlink.add(index, address, prefix, label.as_deref())?;
        netlink.delete(index, address, 32)
    };
    reorder().map_err(|error| AddressError::kernel("put the server's own address first", error))
}

/// Removes an address. If it is the primary one, the secondary ones among `kept` are promoted or added again.
pub(super) fn remove(
    netlink: &mut Netlink,
    links: &[Link],
    found: &InterfaceAddress,
    kept: &[&InterfaceAddress],
) -> Result<(), AddressError> {
    let dependent: Vec<_> = kept
        .iter()
        .filter(|other| !found.secondary && other.secondary && shares_subnet(found, other))
        .collect();
    let _until_it_is_gone = (!dependent.is_empty()).then(|| PromoteSecondaries::enable(found.index, links));
    match netlink.delete(found.index, found.address, found.prefix) {
        Ok(()) => {}
        Err(error) if matches!(error.kind(), io::ErrorKind::AddrNotAvailable | io::ErrorKind::NotFound) => {}
        Err(error) if error.raw_os_error() == Some(nix::libc::ENODEV) => {}
        Err(error) => return Err(AddressError::kernel("remove the address", error)),
    }
    for other in dependent {
        match netlink.add(other.index, other.address, other.prefix, other.label.as_deref()) {
            Ok(()) => {
                tracing::info!(address = %other.address, "restored an address that was removed with the floating IP address")
            }
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(AddressError::kernel("restore the server's own address", error)),
        }
    }
    Ok(())
}

/// Enables `promote_secondaries` until dropped. Without it, the interface briefly loses its last address, and
/// its routes with it.
struct PromoteSecondaries {
    changed_setting: Option<String>,
}

impl PromoteSecondaries {
    fn enable(index: u32, links: &[Link]) -> io::Result<Self> {
        let [own, all] = [plan::name_of(index, links).as_str(), "all"]
            .map(|device| format!("/proc/sys/net/ipv4/conf/{device}/promote_secondaries"));
        if [&own, &all].into_iter().any(|setting| fs::read(setting).is_ok_and(|value| value != b"0\n")) {
            return Ok(Self { changed_setting: None });
        }
        fs::write(&own, "1")?;
        Ok(Self { changed_setting: Some(own) })
    }
}

impl Drop for PromoteSecondaries {
    fn drop(&mut self) {
        if let Some(setting) = &self.changed_setting {
            let _as_it_was = fs::write(setting, "0");
        }
    }
}
