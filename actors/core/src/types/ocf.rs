//! The `ocf` type: unmodified OCF resource agents, written `type = "ocf:PROVIDER:AGENT"`.
//!
//! Only the agent, which is installed on the servers, knows its parameters, so only their syntax is checked
//! here. Each is stored as a separate value, `parameters.NAME`, so that any version writes back what it read.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Duration,
};

use super::{
    CLUSTER, Fault, Rank, ResourceType, RunsAs, TypeProperties, ValidationContext,
    attribute::{AttributeKind, BOOLEAN, DAY_MS, DURATION, INTEGER, Preset, attribute},
    block_device, disk, isolation,
    moved_address::{MOVES_ADDRESS, local_stop},
    postgresql::POSTGRESQL_AGENT,
    program::Call,
};
use crate::{
    config::{CheckConfig, ExecConfig, ResourceKind, TypedConfig, Value},
    ids::ResourceName,
};

/// The base type of all OCF agents.
pub const OCF: &str = "ocf";
/// `OCF_ROOT`, as the OCF specification defines it.
const OCF_ROOT: &str = "/usr/lib/ocf";
/// The agents' `PATH`. Many of their tools are in `sbin`.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The prefix of an agent parameter among a resource's values.
pub const PARAMETER: &str = "parameters.";
/// The attribute that marks a resource as promotable.
pub(super) const PROMOTABLE: &str = "promotable";
/// The prefix of the line in which an agent explains its failure.
pub const REASON: &str = "ocf-exit-reason:";

pub(super) const TYPE: ResourceType = ResourceType {
    name: OCF,
    base: Some(CLUSTER),
    doc: "an OCF resource agent, written as `ocf:PROVIDER:AGENT`",
    facts: TypeProperties {
        rank: Rank::Program,
        runs_as: RunsAs::Root,
        only_in_groups: false,
        keeps_its_words: false,
        by_table: true,
    },
    check,
    attributes: &[
        attribute("parameters", AttributeKind::Parameters, "The agent's parameters.").per_server(),
        attribute(
            PROMOTABLE,
            BOOLEAN,
            "Its instances can be promoted; a resource of type `promoted` determines which one is.",
        ),
        attribute(
            MOVES_ADDRESS,
            BOOLEAN,
            "It moves an address by an API: the owner reads the result back, and `stop` is never called. \
             By default true for known cloud agents. Needs feature level 16.",
        ),
        attribute("check_interval", DURATION, "The interval between health checks (the agent's `monitor`).")
            .default(Preset::Seconds(10))
            .range(1000, DAY_MS),
        attribute("check_timeout", DURATION, "The timeout for one health check.")
            .default(Preset::Seconds(30))
            .range(100, DAY_MS),
        attribute(
            "check_level",
            INTEGER,
            "The depth of the health check (OCF_CHECK_LEVEL), as the agent defines it.",
        )
        .default(Preset::Number(0))
        .range(0, 1000),
        attribute("start_timeout", DURATION, "The timeout for its start.")
            .default(Preset::Seconds(120))
            .range(100, DAY_MS),
        attribute("stop_timeout", DURATION, "The timeout for its stop.")
            .default(Preset::Seconds(120))
            .range(100, DAY_MS),
        isolation::key(
            "The action at lease expiry. `freeze` is safe only if the service consists of the agent's processes. \
             By default known daemons are frozen, and other agents are stopped.",
        ),
    ],
};

fn check(given: &ValidationContext<'_>) -> Vec<Fault> {
    disk::check_fencing(given, "parameters", device).into_iter().chain(check_quorum_loss(given)).collect()
}

/// An agent cannot be left frozen or running once the guard has killed the node.
pub(super) fn check_quorum_loss(given: &ValidationContext<'_>) -> Option<Fault> {
    given.group.on_quorum_loss.spares_programs().then(|| Fault {
        attribute: "parameters",
        message: format!("{} has to be stopped by its agent when its server has lost its lease", given.name),
        found: "`on_quorum_loss` of its group, which does not stop its programs".to_owned(),
        expected: "on_quorum_loss = \"isolate\", which is the default, or \"stop\"".to_owned(),
        remedy: "remove `on_quorum_loss` or the agent from the group".to_owned(),
    })
}

/// An OCF agent, parsed from its type name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OcfAgent<'a> {
    /// A directory under `resource.d`.
    pub provider: &'a str,
    pub name: &'a str,
}

impl<'a> OcfAgent<'a> {
    /// Parses `ocf:PROVIDER:AGENT`.
    #[must_use]
    pub fn of(type_name: &'a str) -> Option<Self> {
        let (provider, name) = type_name.strip_prefix("ocf:")?.split_once(':')?;
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        let fits = |part: &str| !part.is_empty() && !part.starts_with('.') && part.chars().all(plain);
        (fits(provider) && fits(name)).then_some(Self { provider, name })
    }

