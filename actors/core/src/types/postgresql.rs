//! The `postgresql` type: a PostgreSQL server on every cluster server, with streaming replication.
//!
//! It runs as the built-in agent `ocf:tasuki:postgresql`, whose parameters are the keys of this table.

use std::collections::BTreeMap;

use super::{
    CLUSTER, Fault, OcfAgent, PARAMETER, Rank, ResourceType, RunsAs, TypeProperties, ValidationContext,
    attribute::{AttributeKind, BOOLEAN, BuiltIn, DAY_MS, DURATION, INTEGER, Preset, STRING, attribute},
    ocf::{self, PROMOTABLE},
};
use crate::{
    config::{Cardinality, ResourceKind, TypedConfig, Value},
    ids::{NetworkName, ServerName},
    internal::upstream::Outside,
    postgresql::{hba, settings},
};

pub const POSTGRESQL: &str = "postgresql";
/// The type of its agent, which a configuration may also name.
const AGENT_TYPE: &str = "ocf:tasuki:postgresql";
/// The name under which the `tasuki` binary is that agent.
pub const POSTGRESQL_AGENT: &str = "tasuki-postgresql";

const PATH: AttributeKind = AttributeKind::Path;
const MB: i64 = 1 << 20;

pub(super) const TYPE: ResourceType = ResourceType {
    name: POSTGRESQL,
    base: Some(CLUSTER),
    doc: "PostgreSQL with streaming replication; a resource of type `promoted` selects the primary",
    facts: TypeProperties {
        rank: Rank::Program,
        runs_as: RunsAs::Root,
        only_in_groups: false,
        keeps_its_words: false,
        by_table: true,
    },
    check,
    attributes: &[
        attribute("bindir", PATH, "The directory of PostgreSQL's programs.").required().per_server(),
        attribute("network", STRING, "The network that carries the replication while it works.").required(),
        attribute("password_file", PATH, "A file with the replication password, the same on every server.")
            .required(),
        attribute(
            "directory",
            PATH,
            "Holds `data`, `log` and `kept`; by default /var/lib/postgresql/RESOURCE.",
        )
        .per_server(),
        attribute(
            "data_directory",
            PATH,
            "The database, on the file system of `directory`; by default its `data`.",
        )
        .per_server(),
        attribute(
            "config_directory",
            PATH,
            "The directory of postgresql.conf; by default the data directory.",
        )
        .per_server(),
        attribute("socket_directory", PATH, "The directory of the local socket.")
            .default(Preset::Text("/run/postgresql"))
            .per_server(),
        attribute("port", INTEGER, "The TCP port, the same on every server.")
            .default(Preset::Number(DEFAULT_PORT as i64))
            .range(1, 65535),
        attribute("user", STRING, "The system user, and the database superuser.")
            .default(Preset::Text("postgres")),
        attribute("initdb_options", STRING, "Further options for creating the database.")
            .default(Preset::Text("--locale=C.UTF-8")),
        attribute(
            "parameters",
            AttributeKind::Parameters,
            "PostgreSQL's settings, reloaded on every server.",
        )
        .per_server(),
        attribute("pg_hba", STRING, "Lines for the top of pg_hba.conf, reloaded on every server."),
        attribute(
            "clients",
            STRING,
            "Subnets from which clients may log in with a password, separated by spaces.",
        ),
        attribute(
            "sslmode",
            AttributeKind::Word(&["disable", "prefer", "require", "verify-ca", "verify-full"]),
            "TLS between the servers, as in libpq.",
        )
        .default(Preset::Text("prefer")),
        attribute("sslrootcert", PATH, "The authority that signed the servers' certificates."),
        attribute("require_standby", BOOLEAN, "Commits wait while there is no standby.")
            .default(Preset::Flag(false)),
        attribute(
            "synchronous_standbys",
            INTEGER,
            "The number of standbys that commits wait for; by default all.",
        )
        .range(1, 31),
        attribute(
            "asynchronous",
            AttributeKind::Names("servers"),
            "Servers that are never synchronous, and so never promoted.",
        ),
        attribute(
            "max_delay",
            DURATION,
            "A standby that takes longer to flush a commit becomes asynchronous.",
        )
        .default(Preset::Seconds(2))
        .range(100, DAY_MS),
        attribute(
            "max_lag",
            AttributeKind::Size,
            "A standby with more WAL to replay becomes asynchronous, unless it is the last.",
        )
        .default(Preset::Number(256 * MB)),
        attribute(
            "disk_timeout",
            DURATION,
            "A primary whose commits wait this long for its disk has failed.",
        )
        .default(Preset::Seconds(30))
        .range(1000, DAY_MS),
        attribute(
            "slots",
            STRING,
            "Physical replication slots that follow the primary, separated by spaces.",
        ),
        attribute(
            "logical_slots",
            STRING,
            "Logical slots that follow the primary, each as NAME:DATABASE:PLUGIN. Needs PostgreSQL 17.",
        ),
        attribute(
            "create_standby",
            STRING,
            "A shell command that restores a backup into $PGDATA, to build a standby.",
        ),
        attribute(
            "restore_backup",
            STRING,
            "A shell command that restores a backup into $PGDATA, for `tasuki postgresql restore`; by default \
             `create_standby`. Needs feature level 34.",
        ),
        attribute(
            "upstream",
            STRING,
            "Makes it a [standby cluster](services/postgresql-standby-cluster.md) of these outside servers, each as HOST or \
             HOST:PORT and separated by spaces, or of the `archive`. Needs feature level 35.",
        ),
        attribute(
            "upstream_slot",
            STRING,
            "An existing physical replication slot on the `upstream`, through which the leader streams.",
        ),
        attribute(
            "read_port",
            INTEGER,
            "An HTTP port that answers 200 on a standby that is fit for reading.",
        )
        .range(1, 65535),
        attribute(
            "read_max_lag",
            AttributeKind::Size,
            "The greatest lag of a standby that is fit for reading.",
        )
        .default(Preset::Number(16 * MB)),
        attribute("check_interval", DURATION, "The interval between health checks.")
            .default(Preset::Seconds(1))
            .range(1000, DAY_MS),
        attribute("check_timeout", DURATION, "The timeout for one health check.")
            .default(Preset::Seconds(30))
            .range(100, DAY_MS),
        attribute(
            "start_timeout",
            DURATION,
            "The timeout for its start, which does not include its recovery.",
        )
        .default(Preset::Seconds(120))
        .range(100, DAY_MS),
        attribute("stop_timeout", DURATION, "The timeout for its stop.")
            .default(Preset::Seconds(120))
            .range(100, DAY_MS),
    ],
};

