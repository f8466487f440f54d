//! The form fields of each section, from the tables of keys.

use tasuki_core::{
    config::{
        ClusterSettings, Value,
        type_tree::{Attribute, Scope},
    },
    ids::TypeName,
    registry::Level,
    types::{self, AttributeKind, MIRROR_DISK, ROOT, Rank, ResourceType, VIP},
};
use tasuki_probes::probe_type;

use super::{
    FormDocument, Input, SectionKind, SectionRef,
    choices::{attribute_input, choices, type_choices},
};
use crate::{
    section::{
        cluster, definition, exec, fence, floating_ip, group, heartbeat, mirror_disk, monitor, network,
        policies, pool, resource, server, table::Key, typed, votes, web, witness,
    },
    write::text::value,
};

/// The part of a form in which a field is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FieldGroup {
    /// Always visible.
    Front,
    /// Optional parameters of an OCF agent.
    Told,
    /// Failure handling.
    Failure,
    /// Overrides of derived timeouts.
    Times,
    /// Rarely changed.
    More,
}

impl FieldGroup {
    pub(crate) fn of_attribute(name: &str, is_required: bool) -> Self {
        if is_required || ALWAYS_VISIBLE_KEYS.contains(&name) { Self::Front } else { Self::More }
    }
}

/// One field of a form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// Its key, or an entry of a table: `addresses.public`.
    pub key: String,
    /// The kind of input.
    pub input: Input,
    /// The description, with code in backquotes.
    pub about: String,
    /// The default as shown; empty if there is none.
    pub default: String,
    /// The key is required.
    pub needed: bool,
    /// The part of the form that shows it.
    pub shelf: FieldGroup,
}

/// Optional keys that are always visible.
const ALWAYS_VISIBLE_KEYS: [&str; 14] = [
    "stop",
    "wait",
    "user",
    "check",
    "device",
    "size",
    "mount",
    "filesystem",
    "parameters",
    "via",
    "address",
    "port",
    "query",
    "contains",
];
/// The attributes that belong to failure handling.
const FAILURE_KEYS: [&str; 4] =
    ["restart_attempts", "uptime_threshold", "failure_threshold", "failure_interval"];

