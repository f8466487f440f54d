//! The base types, with the attributes that all resources share, and the `exec` type.

use super::{
    Rank, ResourceType, RunsAs, TypeProperties,
    attribute::{AttributeKind, BOOLEAN, DAY_MS, DURATION, INTEGER, Preset, STRING, YEAR_MS, attribute},
    unchecked,
};
use crate::config::dependency_syntax::Side;

/// The default of `restart_attempts`. Two crashes are restarted in place; only a third within
/// `uptime_threshold` interrupts the rest of the group with a failover.
pub const RESTART_ATTEMPTS: u32 = 2;

/// The root of the type tree.
pub const ROOT: &str = "resource";
/// The base type of resources that run on every server.
pub const LOCAL: &str = "local_resource";
/// The base type of resources that placement assigns to servers.
pub const CLUSTER: &str = "cluster_resource";
/// A program or a pair of scripts.
pub const EXEC: &str = "exec";

const PROGRAM_PROPERTIES: TypeProperties = TypeProperties {
    rank: Rank::Program,
    runs_as: RunsAs::User,
    only_in_groups: false,
    keeps_its_words: true,
    by_table: false,
};

pub(super) const fn program(name: &'static str, base: &'static str, doc: &'static str) -> ResourceType {
    ResourceType { name, base: Some(base), doc, facts: PROGRAM_PROPERTIES, attributes: &[], check: unchecked }
}

pub(super) const LOCAL_TYPE: ResourceType = program(LOCAL, ROOT, "one instance on every server");
pub(super) const APPLICATION_TYPE: ResourceType =
    program("application", CLUSTER, "the same as cluster_resource, for compatibility with old scripts");
pub(super) const EXEC_TYPE: ResourceType = program(EXEC, CLUSTER, "a program or a pair of scripts");

