//! The form fields of each section. Those of `[cluster]`, resources and probes come from key tables; the
//! others take their descriptions from `docs/configuration.md`.

use tasuki_core::{
    config::{ClusterSettings, Value, type_tree::Attribute},
    ids::TypeName,
    types::{self, AttributeKind, BuiltIn, MIRROR_DISK, ROOT, ResourceType},
};
use tasuki_probes::probe_type;

use super::{
    Choice, FormDocument, Input, SectionKind, SectionRef,
    choices::{choices, keywords, monitor_description, one_of, type_choices},
    manual::{Row, row},
};
use crate::{
    section::{
        cluster, exec, fence, group, heartbeat, monitor, network, policies, resource, table::Key, votes,
        witness,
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
        let mut fields = match section_ref.part {
            SectionKind::Cluster => cluster_fields(),
            SectionKind::Network => documented_fields(
                "[[network]]",
                [
                    ("name", Input::Text),
                    ("subnet", Input::Text),
                    ("use", Input::Several(keywords(&network::USES))),
                ],
            ),
            SectionKind::Server => self.server_fields(),
            SectionKind::Heartbeat => self.heartbeat_fields(section_ref),
            SectionKind::Witness => documented_fields(
                "[[witness]]",
                [
                    ("name", Input::Text),
                    ("comment", Input::Text),
                    ("addresses", Input::Names(Vec::new())),
                    ("port", Input::Number),
                    ("kind", one_of(&witness::WITNESS_KINDS)),
                    ("domain", Input::Text),
                ],
            ),
            SectionKind::Votes => documented_fields(
                "[votes]",
                [
                    ("tie_break", one_of(&votes::TIE_BREAKS)),
                    ("files", Input::Names(Vec::new())),
                    ("disk_timeout", Input::Time),
                    ("addresses", Input::Names(Vec::new())),
                ],
            ),
            SectionKind::Web => {
                let mut fields =
                    documented_fields("[web]", [("floating_ip", Input::Text), ("port", Input::Number)]);
                fields[1].shelf = FieldGroup::More;
                fields
            }
            SectionKind::Fence => documented_fields(
                "[[fence]]",
                [
                    ("name", Input::Text),
                    ("comment", Input::Text),
                    ("kind", one_of(&fence::FENCE_KINDS)),
                    ("program", Input::Text),
                    ("parameters", Input::Pairs),
                    ("fabric", Input::Flag),
                    ("devices", Input::Names(Vec::new())),
                    ("ports", Input::Pairs),
                    ("timeout", Input::Time),
                    ("retries", Input::Number),
                    ("delay", Input::Time),
                ],
            ),
            SectionKind::Pool => documented_fields(
                "[[pool]]",
                [
                    ("name", Input::Text),
                    ("comment", Input::Text),
                    ("min", Input::Number),
                    ("max", Input::Number),
                    ("importance", Input::Number),
                    ("servers", Input::Several(self.names(SectionKind::Server))),
                ],
            ),
            SectionKind::Group => self.group_fields(),
            SectionKind::Member | SectionKind::Resource => self.resource_fields(section_ref),
            SectionKind::Monitor => self.monitor_fields(section_ref),
        };
        for field in fields.iter_mut().filter(|field| field.about.is_empty()) {
            field.about = match field.key.as_str() {
                "name" => "The name by which other sections refer to it.".to_owned(),
                "comment" => "Free text.".to_owned(),
                _ => String::new(),
            };
        }
        fields
    }

    fn server_fields(&self) -> Vec<Field> {
        let mut fields = documented_fields("[[server]]", [("name", Input::Text), ("comment", Input::Text)]);
        fields.extend(
            self.places(SectionKind::Network)
                .into_iter()
                .filter(|section_ref| !self.name(*section_ref).is_empty())
                .map(|section_ref| Field {
                    key: format!("addresses.{}", self.name(section_ref)),
                    input: Input::Text,
                    about: format!(
                        "The server's address on this network, `{}`.",
                        self.text_of(section_ref, "subnet")
                    ),
                    default: String::new(),
                    needed: false,
                    shelf: FieldGroup::Front,
                }),
        );
        let more = [
            ("number", Input::Number),
            ("domain", Input::Text),
            ("attributes", Input::Pairs),
            ("fence", Input::Any),
        ];
        fields.extend(
            documented_fields("[[server]]", more)
                .into_iter()
                .map(|field| Field { shelf: FieldGroup::More, ..field }),
        );
        fields
    }

    fn heartbeat_fields(&self, section_ref: SectionRef) -> Vec<Field> {
        let networks = choices(self.names(SectionKind::Network));
        let mut fields = documented_fields(
            "[[heartbeat]]",
            [
                ("kind", one_of(&heartbeat::KINDS)),
                ("network", Input::Word(networks)),
                ("device", Input::Text),
            ],
        );
        // Show a key of another kind only if it is set, so that it can be removed.
        let other = if self.text_of(section_ref, "kind") == "lan" { "device" } else { "network" };
        let chosen = !self.text_of(section_ref, "kind").is_empty();
        fields.retain(|field| !chosen || field.key != other || self.lookup(section_ref, other).is_some());
        fields
    }

    fn group_fields(&self) -> Vec<Field> {
        let mut fields = documented_fields(
            "[[group]]",
            [
                ("name", Input::Text),
                ("comment", Input::Text),
                ("servers", Input::Names(self.names(SectionKind::Server))),
                ("startup", one_of(&group::STARTUP)),
                ("failover", one_of(&group::AUTOMATIC)),
                ("failback", one_of(&group::AUTOMATIC)),
            ],
        );
        let more = documented_fields(
            "[[group]]",
            [
                ("exclusive", one_of(&group::EXCLUSIVE)),
                ("placement", one_of(&group::PLACEMENT)),
                ("server_pools", Input::Several(self.names(SectionKind::Pool))),
                ("require_attributes", Input::Text),
                ("prefer_attributes", Input::Text),
                ("prefer_healthy", Input::Names(self.names(SectionKind::Monitor))),
                ("load", Input::Number),
                ("enabled", Input::Flag),
                ("on_quorum_loss", one_of(&group::QUORUM_LOSS)),
                ("failover_delay", Input::Time),
                ("start_dependencies", Input::Any),
                ("stop_dependencies", Input::Any),
            ],
        );
        fields.extend(more.into_iter().map(|field| Field { shelf: FieldGroup::More, ..field }));
        fields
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
            fields.push(
                documented_field("[[group.resource]]", "depends_on", Input::Several(others))
                    .in_group(FieldGroup::Front),
            );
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
        let title = "[[monitor]]";
        let type_name = self.text_of(section_ref, "type");
        let mut kinds: Vec<Choice> = monitor::types()
            .into_iter()
            .map(|(name, _)| Choice { word: name.to_owned(), about: monitor_description(name) })
            .collect();
        kinds.sort_by(|one, other| one.word.cmp(&other.word));
        let resources = [self.names(SectionKind::Member), self.names(SectionKind::Resource)].concat();
        let recovery_targets =
            [vec!["cluster".to_owned()], self.names(SectionKind::Group), resources.clone()].concat();
        let front = documented_fields(
            title,
            [
                ("name", Input::Text),
                ("type", Input::Word(kinds)),
                ("comment", Input::Text),
                ("target", Input::Proposed(choices(resources))),
            ],
        );
        let own = match type_name.as_str() {
            "ip" => documented_fields(
                title,
                [("addresses", Input::Names(Vec::new())), ("answers", one_of(&monitor::ANSWERS))],
            ),
            "exec" => documented_fields(
                title,
                [("command", Input::Command), ("user", Input::Text), ("directory", Input::Text)],
            ),
            name => {
                let keys = probe_type(name).map(|probe| probe.keys).unwrap_or_default();
                let mut fields: Vec<Field> =
                    keys.iter().map(|row| row_field(row, self.input(row.kind))).collect();
                if !fields.is_empty() {
                    fields.extend(documented_fields(title, [("on_degraded", one_of(&monitor::ON_DEGRADED))]));
                }
                fields
            }
        };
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
        let more = documented_fields(
            title,
            [
                ("interval", Input::Time),
                ("timeout", Input::Time),
                ("retries", Input::Number),
                ("start_delay", Input::Time),
                ("timing", one_of(&monitor::TIMINGS)),
                ("nice", Input::Number),
                ("servers", Input::Several(self.names(SectionKind::Server))),
            ],
        );
        let more = more.into_iter().map(|field| field.in_group(FieldGroup::More));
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

/// A field with its description from the manual.
fn documented_field(title: &str, key: &str, input: Input) -> Field {
    let Row { meaning, default, required: needed } = row(title, key);
    Field { default, needed, ..field(key, input, &sentence(&meaning)) }
}

/// Capitalises a table cell and adds a full stop.
fn sentence(text: &str) -> String {
    let mut letters = text.chars();
    let end = if text.is_empty() || text.ends_with(['.', ':']) { "" } else { "." };
    letters
        .next()
        .map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect::<String>() + end)
}

fn documented_fields<const N: usize>(title: &str, keys: [(&str, Input); N]) -> Vec<Field> {
    keys.into_iter().map(|(key, input)| documented_field(title, key, input)).collect()
}

/// The fields of `[cluster]` and `[cluster.timing]`.
#[must_use]
pub fn cluster_fields() -> Vec<Field> {
    let defaults = ClusterSettings::new("");
    let own = cluster::KEYS.iter().map(|key| match key.name {
        "name" => key_field("", key, &defaults).in_group(FieldGroup::Front).required(),
        "comment" | "detect" => key_field("", key, &defaults).in_group(FieldGroup::Front),
        _ => key_field("", key, &defaults),
    });
    let timing = |key| key_field("timing.", key, &defaults.timing).in_group(FieldGroup::Times);
    own.chain(cluster::TIMING_KEYS.iter().map(timing)).collect()
}

/// The fields that a program has beyond those of every resource.
#[must_use]
pub fn exec_fields() -> Vec<Field> {
    let defaults = exec::defaults();
    let fields = exec::KEYS.iter().flat_map(|key| match exec::attribute(key.name) {
        Some(row) => vec![row_field(row, key.input.clone())],
        None if key.name == "limits" => {
            exec::LIMIT_KEYS.iter().map(|key| key_field("limits.", key, &defaults.limits)).collect()
        }
        None => vec![key_field("", key, &defaults)],
    });
    fields.collect()
}

fn key_field<T>(prefix: &str, key: &Key<T>, defaults: &T) -> Field {
    let default =
        if key.default.is_empty() { as_code(&key.literal(defaults)) } else { key.default.to_owned() };
    Field {
        default,
        ..field(&format!("{prefix}{}", key.name), key.input.clone(), key.doc).in_group(FieldGroup::More)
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
        "" => String::new(),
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::form::manual::keys;

    /// Keys without a field of their own, and how each is set instead.
    const OTHERWISE: [(&str, &str); 5] = [
        ("[[server]]", "addresses"),
        ("[[witness]]", "address"),
        ("[[group]]", "resource"),
        ("[[monitor]]", "recovery"),
        ("[[pool]]", ""),
    ];

    #[test]
    fn every_key_of_the_manual_has_a_field() {
        let text = "[[monitor]]\ntype = \"ip\"\n[[monitor]]\ntype = \"exec\"\n[[monitor]]\ntype = \"tcp\"\n[[heartbeat]]\n";
        let written = FormDocument::read(text).into_iter().next();
        for part in SectionKind::ALL
            .into_iter()
            .filter(|part| ![SectionKind::Member, SectionKind::Resource].contains(part))
        {
            let fields: Vec<String> = written
                .iter()
                .flat_map(|text| (0..3).flat_map(|number| text.fields(SectionRef::of(part, number))))
                .map(|field| field.key)
                .collect();
            let title = part.header();
            let keys = keys(&title);
            assert!(!keys.is_empty(), "{title}");
            for key in keys {
                let otherwise = OTHERWISE.contains(&(title.as_str(), key.as_str()));
                assert!(otherwise || fields.contains(&key), "{key} of {title}: {fields:?}");
            }
        }
    }
}
