//! The form fields of each section, from the tables of keys.

use tasuki_core::{
    config::{ClusterSettings, Value, type_tree::Attribute},
    ids::TypeName,
    registry::Level,
    types::{self, AttributeKind, BuiltIn, MIRROR_DISK, ROOT, ResourceType},
};
use tasuki_probes::probe_type;

use super::{
    FormDocument, Input, SectionKind, SectionRef,
    choices::{choices, one_of, type_choices},
};
use crate::{
    section::{
        cluster, exec, fence, group, heartbeat, metrics, mirror_disk, monitor, network, policies, pool,
        resource, server, table::Key, traces, votes, web, witness,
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
            SectionKind::Fence => self.table_fields(fence::KEYS.iter(), Some(&fence::defaults())),
            SectionKind::Pool => self.table_fields(pool::KEYS.iter(), Some(&pool::defaults())),
            SectionKind::Group => {
                without("resource", self.table_fields(group::KEYS.iter(), Some(&group::defaults())))
            }
            SectionKind::Member | SectionKind::Resource => self.resource_fields(section_ref),
            SectionKind::Monitor => without("recovery", self.monitor_fields(section_ref)),
        }
    }

    /// The fields of keys, with the names that this file offers for them.
    fn table_fields<'k, T: 'k>(
        &self,
        keys: impl Iterator<Item = &'k Key<T>>,
        defaults: Option<&T>,
    ) -> Vec<Field> {
        let field = |key: &Key<T>| {
            let mut field = key_field("", key, defaults);
            let offered = key.offers.iter().flat_map(|kind| self.names(*kind));
            match &mut field.input {
                Input::Names(names) | Input::Several(names) => names.extend(offered),
                Input::Word(options) | Input::Proposed(options) => options.extend(choices(offered)),
                _ => {}
            }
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
        let mut fields = vec![
            field("name", Input::Text, "The resource's name, unique in the cluster.").required(),
            field("type", Input::Proposed(type_choices(&tree, member)), "The resource type.").required(),
            field("comment", Input::Text, "Free text."),
        ];
        let Some(root) = root.filter(|root| root.name != ROOT) else { return fields };
        let mut attributes = tree.attributes(&of_type);
        attributes.retain(|one| !["name", "type", "comment", "on_stop_failure"].contains(&one.name.as_str()));
        let is_of_group = |one: &Attribute| {
            tree.is_built_in(&one.defined_by) && resource::GROUP_LEVEL_KEYS.contains(&one.name.as_str())
        };
        attributes.retain(|one| !member || !is_of_group(one));
        // The type's own attributes come before the common ones, each in table order.
        attributes.sort_by_key(|one| rank(root, one));
        for attribute in &attributes {
            match (attribute.name.as_str(), attribute.kind) {
                ("resync", AttributeKind::Table) => {
                    for (key, about) in [("resync.floor", "minimum"), ("resync.ceiling", "maximum")] {
                        let about = format!("The {about} resync rate per second, such as `10 MiB`.");
                        fields.push(field(key, Input::Text, &about).in_group(FieldGroup::More));
                    }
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
        if !root.facts.by_table && !root.is_address() && root.name != MIRROR_DISK {
            // Attributes of the type have their fields already.
            let is_new =
                |field: &Field| attributes.iter().all(|one| field.key.split('.').next() != Some(&one.name));
            fields.extend(exec_fields().into_iter().filter(is_new));
        }
        if member {
            let others = self
                .places(SectionKind::Member)
                .into_iter()
                .filter(|other| other.group == section_ref.group && *other != section_ref);
            let others = others.map(|other| self.name(other)).filter(|name| !name.is_empty()).collect();
            let about = "The members of the same group that must be online first.";
            let default = "floating addresses, then disks, then programs".to_owned();
            fields.push(Field { default, ..field("depends_on", Input::Several(others), about) });
        }
        let is_shadowed = |field: &Field| attributes.iter().any(|one| one.name == field.key);
        fields.extend(self.failure_fields(section_ref).into_iter().filter(|field| !is_shadowed(field)));
        fields
    }

    /// The failure policy fields that are not attributes of a type.
    fn failure_fields(&self, section_ref: SectionRef) -> Vec<Field> {
        let last = || one_of(&policies::FINAL_ACTIONS);
        let mut keys = vec![
            ("on_start_failure.retries", Input::Number, "The number of retries on the same server."),
            (
                "on_start_failure.failovers",
                Input::Number,
                "The number of failovers from each server once the retries are used up.",
            ),
            ("on_start_failure.final", last(), "The final action if the resource starts on no server."),
            ("on_stop_failure.retries", Input::Number, "The number of retries of a failed stop."),
            (
                "on_stop_failure.final",
                last(),
                "The final action if the resource does not stop, and so could run twice.",
            ),
            (
                "on_stray",
                one_of(&policies::ON_STRAY),
                "The response to an instance on a server that does not own it.",
            ),
        ];
        // `restart_attempts` is equivalent.
        if self.lookup(section_ref, "on_start_failure.retries").is_none() {
            keys.remove(0);
        }
        let fields = keys.into_iter().map(|(key, input, about)| {
            let default = match key {
                "on_start_failure.failovers" => "1",
                "on_start_failure.final" => "none",
                "on_stop_failure.final" => "stop",
                "on_stray" => "report",
                _ => "0",
            };
            Field {
                default: format!("`{default}`"),
                ..field(key, input, about).in_group(FieldGroup::Failure)
            }
        });
        fields.collect()
    }

    fn attribute_field(&self, root: &ResourceType, attribute: &Attribute) -> Field {
        let own = attribute.defined_by.as_str() == root.name && root.name != ROOT;
        let name = attribute.name.as_str();
        let field_group = match name {
            name if FAILURE_KEYS.contains(&name) => FieldGroup::Failure,
            _ if attribute.required || ALWAYS_VISIBLE_KEYS.contains(&name) => FieldGroup::Front,
            "prefix" | "mount_options" | "promotable" if own => FieldGroup::Front,
            _ => FieldGroup::More,
        };
        let nested = name == "per_server" && root.name == MIRROR_DISK;
        let input = match attribute.kind {
            AttributeKind::Table if !nested => Input::Pairs,
            kind => self.input(kind),
        };
        Field {
            key: name.to_owned(),
            input,
            about: attribute.doc.clone(),
            default: attribute.default.as_ref().map(format_default).unwrap_or_default(),
            needed: attribute.required,
            shelf: field_group,
        }
    }

    fn monitor_fields(&self, section_ref: SectionRef) -> Vec<Field> {
        let type_name = self.text_of(section_ref, "type");
        let resources = [self.names(SectionKind::Member), self.names(SectionKind::Resource)].concat();
        let recovery_targets =
            [vec!["cluster".to_owned()], self.names(SectionKind::Group), resources].concat();
        let defaults = monitor::defaults(false);
        let keys = monitor::KEYS.iter().filter(|key| key.applies_to(&type_name));
        let (front, more): (Vec<_>, Vec<_>) = self
            .table_fields(keys, Some(&defaults))
            .into_iter()
            .partition(|field| field.shelf == FieldGroup::Front);
        let rows = probe_type(&type_name).map(|probe| probe.keys).unwrap_or_default();
        let of_probes =
            monitor::KEYS.iter().filter(|key| !rows.is_empty() && key.kinds == [monitor::ANY_PROBE]);
        let own = rows
            .iter()
            .map(|row| row_field(row, self.input(row.kind)))
            .chain(self.table_fields(of_probes, Some(&defaults)));
        let recovery = [
            (
                "recovery.target",
                Input::Proposed(choices(recovery_targets)),
                "",
                "The resource or group to restart and then fail over, or `cluster` for every group on \
                 the server where the check failed.",
            ),
            ("recovery.restarts", Input::Number, "`0`", "The number of restarts on the same server."),
            (
                "recovery.failovers",
                Input::Number,
                "`1`",
                "The number of failovers once the restarts are used up.",
            ),
            (
                "recovery.final",
                one_of(&policies::FINAL_ACTIONS),
                "`none`",
                "The final action once the failovers are used up.",
            ),
        ];
        let recovery = recovery.into_iter().map(|(key, input, default, about)| Field {
            default: default.to_owned(),
            ..field(key, input, about).in_group(FieldGroup::Failure)
        });
        front.into_iter().chain(own).chain(recovery).chain(more).collect()
    }

    fn input(&self, kind: AttributeKind) -> Input {
        use tasuki_core::config::ValueKind;
        match kind {
            AttributeKind::Value(ValueKind::Integer) | AttributeKind::NumberOr(_) => Input::Number,
            AttributeKind::Value(ValueKind::Boolean) => Input::Flag,
            AttributeKind::Value(ValueKind::Duration) => Input::Time,
            AttributeKind::Value(ValueKind::String)
            | AttributeKind::Address
            | AttributeKind::Path
            | AttributeKind::Size => Input::Text,
            AttributeKind::Word(keywords) => Input::Word(choices(keywords.iter().map(ToString::to_string))),
            AttributeKind::Names("servers") => Input::Names(self.names(SectionKind::Server)),
            AttributeKind::Names("server pools") => Input::Several(self.names(SectionKind::Pool)),
            AttributeKind::Names("monitors") => Input::Several(self.names(SectionKind::Monitor)),
            AttributeKind::Names(_) => Input::Names(Vec::new()),
            AttributeKind::Command => Input::Command,
            AttributeKind::Parameters => Input::Pairs,
            AttributeKind::Dependencies(_) | AttributeKind::Table => Input::Any,
        }
    }
}

impl Field {
    /// The field for an OCF agent parameter without metadata.
    #[must_use]
    pub fn told(name: &str) -> Self {
        field(&format!("parameters.{name}"), Input::Told, "")
    }

    fn required(self) -> Self {
        Self { needed: true, ..self }
    }

    fn in_group(self, group: FieldGroup) -> Self {
        Self { shelf: group, ..self }
    }
}

fn field(key: &str, input: Input, about: &str) -> Field {
    let (key, about) = (key.to_owned(), about.to_owned());
    Field { key, input, about, default: String::new(), needed: false, shelf: FieldGroup::Front }
}

/// The rows of `docs/configuration.md` for a module of `section`; empty if its head comment has them.
#[doc(hidden)]
#[must_use]
pub fn reference_fields(module: &str) -> Vec<Field> {
    fn rows<T>(keys: &[Key<T>], defaults: Option<T>) -> Vec<Field> {
        keys.iter().map(|key| key_field("", key, defaults.as_ref())).collect()
    }
    match module {
        "cluster" => cluster_fields(),
        "exec" => exec_fields(),
        "fence" => rows(&fence::KEYS, Some(fence::defaults())),
        "group" => rows(&group::KEYS, Some(group::defaults())),
        "heartbeat" => rows(&heartbeat::KEYS, None),
        "metrics" => rows(&metrics::KEYS, Some(metrics::DEFAULTS)),
        "mirror_disk" => rows(&mirror_disk::KEYS, Some(mirror_disk::defaults())),
        "monitor" => rows(&monitor::KEYS, Some(monitor::defaults(false))),
        "network" => rows(&network::KEYS, None),
        "pool" => rows(&pool::KEYS, Some(pool::defaults())),
        "server" => rows(&server::KEYS, Some(server::defaults(0))),
        "traces" => rows(&traces::KEYS, None),
        "votes" => rows(&votes::KEYS, Some(votes::defaults())),
        "web" => rows(&web::KEYS, None),
        "witness" => rows(&witness::KEYS, Some(witness::defaults())),
        _ => Vec::new(),
    }
}

/// The fields of `[cluster]` and `[cluster.timing]`.
#[must_use]
pub fn cluster_fields() -> Vec<Field> {
    let defaults = ClusterSettings::new("");
    let own = cluster::KEYS.iter().map(|key| key_field("", key, Some(&defaults)));
    let timing = |key| key_field("timing.", key, Some(&defaults.timing)).in_group(FieldGroup::Times);
    own.chain(cluster::TIMING_KEYS.iter().map(timing)).collect()
}

/// The fields that a program has beyond those of every resource.
#[must_use]
pub fn exec_fields() -> Vec<Field> {
    let defaults = exec::defaults();
    let fields = exec::KEYS.iter().flat_map(|key| match exec::attribute(key.name) {
        Some(row) => vec![row_field(row, key.input.clone())],
        None if key.name == "limits" => {
            exec::LIMIT_KEYS.iter().map(|key| key_field("limits.", key, Some(&defaults.limits))).collect()
        }
        None => vec![key_field("", key, Some(&defaults))],
    });
    fields.collect()
}

fn key_field<T>(prefix: &str, key: &Key<T>, defaults: Option<&T>) -> Field {
    let needed = key.required.is_some();
    let default = match defaults {
        Some(defaults) if key.default.is_empty() && !needed => as_code(&key.literal(defaults)),
        _ => key.default.to_owned(),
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

fn row_field(row: &BuiltIn, input: Input) -> Field {
    let field_group = if row.required || ALWAYS_VISIBLE_KEYS.contains(&row.name) {
        FieldGroup::Front
    } else {
        FieldGroup::More
    };
    let default = row.default.value().as_ref().map(format_default).unwrap_or_default();
    Field { default, needed: row.required, ..field(row.name, input, row.doc).in_group(field_group) }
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