pub(super) const ROOT_TYPE: ResourceType = ResourceType {
    name: ROOT,
    base: None,
    doc: "the root of all types",
    facts: PROGRAM_PROPERTIES,
    check: unchecked,
    attributes: &[
        attribute("name", STRING, "The name, unique in the cluster.").required(),
        attribute("type", STRING, "The type: built-in or user-defined.").required(),
        attribute("comment", STRING, "A free-text description.").default(Preset::Text("")),
        attribute("enabled", BOOLEAN, "Whether it may be started.").default(Preset::Flag(true)),
        attribute(
            "auto_start",
            AttributeKind::Word(&["always", "restore", "never"]),
            "Whether it starts with the cluster: always, restore (if its desired state was online), or \
             never.",
        )
        .default(Preset::Text("always")),
        attribute("restart_attempts", INTEGER, "Restarts on the same server before it fails over.")
            .default(Preset::Number(RESTART_ATTEMPTS as i64))
            .range(0, 1000),
        attribute("uptime_threshold", DURATION, "Uptime after which its failure counters are reset.")
            .default(Preset::Seconds(60))
            .range(1000, YEAR_MS),
        attribute(
            "failure_threshold",
            INTEGER,
            "Failures within FAILURE_INTERVAL after which recovery stops; 0 means no limit.",
        )
        .default(Preset::Number(0))
        .range(0, 20),
        attribute(
            "failure_interval",
            DURATION,
            "The time window for FAILURE_THRESHOLD; 0 disables the threshold.",
        )
        .default(Preset::Seconds(0))
        .range(0, YEAR_MS),
        attribute("load", INTEGER, "The weight of one instance in balanced placement.")
            .default(Preset::Number(1))
            .range(0, 1_000_000),
        attribute(
            "start_dependencies",
            AttributeKind::Dependencies(Side::Start),
            "Its start dependencies on other resources.",
        )
        .default(Preset::Text("")),
        attribute(
            "stop_dependencies",
            AttributeKind::Dependencies(Side::Stop),
            "The resources whose stop also stops it.",
        )
        .default(Preset::Text("")),
        attribute(
            "on_stop_failure",
            AttributeKind::Table,
            "Recovery from a failed stop: retries, then a final action.",
        ),
        attribute("start", AttributeKind::Command, "The program that starts it.").required().of_programs(),
        attribute(
            "stop",
            AttributeKind::Command,
            "The program that stops it; without one, its processes get SIGTERM, then SIGKILL.",
        )
        .of_programs(),
        attribute(
            "check",
            AttributeKind::Command,
            "The health check program: exit code 0 online, 1 ended, 2 ended as planned, 3 unknown, 4 \
         intermediate, anything else failed.",
        )
        .of_programs(),
        attribute("check_interval", DURATION, "The interval between health checks.")
            .default(Preset::Seconds(60))
            .range(1000, DAY_MS)
            .of_programs(),
        attribute(
            "script_timeout",
            DURATION,
            "The timeout for each of its programs that has none of its own.",
        )
        .range(100, DAY_MS)
        .of_programs(),
        attribute("start_timeout", DURATION, "The timeout for its start.")
            .default(Preset::Seconds(1800))
            .range(100, DAY_MS)
            .of_programs(),
        attribute("stop_timeout", DURATION, "The timeout for its stop.")
            .default(Preset::Seconds(1800))
            .range(100, DAY_MS)
            .of_programs(),
        attribute("check_timeout", DURATION, "The timeout for one health check.")
            .default(Preset::Seconds(60))
            .range(100, DAY_MS)
            .of_programs(),
        attribute(
            "wait",
            BOOLEAN,
            "true: the start program must exit with 0. false: it keeps running and is supervised.",
        )
        .default(Preset::Flag(true))
        .of_programs(),
        attribute("watch", BOOLEAN, "With wait = false: treat the program's exit as a failure.")
            .default(Preset::Flag(true))
            .of_programs(),
        attribute("user", STRING, "The user that runs its programs; by default Tasuki's own.").of_programs(),
        attribute("directory", STRING, "The working directory of its programs.").of_programs(),
        attribute("environment", AttributeKind::Table, "Additional environment variables for its programs.")
            .of_programs(),
    ],
};

pub(super) const CLUSTER_TYPE: ResourceType = ResourceType {
    name: CLUSTER,
    base: Some(ROOT),
    doc: "CARDINALITY instances, on servers that the cluster chooses",
    facts: PROGRAM_PROPERTIES,
    check: unchecked,
    attributes: &[
        attribute(
            "cardinality",
            AttributeKind::NumberOr("uniform"),
            "The number of instances; uniform: one on every eligible server.",
        )
        .default(Preset::Number(1))
        .range(1, 1000),
        attribute(
            "placement",
            AttributeKind::Word(&["balanced", "favored", "restricted"]),
            "balanced: the server with the least LOAD; favored: HOSTING_MEMBERS first; restricted: those \
             only.",
        )
        .default(Preset::Text("balanced")),
        attribute(
            "hosting_members",
            AttributeKind::Names("servers"),
            "The servers for PLACEMENT, in order of preference.",
        )
        .default(Preset::Text("")),
        attribute(
            "server_pools",
            AttributeKind::Names("server pools"),
            "Restricts it to servers in these pools; empty means any server.",
        )
        .default(Preset::Text("")),
        attribute("require_attributes", STRING, "Conditions on server attributes that its server must meet.")
            .default(Preset::Text("")),
        attribute("prefer_attributes", STRING, "Conditions on server attributes, in order of preference.")
            .default(Preset::Text("")),
        attribute(
            "failover",
            AttributeKind::Word(&["auto", "manual"]),
            "Whether it fails over automatically.",
        )
        .default(Preset::Text("auto")),
        attribute(
            "failback",
            AttributeKind::Word(&["auto", "manual"]),
            "Whether it returns to a preferred server automatically.",
        )
        .default(Preset::Text("manual")),
    ],
};
