//! A resource's keys `critical`, `check_retries` and `min_replicas`.

use tasuki_config::{Kind, edit_modify, parse, to_toml};
use tasuki_core::{
    config::ClusterConfig,
    internal::added_keys::{AddedKeys as _, ResourceKeys, hide_secrets},
    registry::level::{Level, of_config},
};

const PROGRAM: &str = "type = \"exec\"\nstart = \"/bin/true\"\nwait = false";

/// The base file, whose group gets the program `report` with these keys. Further sections may follow them.
fn file(rest: &str) -> String {
    format!("{}[[group.resource]]\nname = \"report\"\n{PROGRAM}\n{rest}\n", include_str!("base.toml"))
}

fn read(text: &str) -> ClusterConfig {
    parse(text, "file").unwrap_or_else(|errors| panic!("{errors}")).config
}

#[test]
fn they_are_written_back_edited_and_need_their_level() {
    let plain = read(&file(""));
    assert_eq!(read(&file("critical = true\ncheck_retries = 0")), plain);
    assert!(!to_toml(&plain).contains("critical") && !to_toml(&plain).contains("check_retries"));
    let config = read(&file("critical = false\ncheck_retries = 2"));
    assert_eq!(
        ResourceKeys::of(&config, "report"),
        ResourceKeys { ready: None, non_critical: true, check_retries: 2, min_replicas: None }
    );
    assert_eq!(read(&to_toml(&config)), config);
    assert_eq!(of_config(&config), Level::POLICIES);
    let changes =
        [("critical", "false"), ("check_retries", "2")].map(|(key, to)| (key.to_owned(), to.to_owned()));
    assert_eq!(edit_modify(&plain, Kind::Resource, "report", &changes).unwrap(), config);
}

#[test]
fn a_password_in_ready_is_hidden_beside_them() {
    let config = read(&file("critical = false\nready = \"/bin/true --password hunter2\""));
    let mut stored = config.types.into_values().next().unwrap().comment;
    hide_secrets(&mut stored);
    assert!(stored.contains("non_critical") && !stored.contains("hunter2"), "{stored}");
}

#[test]
fn nothing_critical_may_rest_on_a_non_critical_member() {
    let member = |keys: &str| format!("[[group.resource]]\nname = \"other\"\n{keys}");
    let dependent = member(&format!("{PROGRAM}\ndepends_on = [\"report\"]"));
    let port = member("type = \"health_port\"\nport = 9000");
    let address = member("type = \"floating_ip\"\naddress = \"10.1.0.99\"");
    let monitor = |target: &str| {
        format!(
            "[[monitor]]\nname = \"m\"\ntype = \"pid\"\ntarget = \"report\"\nrecovery = {{ target = \"{target}\" }}"
        )
    };
    for (rest, expected) in [
        (dependent.clone(), "the critical member other depends on it"),
        (format!("{dependent}\ncritical = false"), ""),
        (port.clone(), "give it a `depends_on`"),
        (format!("{port}\ndepends_on = [\"web-server\"]"), ""),
        (format!("{address}\ncritical = false"), "is always critical"),
        (format!("{address}\ncheck_retries = 1"), "runs no check"),
        (format!("[[resource]]\nname = \"other\"\n{PROGRAM}\ncritical = false"), "it is in no group"),
        (format!("[[group]]\nname = \"g\"\n{}\ncritical = false", member(PROGRAM)), "no critical member"),
        (monitor("web"), "monitor m recovers something critical"),
        (monitor("report"), ""),
    ] {
        let errors =
            parse(&file(&format!("critical = false\n{rest}")), "file").err().map(|it| it.to_string());
        assert_eq!(errors.is_some(), !expected.is_empty(), "{rest}: {errors:?}");
        assert!(errors.as_deref().unwrap_or_default().contains(expected), "{rest}: {errors:?}");
    }
}

#[test]
fn min_replicas_is_a_key_of_mirrored_disks_that_have_as_many_replicas() {
    let with_disk = |keys: &str| {
        let disk = "name = \"disk\"\ntype = \"mirror_disk\"\ndata = \"/dev/d\"\nmetadata = \"/dev/m\"";
        file(&format!(
            "[[group]]\nname = \"db\"\nservers = [\"kiki\", \"lala\"]\n[[group.resource]]\n{disk}\n{keys}"
        ))
    };
    let (plain, config) = (read(&with_disk("")), read(&with_disk("min_replicas = 2")));
    assert_eq!(read(&with_disk("min_replicas = 1")), plain);
    assert!(!to_toml(&plain).contains("min_replicas"));
    assert_eq!((read(&to_toml(&config)), of_config(&config)), (config.clone(), Level::MIN_REPLICAS));
    let set =
        |from, to: &str| edit_modify(from, Kind::Resource, "disk", &[("min_replicas".into(), to.into())]);
    assert_eq!((set(&plain, "2").unwrap(), set(&config, "1").unwrap()), (config.clone(), plain.clone()));

    for (text, expected) in [
        (with_disk("min_replicas = 3"), "could never acknowledge a write"),
        (with_disk("min_replicas = 2\nautomatic = false"), "would wait for ever"),
        (with_disk("min_replicas = 0"), "min_replicas"),
        (file("min_replicas = 2"), "min_replicas"),
    ] {
        let errors = parse(&text, "file").unwrap_err().to_string();
        assert!(errors.contains(expected), "{errors}");
    }
}
