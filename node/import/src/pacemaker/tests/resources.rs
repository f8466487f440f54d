//! Primitives, DRBD, fencing, and what has no equivalent.

use super::*;

const DRBD_FILE: &str = "resource data { device /dev/drbd3; disk /dev/sdb1; meta-disk internal;
    on kiki { address 192.168.0.1:7789; } on lala { address 192.168.0.2:7789; } }";

fn drbd(name: &str, more: &str) -> String {
    wrap(
        "master",
        &format!("ms-{name}"),
        &[&meta(more), &primitive(&format!("drbd-{name}"), "drbd", &format!("drbd_resource={name}"))],
    )
}

fn mount(id: &str, device: &str) -> String {
    primitive(
        id,
        "Filesystem",
        &format!("device={device} directory=/srv/{id} fstype=xfs options=noatime,nodev"),
    )
}

fn keys(imported: &Imported) -> Vec<&str> {
    imported.questions.iter().map(|question| question.key.as_str()).collect()
}

#[test]
fn an_address_is_native_unless_only_its_agent_understands_it() {
    let resources = [
        primitive(
            "a",
            "IPaddr2",
            "ip=10.1.0.90 cidr_netmask=255.255.255.0 nic=eth0 iflabel=a broadcast=10.1.0.255",
        ),
        primitive("b", "IPaddr2", "ip=10.1.0.91 cidr_netmask=32"),
        primitive("c", "IPaddr2", "ip=10.1.0.92 lvs_support=true"),
        primitive("d", "IPv6addr", "ipv6addr=fd00::5 cidr_netmask=64"),
        wrap(
            "group",
            "cloud",
            &[
                &primitive("probe", "azure-lb", "port=62000"),
                &primitive("route", "aws-vpc-move-ip", "ip=172.16.9.9"),
                &primitive("e", "IPaddr2", "ip=172.16.9.9"),
            ],
        ),
    ];
    let imported = import(&[&resources.concat()], &[], "");
    expect(&imported, "a", &["type = 'floating_ip'", "prefix = 24", "device = 'eth0:a'"]);
    expect(&imported, "b", &["type = 'floating_ip'", "!prefix"]);
    expect(&imported, "c", &["type = 'ocf:heartbeat:IPaddr2'"]);
    expect(&imported, "d", &["address = 'fd00::5'", "prefix = 64"]);
    expect(&imported, "e", &["routed = true"]);
    expect(&imported, "probe", &["type = 'health_port'", "port = 62000", "!depends_on"]);
    expect(&imported, "route", &["depends_on = []"]);
}

#[test]
fn operations_and_parameters_come_from_templates_defaults_and_rules() {
    let template = format!(
        "<template id='base' class='ocf' provider='site' type='app'>{}{}<operations><op name='start' timeout='5min'/>\
         <op name='monitor' interval='1m'/></operations></template>",
        set("instance_attributes", "mode=slow nic=eth0"),
        meta("migration-threshold=3 failure-timeout=600"),
    );
    let app = format!(
        "<primitive id='app' template='base'>{}<instance_attributes score='5'><rule><expression attribute='#uname' \
         operation='eq' value='lala'/></rule><nvpair name='nic' value='bond0'/></instance_attributes><operations>\
         <op name='monitor' interval='20' on-fail='block'>{}</op><op name='monitor' interval='1h'/></operations></primitive>",
        set("instance_attributes", "mode=fast"),
        set("instance_attributes", "OCF_CHECK_LEVEL=10"),
    );
    let imported =
        import(&[&template, &app], &[], &format!("<op_defaults>{}</op_defaults>", meta("timeout=90s")));
    expect(
        &imported,
        "app",
        &[
            "type = 'ocf:site:app'",
            "parameters = { mode = 'fast', nic = 'eth0' }",
            "per_server = { lala = { parameters = { nic = 'bond0' } } }",
            "check_interval = '20s'",
            "check_level = 10",
            "start_timeout = '300s'",
            "stop_timeout = '90s'",
            "on_start_failure.retries = 2",
            "uptime_threshold = '600s'",
        ],
    );
    expect(&imported, "imported", &["timing.guard_budget = '5s'"]);
    expect_remarks(&imported.unsupported, &["on-fail=block", "a further monitor"]);
}