impl FormDocument<'_> {
    /// The fields of a section, in the order in which they are filled in.
    #[must_use]
    pub fn fields(&self, section_ref: SectionRef) -> Vec<Field> {
        // These keys have other fields or sections in their place.
        let without =
            |key: &str, fields: Vec<Field>| fields.into_iter().filter(|field| field.key != key).collect();
        match section_ref.part {
            SectionKind::Cluster => cluster_fields(),
            SectionKind::Network => self.table_fields(network::KEYS.iter(), None),
            SectionKind::Server => self.server_fields(),
            SectionKind::Heartbeat => self.heartbeat_fields(section_ref),
            SectionKind::Witness => {
                without("address", self.table_fields(witness::KEYS.iter(), Some(&witness::defaults())))
            }
            SectionKind::Votes => {
                let mut fields = self.table_fields(votes::KEYS.iter(), Some(&votes::defaults()));
                fields.sort_by_key(|field| field.key != "tie_break");
                fields
            }
            SectionKind::Web => self.table_fields(web::KEYS.iter(), None),
            SectionKind::Fence => {
                let mut fields = self.table_fields(fence::KEYS.iter(), Some(&fence::defaults()));
                fields.extend(self.table_fields(fence::ADDED_KEYS.iter(), Some(&Default::default())));
                fields
            }
            SectionKind::Pool => self.table_fields(pool::KEYS.iter(), Some(&pool::defaults())),
            SectionKind::Group => {
                let mut fields = self.table_fields(group::KEYS.iter(), Some(&group::defaults()));
                fields.extend(self.table_fields(group::ADDED_KEYS.iter(), Some(&Default::default())));
                without("resource", fields)
            }
            SectionKind::Member | SectionKind::Resource => self.resource_fields(section_ref),
            SectionKind::Monitor => without("recovery", self.monitor_fields(section_ref)),
        }
    }

    /// The fields of keys, with the names that this file offers for them.
    fn table_fields<'k, T: 'k, P: 'k>(
        &self,
        keys: impl Iterator<Item = &'k Key<T, P>>,
        defaults: Option<&T>,
    ) -> Vec<Field> {
        let field = |key: &Key<T, P>| {
            let mut field = key_field("", key, defaults);
            field.input = self.with_names(field.input, key.offers);
            // A key that only some kinds require names them in place of a default.
            if field.default.starts_with("required") {
                field.needed = std::mem::take(&mut field.default) == "required";
            }
            field
        };
        keys.map(field).collect()
    }

    fn server_fields(&self) -> Vec<Field> {
        let keys = server::KEYS.iter().filter(|key| key.name != "addresses");
        let mut fields = self.table_fields(keys, Some(&server::defaults(0)));
        for network in self.places(SectionKind::Network).into_iter().filter(|one| !self.name(*one).is_empty())
        {
            let about =
                format!("The server's address on this network, `{}`.", self.text_of(network, "subnet"));
            fields.push(field(&format!("addresses.{}", self.name(network)), Input::Text, &about));
        }
        fields.sort_by_key(|field| field.shelf);
        fields
    }

    fn heartbeat_fields(&self, section_ref: SectionRef) -> Vec<Field> {
        let kind = self.text_of(section_ref, "kind");
        // Show a key of another kind only if it is set, so that it can be removed.
        let keys = heartbeat::KEYS
            .iter()
            .filter(|key| kind.is_empty() || key.applies_to(&kind) || self.has(section_ref, key.name));
        self.table_fields(keys, None)
    }

    fn resource_fields(&self, section_ref: SectionRef) -> Vec<Field> {
        let tree = self.types();
        let type_name = self.text_of(section_ref, "type");
        let of_type = TypeName::from(type_name.as_str());
        let root = tree.root_of(&of_type);
        let member = section_ref.part == SectionKind::Member;
        let (mut of_member, mut fields): (Vec<_>, Vec<_>) = self
            .table_fields(resource::KEYS.iter(), Some(&policies::defaults(false)))
            .into_iter()
            .partition(|field| field.key == "depends_on");
        // The choices take the place of the reference's list of types.
        if let Some(field) = fields.iter_mut().find(|field| field.key == "type") {
            field.input = Input::Proposed(type_choices(&tree, member));
            field.about = "The resource type.".to_owned();
        }
        let Some(root) = root.filter(|root| root.name != ROOT) else { return fields };
        let mut attributes = tree.attributes(&of_type);
        attributes.retain(|one| !["name", "type", "comment", "on_stop_failure"].contains(&one.name.as_str()));
        let is_of_group = |one: &Attribute| {
            tree.is_built_in(&one.defined_by) && resource::group_level_keys().any(|key| key == one.name)
        };
        attributes.retain(|one| !member || !is_of_group(one));
        // The type's own attributes come before the common ones, each in table order.
        attributes.sort_by_key(|one| rank(root, one));
        for attribute in &attributes {
            match (attribute.name.as_str(), attribute.kind) {
                ("resync", AttributeKind::Table) => {
                    fields.extend(key_fields("resync.", &mirror_disk::RESYNC_KEYS, None));
                }
                _ => fields.push(self.attribute_field(root, attribute)),
            }
        }
        if root.facts.by_table && root.attributes.iter().any(|row| row.per_server) {
            let own: Vec<String> = root
                .attributes
                .iter()
                .filter(|row| row.per_server)
                .map(|row| format!("`{}`", row.name))
                .collect();
            let about = format!("Per-server overrides of {}: `{{ SERVER = {{ … }} }}`.", own.join(", "));
            fields.push(field("per_server", Input::Any, &about).in_group(FieldGroup::More));
        }
        let mut from_tables = Vec::new();
        if root.is_address() {
            from_tables = self.table_fields(floating_ip::KEYS.iter(), Some(&floating_ip::defaults()));
        } else if !root.facts.by_table && root.name != MIRROR_DISK {
            from_tables = exec_fields();
        }
        if member {
            let input = Input::Several(self.other_members(section_ref));
            from_tables.extend(of_member.pop().map(|field| Field { input, ..field }));
        } else {
            let (local, at_home) = (tree.scope(&of_type) != Some(Scope::Cluster), root.name == VIP);
            let keys = definition::keys(local, at_home).filter(|key| key.name != "type");
            from_tables.extend(self.table_fields(keys, Some(&definition::defaults(local, at_home))));
        }
        let added = resource::ADDED_KEYS.iter().filter(|key| match key.name {
            _ if self.has(section_ref, key.name) => true,
            "critical" => member && root.facts.rank == Rank::Program,
            resource::MIN_REPLICAS => root.name == MIRROR_DISK,
            "check_retries" => attributes.iter().any(|one| one.name == "check_interval"),
            _ => true,
        });
        from_tables.extend(self.table_fields(added, Some(&Default::default())));
        // `restart_attempts` is equivalent.
        let is_shown =
            |field: &Field| field.key != "on_start_failure.retries" || self.has(section_ref, &field.key);
        from_tables.extend(policy_fields().into_iter().filter(is_shown));
        // Attributes of the type have their fields already.
        from_tables
            .retain(|field| attributes.iter().all(|one| field.key.split('.').next() != Some(&one.name)));
        fields.extend(from_tables);
        fields
    }

    fn other_members(&self, member: SectionRef) -> Vec<String> {
        let all = self.places(SectionKind::Member).into_iter();
        let others = all.filter(|other| other.group == member.group && *other != member);
        others.map(|other| self.name(other)).filter(|name| !name.is_empty()).collect()
    }

    fn attribute_field(&self, root: &ResourceType, attribute: &Attribute) -> Field {
        let own = attribute.defined_by.as_str() == root.name && root.name != ROOT;
        let name = attribute.name.as_str();
        let field_group = match name {
            name if FAILURE_KEYS.contains(&name) => FieldGroup::Failure,
            "prefix" | "mount_options" | "promotable" if own => FieldGroup::Front,
            _ => FieldGroup::of_attribute(name, attribute.required),
        };
        let nested = name == "per_server" && root.name == MIRROR_DISK;
        let (input, offers) = match attribute.kind {
            AttributeKind::Table if !nested => (Input::Pairs, &[][..]),
            kind => attribute_input(kind),
        };
        Field {
            key: name.to_owned(),
            input: self.with_names(input, offers),
            about: attribute.doc.clone(),
            default: attribute.default.as_ref().map(format_default).unwrap_or_default(),
            needed: attribute.required,
            shelf: field_group,
        }
    }

    fn monitor_fields(&self, section_ref: SectionRef) -> Vec<Field> {
        let type_name = self.text_of(section_ref, "type");

        let defaults = monitor::defaults(false);
        let keys = monitor::KEYS.iter().filter(|key| key.applies_to(&type_name));
        let (front, more): (Vec<_>, Vec<_>) = self
            .table_fields(keys, Some(&defaults))
            .into_iter()
            .partition(|field| field.shelf == FieldGroup::Front);
        let of_probe = typed::keys(probe_type(&type_name).map(|probe| probe.keys).unwrap_or_default());
        let of_probes = monitor::keys_only_of(monitor::ANY_PROBE).filter(|_| !of_probe.is_empty());
        let own = [self.table_fields(of_probe.iter(), None), self.table_fields(of_probes, Some(&defaults))]
            .concat();
        // Monitors of mirrored disks need no recovery.
        let recovery = self
            .table_fields(monitor::RECOVERY_KEYS.iter(), Some(&defaults.recovery))
            .into_iter()
            .map(|field| Field {
                key: format!("recovery.{}", field.key),
                needed: false,
                ..field.in_group(FieldGroup::Failure)
            });
        front.into_iter().chain(own).chain(recovery).chain(more).collect()
    }

    /// The input, with the names of these sections as its options.
    fn with_names(&self, mut input: Input, sections: &[SectionKind]) -> Input {
        let offered = sections.iter().flat_map(|kind| self.names(*kind));
        match &mut input {
            Input::Names(names) | Input::Several(names) => names.extend(offered),
            Input::Word(options) | Input::Proposed(options) => options.extend(choices(offered)),
            _ => {}
        }
        input
    }
}

