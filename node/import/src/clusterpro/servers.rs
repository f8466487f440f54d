//! Servers, their heartbeats and the resolution of network partitions.
//!
//! Heartbeats and mirrored disks name a `device` by its number, and each server gives that an address or a path.

use std::{collections::BTreeMap, net::IpAddr};

use super::element::{Element, ordered};
use crate::{ImportError, Model, Section, link::shared_network};

/// CLUSTERPRO's own limit.
const MAX_SERVERS: usize = 32;
const MAX_DEVICES: usize = 256;

pub(super) struct Servers<'a> {
    /// In the order of their priority, each with its name in the result.
    all: Vec<(Element<'a>, String)>,
    /// By server and network.
    addresses: BTreeMap<(String, String), IpAddr>,
}

impl<'a> Servers<'a> {
    pub fn read(root: Element<'a>, model: &mut Model) -> Result<Self, ImportError> {
        let mut servers = Self { all: Vec::new(), addresses: BTreeMap::new() };
        for server in ordered(root.all("server"), "priority") {
            if servers.all.len() >= MAX_SERVERS || server.children().nth(MAX_DEVICES).is_some() {
                let message = format!("more than {MAX_SERVERS} servers, or {MAX_DEVICES} devices on one");
                return Err(ImportError::too_large(server.at(), message));
            }
            if server.name().is_empty() || servers.find(server.name()).is_some() {
                return Err(ImportError::malformed(server.at(), "a server needs a name of its own"));
            }
            let name = model.server(server.name());
            if let Some(comment) = server.text("comment") {
                model.server_section(&name).set("comment", comment);
            }
            servers.all.push((server, name));
        }
        if servers.all.is_empty() {
            let remedy = "import /opt/nec/clusterpro/etc/clp.conf of a configured cluster";
            return Err(ImportError::refused(root.at(), "the file names no server", remedy));
        }
        Ok(servers)
    }

    pub fn names(&self) -> Vec<String> {
        self.all.iter().map(|(_, name)| name.clone()).collect()
    }

    fn find(&self, raw: &str) -> Option<&String> {
        self.all.iter().find(|(server, _)| server.name().eq_ignore_ascii_case(raw)).map(|(_, name)| name)
    }

    /// The name in the result of the server `raw`, to which `user` refers.
    pub fn resolve(&self, raw: &str, user: Element<'_>) -> Option<String> {
        let found = self.find(raw).cloned();
        if found.is_none() {
            user.invalid("names a server that is not defined");
        }
        found
    }

