#![allow(clippy::unwrap_used)]

use std::fs;

use toml::{Table, Value};

use crate::{Answers, Imported, Remark, Source, testing};

const FIXTURE: &str = include_str!("fixture.conf");

/// The fixture with XML in place of its markers. The line numbers stay as they are.
fn fixture_with(parts: &[(&str, &str)]) -> String {
    parts.iter().fold(FIXTURE.to_owned(), |text, (marker, xml)| {
        let marker = format!("<!--{marker}-->");
        assert!(text.contains(&marker), "{marker}");
        text.replace(&marker, &xml.replace('\n', ""))
    })
}

fn line_of(text: &str) -> usize {
    FIXTURE.lines().position(|line| line.contains(text)).unwrap() + 1
}

#[track_caller]
fn import(parts: &[(&str, &str)], flags: &str) -> (Imported, Table) {
    let imported = testing::import(&[("clp.conf", &fixture_with(parts))], flags).unwrap();
    assert!(imported.complete && !imported.text.contains("hunter2"), "{}", imported.text);
    let file = imported.text.parse().unwrap();
    (imported, file)
}

fn named<'a>(sections: &'a Value, name: &str) -> &'a Value {
    sections.as_array().unwrap().iter().find(|one| one["name"].as_str() == Some(name)).unwrap()
}

/// Asserts that a section has these keys, among others.
#[track_caller]
fn assert_has(section: &Value, keys: &str) {
    for (key, value) in keys.parse::<Table>().unwrap() {
        assert_eq!(section.get(&key), Some(&value), "{key} of {section:?}");
    }
}

#[track_caller]
fn assert_says(remarks: &[Remark], marker: &str, text: &str) {
    let line = line_of(marker);
    assert!(remarks.iter().any(|one| one.at.line == line && one.text.contains(text)), "{text}: {remarks:#?}");
}

#[test]
fn a_mirrored_pair_is_converted_with_nothing_left_over() {
    let (imported, file) = import(&[], "");
    assert_eq!(imported.unsupported, []);
    assert_eq!(imported.questions[0].key, Answers::TIE_BREAK);
    assert_has(&file["network"][0], "name = 'lan1'\nsubnet = '10.1.0.0/16'");
    assert_has(&file["server"][0], "name = 'kiki'\naddresses = { lan1 = '10.1.0.85', lan2 = '192.168.0.1' }");
    assert_has(&file["heartbeat"][0], "network = 'lan2'");
    assert_has(&file["group"][0], "name = 'orders'\nservers = ['kiki', 'lala']\nfailback = 'auto'");
    let members = &file["group"][0]["resource"];
    assert_has(named(members, "orders-ip"), "address = '10.1.0.88%bond0'\nprefix = 16");
    assert_has(
        named(members, "orders-disk"),
        "data = '/dev/sdb2'
         metadata = '/dev/sdb1'
         per_server = { lala = { data = '/dev/sdc2' } }
         device = '/dev/NMP4'
         mount = '/srv/orders'
         filesystem = 'xfs'
         mount_options = ['noatime']
         network = 'lan2'
         initial_mkfs = false
         sector_size = 512",
    );
    assert_has(
        named(members, "orders-db"),
        "start = '/etc/tasuki/scripts/orders/orders-db/start.sh'
         stop = '/usr/local/bin/orders stop'
         start_timeout = '90s'
         on_start_failure = { retries = 1, final = 'stop_and_power_off' }",
    );
    assert_says(&imported.notes, "<exec ", "start.sh of orders-db: not in this file");
    assert_has(
        &file["monitor"][0],
        "type = 'postgresql'
         target = 'orders-db'
         timing = 'while_active'
         interval = '15s'
         retries = 2
         user = 'postgres'
         password_file = '/etc/tasuki/orders-sql.password'
         recovery = { target = 'orders', restarts = 0, failovers = 2, final = 'stop_and_reboot' }",
    );
}

