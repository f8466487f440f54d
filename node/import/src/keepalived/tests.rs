#![allow(clippy::unwrap_used)]

use std::{fs, process::Command};

use toml::{Table, Value};

use crate::{ImportError, Imported, Remark, Source, testing};

const PAIR: &str = "--server kiki=10.1.0.85 --server lala=10.1.0.86 --witness 10.1.0.10:29004";

fn import(text: &str, flags: &str) -> Result<Imported, ImportError> {
    testing::import(&[("k.conf", text)], flags)
}

/// Imports for two servers, and returns the valid file as a table too.
fn complete(text: &str) -> (Imported, Table) {
    let imported = import(text, PAIR).unwrap();
    assert!(imported.complete, "{}", imported.text);
    imported.config();
    let file = imported.text.parse().unwrap();
    (imported, file)
}

/// Five lines, and `more` from the sixth.
fn instance(name: &str, host: u8, more: &str) -> String {
    format!(
        "vrrp_instance {name} {{\ninterface eth0\nvirtual_ipaddress {{\n10.1.0.{host}/24\n}}\n{more}\n}}\n"
    )
}

fn value(text: &str) -> Value {
    format!("v = {text}").parse::<Table>().unwrap()["v"].clone()
}

#[track_caller]
fn assert_lists(remarks: &[Remark], line: usize, part: &str) {
    assert!(remarks.iter().any(|one| one.at.line == line && one.text.contains(part)), "{remarks:#?}");
}

#[test]
fn a_group_fails_back_unless_nopreempt_works() {
    let text =
        instance("a", 1, "") + &instance("b", 2, "nopreempt") + &instance("c", 3, "nopreempt\nstate MASTER");
    let (_, file) = complete(&text);
    let failback = |index: usize| file["group"][index].get("failback").and_then(Value::as_str);
    assert_eq!([failback(0), failback(1), failback(2)], [Some("auto"), None, Some("auto")]);
}

#[test]
fn preempt_delay_delays_the_failback_of_a_group_that_has_one() {
    let text = instance("a", 1, "preempt_delay 300")
        + &instance("b", 2, "preempt_delay 2.5")
        + &instance("c", 3, "preempt_delay 0")
        + &instance("d", 4, "preempt_delay 300\nnopreempt");
    let (imported, file) = complete(&text);
    let delay = |index: usize| file["group"][index].get("failback_delay").and_then(Value::as_str);
    assert_eq!([0, 1, 2, 3].map(delay), [Some("300s"), Some("2500ms"), None, None]);
    assert!(imported.unsupported.is_empty(), "{:?}", imported.unsupported);
}

#[test]
fn the_server_of_the_file_is_home_only_where_it_is_master() {
    let unicast = "state MASTER\nunicast_src_ip 10.1.0.86\nunicast_peer {\n10.1.0.85\n}";
    let (_, file) = complete(&(instance("a", 1, unicast) + &instance("b", 2, "state BACKUP")));
    let (_, stateless) = complete(&(instance("a", 1, "state MASTER") + &instance("b", 2, "")));
    assert_eq!(stateless["group"][1]["servers"], value("['kiki', 'lala']"));
    assert_eq!(file["group"][0]["servers"], value("['lala', 'kiki']"));
    assert_eq!(file["group"][1]["servers"], value("['kiki', 'lala']"));
}

#[test]
fn unicast_peers_become_servers_whose_names_are_asked_for() {
    let text = instance("a", 1, "unicast_src_ip 10.1.0.85\nunicast_peer {\n10.1.0.86\n}");
    let open = import(&text, "").unwrap();
    let keys: Vec<&str> = open.questions.iter().map(|one| one.key.as_str()).collect();
    assert_eq!((keys, open.complete, open.problems.len()), (vec!["tie_break", "servers"], false, 0));
    assert!(
        open.text.contains("# FIXME: name = \"<server 2>\"\naddresses = { lan1 = \"10.1.0.86\" }"),
        "{}",
        open.text
    );
    assert!(tasuki_config::parse(&open.text, "").is_err());
    let named: Table = import(&text, "--server kiki --server lala").unwrap().text.parse().unwrap();
    assert_eq!(named["server"][1], value("{ name = 'lala', addresses = { lan1 = '10.1.0.86' } }"));
}

