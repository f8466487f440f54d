//! Converts virtual addresses and routes.

use std::net::{IpAddr, Ipv4Addr};

use super::{Converter, Group, tree::Statement};
use crate::{
    Kind, Section,
    subnet::{Subnet, parse_prefixed, width},
};

/// The kernel's limit, which includes a label.
const MAX_INTERFACE_LEN: usize = 15;

pub(super) fn entries(instance: &Statement) -> impl Iterator<Item = &Statement> {
    instance.entries("virtual_ipaddress").chain(instance.entries("virtual_ipaddress_excluded"))
}

/// The word after an option of an entry.
pub(super) fn option<'a>(entry: &'a Statement, name: &str) -> Option<&'a str> {
    entry.words.iter().skip_while(|word| *word != name).nth(1).map(String::as_str)
}

fn is_interface(name: &str) -> bool {
    (1..=MAX_INTERFACE_LEN).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'))
}

impl<'a> Converter<'a> {
    pub(super) fn addresses_and_routes(&mut self, group: &Group<'a>) -> Vec<Section> {
        let (mut resources, mut own) = (Vec::new(), Vec::new());
        for instance in &group.instances {
            self.number::<u8>(instance, "virtual_router_id");
            self.number::<u8>(instance, "priority");
            let interface = instance.find("interface").and_then(|one| {
                if one.words.len() > 2 {
                    self.reject(one, &one.words[1..].join(" "), "the name of an interface");
                    return None;
                }
                self.interface(one, one.word(1))
            });
            for entry in entries(instance) {
                if let Some((address, section)) = self.address(instance, entry, interface) {
                    own.push(address);
                    resources.push(section);
                }
            }
        }
        for instance in &group.instances {
            for entry in instance.entries("virtual_routes") {
                match route(entry, &own) {
                    Some(keys) => {
                        let mut section = self.resource(instance, entry, "route", "route");
                        section.entries.extend(keys.entries);
                        resources.push(section);
                    }
                    None => {
                        let text = format!(
                            "the route `{}`: a `route` needs an IPv4 address of its group as `src`, and has no \
                             options but `via` and `metric`",
                            entry.text()
                        );
                        self.model.unsupported(entry.at.clone(), text);
                    }
                }
            }
        }
        resources
    }

    /// A member of a group, named after the instance or sync group that it comes from.
    pub(super) fn resource(
        &mut self,
        owner: &Statement,
        from: &Statement,
        suffix: &str,
        kind: &str,
    ) -> Section {
        let name = self.model.new_name(Kind::Resource, &format!("{}-{suffix}", owner.word(1)));
        Section::new("[[group.resource]]").origin(&from.at).with("name", name).with("type", kind)
    }

    pub(super) fn interface<'n>(&mut self, statement: &Statement, name: &'n str) -> Option<&'n str> {
        if !is_interface(name) {
            self.reject(statement, name, "the name of an interface");
            return None;
        }
        Some(name)
    }

    fn address(
        &mut self,
        instance: &Statement,
        entry: &Statement,
        interface: Option<&str>,
    ) -> Option<(IpAddr, Section)> {
        let Some((address, prefix)) = parse_prefixed(entry.keyword()) else {
            self.reject(entry, entry.keyword(), "an IP address");
            return None;
        };
        if !self.addresses.insert(address) {
            self.model.unsupported(entry.at.clone(), format!("{address} again: an address has one owner"));
            return None;
        }
        let device = option(entry, "dev").map_or(interface, |name| self.interface(entry, name));
        let label = option(entry, "label").filter(|label| {
            let fits = |(name, alias): (&str, &str)| Some(name) == device && is_interface(alias);
            address.is_ipv4() && label.len() <= MAX_INTERFACE_LEN && label.split_once(':').is_some_and(fits)
        });
        let mut others = Vec::new();
        let mut words = entry.words[1..].iter().map(String::as_str);
        while let Some(word) = words.next() {
            match word {
                "dev" => _ = words.next(),
                "label" if label.is_some() => _ = words.next(),
                _ => others.push(word),
            }
        }
        if !others.is_empty() {
            self.model.unsupported(entry.at.clone(), format!("`{}` of address {address}", others.join(" ")));
        }
        self.model.network(address, prefix, &["public"]);
        let mut section =
            self.resource(instance, entry, "ip", "floating_ip").with("address", address.to_string());
        if let Some(device) = label.or(device) {
            section.set("device", device);
        }
        // keepalived's default is a prefix of one host, by which no interface can be found.
        let prefix = prefix.unwrap_or(width(address));
        if prefix > 0 && (device.is_some() || prefix < width(address)) {
            section.set("prefix", prefix);
        }
        Some((address, section))
    }
}

/// The keys of a `route`, if it can express the entry. Its interface follows from its source.
fn route(entry: &Statement, own: &[IpAddr]) -> Option<Section> {
    let mut keys = Section::new("");
    let mut words = entry.words.iter().map(String::as_str);
    while let Some(word) = words.next() {
        match word {
            "src" => {
                let source: Ipv4Addr = words.next()?.parse().ok()?;
                keys.set("source", own.contains(&source.into()).then(|| source.to_string())?);
            }
            "via" | "gw" => keys.set("via", words.next()?.parse::<Ipv4Addr>().ok()?.to_string()),
            "metric" => keys.set("metric", words.next()?.parse::<i32>().ok().filter(|metric| *metric > 0)?),
            "dev" => _ = words.next()?,
            "to" => {}
            _ if keys.get("to").is_some() => return None,
            "default" => keys.set("to", word),
            _ => {
                let (address, prefix) = parse_prefixed(word).filter(|(address, _)| address.is_ipv4())?;
                keys.set("to", Subnet::around(address, prefix.unwrap_or(32)).to_string());
            }
        }
    }
    (keys.get("to").is_some() && keys.get("source").is_some()).then_some(keys)
}
