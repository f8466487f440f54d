//! Reading, checking and writing resources of table-driven types.
#![allow(clippy::unwrap_used)]

use std::time::Duration;

use tasuki_config::{Code, parse, to_toml};
use tasuki_core::config::{
    Automatic, ResourceKind,
    dependency_syntax::{start_line, stop_line},
};

const FILE: &str = r#"
[cluster]
name = "shared"

[[network]]
name = "public"
subnet = "10.1.0.0/24"
use = "public"

[[server]]
name = "kiki"
addresses = { public = "10.1.0.85" }
fence = "disks"

[[server]]
name = "lala"
addresses = { public = "10.1.0.86" }
fence = "disks"

[[heartbeat]]
kind = "lan"
network = "public"

[[fence]]
name = "disks"
kind = "reservation"
devices = ["/dev/sdb1", "/dev/sdc1"]

[[type]]
name = "quiet_disk"
base = "disk"
attributes.stop_timeout = { kind = "duration", default = "2m" }
attributes.owner = { kind = "string", default = "dba" }

[[group]]
name = "db"
servers = ["kiki", "lala"]

[[group.resource]]
name = "data"
type = "quiet_disk"
device = "/dev/sdb1"
mount = "/srv/db"
mount_options = ["noatime", "discard"]
fsck = false
per_server = { lala = { device = "/dev/sdc1" } }
"#;

#[test]
fn a_shared_disk_is_read_and_written_by_its_table() {
    let config = parse(FILE, "shared.toml").unwrap_or_else(|errors| panic!("{errors}")).config;
    let data = &config.groups[&"db".into()].resources[&"data".into()];
    assert_eq!(data.type_name, Some("quiet_disk".into()));
    assert_eq!(data.attributes["OWNER"], "dba");
    let ResourceKind::Typed(disk) = &data.kind else { panic!("{data:?}") };
    assert_eq!((disk.name.as_str(), disk.text("filesystem"), disk.flag("fsck")), ("disk", "ext4", false));
    assert_eq!(disk.names("mount_options").collect::<Vec<_>>(), ["noatime", "discard"]);
    let times = (disk.time("start_timeout"), disk.time("stop_timeout"));
    assert_eq!(times, (Duration::from_secs(300), Duration::from_secs(120)));
    assert_eq!((disk.text("device"), disk.on(&"lala".into()).text("device")), ("/dev/sdb1", "/dev/sdc1"));
    let written = to_toml(&config);
    let section = written.split("[[group.resource]]").nth(1).unwrap().trim();
    assert_eq!(
        section,
        r#"name = "data"
type = "quiet_disk"
device = "/dev/sdb1"
mount = "/srv/db"
mount_options = ["noatime", "discard"]
fsck = false
per_server = { lala = { device = "/dev/sdc1" } }"#
    );
    assert_eq!(parse(&written, "written.toml").unwrap_or_else(|errors| panic!("{errors}")).config, config);
}

/// The stored form is the same as in earlier versions.
#[test]
fn a_typed_resource_is_stored_as_its_name_and_values() {
    let config = parse(FILE, "shared.toml").unwrap().config;
    let kind = serde_json::to_value(&config.groups[&"db".into()].resources[&"data".into()].kind).unwrap();
    assert_eq!((&kind["type"], &kind["name"]), (&"typed".into(), &"disk".into()));
    assert_eq!(kind["values"]["stop_timeout"], serde_json::json!({ "duration": 120_000 }));
}

/// Two servers, and a group with this resource.
fn with(resource: &str) -> String {
    let head = FILE.split("[[type]]").next().unwrap();
    format!(
        "{head}[[group]]\nname = \"web\"\nservers = [\"kiki\", \"lala\"]\n\n[[group.resource]]\n{resource}\n"
    )
}

#[test]
fn agent_parameters_are_written_back_as_read() {
    let resource = r#"name = "ip"
type = "ocf:heartbeat:IPaddr2"
parameters = { arp_bg = false, cidr_netmask = 24, ip = "10.1.0.88" }
check_level = 10
per_server = { lala = { parameters = { nic = "eth1" } } }"#;
    let config = parse(&with(resource), "web.toml").unwrap_or_else(|errors| panic!("{errors}")).config;
    let ip = &config.groups[&"web".into()].resources[&"ip".into()];
    let ResourceKind::Typed(typed) = &ip.kind else { panic!("{ip:?}") };
    assert_eq!((typed.name.as_str(), &ip.type_name), ("ocf:heartbeat:IPaddr2", &None));
    assert_eq!(
        (typed.text("parameters.ip"), typed.number("parameters.cidr_netmask")),
        ("10.1.0.88", Some(24))
    );
    assert_eq!(typed.on(&"lala".into()).text("parameters.nic"), "eth1");
    let written = to_toml(&config);
    assert_eq!(written.split("[[group.resource]]").nth(1).unwrap().trim(), resource);
    assert_eq!(parse(&written, "written.toml").unwrap_or_else(|errors| panic!("{errors}")).config, config);
}