    /// The path of its executable, or the name of a built-in one in the agents' `PATH`.
    #[must_use]
    pub fn program(self) -> String {
        if self.is_postgresql() {
            return POSTGRESQL_AGENT.to_owned();
        }
        format!("{OCF_ROOT}/resource.d/{}/{}", self.provider, self.name)
    }

    /// Its default start order, matching the built-in types: addresses, then storage, then programs.
    pub(super) fn rank(self) -> Rank {
        match self.name {
            _ if self.holds_address() || self.sets_source_address() => Rank::Address,
            "Filesystem" | "LVM" | "LVM-activate" | "mdraid" | "Raid1" | "ZFS" => Rank::Storage,
            _ => Rank::Program,
        }
    }

    /// Whether it adds an address to an interface.
    pub(crate) fn holds_address(self) -> bool {
        matches!(self.name, "IPaddr2" | "IPaddr" | "IPv6addr")
    }

    /// Whether it makes an address the source of the server's routes. The kernel deletes those routes with
    /// the address, so the agent has to stop first.
    pub(crate) fn sets_source_address(self) -> bool {
        self.name == "IPsrcaddr"
    }

    /// Whether its service does nothing while its processes are frozen. Other agents may have changed the kernel,
    /// or started the service through another daemon.
    pub(crate) fn is_daemon(self) -> bool {
        self.has_only_programs()
            || matches!(
                self.name,
                "anything"
                    | "apache"
                    | "dnsmasq"
                    | "haproxy"
                    | "mariadb"
                    | "mysql"
                    | "named"
                    | "nginx"
                    | "pgsql"
                    | "redis"
                    | "slapd"
                    | "tomcat"
                    | "unbound"
                    | "varnish"
            )
    }

    /// Whether the resource is fully stopped once its processes have exited. `pgsqlms` refuses to stop or
    /// demote a crashed instance.
    pub(super) fn has_only_programs(self) -> bool {
        self.name == "pgsqlms" || self.is_postgresql()
    }
}

/// The block device that a `Filesystem` agent mounts. It is treated as shared, like a `disk`.
pub(super) fn device(typed: &TypedConfig) -> Option<PathBuf> {
    let mounts = OcfAgent::of(typed.name.as_str()).is_some_and(|agent| agent.name == "Filesystem");
    mounts.then(|| block_device(typed.text("parameters.device"))).flatten()
}

/// The configured parameters, as the agent receives them.
pub fn parameters(typed: &TypedConfig) -> impl Iterator<Item = (&str, String)> {
    typed.values.iter().filter_map(|(name, value)| Some((name.strip_prefix(PARAMETER)?, text_of(value))))
}

pub(super) fn text_of(value: &Value) -> String {
    match value {
        Value::Boolean(yes) => yes.to_string(),
        other => other.to_string(),
    }
}

/// The parameters that changed, if nothing else did. The agent may be able to reload them.
#[must_use]
pub fn changed_parameters(runs: &ResourceKind, new: &ResourceKind) -> Option<BTreeSet<String>> {
    let (ResourceKind::Typed(runs), ResourceKind::Typed(new)) = (runs, new) else { return None };
    if runs.name != new.name || OcfAgent::of(new.name.as_str()).is_none() {
        return None;
    }
    let names = runs.values.keys().chain(new.values.keys());
    let changed = names.filter(|name| runs.values.get(*name) != new.values.get(*name));
    let parameters = changed.map(|name| name.strip_prefix(PARAMETER).map(str::to_owned));
    parameters.collect::<Option<BTreeSet<String>>>().filter(|parameters| !parameters.is_empty())
}

