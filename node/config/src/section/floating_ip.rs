//! `type = "floating_ip"`: a floating (virtual) IP address that moves with its group.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::LazyLock,
};

use tasuki_core::{
    config::{AddressExtras, ClusterSettings, FloatingIpConfig},
    registry::Level,
    types::{NETWORK, ResourceType},
};
use toml::Spanned;

use super::{
    server::bad_address,
    table::{self, Key},
};
use crate::{
    assemble::network_prefix,
    draft::{FloatingIpDraft, Name},
    form::Input,
    net::{max_prefix, parse_address},
    problem::Code,
    reader::Section,
    write::{
        TomlSection,
        text::{quoted, quoted_key},
    },
};

/// The kernel's limit for interface names.
const MAX_INTERFACE_NAME_LEN: usize = 15;

/// The default interface of a routed address. It has no neighbours, so nothing is probed or announced.
const ROUTED_DEVICE: &str = "lo";
const ROUTED: &str = "routed";

/// The keys. These depend on each other, so [`read`] and [`write()`] handle them.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Key<FloatingIpConfig>>> = LazyLock::new(|| vec![
    Key::special("address", Input::Text, "`ADDRESS`, or `ADDRESS%DEVICE` for a specific interface.")
        .required("address = \"ADDRESS\" or address = \"ADDRESS%DEVICE\""),
    Key::special("device", Input::Text, "The interface, if `address` has none. `bond0:web` also sets an address label.").default("the interface on that subnet"),
    Key::special(ROUTED, Input::Flag, "A route or a load balancer [delivers it](services/addresses.md#routed-addresses), so it may be outside every network. Its prefix is then 32 or 128, and its default interface `lo`.")
        .default("`false`").since(Level::RECIPES),
    Key::special("prefix", Input::Number, "The prefix length.").default("that of its network"),
    Key::special("per_server", Input::Pairs, "Per-server overrides of the address or interface: `{ SERVER = \"ADDRESS%DEVICE\" }`."),
]);

pub(crate) fn defaults() -> FloatingIpConfig {
    let address = Ipv4Addr::UNSPECIFIED.into();
    FloatingIpConfig { address, prefix: 0, device: None, per_server: [].into(), extras: Default::default() }
}

pub(crate) fn read(section: &Section<'_>, of: &ResourceType) -> FloatingIpDraft {
    let mut config = defaults();
    table::read(section, KEYS.iter(), &mut config);
    let (address, mut device) = match section.string("address") {
        Some(text) => split(section, &text, &section.label("address")),
        None => (None, None),
    };
    if let Some(other) = section.string("device") {
        if let Some(device) = &device {
            section
                .report(Code::BadValue, &other.span(), format!("{} names two interfaces", section.what))
                .found(format!("`{device}` and `{}`", other.get_ref()))
                .expected("one interface")
                .remedy("remove `device`, or the `%` suffix of the address");
        }
        device = validate_device(section, other.get_ref(), &other, &section.label("device")).or(device);
    }
    let routed = section.boolean(ROUTED).is_some_and(Spanned::into_inner);
    let mut prefix = prefix(section, address.as_ref());
    if routed {
        device = device.or_else(|| Some(ROUTED_DEVICE.to_owned()));
        prefix = address.as_ref().map(|address| routed_prefix(section, address, prefix));
    }
    if let (Some(address), Some(prefix), None) = (&address, &prefix, &device) {
        check_host_prefix(section, address, prefix);
    }
    if let (Some(device), Some(address)) = (&device, &address) {
        check_label(section, device, address);
    }
    // The additional keys of `vip` and `scan_vip`.
    let own = |key: &str| {
        let row = of.attributes.iter().find(|row| row.name == key && of.gives_way())?;
        section.require(key, &format!("{key} = \"…\": {}", row.doc.trim_end_matches('.')));
        section.string(key)
    };
    let (home, network) = (own("home"), own(NETWORK));
    let per_server = per_server(section);
    let devices =
        per_server.iter().filter_map(|(server, (_, device))| Some((server.clone(), device.clone()?)));
    FloatingIpDraft {
        config: FloatingIpConfig { device, ..config },
        home,
        network,
        devices: devices.collect(),
        prefix,
        routed,
        address,
        per_server: per_server.into_iter().map(|(server, (address, _))| (server, address)).collect(),
    }
}

pub(crate) fn write(section: &mut TomlSection, floating: &FloatingIpConfig, settings: &ClusterSettings) {
    let AddressExtras { home, network, devices } = &floating.extras;
    let with_device = |device: &String| format!("{}%{device}", floating.address);
    let routed = floating.is_routed(&settings.networks);
    let address = match &floating.device {
        Some(device) if routed && device == ROUTED_DEVICE => floating.address.to_string(),
        Some(device) if !section.presets.contains_key("device") => with_device(device),
        _ => floating.address.to_string(),
    };
    section.text("address", &address);
    if let Some(home) = home {
        section.pair_unless_default("", "home", quoted(home.as_str()));
    }
    if let Some(network) = network {
        section.pair_unless_default("", NETWORK, quoted(network.as_str()));
    }
    if let Some(device) = floating.device.as_ref().filter(|_| section.presets.contains_key("device")) {
        section.pair_unless_default("", "device", quoted(device));
    }
    let own = network_prefix(floating.address, &settings.networks);
    let own = own.map(|prefix| prefix.to_string()).unwrap_or_default();
    if routed {
        section.pair(ROUTED, "true");
    }
    if !routed || section.presets.contains_key("prefix") {
        section.pair_unless_default(&own, "prefix", floating.prefix.to_string());
    }
    if !floating.per_server.is_empty() {
        let entries = floating.per_server.iter().map(|(server, address)| {
            let device = devices.get(server).map(|device| format!("%{device}")).unwrap_or_default();
            (quoted_key(server.as_str()), quoted(&format!("{address}{device}")))
        });
        section.table("per_server", entries);
    }
    table::write(section, KEYS.iter(), floating, Some(&defaults()));
}