#[test]
fn drbd_and_its_file_system_are_one_mirrored_disk_that_starts_first() {
    let inside =
        [primitive("ip", "IPaddr2", "ip=10.1.0.92"), mount("fs", "/dev/drbd3"), dummies("app")].concat();
    let constraint = with("web", "ms-data", "INFINITY", "with-rsc-role='Master'");
    let text = cib(&[&drbd("data", ""), &wrap("group", "web", &[&inside])], &[&constraint], "");
    let imported = import_with(&[("cib.xml", &text), ("data.res", DRBD_FILE)], FLAGS);
    assert_eq!(members(&imported), ["data ip app"]);
    let disk = [
        "data = '/dev/sdb1'",
        "mount = '/srv/fs'",
        "filesystem = 'xfs'",
        "mount_options = ['noatime', 'nodev']",
        "initial_mkfs = false",
    ];
    expect(&imported, "data", &disk);
    expect(&imported, "app", &["depends_on = ['ip']"]);
    expect_remarks(
        &imported.notes,
        &["no order between the promotion of drbd-data and ip", "fs is mounted by its mirrored disk"],
    );
    assert_eq!(keys(&imported), ["tie_break"]);

    let imported = import_with(&[("cib.xml", &text)], FLAGS);
    expect(&imported, "data", &["mount = '/srv/fs'", "!data"]);
    assert_eq!(keys(&imported), ["tie_break", "data.data"]);

    let foreign = DRBD_FILE.replace("lala", "mimi");
    let error = testing::import(&[("cib.xml", &text), ("data.res", &foreign)], "").unwrap_err();
    assert!(error.message.contains("host mimi of DRBD data is not a node"), "{error}");
}

#[test]
fn each_file_system_finds_its_own_drbd() {
    let resources =
        [drbd("one", ""), drbd("two", ""), mount("a", "/dev/drbd/by-res/two/0"), mount("b", "/dev/drbd0")];
    let imported = import(&[&resources.concat()], &[&order("ms-one", "b", "first-action='promote'")], "");
    expect(&imported, "one", &["mount = '/srv/b'"]);
    expect(&imported, "two", &["mount = '/srv/a'"]);
    assert!(!imported.text.contains("balanced"), "a mirror opens on its first server");
}

#[test]
fn two_primaries_and_a_cluster_file_system_are_never_made_a_mirror() {
    let shared = wrap(
        "clone",
        "everywhere",
        &[&primitive("fs", "Filesystem", "device=/dev/drbd3 directory=/srv fstype=gfs2")],
    );
    let text = cib(
        &[&drbd("data", "master-max=2"), &shared],
        &[&order("ms-data", "everywhere", "first-action='promote'")],
        "",
    );
    let imported = import_with(&[("cib.xml", &text), ("data.res", DRBD_FILE)], FLAGS);
    assert!(!imported.text.contains("type = \"mirror_disk\""));
    expect(&imported, "fs", &["enabled = false"]);
    expect_remarks(&imported.unsupported, &["two primaries", "cluster file system", "DRBD data is left out"]);
}

#[test]
fn fence_agents_keep_their_ports_and_levels_but_not_their_passwords() {
    let resources = [
        primitive(
            "ipmi",
            "stonith:fence_ipmilan",
            "ip=10.1.9.85 password=hunter2 pcmk_host_list=kiki action=reboot",
        ),
        primitive(
            "pdu",
            "stonith:fence_apc_snmp",
            "ip=10.1.0.5 pcmk_host_map=kiki:1;lala:2 pcmk_delay_base=kiki:5s;lala:0",
        ),
        primitive("db", "mysql", "test_passwd=hunter2"),
    ];
    let topology = "<fencing-topology><fencing-level target='kiki' index='2' devices='pdu'/>\
                    <fencing-level target='kiki' index='1' devices='ipmi'/></fencing-topology>";
    let imported = import(&[&resources.concat()], &[], topology);
    assert!(!imported.text.contains("hunter2"), "{}", imported.text);
    expect(&imported, "ipmi", &["program = 'fence_ipmilan'", "parameters = { ip = '10.1.9.85' }"]);
    expect(&imported, "pdu", &["ports = { kiki = '1', lala = '2' }", "delay = '5s'"]);
    expect(&imported, "kiki", &["fence = [['ipmi'], ['pdu']]"]);
    expect(&imported, "pdu", &["action = 'reboot'"]);
    expect(&import(&[&resources.concat()], &[], &properties("stonith-action=off")), "pdu", &["!action"]);
    expect(&imported, "lala", &["fence = 'pdu'"]);
    assert!(imported.text.contains("tie_break = \"fence\"") && imported.questions.is_empty());

    let imported = import(&[&resources.concat()], &[], &properties("stonith-enabled=false"));
    assert!(!imported.text.contains("[[fence]]"));
    expect_remarks(&imported.unsupported, &["fencing device ipmi", "fencing device pdu"]);
}