#[test]
fn a_sync_group_is_one_group_with_its_scripts() {
    let text = "vrrp_sync_group edge\n{\ngroup { out in }\nnotify_master \"/opt/up 'a b'\" ops\n\
                notify_backup /opt/down ops\nnotify_fault /opt/fault\nnotify /opt/any\n}\n"
        .to_owned()
        + &instance("out", 1, "")
        + &instance(
            "in",
            2,
            "notify_master \"systemctl start bind9\"\nnotify_backup \"systemctl stop bind9\"",
        );
    let (imported, file) = complete(&text);
    assert_eq!(file["group"].as_array().unwrap().len(), 1);
    let resources = &file["group"][0]["resource"];
    assert_eq!(resources[1]["address"], value("'10.1.0.2'"));
    let scripts = r#"{ name = "edge-notify", type = "exec", start = "/opt/up 'a b'", stop = "/opt/down", user = "ops", only_configures = true }"#;
    assert_eq!(resources[2], value(scripts));
    assert_eq!(resources[3]["start"], value("'/opt/any GROUP edge MASTER 0'"));
    assert_eq!(resources[4]["unit"], value("'bind9.service'"));
    assert_lists(&imported.unsupported, 6, "notify_fault");
}

/// The output of a command of the result, which must succeed.
fn run(command: &Value, factor: &str) -> String {
    run_holding("", command, factor)
}

/// The same on a server that has one address, `ADDRESS dev INTERFACE`.
fn run_holding(address: &str, command: &Value, factor: &str) -> String {
    let mut words = shell_words::split(command.as_str().unwrap()).unwrap();
    if words[0] == "sh" {
        let ip = format!("ip() {{ echo '-o address show to {address}' | grep -Fwe \"$*\"; }}; ");
        words[2].insert_str(0, &ip);
    }
    let output = Command::new(&words[0]).args(&words[1..]).env("CLP_FACTOR", factor).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim().replace('\n', ", ")
}

#[test]
fn each_state_has_its_script() {
    let named = ["MASTER", "BACKUP", "FAULT", "STOP"]
        .map(|state| format!("notify_{} \"echo 'INSTANCE a' {state} 255\"\n", state.to_lowercase()));
    for scripts in [&named.concat(), "state MASTER\nnotify echo"] {
        let (_, file) = complete(&instance("a", 1, scripts));
        let (member, everywhere) = (&file["group"][0]["resource"][1], &file["resource"][0]);
        assert_eq!(run(&everywhere["start"], ""), "INSTANCE a BACKUP 255");
        assert_eq!(run(&member["start"], ""), "INSTANCE a MASTER 255");
        assert_eq!(run(&member["stop"], "GROUPMOVE"), "INSTANCE a BACKUP 255");
        assert_eq!(run(&member["stop"], "GROUPFAILOVER"), "INSTANCE a FAULT 255, INSTANCE a BACKUP 255");
        assert_eq!(run(&everywhere["stop"], "SERVERSHUTDOWN"), "INSTANCE a STOP 255");
        assert_eq!(everywhere["cardinality"], value("'uniform'"));
        assert_eq!(file["group"][0]["start_dependencies"], value("'hard(a-backup) pullup(a-backup)'"));
        assert_eq!([&member["only_configures"], &everywhere["only_configures"]], [&value("true"); 2]);
    }
}

#[test]
fn a_push_or_a_restart_does_not_demote_a_master() {
    let text = instance("a", 1, "notify echo").replace("/24", "/24 label eth0:a")
        + &instance("b", 2, "notify_master /opt/up");
    let (_, file) = complete(&text);
    let (backup, stop) = ("INSTANCE a BACKUP 100", "INSTANCE a STOP 100");
    for (held, expected) in [
        ("10.1.0.1 dev eth0", ["", "", stop]),
        ("10.1.0.2 dev eth0", [backup, stop, stop]),
        ("10.1.0.1 dev lo", [backup, stop, stop]),
    ] {
        let calls = [("start", ""), ("stop", "RESOURCERESTART"), ("stop", "SERVERSHUTDOWN")];
        let output = calls.map(|(key, factor)| run_holding(held, &file["resource"][0][key], factor));
        assert_eq!(output, expected, "{held}");
    }
    let (imported, _) = complete(&format!("vrrp_instance bare {{\nnotify echo\n}}\n{text}"));
    assert_lists(&imported.notes, 1, "no address that shows its master");
}

#[test]
fn every_initial_backup_precedes_any_master() {
    let text = instance("a", 1, "notify echo") + &instance("b", 2, "notify echo") + &instance("c", 3, "");
    let (_, file) = complete(&text);
    let both = value("'hard(a-backup, b-backup) pullup(a-backup, b-backup)'");
    assert_eq!(
        [0, 1, 2].map(|group| file["group"][group].get("start_dependencies")),
        [Some(&both), Some(&both), None]
    );
}

