//! Finds the servers that a fencing device can fence, and asks where the CIB does not tell.

use std::collections::BTreeSet;

use toml::Table;

use super::{
    cib::{Cib, Element, Pairs, take_any},
    resources::Primitive,
    values::is_true,
};
use crate::{ImportError, Model};

/// These agents, after `fence_`, power off the machine at their address, whichever server they are asked to fence.
const CONTROLLERS: &str = "alom amt amt_ws drac drac5 idrac ilo ilo2 ilo3 ilo3_ssh ilo4 ilo4_ssh ilo5 ilo5_ssh ilo_mp \
                           ilo_ssh imm ipmilan ipmilanplus rcd_serial redfish rsa rsb";

pub(super) struct Targets {
    pub(super) servers: Vec<usize>,
    pub(super) ports: Table,
    /// It can fence only one of `servers`, and the question for that one has no answer.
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
    if servers.len() > 1 && is_controller(primitive) {
        match server_of_controller(cib, primitive, name, &servers, model)? {
            Some(server) => servers = BTreeSet::from([server]),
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
    for server in
        servers.iter().map(|server| &cib.servers[*server]).filter(|server| server.name != server.uname)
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

/// Whether the device acts on one machine, whatever the target is.
fn is_controller(primitive: &Primitive<'_>) -> bool {
    let is_known = CONTROLLERS.split(' ').any(|name| primitive.agent.strip_prefix("fence_") == Some(name));
    // `fence_drac5` also drives a chassis, whose blades have ports.
    let has_ports = primitive.parameter("port_as_ip").is_some_and(is_true)
        || primitive.agent == "fence_drac5" && primitive.parameter("pcmk_host_map").is_some();
    is_known && !has_ports || primitive.parameter("pcmk_host_argument") == Some("none")
}

/// The only server whose fencing levels have the device, or else the operator's answer. A ban from a node is no
/// proof: it says where the agent runs.
fn server_of_controller(
    cib: &Cib<'_>,
    primitive: &Primitive<'_>,
    name: &str,
    possible: &BTreeSet<usize>,
    model: &mut Model,
) -> Result<Option<usize>, ImportError> {
    let mut users = BTreeSet::new();
    for level in cib.section("fencing-topology") {
        cib.expand(level, level.range().len())?;
        if cib.required(level, "devices")?.split(',').any(|id| id.trim() == primitive.id) {
            users.extend(level_targets(cib, level));
        }
    }
    if users.len() == 1 && users.is_subset(possible) {
        return Ok(users.pop_first());
    }
    let (at, key) = (cib.at(primitive.element), format!("{name}.server"));
    let Some(answer) = model.answer(&key) else {
        let question =
            format!("{name} can power only one server off, and the CIB does not say which. Which is it?");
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
    cib.server(&answer).filter(|server| possible.contains(server)).map(Some).ok_or_else(unknown)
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
