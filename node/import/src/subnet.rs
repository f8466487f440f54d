//! IP subnets.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Subnet {
    first: IpAddr,
    pub(crate) prefix: u8,
}

/// The length of an address, in bits.
pub(crate) fn width(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

/// Parses `ADDRESS` or `ADDRESS/PREFIX`.
pub(crate) fn parse_prefixed(text: &str) -> Option<(IpAddr, Option<u8>)> {
    let Some((address, prefix)) = text.split_once('/') else { return Some((text.parse().ok()?, None)) };
    let (address, prefix): (IpAddr, u8) = (address.parse().ok()?, prefix.parse().ok()?);
    (prefix <= width(address)).then_some((address, Some(prefix)))
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

fn from_bits(family: IpAddr, bits: u128) -> IpAddr {
    match family {
        IpAddr::V4(_) => Ipv4Addr::from_bits(bits as u32).into(),
        IpAddr::V6(_) => Ipv6Addr::from_bits(bits).into(),
    }
}

impl Subnet {
    /// The subnet of this length that contains the address.
    pub(crate) fn around(address: IpAddr, prefix: u8) -> Self {
        let hosts = Self { first: address, prefix }.host_mask();
        Self { first: from_bits(address, bits(address) & !hosts), prefix }
    }

    fn host_mask(self) -> u128 {
        !u128::MAX.checked_shl(width(self.first).saturating_sub(self.prefix).into()).unwrap_or(0)
    }

    pub(crate) fn contains(self, address: IpAddr) -> bool {
        Self::around(address, self.prefix) == self
    }

    pub(crate) fn covers(self, other: Self) -> bool {
        self.prefix <= other.prefix && self.contains(other.first)
    }

    /// The host addresses, in ascending order.
    pub(crate) fn hosts(self) -> impl Iterator<Item = IpAddr> {
        (1..self.host_mask()).map(move |host| from_bits(self.first, bits(self.first) | host))
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.first, self.prefix)
    }
}