#[test]
fn a_script_that_finds_nothing_to_undo_does_not_keep_its_server_out() {
    let (_, file) = complete(&instance("a", 1, "notify_backup false\nnotify_stop false"));
    assert_eq!(run(&file["resource"][0]["start"], "") + &run(&file["resource"][0]["stop"], ""), "");
    let (_, file) = complete(&instance("a", 1, "notify_master /opt/up"));
    assert_eq!((file.get("resource"), file["group"][0].get("start_dependencies")), (None, None));
}

#[test]
fn only_tracked_scripts_become_monitors_in_the_order_of_their_weights() {
    let text = "vrrp_script idle {\nscript /opt/idle\n}\n\
                vrrp_script light {\nscript \"</dev/tcp/127.0.0.1/80\"\nweight 2\n}\n\
                vrrp_script heavy {\nscript \"pidof a || pidof b\"\nweight -20\ninterval 0.5\nfall 3\nrise 2\n}\n\
                vrrp_track_process dns {\nprocess named\n}\n"
        .to_owned()
        + &instance("a", 1, "track_script {\nlight\nheavy\n}\ntrack_interface {\neth1\n}\ntrack_process {\ndns\n}")
        + &instance("b", 2, "track_script {\nheavy\nlight weight 50\ngone\n}");
    let (imported, file) = complete(&text);
    assert_eq!(file["group"][0]["prefer_healthy"], value("['link-eth1', 'dns', 'heavy', 'light']"));
    assert_eq!(file["group"][1]["prefer_healthy"], value("['light', 'heavy']"));
    assert_eq!(file["monitor"].as_array().unwrap().len(), 4);
    let heavy = r#"{ name = "heavy", type = "exec", command = "sh -c 'pidof a || pidof b'", interval = "500ms", timeout = "500ms", retries = 2, recovery = { target = "a", failovers = 0 } }"#;
    assert_eq!(file["monitor"][2], value(heavy));
    assert_eq!(file["monitor"][3]["port"], value("80"));
    assert_lists(&imported.unsupported, 1, "no group tracks it");
    assert_lists(&imported.unsupported, 13, "rise 2");
    assert_lists(&imported.unsupported, 42, "not defined");
    assert_lists(&imported.notes, 18, "stay up if link-eth1 or dns fails");
}

#[test]
fn a_weighted_script_of_a_synced_instance_is_ignored_as_keepalived_does() {
    let text = instance("a", 1, "track_script {\ns\n}")
        + "vrrp_script s {\nscript /opt/s\nweight 2\n}\nvrrp_sync_group g {\ngroup {\na\n}\n}";
    let (imported, file) = complete(&text);
    assert_eq!(file.get("monitor"), None);
    assert_lists(&imported.unsupported, 7, "within a sync group");
}

#[test]
fn addresses_keep_their_interface_label_and_prefix() {
    let text = "vrrp_instance a {\ninterface eth0\nvirtual_ipaddress {\n10.1.0.1\n\
                10.2.0.1/16 dev eth1 label eth1:x scope link\n}\nvirtual_ipaddress_excluded {\nfd00::1/64\n}\n\
                virtual_routes {\nsrc 10.1.0.1 to 10.9.0.0/16 via 10.1.0.254\nblackhole 10.8.0.0/16\n}\n}";
    let (imported, file) = complete(text);
    let resources = &file["group"][0]["resource"];
    assert_eq!((&resources[0]["device"], &resources[0]["prefix"]), (&value("'eth0'"), &value("32")));
    assert_eq!((&resources[1]["device"], &resources[1]["prefix"]), (&value("'eth1:x'"), &value("16")));
    assert_eq!(
        (&resources[2]["address"], &resources[3]["to"]),
        (&value("'fd00::1'"), &value("'10.9.0.0/16'"))
    );
    assert_lists(&imported.unsupported, 5, "scope link");
    assert_lists(&imported.unsupported, 12, "blackhole");
}

#[test]
fn nothing_is_dropped_silently_and_no_password_is_copied() {
    let more =
        "authentication { auth_type PASS\nauth_pass hun\"ter{2 }\nuse_vmac\nnovel hunter2\nadvert_int 1";
    let text =
        instance("a", 1, more) + "virtual_server 10.1.0.1 53 {\nreal_server 10.1.0.7 53 {\nweight 1\n}\n}";
    let (imported, _) = complete(&text);
    assert!(!imported.text.contains("hun"), "{}", imported.text);
    for (line, part) in [(8, "use_vmac"), (9, "novel"), (12, "10.1.0.7 port 53")] {
        assert_lists(&imported.unsupported, line, part);
        assert!(imported.text.contains(&format!("#   - k.conf:{line}: ")));
    }
    assert_lists(&imported.notes, 10, "advert_int");
    assert_lists(&imported.notes, 6, "not copied");
}

