//! Checks that addresses are unique and inside their networks.

use std::{collections::BTreeMap, net::IpAddr};

use tasuki_core::config::NetworkUse;
use toml::Spanned;

use crate::{
    draft::{Draft, FloatingIpDraft, KindDraft},
    net::Subnet,
    problem::Code,
    source::{Reading, Span},
};

/// The owner of an address.
#[derive(Clone)]
struct AddressOwner {
    /// As an error names it: `server kiki`, `floating address web-ip`.
    label: String,
    span: Span,
    /// Floating addresses of one resource may repeat: only one of them is up at any time.
    resource: Option<usize>,
}

pub(crate) fn check(reading: &Reading, draft: &Draft) {
    let mut users: BTreeMap<IpAddr, AddressOwner> = BTreeMap::new();
    for server in &draft.servers {
        let name = server.label();
        for (network, address) in &server.parts.addresses {
            let Some(address) = address else { continue };
            let label = format!("server {name} (network {})", network.get_ref());
            claim(reading, &mut users, address, label, None);
            let known = draft.networks.iter().find(|n| n.is_named(network.get_ref()));
            if let Some(subnet) = known.and_then(|network| network.subnet()) {
                check_in_subnet(reading, address, subnet, network.get_ref());
            }
        }
    }
    // `witnesses.rs` reports a witness that shares its address with another machine.
    for witness in &draft.witnesses {
        for address in &witness.parts.addresses {
            let (label, span) = (format!("witness {}", witness.label()), address.span());
            users.entry(*address.get_ref()).or_insert(AddressOwner { label, span, resource: None });
        }
    }
    for (number, (_, resource)) in draft.resources().enumerate() {
        let Some(KindDraft::FloatingIp(floating)) = &resource.parts.kind else { continue };
        let name = resource.label();
        for address in floating_addresses(floating) {
            claim(reading, &mut users, address, format!("floating address {name}"), Some(number));
            if check_same_family(reading, floating, address) {
                check_in_public_network(reading, draft, address, floating.parts.routed);
            }
        }
    }
}

fn floating_addresses(floating: &FloatingIpDraft) -> impl Iterator<Item = &Spanned<IpAddr>> {
    let single = floating.parts.per_server.iter().filter_map(|(_, address)| address.as_ref());
    floating.parts.address.iter().chain(single)
}

fn claim(
    reading: &Reading,
    users: &mut BTreeMap<IpAddr, AddressOwner>,
    address: &Spanned<IpAddr>,
    label: String,
    resource: Option<usize>,
) {
    let ip = *address.get_ref();
    let Some(first) = users.get(&ip) else {
        users.insert(ip, AddressOwner { label, span: address.span(), resource });
        return;
    };
    if resource.is_some() && first.resource == resource {
        return;
    }
    let (message, remedy) = match (first.resource, resource) {
        (None, Some(_)) => (
            format!("{label} uses the static address of {}", first.label),
            "choose an unused address in the network: a floating address must not be a server's own",
        ),
        _ => (format!("{label} has the same address as {}", first.label), "change one of the two addresses"),
    };
    reading
        .report(Code::DuplicateAddress, &address.span(), message)
        .found(format!("`{ip}`, first used{}", reading.source.line_suffix(&first.span)))
        .expected("a unique address")
        .remedy(remedy);
}

fn check_in_subnet(reading: &Reading, address: &Spanned<IpAddr>, subnet: Subnet, network: &str) {
    let ip = *address.get_ref();
    let message = if !subnet.contains(ip) {
        format!("this address is outside network {network}")
    } else if subnet.is_reserved(ip) {
        format!("this is the network or broadcast address of network {network}")
    } else {
        return;
    };
    reading
        .report(Code::OutsideNetwork, &address.span(), message)
        .found(format!("`{ip}`"))
        .expected(format!("a host address in {subnet}"))
        .remedy("correct the address, or the subnet of the network");
}

/// Clients reach a floating address over a public network, and its prefix comes from there, unless it is routed.
fn check_in_public_network(reading: &Reading, draft: &Draft, address: &Spanned<IpAddr>, routed: bool) {
    let ip = *address.get_ref();
    // The address might be in a network that failed to parse.
    if draft.networks.is_empty() || draft.networks.iter().any(|network| network.subnet().is_none()) {
        return;
    }
    let public: Vec<(&str, Subnet)> = draft
        .networks
        .iter()
        .filter(|network| network.config.uses.contains(&NetworkUse::Public))
        .filter_map(|network| Some((network.name.as_ref()?.get_ref().as_str(), network.subnet()?)))
        .collect();
    if let Some((name, subnet)) = public.iter().find(|(_, subnet)| subnet.contains(ip)) {
        check_in_subnet(reading, address, *subnet, name);
        return;
    }
    if routed {
        return;
    }
    let expected = if public.is_empty() {
        "a network with use = \"public\" that contains it; there is none".to_owned()
    } else {
        let list: Vec<String> = public.iter().map(|(name, subnet)| format!("{name} ({subnet})")).collect();
        format!("an address in {}", list.join(" or "))
    };
    reading
        .report(
            Code::OutsideNetwork,
            &address.span(),
            "this floating address is outside every public network",
        )
        .found(format!("`{ip}`"))
        .expected(expected)
        .remedy(
            "choose an address of a public network, or give its network use = \"public\"; \
             if a route or a load balancer delivers it, set routed = true",
        );
}

/// One resource has one prefix, so all its addresses are of one family.
fn check_same_family(reading: &Reading, floating: &FloatingIpDraft, address: &Spanned<IpAddr>) -> bool {
    let Some(main) = &floating.parts.address else { return true };
    if main.get_ref().is_ipv4() == address.get_ref().is_ipv4() {
        return true;
    }
    reading
        .report(Code::BadAddress, &address.span(), "IPv4 and IPv6 are mixed in one floating address")
        .found(format!("`{}` beside `{}`", address.get_ref(), main.get_ref()))
        .expected("addresses of one family")
        .remedy("use one resource for each address family");
    false
}
