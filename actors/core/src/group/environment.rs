//! The environment of a resource's programs. It uses the names of CLUSTERPRO (`CLP_*`) and Oracle Clusterware
//! (`_CRS_*`), so that existing scripts run unchanged.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use crate::{
    config::{GroupConfig, ResourceKind},
    ids::{Epoch, GroupName, ResourceName, ServerName, TypeName},
    reason::Reason,
    registry::state::{AfterStop, StartEvent},
    types::SCRIPT,
};

/// The variable with the addresses at which a resource can be reached.
pub const ADDRESSES: &str = "TASUKI_ADDRESSES";

/// The context of one call of a resource's programs.
#[derive(Clone, Debug)]
pub struct CallContext<'a> {
    pub group: &'a GroupName,
    pub config: &'a GroupConfig,
    pub resource: &'a ResourceName,
    /// This server.
    pub server: &'a ServerName,
    pub epoch: Epoch,
    /// How this ownership began: the stop script sees the event of its start.
    pub event: StartEvent,
    /// The group's previous owner.
    pub previous: Option<&'a ServerName>,
    /// The reason, if this is a stop.
    pub stopping: Option<&'a Reason>,
    /// The stop is part of a restart that a monitor requested.
    pub restarting: bool,
    /// That restart covers the whole group.
    pub with_group: bool,
    /// The action that follows this server's shutdown.
    pub after: AfterStop,
    /// This server is back after a failure, and another one runs the group.
    pub returned: bool,
    /// The addresses at which it can be reached here, the best first.
    pub addresses: Vec<IpAddr>,
}

#[must_use]
pub fn variables(situation: &CallContext<'_>) -> BTreeMap<String, String> {
    let position = situation.config.servers.iter().position(|s| s == situation.server);
    let event = match situation.event {
        _ if situation.returned => "RECOVER",
        StartEvent::Start => "START",
        StartEvent::Failover => "FAILOVER",
    };
    let mut variables = BTreeMap::new();
    let mut set = |name: &str, value: String| {
        variables.insert(name.to_owned(), value);
    };
    if let Some(resource) = situation.config.resources.get(situation.resource) {
        if let ResourceKind::Typed(script) = &resource.kind
            && script.name.as_str() == SCRIPT
        {
            for (name, value) in &script.values {
                set(&attribute(name), value.to_string());
            }
        }
        for (name, value) in &resource.attributes {
            set(&attribute(name), value.clone());
        }
        let given = resource.type_name.as_ref().map(TypeName::as_str);
        set("_CRS_TYPE", given.unwrap_or_else(|| resource.kind.type_name()).into());
    }
    set("_CRS_NAME", situation.resource.to_string());
    if let Some(instance) = &situation.config.instance {
        set("_CRS_CARDINALITY_ID", instance.number.to_string());
    }
    set("CLP_EVENT", event.into());
    set("CLP_DISK", "SUCCESS".into()); // a disk that is not there fails the resource before this one
    set("CLP_SERVER", if position == Some(0) { "HOME" } else { "OTHER" }.into());
    set("CLP_PRIORITY", position.map_or(0, |position| position + 1).to_string());
    set("CLP_GROUPNAME", situation.group.to_string());
    set("CLP_RESOURCENAME", situation.resource.to_string());
    set("CLP_OSNAME", "Linux".into());
    set("CLP_VERSION_FULL", env!("CARGO_PKG_VERSION").into());
    set("CLP_VERSION_MAJOR", env!("CARGO_PKG_VERSION_MAJOR").into());
    set("TASUKI_SERVER", situation.server.to_string());
    set("TASUKI_EPOCH", situation.epoch.to_string());
    if !situation.addresses.is_empty() {
        set(ADDRESSES, address_list(&situation.addresses));
    }
    let points = end_points(situation);
    if !points.is_empty() {
        set("TASUKI_END_POINTS", points.join(" "));
    }
    if let Some(previous) = situation.previous.filter(|_| situation.event == StartEvent::Failover) {
        set("CLP_SERVER_PREV", previous.to_string());
    }
    let restart = if situation.with_group { "GROUPRESTART" } else { "RESOURCERESTART" };
    let factor = situation.stopping.map(clp_factor);
    if let Some(factor) = factor.or(situation.restarting.then_some(restart)) {
        set("CLP_FACTOR", factor.into());
        let last = match situation.after {
            AfterStop::Nothing => "NONE",
            AfterStop::Reboot | AfterStop::Reset => "REBOOT",
            AfterStop::PowerOff => "HALT",
        };
        set("CLP_LASTACTION", last.into());
    }
    variables
}

