//! What belongs to the whole cluster: nodes, properties and defaults.

use std::time::Duration;

use tasuki_config::MOST_SERVERS;

use super::{
    cib::{Cib, Pairs, Server, children, take_any, take_flag},
    values::is_true,
};
use crate::{ImportError, Model, drbd};

/// Pacemaker records these by itself.
const BOOKKEEPING: [&str; 4] =
    ["dc-version", "cluster-infrastructure", "last-lrm-refresh", "expected-quorum-votes"];
/// The properties that were defaults for resources before Pacemaker 2, with their meta-attributes.
const OLD_DEFAULTS: [(&str, &str); 3] = [
    ("default-resource-stickiness", "resource-stickiness"),
    ("default-migration-threshold", "migration-threshold"),
    ("is-managed-default", "is-managed"),
];
const MAX_CONCURRENT_STARTS: i64 = 1000;
const SECTIONS: [&str; 8] = [
    "crm_config",
    "nodes",
    "resources",
    "constraints",
    "rsc_defaults",
    "op_defaults",
    "fencing-topology",
    "tags",
];

pub(super) struct Options<'a> {
    /// Resources may run on nodes that no constraint names.
    pub(super) symmetric: bool,
    pub(super) fencing: bool,
    /// A fenced server is powered on again.
    pub(super) reboots: bool,
    pub(super) fence_timeout: Option<Duration>,
    /// SBD's watchdog counts as fencing, without a device.
    pub(super) watchdog: bool,
    /// The defaults of meta-attributes.
    pub(super) meta: Pairs<'a>,
    /// The default timeout of operations.
    pub(super) timeout: Option<Duration>,
}

/// Declares the cluster nodes as servers.
pub(super) fn servers<'a>(
    cib: &Cib<'a>,
    volumes: &[drbd::Resource],
    model: &mut Model,
) -> Result<Vec<Server<'a>>, ImportError> {
    let mut nodes = Vec::new();
    for node in cib.section("nodes") {
        let uname = cib.required(node, "uname")?;
        match node.attribute("type") {
            Some(kind @ ("remote" | "ping")) => {
                model.unsupported(
                    cib.at(node),
                    format!("{kind} node {uname} is left out: every server is a member"),
                );
            }
            _ => nodes.push((uname, node)),
        }
        if nodes.len() > MOST_SERVERS {
            return Err(ImportError::too_large(
                cib.at(node),
                format!("a cluster has at most {MOST_SERVERS} servers"),
            ));
        }
    }
    if nodes.is_empty() {
        let remedy = "import the whole output of `cibadmin --query` on a cluster that has run";
        return Err(ImportError::refused(cib.at(cib.configuration), "the CIB has no nodes", remedy));
    }
    nodes.sort_by_key(|(uname, _)| uname.to_ascii_lowercase());
    // A node that was added again with another id is listed twice.
    nodes.dedup_by_key(|(uname, _)| uname.to_ascii_lowercase());
    let hosts: Vec<&str> = volumes.iter().flat_map(drbd::Resource::replicas).collect();
    let mut servers = Vec::new();
    for (uname, node) in nodes {
        // With DRBD's spelling, if it has another, both files name the same server.
        let name = model.server(hosts.iter().copied().find(|host| same_host(host, uname)).unwrap_or(uname));
        if servers.iter().any(|other: &Server<'a>| other.name == name) {
            let message = format!("two nodes have the host name {name}");
            return Err(ImportError::refused(
                cib.at(node),
                message,
                "rename one of them in a copy of the CIB",
            ));
        }
        let mut attributes = cib.pairs(node, "instance_attributes", model)?;
        for state in ["standby", "maintenance"] {
            if take_flag(&mut attributes, state) == Some(true) {
                let text =
                    format!("{name} is in {state}, which is not copied; use `tasuki server standby {name}`");
                model.note(cib.at(node), text);
            }
        }
        if !attributes.is_empty() {
            let names: Vec<&str> = attributes.keys().map(String::as_str).collect();
            let text = format!(
                "the attributes of {name} ({}) are not copied, because agents could no longer change them. Add \
                 those that you set, and that an agent reads, to its `attributes`",
                names.join(", ")
            );
            model.note(cib.at(node), text);
        }
        for set in children(node, "utilization") {
            model.unsupported(cib.at(set), format!("the capacity of {name}: servers have no limit of load"));
        }
        servers.push(Server { name, uname, id: node.attribute("id").unwrap_or_default(), attributes });
    }
    Ok(servers)
}

pub(super) fn same_host(one: &str, other: &str) -> bool {
    let short = |name: &str| name.split('.').next().unwrap_or_default().to_ascii_lowercase();
    short(one) == short(other)
}

