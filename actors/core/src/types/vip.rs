//! The `vip` and `scan_vip` types: addresses that depend on a `network` resource. They need it online on
//! their server, stop with it, and fail over to a server that has it.

use std::net::IpAddr;

use super::{
    FLOATING_IP, Fault, NETWORK, Rank, ResourceType, RunsAs, TypeProperties,
    attribute::{STRING, attribute},
    unchecked,
};
use crate::{
    config::{
        AddressExtras, ClusterConfig, DependencyTarget, Network, ResourceConfig, ResourceKind,
        StartDependency, StartKind, StopDependency,
    },
    ids::{ResourceName, ServerName},
};

/// One server's address, which another server holds while its home cannot.
pub const VIP: &str = "vip";
/// A cluster-wide address.
pub const SCAN_VIP: &str = "scan_vip";

const PROPERTIES: TypeProperties = TypeProperties {
    rank: Rank::Address,
    runs_as: RunsAs::Root,
    only_in_groups: false,
    keeps_its_words: false,
    by_table: false,
};

pub(super) const VIP_TYPE: ResourceType = ResourceType {
    name: VIP,
    base: Some(FLOATING_IP),
    doc: "one server's address, which another server holds while its home cannot",
    facts: PROPERTIES,
    check: unchecked,
    attributes: &[
        attribute("home", STRING, "The server whose address it is.").required(),
        attribute(NETWORK, STRING, "The resource of type `network` that it needs.").required(),
    ],
};

pub(super) const SCAN_VIP_TYPE: ResourceType = ResourceType {
    name: SCAN_VIP,
    base: Some(FLOATING_IP),
    doc: "a cluster-wide address, placed apart from the others of its type",
    facts: PROPERTIES,
    check: unchecked,
    attributes: &[attribute(NETWORK, STRING, "The resource of type `network` that it needs.").required()],
};

impl AddressExtras {
    /// The implicit start and stop dependencies of an address.
    #[must_use]
    pub fn brings(&self) -> (Vec<StartDependency>, Vec<StopDependency>) {
        let Some(network) = &self.network else { return Default::default() };
        let on = DependencyTarget::Resource(network.clone());
        let mut start = vec![
            StartDependency { on: on.clone(), kind: StartKind::Hard { intermediate: false, global: false } },
            StartDependency {
                on: on.clone(),
                kind: StartKind::Pullup { always: false, intermediate: false, global: false },
            },
        ];
        if self.home.is_none() {
            start.push(StartDependency {
                on: DependencyTarget::Type(SCAN_VIP.into()),
                kind: StartKind::Dispersion { active: false, intermediate: false },
            });
        }
        (start, vec![StopDependency { on, intermediate: false, global: false, shutdown: false }])
    }
}

/// Validates the addresses that depend on a `network` resource.
#[must_use]
pub fn address_faults(config: &ClusterConfig) -> Vec<(ResourceName, Fault)> {
    let addresses: Vec<Address<'_>> = resources(config).filter_map(Address::of).collect();
    let mut faults = Vec::new();
    for (at, one) in addresses.iter().enumerate() {
        let twice = addresses[..at].iter().find_map(|other| one.check_duplicate(other));
        let found = one.check_network(config).into_iter().chain(twice);
        faults.extend(found.map(|fault| (one.name.clone(), fault)));
    }
    faults
}

fn resources(config: &ClusterConfig) -> impl Iterator<Item = (&ResourceName, &ResourceConfig)> {
    let members = config.groups.values().flat_map(|group| &group.resources);
    members.chain(config.resources.iter().map(|(name, definition)| (name, &definition.resource)))
}

/// An address that depends on a `network` resource.
struct Address<'a> {
    name: &'a ResourceName,
    address: IpAddr,
    home: Option<&'a ServerName>,
    network: &'a ResourceName,
}

impl<'a> Address<'a> {
    fn of((name, resource): (&'a ResourceName, &'a ResourceConfig)) -> Option<Self> {
        let ResourceKind::FloatingIp(floating) = &resource.kind else { return None };
        let AddressExtras { home, network, .. } = &floating.extras;
        Some(Self { name, address: floating.address, home: home.as_ref(), network: network.as_ref()? })
    }

    /// Refuses a `network` that is of another type or does not contain the address. An undefined name is
    /// reported by the dependency check.
    fn check_network(&self, config: &ClusterConfig) -> Option<Fault> {
        let (_, found) = resources(config).find(|(name, _)| *name == self.network)?;
        let Some(typed) = found.kind.typed(NETWORK) else {
            return Some(Fault {
                attribute: NETWORK,
                message: format!("`{NETWORK}` of {} is not a network resource", self.name),
                found: format!("`{}`, a resource of type `{}`", self.network, found.kind.type_name()),
                expected: format!("a [[resource]] of type `{NETWORK}`"),
                remedy: format!("add one for the subnet, with type = \"{NETWORK}\", and name it here"),
            });
        };
        let subnet = typed.text("subnet");
        let named = |network: &&Network| format!("{}/{}", network.subnet, network.prefix) == subnet;
        let network = config.settings.networks.values().find(named)?;
        (!network.contains(self.address)).then(|| Fault {
            attribute: NETWORK,
            message: format!("the address of {} is not in network {}", self.name, self.network),
            found: format!("`{}`", self.address),
            expected: format!("an address in {subnet}"),
            remedy: "correct the address, or name the network that it belongs to".to_owned(),
        })
    }

    /// Refuses a second `vip` for the same server and network.
    fn check_duplicate(&self, other: &Self) -> Option<Fault> {
        let home = self.home.filter(|home| Some(*home) == other.home && self.network == other.network)?;
        Some(Fault {
            attribute: "home",
            message: format!(
                "{} and {} are both the address of {home} on one network",
                self.name, other.name
            ),
            found: format!("`{home}` in both"),
            expected: format!("one `{VIP}` for each server and network"),
            remedy: format!("remove one of the two, or make it a `{FLOATING_IP}`"),
        })
    }
}
