//! The cluster's DNS names and their addresses, for the name server.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use crate::{
    config::{NetworkUse, ResourceConfig, ResourceKind},
    ids::{GroupName, NetworkName, ResourceName, ServerName},
    registry::State,
};

/// The suffix of the name that resolves to all of the cluster's access addresses.
pub const ACCESS: &str = "-scan";

/// Resolves a name, ignoring case: a server to its public addresses, a group or resource to its floating
/// addresses, and `CLUSTER-scan` to the access addresses. Names resolve even while their owner is down,
/// because clients cache negative answers. `None` if there is no such name.
#[must_use]
pub fn addresses(registry: &State, name: &str) -> Option<BTreeSet<IpAddr>> {
    let settings = &registry.settings.as_ref()?.value;
    let is = |known: &str| known.eq_ignore_ascii_case(name);
    if let Some((_, server)) = registry.servers.iter().find(|(server, _)| is(server.as_str())) {
        let all = &server.config.value.addresses;
        let is_public = |network: &NetworkName| {
            settings.networks.get(network).is_some_and(|known| known.uses.contains(&NetworkUse::Public))
        };
        let public: BTreeSet<IpAddr> =
            all.iter().filter(|(network, _)| is_public(network)).map(|(_, address)| *address).collect();
        return Some(if public.is_empty() { all.values().copied().collect() } else { public });
    }
    if name.len() == settings.name.len() + ACCESS.len() && is(&format!("{}{ACCESS}", settings.name)) {
        let alone = registry.definitions.values().map(|item| &item.value.resource);
        let groups = registry.groups.values().filter_map(|group| group.config.as_ref());
        let inside = groups.flat_map(|config| config.value.resources.values());
        let access: BTreeSet<IpAddr> = alone.chain(inside).filter_map(access_address).collect();
        return Some(access).filter(|access| !access.is_empty());
    }
    let floating = |resource: &ResourceConfig, on: Option<&ServerName>| match &resource.kind {
        ResourceKind::FloatingIp(floating) => Some(on.map_or(floating.address, |server| floating.on(server))),
        _ => None,
    };
    if let Some((_, group)) = registry.groups.iter().find(|(group, _)| is(group.as_str())) {
        let config = group.config.as_ref()?;
        let on = group.ownership.value.owner.as_ref().or(config.value.servers.first());
        let found: BTreeSet<IpAddr> =
            config.value.resources.values().filter_map(|resource| floating(resource, on)).collect();
        return Some(found).filter(|found| !found.is_empty());
    }
    let (_, alone) = registry.definitions.iter().find(|(resource, _)| is(resource.as_str()))?;
    floating(&alone.value.resource, None).map(|address| BTreeSet::from([address]))
}

/// Every name that has addresses, in lower case, for a link that is shared with other hosts. Each is prefixed
/// with the cluster's name: `CLUSTER-SERVER`, like `CLUSTER-scan`.
#[must_use]
pub fn on_a_link(registry: &State) -> BTreeMap<String, BTreeSet<IpAddr>> {
    let Some(settings) = &registry.settings else { return BTreeMap::new() };
    let cluster = settings.value.name.to_ascii_lowercase();
    let names = registry.servers.keys().map(ServerName::as_str);
    let names = names.chain(registry.groups.keys().map(GroupName::as_str));
    let names = names.chain(registry.definitions.keys().map(ResourceName::as_str));
    let named = names.map(|name| (format!("{cluster}-{}", name.to_ascii_lowercase()), name.to_owned()));
    let access = format!("{cluster}{ACCESS}");
    // A server, group or resource named `scan` takes precedence over the access name.
    let all = std::iter::once((access.clone(), access)).chain(named);
    all.filter_map(|(name, known)| Some((name, addresses(registry, &known)?)))
        .filter(|(_, found)| !found.is_empty())
        .collect()
}

/// An access address: a floating address with a network and no home server.
fn access_address(resource: &ResourceConfig) -> Option<IpAddr> {
    let ResourceKind::FloatingIp(floating) = &resource.kind else { return None };
    (floating.extras.network.is_some() && floating.extras.home.is_none()).then_some(floating.address)
}
