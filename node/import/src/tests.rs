//! Tests of what all sources share.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;

use proptest::prelude::*;
use toml::Table;

use crate::{Answers, Kind, Location, Model, Section, Source, source::MAX_BYTES, testing, write::Body};

const ONE_ADDRESS: &str = "vrrp_instance a {\ninterface eth0\nvirtual_ipaddress {\n10.1.0.1\n}\n}\n";

fn model() -> Model {
    Model::new(Location { file: "f".into(), line: 0 }, &Answers::default(), false)
}

#[test]
fn texts_of_other_tools_are_refused_with_the_right_command() {
    for (text, line, command) in [
        ("node 1: a\nprimitive ip IPaddr2 \\\n params ip=10.1.0.1", 2, "cibadmin --query"),
        ("  # pcs config\n  Cluster Name: c\n  Corosync Nodes:\n   a b", 3, "cibadmin --query"),
        ("NAME=web\nTYPE=cluster_resource", 2, "crsctl add resource"),
        ("[cluster]\nname = \"c\"", 1, "tasuki config check"),
        ("\n<html/>", 2, "keepalived.conf"),
        ("", 0, "keepalived.conf"),
    ] {
        let error = testing::import(&[("f", text)], "").unwrap_err();
        assert_eq!((error.code, error.at.line), ("TSK-1976", line), "{error}");
        assert!(error.remedy.contains(command), "{error}");
    }
    let error = testing::import(&[("a", ONE_ADDRESS), ("b", ONE_ADDRESS)], "").unwrap_err();
    assert_eq!((error.code, error.at.file.as_str()), ("TSK-1976", "b"));
}

#[test]
fn a_huge_file_is_refused() {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(MAX_BYTES as u64 * 1000).unwrap();
    assert_eq!(Source::read(file.path()).unwrap_err().code, "TSK-1978");
}

#[test]
fn endless_and_huge_includes_are_refused() {
    assert_eq!(Source::read("/dev/zero".as_ref()).unwrap_err().code, "TSK-1978");
    let huge = tempfile::NamedTempFile::new().unwrap();
    huge.as_file().set_len(MAX_BYTES as u64 * 1000).unwrap();
    for (path, code) in [("/dev/zero", "TSK-1975"), (huge.path().to_str().unwrap(), "TSK-1978")] {
        for text in [format!("include {path}"), format!("include \"{path}\";")] {
            assert_eq!(testing::import(&[("f", &text)], "").unwrap_err().code, code, "{text}");
        }
    }
}

#[test]
fn every_line_end_gives_the_same_result_and_a_stray_cr_is_named() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let import = |text: &str| {
        std::fs::write(&file, text).unwrap();
        crate::import(&[Source::read(file.path())?], &Answers::default()).map(|imported| imported.text)
    };
    let text = format!("# a comment\n\n{ONE_ADDRESS}");
    for end in ["\r", "\r\n", "\r\r\n"] {
        assert_eq!(import(&text.replace('\n', end)), Ok(import(&text).unwrap()), "{end:?}");
    }
    let error = import(&text.replace("eth0", "eth0 # a comment\rnopreempt")).unwrap_err();
    assert!(error.at.line == 4 && error.message.contains("CR"), "{error}");
}

#[test]
fn too_many_networks_are_refused() {
    let addresses: String = (0..300).map(|number| format!("fd00:{number}::1/64\n")).collect();
    let text = ONE_ADDRESS.replace("10.1.0.1\n", &addresses);
    assert_eq!(testing::import(&[("f", &text)], "").unwrap_err().code, "TSK-1978");
}

#[test]
fn invalid_answers_are_refused() {
    for flags in [
        "--server a=10.1.0.300",
        "--server a --server A",
        "--server 10.1.0.85",
        "--network 10.1.0.0",
        "--witness ruru",
        "--set typo=1",
    ] {
        assert_eq!(testing::import(&[("f", ONE_ADDRESS)], flags).unwrap_err().code, "TSK-1981", "{flags}");
    }
}

