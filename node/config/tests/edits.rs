//! Adding, changing and deleting one definition at a time, with the same checks as a file.

use std::{env, fs, path::Path, time::Duration};

use tasuki_config::{
    Code, ConfigErrors, Kind, NewServer, edit_add, edit_define, edit_delete, edit_modify, edit_server_add,
    edit_server_remove, parse, to_toml,
};
use tasuki_core::config::{
    Cardinality, ClusterConfig, MonitorKind, PlacementPolicy, ResourceKind, Startup, Value, ValueKind,
};

fn cluster() -> ClusterConfig {
    let text = include_str!("warn/all_of_the_resource_engine.toml");
    parse(text, "cluster.toml").unwrap_or_else(|errors| panic!("{errors}")).config
}

fn owned_pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn one(errors: &ConfigErrors) -> Code {
    assert_eq!(errors.problems().len(), 1, "{errors}");
    assert_eq!((errors.problems()[0].line, errors.problems()[0].column), (None, None), "{errors}");
    errors.problems()[0].code
}

#[test]
fn a_resource_is_added_with_values_typed_by_its_type() {
    let attributes = owned_pairs(&[
        ("TYPE", "web_service"),
        ("START", "/bin/shop --serve 'a b'"),
        ("site", "shop.example"),
        ("port", "8080"),
        ("patience", "90"),
        ("CHECK", "/bin/check"),
        ("CHECK_INTERVAL", "5"),
        ("AUTO_START", "never"),
        ("ENABLED", "0"),
        ("RESTART_ATTEMPTS", "3"),
        ("UPTIME_THRESHOLD", "7d"),
        ("PLACEMENT", "restricted"),
        ("HOSTING_MEMBERS", "lala kiki"),
        ("CARDINALITY", "2"),
        ("START_DEPENDENCIES", "hard(global:db) pullup:always(global:db)"),
        ("on_stop_failure.final", "reset"),
        ("environment.LANG", "C"),
        ("limits.memory", "1 GiB"),
        ("limits.open_files", "77"),
        ("DESCRIPTION", "where people buy"),
    ]);
    let edited = edit_define(&cluster(), Kind::Resource, "shop", &attributes).unwrap();
    let shop = &edited.resources[&"shop".into()];
    assert_eq!(shop.attributes["port"], Value::Integer(8080));
    assert_eq!(shop.attributes["site"], Value::String("shop.example".to_owned()));
    assert_eq!(shop.attributes["patience"], Value::Duration(90_000));
    assert_eq!(shop.resource.attributes["PATIENCE"], "90");
    assert_eq!((shop.enabled, shop.auto_start), (false, Startup::Never));
    assert_eq!((shop.cardinality, shop.placement), (Cardinality::Number(2), PlacementPolicy::Restricted));
    assert_eq!(shop.hosting_members, ["lala".into(), "kiki".into()]);
    assert_eq!(shop.resource.on_start_failure.retries, 3);
    assert_eq!(shop.resource.uptime_threshold, Duration::from_secs(7 * 24 * 3600));
    assert_eq!(shop.resource.comment, "where people buy");
    assert_eq!((shop.start.len(), shop.stop.len()), (2, 0));
    let ResourceKind::Exec(exec) = &shop.resource.kind else { panic!() };
    assert_eq!(exec.start, ["/bin/shop", "--serve", "a b"]);
    assert_eq!(exec.environment["LANG"], "C");
    assert_eq!((exec.limits.memory, exec.limits.open_files), (Some(1 << 30), Some(77)));
    assert_eq!(exec.check.as_ref().unwrap().interval, Duration::from_secs(5));
    let mut rest = edited.clone();
    rest.resources.remove(&"shop".into());
    assert_eq!(rest, cluster(), "nothing else changes");
}

#[test]
fn a_part_of_a_file_can_be_added_with_or_without_its_header() {
    let keys = "name = \"cache\"\ntype = \"exec\"\nstart = \"/bin/cache\"\n";
    let plain = edit_add(&cluster(), Kind::Resource, keys).unwrap();
    let headed = edit_add(&cluster(), Kind::Resource, &format!("[[resource]]\n{keys}")).unwrap();
    assert_eq!(plain, headed);
    assert!(plain.resources.contains_key(&"cache".into()));
}

