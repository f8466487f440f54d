//! The `promoted` type: the promoted role of a promotable OCF resource. The instance on the server that owns
//! its group is promoted.
//!
//! The instances are a separate `[[resource]]`, one on each server. The role belongs to an ordinary group, so
//! it has a lease, an epoch and one owner at a time. Its start is the agent's `promote`, and its stop is
//! `demote`.
//!
//! As a standalone resource it promotes every instance, for multi-primary agents.

use super::{
    CLUSTER, Fault, PARAMETER, Rank, ResourceType, RunsAs, TypeProperties, ValidationContext,
    attribute::{DAY_MS, DURATION, Preset, STRING, attribute},
    ocf::{self, PROMOTABLE},
    postgresql::{POSTGRESQL, as_agent},
    program::Call,
};
use crate::{
    config::{
        Cardinality, DependencyTarget, ExecConfig, ResourceKind, StartDependency, StartKind, StopDependency,
        TypedConfig, Value,
    },
    ids::ResourceName,
};

pub const PROMOTED: &str = "promoted";
/// The value that holds the agent's type name; added by [`with_agent`].
pub(super) const AGENT: &str = "agent";

pub(super) const TYPE: ResourceType = ResourceType {
    name: PROMOTED,
    base: Some(CLUSTER),
    doc: "promotes an agent's instance where its group runs; as a standalone resource, every instance",
    facts: TypeProperties {
        rank: Rank::Program,
        runs_as: RunsAs::Root,
        only_in_groups: false,
        keeps_its_words: false,
        by_table: true,
    },
    check,
    attributes: &[
        attribute(
            "of",
            STRING,
            "The `[[resource]]` to promote: `postgresql`, or an OCF agent with `promotable`.",
        )
        .required(),
        attribute("check_interval", DURATION, "The interval between health checks (the agent's `monitor`).")
            .default(Preset::Seconds(10))
            .range(1000, DAY_MS),
        attribute("check_timeout", DURATION, "The timeout for one health check.")
            .default(Preset::Seconds(30))
            .range(100, DAY_MS),
        attribute("start_timeout", DURATION, "The timeout for the agent's `promote`.")
            .default(Preset::Seconds(120))
            .range(100, DAY_MS),
        attribute(
            "stop_timeout",
            DURATION,
            "The timeout for its `demote`, after which the instance is killed.",
        )
        .default(Preset::Seconds(120))
        .range(100, DAY_MS),
    ],
};

fn check(given: &ValidationContext<'_>) -> Vec<Fault> {
    let of = given.typed.text("of");
    let found = match given.config.resources.get(&ResourceName::from(of)) {
        None => format!("`{of}`, which is not a `[[resource]]`"),
        Some(known) if !known.resource.kind.is_promotable() => {
            format!("`{of}`, which is not promotable")
        }
        Some(known) if matches!(known.cardinality, Cardinality::Number(_)) => {
            format!("`{of}`, which does not run on every server")
        }
        Some(_) => return check_single_promoter(given, of),
    };
    vec![Fault {
        attribute: "of",
        message: format!("{} promotes nothing", given.name),
        found,
        expected: "a `[[resource]]` of an agent with promotable = true and cardinality = \"uniform\""
            .to_owned(),
        remedy: "name such a resource, or add these two settings to it".to_owned(),
    }]
}

/// Either one instance is promoted, or all are. A second `promoted` resource would create two primaries.
fn check_single_promoter(given: &ValidationContext<'_>, of: &str) -> Vec<Fault> {
    let members = given.config.groups.values().flat_map(|group| &group.resources);
    let outside = given.config.resources.iter().map(|(name, definition)| (name, &definition.resource));
    let promoters = members.chain(outside).filter(|(_, resource)| resource.kind.promotes() == Some(of));
    let first = promoters.map(|(name, _)| name).min();
    let everywhere =
        given.config.resources.get(given.name).is_none_or(|own| own.cardinality == Cardinality::Uniform);
    let (message, found, expected, remedy) = match first {
        Some(other) if other != given.name => (
            format!("{} promotes the same resource as {other}", given.name),
            format!("`{of}`, of which {other} promotes an instance"),
            "one resource of type `promoted` for each promotable resource",
            "remove one of the two; to promote all instances, make it a [[resource]] with cardinality = \
             \"uniform\"",
        ),
        _ if !everywhere => (
            format!("{} promotes some of the instances", given.name),
            "a cardinality other than \"uniform\" on a standalone resource".to_owned(),
            "one promoted instance, or all",
            "write cardinality = \"uniform\" for all of them, or make it a [[group.resource]] for one",
        ),
        _ => return Vec::new(),
    };
    vec![Fault { attribute: "of", message, found, expected: expected.to_owned(), remedy: remedy.to_owned() }]
}

/// The implicit dependencies of a group that promotes `of`: the local instance starts before the group and
/// stops after it.
#[must_use]
pub fn dependencies(of: &str) -> ([StartDependency; 2], StopDependency) {
    let on = || DependencyTarget::Resource(of.into());
    let start = [
        StartDependency { on: on(), kind: StartKind::Hard { intermediate: false, global: false } },
        StartDependency {
            on: on(),
            kind: StartKind::Pullup { always: false, intermediate: false, global: false },
        },
    ];
    (start, StopDependency { on: on(), intermediate: false, global: false, shutdown: false })
}

impl ResourceKind {
    #[must_use]
    pub fn is_promotable(&self) -> bool {
        self.typed(POSTGRESQL).is_some()
            || matches!(self, Self::Typed(typed) if typed.flag(PROMOTABLE) && typed.name.as_str() != PROMOTED)
    }

    /// The resource of which it promotes an instance.
    #[must_use]
    pub fn promotes(&self) -> Option<&str> {
        match self {
            Self::Typed(typed) if typed.name.as_str() == PROMOTED => Some(typed.text("of")),
            _ => None,
        }
    }
}

/// Adds the agent's type and parameters, which are configured on the promotable resource `of`.
pub(crate) fn with_agent(typed: &TypedConfig, of: &TypedConfig) -> TypedConfig {
    let agent = as_agent(of);
    let of = agent.as_ref().unwrap_or(of);
    let parameters = of.values.iter().filter(|(name, _)| name.starts_with(PARAMETER));
    let mut values = typed.values.clone();
    values.extend(parameters.map(|(name, value)| (name.clone(), value.clone())));
    values.insert(AGENT.to_owned(), Value::String(of.name.to_string()));
    values.insert(PROMOTABLE.to_owned(), Value::Boolean(true));
    TypedConfig { values, ..typed.clone() }
}

/// The agent's programs, with `promote` to start and `demote` to stop.
pub(super) fn program(typed: &TypedConfig, call: Call) -> Option<ExecConfig> {
    let agent = TypedConfig { name: typed.text(AGENT).into(), ..typed.clone() };
    let programs = ocf::program(&agent, &typed.text("of").into(), call)?;
    let other = |command: Vec<String>, action: &str| -> Vec<String> {
        command.into_iter().take(1).chain([action.to_owned()]).collect()
    };
    Some(ExecConfig {
        start: other(programs.start, "promote"),
        stop: programs.stop.map(|stop| other(stop, "demote")),
        ..programs
    })
}
