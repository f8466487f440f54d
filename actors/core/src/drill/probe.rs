//! Chooses the check with which a drill's client measures the outage.

use std::{collections::BTreeMap, net::IpAddr, str::FromStr, time::Duration};

use serde::{Deserialize, Serialize};

use super::record::DrillFault;
use crate::{
    config::{GroupConfig, MonitorConfig, MonitorKind, RecoveryTarget, TypedConfig, Value},
    ids::GroupName,
    monitor::ProbeRequest,
    registry::State,
};

/// The monitor types that take an `address`, and need neither a login nor another program.
const PROTOCOLS: [&str; 10] =
    ["tcp", "postgresql", "mysql", "smtp", "pop3", "imap4", "ftp", "dns", "ldap", "nfs"];
/// The client logs in nowhere: the password is on the servers, and may not be for it.
const LOGIN_KEYS: [&str; 4] = ["user", "password_file", "database", "query"];

/// A check of a service from outside.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillProbe {
    /// For display, such as `tcp://10.1.0.88:6379`.
    pub target: String,
    /// The monitor's type with its values.
    pub check: TypedConfig,
}

impl DrillProbe {
    /// A check of the group's floating address: that of one of its monitors, or else a ping. `None` if the group
    /// has no address that moves with it, or a ping would miss the fault.
    #[must_use]
    pub fn of(state: &State, group: &GroupName, fault: DrillFault) -> Option<Self> {
        let config = &state.groups.get(group)?.config.as_ref()?.value;
        let mut addresses: Vec<IpAddr> =
            config.addresses_on(config.servers.first()?).map(|(_, a)| a).collect();
        addresses.retain(|address| {
            config
                .servers
                .iter()
                .all(|server| config.addresses_on(server).any(|(_, other)| other == *address))
        });
        let first = *addresses.first()?;
        let from_monitor = |monitor: &MonitorConfig| {
            let MonitorKind::Look(check) = &monitor.kind else { return None };
            Self::redirected(check, |host| {
                let address = host.parse::<IpAddr>().ok();
                let is_local = host == "localhost" || host.starts_with('/');
                let is_local = is_local || address.is_some_and(|address| address.is_loopback());
                let floating = address.filter(|address| addresses.contains(address));
                floating.or((is_local && watches(monitor, group, config)).then_some(first))
            })
        };
        let found = state.monitors.values().find_map(|monitor| from_monitor(&monitor.config.value));
        found.or_else(|| (fault != DrillFault::Service).then(|| Self::ping(first)))
    }

    /// Whether an answer shows only that the address is up.
    #[must_use]
    pub fn is_ping(&self) -> bool {
        self.check.name.as_str() == "ip"
    }

    fn ping(address: IpAddr) -> Self {
        let check = ProbeRequest::ip(&[address], false, Duration::ZERO).what;
        Self { target: format!("ping://{}", bracketed(address)), check }
    }

    /// A monitor's check, sent to the address that `redirect` gives for its host.
    fn redirected(check: &TypedConfig, redirect: impl Fn(&str) -> Option<IpAddr>) -> Option<Self> {
        let mut check = TypedConfig { per_server: BTreeMap::new(), ..check.clone() };
        check.values.retain(|key, _| !LOGIN_KEYS.contains(&key.as_str()));
        let (key, value, target) = if check.name.as_str() == "http" {
            let (scheme, host, rest) = split_url(check.text("url"))?;
            let url = format!("{scheme}://{}{rest}", bracketed(redirect(host)?));
            ("url", url.clone(), url)
        } else if PROTOCOLS.contains(&check.name.as_str()) {
            let address = redirect(check.text("address"))?;
            let port = check.number("port").map_or_else(String::new, |port| format!(":{port}"));
            if port.is_empty() && check.name.as_str() == "tcp" {
                return None; // a socket
            }
            ("address", address.to_string(), format!("{}://{}{port}", check.name, bracketed(address)))
        } else {
            return None;
        };
        check.values.insert(key.to_owned(), Value::String(value));
        Some(Self { target, check })
    }
}

impl FromStr for DrillProbe {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || {
            format!("{text:?} is not a target such as http://HOST/PATH, tcp://HOST:PORT or ping://ADDRESS")
        };
        let (scheme, host, rest) = split_url(text).ok_or_else(wrong)?;
        let word = |key: &str, value: &str| (key.to_owned(), Value::String(value.to_owned()));
        let (name, values) = match scheme {
            "ping" if rest.is_empty() => return host.parse().map(Self::ping).map_err(|_| wrong()),
            "http" | "https" => ("http", BTreeMap::from([word("url", text), word("status", "200-399")])),
            _ if PROTOCOLS.contains(&scheme) => {
                let mut values = BTreeMap::from([word("address", host)]);
                if !rest.is_empty() {
                    let port = rest.strip_prefix(':').and_then(|port| port.parse::<u16>().ok());
                    let port = port.filter(|port| *port > 0).ok_or_else(wrong)?;
                    values.insert("port".to_owned(), Value::Integer(port.into()));
                }
                (scheme, values)
            }
            _ => return Err(wrong()),
        };
        let check = TypedConfig { name: name.into(), values, per_server: BTreeMap::new() };
        Ok(Self { target: text.to_owned(), check })
    }
}

/// Whether a monitor checks or recovers this group in particular.
pub(super) fn watches(monitor: &MonitorConfig, group: &GroupName, config: &GroupConfig) -> bool {
    let recovers = match &monitor.recovery.target {
        RecoveryTarget::Resource(resource) => config.resources.contains_key(resource),
        RecoveryTarget::Group(name) => name == group,
        RecoveryTarget::Cluster => false,
    };
    monitor.target.as_ref().map_or(recovers, |target| config.resources.contains_key(target))
}

/// The scheme, the host without brackets, and the port and path.
fn split_url(url: &str) -> Option<(&str, &str, &str)> {
    let (scheme, rest) = url.split_once("://")?;
    let (host, rest) = match rest.strip_prefix('[') {
        Some(rest) => rest.split_once(']')?,
        None => rest.split_at(rest.find([':', '/', '?']).unwrap_or(rest.len())),
    };
    (!host.is_empty()).then_some((scheme, host, rest))
}

fn bracketed(address: IpAddr) -> String {
    if address.is_ipv6() { format!("[{address}]") } else { address.to_string() }
}