#[test]
fn one_edit_changes_one_definition() {
    let toml = "name = \"more\"\n\n[[pool]]\nname = \"other\"\n";
    let edited = edit_add(&cluster(), Kind::Pool, toml).unwrap();
    assert_eq!(edited.pools.len(), 3, "two of one kind are two additions");
    let toml = "name = \"more\"\n\n[[monitor]]\nname = \"m\"\ntype = \"ip\"\naddresses = \"10.1.0.1\"\n\
                recovery = { target = \"cluster\" }\n";
    let errors = edit_add(&cluster(), Kind::Pool, toml).unwrap_err();
    assert_eq!(one(&errors), Code::BadValue);
    // A table that breaks out of its line changes something else too.
    let broken = "{ target = \"web\" }\n[[pool]]\nname = \"x\"";
    let errors =
        edit_modify(&cluster(), Kind::Monitor, "watch", &owned_pairs(&[("recovery", broken)])).unwrap_err();
    assert_eq!(one(&errors), Code::BadValue);
}

#[test]
fn a_change_names_only_what_changes() {
    let before = cluster();
    let edited =
        edit_modify(&before, Kind::Resource, "db", &owned_pairs(&[("restart_attempts", "7"), ("load", "3")]))
            .unwrap();
    let mut expected = before.clone();
    let db = expected.resources.get_mut(&"db".into()).unwrap();
    db.resource.on_start_failure.retries = 7;
    db.load = 3;
    assert_eq!(edited, expected);
    // An empty value restores the default.
    let again = edit_modify(&edited, Kind::Resource, "db", &owned_pairs(&[("load", "")])).unwrap();
    assert_eq!(again.resources[&"db".into()].load, 1);
}

#[test]
fn a_member_of_a_group_can_be_changed_too() {
    let edited =
        edit_modify(&cluster(), Kind::Resource, "web-server", &owned_pairs(&[("start_timeout", "5m")]))
            .unwrap();
    let ResourceKind::Exec(exec) = &edited.groups[&"web".into()].resources[&"web-server".into()].kind else {
        panic!()
    };
    assert_eq!(exec.start_timeout, Duration::from_secs(300));
}

#[test]
fn resources_follow_the_default_of_their_type() {
    let edited = edit_modify(
        &cluster(),
        Kind::Type,
        "web_service",
        &owned_pairs(&[
            ("attributes.patience", "duration default=20s max=5m"),
            ("attributes.mode", "string default=fast"),
        ]),
    )
    .unwrap();
    let shop = &edited.resources[&"shop2".into()];
    assert_eq!(shop.attributes["patience"], Value::Duration(20_000));
    assert_eq!(shop.resource.attributes["MODE"], "fast");
    assert_eq!(shop.attributes["port"], Value::Integer(8080), "what it gives itself stays");
}

