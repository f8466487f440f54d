//! A DRBD resource, with the settings that its hosts and volumes inherit resolved.

use std::{collections::BTreeMap, net::IpAddr};

use super::syntax::Statement;
use crate::{ImportError, Location};

/// DRBD's own limit.
const MAX_HOSTS: usize = 32;
const MAX_VOLUMES: usize = 64;

/// Blocks that hold nothing but options.
const OPTION_BLOCKS: [&str; 6] = ["net", "disk", "syncer", "startup", "handlers", "options"];

#[derive(Debug)]
pub(crate) struct Resource {
    pub(crate) name: String,
    pub(crate) at: Location,
    pub(super) hosts: Vec<Host>,
    /// Its own, in the order of the file.
    pub(super) options: Vec<Setting>,
    /// Those of `common` that are converted.
    pub(super) inherited: Vec<Setting>,
    /// It has `floating` or `stacked-on-top-of` sections, which name no server.
    pub(super) has_nameless_hosts: bool,
}

#[derive(Debug)]
pub(super) struct Host {
    pub name: String,
    pub at: Location,
    pub address: Option<IpAddr>,
    pub volumes: Volumes,
}

pub(super) type Volumes = BTreeMap<u32, Volume>;

#[derive(Clone, Debug, Default)]
pub(super) struct Volume {
    /// Such as `/dev/drbd0`.
    pub device: Option<String>,
    /// The backing device, or `none`.
    disk: Option<String>,
}

impl Volume {
    pub fn disk(&self) -> Option<&str> {
        self.disk.as_deref().filter(|disk| *disk != "none")
    }
}

/// An option, or any other statement that does not describe a host or a volume.
#[derive(Clone, Debug)]
pub(super) struct Setting {
    pub at: Location,
    /// The enclosing block of options; empty outside one.
    pub block: String,
    pub key: String,
    /// Empty for a flag.
    pub value: String,
}

impl Setting {
    fn of(block: &str, statement: &Statement) -> Self {
        let value = statement.arguments.first().cloned().unwrap_or_default();
        Self { at: statement.at.clone(), block: block.to_owned(), key: statement.keyword.clone(), value }
    }
}

/// Adds a block of options, or else the statement itself.
pub(super) fn add_settings(statement: &Statement, settings: &mut Vec<Setting>) -> Result<(), ImportError> {
    if statement.block.is_some() && !statement.arguments.is_empty() && statement.keyword != "proxy" {
        return Err(statement.malformed("has both a value and a block; is a `;` missing?"));
    }
    let (block, statements) = match &statement.block {
        Some(options) if OPTION_BLOCKS.contains(&statement.keyword.as_str()) => {
            (statement.keyword.as_str(), options.as_slice())
        }
        _ => ("", std::slice::from_ref(statement)),
    };
    for option in statements {
        // A missing `;` would hide the next option.
        if option.block.is_none() && !option.arguments.is_empty() {
            option.argument()?;
        }
        settings.push(Setting::of(block, option));
    }
    Ok(())
}

impl Resource {
    pub(super) fn read(statement: &Statement) -> Result<Self, ImportError> {
        let mut resource = Self {
            name: statement.argument()?.to_owned(),
            at: statement.at.clone(),
            hosts: Vec::new(),
            options: Vec::new(),
            inherited: Vec::new(),
            has_nameless_hosts: false,
        };
        let body = block_of(statement)?;
        let mut shared = Volumes::new();
        for one in body {
            match one.keyword.as_str() {
                "on" => resource.read_host(one)?,
                "floating" | "stacked-on-top-of" => resource.has_nameless_hosts = true,
                // Every pair of hosts is connected, which two replicas always are.
                "connection-mesh" => {
                    let mut rest = block_of(one)?.iter().filter(|inner| inner.keyword != "hosts");
                    rest.try_for_each(|inner| add_settings(inner, &mut resource.options))?;
                }
                "connection" => {}
                _ => resource.read_storage(one, &mut shared, 0)?,
            }
        }
        for connection in body.iter().filter(|one| one.keyword == "connection") {
            resource.read_connection(connection)?;
        }
        for host in &mut resource.hosts {
            for (number, inherited) in &shared {
                let own = host.volumes.entry(*number).or_default();
                own.device = own.device.take().or_else(|| inherited.device.clone());
                own.disk = own.disk.take().or_else(|| inherited.disk.clone());
            }
        }
        Ok(resource)
    }

