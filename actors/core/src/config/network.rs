//! Subnet membership, and the per-server settings of floating IP addresses.

use std::{collections::BTreeMap, net::IpAddr};

use serde::{Deserialize, Serialize};

use super::{FloatingIpConfig, GroupConfig, Network, ResourceKind};
use crate::{
    ids::{ResourceName, ServerName},
    types::NETWORK,
};

impl Network {
    /// Whether an address lies in its subnet.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        let prefix = u32::from(self.prefix);
        match (self.subnet, address) {
            (IpAddr::V4(subnet), IpAddr::V4(address)) => {
                let mask = u32::MAX.checked_shl(32u32.saturating_sub(prefix)).unwrap_or(0);
                u32::from(subnet) & mask == u32::from(address) & mask
            }
            (IpAddr::V6(subnet), IpAddr::V6(address)) => {
                let mask = u128::MAX.checked_shl(128u32.saturating_sub(prefix)).unwrap_or(0);
                u128::from(subnet) & mask == u128::from(address) & mask
            }
            _ => false,
        }
    }
}

/// The less common settings of a floating IP address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressExtras {
    /// Its home server. On any other server it is INTERMEDIATE.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<ServerName>,
    /// The `network` resource that monitors its subnet. Without one, the address monitors its own link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<ResourceName>,
    /// A different interface for individual servers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub devices: BTreeMap<ServerName, String>,
}

impl AddressExtras {
    /// Whether none of them is set.
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// The reason, for display, why the address is INTERMEDIATE on a server.
    #[must_use]
    pub fn short_of(&self, server: &ServerName) -> Option<String> {
        let home = self.home.as_ref().filter(|home| *home != server)?;
        Some(format!("away from its home {home}"))
    }
}

impl FloatingIpConfig {
    /// The address on a server.
    #[must_use]
    pub fn on(&self, server: &ServerName) -> IpAddr {
        self.per_server.get(server).copied().unwrap_or(self.address)
    }

    /// Whether it has an interface label, as in `eth0:web`.
    #[must_use]
    pub fn is_labelled(&self) -> bool {
        self.device.as_ref().is_some_and(|device| device.contains(':'))
    }

    /// Its configured interface on a server.
    #[must_use]
    pub fn device_on(&self, server: &ServerName) -> Option<&String> {
        self.extras.devices.get(server).or(self.device.as_ref())
    }
}

impl GroupConfig {
    /// Its floating IP addresses on a server.
    pub fn addresses_on(&self, server: &ServerName) -> impl Iterator<Item = (&ResourceName, IpAddr)> {
        self.resources.iter().filter_map(move |(name, resource)| match &resource.kind {
            ResourceKind::FloatingIp(floating) => Some((name, floating.on(server))),
            _ => None,
        })
    }

    /// The resources that monitor their own link on a server, each with an address in its subnet: `network`
    /// resources, and floating IP addresses that have none.
    pub fn on_cables(&self, server: &ServerName) -> impl Iterator<Item = (&ResourceName, IpAddr)> {
        self.resources.iter().filter_map(move |(name, resource)| {
            let address = match &resource.kind {
                ResourceKind::FloatingIp(floating) if floating.extras.network.is_none() => {
                    floating.on(server)
                }
                kind => kind.typed(NETWORK)?.text("subnet").split('/').next()?.parse().ok()?,
            };
            Some((name, address))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_lies_in_the_subnet_that_has_its_first_bits() {
        let in_it = |subnet: [u8; 4], prefix, address: [u8; 4]| {
            Network { subnet: subnet.into(), prefix, uses: Vec::new() }.contains(address.into())
        };
        assert!(in_it([10, 0, 0, 0], 24, [10, 0, 0, 77]));
        assert!(!in_it([10, 0, 0, 0], 24, [10, 0, 1, 77]));
        assert!(in_it([10, 0, 0, 0], 23, [10, 0, 1, 77]));
        assert!(in_it([10, 0, 0, 4], 32, [10, 0, 0, 4]));
        assert!(!in_it([10, 0, 0, 4], 32, [10, 0, 0, 5]));
        assert!(in_it([0, 0, 0, 0], 0, [255, 1, 2, 3]));
        let six =
            Network { subnet: IpAddr::from([0xfd00, 0, 0, 1, 0, 0, 0, 0]), prefix: 64, uses: Vec::new() };
        assert!(six.contains(IpAddr::from([0xfd00, 0, 0, 1, 0, 0, 0, 9])));
        assert!(!six.contains(IpAddr::from([0xfd00, 0, 0, 2, 0, 0, 0, 9])));
        assert!(!six.contains(IpAddr::from([10, 0, 0, 1])));
    }
}
