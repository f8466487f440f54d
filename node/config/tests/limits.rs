//! Newer `exec` keys: they give way to user attributes of the same name, and warn where they have no effect.
#![allow(clippy::unwrap_used)]

use std::path::Path;

use tasuki_config::{limits_warning, parse, to_toml};
use tasuki_core::{
    config::{ClusterConfig, ProgramLimits, ResourceDefinition, ResourceKind, Value},
    registry::level::{Level, of_config},
};

/// A configuration with this text appended.
fn read(end: &str) -> ClusterConfig {
    let text = format!(
        r#"
[cluster]
name = "one"

[[network]]
name = "public"
subnet = "10.1.0.0/24"
use = "public"

[[server]]
name = "kiki"
addresses = {{ public = "10.1.0.85" }}

[[heartbeat]]
kind = "lan"
network = "public"

{end}"#
    );
    parse(&text, "one.toml").unwrap_or_else(|errors| panic!("{errors}")).config
}

fn only(config: &ClusterConfig) -> &ResourceDefinition {
    config.resources.values().next().unwrap()
}

#[test]
fn a_program_is_held_to_its_limits_and_notified_of_a_return() {
    let config = read(
        r#"
[[resource]]
name = "web"
type = "exec"
start = "/bin/true"
limits = { open_files = 65536, memory = "2 GiB", cpu_percent = 150 }
recover = "/bin/clean up"
"#,
    );
    let ResourceKind::Exec(exec) = &only(&config).resource.kind else { panic!("it is a program") };
    let limits = ProgramLimits { open_files: Some(65536), memory: Some(2 << 30), cpu_percent: Some(150) };
    assert_eq!(exec.limits, limits);
    assert_eq!(exec.recover.as_ref().unwrap(), &["/bin/clean", "up"]);
    assert_eq!(of_config(&config), Level::SET_ASIDE, "an older member would drop them");
    let written = to_toml(&config);
    assert_eq!(parse(&written, "").unwrap_or_else(|errors| panic!("{errors}")).config, config, "{written}");

    assert!(limits_warning(&config, &[]).is_none());
    let warning = limits_warning(&config, &["cpu"]).unwrap().to_string();
    assert!(warning.contains("TSK-1084") && warning.contains("resource web"), "{warning}");
}

#[test]
fn passwords_come_from_a_file_on_each_server() {
    let text = "[[resource]]\nname = \"web\"\ntype = \"exec\"\nstart = \"/bin/true\"\nenvironment_file = \"/etc/web.env\"\n";
    let config = read(text);
    let ResourceKind::Exec(exec) = &only(&config).resource.kind else { panic!("it is a program") };
    assert_eq!(exec.environment_file.as_deref(), Some(Path::new("/etc/web.env")));
    assert_eq!(of_config(&config), Level::ACCESS, "an older member would start it without them");
    let written = to_toml(&config);
    assert_eq!(parse(&written, "").unwrap_or_else(|errors| panic!("{errors}")).config, config, "{written}");
}

#[test]
fn an_attribute_of_a_users_type_keeps_its_meaning() {
    let config = read(
        r#"
[[type]]
name = "site"
base = "cluster_resource"
attributes.limits = { kind = "string", default = "none" }
attributes.recover = { kind = "boolean", default = true }

[[resource]]
name = "web"
type = "site"
start = "/bin/true"
limits = "soft"
"#,
    );
    let resource = only(&config);
    assert_eq!(resource.attributes["limits"], Value::String("soft".into()));
    assert_eq!(resource.attributes["recover"], Value::Boolean(true));
    let ResourceKind::Exec(exec) = &resource.resource.kind else { panic!("it is a program") };
    assert_eq!((exec.limits, &exec.recover), (ProgramLimits::default(), &None));
    assert_eq!(of_config(&config), Level::BASE);
}