#[test]
fn whatever_is_not_converted_is_reported_at_its_line_without_its_value() {
    let relation = "<relation><type>rsc</type><name>name</name></relation>";
    let (imported, file) = import(
        &[
            ("ROOT", "<mail><smtp id='0'><passwd>hunter2</passwd></smtp></mail><group name='spare'/>"),
            ("EXEC", "<deact><timeout>300</timeout><action>11</action></deact>"),
            ("MEMBERS", "<resource name='ddns@name'/><failover>100</failover>"),
            ("RESOURCES", "<ddns name='name'><password>hunter2</password></ddns><fip name='stray'/>"),
            ("HEARTBEATS", "<witnesshb name='far'><host>10.9.9.9</host></witnesshb>"),
            ("MONITORS", &format!("<ddnsw name='namew'>{relation}</ddnsw>")),
        ],
        "",
    );
    let expected = [
        ("ROOT", "/root/mail/smtp@0 is not converted"),
        ("ROOT", "group spare is left out: it is empty"),
        ("EXEC", "/root/resource/exec@orders-db/deact/timeout"),
        ("MEMBERS", "/root/group@orders/failover"),
        ("RESOURCES", "the type `ddns` has no equivalent"),
        ("RESOURCES", "fip@stray"),
        ("HEARTBEATS", "--witness"),
        ("MONITORS", "its recovery target name is not converted"),
    ];
    for (marker, text) in expected {
        assert_says(&imported.unsupported, marker, text);
    }
    assert_eq!(imported.unsupported.len(), expected.len(), "{:#?}", imported.unsupported);
    assert_says(&imported.notes, "EXEC", "BMC");
    assert_has(&file["group"][0], "startup = 'manual'");
}

#[test]
fn one_explicit_dependency_spells_out_the_order_of_the_whole_group() {
    let second = "<exec name='report'><depend name='orders-db'/>
        <parameters><act><path>/bin/report</path><sync>0</sync></act></parameters></exec>";
    let (_, file) = import(&[("MEMBERS", "<resource name='exec@report'/>"), ("RESOURCES", second)], "");
    let members = &file["group"][0]["resource"];
    assert_has(named(members, "report"), "depends_on = ['orders-db']\nwait = false\nwatch = false");
    assert_has(named(members, "orders-db"), "depends_on = ['orders-disk', 'orders-ip']");
    assert_has(named(members, "orders-disk"), "depends_on = ['orders-ip']");
}

#[test]
fn a_shared_disk_gets_a_fence_and_ping_stays_the_tie_break_unless_a_witness_is_given() {
    let disk = "<disk name='archive'><parameters><device>/dev/sde2</device><fs>ext4</fs>
        <mount><point>/srv/archive</point></mount></parameters></disk>
        <fip name='webui'><parameters><ip>10.1.0.99</ip></parameters></fip>";
    let root = "<networkpartition><pingnp name='gateway'><device>10200</device><grp id='0'>
        <list id='0'><ip>10.1.0.1</ip></list><list id='1'><ip>10.1.0.2</ip></list></grp></pingnp></networkpartition>
        <group name='manage'><type>cluster</type><resource name='fip@webui'/></group>";
    let parts = [
        (
            "DEVICES",
            "<device id='300'><info>/dev/sde1</info></device><device id='10200'><info>1</info></device>",
        ),
        ("HEARTBEATS", "<diskhb name='san'><priority>2</priority><device>300</device></diskhb>"),
        ("MEMBERS", "<resource name='disk@archive'/>"),
        ("RESOURCES", disk),
        ("ROOT", root),
    ];
    let (imported, file) = import(&parts, "");
    assert_has(&file["fence"][0], "kind = 'reservation'\ndevices = ['/dev/sde2']");
    assert_says(&imported.notes, "RESOURCES", "a shared disk needs a fence");
    assert_has(&file["heartbeat"][2], "kind = 'disk'\ndevice = '/dev/sde1'");
    assert_has(&file["votes"], "tie_break = 'unsafe_ping'\naddresses = ['10.1.0.1']");
    assert_says(&imported.unsupported, "ROOT", "alternative address");
    assert_has(&file["web"], "floating_ip = '10.1.0.99'");
    assert!(!import(&parts, "--witness 10.1.0.10:29004").1.contains_key("votes"));
}

#[test]
fn a_shared_logical_volume_starts_after_its_volume_group_and_asks_for_a_fence() {
    let resources =
        "<volmgr name='vg'><parameters><type>lvm</type><devname>vg1</devname></parameters></volmgr>
        <disk name='lv'><parameters><disktype>lvm</disktype><device>/dev/vg1/lv</device><fs>xfs</fs>
        <mount><point>/srv/lv</point></mount></parameters></disk>";
    let members = "<resource name='disk@lv'/><resource name='volmgr@vg'/>";
    let (_, file) =
        import(&[("MEMBERS", members), ("RESOURCES", resources)], "--set fence.program=/sbin/off");
    assert_has(named(&file["group"][0]["resource"], "lv"), "depends_on = ['orders-ip', 'vg']");
    assert_has(&file["fence"][0], "kind = 'script'\nprogram = '/sbin/off'");
}