#[test]
fn types_pools_and_monitors_are_added_and_changed() {
    let config = edit_define(
        &cluster(),
        Kind::Type,
        "batch_job",
        &owned_pairs(&[
            ("base", "cluster_resource"),
            ("attributes.lines", "integer default=10 min=1 comment='how many'"),
            ("attributes.queue", "string required"),
            ("attributes.restart_attempts", "integer default=4"),
        ]),
    )
    .unwrap();
    let lines = &config.types[&"batch_job".into()].attributes["lines"];
    assert_eq!((lines.kind, &lines.default), (ValueKind::Integer, &Some(Value::Integer(10))));
    assert_eq!((lines.range, lines.comment.as_str()), (Some((1, i64::MAX)), "how many"));
    let config = edit_define(
        &config,
        Kind::Resource,
        "nightly",
        &owned_pairs(&[("type", "batch_job"), ("start", "/bin/job"), ("queue", "night")]),
    )
    .unwrap();
    let nightly = &config.resources[&"nightly".into()];
    assert_eq!(nightly.resource.on_start_failure.retries, 4, "the default of its type");
    let config =
        edit_modify(&config, Kind::Pool, "online", &owned_pairs(&[("min", "0"), ("servers", "momo,lala")]))
            .unwrap();
    let pool = &config.pools[&"online".into()];
    assert_eq!((pool.min, pool.importance, pool.servers.len()), (0, 3, 2));
    let config = edit_modify(
        &config,
        Kind::Monitor,
        "watch",
        &owned_pairs(&[("recovery.restarts", "5"), ("interval", "10"), ("nice", "-3")]),
    )
    .unwrap();
    let watch = &config.monitors[&"watch".into()];
    assert_eq!((watch.recovery.restarts, watch.recovery.failovers), (5, 1));
    assert_eq!((watch.interval, watch.nice), (Duration::from_secs(10), -3));
    let config = edit_define(
        &config,
        Kind::Monitor,
        "gateway",
        &owned_pairs(&[("type", "ip"), ("addresses", "10.1.0.1 10.1.0.2"), ("recovery.target", "web")]),
    )
    .unwrap();
    let MonitorKind::Ip { addresses } = &config.monitors[&"gateway".into()].kind else { panic!() };
    assert_eq!(addresses.len(), 2);
    let config = edit_define(
        &config,
        Kind::Monitor,
        "shop",
        &owned_pairs(&[
            ("type", "http"),
            ("url", "http://10.1.0.88/"),
            ("status", "200,401"),
            ("recovery.target", "web"),
        ]),
    )
    .unwrap();
    let MonitorKind::Look(what) = &config.monitors[&"shop".into()].kind else { panic!() };
    assert_eq!(what.names("status").collect::<Vec<_>>(), ["200", "401"]);
    assert_eq!(parse(&to_toml(&config), "again").unwrap().config, config);
}

#[test]
fn the_only_member_of_a_group_is_not_removed_and_the_error_says_what_to_do() {
    let mut config = parse(include_str!("../../../deploy/samples/proxy.toml"), "proxy.toml").unwrap().config;
    let errors = edit_delete(&config, Kind::Resource, "front-ip").unwrap_err();
    assert!(errors.to_string().contains("remove the whole group"), "{errors}");
    let members = &mut config.groups.get_mut(&"front".into()).unwrap().resources;
    members.insert("second".into(), members[&"front-ip".into()].clone());
    assert!(edit_delete(&config, Kind::Resource, "front-ip").is_ok());
}

#[test]
fn objects_with_dependents_are_not_removed() {
    let config = cluster();
    for (kind, name, by) in [
        (Kind::Resource, "web-server", "resource `db`"),
        (Kind::Resource, "db", "monitor `watch`"),
        (Kind::Type, "web_service", "resource `shop2`"),
        (Kind::Pool, "online", "resource `shop2`"),
    ] {
        let errors = edit_delete(&config, kind, name).unwrap_err();
        assert_eq!(one(&errors), Code::StillNeeded, "{name}");
        assert!(errors.problems()[0].found.as_ref().unwrap().contains(by), "{errors}");
    }
    let config = edit_delete(&config, Kind::Monitor, "watch").unwrap();
    let config = edit_delete(&config, Kind::Resource, "db").unwrap();
    let config = edit_delete(&config, Kind::Resource, "shop2").unwrap();
    let config = edit_delete(&config, Kind::Type, "web_service").unwrap();
    let config = edit_delete(&config, Kind::Pool, "online").unwrap();
    assert!(config.types.is_empty() && config.pools.is_empty());
    assert_eq!(config.resources.len(), 1);
}

