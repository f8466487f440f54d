//! `[[resource]]`: a standalone resource, outside any group, with one or more instances.
//! It has the keys of `resource` (except `depends_on`), of its type and of `policies`, and these:
//!
//! A resource that runs on every server has no `cardinality`, `placement`, `hosting_members`, `server_pools`, rules,
//! `failover` or `failback`. A `vip` has `home` instead of `placement`, `hosting_members` and `server_pools`, and fails back
//! automatically.

use std::sync::LazyLock;

use tasuki_core::{
    config::{
        Automatic, Cardinality, PlacementPolicy, ResourceDefinition, Startup,
        rules::{self, Condition},
    },
    registry::Level,
    types::{EXEC, MIRROR_DISK, VIP},
};
use toml::{Spanned, de::DeValue};

use super::{
    dependencies,
    group::{AUTOMATIC, MAX_LOAD},
    policies, resource,
    rules::CONDITIONS,
    table::{self, Codec, FLAG, Key, POOLS, SERVERS, choice, key, number, plain, text},
    types::Types,
};
use crate::{
    draft::{DefinitionDraft, DefinitionParts, typed_names},
    form::Input,
    problem::Code,
    reader::Section,
    write::{Item, TomlSection, text::quoted},
};

const AUTO_START: [(&str, Startup); 3] =
    [("always", Startup::Always), ("restore", Startup::Restore), ("never", Startup::Never)];

const PLACEMENT: [(&str, PlacementPolicy); 3] = [
    ("balanced", PlacementPolicy::Balanced),
    ("favored", PlacementPolicy::Favored),
    ("restricted", PlacementPolicy::Restricted),
];

/// The value of `cardinality` for one instance on every server.
const UNIFORM: &str = "uniform";
const MAX_INSTANCES: u32 = 1000;

/// The kind of resource that neither runs on every server nor has a home server.
const PLACED: &str = "placed";
const MOVABLE: &[&str] = &[PLACED, VIP];

type Row = Key<ResourceDefinition, DefinitionParts>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    // By `resource::read_type`, before the type decides which other keys apply.
    Row::read_elsewhere("type", Input::Text, "`exec`, `floating_ip`, `vip`, `scan_vip`, `network`, `listener`, `systemd`, `script`, `lsb:NAME`, `ocf:PROVIDER:AGENT`, `application`, `cluster_resource`, `local_resource`, or a `[[type]]` based on one of them. A `local_resource`, a `network` and a `listener` run on every server.").default("required"),
    key!(ResourceDefinition.cardinality, CARDINALITY, "The number of instances, 1 to 1000, or `uniform` for one on every allowed server.").only_for(MOVABLE),
    key!(ResourceDefinition.placement, choice!(PLACEMENT), "`balanced`: the least loaded server; `favored`: `hosting_members` in order, then any other; `restricted`: `hosting_members` only.").only_for(&[PLACED]),
    key!(ResourceDefinition.hosting_members, SERVERS, "The servers for `placement`, in order of preference.").input(Input::Names(Vec::new()))
        .only_for(&[PLACED]),
    key!(ResourceDefinition.server_pools, POOLS, "Restricts the resource to servers in these pools.")
        .only_for(&[PLACED]).default("any"),
    key!(ResourceDefinition.rules.require as "require_attributes", CONDITIONS, "Conditions on [server attributes](services/placement.md#server-attributes-and-rules) that its server must meet, such as `pingd > 0, site != dr`.")
        .only_for(MOVABLE).since(Level::MAINTENANCE).with_writer(|definition| rule(&definition.rules.require)),
    key!(ResourceDefinition.rules.prefer as "prefer_attributes", CONDITIONS, "Conditions that make a server the better choice at a start, the most important first.")
        .only_for(MOVABLE).since(Level::MAINTENANCE).with_writer(|definition| rule(&definition.rules.prefer)),
    key!(ResourceDefinition.failover, choice!(AUTOMATIC), "Whether it moves to another server after a failure: `auto` or `manual`.").only_for(MOVABLE),
    key!(ResourceDefinition.failback, choice!(AUTOMATIC), "Whether it returns to a preferred server: `auto` or `manual`.").only_for(MOVABLE),
    key!(ResourceDefinition.load, number::<0, MAX_LOAD>(), "The weight of one instance in load balancing, 0 to 1000000."),
    key!(ResourceDefinition.auto_start, choice!(AUTO_START), "When the cluster starts (for a resource on every server: when its server starts), `always` starts it, `restore` restores its previous desired state, and `never` waits for an operator."),
    key!(ResourceDefinition.enabled, FLAG, "If `false`, the resource is never started."),
    Row::stored("start_dependencies", Input::Any, "See `dependencies`.", dependencies::start, |to, start| to.parts.start = start),
    Row::stored("stop_dependencies", Input::Any, "See `dependencies`.", dependencies::stop, |to, stop| to.parts.stop = stop),
]);

const CARDINALITY: Codec<Cardinality> = Codec {
    input: Input::Number,
    read: cardinality,
    write: |cardinality| match cardinality {
        Cardinality::Number(number) => plain(number),
        Cardinality::Uniform | Cardinality::Local => Item::Value(quoted(UNIFORM)),
    },
};

/// The keys of one resource. `local`: it runs on every server. `at_home`: it is a `vip`, which has a home server.
pub(crate) fn keys(local: bool, at_home: bool) -> impl Iterator<Item = &'static Row> {
    let kind = if at_home { VIP } else { PLACED };
    KEYS.iter().filter(move |key| if local { key.kinds.is_empty() } else { key.applies_to(kind) })
}

