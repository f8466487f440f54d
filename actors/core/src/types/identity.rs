//! The properties by which a resource is recognised under another name.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::PathBuf,
};

use super::{Call, OcfAgent, PARAMETER, disk, ocf, postgresql};
use crate::{
    config::{ResourceKind, TypedConfig, Value},
    ids::{ResourceName, TypeName},
};

/// Two resources that have one of these in common run the same service. Timeouts, checks and recovery rules are no
/// part of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ResourceIdentity {
    Name(ResourceName),
    Address(IpAddr),
    Device(PathBuf),
    /// The command line that starts it.
    Program(Vec<String>),
    /// A type with the values that select its service, such as a unit or an agent's parameters.
    Settings(TypeName, BTreeMap<String, String>),
}

impl ResourceIdentity {
    /// The identities of a resource on all its servers.
    pub(crate) fn all_of(name: &ResourceName, kind: &ResourceKind) -> BTreeSet<Self> {
        let mut all = BTreeSet::from([Self::Name(name.clone())]);
        match kind {
            ResourceKind::Exec(exec) => all.extend([Self::Program(exec.start.clone())]),
            ResourceKind::FloatingIp(floating) => {
                let addresses = floating.per_server.values().chain([&floating.address]);
                all.extend(addresses.copied().map(Self::Address));
            }
            // A mirrored volume is known by its name alone.
            ResourceKind::MirrorDisk(_) => {}
            ResourceKind::Typed(typed) => {
                all.insert(Self::of_typed(name, typed.clone()));
                all.extend(typed.per_server.keys().map(|server| Self::of_typed(name, typed.on(server))));
            }
        }
        all
    }

    fn of_typed(name: &ResourceName, typed: TypedConfig) -> Self {
        let typed = postgresql::as_agent(&typed).unwrap_or(typed);
        let settings = |selects: &dyn Fn(&str, &Value) -> bool| {
            let values = typed.values.iter().filter(|(key, value)| selects(key, value));
            let values = values.map(|(key, value)| (key.clone(), value.to_string()));
            Self::Settings(typed.name.clone(), values.collect())
        };
        if let Some(agent) = OcfAgent::of(typed.name.as_str()) {
            let address =
                ["parameters.ip", "parameters.ipv6addr"].iter().find_map(|key| typed.text(key).parse().ok());
            let address = address.filter(|_| agent.holds_address()).map(Self::Address);
            let device = || ocf::device(&typed).map(Self::Device);
            return address.or_else(device).unwrap_or_else(|| settings(&|key, _| key.starts_with(PARAMETER)));
        }
        if let Some(device) = disk::device(&typed) {
            return Self::Device(device);
        }
        let settings = settings(&|key, value| key != "isolation" && !matches!(value, Value::Duration(_)));
        let kind = ResourceKind::Typed(typed);
        // The command line of a promoted role is the same for every resource of its agent.
        let program = kind.programs(name, Call::Start).filter(|_| kind.promotes().is_none());
        program.map_or(settings, |program| Self::Program(program.start.clone()))
    }
}