impl Field {
    /// The field for an OCF agent parameter without metadata.
    #[must_use]
    pub fn told(name: &str) -> Self {
        field(&format!("parameters.{name}"), Input::Told, "")
    }

    fn in_group(self, group: FieldGroup) -> Self {
        Self { shelf: group, ..self }
    }
}

fn field(key: &str, input: Input, about: &str) -> Field {
    let (key, about) = (key.to_owned(), about.to_owned());
    Field { key, input, about, default: String::new(), needed: false, shelf: FieldGroup::Front }
}

/// The fields of `[cluster]` and `[cluster.timing]`.
#[must_use]
pub fn cluster_fields() -> Vec<Field> {
    let defaults = ClusterSettings::new("");
    let own = cluster::KEYS.iter().map(|key| key_field("", key, Some(&defaults)));
    let added = key_fields("", &cluster::ADDED_KEYS, Some(&Default::default()));
    let timing = |key| key_field("timing.", key, Some(&defaults.timing)).in_group(FieldGroup::Times);
    own.chain(added).chain(cluster::TIMING_KEYS.iter().map(timing)).collect()
}

/// The fields that a program has beyond those of every resource.
#[must_use]
pub fn exec_fields() -> Vec<Field> {
    let defaults = exec::defaults();
    let fields = exec::KEYS.iter().flat_map(|key| match key.name {
        "limits" => key_fields("limits.", &exec::LIMIT_KEYS, Some(&defaults.limits)),
        _ => vec![key_field("", key, Some(&defaults))],
    });
    fields.collect()
}