/// The defaults of those keys, in a definition whose type and resource are yet to be set.
pub(crate) fn defaults(local: bool, at_home: bool) -> ResourceDefinition {
    ResourceDefinition {
        type_name: EXEC.into(),
        resource: policies::defaults(false),
        attributes: Default::default(),
        cardinality: if local { Cardinality::Local } else { Cardinality::Number(1) },
        placement: if at_home { PlacementPolicy::Favored } else { PlacementPolicy::Balanced },
        hosting_members: Vec::new(),
        server_pools: Vec::new(),
        rules: Default::default(),
        load: 1,
        auto_start: Startup::Always,
        enabled: true,
        failover: Automatic::Auto,
        failback: if at_home { Automatic::Auto } else { Automatic::Manual },
        start: Vec::new(),
        stop: Vec::new(),
    }
}

pub(crate) fn write(section: &mut TomlSection, definition: &ResourceDefinition) {
    let local = definition.cardinality == Cardinality::Local;
    let at_home = definition.resource.kind.extras().is_some_and(|extras| extras.home.is_some());
    table::write(section, keys(local, at_home), definition, Some(&defaults(local, at_home)));
}

fn rule(conditions: &[Condition]) -> Option<Item> {
    text(rules::format(conditions)).filter(|_| !conditions.is_empty())
}

pub(crate) fn read<'a>(mut section: Section<'a>, types: &Types<'a>) -> DefinitionDraft {
    let example = "type = \"exec\", \"floating_ip\", \"local_resource\" or a type of your own";
    let known = resource::read_type(&mut section, types, example).filter(|known| {
        let disk = known.built_in.facts.only_in_groups;
        if disk {
            let why = match known.built_in.name {
                MIRROR_DISK => "is replicated between the servers of a group",
                _ => "moves with its group",
            };
            let message = format!("{} {why}, but is not in a group", section.what);
            resource::refuse_type(&section, &known.name, message, "make it a [[group.resource]]");
        }
        !disk
    });
    let common = resource::read_common(&section, known.as_ref());

    let local = known.as_ref().is_some_and(|known| known.local);
    let is_address = known.as_ref().is_some_and(|known| known.built_in.is_address());
    let at_home = known.as_ref().is_some_and(|known| known.built_in.name == VIP);
    let inside = "only the members of a group have `depends_on`";
    section.refuse(
        "depends_on",
        inside.to_owned(),
        "`start_dependencies`",
        "write start_dependencies = \"hard(…)\"",
    );
    let parts = DefinitionParts { resource: common, start: Vec::new(), stop: Vec::new() };
    let mut draft = DefinitionDraft::new(section.span.clone(), defaults(local, at_home), parts);
    draft.name.clone_from(&draft.parts.resource.name);
    let last = ["require_attributes", "prefer_attributes", "hosting_members", "server_pools"];
    table::read_into(&section, table::ending_with(keys(local, at_home), &last), &mut draft);
    if is_address && !local && draft.config.cardinality != Cardinality::Number(1) {
        refuse_several_instances(&section);
    }
    if at_home {
        for key in ["placement", "hosting_members", "server_pools"] {
            let message = format!("{} runs on its home server and fails over to any other", section.what);
            section.refuse(key, message, "`home`", "remove it; `home` sets the server");
        }
        draft.config.hosting_members = typed_names(draft.hosting_members());
    } else if !local && (section.get("placement").is_none() || draft.has("placement")) {
        check_placement(&section, &draft);
    }
    let DefinitionParts { resource, start, stop } = &mut draft.parts;
    dependencies::add_implicit(start, stop, [&*resource]);
    resource::finish(section, known.as_ref());
    draft
}

fn cardinality(section: &Section<'_>, key: &str) -> Option<Cardinality> {
    let value = section.get(key)?;
    match value.get_ref() {
        DeValue::String(text) if text.trim().parse::<i64>().is_ok() => {
            let expected = format!("a whole number from 1 to {MAX_INSTANCES}, or `{UNIFORM}`");
            section.wrong_type(value, &section.label(key), &expected)
        }
        DeValue::String(_) => {
            section.choice(key, &[(UNIFORM, Cardinality::Uniform)]).map(Spanned::into_inner)
        }
        _ => Some(Cardinality::Number(section.integer(key, 1..=MAX_INSTANCES)?.into_inner())),
    }
}

fn refuse_several_instances(section: &Section<'_>) {
    let message = format!("{} is an address, which only one server can hold at a time", section.what);
    section
        .report(Code::BadValue, &section.value_span("cardinality"), message)
        .found("more than one instance")
        .expected("`1`, which is the default")
        .remedy("define one resource for each address");
}

/// `hosting_members` requires placement `favored` or `restricted`, and the reverse.
fn check_placement(section: &Section<'_>, draft: &DefinitionDraft) {
    let balanced = draft.config.placement == PlacementPolicy::Balanced;
    let (key, message, found, remedy) = match (balanced, draft.hosting_members().is_empty()) {
        (true, false) => (
            "hosting_members",
            "lists servers that its placement ignores",
            "`hosting_members` with placement `balanced`",
            "add placement = \"favored\" to prefer them, or placement = \"restricted\" to use no others",
        ),
        (false, true) if section.get("hosting_members").is_none_or(is_empty) => (
            "placement",
            "has a placement that needs `hosting_members`",
            "no `hosting_members`",
            "add hosting_members = [\"…\"] in order of preference, or remove `placement`",
        ),
        _ => return,
    };

    section
        .report(Code::BadValue, &section.value_span(key), format!("{} {message}", section.what))
        .found(found)
        .expected("`hosting_members` with placement `favored` or `restricted`, or neither")
        .remedy(remedy);
}

fn is_empty(value: &Spanned<DeValue<'_>>) -> bool {
    match value.get_ref() {
        DeValue::Array(list) => list.is_empty(),
        DeValue::String(text) => text.trim().is_empty(),
        _ => false,
    }
}