pub(super) fn options<'a>(cib: &Cib<'a>, model: &mut Model) -> Result<Options<'a>, ImportError> {
    let mut read = |section, tag| match children(cib.configuration, section).next() {
        Some(section) => cib.pairs(section, tag, model),
        None => Ok(Pairs::new()),
    };
    let mut properties = read("crm_config", "cluster_property_set")?;
    let mut meta = read("rsc_defaults", "meta_attributes")?;
    let mut operations = read("op_defaults", "meta_attributes")?;
    for (old, new) in OLD_DEFAULTS {
        if let Some(pair) = properties.remove(old) {
            meta.entry(new.to_owned()).or_insert(pair);
        }
    }
    model.name = properties.remove("cluster-name").map(|pair| pair.value.to_owned());
    let enabled = take_any(&mut properties, &["fencing-enabled", "stonith-enabled"]);
    let disabled = enabled.filter(|pair| !is_true(pair.value));
    if let Some(pair) = disabled {
        let text = "fencing is off. A server that loses contact stops its own services; only shared disks need a fence";
        model.note(cib.at(pair.element), text);
    }
    let watchdog = take_any(&mut properties, &["fencing-watchdog-timeout", "stonith-watchdog-timeout"]);
    let options = Options {
        symmetric: take_flag(&mut properties, "symmetric-cluster").unwrap_or(true),
        fencing: disabled.is_none(),
        reboots: take_any(&mut properties, &["fencing-action", "stonith-action"])
            .is_none_or(|pair| pair.value == "reboot"),
        fence_timeout: cib.take_time(&mut properties, &["fencing-timeout", "stonith-timeout"])?,
        watchdog: take_flag(&mut properties, "have-watchdog") == Some(true)
            && watchdog.is_some_and(|pair| pair.value.contains(|c: char| ('1'..='9').contains(&c))),
        meta,
        timeout: cib
            .take_time(&mut operations, &["timeout"])?
            .or(cib.take_time(&mut properties, &["default-action-timeout"])?),
    };
    operations.remove("record-pending");
    for (name, pair) in operations {
        model.unsupported(cib.at(pair.element), format!("the default `{name}` of operations is left out"));
    }
    limit_starts(cib, &mut properties, model);
    report_properties(cib, properties, model);
    for section in cib.configuration.children().filter(|section| section.first_element_child().is_some()) {
        let instead = match section.tag_name().name() {
            known if SECTIONS.contains(&known) => continue,
            "alerts" => "; see [notify]",
            "acls" => "; see the roles in docs/install/security.md",
            _ => "",
        };
        model.unsupported(cib.at(section), format!("<{}> are left out{instead}", section.tag_name().name()));
    }
    Ok(options)
}

/// Both limits bound the actions on one node, so the lower one counts. Zero and less leave the limit to Pacemaker.
fn limit_starts(cib: &Cib<'_>, properties: &mut Pairs<'_>, model: &mut Model) {
    let mut limits = Vec::new();
    for name in ["node-action-limit", "batch-limit"] {
        let Some(limit) = properties.get(name).and_then(|pair| pair.value.parse::<i64>().ok()) else {
            continue;
        };
        if let Some(pair) = properties.remove(name).filter(|_| limit > 0) {
            let text = format!(
                "`{name}` becomes `max_concurrent_starts`, which limits only the starts of groups, on each server"
            );
            model.note(cib.at(pair.element), text);
            limits.push(limit.min(MAX_CONCURRENT_STARTS));
        }
    }
    if let Some(limit) = limits.into_iter().min() {
        model.cluster.set("max_concurrent_starts", limit);
    }
}

fn report_properties(cib: &Cib<'_>, properties: Pairs<'_>, model: &mut Model) {
    for (name, pair) in properties {
        let (at, value) = (cib.at(pair.element), pair.value);
        match (name.as_str(), value) {
            (name, _) if BOOKKEEPING.contains(&name) => {}
            ("no-quorum-policy", "stop")
            | ("placement-strategy", "default")
            | ("node-health-strategy", "none") => {}
            ("no-quorum-policy", "ignore" | "freeze") => {
                let text = format!(
                    "no-quorum-policy={value}: without a quorum a server isolates its groups, and two servers need a \
                     tie-break. `on_quorum_loss = \"freeze\"` is not the same: it suspends the processes"
                );
                model.unsupported(at, text);
            }
            ("no-quorum-policy", _) => {
                model.note(
                    at,
                    format!("no-quorum-policy={value}: without a quorum a server isolates its groups"),
                );
            }
            ("placement-strategy", _) => {
                model.unsupported(
                    at,
                    format!("placement-strategy={value}: groups have a `load`, but no capacities"),
                );
            }
            ("node-health-strategy", _) => {
                let text =
                    "node-health-strategy: write require_attributes = \"#health-NAME != red\" for each group";
                model.unsupported(at, text);
            }
            ("maintenance-mode" | "stop-all-resources", _) if is_true(value) => {
                model.note(
                    at,
                    format!("{name} is on, which is not copied: Tasuki starts and manages the groups"),
                );
            }
            ("maintenance-mode" | "stop-all-resources", _) => {}
            // An agent may have stored anything here, so the value is not quoted.
            _ => model.note(at, format!("the property `{name}` is not copied")),
        }
    }
}