/// The fields of failure handling.
pub(super) fn policy_fields() -> Vec<Field> {
    let defaults = policies::defaults(false);
    let fields = policies::KEYS.iter().flat_map(|key| match key.name {
        "on_start_failure" => {
            key_fields("on_start_failure.", &policies::START_KEYS, Some(&defaults.on_start_failure))
        }
        "on_stop_failure" => {
            key_fields("on_stop_failure.", &policies::STOP_KEYS, Some(&defaults.on_stop_failure))
        }
        _ => vec![key_field("", key, Some(&defaults))],
    });
    fields.map(|field| field.in_group(FieldGroup::Failure)).collect()
}

pub(super) fn key_fields<T, P>(prefix: &str, keys: &[Key<T, P>], defaults: Option<&T>) -> Vec<Field> {
    keys.iter().map(|key| key_field(prefix, key, defaults)).collect()
}

fn key_field<T, P>(prefix: &str, key: &Key<T, P>, defaults: Option<&T>) -> Field {
    let needed = key.required.is_some();
    let default = match key.attribute {
        // A list of names has no brackets.
        Some(attribute) => attribute.default.value().as_ref().map(format_default).unwrap_or_default(),
        None if key.default.is_empty() && !needed => as_code(&key.default_literal(defaults)),
        None => key.default.to_owned(),
    };
    let about = match key.level {
        Level::BASE => key.doc.to_owned(),
        level => format!("{} Needs feature level {level}.", key.doc),
    };
    Field {
        default,
        needed,
        ..field(&format!("{prefix}{}", key.name), key.input.clone(), &about).in_group(key.group)
    }
}

/// A default as the manual writes it.
fn format_default(default: &Value) -> String {
    as_code(&value(default))
}

fn as_code(literal: &str) -> String {
    match literal.trim_matches('"') {
        "" | "[]" | "{}" => String::new(),
        text => format!("`{text}`"),
    }
}

/// Sort key: required attributes first, then the type's own before inherited ones, each in table order.
fn rank(root: &ResourceType, attribute: &Attribute) -> (bool, bool, usize) {
    let built_in = types::attributes()
        .position(|(of, row)| of.name == attribute.defined_by.as_str() && row.name == attribute.name);
    let user = built_in.is_none();
    (!attribute.required, !user && attribute.defined_by.as_str() != root.name, built_in.unwrap_or(0))
}
