//! The built-in resource types. Each is a table of attributes, which drives the parsing, validation and
//! writing of configuration files, as well as `tasuki type show`, shell completion and the manual.
//!
//! ```text
//! resource
//! ├ local_resource      one instance on every server
//! │ ├ listener          a program that is given its end points
//! │ └ network           a subnet
//! └ cluster_resource    a number of instances, on servers that placement chooses
//!   ├ application       cluster_resource, for compatibility with old scripts
//!   ├ exec              a program or a pair of scripts
//!   ├ scan_listener     a listener for a cluster-wide address
//!   ├ floating_ip       a floating IP address
//!   │ ├ vip             the address of one server
//!   │ └ scan_vip        a cluster-wide address
//!   ├ route             a route with a floating source address
//!   ├ health_port       a port for a load balancer
//!   ├ mirror_disk       a replicated block device
//!   ├ disk              a shared disk
//!   ├ systemd           a systemd service
//!   ├ script            an Oracle Clusterware action script
//!   ├ lsb               an init script
//!   ├ ocf               an OCF resource agent
//!   ├ postgresql        PostgreSQL with streaming replication
//!   └ promoted          the promoted role of a promotable OCF agent
//! ```
//!
//! A new type needs a file here with its table and validation, a line in [`ALL_TYPES`], and an agent in `node`
//! (`edge/system/agents`). Its resources are stored as [`ResourceKind::Typed`](crate::config::ResourceKind),
//! so no other code has to know it.

mod attribute;
mod common;
mod disk;
mod floating_ip;
pub(crate) mod health_port;
mod identity;
mod isolation;
mod kind;
mod listener;
mod lsb;
mod mirror_disk;
mod mount_source;
mod moved_address;
mod network;
mod ocf;
mod postgresql;
mod program;
mod promoted;
mod route;
mod script;
pub(crate) mod systemd;
pub mod unit;
mod vip;

pub use self::{
    attribute::{AttributeKind, BuiltIn, Preset},
    common::{CLUSTER, EXEC, LOCAL, RESTART_ATTEMPTS, ROOT},
    disk::{DISK, relies_on_watchdog},
    floating_ip::FLOATING_IP,
    health_port::{HEALTH_PORT, HealthPortConfig},
    listener::{
        END_POINTS_FILE, END_POINTS_RELOAD, END_POINTS_TEMPLATE, LISTENER, SCAN_LISTENER, end_points_faults,
    },
    lsb::{LSB, init_script},
    mirror_disk::MIRROR_DISK,
    mount_source::block_device,
    network::NETWORK,
    ocf::{OCF, OcfAgent, OcfCode, PARAMETER, REASON, changed_parameters, parameters},
    postgresql::{
        POSTGRESQL, POSTGRESQL_AGENT, PostgresqlParameter, postgresql_metadata, postgresql_parameters,
    },
    program::Call,
    promoted::{PROMOTED, dependencies as of_promoted},
    route::{ROUTE, RouteConfig},
    script::{SCRIPT, action},
    systemd::{OWN_UNIT, SYSTEMD},
    vip::{SCAN_VIP, VIP, address_faults},
};
pub(crate) use self::{identity::ResourceIdentity, promoted::with_agent};
use crate::{
    config::{ClusterConfig, GroupConfig, TypedConfig},
    ids::ResourceName,
};

/// Every built-in type, each after its base. A new one goes at the end.
pub const ALL_TYPES: &[&ResourceType] = &[
    &common::ROOT_TYPE,
    &common::LOCAL_TYPE,
    &common::CLUSTER_TYPE,
    &common::APPLICATION_TYPE,
    &common::EXEC_TYPE,
    &floating_ip::TYPE,
    &mirror_disk::TYPE,
    &disk::TYPE,
    &systemd::TYPE,
    &script::TYPE,
    &lsb::TYPE,
    &ocf::TYPE,
    &promoted::TYPE,
    &vip::VIP_TYPE,
    &vip::SCAN_VIP_TYPE,
    &network::TYPE,
    &route::TYPE,
    &health_port::TYPE,
    &listener::LISTENER_TYPE,
    &listener::SCAN_LISTENER_TYPE,
    &postgresql::TYPE,
];

/// The definition of a built-in type.
#[derive(Clone, Copy, Debug)]
pub struct ResourceType {
    pub name: &'static str,
    /// The type that it inherits from.
    pub base: Option<&'static str>,
    /// A one-line description for users.
    pub doc: &'static str,
    pub facts: TypeProperties,
    /// The attributes that it adds to those of its base.
    pub attributes: &'static [BuiltIn],
    /// Validates a resource as a whole, after each value has been validated by itself.
    pub check: fn(&ValidationContext<'_>) -> Vec<Fault>,
}

/// The properties of a type that cluster logic needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TypeProperties {
    /// Its place in a group's default order.
    pub rank: Rank,
    pub runs_as: RunsAs,
    /// Its resources cannot be standalone.
    pub only_in_groups: bool,
    /// Its attribute names are reserved: no other type may use them.
    pub keeps_its_words: bool,
    /// Its resources are parsed, stored and written from the attribute table alone.
    pub by_table: bool,
}