#[test]
fn a_device_that_could_confirm_the_wrong_server_is_left_out() {
    let device = |id: &str, parameters: &str| primitive(id, "stonith:fence_virsh", parameters);
    let resources =
        [device("vague", "plug=vm1"), device("own", "plug=vm2 pcmk_host_list=lala"), dummies("a")];
    let imported = import(&[&resources.concat()], &[], "");
    expect(&imported, "kiki", &["!fence"]);
    expect(&imported, "own", &["ports = { lala = 'vm2' }"]);
    expect_remarks(&imported.unsupported, &["one plug for several servers"]);
    assert_eq!(keys(&imported), ["tie_break"]);
}

#[test]
fn a_shared_disk_without_a_usable_fence_asks_for_one() {
    let disk = mount("fs", "/dev/sdc");
    let text = cib(&[&primitive("old", "stonith:external/ssh", ""), &disk], &[], "");
    let imported = import_with(&[("cib.xml", &text)], FLAGS);
    assert!(keys(&imported).contains(&"fence") && !imported.complete);
    expect_remarks(&imported.unsupported, &["cluster-glue"]);
    let imported = import_with(&[("cib.xml", &text)], &format!("{FLAGS} --set fence=/opt/off"));
    expect(&imported, "power", &["kind = 'script'", "program = '/opt/off'"]);

    for (agent, kind) in
        [("stonith:fence_scsi", "kind = 'reservation'"), ("stonith:external/sbd", "kind = 'watchdog'")]
    {
        let imported = import(&[&primitive("own", agent, "devices=/dev/sdc"), &disk], &[], "");
        expect(&imported, "own", &[kind]);
        assert_eq!(keys(&imported), ["tie_break"]);
    }
}

#[test]
fn whatever_has_no_equivalent_is_listed_with_its_line() {
    let resources = [
        primitive_with(
            "vm",
            "VirtualDomain",
            "",
            &(meta("allow-migrate=true novelty=1") + &set("utilization", "cpu=2")),
        ),
        primitive("timer", "systemd:backup.timer", ""),
        "<bundle id='box'/>\n".to_owned(),
    ];
    let constraints = ["<rsc_ticket id='site' rsc='vm' ticket='east'/>\n", &order("vm", "ghost", "")];
    let rest = properties("no-quorum-policy=ignore batch-limit=3") + "<alerts><alert id='mail'/></alerts>";
    let imported = import(&[&resources.concat()], &constraints, &rest);
    for (line, part) in [
        (1, "no-quorum-policy=ignore"),
        (1, "<alerts>"),
        (2, "live migration"),
        (2, "`novelty`"),
        (2, "utilization"),
        (3, "timer is left out"),
        (4, "bundle box"),
        (6, "no tickets"),
        (7, "there is no resource ghost"),
    ] {
        let is_it = |remark: &Remark| remark.at.line == line && remark.text.contains(part);
        assert!(imported.unsupported.iter().any(is_it), "{part}: {:#?}", imported.unsupported);
    }
    expect_remarks(&imported.notes, &["`batch-limit`"]);
}