#[test]
fn only_two_servers_are_asked_for_a_tie_break() {
    let keys = |flags: &str| {
        let imported = testing::import(&[("f", ONE_ADDRESS)], flags).unwrap();
        assert_eq!(imported.problems, [], "{flags}");
        (imported.questions.into_iter().map(|one| one.key).collect::<Vec<_>>().join(" "), imported.complete)
    };
    let pair = "--server a=10.1.0.2 --server b=10.1.0.3";
    assert_eq!(keys(pair), ("tie_break".into(), true));
    assert_eq!(keys(&format!("{pair} --voting-file /san/vote")), (String::new(), true));
    assert_eq!(keys(&format!("{pair} --server c")), ("c.address".into(), false));
    assert_eq!(keys(&format!("{pair} --server c --set c.address=10.1.0.4")), (String::new(), true));
}

#[test]
fn heartbeats_use_the_networks_that_all_servers_share() {
    let file = |flags: &str| {
        let imported = testing::import(&[("f", ONE_ADDRESS)], flags).unwrap();
        imported.config();
        imported.text.parse::<Table>().unwrap()
    };
    let two = file("--server a=10.1.0.2,192.168.0.1 --server b=10.1.7.3,192.168.0.2 --network 10.1.0.0/16");
    assert_eq!(two["network"][0]["subnet"].as_str(), Some("10.1.0.0/16"));
    assert_eq!(two["network"][1]["use"].as_str(), Some("interconnect"));
    assert_eq!(two["heartbeat"].as_array().unwrap().len(), 2);
    let routed = file("--server a=10.1.0.2 --server b=10.1.2.3");
    assert_eq!(routed["network"][0]["subnet"].as_str(), Some("10.1.0.0/22"));
}

#[test]
fn names_are_valid_unique_and_stable() {
    let mut model = model();
    let long = "x".repeat(70);
    let raw = ["web.1", "WEB-1", "web.1", "業務", "cluster", &long, &format!("{long}y")];
    let names = raw.map(|raw| model.name(Kind::Group, raw));
    let expected =
        ["web-1", "WEB-1-2", "web-1", "group", "cluster-2", &long[..63], &format!("{}-2", &long[..61])];
    assert_eq!(names, expected);
    assert_eq!(model.new_name(Kind::Resource, "web-1"), "web-1-3");
    assert_eq!(model.server("Node_1.example.com"), "node-1");
}

#[test]
fn passwords_are_taken_out_of_every_value() {
    let mut model = model();
    let parameters =
        BTreeMap::from([("login", "admin"), ("passwd", "hunter2"), ("passwd_script", "/opt/pw")]);
    let section = Section::new("[[fence]]")
        .with("parameters", parameters)
        .with("comment", "see http://me:hunter2@h/")
        .with("start", vec!["/opt/run", "--password", "hunter2"]);
    model.sections.push(section);
    model.remove_passwords();
    let body = Body::of(&model.sections);
    let expected = "\n[[fence]]\nparameters = { login = \"admin\", passwd_script = \"/opt/pw\" }\n\
                    comment = \"see http://me:***@h/\"\n# FIXME: start = \"/opt/run --password <password>\"\n";
    assert_eq!((body.text.as_str(), model.notes.len()), (expected, 3));
}

#[test]
fn an_invalid_result_is_reported_at_its_place_in_the_source() {
    let flags = "--server a=10.1.0.1 --server b=10.1.0.2";
    let imported = testing::import(&[("f", ONE_ADDRESS)], flags).unwrap();
    assert!(!imported.complete && imported.text.contains("#   - f:4: TSK-1011: "), "{}", imported.text);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_text_stays_text(text in "([\n\r\t\u{1b}\u{7f}\u{85}\u{2028}\"'\\\\#=\\[\\] a]|\\PC){0,200}") {
        let section = Section::new("[s]")
            .origin(&Location { file: text.clone(), line: 1 })
            .with("table", BTreeMap::from([(text.as_str(), text.as_str())]))
            .with("open", format!("{text}{}", crate::model::open("value")));
        let mut imported = testing::import(&[("f", ONE_ADDRESS)], "").unwrap();
        imported.notes.push(crate::Remark { at: Location { file: text.clone(), line: 1 }, text: text.clone() });
        let written = crate::write::header(&[&text], &imported) + &Body::of(&[section]).text;
        let file: Table = written.parse().unwrap();
        prop_assert_eq!((file.len(), file["s"].as_table().unwrap().len()), (1, 1));
        prop_assert_eq!(file["s"]["table"][text.as_str()].as_str(), Some(text.as_str()));
    }
}