const DEFAULT_PORT: u16 = 5432;

/// A change to any other parameter applies at the next start.
const RELOADABLE: [&str; 17] = [
    "asynchronous",
    "clients",
    "create_standby",
    "disk_timeout_ms",
    "max_delay_ms",
    "max_lag_mb",
    "network",
    "pg_hba",
    "read_max_lag_mb",
    "read_port",
    "require_standby",
    "restore_backup",
    "settings",
    "slots",
    "synchronous_standbys",
    "upstream",
    "upstream_slot",
];

/// The keys that are the cluster's, not the agent's.
fn is_generic(key: &str) -> bool {
    matches!(key, "check_interval" | "check_timeout" | "start_timeout" | "stop_timeout")
}

/// The agent's parameter for a key. Parameters have no units, so their names do.
fn parameter_name(row: &BuiltIn) -> String {
    match row.kind {
        DURATION => format!("{}_ms", row.name),
        AttributeKind::Size => format!("{}_mb", row.name),
        AttributeKind::Parameters => "settings".to_owned(),
        _ => row.name.to_owned(),
    }
}

fn parameter_value(row: &BuiltIn, value: Value) -> Value {
    match (row.kind, value) {
        (_, Value::Duration(millis)) => Value::Integer(i64::try_from(millis).unwrap_or(i64::MAX)),
        (AttributeKind::Size, Value::Integer(bytes)) => Value::Integer((bytes / MB).max(1)),
        (_, value) => value,
    }
}

/// A parameter of the agent.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PostgresqlParameter {
    pub name: String,
    /// As in OCF metadata.
    pub kind: &'static str,
    /// `None` if it is required.
    pub default: Option<String>,
    pub is_reloadable: bool,
    pub doc: &'static str,
}

