#![allow(clippy::unwrap_used)]

use std::fs;

use proptest::prelude::*;
use toml::{Table, Value};

use crate::{Answers, Imported, Model, Remark, Source, testing};

const PAIR: &str = r#"resource files {
    device /dev/drbd3;
    disk /dev/sdb1;
    meta-disk internal;
    on kiki { address 192.168.0.1:7789; }
    on lala {
        address ipv4 192.168.0.2:7789;
        disk "/dev/sdc1";   # another controller
    }
}
"#;

#[track_caller]
fn import(text: &str) -> Imported {
    let imported = testing::import(&[("a.res", text)], "").unwrap();
    assert!(imported.complete, "{}", imported.text);
    imported
}

/// `PAIR` with more statements, which begin on line 2.
fn pair_with(statements: &str) -> String {
    PAIR.replacen("{\n", &format!("{{\n{statements}\n"), 1)
}

fn file(imported: &Imported) -> Table {
    imported.text.parse().unwrap()
}

fn disk(imported: &Imported, number: usize) -> Value {
    file(imported)["group"][0]["resource"][number].clone()
}

#[track_caller]
fn assert_says(remarks: &[Remark], line: usize, text: &str) {
    assert!(remarks.iter().any(|one| one.at.line == line && one.text.contains(text)), "{text}: {remarks:#?}");
}

#[test]
fn a_pair_becomes_a_mirror_that_keeps_its_data_and_compares_the_replicas() {
    let imported = import(PAIR);
    let expected = r#"
        name = "files"
        type = "mirror_disk"
        data = "/dev/sdb1"
        metadata = "/var/lib/tasuki-files.metadata"
        initial_mkfs = false
        sector_size = 512
        per_server = { lala = { data = "/dev/sdc1" } }
        device = "/dev/drbd3"
        network = "lan1"
    "#;
    assert_eq!(disk(&imported, 0), Value::Table(expected.parse().unwrap()));
    let file = file(&imported);
    assert_eq!(file["group"][0]["servers"], Value::from(vec!["kiki", "lala"]));
    assert_eq!(file["server"][1]["addresses"]["lan1"], "192.168.0.2".into());
    assert_eq!(imported.unsupported, []);
    assert_says(&imported.notes, 1, "docs/migrate/from-drbd.md");
    assert_eq!(imported.questions[0].key, Answers::TIE_BREAK);
}

#[test]
fn every_option_is_reported_without_its_value() {
    let options = r#"protocol A;
        net { allow-two-primaries; cram-hmac-alg sha1; shared-secret "hunter2;{"; }
        net { after-sb-0pri discard-zero-changes; max-buffers 8000; }
        handlers { split-brain "/usr/local/bin/page hunter2"; }
        skip this { anything at all { } }"#;
    let imported = import(&pair_with(options));
    for (line, text) in [
        (2, "protocol A"),
        (3, "two primaries"),
        (4, "`net after-sb-0pri`"),
        (4, "`net max-buffers`"),
        (5, "`handlers split-brain`"),
    ] {
        assert_says(&imported.unsupported, line, text);
    }
    assert_eq!(imported.unsupported.len(), 5);
    assert_says(&imported.notes, 3, "`shared-secret`");
    assert!(!imported.text.contains("hunter2"), "{}", imported.text);
}

#[test]
fn a_resource_overrides_what_it_inherits_from_common() {
    let common =
        "common { net { protocol B; allow-two-primaries yes; } disk { c-max-rate 1G; al-extents 3389; } }\n";
    let imported = import(&format!("{common}{}", pair_with("net { protocol C; } disk { c-min-rate 512; }")));
    let texts: Vec<&str> = imported.unsupported.iter().map(|one| one.text.as_str()).collect();
    assert_eq!(texts.len(), 2, "{texts:?}");
    assert_says(&imported.unsupported, 1, "two primaries");
    assert_says(&imported.unsupported, 1, "al-extents");
    let resync = &disk(&imported, 0)["resync"];
    assert_eq!((&resync["floor"], &resync["ceiling"]), (&"512 KiB".into(), &"1024 MiB".into()));

    let slow = import(&pair_with("syncer { rate 4M; }"));
    assert_eq!(disk(&slow, 0)["resync"]["floor"], "4 MiB".into());
}

const MESH: &str = "resource db {
    volume 0 { device minor 10; disk /dev/vg/data; meta-disk /dev/vg/meta [0]; }
    volume 1 { device /dev/drbd_log minor 11; disk /dev/vg/log; meta-disk internal; }
    on ruru { node-id 0; volume 0 { disk none; } volume 1 { disk none; } }
    on kiki { node-id 1; }
    on lala { node-id 2; }
    on momo { node-id 3; volume 1 { device /dev/drbd_log minor 11; disk /dev/sdc; meta-disk internal; } }
    on nana { node-id 4; }
    connection { path {
        host kiki address ipv6 [fd00::1]:7000;
        host lala address ipv6 [fd00::2]:7000;
    } }
    connection { path {
        host kiki address ipv6 [fd00::1]:7000;
        host momo address ipv6 [fd00::3]:7000;
    } }
}";

#[test]
fn each_volume_is_a_disk_and_hosts_beyond_the_first_three_with_storage_are_reported() {
    let imported = import(MESH);
    assert_eq!(disk(&imported, 0)["device"], "/dev/drbd10".into());
    assert_eq!(disk(&imported, 1)["name"], "db-1".into());
    assert_eq!(disk(&imported, 1)["data"], "/dev/vg/log".into());
    assert_eq!(file(&imported)["server"].as_array().unwrap().len(), 3);
    assert_eq!(disk(&imported, 1)["per_server"]["momo"]["data"], "/dev/sdc".into());
    assert_says(&imported.unsupported, 4, "witness");
    assert_says(&imported.unsupported, 8, "at most three replicas");
}

