//! `[[group.resource]]`: a member of a group. It also has the keys of its type and those of `policies`.

use std::{collections::BTreeMap, sync::LazyLock};

use tasuki_core::{
    config::{ResourceConfig, Value},
    ids::ResourceName,
    internal::{added_keys::ResourceKeys, replica_sets::MAX_REPLICAS},
    registry::Level,
    types::{LSB, MIRROR_DISK, OCF, OcfAgent, ROOT, VIP, init_script},
};
use toml::Spanned;

use crate::{
    draft::{KindDraft, Name, ResourceDraft, ResourceParts, typed_names},
    form::Input,
    problem::Code,
    reader::Section,
    section::{
        definition, exec, floating_ip, mirror_disk, policies,
        resource_type::value,
        table::{self, Codec, FLAG, Key, TEXT, key, number, string_items},
        typed,
        types::{AddedAttribute, ResolvedType, Types},
    },
};

pub(crate) type Row = Key<ResourceConfig, ResourceParts>;

/// The keys of every resource. [`read_type`] reports a missing name or type.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::name("The resource's name, unique in the cluster.").default("required").front(),
    // By `read_type`, before the type decides which other keys apply.
    Row::read_elsewhere("type", Input::Proposed(Vec::new()), "`exec`, `floating_ip`, `scan_vip`, `scan_listener`, `route`, `health_port`, `mirror_disk`, `disk`, `systemd`, `script`, `lsb:NAME`, `ocf:PROVIDER:AGENT`, `promoted`, `application`, `cluster_resource`, or a `[[type]]` based on one of them.").default("required").front(),
    key!(ResourceConfig.comment, TEXT, "Free text.").front(),
    key!(ResourceConfig.depends_on, MEMBERS, "The members of the same group that must be online first.")
        .default("floating addresses, then disks, then programs").only_for(&["member"]).front(),
]);

/// The keys that [`ResourceConfig`] has no field for.
#[rustfmt::skip]
pub(crate) static ADDED_KEYS: LazyLock<Vec<Key<ResourceKeys>>> = LazyLock::new(|| vec![
    key!(ResourceKeys.ready, exec::COMMAND, "A command that says whether a server could start the resource. It runs about once a minute on every server that may run the resource, in `/`, and as the resource's `user` if it has one. It must change nothing. Exit code 0 means ready; any other means not ready, and the first line of output is the reason. After 10 s the result is unknown.").since(Level::REHEARSALS),
    Key::<ResourceKeys>::stored("critical", Input::Flag, "`false` lets a member of a group fail, retry and be stopped alone. It then never moves its group, and the service is degraded while it is down. Only for programs that no critical member depends on.", FLAG.read, |to, critical| to.config.non_critical = !critical)
        .with_writer(|keys| Some(table::plain(&!keys.non_critical))).since(Level::POLICIES),
    key!(ResourceKeys.check_retries, number::<0, { policies::MAX_RETRIES }>(), "The number of consecutive failures of the resource's own check that are tolerated, like `retries` of a monitor. A resource that is known to have exited is recovered at once.").since(Level::POLICIES),
    Key::<ResourceKeys>::stored(MIN_REPLICAS, Input::Number, "Only of a mirrored disk: the [replicas that a write needs](disks/mirror-min-replicas.md), including the primary's. With fewer, the group stops until there are enough again.", number::<1, { MAX_REPLICAS as u32 }>().read, |to, replicas| to.config.min_replicas = (replicas > 1).then_some(replicas as usize))
        .with_writer(|keys| Some(table::plain(&keys.min_replicas.unwrap_or(1)))).since(Level::MIN_REPLICAS),
]);

pub(crate) const MIN_REPLICAS: &str = "min_replicas";

const MEMBERS: Codec<Vec<ResourceName>> = Codec {
    input: Input::Several(Vec::new()),
    read: |section, key| {
        Some(typed_names(&section.list(key, "a list of resource names, such as [\"database\"]")?))
    },
    write: |members| string_items(members),
};

/// Keys of a `[[resource]]` that, for a member, belong to its group.
pub(crate) fn group_level_keys() -> impl Iterator<Item = &'static str> {
    definition::KEYS.iter().map(|key| key.name).filter(|name| *name != "type")
}

pub(crate) fn read<'a>(mut section: Section<'a>, types: &Types<'a>) -> ResourceDraft {
    let known = read_type(&mut section, types, "type = \"exec\", \"floating_ip\" or \"mirror_disk\"");
    let known = known.filter(|known| {
        let local = known.local;
        if local {
            let message = format!("{} would run on every server, but its group runs on one", section.what);
            refuse_type(&section, &known.name, message, "define it as a standalone [[resource]]");
        }
        let at_home = known.built_in.name == VIP;
        if at_home {
            let message = format!("{} has its own home server, so it cannot be in a group", section.what);
            let remedy =
                "define it as a standalone [[resource]], or use a `floating_ip`, which moves with the group";
            refuse_type(&section, &known.name, message, remedy);
        }
        !local && !at_home
    });
    let mut draft = read_common(&section, known.as_ref());
    table::read_into(&section, KEYS.iter().filter(|key| !key.is_common()), &mut draft);
    for key in group_level_keys() {
        let message = format!("`{key}` cannot be set on {}, which is a member of a group", section.what);
        section.refuse(key, message, "a key of a [[group.resource]]", "set it on the [[group]]");
    }
    finish(section, known.as_ref());
    draft
}

