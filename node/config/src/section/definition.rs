//! `[[resource]]`: a standalone resource, outside any group, with one or more instances.
//!
//! It has the keys of `resource` (except `depends_on`), of its type and of `policies`, and these:
//!
//! | key | meaning | default |
//! |---|---|---|
//! | `type` | `exec`, `floating_ip`, `vip`, `scan_vip`, `network`, `listener`, `systemd`, `script`, `lsb:NAME`, `ocf:PROVIDER:AGENT`, `application`, `cluster_resource`, `local_resource`, or a `[[type]]` based on one of them. A `local_resource`, a `network` and a `listener` run on every server | required |
//! | `cardinality` | The number of instances, 1 to 1000, or `uniform` for one on every allowed server | 1 |
//! | `placement` | `balanced`: the least loaded server; `favored`: `hosting_members` in order, then any other; `restricted`: `hosting_members` only | `balanced` |
//! | `hosting_members` | The servers for `placement`, in order of preference | none |
//! | `server_pools` | Restricts the resource to servers in these pools | any |
//! | `require_attributes` | Conditions on [server attributes](services/placement.md#server-attributes-and-rules) that its server must meet, such as `pingd > 0, site != dr`. Needs feature level 14 | none |
//! | `prefer_attributes` | Conditions that make a server the better choice at a start, the most important first. Needs feature level 14 | none |
//! | `load` | The weight of one instance in load balancing, 0 to 1000000 | 1 |
//! | `auto_start` | When the cluster starts (for a resource on every server: when its server starts), `always` starts it, `restore` restores its previous desired state, and `never` waits for an operator | `always` |
//! | `enabled` | If `false`, the resource is never started | `true` |
//! | `failover` | Whether it moves to another server after a failure: `auto` or `manual` | `auto` |
//! | `failback` | Whether it returns to a preferred server: `auto` or `manual` | `manual` |
//! | `start_dependencies`, `stop_dependencies` | See `dependencies` | none |
//!
//! A resource that runs on every server has no `cardinality`, `placement`, `hosting_members`, `server_pools`, rules,
//! `failover` or `failback`. A `vip` has `home` instead of `placement`, `hosting_members` and `server_pools`, and fails back
//! automatically.

use tasuki_core::{
    config::{Automatic, Cardinality, PlacementPolicy, Startup},
    types::{MIRROR_DISK, VIP},
};
use toml::{Spanned, de::DeValue};

use crate::{
    draft::DefinitionDraft,
    problem::Code,
    reader::Section,
    section::{
        dependencies,
        group::{AUTOMATIC, EXPECTED_POOLS, MAX_LOAD},
        resource,
        types::Types,
    },
};

pub(crate) const AUTO_START: [(&str, Startup); 3] =
    [("always", Startup::Always), ("restore", Startup::Restore), ("never", Startup::Never)];

pub(crate) const PLACEMENT: [(&str, PlacementPolicy); 3] = [
    ("balanced", PlacementPolicy::Balanced),
    ("favored", PlacementPolicy::Favored),
    ("restricted", PlacementPolicy::Restricted),
];