/// Every refusal as the operator reads it. `UPDATE=1` regenerates the text.
#[test]
fn refusals_name_the_attribute() {
    let config = cluster();
    let program = ("start", "/bin/x");
    let add =
        |attributes: &[(&str, &str)]| edit_define(&config, Kind::Resource, "new", &owned_pairs(attributes));
    let modify =
        |kind, name, changes: &[(&str, &str)]| edit_modify(&config, kind, name, &owned_pairs(changes));
    let tried = [
        ("unknown type", add(&[("type", "web_servce"), program])),
        ("unknown attribute", add(&[("type", "web_service"), program, ("site", "s"), ("prot", "8080")])),
        ("required attribute", add(&[("type", "web_service"), program])),
        ("not a number", add(&[("type", "web_service"), program, ("site", "s"), ("PORT", "many")])),
        ("out of range", add(&[("type", "web_service"), program, ("site", "s"), ("PORT", "0")])),
        ("not yes or no", add(&[("type", "exec"), program, ("ENABLED", "perhaps")])),
        ("unknown dependency", add(&[("type", "exec"), program, ("START_DEPENDENCIES", "hard(dbb)")])),
        ("unknown modifier", add(&[("type", "exec"), program, ("START_DEPENDENCIES", "hard(gobal:db)")])),
        (
            "placement of a local resource",
            add(&[("type", "local_resource"), program, ("PLACEMENT", "favored")]),
        ),
        (
            "name taken",
            edit_define(&config, Kind::Resource, "DB", &owned_pairs(&[("type", "exec"), program])),
        ),
        ("no such resource", modify(Kind::Resource, "dbb", &[("load", "1")])),
        ("another name", modify(Kind::Resource, "db", &[("name", "db2")])),
        ("another type", modify(Kind::Resource, "db", &[("TYPE", "web_service")])),
        ("not a key", modify(Kind::Resource, "db", &[("a b", "1")])),
        ("too many", modify(Kind::Pool, "online", &[("min", "3")])),
        ("a process that ends", modify(Kind::Monitor, "watch", &[("target", "web-server")])),
        ("a type's attribute", modify(Kind::Type, "web_service", &[("attributes.port", "intger")])),
        ("deleted attribute", modify(Kind::Type, "web_service", &[("attributes.port", "")])),
        ("only member", edit_delete(&config, Kind::Resource, "web-server")),
        ("no such type", edit_delete(&config, Kind::Type, "web")),
    ];
    let mut shown = String::new();
    for (what, result) in tried {
        match result {
            Ok(_) => panic!("{what}: accepted"),
            Err(errors) => {
                for problem in errors.problems() {
                    assert_eq!((problem.line, problem.column), (None, None), "{what}");
                }
                shown += &format!("--- {what}\n{errors}\n\n");
            }
        }
    }
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/edits.txt");
    if env::var_os("UPDATE").is_some() {
        fs::write(&golden, &shown).unwrap();
    }
    let expected = fs::read_to_string(&golden).unwrap_or_default();
    assert!(expected == shown, "now:\n{shown}\nUPDATE=1 accepts this");
}

#[test]
fn a_server_is_appended_and_removed_without_renumbering_others() {
    let before = cluster();
    let count = u32::try_from(before.servers.len()).unwrap();
    let kiki = &before.servers[&"kiki".into()];
    // The next free addresses of kiki's networks.
    let addresses = kiki.addresses.iter().map(|(network, address)| {
        let std::net::IpAddr::V4(address) = address else { panic!("{address}") };
        let [a, b, c, _] = address.octets();
        (network.clone(), std::net::IpAddr::from([a, b, c, 77]))
    });
    let new = NewServer {
        name: "nana".to_owned(),
        addresses: addresses.collect(),
        domain: Some("cellar".to_owned()),
        ..NewServer::default()
    };
    let added = edit_server_add(&before, &new).unwrap();
    let nana = &added.servers[&"nana".into()];
    assert_eq!((nana.number, nana.domain.as_deref()), (count + 1, Some("cellar")));
    assert_eq!(one(&edit_server_add(&added, &new).unwrap_err()), Code::DuplicateName);
    assert_eq!(
        one(&edit_server_add(&before, &NewServer { addresses: Default::default(), ..new }).unwrap_err()),
        Code::Missing
    );

    // Removing a server from the middle leaves a gap, also in the file.
    let (gone, _) = added.servers_by_number()[1];
    let removed = match edit_server_remove(&added, gone) {
        Ok(removed) => removed,
        Err(errors) => panic!("{errors}"),
    };
    assert!(!to_toml(&removed).contains(&format!("\"{gone}\"")), "{}", to_toml(&removed));
    assert_eq!(removed.servers[&"nana".into()].number, count + 1);
    assert_eq!(parse(&to_toml(&removed), "again").unwrap().config, removed);

    // A group's last server cannot be removed.
    let mut narrow = added.clone();
    let group = narrow.groups.values_mut().next().unwrap();
    group.servers = vec!["nana".into()];
    let errors = edit_server_remove(&narrow, &"nana".into()).unwrap_err();
    assert_eq!(one(&errors), Code::StillNeeded);
    assert!(errors.problems()[0].found.as_ref().unwrap().contains("may run nowhere else"), "{errors}");
}