/// Only a valid type tells which keys are unknown.
pub(crate) fn finish(section: Section<'_>, known: Option<&ResolvedType<'_>>) {
    if known.is_none_or(|known| known.keys_unknown) { section.finish_missing() } else { section.finish() }
}

/// Reads the type first, because it supplies the defaults of the other keys.
pub(crate) fn read_type<'a>(
    section: &mut Section<'a>,
    types: &Types<'a>,
    example: &str,
) -> Option<ResolvedType<'a>> {
    section.require("name", "name = \"…\"");
    section.require("type", example);
    let name = section.string("type")?;
    if name.get_ref() == ROOT {
        let message =
            format!("{} has an abstract type, which serves only as the base of other types", section.what);
        let remedy = "use `exec` for a program, `floating_ip` for an address, `local_resource` for a program on \
                      every server";
        refuse_type(section, &name, message, remedy);
        return None;
    }
    if name.get_ref().starts_with("ocf:") {
        if OcfAgent::of(name.get_ref()).is_none() {
            let message = format!("{} has an invalid OCF agent name", section.what);
            refuse_type(section, &name, message, "write ocf:PROVIDER:AGENT, such as `ocf:heartbeat:IPaddr2`");
            return None;
        }
    } else if !name.get_ref().starts_with("lsb:") {
        let type_names: Vec<(&str, ())> = types.names().iter().map(|name| (name.as_str(), ())).collect();
        section.choice("type", &type_names)?;
    }
    let known = types.find(&name);
    let is_lsb =
        name.get_ref().starts_with("lsb:") || known.as_ref().is_some_and(|known| known.built_in.name == LSB);
    if is_lsb && init_script(name.get_ref()).is_none() {
        let message = format!("{} does not name a script in /etc/init.d", section.what);
        refuse_type(section, &name, message, "write lsb:NAME, such as `lsb:vsftpd`");
        return None;
    }
    let known = known?;
    if known.built_in.name == OCF && OcfAgent::of(name.get_ref()).is_none() {
        let message = format!("{} does not name its OCF agent", section.what);
        refuse_type(section, &name, message, "write ocf:PROVIDER:AGENT, such as `ocf:heartbeat:IPaddr2`");
        return None;
    }
    section.defaults.clone_from(&known.defaults);
    section.shadowed.replace(known.attributes.iter().map(|added| added.name.clone()).collect());
    for (key, fault) in known.foreign.iter().filter(|(key, _)| section.has_key(key)) {
        let message = format!("{}: {fault}", section.what);
        section.refuse(key, message, &fault.expected(), &fault.remedy());
    }
    Some(known)
}

pub(crate) fn refuse_type(section: &Section<'_>, name: &Name, message: String, remedy: &str) {
    section
        .report(Code::BadType, &name.span(), message)
        .found(format!("`{}`", name.get_ref()))
        .expected("a resource type that is allowed here")
        .remedy(remedy);
}

/// Reads the keys that members and standalone resources share. Without a valid type, only the common keys are
/// checked.
pub(crate) fn read_common(section: &Section<'_>, known: Option<&ResolvedType<'_>>) -> ResourceDraft {
    let is_address = known.is_some_and(|known| known.built_in.is_address());
    let kind = known.and_then(|known| match known.built_in.name {
        _ if is_address => Some(KindDraft::FloatingIp(Box::new(floating_ip::read(section, known.built_in)))),
        MIRROR_DISK => Some(KindDraft::MirrorDisk(Box::new(mirror_disk::read(section)))),
        _ if known.built_in.facts.by_table => Some(KindDraft::Typed(Box::new(typed::read(section, known)))),
        _ => exec::read(section).map(|exec| KindDraft::Exec(Box::new(exec))),
    });
    let keys = KEYS.iter().filter(|key| key.is_common()).chain(policies::KEYS.iter());
    let mut draft = table::read(section, keys, policies::defaults(is_address));
    let is_mirror = matches!(kind, Some(KindDraft::MirrorDisk(_)));
    let added_keys = ADDED_KEYS.iter().filter(|key| is_mirror || key.name != MIN_REPLICAS);
    let added = table::read(section, added_keys, ResourceKeys::default());
    draft.parts = ResourceParts {
        ready_span: added.key_span("ready"),
        critical_span: added.key_span("critical"),
        check_retries_span: added.key_span("check_retries"),
        min_replicas_span: added.key_span(MIN_REPLICAS),
        added: added.config,
        type_name: known.map(|known| known.name.clone()),
        root_type: known.map(|known| known.built_in),
        attributes: known.map(|known| attributes(section, known)).unwrap_or_default(),
        kind,
    };
    draft
}

/// The attributes that a user type adds.
fn attributes(section: &Section<'_>, known: &ResolvedType<'_>) -> BTreeMap<String, Spanned<Value>> {
    let mut attributes = BTreeMap::new();
    let shadowed = section.shadowed.take();
    for AddedAttribute { name, kind, range, required, doc } in &known.attributes {
        if *required {
            let about = if doc.is_empty() { String::new() } else { format!(": {doc}") };
            section.require(name, &format!("{name} = …{about}"));
        }
        let value = value(section, name, *kind, *range);
        attributes.extend(value.map(|value| (name.clone(), value)));
    }
    section.shadowed.replace(shadowed);
    attributes
}