/// Space-separated addresses.
#[must_use]
pub fn address_list(addresses: &[IpAddr]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

/// A listener's end points. The local socket comes first, so that clients do not wait for a network that is
/// down.
fn end_points(situation: &CallContext<'_>) -> Vec<String> {
    let attributes = situation.config.resources.get(situation.resource).map(|resource| &resource.attributes);
    let lookup = |name: &str| attributes.and_then(|attributes| attributes.get(name));
    let Some(port) = lookup("PORT").and_then(|port| port.parse::<u16>().ok()) else { return Vec::new() };
    let socket = lookup("SOCKET").map(|path| format!("unix:{path}"));
    let tcp = situation.addresses.iter().map(|address| format!("tcp:{}", SocketAddr::new(*address, port)));
    socket.into_iter().chain(tcp).collect()
}

/// `_CRS_SVC_NAME` for `svc_name`. Characters that a variable name cannot contain become `_`.
pub(super) fn attribute(name: &str) -> String {
    let letter = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' };
    format!("_CRS_{}", name.chars().map(letter).collect::<String>())
}

/// The value of `CLP_FACTOR`. Reasons that CLUSTERPRO lacks, such as dependencies and server pools, map to an
/// ordinary stop, and failures map to a failover.
fn clp_factor(why: &Reason) -> &'static str {
    match why {
        Reason::ClusterStopping => "CLUSTERSHUTDOWN",
        Reason::OperatorRestarted { .. } => "GROUPRESTART",
        Reason::ServerLeaving { .. } => "SERVERSHUTDOWN",
        Reason::OperatorMoved { .. }
        | Reason::HomeIsBack { .. }
        | Reason::ServerOnStandby { .. }
        | Reason::ServerJoined { .. } => "GROUPMOVE",
        Reason::StartFailed { .. }
        | Reason::ResourceFailed { .. }
        | Reason::MonitorFound { .. }
        | Reason::FailedTooOften { .. }
        | Reason::Lacks { .. }
        | Reason::RuleUnmet { .. }
        | Reason::InstanceStopped { .. }
        | Reason::ServerGone { .. } => "GROUPFAILOVER",
        Reason::ClusterStarted
        | Reason::ServerStarted { .. }
        | Reason::OperatorStarted { .. }
        | Reason::OperatorStopped { .. }
        | Reason::StillWanted
        | Reason::NotConfigured
        | Reason::DependencyStopped { .. }
        | Reason::PulledUp { .. }
        | Reason::NeededBy { .. }
        | Reason::PoolChanged { .. }
        | Reason::PoolsFilled { .. }
        | Reason::LeaseRanOut { .. }
        | Reason::SaidSo
        | Reason::StandbyOver
        | Reason::SuspensionOver
        | Reason::AttributeUnchanged
        | Reason::MaintenanceOver
        | Reason::Fenced { .. } => "GROUPSTOP",
        #[cfg(not(feature = "level-1"))]
        Reason::Said { .. } => "GROUPSTOP",
    }
}