#[test]
fn a_volume_is_found_by_each_name_of_its_device() {
    let source = Source::from_text("a.res", MESH);
    let mut model = Model::new(source.line(0), &Answers::default(), false);
    let resources = super::parse(&[source], &mut model).unwrap();
    for (device, volume) in [
        ("/dev/drbd10", Some(0)),
        ("/dev/drbd_log", Some(1)),
        ("/dev/drbd/by-res/db/1", Some(1)),
        ("/dev/drbd/by-disk/vg/log", Some(1)),
        ("/dev/drbd/by-res/db2/0", None),
        ("/dev/drbd1", None),
    ] {
        assert_eq!(resources[0].volume_of(device), volume, "{device}");
    }
}

#[test]
fn hosts_in_different_class_c_networks_share_a_wider_one() {
    let imported = import(&PAIR.replace("192.168.0.2", "192.168.9.2"));
    let networks = &file(&imported)["network"];
    assert_eq!(networks.as_array().unwrap().len(), 1);
    assert_eq!(networks[0]["subnet"], "192.168.0.0/20".into());
}

#[test]
fn included_files_are_read_and_a_cycle_ends() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
    write("drbd.conf", "include \"*.res\";\ninclude \"missing.conf\";\n");
    write("files.res", PAIR);
    let read = || crate::import(&[Source::read(&dir.path().join("drbd.conf")).unwrap()], &Answers::default());
    let imported = read().unwrap();
    assert_eq!(disk(&imported, 0)["name"], "files".into());
    assert_says(&imported.unsupported, 2, "missing.conf");
    write("files.res", "include \"drbd.conf\";");
    assert_eq!(read().unwrap_err().code, "TSK-1978");
}

#[test]
fn bad_input_is_refused_with_its_line() {
    let stacked = "resource top { stacked-on-top-of low { address 10.0.0.1:7788; } on far { disk /dev/a; } }";
    for (text, code, line) in [
        (PAIR.replace("/dev/sdb1;", "/dev/sdb1"), "TSK-1977", 3),
        (PAIR.replace("internal;", "internal"), "TSK-1977", 4),
        (PAIR.replace("192.168.0.2:7789", "hunter2"), "TSK-1977", 7),
        (PAIR.replace("on lala", "on kiki"), "TSK-1977", 6),
        (PAIR.trim_end().trim_end_matches('}').to_owned(), "TSK-1977", 1),
        (format!("{PAIR}}}"), "TSK-1977", 11),
        (format!("{PAIR}{PAIR}"), "TSK-1977", 11),
        (pair_with("net { shared-secret \"hunter2; }"), "TSK-1977", 2),
        (pair_with("net { shared-secret hunter2\nallow-two-primaries; }"), "TSK-1977", 2),
        (pair_with(&"volume 0 {".repeat(10_000)), "TSK-1978", 2),
        (pair_with(&"a;".repeat(60_000)), "TSK-1978", 2),
        (stacked.to_owned(), "TSK-1980", 1),
    ] {
        let error = testing::import(&[("a.res", &text)], "").unwrap_err();
        assert_eq!((error.code, error.at.line), (code, line), "{error}");
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }
}

proptest! {
    #[test]
    fn a_damaged_file_never_panics(cut in 0..MESH.len(), length in 0..40_usize, insert in "[{};\"\\\\#é a0-9]{0,4}") {
        let text = format!("{}{insert}{}", &MESH[..cut], &MESH[(cut + length).min(MESH.len())..]);
        let _refused_or_not = testing::import(&[("a.res", &text)], "");
    }
}

#[test]
fn a_connection_may_have_volumes_and_short_host_names() {
    let text = "resource r0 { device drbd_r0 minor 0; disk /dev/vg/r0; meta-disk /dev/vg/meta [ 0 ];\n\
                on kiki.east { node-id 0; } on lala.east { node-id 1; }\n\
                connection { host kiki address 10.1.0.1:7000; host LALA.east address 10.1.0.2:7000;\n\
                volume 0 { disk { c-max-rate 100M; c-plan-ahead 5; } } } }";
    let imported = import(text);
    assert_eq!(disk(&imported, 0)["resync"]["ceiling"].as_str(), Some("100 MiB"));
    assert_eq!(disk(&imported, 0)["device"].as_str(), Some("/dev/drbd_r0"));
    assert_eq!(file(&imported)["server"][0]["addresses"]["lan1"].as_str(), Some("10.1.0.1"));
    assert_says(&imported.unsupported, 4, "c-plan-ahead");
    for wrong in
        [text.replace("host kiki", "host kiki.west"), text.replace("on lala", "on kiki.west {} on lala")]
    {
        assert_eq!(testing::import(&[("a.res", &wrong)], "").unwrap_err().at.line, 3);
    }
    import(&pair_with("connection { address ipv4 192.168.0.1:7789; address ipv4 192.168.0.2:7789; }"));
}

#[test]
fn an_option_that_differs_within_a_resource_is_reported() {
    let rates = |second: &str| {
        import(&pair_with(&format!(
            "disk {{ c-max-rate 10M; }}\nconnection {{ disk {{ c-max-rate {second}; }} }}"
        )))
    };
    assert_says(&rates("20M").unsupported, 2, "c-max-rate");
    assert_eq!(rates("10M").unsupported, []);
}
