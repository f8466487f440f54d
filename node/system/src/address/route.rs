//! Routes whose source is a floating IP address. The kernel removes them with the address, so the guard need
//! not.

use std::net::{IpAddr, Ipv4Addr};

use super::{
    AddressError,
    netlink::{InterfaceRoute, Netlink},
    subnet,
};

/// An IPv4 route in the main table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    /// The destination subnet and its prefix length.
    pub to: (Ipv4Addr, u8),
    /// The preferred source address, which must be on this machine.
    pub source: Ipv4Addr,
    /// The gateway.
    pub via: Option<Ipv4Addr>,
    pub metric: Option<u32>,
}

impl Route {
    /// Adds it on the interface of its source. `false` when the source is not on this machine.
    ///
    /// # Errors
    /// When the kernel refuses it: there is such a route, or the router cannot be reached.
    pub fn add(&self) -> Result<bool, AddressError> {
        let mut netlink = Netlink::open()?;
        let addresses = netlink.addresses()?;
        let Some(home) = addresses.iter().find(|one| one.address == self.source) else { return Ok(false) };
        let route = InterfaceRoute { index: home.index, route: *self };
        netlink.add_route(&route).map_err(|error| AddressError::kernel("add the route", error))?;
        Ok(true)
    }

    /// Removes it. Succeeds if it is absent.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn remove(&self) -> Result<(), AddressError> {
        let mut netlink = Netlink::open()?;
        let found = netlink.routes()?.into_iter().find(|one| one.route == *self);
        match found.map(|route| netlink.delete_route(&route)) {
            Some(Err(error)) if error.raw_os_error() != Some(nix::libc::ESRCH) => {
                Err(AddressError::kernel("remove the route", error))
            }
            _ => Ok(()),
        }
    }

    /// Whether the route exists.
    ///
    /// # Errors
    /// If netlink fails.
    pub fn is_present(&self) -> Result<bool, AddressError> {
        Ok(Netlink::open()?.routes()?.iter().any(|one| one.route == *self))
    }
}

/// Makes the server's routes independent of `source`, so that the kernel does not delete them with that address.
/// The route of a subnet in which the server has no other address is left to go with it.
///
/// # Errors
/// The first one met, after all routes have been tried.
pub fn detach_routes(source: Ipv4Addr) -> Result<(), AddressError> {
    let mut netlink = Netlink::open()?;
    let addresses = netlink.addresses()?;
    netlink.replace_source(source, |index, destination| {
        addresses.iter().find_map(|own| match own.address {
            IpAddr::V4(address) if own.index == index && address != source => {
                let reaches = subnet::same_subnet(own.address, destination.into(), own.prefix);
                (reaches || destination.is_unspecified()).then_some(address)
            }
            _ => None,
        })
    })
}