#[test]
fn each_type_of_monitor_gets_its_keys() {
    let login = "<username>watch</username><password>hunter2</password>";
    let oracle = format!("<database>ORCL</database>{login}");
    let cases = [
        ("ipw", "<list id='0'><ip>10.1.0.1</ip></list>", "addresses = ['10.1.0.1']\nanswers = 'any'"),
        ("genw", "<path>genw.sh</path>", "command = '/etc/tasuki/scripts/monitor.s/genw/genw.sh'"),
        ("diskw", "<object>/dev/sda</object>", "type = 'disk'\ndevice = '/dev/sda'"),
        ("miiw", "<object>bond0</object>", "type = 'nic'\ndevice = 'bond0'"),
        ("psw", "<processname>sshd</processname><processnum>2</processnum>", "program = 'sshd'\nleast = 2"),
        (
            "httpw",
            "<https>1</https><port>8443</port><requesturi>/up</requesturi>",
            "url = 'https://localhost:8443/up'",
        ),
        ("mysqlw", login, "type = 'mysql'\naddress = '127.0.0.1'\nuser = 'watch'"),
        ("oraclew", oracle.as_str(), "type = 'oracle'\ndatabase = 'ORCL'\nuser = 'watch'"),
        ("sambaw", login, "type = 'samba'"),
        ("smtpw", "<ipaddress>10.1.0.88</ipaddress><port>587</port>", "address = '10.1.0.88'\nport = 587"),
        ("pop3w", "", "type = 'pop3'"),
        ("imap4w", "", "type = 'imap4'"),
        ("ftpw", login, "type = 'ftp'"),
        ("nfsw", "", "type = 'nfs'"),
    ];
    let relation = "<relation><type>cls</type><name>LocalServer</name></relation>";
    let monitors = cases
        .map(|(tag, xml, _)| format!("<{tag} name='{tag}'>{relation}<parameters>{xml}</parameters></{tag}>"));
    let (_, file) = import(&[("MONITORS", &monitors.concat())], "");
    for (tag, _, keys) in cases {
        assert_has(named(&file["monitor"], tag), keys);
        assert_has(
            named(&file["monitor"], tag),
            "recovery = { target = 'cluster', restarts = 0, failovers = 0 }",
        );
    }
}

#[test]
fn japanese_comments_are_read_in_both_encodings() {
    // In Shift_JIS, the second byte of 表 is a backslash.
    let comment = "受注管理の表示";
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("clp.conf");
    for (label, encoding) in [("EUC-JP", encoding_rs::EUC_JP), ("SJIS", encoding_rs::SHIFT_JIS)] {
        let text = FIXTURE.replace("EUC-JP", label).replace("COMMENT", comment).replace('\n', "\r\n");
        fs::write(&path, encoding.encode(&text).0).unwrap();
        let imported = crate::import(&[Source::read(&path).unwrap()], &Answers::default()).unwrap();
        assert_eq!(imported.text.parse::<Table>().unwrap()["cluster"]["comment"], comment.into(), "{label}");
    }
}

#[test]
fn bad_input_is_refused_with_its_line() {
    let many = "<a/>".repeat(60_000);
    for (from, to, code) in [
        (">linux<", ">windows<", "TSK-1980"),
        (">15<", ">__INTERVAL__<", "TSK-1980"),
        (">15<", ">soon<", "TSK-1977"),
        ("10.1.0.88/16", "10.1.0.88/99", "TSK-1977"),
        ("fip@orders-ip", "fip@missing", "TSK-1977"),
        ("<!--MEMBERS-->", "<resource name='md@orders-disk'/>", "TSK-1977"),
        ("<!--MEMBERS-->", "<policy name='momo'><order>0</order></policy>", "TSK-1977"),
        ("<!--RESOURCES-->", "<fip name='orders-ip'/>", "TSK-1977"),
        ("<!--ROOT-->", many.as_str(), "TSK-1978"),
    ] {
        let error = testing::import(&[("clp.conf", &FIXTURE.replace(from, to))], "").unwrap_err();
        assert_eq!((error.code, error.at.line), (code, line_of(from)), "{error}");
    }
}