#[test]
fn priorities_keep_their_order_and_the_lower_action_limit_counts() {
    let resource = |id: &str, pairs| primitive_with(id, &format!("systemd:{id}"), "", &meta(pairs));
    let keys = |last, limits| {
        let resources = [resource("a", "priority=10"), resource("b", ""), resource("c", last)];
        let file: toml::Table =
            import(&[&resources.concat()], &[], &properties(limits)).text.parse().unwrap();
        let number = |section: &toml::Value, key| section.get(key).and_then(toml::Value::as_integer);
        (
            [0, 1, 2].map(|index| number(&file["group"][index], "priority")),
            number(&file["cluster"], "max_concurrent_starts"),
        )
    };
    assert_eq!(keys("priority=0", "node-action-limit=0"), ([Some(10), None, None], None));
    assert_eq!(
        keys("priority=-5", "node-action-limit=2 batch-limit=30"),
        ([Some(15), Some(5), None], Some(2))
    );
}

#[test]
fn a_management_controller_fences_only_the_server_that_it_is_known_to_be_in() {
    let devices = |agent: &str, more: &str| {
        let device =
            |id: &str| primitive(id, &format!("stonith:{agent}"), &format!("ip={id}.example {more}"));
        device("one") + &device("two") + &dummies("a")
    };
    for (agent, more) in [
        ("fence_ipmilan", ""),
        ("fence_ilo5_ssh", "pcmk_host_list=kiki,lala"),
        ("fence_own", "pcmk_host_argument=none"),
        ("fence_own", ""),
        ("fence_virsh", "pcmk_host_argument=ip"),
    ] {
        let text = cib(&[&devices(agent, more)], &[], "");
        let open = import_with(&[("cib.xml", &text)], FLAGS);
        assert_eq!((keys(&open), open.complete), (vec!["one.server", "two.server"], false));
        expect(&open, "kiki", &["!fence"]);
        let answered = |two: &str| {
            testing::import(
                &[("cib.xml", &text)],
                &format!("{FLAGS} --set one.server=lala --set two.server={two}"),
            )
        };
        expect(&answered("kiki").unwrap(), "kiki", &["fence = 'two'"]);
        assert_eq!(answered("mimi").unwrap_err().code, "TSK-1981");
    }
    let topology =
        "<fencing-topology><fencing-level target='kiki' index='1' devices='one,two'/></fencing-topology>";
    let imported = import(&[&devices("fence_redfish", "")], &[], topology);
    expect(&imported, "kiki", &["fence = [['one', 'two']]"]);
    expect(&imported, "lala", &["!fence"]);
    expect_remarks(&imported.notes, &["no device fences lala"]);
    for (agent, more) in [("fence_virsh", ""), ("fence_ilo_moonshot", ""), ("fence_ipmilan", "port_as_ip=1")]
    {
        expect(&import(&[&devices(agent, more)], &[], ""), "lala", &["fence = [['one'], ['two']]"]);
    }
}

#[test]
fn an_unknown_agent_fences_the_servers_that_the_cib_or_the_operator_states() {
    let topology = "<fencing-topology><fencing-level target='kiki' index='1' devices='own'/>\
                    <fencing-level target='lala' index='1' devices='own'/></fencing-topology>";
    for (more, rest, answer) in
        [("pcmk_host_list=kiki,lala", "", ""), ("", topology, ""), ("", "", " --set own.server=all")]
    {
        let text = cib(&[&primitive("own", "stonith:fence_own", more), &dummies("a")], &[], rest);
        let imported = import_with(&[("cib.xml", &text)], &format!("{FLAGS}{answer}"));
        expect(&imported, "kiki", &["fence = 'own'"]);
        expect(&imported, "lala", &["fence = 'own'"]);
    }
}

#[test]
fn a_controller_goes_to_no_server_outside_its_host_list() {
    let rest = "<nodes><node uname='kiki'/><node uname='lala'/><node uname='mimi'/></nodes>\
                <fencing-topology><fencing-level target='mimi' index='1' devices='bmc'/></fencing-topology>";
    let device = primitive("bmc", "stonith:fence_ipmilan", "ip=bmc.example pcmk_host_list=kiki,lala");
    let text = cib(&[&device, &dummies("a")], &[], rest);
    let answered = |server: &str| {
        let flags = format!("{FLAGS} --server mimi=10.1.0.87 --set bmc.server={server}");
        testing::import(&[("cib.xml", &text)], &flags)
    };
    let imported = answered("lala").unwrap();
    expect(&imported, "lala", &["fence = 'bmc'"]);
    expect(&imported, "mimi", &["!fence"]);
    for wrong in ["mimi", "all"] {
        assert_eq!(answered(wrong).unwrap_err().code, "TSK-1981");
    }
}