#[test]
fn mail_is_converted_only_if_keepalived_sends_it() {
    let globals = "global_defs {\nnotification_email {\nops@example.com\n}\n\
                   notification_email_from lb@example.com\nsmtp_server 10.1.0.25 2525\n}\n";
    let (_, file) = complete(&(globals.to_owned() + &instance("a", 1, "smtp_alert")));
    assert_eq!(file["notify"]["mail"]["port"], value("2525"));
    let (imported, file) = complete(&(globals.to_owned() + &instance("a", 1, "")));
    assert_eq!(file.get("notify"), None);
    assert_lists(&imported.unsupported, 6, "smtp_alert");
}

#[test]
fn parameters_and_conditions_are_expanded() {
    let text = "@one $HOST=1\n@^one $HOST=2\n$ONE= \\\nvrrp_instance v${HOST} { \\ ! a comment\n\
                virtual_ipaddress { \\\n10.1.0.${HOST}/24 \\\n} \\\n}\n$ONE\n";
    let (imported, file) = complete(text);
    assert_eq!(file["group"][0]["name"], value("'v1'"));
    assert_lists(&imported.unsupported, 2, "another server");
    let other = import(text, &format!("{PAIR} --set config_id=two")).unwrap();
    assert!(other.text.contains("address = \"10.1.0.2\""), "{}", other.text);
}

#[test]
fn includes_are_followed_and_cycles_end() {
    let dir = tempfile::Builder::new().prefix("[a]").tempdir().unwrap();
    let main = dir.path().join("keepalived.conf");
    fs::create_dir(dir.path().join("d")).unwrap();
    fs::write(&main, "include d/*.conf\r\ninclude missing.conf\r\n").unwrap();
    fs::write(dir.path().join("d/2.conf"), instance("b", 2, "include more")).unwrap();
    fs::write(dir.path().join("d/1.conf"), instance("a", 1, "")).unwrap();
    fs::write(dir.path().join("d/more"), "\nuse_vmac").unwrap();
    let run = || crate::import(&[Source::read(&main).unwrap()], &testing::answers(PAIR));
    let imported = run().unwrap();
    assert_eq!(imported.config().groups.len(), 2);
    assert!(
        imported.unsupported[0].to_string().contains("d/more:2: `use_vmac`"),
        "{:?}",
        imported.unsupported
    );
    assert_lists(&imported.unsupported, 2, "missing.conf");
    fs::write(dir.path().join("d/more"), "\n\ninclude more").unwrap();
    let error = run().unwrap_err();
    assert_eq!((error.code, error.at.line), ("TSK-1978", 3), "{error}");
}

#[test]
fn placeholders_are_refused_with_all_their_places() {
    let text =
        "vrrp_instance a {\ninterface YOUR NIC\nvirtual_router_id ID\nvirtual_ipaddress {\n10.x.x.x/24\n}\n}";
    let error = import(text, "").unwrap_err();
    let lines: Vec<usize> = error.places.iter().map(|place| place.at.line).collect();
    assert_eq!((error.code, lines), ("TSK-1980", vec![2, 3, 5]));
}

#[test]
fn bad_input_is_refused_with_its_line() {
    let doubling: String = (0..40).map(|n| format!("$P{n}=${{P{0}}}${{P{0}}}\n", n + 1)).collect();
    for (text, code, line) in [
        ("\nvirtual_server 10.1.0.1 80 {\n}".to_owned(), "TSK-1980", 2),
        ("vrrp_instance a {\npriority {{ priority }}\n}".to_owned(), "TSK-1980", 2),
        ("vrrp_instance a {\n~SEQ(N, 1, 9) x\n}".to_owned(), "TSK-1980", 2),
        ("\nvrrp_instance a {\nstate MASTER".to_owned(), "TSK-1977", 2),
        ("vrrp_instance a {\n}\n}".to_owned(), "TSK-1977", 3),
        ("vrrp_instance a {\nnotify \"x\n}".to_owned(), "TSK-1977", 2),
        (instance("a", 1, "").repeat(2), "TSK-1977", 8),
        ("vrrp_instance a {\n".repeat(1000), "TSK-1978", 65),
        ("$A=$A\nvrrp_instance $A".to_owned(), "TSK-1978", 2),
        (doubling + "vrrp_instance $P0", "TSK-1978", 41),
    ] {
        let error = import(&text, "").unwrap_err();
        assert_eq!((error.code, error.at.line), (code, line), "{error}");
    }
}
