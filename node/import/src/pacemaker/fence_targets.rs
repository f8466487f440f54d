//! Finds the servers that a fencing device can fence, and asks where the CIB does not tell.

use std::collections::BTreeSet;

use toml::Table;

use super::{
    cib::{Cib, Element, Pair, Pairs, take_any},
    resources::Primitive,
    values::is_true,
};
use crate::{ImportError, Model};

/// These agents, after `fence_`, power off the machine at their address, whichever server they are asked to fence.
const CONTROLLERS: &str = "alom amt amt_ws drac drac5 idrac ilo ilo2 ilo3 ilo3_ssh ilo4 ilo4_ssh ilo5 ilo5_ssh ilo_mp \
                           ilo_ssh imm ipmilan ipmilanplus rcd_serial redfish rsa rsb";
/// These select the machine by its plug.
const SWITCHES: &str = "aliyun apc apc_snmp aws azure_arm bladecenter brocade cisco_mds cisco_ucs docker eaton_snmp \
                        emerson eps gce hpblade ibm_powervs ibm_vpc ibmblade ifmib ilo_moonshot intelmodular ipdu \
                        kubevirt ldom lpar netio openstack powerman pve raritan rhevm sanbox2 vbox virsh virt vmware \
                        vmware_rest vmware_soap wti xenapi xvm zvm zvmip";
/// A watchdog or a reservation replaces these, so they are never run.
const REPLACED: [&str; 5] = ["external/sbd", "fence_mpath", "fence_sbd", "fence_scsi", "fence_watchdog"];

/// How a device selects the machine.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Selection {
    /// It acts on one machine, whatever the target is.
    Fixed,
    ByPlug,
    /// Pacemaker passes the target as the address of a controller.
    ByAddress,
    Unknown,
}

pub(super) struct Targets {
    pub(super) servers: Vec<usize>,
    pub(super) ports: Table,
    /// It may be able to fence only one of `servers`, and the question for that one has no answer.
    pub(super) is_open: bool,
}

/// Removes the parameters that choose the servers. The inner error says why the device `name` is left out.
pub(super) fn read(
    cib: &Cib<'_>,
    primitive: &Primitive<'_>,
    name: &str,
    parameters: &mut Pairs<'_>,
    model: &mut Model,
) -> Result<Result<Targets, &'static str>, ImportError> {
    let at = cib.at(primitive.element);
    let Some(selection) = selection(primitive) else {
        return Ok(Err(
            "Tasuki passes the target as `plug`, not as its `pcmk_host_argument`; define a device for each server",
        ));
    };
    let is_by_address = selection == Selection::ByAddress;
    if is_by_address && let Some(pair) = parameters.remove("pcmk_host_argument") {
        parameters.insert("port_as_ip".to_owned(), Pair { value: "1", ..pair });
    }
    let (mut servers, mut ports) = (BTreeSet::new(), Table::new());
    let (map, list) = (parameters.remove("pcmk_host_map"), parameters.remove("pcmk_host_list"));
    let mut unknown = Vec::new();
    for entry in map.iter().flat_map(|pair| map_entries(pair.value)) {
        match entry.split_once([':', '=']).and_then(|(host, port)| Some((cib.server(host)?, port))) {
            Some((server, port)) if !port.is_empty() => {
                servers.insert(server);
                ports.insert(cib.servers[server].name.clone(), port.replace('\\', "").into());
            }
            _ => unknown.push(entry),
        }
    }
    for host in list.iter().flat_map(|pair| pair.value.split([',', ';'])).flat_map(str::split_whitespace) {
        match cib.server(host) {
            Some(server) => _ = servers.insert(server),
            None => unknown.push(host),
        }
    }
    if !unknown.is_empty() {
        let text =
            format!("these hosts of {name} are no servers, or lack their port: `{}`", unknown.join("`, `"));
        model.unsupported(at.clone(), text);
    }
    let check = parameters.remove("pcmk_host_check").map(|pair| pair.value);
    let plug = take_any(parameters, &["plug", "port"]).map(|pair| pair.value);
    let is_listed = list.is_some() || map.is_some() || check == Some("static-list");
    match plug.and_then(|plug| cib.server(plug)) {
        _ if is_listed => {}
        Some(server) => _ = servers.insert(server),
        None => servers.extend(0..cib.servers.len()),
    }
    let mut is_open = false;
    let is_unknown = selection == Selection::Unknown && !is_listed && plug.is_none();
    if servers.len() > 1 && (selection == Selection::Fixed || is_unknown) {
        match stated_servers(cib, primitive, name, &servers, is_unknown, model)? {
            Some(stated) => servers = stated,
            None => is_open = true,
        }
    } else if check.map_or(!is_listed && plug.is_none(), |check| check != "static-list") {
        let text = format!(
            "Tasuki does not ask {name} which servers it can fence; check the `fence` of each server"
        );
        model.note(at, text);
    }
    let servers = Vec::from_iter(servers);
    ports.retain(|name, _| servers.iter().any(|server| cib.servers[*server].name == name));
    match (plug, servers.as_slice()) {
        (_, []) => return Ok(Err("it fences none of the servers")),
        (Some(plug), [only]) => _ = ports.insert(cib.servers[*only].name.clone(), plug.into()),
        (Some(_), _) if !is_open => {
            return Ok(Err("it has one plug for several servers, so it could power the wrong one off"));
        }
        _ => {}
    }
    // Pacemaker passes the node's name, which may have a domain or capitals.
    for server in servers
        .iter()
        .map(|server| &cib.servers[*server])
        .filter(|server| is_by_address || server.name != server.uname)
    {
        ports.entry(server.name.clone()).or_insert_with(|| server.uname.into());
    }
    Ok(Ok(Targets { servers, ports, is_open }))
}