/// The default start order in a group: a resource starts after all those of a lower rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    Address,
    /// When storage is lost, its dependants stop first and restart after it.
    Storage,
    Program,
}

/// The user that starts and stops a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunsAs {
    Root,
    /// The user that the resource names.
    User,
}

/// A resource to validate, with its context.
#[derive(Clone, Copy, Debug)]
pub struct ValidationContext<'a> {
    pub config: &'a ClusterConfig,
    pub group: &'a GroupConfig,
    pub name: &'a ResourceName,
    pub typed: &'a TypedConfig,
}

/// A validation error in a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub attribute: &'static str,
    pub message: String,
    pub found: String,
    pub expected: String,
    pub remedy: String,
}

/// For types that need no validation beyond that of single values.
fn unchecked(_: &ValidationContext<'_>) -> Vec<Fault> {
    Vec::new()
}

/// The names of a resource's state fields, which no attribute may use.
pub const STATE_WORDS: [&str; 14] = [
    "cardinality_id",
    "creation_seed",
    "current_rcount",
    "failure_count",
    "failure_history",
    "id",
    "incarnation",
    "last_fault",
    "last_restart",
    "last_server",
    "last_state_change",
    "state",
    "state_details",
    "target",
];

impl ResourceType {
    /// The type to suggest to a user who looks for one of its attributes: `exec` in place of the root type.
    #[must_use]
    pub fn home(&self) -> &'static str {
        if self.name == ROOT { EXEC } else { self.name }
    }

    #[must_use]
    pub fn is_address(&self) -> bool {
        self.name == FLOATING_IP || self.base == Some(FLOATING_IP)
    }

    /// Whether a user-defined type may have the same name, because it may predate this built-in one.
    #[must_use]
    pub fn gives_way(&self) -> bool {
        self.facts.by_table || self.base == Some(FLOATING_IP) || self.tells_programs()
    }
}

/// `ocf` for an OCF agent and `lsb` for an init script: types whose name also names their program.
#[must_use]
pub fn class_of(name: &str) -> Option<&'static str> {
    OcfAgent::of(name).map(|_| OCF).or_else(|| init_script(name).map(|_| LSB))
}

/// The built-in type of this name, or of its [class](class_of).
#[must_use]
pub fn find(name: &str) -> Option<&'static ResourceType> {
    let name = class_of(name).unwrap_or(name);
    ALL_TYPES.iter().copied().find(|of| of.name == name)
}

/// The properties of the built-in type of this name.
#[must_use]
pub fn facts_of(name: &str) -> Option<TypeProperties> {
    let facts = find(name)?.facts;
    Some(OcfAgent::of(name).map_or(facts, |agent| TypeProperties { rank: agent.rank(), ..facts }))
}

/// The base of a built-in type.
#[must_use]
pub fn base_of(name: &str) -> Option<&'static str> {
    class_of(name).or_else(|| find(name)?.base)
}

/// Every attribute, with the type that defines it. Several types may use the same name.
pub fn attributes() -> impl Iterator<Item = (&'static ResourceType, &'static BuiltIn)> {
    ALL_TYPES.iter().copied().flat_map(|of| of.attributes.iter().map(move |attribute| (of, attribute)))
}

/// The first attribute of this name in any type.
#[must_use]
pub fn attribute(name: &str) -> Option<(&'static ResourceType, &'static BuiltIn)> {
    attributes().find(|(_, attribute)| attribute.name == name)
}

/// Looks up an attribute in a type's ancestry (`line`), nearest type first. Program attributes are not
/// inherited by types that Tasuki implements itself, such as addresses and disks, nor by table-driven types.
#[must_use]
pub fn attribute_of(
    line: &[&'static ResourceType],
    name: &str,
) -> Option<(&'static ResourceType, &'static BuiltIn)> {
    let programs = line.iter().all(|of| of.facts.runs_as == RunsAs::User && !of.facts.by_table);
    let has = |of: &&'static ResourceType| {
        let own = of.attributes.iter().find(|attribute| attribute.name == name);
        Some((*of, own.filter(|own| programs || !own.of_programs)?))
    };
    line.iter().find_map(has)
}

// Former names.
#[doc(hidden)]
pub use self::{TypeProperties as Facts, ValidationContext as Given};

/// The built-in types of feature level 16. The length is part of an array's type, so only [`ALL_TYPES`] grows.
#[doc(hidden)]
pub const TYPES: [&ResourceType; 20] = *ALL_TYPES.first_chunk().expect("no type is ever removed");

#[cfg(test)]
mod tests;
