#![allow(clippy::unwrap_used)]

use std::time::Duration;

use super::*;
use crate::config::{AgentParameter, ServerConfig};

type Pairs<'a> = &'a [(&'a str, &'a str)];

fn device(parameters: Pairs<'_>, ports: Pairs<'_>) -> FenceConfig {
    let parameters =
        parameters.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    FenceConfig {
        comment: String::new(),
        kind: FenceKind::Agent { program: "fence_x".into(), parameters, fabric: false },
        ports: ports.iter().map(|(server, port)| ((*server).into(), (*port).to_owned())).collect(),
        timeout: Duration::from_secs(1),
        retries: 0,
        delay: Duration::ZERO,
    }
}

/// Devices `0`, `1`, …, each with the servers that it fences.
fn cluster(devices: Vec<(FenceConfig, &str)>) -> ClusterConfig {
    let mut cluster = crate::leaving::tests::config();
    let template = std::mem::take(&mut cluster.servers).into_values().next().unwrap();
    for (index, (device, servers)) in devices.into_iter().enumerate() {
        let name = index.to_string();
        cluster.settings.fences.insert(name.as_str().into(), device);
        for server in servers.split(' ') {
            let fencing = vec![vec![name.as_str().into()]];
            cluster.servers.insert(server.into(), ServerConfig { fencing, ..template.clone() });
        }
    }
    cluster
}

fn agent(parameters: &str) -> AgentMetadata {
    let parameter = |name: &str| AgentParameter { name: name.to_owned(), ..AgentParameter::default() };
    AgentMetadata {
        parameters: parameters.split(' ').map(parameter).collect(),
        actions: ["on", "off", "status"].map(str::to_owned).into(),
        ..AgentMetadata::default()
    }
}

fn bmc() -> AgentMetadata {
    agent("ip ipaddr plug port port_as_ip delay")
}

fn first<'a>(cluster: &'a ClusterConfig, metadata: &'a AgentMetadata) -> AgentDevice<'a> {
    AgentDevice::named(cluster, &"0".into()).unwrap().with_metadata(Some(metadata))
}

fn hazard(cluster: &ClusterConfig, metadata: &AgentMetadata, target: &str) -> String {
    first(cluster, metadata).hazard(&target.into()).map(|found| found.message).unwrap_or_default()
}

fn findings(cluster: &ClusterConfig, metadata: &AgentMetadata) -> String {
    let line = |one: FenceFinding| {
        format!("{} {}; {}\n", one.code(), one.message.split_once("): ").unwrap().1, one.remedy)
    };
    first(cluster, metadata).findings().into_iter().map(line).collect()
}

const CONTROLLERS: Pairs<'static> = &[("kiki", "10.9.0.1"), ("lala", "10.9.0.2")];

#[test]
fn r36_one_controller_does_not_fence_two_servers() {
    for parameters in [&[("ip", "10.9.0.1")][..], &[("ip", "10.9.0.1"), ("port_as_ip", "0")]] {
        let shared = cluster(vec![(device(parameters, CONTROLLERS), "kiki lala")]);
        assert!(hazard(&shared, &bmc(), "lala").contains("without `port_as_ip`"));
        assert_eq!(hazard(&shared, &AgentMetadata { name: "fence_vmware".into(), ..bmc() }, "lala"), "");
        assert!(hazard(&shared, &agent("ip"), "lala").contains("has no `plug`"));
        assert_eq!(hazard(&shared, &agent("ip nodename"), "lala"), "");
    }
    for name in ["port_as_ip", "port-as-ip"] {
        assert_eq!(findings(&cluster(vec![(device(&[(name, "1")], CONTROLLERS), "kiki lala")]), &bmc()), "");
    }
}

#[test]
fn r36_a_copied_device_or_port_is_a_hazard_only_for_the_servers_that_share_it() {
    let pair = |address| {
        let (one, other) = (device(&[("ip", "a"), ("delay", "15")], &[]), device(&[("ip", address)], &[]));
        cluster(vec![(one, "kiki"), (other, "lala")])
    };
    assert_eq!(findings(&pair("b"), &bmc()), "");
    assert!(hazard(&pair("a"), &bmc(), "kiki").contains("device 1 has the same parameters"));
    assert_eq!(hazard(&pair("a"), &agent("ip plug"), "kiki"), "", "one power strip, two plugs");

    let strip =
        cluster(vec![(device(&[], &[("kiki", "1"), ("lala", "1"), ("mimi", "3")]), "kiki lala mimi")]);
    assert!(hazard(&strip, &agent("plug"), "lala").contains("both have the port `1`"));
    assert_eq!(hazard(&strip, &agent("plug"), "mimi"), "");
}