    /// The value of the device that `user` names, on each of `servers`; `None` unless all have one.
    fn device(&self, user: Element<'a>, servers: &[String]) -> Option<Vec<&'a str>> {
        let id = user.text("device")?;
        let value = |name: &String| {
            let (server, _) = self.all.iter().find(|(_, own)| own == name)?;
            let device = server.all("device").find(|device| device.name() == id)?;
            device.take();
            ["info", "mdc/info", "disk/info"].into_iter().find_map(|path| device.text(path))
        };
        servers.iter().map(value).collect()
    }

    /// The network of the device that `user` names. Gives `servers` their addresses on it.
    pub fn network(
        &mut self,
        user: Element<'a>,
        servers: &[String],
        purpose: &'static str,
        model: &mut Model,
    ) -> Option<String> {
        let values = self.device(user, servers);
        let addresses: Option<Vec<IpAddr>> =
            values.and_then(|all| all.iter().map(|one| one.parse().ok()).collect());
        let Some(addresses) = addresses else {
            user.leave_out(
                model,
                format!("{} is left out: not every server has an IP address on it", user.path()),
            );
            return None;
        };
        let network = shared_network(model, &user.at(), &addresses, &[purpose])?;
        for (server, address) in servers.iter().zip(addresses) {
            let first = *self.addresses.entry((server.clone(), network.clone())).or_insert(address);
            if first == address {
                model.server_address(server, address);
            } else {
                let text = format!("{address} of {server} is not used: it has {first} on the same network");
                model.unsupported(user.at(), text);
            }
        }
        Some(network)
    }

    pub fn convert_heartbeats(&mut self, root: Element<'a>, model: &mut Model) {
        let is_known = |one: &Element<'_>| ["lankhb", "lanhb", "diskhb", "comhb"].contains(&one.tag());
        let heartbeats = root.find("heartbeat").into_iter().flat_map(Element::children).filter(is_known);
        let mut paths = Vec::new();
        for heartbeat in ordered(heartbeats, "priority") {
            let (kind, key, value) = match heartbeat.tag() {
                "diskhb" => ("disk", "device", self.heartbeat_device(heartbeat, model)),
                "comhb" => ("com", "device", self.heartbeat_device(heartbeat, model)),
                _ => ("lan", "network", self.network(heartbeat, &self.names(), "interconnect", model)),
            };
            let Some(value) = value else { continue };
            if paths.contains(&value) {
                model.note(heartbeat.at(), format!("{} shares the heartbeat on {value}", heartbeat.name()));
                continue;
            }
            if kind == "disk" {
                let text = format!(
                    "zero the start of {value} once CLUSTERPRO has stopped; see docs/errors/TSK-1118.md"
                );
                model.note(heartbeat.at(), text);
            }
            let section = Section::new("[[heartbeat]]").origin(&heartbeat.at()).with("kind", kind);
            model.sections.push(section.with(key, value.as_str()));
            paths.push(value);
        }
    }

    fn heartbeat_device(&self, heartbeat: Element<'a>, model: &mut Model) -> Option<String> {
        let mut devices = self.device(heartbeat, &self.names()).unwrap_or_default();
        devices.dedup();
        let why = match devices[..] {
            _ if heartbeat.tag() == "comhb" && self.all.len() != 2 => {
                "a serial line joins exactly two servers"
            }
            [device] if device.starts_with('/') => return Some(device.to_owned()),
            _ => "its device needs the same path on every server",
        };
        heartbeat.leave_out(model, format!("heartbeat {} is left out: {why}", heartbeat.name()));
        None
    }

    /// CLUSTERPRO needs an answer from any address of each list, and Tasuki from all that it has.
    pub fn convert_ping(&self, root: Element<'a>, model: &mut Model) {
        let mut addresses: Vec<&str> = Vec::new();
        let pings = ordered(root.all("networkpartition/pingnp"), "priority");
        for &ping in &pings {
            // The device only says whether a server uses it.
            let is_used = self.device(ping, &self.names()).is_some();
            if self.all.len() != 2 || !is_used {
                let why = if self.all.len() == 2 { "only one server uses it" } else { "a majority decides" };
                ping.leave_out(model, format!("{} is left out: {why}", ping.name()));
                continue;
            }
            for list in ping.all("grp") {
                let mut entries = list.all("list");
                addresses.extend(entries.next().and_then(|entry| ip_address(entry, "ip")));
                for entry in entries {
                    let text =
                        format!("an alternative address of {} is left out: all must answer", ping.name());
                    entry.leave_out(model, text);
                }
            }
        }
        addresses.sort_unstable();
        addresses.dedup();
        let (Some(ping), false) = (pings.first(), addresses.is_empty()) else { return };
        model.note(
            ping.at(),
            "the tie-break by ping allows split brain, as it did in CLUSTERPRO; prefer a witness or a voting file \
             (docs/install/two-nodes.md)",
        );
        let votes = Section::new("[votes]").origin(&ping.at()).with("tie_break", "unsafe_ping");
        model.sections.push(votes.with("addresses", addresses));
    }
}

/// Reads an IP address.
pub(super) fn ip_address<'a>(element: Element<'a>, path: &str) -> Option<&'a str> {
    let text = element.text(path)?;
    if text.parse::<IpAddr>().is_err() {
        element.find(path)?.invalid("is not an IP address");
        return None;
    }
    Some(text)
}