/// The value of `cardinality` for one instance on every server.
pub(crate) const UNIFORM: &str = "uniform";
const MAX_INSTANCES: u32 = 1000;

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
    let keys_unknown = known.as_ref().is_some_and(|known| known.keys_unknown);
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
    let servers = "a list of server names, such as [\"kiki\", \"lala\"]";
    let mut draft = DefinitionDraft {
        resource: common,
        cardinality: Cardinality::Local,
        placement: PlacementPolicy::Balanced,
        hosting_members: Vec::new(),
        server_pools: Vec::new(),
        rules: Default::default(),
        load: section.integer("load", 0..=MAX_LOAD).map_or(1, Spanned::into_inner),
        auto_start: section.choice("auto_start", &AUTO_START).map_or(Startup::Always, Spanned::into_inner),
        enabled: section.boolean("enabled").is_none_or(Spanned::into_inner),
        failover: Automatic::Auto,
        failback: Automatic::Manual,
        start: dependencies::start(&section),
        stop: dependencies::stop(&section),
    };
    if !local {
        let automatic = |key, default| section.choice(key, &AUTOMATIC).map_or(default, Spanned::into_inner);
        draft.failover = automatic("failover", Automatic::Auto);
        draft.failback = automatic("failback", default_failback(at_home));
        draft.cardinality = cardinality(&section, is_address);
        draft.rules = super::rules::read(&section);
    }
    if at_home {
        for key in ["placement", "hosting_members", "server_pools"] {
            let message = format!("{} runs on its home server and fails over to any other", section.what);
            section.refuse(key, message, "`home`", "remove it; `home` sets the server");
        }
        draft.placement = PlacementPolicy::Favored;
        draft.hosting_members = draft.resource.home().cloned().into_iter().collect();
    } else if !local {
        let placement = section.choice("placement", &PLACEMENT).map(Spanned::into_inner);
        draft.placement = placement.unwrap_or_default();
        draft.hosting_members = section.names("hosting_members", servers).unwrap_or_default();
        draft.server_pools = section.names("server_pools", EXPECTED_POOLS).unwrap_or_default();
        if section.get("placement").is_none() || placement.is_some() {
            check_placement(&section, &draft);
        }
    }
    dependencies::add_implicit(&mut draft.start, &mut draft.stop, [&draft.resource]);
    match known {
        None => section.finish_missing(),
        Some(_) if keys_unknown => section.finish_missing(),
        Some(_) => section.finish(),
    }
    draft
}

/// The default of `failback`. `at_home`: the resource is a `vip`, which has a home server.
pub(crate) fn default_failback(at_home: bool) -> Automatic {
    if at_home { Automatic::Auto } else { Automatic::Manual }
}

fn cardinality(section: &Section<'_>, is_address: bool) -> Cardinality {
    let Some(value) = section.get("cardinality") else { return Cardinality::Number(1) };
    let cardinality = match value.get_ref() {
        DeValue::String(text) if text.trim().parse::<i64>().is_ok() => {
            let expected = format!("a whole number from 1 to {MAX_INSTANCES}, or `{UNIFORM}`");
            section
                .wrong_type(value, &section.label("cardinality"), &expected)
                .unwrap_or(Cardinality::Number(1))
        }
        DeValue::String(_) => section
            .choice("cardinality", &[(UNIFORM, Cardinality::Uniform)])
            .map_or(Cardinality::Number(1), Spanned::into_inner),
        _ => Cardinality::Number(
            section.integer("cardinality", 1..=MAX_INSTANCES).map_or(1, Spanned::into_inner),
        ),
    };
    if is_address && cardinality != Cardinality::Number(1) {
        let message = format!("{} is an address, which only one server can hold at a time", section.what);
        let problem = section
            .reading
            .problem(Code::BadValue, &value.span(), message)
            .found("more than one instance")
            .expected("`1`, which is the default")
            .remedy("define one resource for each address");
        section.reading.add(problem);
    }
    cardinality
}

/// `hosting_members` requires placement `favored` or `restricted`, and the reverse.
fn check_placement(section: &Section<'_>, draft: &DefinitionDraft) {
    let balanced = draft.placement == PlacementPolicy::Balanced;
    let (key, message, found, remedy) = match (balanced, draft.hosting_members.is_empty()) {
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
    let span = section.get(key).map_or_else(|| section.span.clone(), Spanned::span);
    let problem = section
        .reading
        .problem(Code::BadValue, &span, format!("{} {message}", section.what))
        .found(found)
        .expected("`hosting_members` with placement `favored` or `restricted`, or neither")
        .remedy(remedy);
    section.reading.add(problem);
}

fn is_empty(value: &Spanned<DeValue<'_>>) -> bool {
    match value.get_ref() {
        DeValue::Array(list) => list.is_empty(),
        DeValue::String(text) => text.trim().is_empty(),
        _ => false,
    }
}