#[test]
fn r19_a_fabric_agent_proves_no_power_off() {
    let fabric = AgentMetadata { fabric: true, ..agent("plug") };
    let mut config = cluster(vec![(device(&[], &[]), "kiki lala")]);
    assert!(findings(&config, &fabric).starts_with("TSK-1067 the agent cuts a server's I/O"));
    assert_eq!(hazard(&config, &fabric, "kiki"), "", "a stored device still protects the disks");
    config.settings.votes.tie_break = TieBreak::Fence;
    assert!(hazard(&config, &fabric, "kiki").contains("proves no power-off"));

    let declared = FenceKind::Agent { program: "fence_x".into(), parameters: BTreeMap::new(), fabric: true };
    assert!(!declared.proves_off());
    assert!(crate::registry::level::of_config(&config) < crate::registry::Level::MAINTENANCE);
    config.settings.fences.get_mut(&"0".into()).unwrap().kind = declared;
    assert_eq!(crate::registry::level::of_config(&config), crate::registry::Level::MAINTENANCE);
    assert_eq!(findings(&config, &fabric), "");
    let registers = AgentMetadata { registers: true, ..fabric };
    assert!(findings(&config, &registers).contains("use kind = \"reservation\""));
}

#[test]
fn an_agent_without_status_confirms_nothing() {
    let config = cluster(vec![(device(&[], &[]), "kiki")]);
    let mut metadata = agent("nodename");
    metadata.actions.remove("status");
    assert!(hazard(&config, &metadata, "kiki").contains("no `status` action"));
    assert_eq!(hazard(&config, &AgentMetadata::default(), "kiki"), "", "it declares nothing");
}

#[test]
fn pacemakers_options_point_to_their_keys() {
    let map = [("pcmk_host_map", "kiki:1;lala:2,3")];
    let remedy = "replace it with `ports = { kiki = \"1\", lala = \"2,3\" }` in the [[fence]]";
    assert_eq!(
        findings(&cluster(vec![(device(&map, &[]), "kiki lala")]), &agent("plug")),
        format!(
            "TSK-1033 no agent reads `pcmk_host_map`, so kiki would be fenced as `kiki`, not `1`; {remedy}\n"
        )
    );
    let both = cluster(vec![(device(&map, &[("kiki", "1"), ("lala", "2,3")]), "kiki lala")]);
    assert_eq!(hazard(&both, &agent("plug"), "lala"), "");
    assert!(
        findings(&both, &agent("plug")).starts_with("TSK-1067 `pcmk_host_map` is an option of Pacemaker")
    );
    for (option, key) in [
        ("pcmk_host_list", "`fence`"),
        ("pcmk_host_argument", "`ports`"),
        ("pcmk_delay_max", "`delay`"),
        ("pcmk_off_timeout", "`timeout`"),
        ("stonith-timeout", "`timeout`"),
        ("pcmk_reboot_retries", "`retries`"),
        ("pcmk_reboot_action", "`off`"),
    ] {
        let found = findings(&cluster(vec![(device(&[(option, "1")], &[]), "kiki")]), &agent("plug"));
        assert!(found.starts_with("TSK-1067") && found.contains(key), "{found}");
    }
}

#[test]
fn missing_parameters_are_errors_and_unknown_ones_are_warnings() {
    let mut metadata = agent("ip ipaddr plug username");
    metadata.parameters.iter_mut().for_each(|one| (one.required, one.about) = (true, "text".to_owned()));
    metadata.parameters[0].obsoletes = Some("ipaddr".to_owned());
    let of = |parameters: Pairs<'_>, metadata: &AgentMetadata| {
        findings(&cluster(vec![(device(parameters, &[]), "kiki")]), metadata)
    };
    assert_eq!(of(&[("ipaddr", "a"), ("username", "u")], &metadata), "");
    assert_eq!(
        of(&[("ip", "a"), ("usrname", "u")], &metadata),
        "TSK-1034 the agent has no parameter `usrname`; did you mean `username`?\n\
         TSK-1067 parameter `username` is missing: text; add it to `parameters`\n"
    );
    for parameters in [&[][..], &[("port_as_ip", "1")]] {
        assert!(of(parameters, &bmc()).contains("management controller of kiki is missing"));
    }
}