// Former names.
#[doc(hidden)]
pub use self::{CallContext as Situation, address_list as in_words};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Automatic, ExecConfig, InstanceOf, ResourceConfig, Startup};

    fn env_for(server: &str, event: StartEvent, stopping: Option<&Reason>) -> BTreeMap<String, String> {
        let config = GroupConfig {
            comment: String::new(),
            servers: vec!["kiki".into(), "lala".into()],
            startup: Startup::Always,
            failover: Automatic::Auto,
            failback: Automatic::Manual,
            resources: BTreeMap::new(),
            ..GroupConfig::default()
        };
        variables(&CallContext {
            group: &"web".into(),
            config: &config,
            resource: &"db".into(),
            server: &server.into(),
            epoch: Epoch(3),
            event,
            previous: Some(&"kiki".into()),
            stopping,
            restarting: false,
            with_group: false,
            after: AfterStop::Nothing,
            returned: false,
            addresses: Vec::new(),
        })
    }

    /// An instance of `svc`, number 2, of a user's type with attributes.
    fn instance(attributes: &[(&str, &str)], restarting: bool) -> BTreeMap<String, String> {
        let mut resource = ResourceConfig::of(ResourceKind::Exec(ExecConfig::of(Vec::new())));
        resource.type_name = Some("oracle.service".into());
        resource.attributes =
            attributes.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        let config = GroupConfig {
            servers: vec!["kiki".into()],
            resources: BTreeMap::from([("svc".into(), resource)]),
            instance: Some(InstanceOf { resource: "svc".into(), number: 2, bound: None, local: false }),
            ..GroupConfig::default()
        };
        variables(&CallContext {
            group: &"svc#2".into(),
            config: &config,
            resource: &"svc".into(),
            server: &"kiki".into(),
            epoch: Epoch(3),
            event: StartEvent::Start,
            previous: None,
            stopping: None,
            restarting,
            with_group: false,
            after: AfterStop::Nothing,
            returned: false,
            addresses: Vec::new(),
        })
    }

    #[test]
    fn attributes_arrive_by_the_names_that_action_scripts_know() {
        let env = instance(&[("svc_name", "orders"), ("port-no", "1521")], false);
        assert_eq!((env["_CRS_SVC_NAME"].as_str(), env["_CRS_PORT_NO"].as_str()), ("orders", "1521"));
        assert_eq!((env["_CRS_NAME"].as_str(), env["_CRS_CARDINALITY_ID"].as_str()), ("svc", "2"));
        assert_eq!(env["_CRS_TYPE"], "oracle.service");
        assert!(!env.contains_key("CLP_FACTOR"));
    }

    #[test]
    fn no_attribute_overrides_tasuki_variables() {
        let env = instance(&[("name", "other"), ("type", "other"), ("cardinality_id", "9")], false);
        assert_eq!((env["_CRS_NAME"].as_str(), env["_CRS_CARDINALITY_ID"].as_str()), ("svc", "2"));
        assert_eq!(env["_CRS_TYPE"], "oracle.service");
    }

    #[test]
    fn the_stop_script_is_informed_of_a_monitor_restart() {
        assert_eq!(instance(&[], true)["CLP_FACTOR"], "RESOURCERESTART");
    }

    /// The environment of `db` on lala, after `change` is applied to a default context.
    fn env_with(change: impl FnOnce(&mut CallContext<'_>)) -> BTreeMap<String, String> {
        let config = GroupConfig { servers: vec!["kiki".into(), "lala".into()], ..GroupConfig::default() };
        let (group, resource, server) = ("web".into(), "db".into(), "lala".into());
        let mut situation = CallContext {
            group: &group,
            config: &config,
            resource: &resource,
            server: &server,
            epoch: Epoch(3),
            event: StartEvent::Start,
            previous: None,
            stopping: None,
            restarting: false,
            with_group: false,
            after: AfterStop::Nothing,
            returned: false,
            addresses: Vec::new(),
        };
        change(&mut situation);
        variables(&situation)
    }

    #[test]
    fn a_stop_script_knows_what_becomes_of_the_machine() {
        for (after, expected) in [
            (AfterStop::Nothing, "NONE"),
            (AfterStop::Reboot, "REBOOT"),
            (AfterStop::Reset, "REBOOT"),
            (AfterStop::PowerOff, "HALT"),
        ] {
            let env = env_with(|of| (of.after, of.stopping) = (after, Some(&Reason::ClusterStopping)));
            assert_eq!(env["CLP_LASTACTION"], expected);
        }
        assert!(!env_with(|of| of.after = AfterStop::Reboot).contains_key("CLP_LASTACTION"), "at a start");
    }

    #[test]
    fn a_restart_of_the_whole_group_has_its_own_word() {
        let env = env_with(|of| (of.restarting, of.with_group) = (true, true));
        assert_eq!(env["CLP_FACTOR"], "GROUPRESTART");
    }

    #[test]
    fn a_listener_gets_its_addresses_with_the_local_socket_first() {
        let kind = ResourceKind::Exec(ExecConfig::of(Vec::new()));
        let mut listener = ResourceConfig::of(kind);
        let own = [("PORT", "1521"), ("SOCKET", "/run/lsnr.sock")];
        listener.attributes = own.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let config = GroupConfig { resources: [("db".into(), listener)].into(), ..GroupConfig::default() };
        let addresses = vec![IpAddr::from([10, 1, 0, 91]), IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, 0x85])];
        let env = env_with(|of| of.addresses.clone_from(&addresses));
        assert_eq!(env["TASUKI_ADDRESSES"], "10.1.0.91 fd00::85");
        assert!(!env.contains_key("TASUKI_END_POINTS"), "it has no port");
        let (group, resource, server) = ("lsnr#1".into(), "db".into(), "lala".into());
        let env = variables(&CallContext {
            group: &group,
            config: &config,
            resource: &resource,
            server: &server,
            epoch: Epoch(3),
            event: StartEvent::Start,
            previous: None,
            stopping: None,
            restarting: false,
            with_group: false,
            after: AfterStop::Nothing,
            returned: false,
            addresses,
        });
        let points = "unix:/run/lsnr.sock tcp:10.1.0.91:1521 tcp:[fd00::85]:1521";
        assert_eq!(env["TASUKI_END_POINTS"], points);
    }

    #[test]
    fn a_server_that_is_back_recovers() {
        let env = env_with(|of| of.returned = true);
        assert_eq!((env["CLP_EVENT"].as_str(), env["CLP_SERVER"].as_str()), ("RECOVER", "OTHER"));
    }

    #[test]
    fn every_stop_has_the_word_of_its_kind() {
        let (server, resource) = (|| ServerName::from("kiki"), || ResourceName::from("db"));
        for (why, expected) in [
            (Reason::ClusterStopping, "CLUSTERSHUTDOWN"),
            (Reason::ServerLeaving { server: server() }, "SERVERSHUTDOWN"),
            (Reason::OperatorStopped { by: "me".into() }, "GROUPSTOP"),
            (Reason::DependencyStopped { on: "db#1".into() }, "GROUPSTOP"),
            (Reason::PoolChanged { server: server() }, "GROUPSTOP"),
            (Reason::OperatorMoved { by: "me".into() }, "GROUPMOVE"),
            (Reason::ServerJoined { server: server(), avoids: "db#1".into() }, "GROUPMOVE"),
            (Reason::ResourceFailed { resource: resource(), server: server() }, "GROUPFAILOVER"),
            (Reason::MonitorFound { monitor: "m".into(), server: server() }, "GROUPFAILOVER"),
        ] {
            assert_eq!(env_for("kiki", StartEvent::Start, Some(&why))["CLP_FACTOR"], expected, "{why}");
        }
    }

    #[test]
    fn at_home_after_a_start() {
        let env = env_for("kiki", StartEvent::Start, None);
        assert_eq!(env["CLP_EVENT"], "START");
        assert_eq!((env["CLP_SERVER"].as_str(), env["CLP_PRIORITY"].as_str()), ("HOME", "1"));
        assert!(!env.contains_key("CLP_SERVER_PREV") && !env.contains_key("CLP_FACTOR"));
    }

    #[test]
    fn elsewhere_after_a_failover_and_the_stop_sees_the_event_of_its_start() {
        let moved = Reason::OperatorMoved { by: "me".into() };
        let env = env_for("lala", StartEvent::Failover, Some(&moved));
        assert_eq!((env["CLP_EVENT"].as_str(), env["CLP_SERVER"].as_str()), ("FAILOVER", "OTHER"));
        assert_eq!((env["CLP_SERVER_PREV"].as_str(), env["CLP_FACTOR"].as_str()), ("kiki", "GROUPMOVE"));
    }
}