#[test]
fn a_host_argument_is_converted_or_reported() {
    let imported = |agent: &str, argument: &str| {
        let more = format!("pcmk_host_map=kiki:a;lala:b pcmk_host_argument={argument}");
        import(&[&primitive("own", &format!("stonith:{agent}"), &more), &dummies("a")], &[], "")
    };
    let ports = "ports = { kiki = 'a', lala = 'b' }";
    expect(&imported("fence_ipmilan", "ip"), "own", &["parameters = { port_as_ip = '1' }", ports]);
    expect(&imported("fence_own", "plug"), "own", &["!parameters", ports]);
    expect(&imported("fence_mpath", "key devices=/dev/sdc"), "own", &["kind = 'reservation'"]);
    for left_out in [imported("fence_own", "ip"), imported("fence_ipmilan", "ipport")] {
        expect(&left_out, "kiki", &["!fence"]);
        expect_remarks(&left_out.unsupported, &["`pcmk_host_argument`"]);
    }
}

#[test]
fn a_host_map_keeps_escaped_separators_and_reports_what_names_no_server() {
    let device = primitive("vm", "stonith:fence_virsh", "pcmk_host_map=MAP")
        .replace("MAP", r"kiki:east\ 1; lala=a\;b\:c,2 mimi:3 stray");
    let imported = import(&[&device, &dummies("a")], &[], "");
    expect(&imported, "vm", &["ports = { kiki = 'east 1', lala = 'a;b:c,2' }"]);
    expect_remarks(&imported.unsupported, &["`mimi:3`", "`stray`"]);
}

#[test]
fn a_node_list_follows_renamed_servers_and_other_mentions_are_reported() {
    let nodes = "<nodes><node uname='kiki.example.com'/><node uname='Lala'/></nodes>";
    let parameters = "node_list=LIST peers=gcomm://kiki.example.com:4567 site=www.kiki.example.com";
    let database =
        primitive("pg", "pgsql", parameters).replace("LIST", "kiki.example.com Lala far.example.com");
    let imported = import(&[&database], &[], nodes);
    let expected = "parameters = { node_list = 'kiki lala far.example.com', peers = 'gcomm://kiki.example.com:4567', \
                    site = 'www.kiki.example.com' }";
    expect(&imported, "pg", &[expected]);
    expect_remarks(&imported.notes, &["`node_list` of pg", "`peers` of pg"]);
    assert!(!imported.text.contains("`site`"), "{}", imported.text);
}

#[test]
fn mount_options_after_a_password_are_kept() {
    let share = primitive("share", "Filesystem", "device=//nas/x options=password=hun,,ter2,ro,vers=3.0");
    let text = import(&[&share], &[], "").text;
    assert!(text.contains("options = \"password=<password>,ro,vers=3.0\""), "{text}");
}

#[test]
fn critical_false_is_copied_where_it_can_hold() {
    let lesser = |id, kind, parameters| primitive_with(id, kind, parameters, &meta("critical=false"));
    let members = [
        lesser("ip", "IPaddr2", "ip=10.1.0.90"),
        lesser("cache", "Dummy", ""),
        dummies("db"),
        lesser("report", "systemd:report", ""),
        primitive("lb", "azure-lb", ""),
    ];
    let imported =
        import(&[&wrap("group", "g", &[&members.concat()]), &lesser("alone", "Dummy", "")], &[], "");
    expect(&imported, "report", &["critical = false"]);
    expect(&imported, "lb", &["depends_on = ['ip', 'cache', 'db']"]);
    for name in ["ip", "cache", "alone"] {
        expect(&imported, name, &["!critical"]);
        expect_remarks(&imported.unsupported, &[&format!("{name} stays critical")]);
    }
}