/// An earlier version, which does not know the type, writes each parameter separately.
#[test]
fn parameters_are_read_one_by_one_too() {
    let dotted = "name = \"ip\"\ntype = \"ocf:heartbeat:IPaddr2\"\nparameters.ip = \"10.1.0.88\"";
    let table = "name = \"ip\"\ntype = \"ocf:heartbeat:IPaddr2\"\nparameters = { ip = \"10.1.0.88\" }";
    let read =
        |resource| parse(&with(resource), "web.toml").unwrap_or_else(|errors| panic!("{errors}")).config;
    assert_eq!(read(dotted), read(table));
}

#[test]
fn agents_and_action_scripts_that_are_none_are_refused_with_what_to_write() {
    for (resource, parts) in [
        ("type = \"ocf\"", ["does not name its OCF agent", "ocf:PROVIDER:AGENT"]),
        ("type = \"ocf:heartbeat\"", ["invalid OCF agent name", "ocf:heartbeat:IPaddr2"]),
        ("type = \"ocf:../x:y\"", ["invalid OCF agent name", "ocf:PROVIDER:AGENT"]),
        ("type = \"ocf:a:b\"\nparameters = \"x\"", ["wrong type", "{ NAME = VALUE"]),
        ("type = \"ocf:a:b\"\nparameters = { ip = [1] }", ["`ip` in `parameters`", "text in quotes"]),
        ("type = \"ocf:a:b\"\nparameters = { \"a b\" = 1 }", ["`a b`", "letters, digits"]),
        ("type = \"ocf:a:b\"\nip = \"10.1.0.88\"", ["unknown key `ip`", "parameters"]),
        ("type = \"script\"", ["has no `action_script`", "add action_script"]),
        ("type = \"script\"\naction_script = \"x.sh\"", ["action_script", "/"]),
        (
            "type = \"ocf:heartbeat:Filesystem\"\nparameters = { device = \"/dev/sdz1\" }",
            ["two servers at once", "/dev/sdz1"],
        ),
    ] {
        let errors = parse(&with(&format!("name = \"x\"\n{resource}")), "web.toml").unwrap_err().to_string();
        for part in parts {
            assert!(errors.contains(part), "{part:?} is not in:\n{errors}");
        }
    }
}

/// R37, wherever the resource is defined.
#[test]
fn a_file_system_outside_of_groups_needs_an_end_of_writing_too() {
    let head = FILE.split("[[type]]").next().unwrap();
    let file = |device| {
        format!(
            "{head}[[resource]]\nname = \"x\"\ntype = \"ocf:heartbeat:Filesystem\"\nparameters = {{ device = \
             \"{device}\" }}\n"
        )
    };
    let errors = parse(&file("/dev/sdz1"), "alone.toml").unwrap_err();
    assert_eq!(errors.problems().len(), 1, "{errors}");
    assert!(errors.to_string().contains("two servers at once"), "{errors}");
    parse(&file("/dev/sdb1"), "alone.toml").unwrap_or_else(|errors| panic!("{errors}"));
}

/// An agent's default start order follows from its name, in validation as at run time.
#[test]
fn agents_have_the_rank_of_what_they_run() {
    let more = "\n[[group.resource]]\nname = \"app\"\ntype = \"ocf:heartbeat:nginx\"\n";
    let ip = "name = \"ip\"\ntype = \"ocf:heartbeat:IPaddr2\"\n";
    parse(&with(&format!("{ip}{more}")), "web.toml").unwrap_or_else(|errors| panic!("{errors}"));
    let cycle = with(&format!("{ip}depends_on = [\"app\"]\n{more}depends_on = [\"ip\"]"));
    assert!(parse(&cycle, "web.toml").unwrap_err().to_string().contains("dependency cycle"));
    let last = with(&format!("{ip}depends_on = [\"app\"]\n{more}"));
    parse(&last, "web.toml").unwrap_or_else(|errors| panic!("an address may come last: {errors}"));
}

const ADDRESSES: &str = r#"
[[resource]]
name = "net"
type = "network"
subnet = "10.1.0.0/24"