/// The `exec` configuration for one call of an agent; `None` if the resource is not an OCF agent.
pub(super) fn program(typed: &TypedConfig, resource: &ResourceName, call: Call) -> Option<ExecConfig> {
    let agent = OcfAgent::of(typed.name.as_str())?;
    let asked = |action: &str| vec![agent.program(), action.to_owned()];
    let (start, stop) = (typed.time("start_timeout"), typed.time("stop_timeout"));
    let (interval, check_timeout) = (typed.time("check_interval"), typed.time("check_timeout"));
    let limit = match call {
        Call::Start | Call::Reload | Call::Notify => start,
        Call::Stop => stop,
        Call::Check | Call::Probe | Call::Validate => check_timeout,
    };
    let every = if call == Call::Check { interval } else { Duration::ZERO };
    let mut environment: BTreeMap<String, String> =
        parameters(typed).map(|(name, value)| (format!("OCF_RESKEY_{name}"), value)).collect();
    let mut set = |name: &str, value: String| environment.insert(name.to_owned(), value);
    set("PATH", PATH.to_owned());
    set("OCF_ROOT", OCF_ROOT.to_owned());
    set("OCF_RA_VERSION_MAJOR", "1".to_owned());
    set("OCF_RA_VERSION_MINOR", "1".to_owned());
    set("OCF_RESOURCE_INSTANCE", resource.to_string());
    set("OCF_RESOURCE_TYPE", agent.name.to_owned());
    set("OCF_RESOURCE_PROVIDER", agent.provider.to_owned());
    set("OCF_EXIT_REASON_PREFIX", REASON.to_owned());
    set("OCF_RESKEY_crm_feature_set", "3.16.2".to_owned());
    set("OCF_RESKEY_CRM_meta_timeout", limit.as_millis().to_string());
    // Agents are more lenient in a probe, which they recognise by an interval of exactly "0".
    set("OCF_RESKEY_CRM_meta_interval", every.as_millis().to_string());
    set("HA_LOGFACILITY", "none".to_owned());
    set("HA_debug", "0".to_owned());
    if typed.flag(PROMOTABLE) {
        let roles = [
            ("promotable", "true"),
            ("promoted_node_max", "1"),
            ("master_node_max", "1"),
            ("clone_node_max", "1"),
            ("notify", "true"),
            ("interleave", "true"),
            ("globally_unique", "false"),
        ];
        roles.into_iter().for_each(|(name, value)| {
            set(&format!("OCF_RESKEY_CRM_meta_{name}"), value.to_owned());
        });
    }
    if typed.flag(PROMOTABLE) && call == Call::Validate {
        // Placeholders: later calls get the real counts.
        ["promoted_max", "master_max", "clone_max"].into_iter().for_each(|name| {
            set(&format!("OCF_RESKEY_CRM_meta_{name}"), "1".to_owned());
        });
    }
    if let Some(level) = typed.number("check_level").filter(|level| *level > 0 && call == Call::Check) {
        set("OCF_CHECK_LEVEL", level.to_string());
    }
    let command = asked(match call {
        Call::Validate => "validate-all",
        Call::Reload => "reload-agent",
        Call::Notify => "notify",
        Call::Start | Call::Stop | Call::Check | Call::Probe => "monitor",
    });
    Some(ExecConfig {
        stop: Some(if typed.moves_address() { local_stop(typed, agent) } else { asked("stop") }),
        environment,
        start_timeout: start,
        stop_timeout: stop,
        watch: false,
        check: Some(CheckConfig { command, interval, timeout: limit }),
        // An agent may set up kernel state, which only its `stop` undoes.
        only_configures: true,
        ..ExecConfig::of(asked("start"))
    })
}

/// The meaning of an agent's exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OcfCode {
    /// Success; for `monitor`, running.
    Ok,
    /// Running and promoted.
    Promoted,
    NotRunning,
    /// It cannot run on this server, so retrying is useless: wrong parameters, permissions or installation.
    Unfit,
    /// It cannot run on any server with this configuration.
    Misconfigured,
    Failed,
}

impl OcfCode {
    /// | code | meaning |
    /// |---|---|
    /// | 0; 190 (degraded) | success, or running |
    /// | 8; 191 (degraded) | running and promoted |
    /// | 7 | not running |
    /// | 2 invalid parameter, 3 unimplemented, 4 no permission, 5 not installed | cannot run on this server |
    /// | 6 not configured | cannot run anywhere |
    /// | others | failed |
    #[must_use]
    pub fn of(code: i32) -> Self {
        match code {
            0 | 190 => Self::Ok,
            7 => Self::NotRunning,
            8 | 191 => Self::Promoted,
            2..=5 => Self::Unfit,
            6 => Self::Misconfigured,
            _ => Self::Failed,
        }
    }

