//! The `health_port` type: a TCP port that tells a load balancer which server runs the group.

use std::net::IpAddr;

use super::{
    CLUSTER, Fault, Rank, ResourceType, RunsAs, TypeProperties, ValidationContext,
    attribute::{AttributeKind, DAY_MS, DURATION, INTEGER, Preset, attribute},
};
use crate::{
    config::{GroupConfig, ResourceKind, TypedConfig},
    ids::{ResourceName, ServerName},
};

pub const HEALTH_PORT: &str = "health_port";
const PATRONI: &str = "patroni";

pub(super) const TYPE: ResourceType = ResourceType {
    name: HEALTH_PORT,
    base: Some(CLUSTER),
    doc: "a port that tells a load balancer which server runs the group",
    facts: TypeProperties {
        rank: Rank::Program,
        runs_as: RunsAs::Root,
        only_in_groups: true,
        keeps_its_words: false,
        by_table: true,
    },
    check,
    attributes: &[
        attribute("port", INTEGER, "The TCP port.").range(1, 65535).required(),
        attribute(
            "protocol",
            AttributeKind::Word(&["tcp", "http", PATRONI]),
            "The owner answers HTTP with 200. The group's other servers refuse connections (`tcp`), or answer 503. With \
             `patroni`, all answer [Patroni's paths](services/postgresql.md#load-balancers).",
        )
        .default(Preset::Text("tcp")),
        attribute("listen", AttributeKind::Address, "The local address; by default all.").per_server(),
        attribute("start_timeout", DURATION, "The timeout for opening the port.")
            .default(Preset::Seconds(30))
            .range(100, DAY_MS),
        attribute("stop_timeout", DURATION, "The timeout for closing it.")
            .default(Preset::Seconds(5))
            .range(100, DAY_MS),
    ],
};

/// A health port's settings on one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct HealthPortConfig {
    pub port: u16,
    /// `None` for all addresses.
    pub listen: Option<IpAddr>,
    /// The load balancer reads the HTTP status, so a server may accept connections without being the owner.
    pub http: bool,
    /// The path of a request says which of a database's servers it asks for.
    pub has_patroni_paths: bool,
}

impl HealthPortConfig {
    #[must_use]
    pub fn new(port: u16, listen: Option<IpAddr>, http: bool) -> Self {
        Self { port, listen, http, has_patroni_paths: false }
    }

    /// From a resource's values on one server; `None` if they are invalid.
    #[must_use]
    pub fn of(typed: &TypedConfig) -> Option<Self> {
        let listen = Some(typed.text("listen")).filter(|listen| !listen.is_empty());
        Some(Self {
            port: typed.number("port")?.try_into().ok()?,
            listen: listen.map(str::parse).transpose().ok()?,
            http: matches!(typed.text("protocol"), "http" | PATRONI),
            has_patroni_paths: typed.text("protocol") == PATRONI,
        })
    }

    /// Whether one server cannot listen on both.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        let is_any = |config: &Self| config.listen.is_none_or(|address| address.is_unspecified());
        self.port == other.port && (is_any(self) || is_any(other) || self.listen == other.listen)
    }
}

impl ResourceKind {
    #[must_use]
    pub fn is_health_port(&self) -> bool {
        self.typed(HEALTH_PORT).is_some()
    }

    pub(super) fn has_patroni_paths(&self) -> bool {
        self.typed(HEALTH_PORT).is_some_and(|typed| typed.text("protocol") == PATRONI)
    }
}

pub(crate) fn health_ports(group: &GroupConfig) -> impl Iterator<Item = (&ResourceName, &TypedConfig)> {
    group.resources.iter().filter_map(|(name, resource)| Some((name, resource.kind.typed(HEALTH_PORT)?)))
}

fn check(given: &ValidationContext<'_>) -> Vec<Fault> {
    let on_server = given.group.servers.iter().find_map(|server| check_on(given, server));
    on_server.into_iter().chain(check_database(given)).collect()
}

fn check_database(given: &ValidationContext<'_>) -> Option<Fault> {
    let promoted = given.group.resources.values().filter_map(|member| member.kind.promotes());
    let mut definitions = promoted.filter_map(|name| given.config.resources.get(&ResourceName::from(name)));
    let has_database = definitions.any(|definition| definition.resource.kind.is_postgresql());
    (given.typed.text("protocol") == PATRONI && !has_database).then(|| Fault {
        attribute: "protocol",
        message: format!("{} has no PostgreSQL database to report on", given.name),
        found: format!("`{PATRONI}`"),
        expected: "a group with a `promoted` resource of a `postgresql` resource".to_owned(),
        remedy: "use `http`".to_owned(),
    })
}

fn check_on(given: &ValidationContext<'_>, server: &ServerName) -> Option<Fault> {
    let typed = given.typed.on(server);
    let Some(config) = HealthPortConfig::of(&typed) else {
        return Some(Fault {
            attribute: "listen",
            message: format!("`listen` of {} is invalid on {server}", given.name),
            found: format!("`{}`", typed.text("listen")),
            expected: "an IP address without an interface".to_owned(),
            remedy: "correct it, or remove it to listen on all addresses".to_owned(),
        });
    };
    let groups = given.config.groups.values().filter(|group| group.servers.contains(server));
    let clash = groups.flat_map(health_ports).find(|(name, other)| {
        *name < given.name
            && other.number("port") == typed.number("port")
            && HealthPortConfig::of(&other.on(server)).is_some_and(|other| other.overlaps(&config))
    });
    let user = match clash {
        Some((name, _)) => name.as_str(),
        None if config.port == given.config.settings.port => "the cluster",
        None => return None,
    };
    Some(Fault {
        attribute: "port",
        message: format!("{} and {user} use the same port on {server}", given.name),
        found: format!("`{}`", config.port),
        expected: "a port that nothing else uses on the group's servers".to_owned(),
        remedy: "choose another port: a load balancer tells groups apart by their ports".to_owned(),
    })
}
