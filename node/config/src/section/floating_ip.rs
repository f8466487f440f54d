//! `type = "floating_ip"`: a floating (virtual) IP address that moves with its group.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::LazyLock,
};

use tasuki_core::{
    config::{ClusterSettings, FloatingIpConfig},
    ids::{ResourceName, ServerName},
    registry::Level,
    types::{NETWORK, ResourceType, SCAN_VIP, VIP},
};
use toml::Spanned;

use super::{
    server::bad_address,
    table::{self, FLAG, Key, key, reference},
};
use crate::{
    assemble::network_prefix,
    draft::{FloatingIpDraft, FloatingIpParts},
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

type Row = Key<FloatingIpConfig, FloatingIpParts>;

/// The keys. How each is written depends on the others and on the networks, so [`write()`] does that.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::new("address", Input::Text, "`ADDRESS`, or `ADDRESS%DEVICE` for a specific interface.", address)
        .required("address = \"ADDRESS\" or address = \"ADDRESS%DEVICE\""),
    Row::new("device", Input::Text, "The interface, if `address` has none. `bond0:web` also sets an address label.", device).default("the interface on that subnet"),
    Row::stored(ROUTED, Input::Flag, "A route or a load balancer [delivers it](services/addresses.md#routed-addresses), so it may be outside every network. Its prefix is then 32 or 128, and its default interface `lo`.", FLAG.read, |to, routed| to.parts.routed = routed)
        .default("`false`").since(Level::RECIPES),
    Row::new("prefix", Input::Number, "The prefix length.", prefix).default("that of its network"),
    Row::new("per_server", Input::Pairs, "Per-server overrides of the address or interface: `{ SERVER = \"ADDRESS%DEVICE\" }`.", per_server),
]);

/// The additional keys of `vip` and `scan_vip`. Forms and the manual take them from the attributes of these types.
#[rustfmt::skip]
static VIP_KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    key!(FloatingIpConfig.extras.home as "home", reference::<ServerName>()).only_for(&[VIP])
        .required("home = \"…\": The server whose address it is"),
    key!(FloatingIpConfig.extras.network as NETWORK, reference::<ResourceName>()).only_for(&[VIP, SCAN_VIP])
        .required("network = \"…\": The resource of type `network` that it needs"),
]);

pub(crate) fn defaults() -> FloatingIpConfig {
    let address = Ipv4Addr::UNSPECIFIED.into();
    FloatingIpConfig { address, prefix: 0, device: None, per_server: [].into(), extras: Default::default() }
}

pub(crate) fn read(section: &Section<'_>, of: &ResourceType) -> FloatingIpDraft {
    let keys = KEYS.iter().chain(VIP_KEYS.iter().filter(|key| key.applies_to(of.name)));
    let mut draft = table::read(section, keys, defaults());
    let (device, FloatingIpParts { address, prefix, routed, .. }) =
        (&mut draft.config.device, &mut draft.parts);
    if *routed {
        device.get_or_insert_with(|| ROUTED_DEVICE.to_owned());
        *prefix = address.as_ref().map(|address| routed_prefix(section, address, prefix.take()));
    }
    match (address, prefix, device) {
        (Some(address), Some(prefix), None) => check_host_prefix(section, address, prefix),
        (Some(address), _, Some(device)) => check_label(section, device, address),
        _ => {}
    }
    draft
}

pub(crate) fn write(section: &mut TomlSection, floating: &FloatingIpConfig, settings: &ClusterSettings) {
    let devices = &floating.extras.devices;
    let with_device = |device: &String| format!("{}%{device}", floating.address);
    let routed = floating.is_routed(&settings.networks);
    let address = match &floating.device {
        Some(device) if routed && device == ROUTED_DEVICE => floating.address.to_string(),
        Some(device) if !section.presets.contains_key("device") => with_device(device),
        _ => floating.address.to_string(),
    };
    section.text("address", &address);
    table::write(section, VIP_KEYS.iter(), floating, None);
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
}

/// An address and an interface, each if valid.
type Parts = (Option<Spanned<IpAddr>>, Option<String>);

pub(super) fn address(section: &Section<'_>, key: &str, to: &mut FloatingIpDraft) -> Option<()> {
    (to.parts.address, to.config.device) = split(section, &section.string(key)?, &section.label(key));
    to.config.address = *to.parts.address.as_ref()?.get_ref();
    Some(())
}

fn device(section: &Section<'_>, key: &str, to: &mut FloatingIpDraft) -> Option<()> {
    let device = section.string(key)?;
    if let Some(suffix) = &to.config.device {
        section
            .report(Code::BadValue, &device.span(), format!("{} names two interfaces", section.what))
            .found(format!("`{suffix}` and `{}`", device.get_ref()))
            .expected("one interface")
            .remedy("remove `device`, or the `%` suffix of the address");
    }
    to.config.device = Some(validate_device(section, device.get_ref(), &device, &section.label(key))?);
    Some(())
}

fn per_server(section: &Section<'_>, key: &str, to: &mut FloatingIpDraft) -> Option<()> {
    let table = section.table(key, "a table { SERVER = \"ADDRESS\", … }")?;
    for (server, value) in table.entries() {
        let label = table.entry_label(&server);
        let expected = "an address in quotes, such as \"10.1.0.85\" or \"fd00::85\"";
        let text = table.as_string(value, &label, expected);
        let (address, device) = text.map_or((None, None), |text| split(&table, &text, &label));
        to.config.extras.devices.extend(device.map(|device| (server.get_ref().as_str().into(), device)));
        to.parts.per_server.push((server, address));
    }
    Some(())
}

/// `ADDRESS` or `ADDRESS%DEVICE`.
fn split(section: &Section<'_>, text: &Spanned<String>, label: &str) -> Parts {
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

fn prefix(section: &Section<'_>, key: &str, to: &mut FloatingIpDraft) -> Option<()> {
    let most = to.parts.address.as_ref().map_or(128, |address| max_prefix(*address.get_ref()));
    let prefix = section.integer(key, 1..=u32::from(most))?;
    to.parts.prefix = Some(Spanned::new(prefix.span(), u8::try_from(*prefix.get_ref()).ok()?));
    Some(())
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