[[resource]]
name = "kiki-vip"
type = "vip"
address = "10.1.0.91%eth0:kiki"
home = "kiki"
network = "net"
per_server = { lala = "10.1.0.91%bond0" }

[[resource]]
name = "door"
type = "listener"
port = 1521
start = "/usr/local/bin/door"

[[group]]
name = "scan1"
servers = ["kiki", "lala"]
placement = "balanced"

[[group.resource]]
name = "scan1-vip"
type = "scan_vip"
address = "10.1.0.95"
network = "net"

[[group.resource]]
name = "scan1-door"
type = "scan_listener"
port = 1521
start = "/usr/local/bin/door"
"#;

#[test]
fn dependencies_of_addresses_and_listeners_come_with_their_type() {
    let file =
        format!("{}{ADDRESSES}", FILE.split("[[fence]]").next().unwrap().replace("fence = \"disks\"\n", ""));
    let loaded = parse(&file, "addresses.toml").unwrap_or_else(|errors| panic!("{errors}"));
    let warnings: Vec<_> = loaded.warnings.iter().filter(|one| one.code != Code::NoTieBreak).collect();
    assert!(warnings.iter().all(|one| !one.message.contains("depend")), "{warnings:?}");
    let config = loaded.config;
    let vip = &config.resources[&"kiki-vip".into()];
    assert_eq!(
        (start_line(&vip.start).as_str(), stop_line(&vip.stop).as_str()),
        ("hard(net) pullup(net)", "hard(net)")
    );
    assert_eq!((vip.hosting_members.as_slice(), vip.failback), (&["kiki".into()][..], Automatic::Auto));
    let ResourceKind::FloatingIp(address) = &vip.resource.kind else { panic!("{vip:?}") };
    let device = |server: &str| address.device_on(&server.into()).cloned();
    assert_eq!((device("kiki"), device("lala")), (Some("eth0:kiki".into()), Some("bond0".into())));
    let door = &config.resources[&"door".into()];
    assert_eq!(start_line(&door.start), "hard(type:vip) pullup(type:vip)");
    assert_eq!(door.resource.attributes["PORT"], "1521");
    let scan = &config.groups[&"scan1".into()];
    assert_eq!(start_line(&scan.start), "hard(net) pullup(net) dispersion(type:scan_vip)");
    let written = to_toml(&config);
    assert!(!written.contains("dependencies"), "they come with the type:\n{written}");
    assert!(written.contains("address = \"10.1.0.91%eth0:kiki\""), "{written}");
    assert_eq!(parse(&written, "written.toml").unwrap_or_else(|errors| panic!("{errors}")).config, config);
}

/// An upgrade must not invalidate existing type names.
#[test]
fn types_of_ones_own_may_be_called_as_these() {
    let own = ["network", "vip", "scan_vip", "route", "listener", "scan_listener"].map(|name| {
        format!(
            "[[type]]\nname = \"{name}\"\nbase = \"exec\"\nattributes.port = {{ kind = \"string\" }}\n\
             attributes.home = {{ kind = \"integer\" }}\n[[resource]]\nname = \"a-{name}\"\ntype = \"{name}\"\n\
             port = \"any\"\nhome = 7\nstart = \"/bin/x\"\n"
        )
    });
    let file = FILE.split("[[fence]]").next().unwrap().replace("fence = \"disks\"\n", "") + &own.concat();
    let config = parse(&file, "own.toml").unwrap_or_else(|errors| panic!("{errors}")).config;
    assert!(config.resources.values().all(|one| matches!(one.resource.kind, ResourceKind::Exec(_))));
    assert_eq!(parse(&to_toml(&config), "written.toml").unwrap().config, config);
}

#[test]
fn two_of_many_units_conflict_also_through_an_override_for_one_server() {
    let unit = |at: usize, keys: &str| {
        format!(
            "[[group]]\nname = \"g{at}\"\nservers = [\"kiki\"]\n\
             [[group.resource]]\nname = \"r{at}\"\ntype = \"systemd\"\nunit = \"u{at}.service\"\n{keys}\n"
        )
    };
    let many: String = (0..500).map(|at| unit(at, "")).collect();
    let last = unit(500, "per_server = { kiki = { unit = \"u3.service\" } }");
    let errors = parse(&format!("{FILE}{many}{last}"), "units.toml").unwrap_err();
    let [problem] = errors.problems() else { panic!("{errors}") };
    assert_eq!(problem.message, "r500 and r3 start and stop the same service on kiki");
}