#[test]
fn a_program_of_another_service_manager_from_before_stays_and_a_new_one_is_refused() {
    let keys = "name = \"mysql\"\ntype = \"exec\"\nstart = \"systemctl start mysqld\"\n";
    let meant = format!("{keys}only_configures = true\n");
    let mut before = edit_add(&cluster(), Kind::Resource, &meant).unwrap();
    // As in a cluster created before such programs were refused.
    let mysql = before.resources.get_mut(&"mysql".into()).unwrap();
    let ResourceKind::Exec(exec) = &mut mysql.resource.kind else { panic!() };
    exec.only_configures = false;

    let edited =
        edit_modify(&before, Kind::Resource, "mysql", &owned_pairs(&[("comment", "the old one")])).unwrap();
    assert_eq!(edited.resources[&"mysql".into()].resource.comment, "the old one");
    let keys = "name = \"redis\"\ntype = \"exec\"\nstart = \"systemctl start redis\"\n";
    assert_eq!(one(&edit_add(&before, Kind::Resource, keys).unwrap_err()), Code::HandsOver);
    let other = owned_pairs(&[("start", "service mysqld start")]);
    assert_eq!(one(&edit_modify(&before, Kind::Resource, "mysql", &other).unwrap_err()), Code::HandsOver);
    assert_eq!(parse(&to_toml(&before), "whole.toml").unwrap_err().problems()[0].code, Code::HandsOver);
}

#[test]
fn a_mirrored_disk_is_deleted_with_its_automatic_monitors() {
    let config =
        parse(include_str!("../../../deploy/samples/postgres-mirror.toml"), "sample").unwrap().config;
    let disk = [("type", "mirror_disk"), ("data", "/dev/sdc2"), ("metadata", "/dev/sdc1")];
    let with_disk =
        tasuki_config::edit_member_add(&config, "db", "spare", &owned_pairs(&disk), "test").unwrap();
    assert_eq!(with_disk.monitors.len(), config.monitors.len() + 2);
    assert_eq!(edit_delete(&with_disk, Kind::Resource, "spare").unwrap(), config);
}

#[test]
fn a_new_disk_renumbers_no_automatic_monitor() {
    let sample = include_str!("../../../deploy/samples/postgres-mirror.toml");
    let before = parse(sample, "sample").unwrap().config;
    // Its group comes first by name.
    let archive = "[[group]]\nname = \"archive\"\nservers = [\"kiki\", \"lala\"]\n\
                   [[group.resource]]\nname = \"archive-disk\"\ntype = \"mirror_disk\"\n\
                   data = \"/dev/sdx2\"\nmetadata = \"/dev/sdx1\"\n";
    let reparse = |text: &str, stored| tasuki_config::parse_change(text, "", Some(stored)).unwrap().config;
    let after = reparse(&format!("{sample}\n{archive}"), &before);
    for (old, new) in [("mdw1", "mdw2"), ("mdnw1", "mdnw2")] {
        assert_eq!(after.monitors[&old.into()], before.monitors[&old.into()]);
        assert_eq!(after.monitors[&new.into()].target, Some("archive-disk".into()));
    }

    let written = tasuki_config::to_toml(&after);
    assert!(!written.contains("mdw"), "{written}");
    assert_eq!(reparse(&written, &after), after);
    assert_eq!(reparse(sample, &after), before);
}
