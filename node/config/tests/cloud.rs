//! Health ports, routed addresses, and agents that move an address by an API.

use tasuki_config::{parse, to_toml};
use tasuki_core::{
    config::{ClusterConfig, ResourceConfig, ResourceKind},
    group::strays::is_probed,
    registry::{Level, level},
    types::Call,
};

const BEGINNING: &str = r#"
[cluster]
name = "cloud"

[[network]]
name = "vpc"
subnet = "10.1.0.0/24"
use = ["public", "interconnect"]

[[heartbeat]]
kind = "lan"
network = "vpc"

[[server]]
name = "kiki"
addresses = { vpc = "10.1.0.85" }

[[server]]
name = "lala"
addresses = { vpc = "10.1.0.86" }

[[group]]
name = "web"
servers = ["kiki", "lala"]

[[group.resource]]
name = "it"
"#;

/// The configuration with these keys for the resource `it`, after a round trip through the writer.
fn accepted(keys: &str) -> ClusterConfig {
    let read = |text: &str| parse(text, "cloud.toml").unwrap_or_else(|errors| panic!("{errors}")).config;
    let config = read(&format!("{BEGINNING}{keys}"));
    assert_eq!(read(&to_toml(&config)), config);
    config
}

fn refused(keys: &str) -> String {
    parse(&format!("{BEGINNING}{keys}"), "cloud.toml").unwrap_err().to_string()
}

fn resource(config: &ClusterConfig) -> &ResourceConfig {
    &config.groups[&"web".into()].resources[&"it".into()]
}

#[test]
fn a_routed_address_may_lie_outside_the_networks() {
    for (address, prefix, device, is_outside) in [
        ("172.16.0.10", 32, "lo", true),
        ("172.16.0.10%eth0", 32, "eth0", true),
        ("fd00::10", 128, "lo", true),
        ("10.1.0.88", 32, "lo", false),
    ] {
        let config = accepted(&format!("type = 'floating_ip'\naddress = '{address}'\nrouted = true"));
        let ResourceKind::FloatingIp(floating) = &resource(&config).kind else { panic!() };
        assert_eq!((floating.prefix, floating.device.as_deref()), (prefix, Some(device)));
        assert_eq!(level::of_config(&config) == Level::RECIPES, is_outside, "{address}");
    }
    accepted("type = 'floating_ip'\naddress = '10.1.0.88'\nrouted = true\nper_server.lala = '172.16.0.10'");
}

#[test]
fn mistakes_in_an_address_are_still_refused() {
    for (keys, code, text) in [
        ("address = '10.1.9.88'", "TSK-1012", "routed = true"),
        ("address = '10.1.9.88%eth0'\nprefix = 32", "TSK-1012", "routed = true"),
        ("address = '10.1.9.88'\nrouted = false", "TSK-1012", "routed = true"),
        ("address = '10.1.9.88'\nrouted = true\nprefix = 24", "TSK-1010", "remove `prefix`"),
        ("address = '10.1.0.255'\nrouted = true", "TSK-1012", "broadcast"),
        ("address = '10.1.0.85'\nrouted = true", "TSK-", "static address"),
    ] {
        let errors = refused(&format!("type = 'floating_ip'\n{keys}"));
        assert!(errors.contains(code) && errors.contains(text), "{keys}: {errors}");
    }
}

#[test]
fn a_stored_type_may_have_its_own_attribute_called_routed() {
    for (base, keys) in [("floating_ip", "address = '10.1.0.88'"), ("exec", "start = '/bin/it'")] {
        let config = accepted(&format!(
            "type = 'own'\n{keys}\nrouted = 'via bgp'\n\
             [[type]]\nname = 'own'\nbase = '{base}'\nattributes.routed = {{ kind = 'string' }}"
        ));
        assert_eq!(resource(&config).attributes["ROUTED"], "via bgp");
    }
}

#[test]
fn a_health_port_needs_level_16_and_a_port_of_its_own() {
    let port = "type = 'health_port'\nport = 62000\n";
    assert_eq!(level::of_config(&accepted(port)), Level::RECIPES);
    let second = |server: &str| {
        format!(
            "[[group]]\nname = '{server}-db'\nservers = ['{server}']\n[[group.resource]]\nname = '{server}-lb'\n{port}"
        )
    };
    let errors = refused(&format!("{port}{}", second("lala")));
    assert!(errors.contains("lala-lb and it use the same port on lala"), "{errors}");
    accepted(&format!("type = 'health_port'\nport = 62001\n{}{}", second("kiki"), second("lala")));
    accepted(&format!("{port}listen = '10.1.0.7'\n{}listen = '10.1.0.8'", second("lala")));
    assert!(refused("type = 'health_port'\nport = 29001").contains("the cluster use the same port"));
    assert!(refused(&format!("{port}listen = '10.1.0.7%eth0'")).contains("without an interface"));
}

#[test]
fn an_agent_that_moves_an_address_is_neither_stopped_nor_probed_elsewhere() {
    for (keys, moves, needs_level) in [
        ("type = 'ocf:heartbeat:awseip'", true, false),
        ("type = 'ocf:heartbeat:awseip'\nmoves_address = false", false, true),
        ("type = 'ocf:site:mover'", false, false),
        ("type = 'ocf:site:mover'\nmoves_address = true", true, true),
    ] {
        let config = accepted(keys);
        let (resource, kind) = (resource(&config), &resource(&config).kind);
        let stop = kind.programs(&"it".into(), Call::Stop).unwrap().stop.clone().unwrap();
        assert_eq!((stop == ["true"], !is_probed(resource)), (moves, moves), "{keys}");
        assert_eq!(level::of_config(&config) == Level::RECIPES, needs_level, "{keys}");
        // Only "not running" is a failure: an outage of the API says nothing about the address.
        let (online, ended, unknown) = (0, 1, 3);
        assert_eq!([0, 7, 1].map(|code| kind.check_code(code)) == [online, ended, unknown], moves, "{keys}");
        assert_eq!(kind.is_silent_about(None), moves, "{keys}");
    }
}