/// The entries of `pcmk_host_map`, in which a backslash escapes a separator.
fn map_entries(map: &str) -> impl Iterator<Item = &str> {
    let mut is_escaped = false;
    let separates = move |c: char| {
        let is_separator = !is_escaped && (c == ';' || c.is_ascii_whitespace());
        is_escaped = !is_escaped && c == '\\';
        is_separator
    };
    map.split(separates).filter(|entry| !entry.is_empty())
}

/// `None` if Pacemaker passes the target in a way that Tasuki cannot.
fn selection(primitive: &Primitive<'_>) -> Option<Selection> {
    let agent = primitive.agent;
    let is_in = |list: &str| list.split(' ').any(|name| agent.strip_prefix("fence_") == Some(name));
    let has = |key: &str| primitive.parameter(key).is_some();
    // `fence_drac5` also drives a chassis, whose blades have ports.
    let has_ports = primitive.parameter("port_as_ip").is_some_and(is_true)
        || agent == "fence_drac5" && has("pcmk_host_map");
    let takes_address = is_in(CONTROLLERS)
        && !matches!(agent, "fence_drac5" | "fence_rcd_serial")
        && !["ip", "ipaddr", "plug", "port"].into_iter().any(has);
    match primitive
        .parameter("pcmk_host_argument")
        .filter(|key| !matches!(*key, "plug" | "port" | "nodename"))
    {
        Some("none") => Some(Selection::Fixed),
        _ if REPLACED.contains(&agent) => Some(Selection::ByPlug),
        Some("ip" | "ipaddr") if takes_address => Some(Selection::ByAddress),
        Some(key @ ("domain" | "uuid")) if is_in("virt xvm vmware_soap") && !has(key) => {
            Some(Selection::ByPlug)
        }
        // Pacemaker does not overwrite a configured value.
        Some(key) => {
            primitive.parameter(key).is_some_and(|value| value != "dynamic").then_some(Selection::Fixed)
        }
        None if has_ports || is_in(SWITCHES) => Some(Selection::ByPlug),
        None if is_in(CONTROLLERS) => Some(Selection::Fixed),
        None => Some(Selection::Unknown),
    }
}

/// The servers whose fencing levels have the device, or else the operator's answer. Only an unknown agent may have
/// several. A ban from a node is no proof: it says where the agent runs.
fn stated_servers(
    cib: &Cib<'_>,
    primitive: &Primitive<'_>,
    name: &str,
    possible: &BTreeSet<usize>,
    is_unknown: bool,
    model: &mut Model,
) -> Result<Option<BTreeSet<usize>>, ImportError> {
    let mut users = BTreeSet::new();
    for level in cib.section("fencing-topology") {
        cib.expand(level, level.range().len())?;
        if cib.required(level, "devices")?.split(',').any(|id| id.trim() == primitive.id) {
            users.extend(level_targets(cib, level));
        }
    }
    if (users.len() == 1 || is_unknown && !users.is_empty()) && users.is_subset(possible) {
        return Ok(Some(users));
    }
    let (at, key) = (cib.at(primitive.element), format!("{name}.server"));
    let Some(answer) = model.answer(&key) else {
        let question = if is_unknown {
            format!(
                "{name} has an unknown agent and no host list. Which server does it fence, or is it `all`?"
            )
        } else {
            format!("{name} can power only one server off, and the CIB does not say which. Which is it?")
        };
        model.add_question(at, &key, &question, format!("--set {key}=VALUE"));
        return Ok(None);
    };
    let unknown = || {
        ImportError::bad_answer(
            at,
            format!("{key}: `{answer}` is not a server of this device"),
            "name one node of the CIB, from its host list if it has one",
        )
    };
    match cib.server(&answer) {
        Some(server) if possible.contains(&server) => Ok(Some(BTreeSet::from([server]))),
        None if is_unknown && answer == "all" => Ok(Some(possible.clone())),
        _ => Err(unknown()),
    }
}

pub(super) fn level_targets(cib: &Cib<'_>, level: Element<'_>) -> Vec<usize> {
    match (level.attribute("target"), level.attribute("target-attribute")) {
        (Some(node), _) => cib.server(node).into_iter().collect(),
        (None, Some(name)) => {
            let value = |server: usize| cib.servers[server].attributes.get(name).map(|pair| pair.value);
            let matches = |server: &usize| {
                value(*server).is_some() && value(*server) == level.attribute("target-value")
            };
            (0..cib.servers.len()).filter(matches).collect()
        }
        (None, None) => Vec::new(),
    }
}