/// An address and an interface, each if valid.
type Parts = (Option<Spanned<IpAddr>>, Option<String>);

/// The per-server overrides.
fn per_server(section: &Section<'_>) -> Vec<(Name, Parts)> {
    let Some(table) = section.table("per_server", "a table { SERVER = \"ADDRESS\", … }") else {
        return Vec::new();
    };
    let entries = table.entries().map(|(server, value)| {
        let label = format!("`{}` in {}", server.get_ref(), table.what);
        let expected = "an address in quotes, such as \"10.1.0.85\" or \"fd00::85\"";
        let text = table.as_string(value, &label, expected);
        (server, text.map_or((None, None), |text| split(&table, &text, &label)))
    });
    entries.collect()
}

/// `ADDRESS` or `ADDRESS%DEVICE`.
pub(crate) fn split(section: &Section<'_>, text: &Spanned<String>, label: &str) -> Parts {
    let (address, device) = match text.get_ref().split_once('%') {
        Some((address, device)) => (address, Some(device)),
        None => (text.get_ref().as_str(), None),
    };
    let device = device.and_then(|device| validate_device(section, device, text, label));
    match parse_address(address) {
        Ok(address) => (Some(Spanned::new(text.span(), address)), device),
        Err(mut remedy) => {
            if let Some((before, prefix)) = address.split_once('/')
                && label == section.label("address")
            {
                remedy = format!("write address = \"{before}\" and prefix = {prefix}");
            }
            bad_address(section, text, label, remedy);
            (None, None)
        }
    }
}

/// Validates an interface name with an optional address label.
fn validate_device(
    section: &Section<'_>,
    device: &str,
    text: &Spanned<String>,
    label: &str,
) -> Option<String> {
    let plain = |name: &str| {
        !name.is_empty() && !name.contains(|c: char| "/:".contains(c) || c.is_whitespace() || c.is_control())
    };
    let (name, alias) = device.split_once(':').map_or((device, None), |(name, alias)| (name, Some(alias)));
    if device.len() <= MAX_INTERFACE_NAME_LEN && plain(name) && alias.is_none_or(plain) {
        return Some(device.to_owned());
    }
    section
        .report(Code::BadAddress, &text.span(), format!("{label} has no valid interface name"))
        .found(if device.is_empty() { "nothing".to_owned() } else { format!("`{device}`") })
        .expected("the name of a network interface, such as \"bond0\", or with a label: \"bond0:web\"")
        .remedy(match device.len() > MAX_INTERFACE_NAME_LEN && plain(name) {
            true => format!("use a name of at most {MAX_INTERFACE_NAME_LEN} characters, including its label"),
            false => "name an interface, or omit it".to_owned(),
        });
    None
}

/// Only IPv4 addresses can have labels.
fn check_label(section: &Section<'_>, device: &str, address: &Spanned<IpAddr>) {
    let Some((name, _)) = device.split_once(':').filter(|_| address.get_ref().is_ipv6()) else { return };
    section
        .report(Code::BadAddress, &address.span(), format!("{} cannot have a label", section.what))
        .found(format!("`{device}` for an IPv6 address"))
        .expected("a label only on an IPv4 address")
        .remedy(format!("write `{name}`"));
}

/// The interface is found by its subnet, which fails for a subnet of one address.
fn check_host_prefix(section: &Section<'_>, address: &Spanned<IpAddr>, prefix: &Spanned<u8>) {
    let address = address.get_ref();
    if *prefix.get_ref() < max_prefix(*address) || address.is_loopback() || section.has_key("device") {
        return;
    }
    let message = format!("{} matches no interface", section.what);
    section
        .report(Code::BadAddress, &prefix.span(), message)
        .found(format!("`prefix = {}`, a subnet with only this address", prefix.get_ref()))
        .expected("a subnet in which the servers have addresses, or a `device`")
        .remedy("remove `prefix` to use that of its network, or set the interface: device = \"…\"");
}

fn prefix(section: &Section<'_>, address: Option<&Spanned<IpAddr>>) -> Option<Spanned<u8>> {
    let most = address.map_or(128, |address| max_prefix(*address.get_ref()));
    let prefix = section.integer("prefix", 1..=u32::from(most))?;
    let number = u8::try_from(*prefix.get_ref()).ok()?;
    Some(Spanned::new(prefix.span(), number))
}

/// A shorter prefix would make the server answer for, or route to itself, the address's neighbours.
fn routed_prefix(
    section: &Section<'_>,
    address: &Spanned<IpAddr>,
    given: Option<Spanned<u8>>,
) -> Spanned<u8> {
    let host = max_prefix(*address.get_ref());
    if let Some(given) = given.filter(|given| *given.get_ref() != host) {
        section
            .report(
                Code::BadAddress,
                &given.span(),
                format!("{} is routed, so it has no subnet", section.what),
            )
            .found(format!("`prefix = {}`", given.get_ref()))
            .expected(format!("`prefix = {host}`, or none"))
            .remedy("remove `prefix`");
    }
    Spanned::new(address.span(), host)
}