    fn read_host(&mut self, statement: &Statement) -> Result<(), ImportError> {
        // Several names mean servers that share the backing device, of which one is active.
        let name = match statement.arguments.as_slice() {
            [] => return Err(statement.malformed("needs a host name")),
            [name] => name.clone(),
            _ => {
                self.has_nameless_hosts = true;
                return Ok(());
            }
        };
        if self.hosts.iter().any(|host| host.name.eq_ignore_ascii_case(&name)) {
            return Err(statement.malformed(&format!("names the host {name} a second time")));
        }
        if self.hosts.len() >= MAX_HOSTS {
            return Err(ImportError::too_large(statement.at.clone(), format!("more than {MAX_HOSTS} hosts")));
        }
        let mut host = Host { name, at: statement.at.clone(), address: None, volumes: Volumes::new() };
        for one in block_of(statement)? {
            match one.keyword.as_str() {
                "address" => host.address = Some(address(one, &one.arguments)?),
                "node-id" => {
                    one.argument()?;
                }
                _ => self.read_storage(one, &mut host.volumes, 0)?,
            }
        }
        self.hosts.push(host);
        Ok(())
    }

    /// Reads a statement of a resource, a host or the volume `number`.
    fn read_storage(
        &mut self,
        statement: &Statement,
        volumes: &mut Volumes,
        number: u32,
    ) -> Result<(), ImportError> {
        match (statement.keyword.as_str(), &statement.block) {
            ("volume", Some(body)) => {
                let number =
                    statement.argument()?.parse().map_err(|_| statement.malformed("needs a number"))?;
                if volumes.len() >= MAX_VOLUMES {
                    return Err(ImportError::too_large(
                        statement.at.clone(),
                        format!("more than {MAX_VOLUMES} volumes"),
                    ));
                }
                volumes.entry(number).or_default();
                for one in body {
                    self.read_storage(one, volumes, number)?;
                }
            }
            ("device", None) => volumes.entry(number).or_default().device = Some(device(statement)?),
            ("disk", None) => {
                let disk = statement.argument()?;
                if disk != "none" && !disk.starts_with('/') {
                    return Err(statement.malformed("needs an absolute path, or `none`"));
                }
                volumes.entry(number).or_default().disk = Some(disk.to_owned());
            }
            // DRBD's metadata is never reused. An external one may have an index: `/dev/sdb1 [0]`.
            ("meta-disk" | "flexible-meta-disk", None) => {
                let mut index = statement.arguments.iter().skip(1).flat_map(|word| word.chars());
                if !index.all(|c| c.is_ascii_digit() || c == '[' || c == ']') {
                    statement.argument()?;
                }
            }
            _ => add_settings(statement, &mut self.options)?,
        }
        Ok(())
    }

    /// Reads a `connection`, or a `path` or `volume` in one. Its `host` statements may have the addresses.
    fn read_connection(&mut self, statement: &Statement) -> Result<(), ImportError> {
        for one in block_of(statement)? {
            match (one.keyword.as_str(), one.arguments.as_slice()) {
                ("path" | "volume", _) => self.read_connection(one)?,
                ("host", [name, keyword, rest @ ..]) if keyword == "address" => {
                    let found = address(one, rest)?;
                    let host = self.host(name).ok_or_else(|| {
                        one.malformed(&format!("names {name}, which has no `on` of its own"))
                    })?;
                    if *host.address.get_or_insert(found) != found {
                        self.options.push(Setting::of(&statement.keyword, one));
                    }
                }
                ("host", _) => {}
                // This selects a host by the address that it already has.
                ("address", words) => _ = address(one, words)?,
                _ => add_settings(one, &mut self.options)?,
            }
        }
        Ok(())
    }