pub fn postgresql_parameters() -> impl Iterator<Item = PostgresqlParameter> {
    TYPE.attributes.iter().filter(|row| !is_generic(row.name)).map(|row| {
        let (name, default) =
            (parameter_name(row), row.default.value().map(|value| parameter_value(row, value)));
        PostgresqlParameter {
            kind: match row.kind {
                BOOLEAN => "boolean",
                INTEGER | DURATION | AttributeKind::Size => "integer",
                _ => "string",
            },
            default: (!row.required).then(|| default.as_ref().map(ocf::text_of).unwrap_or_default()),
            is_reloadable: RELOADABLE.contains(&name.as_str()),
            doc: row.doc,
            name,
        }
    })
}

/// The agent's OCF metadata.
#[must_use]
pub fn postgresql_metadata() -> String {
    let described =
        |text| format!(r#"<longdesc lang="en">{text}</longdesc><shortdesc lang="en">{text}</shortdesc>"#);
    let parameter = |it: PostgresqlParameter| {
        let (required, reloadable) = (u8::from(it.default.is_none()), u8::from(it.is_reloadable));
        let content =
            format!(r#"<content type="{}" default="{}"/>"#, it.kind, it.default.unwrap_or_default());
        let head =
            format!(r#"<parameter name="{}" required="{required}" reloadable="{reloadable}">"#, it.name);
        format!("{head}{}{content}</parameter>\n", described(it.doc))
    };
    let verbs = "start stop monitor promote demote notify reload-agent validate-all meta-data".split(' ');
    let actions: String = verbs.map(|verb| format!("<action name=\"{verb}\" timeout=\"120s\"/>\n")).collect();
    format!(
        "<?xml version=\"1.0\"?>\n<resource-agent name=\"postgresql\">\n<version>1.1</version>\n{}\n\
         <parameters>\n{}</parameters>\n<actions>\n{actions}</actions>\n</resource-agent>\n",
        described("PostgreSQL with streaming replication"),
        postgresql_parameters().map(parameter).collect::<String>(),
    )
}

/// The same resource as a configuration of its agent; `None` for any other type. Per-server values must be applied.
pub(crate) fn as_agent(typed: &TypedConfig) -> Option<TypedConfig> {
    if typed.name.as_str() != POSTGRESQL {
        return None;
    }
    let mut values = BTreeMap::from([(PROMOTABLE.to_owned(), Value::Boolean(true))]);
    for row in TYPE.attributes {
        let value = match row.kind {
            AttributeKind::Parameters => Some(Value::String(
                ocf::parameters(typed).map(|(name, value)| settings::line(name, &value)).collect(),
            )),
            _ => typed.values.get(row.name).cloned(),
        };
        values.extend(value.map(|value| match is_generic(row.name) {
            true => (row.name.to_owned(), value),
            false => (format!("{PARAMETER}{}", parameter_name(row)), parameter_value(row, value)),
        }));
    }
    Some(TypedConfig { name: AGENT_TYPE.into(), values, per_server: BTreeMap::new() })
}

impl OcfAgent<'_> {
    /// Whether it is the PostgreSQL agent, which is part of the `tasuki` binary.
    #[must_use]
    pub fn is_postgresql(self) -> bool {
        (self.provider, self.name) == ("tasuki", POSTGRESQL)
    }
}

impl ResourceKind {
    /// Whether the PostgreSQL agent runs it, under either of its type names.
    #[must_use]
    pub fn is_postgresql(&self) -> bool {
        matches!(self.type_name(), POSTGRESQL | AGENT_TYPE)
    }

    /// Whether the standby on `server` takes turns with others at being synchronous.
    pub(crate) fn rotates_standby(&self, server: &ServerName) -> bool {
        let is_excluded = |names: String| names.split([' ', ',']).any(|name| name == server.as_str());
        self.agent_parameter("synchronous_standbys").is_some_and(|limit| !limit.is_empty())
            && !self.agent_parameter("asynchronous").is_some_and(is_excluded)
    }

    /// The network and the port of a PostgreSQL resource's replication.
    pub(crate) fn postgresql_port(&self) -> Option<(NetworkName, u16)> {
        let port = self.agent_parameter("port").map_or(Some(DEFAULT_PORT), |port| port.parse().ok())?;
        Some((self.agent_parameter("network")?.as_str().into(), port))
    }

    pub(super) fn has_restore_command(&self) -> bool {
        self.is_postgresql() && self.agent_parameter("restore_backup").is_some()
    }

    pub(super) fn has_upstream_keys(&self) -> bool {
        self.is_postgresql()
            && ["upstream", "upstream_slot"].iter().any(|key| self.agent_parameter(key).is_some())
    }

    pub(crate) fn has_upstream(&self) -> bool {
        self.agent_parameter("upstream").is_some_and(|upstream| !upstream.trim().is_empty())
    }

    /// The `bindir` of a resource of type `postgresql`, unless some server has its own.
    #[must_use]
    pub fn common_bindir(&self) -> Option<&str> {
        let typed = self.typed(POSTGRESQL)?;
        (!typed.per_server.values().any(|own| own.contains_key("bindir"))).then(|| typed.text("bindir"))
    }

    fn agent_parameter(&self, wanted: &str) -> Option<String> {
        let agent = self.clone().into_agent();
        ocf::parameters(agent.typed(AGENT_TYPE)?).find(|(name, _)| *name == wanted).map(|(_, value)| value)
    }

    /// A `postgresql` resource as a resource of its agent, and any other as it is.
    #[must_use]
    pub fn into_agent(self) -> Self {
        self.typed(POSTGRESQL).and_then(as_agent).map_or(self, Self::Typed)
    }
}

fn check(given: &ValidationContext<'_>) -> Vec<Fault> {
    let (typed, config, name) = (given.typed, given.config, given.name);
    let mut faults = Vec::from_iter(ocf::check_quorum_loss(given));
    let mut fault = |attribute, found: String, expected: &str, remedy: &str| {
        let message = format!("`{attribute}` of {name} is invalid");
        faults.push(Fault {
            attribute,
            message,
            found,
            expected: expected.to_owned(),
            remedy: remedy.to_owned(),
        });
    };
    let network = typed.text("network");
    if !config.settings.networks.keys().any(|known| known.as_str() == network) {
        fault("network", format!("`{network}`"), "the name of a [[network]]", "correct it");
    }
    for server in typed.text("asynchronous").split_whitespace() {
        if !config.servers.keys().any(|known| known.as_str() == server) {
            fault("asynchronous", format!("`{server}`"), "the name of a [[server]]", "correct or remove it");
        }
    }
    if let Some(mistake) = hba::mistake(typed.text("pg_hba")) {
        fault("pg_hba", mistake, "lines that PostgreSQL accepts", "correct it");
    }
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    for slot in
        typed.text("slots").split_whitespace().filter(|slot| slot.len() > 63 || !slot.chars().all(is_plain))
    {
        fault("slots", format!("`{slot}`"), "up to 63 lower-case letters, digits and `_`", "rename it");
    }
    let (upstream, slot) = (typed.text("upstream"), typed.text("upstream_slot"));
    match Outside::parse(upstream) {
        None => fault("upstream", format!("`{upstream}`"), Outside::SYNTAX, "correct it"),
        Some(Outside::Archive) if typed.text("create_standby").is_empty() => {
            let expected = "`create_standby`, with which each server makes its copy";
            fault("upstream", "`archive` alone".to_owned(), expected, "add that key");
        }
        Some(_) => {}
    }
    if slot.len() > 63 || !slot.chars().all(is_plain) {
        fault(
            "upstream_slot",
            format!("`{slot}`"),
            "up to 63 lower-case letters, digits and `_`",
            "correct it",
        );
    }
    let everywhere =
        std::iter::once(typed.clone()).chain(typed.per_server.keys().map(|server| typed.on(server)));
    let mut refused = BTreeMap::new();
    for typed in everywhere {
        let all = ocf::parameters(&typed);
        refused
            .extend(all.filter_map(|(key, value)| Some((key.to_owned(), settings::refusal(key, &value)?))));
    }
    for (key, why) in refused {
        fault(
            "parameters",
            format!("`{key}`: {why}"),
            "a setting that the replication does not depend on",
            "remove it",
        );
    }
    if config.resources.get(name).is_none_or(|own| own.cardinality != Cardinality::Uniform) {
        faults.push(Fault {
            attribute: "bindir",
            message: format!("{name} does not run on every server"),
            found: "a member of a group, or another cardinality".to_owned(),
            expected: "a [[resource]] with cardinality = \"uniform\"".to_owned(),
            remedy: "make it one, and give the group a resource of type `promoted`".to_owned(),
        });
    }
    faults
}