    /// The meaning of a code, for messages.
    #[must_use]
    pub fn meaning(code: i32) -> &'static str {
        match code {
            0 => "done",
            2 => "a parameter is wrong on this server",
            3 => "the agent does not implement the action",
            4 => "the agent has insufficient privileges",
            5 => "something that it needs is not installed on this server",
            6 => "a parameter is wrong on every server",
            7 => "it is not running",
            8 => "it is promoted",
            9 => "it is promoted, and has failed",
            191 => "it is promoted, but degraded",
            190 => "it is running, but degraded",
            _ => "it failed",
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn address() -> TypedConfig {
        let rows = TYPE.attributes.iter();
        let mut values: BTreeMap<String, Value> =
            rows.filter_map(|row| Some((row.name.to_owned(), row.default.value()?))).collect();
        values.insert("parameters.ip".into(), Value::String("10.1.0.88".into()));
        values.insert("parameters.cidr_netmask".into(), Value::Integer(24));
        values.insert("parameters.lvs_support".into(), Value::Boolean(true));
        values.insert("check_level".into(), Value::Integer(10));
        TypedConfig { name: "ocf:heartbeat:IPaddr2".into(), values, per_server: BTreeMap::new() }
    }

    #[test]
    fn an_agent_is_named_by_provider_and_program_and_leads_nowhere_else() {
        let agent = OcfAgent::of("ocf:heartbeat:LVM-activate").unwrap();
        assert_eq!(agent.program(), "/usr/lib/ocf/resource.d/heartbeat/LVM-activate");
        for wrong in
            ["ocf", "ocf:", "ocf::x", "ocf:x", "ocf:x:", "ocf:..:x", "ocf:x:../y", "ocf:x:y:z", "x:y:z"]
        {
            assert_eq!(OcfAgent::of(wrong), None, "{wrong}");
        }
    }

    /// The OCF shell library distinguishes an initial probe, a recurring monitor, and a start with its
    /// timeout.
    #[test]
    fn agents_find_what_their_contract_promises() {
        let environment = |call| program(&address(), &"ip".into(), call).unwrap().environment;
        let start = environment(Call::Start);
        for (name, value) in [
            ("OCF_RESKEY_ip", "10.1.0.88"),
            ("OCF_RESKEY_cidr_netmask", "24"),
            ("OCF_RESKEY_lvs_support", "true"),
            ("OCF_RESOURCE_INSTANCE", "ip"),
            ("OCF_RESOURCE_TYPE", "IPaddr2"),
            ("OCF_RESOURCE_PROVIDER", "heartbeat"),
            ("OCF_RA_VERSION_MAJOR", "1"),
            ("OCF_RESKEY_CRM_meta_timeout", "120000"),
            ("OCF_RESKEY_CRM_meta_interval", "0"),
        ] {
            assert_eq!(start[name], value, "{name}");
        }
        assert!(!start.contains_key("OCF_CHECK_LEVEL"));
        let (check, probe) = (environment(Call::Check), environment(Call::Probe));
        assert_eq!((&*check["OCF_RESKEY_CRM_meta_interval"], &*check["OCF_CHECK_LEVEL"]), ("10000", "10"));
        assert_eq!((&*check["OCF_RESKEY_CRM_meta_timeout"], probe.get("OCF_CHECK_LEVEL")), ("30000", None));
        assert_eq!(probe["OCF_RESKEY_CRM_meta_interval"], "0");
    }

    #[test]
    fn only_parameter_changes_can_be_reloaded() {
        let changed = |change: &dyn Fn(&mut TypedConfig)| {
            let mut new = address();
            change(&mut new);
            changed_parameters(&ResourceKind::Typed(address()), &ResourceKind::Typed(new))
        };
        let set = |name: &str, value: Value| {
            let name = name.to_owned();
            move |typed: &mut TypedConfig| drop(typed.values.insert(name.clone(), value.clone()))
        };
        assert_eq!(changed(&|_| {}), None);
        assert_eq!(changed(&set("parameters.nic", Value::String("d0".into()))), Some(["nic".into()].into()));
        let gone = changed(&|typed| drop(typed.values.remove("parameters.ip")));
        assert_eq!(gone, Some(["ip".into()].into()));
        assert_eq!(changed(&set("check_level", Value::Integer(0))), None);
        let both = changed(&|typed| {
            set("parameters.nic", Value::String("d0".into()))(typed);
            set("check_level", Value::Integer(0))(typed);
        });
        assert_eq!(both, None);
        assert_eq!(changed(&|typed| typed.name = "ocf:heartbeat:IPaddr".into()), None);
    }

    #[test]
    fn only_tasukis_own_postgresql_agent_is_known_to_be_a_daemon() {
        let known = |name| OcfAgent::of(name).map(|agent| (agent.is_daemon(), agent.has_only_programs()));
        assert_eq!(known("ocf:tasuki:postgresql"), Some((true, true)));
        assert_eq!(known("ocf:other:postgresql"), Some((false, false)));
    }

    #[test]
    fn table_of_codes() {
        let kinds: Vec<OcfCode> = (0..=9).map(OcfCode::of).collect();
        let (ok, unfit, failed) = (OcfCode::Ok, OcfCode::Unfit, OcfCode::Failed);
        let (nowhere, stopped) = (OcfCode::Misconfigured, OcfCode::NotRunning);
        let promoted = OcfCode::Promoted;
        assert_eq!(kinds, [ok, failed, unfit, unfit, unfit, unfit, nowhere, stopped, promoted, failed]);
        assert_eq!([190, 191, 126, 127, -1].map(OcfCode::of), [ok, promoted, failed, failed, failed]);
    }
}