    /// The host with this name, or else the only one that has it as its name without the domain.
    fn host(&mut self, name: &str) -> Option<&mut Host> {
        if let Some(index) = self.hosts.iter().position(|host| host.name.eq_ignore_ascii_case(name)) {
            return self.hosts.get_mut(index);
        }
        let is_short = |host: &&mut Host| {
            host.name.split_once('.').is_some_and(|(short, _)| short.eq_ignore_ascii_case(name))
        };
        let mut hosts = self.hosts.iter_mut().filter(is_short);
        hosts.next().filter(|_| hosts.next().is_none())
    }

    /// The option in effect: the resource's own, or else that of `common`.
    pub(super) fn option(&self, key: &str) -> Option<&Setting> {
        self.inherited.iter().chain(&self.options).rfind(|option| option.key == key)
    }

    /// The hosts that have a backing device.
    pub(super) fn storage_hosts(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().filter(|host| host.volumes.values().any(|volume| volume.disk().is_some()))
    }

    /// The names of the hosts that get a replica.
    pub(crate) fn replicas(&self) -> Vec<&str> {
        self.storage_hosts()
            .take(tasuki_core::internal::replica_sets::MAX_REPLICAS)
            .map(|host| host.name.as_str())
            .collect()
    }

    /// The volume that a device path names.
    pub(crate) fn volume_of(&self, device: &str) -> Option<u32> {
        let by_name = format!("/dev/drbd/by-res/{}", self.name);
        let by_disk = device.strip_prefix("/dev/drbd/by-disk/").map(|disk| format!("/dev/{disk}"));
        let mut volumes = self.hosts.iter().flat_map(|host| &host.volumes);
        let found = volumes.find(|(number, volume)| {
            volume.device.as_deref() == Some(device)
                || device == by_name
                || device == format!("{by_name}/{number}")
                || by_disk.as_deref().is_some_and(|disk| volume.disk() == Some(disk))
        });
        found.map(|(number, _)| *number)
    }
}

pub(super) fn block_of(statement: &Statement) -> Result<&[Statement], ImportError> {
    statement.block.as_deref().ok_or_else(|| statement.malformed("needs a block"))
}

/// `/dev/drbd0`, `minor 0`, or both. The path may lack its `/dev/`.
fn device(statement: &Statement) -> Result<String, ImportError> {
    let words: Vec<&str> = statement.arguments.iter().map(String::as_str).collect();
    match words[..] {
        [path] | [path, "minor", _] if path.starts_with("/dev/") => Ok(path.to_owned()),
        [name] | [name, "minor", _] if name.starts_with("drbd") => Ok(format!("/dev/{name}")),
        ["minor", minor] if minor.parse::<u32>().is_ok() => Ok(format!("/dev/drbd{minor}")),
        _ => Err(statement.malformed("needs a path under /dev, or `minor` and a number")),
    }
}

/// `[FAMILY] ADDRESS:PORT [via proxy …]`. All mirrored disks share one port, so DRBD's is not kept.
fn address(statement: &Statement, words: &[String]) -> Result<IpAddr, ImportError> {
    let words: Vec<&str> = words.iter().map(String::as_str).take_while(|word| *word != "via").collect();
    let found = match words[..] {
        [text] | ["ipv4" | "ipv6" | "ssocks" | "sdp", text] => text.rsplit_once(':'),
        _ => None,
    };
    found
        .filter(|(_, port)| port.parse::<u16>().is_ok())
        .and_then(|(address, _)| address.trim_matches(['[', ']']).parse().ok())
        .ok_or_else(|| statement.malformed("needs an IP address and a port, such as 10.0.0.1:7789"))
}
