//! Tests of registry backups, including those that earlier versions wrote.

#![allow(clippy::unwrap_used)]

use std::{fs, os::unix::fs::PermissionsExt as _};

use serde_json::{Value, json};
use tasuki_core::{
    ids::Epoch,
    registry::{Author, Command, Proposal, Reply, apply},
};

use super::{automatic::backup_if_due, *};

const NOON: WallTime = WallTime(1_798_113_600_000);
const HOUR: u64 = 3_600_000;
/// The registry of version 0.1.0, in the first format. Never regenerate it: all later versions must read it.
const FIRST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/local/backups/first.registry");

fn state() -> State {
    let text = include_str!("../../../../config/tests/three_servers.toml");
    let config = tasuki_config::parse(text, "three-servers.toml").unwrap().config;
    let founder = config.servers.keys().next().unwrap().clone();
    let (lineage, text) = (Lineage::new("history-1"), Some(text.to_owned()));
    let mut state = State::default();
    let first = Proposal {
        id: None,
        author: Author::Operator("mei".into()),
        at: NOON,
        lineage: None,
        read: Vec::new(),
        reason: None,
        command: Command::Initialise { lineage, config, founder, text },
    };
    assert!(matches!(apply(&mut state, &first), Reply::Applied { .. }));
    state
}

fn backup() -> Backup {
    Backup::of(&state(), &"kiki".into(), NOON).unwrap()
}

#[test]
fn a_backup_describes_itself_and_round_trips() {
    let backup = backup();
    let written = backup.written().unwrap();
    assert_eq!(Backup::read(&written).unwrap(), backup);
    let head: Value = serde_json::from_slice(written.split(|byte| *byte == b'\n').nth(1).unwrap()).unwrap();
    assert_eq!((&head["format"], &head["revision"], &head["at"]), (&json!(1), &json!(1), &json!(NOON.0)));
    assert_eq!(backup.text().unwrap(), include_str!("../../../../config/tests/three_servers.toml"));
    assert_eq!(Backup::of(&State::default(), &"kiki".into(), NOON), None, "there is nothing yet");
}

#[test]
fn the_oldest_backup_format_opens() {
    let first = Backup::open(Path::new(FIRST)).unwrap();
    let Origin { cluster, revision, level, .. } = &first.origin;
    assert_eq!((cluster.as_str(), *revision, *level), ("released", Revision(116), Level(2)));
    let desired_state = first.state.desired_state();
    assert_eq!((desired_state.online.len(), desired_state.offline.len()), (5, 1));
    assert!(desired_state.offline.contains(&"batch".into()));
    assert_eq!((desired_state.from, desired_state.epoch), (*revision, Epoch(4)));
    // Its configuration is still valid in this version.
    let text = first.text().unwrap();
    assert_eq!(tasuki_config::parse(&text, "first").unwrap().config, first.config().unwrap());
}

#[test]
fn damaged_truncated_newer_and_foreign_files_are_distinguished() {
    let written = backup().written().unwrap();
    for at in (0..written.len()).step_by(97).chain(0..300) {
        let mut torn = written.clone();
        torn[at] ^= 1;
        assert!(Backup::read(&torn).is_err(), "byte {at}");
        assert!(Backup::read(&written[..at]).is_err(), "cut off at {at}");
    }
    let damaged = Backup::read(&written[..written.len() - 9]).unwrap_err();
    assert!(damaged.contains("checksum"), "{damaged}");
    assert!(Backup::read(b"[cluster]\nname = \"office\"\n").unwrap_err().contains("does not begin"));

    let newer = Backup { origin: Origin { level: Level(KNOWN.0 + 1), ..backup().origin }, state: state() };
    let newer = Backup::read(&newer.written().unwrap()).unwrap_err();
    assert!(newer.contains(&format!("at level {}", KNOWN.0 + 1)), "{newer}");
    let body = b"{\"format\":2}\n{}\n";
    let newer = [format!("{MAGIC} {}\n", checksum(body)).as_bytes(), body].concat();
    let newer = Backup::read(&newer).unwrap_err();
    assert!(newer.contains("format 2; this one reads formats up to 1"), "{newer}");
}

#[test]
fn it_is_for_its_owner_only_and_replaces_nothing_but_a_backup() {
    let dir = tempfile::tempdir().unwrap();
    let (path, written) = (dir.path().join("office"), backup().written().unwrap());
    for _ in 0..2 {
        write_to(&path, &written).unwrap();
        assert_eq!(Backup::open(&path).unwrap(), backup());
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
    let other = dir.path().join("cluster.toml");
    fs::write(&other, "name = 1").unwrap();
    for taken in [&other, &dir.path().to_owned()] {
        assert_eq!(write_to(taken, &written).unwrap_err().code(), "TSK-1786");
    }
    assert_eq!(fs::read(&other).unwrap(), b"name = 1");
    let nowhere = write_to(&dir.path().join("no/where"), &written).unwrap_err();
    assert!(nowhere.code() == "TSK-1787" && nowhere.to_string().contains("no/where"), "{nowhere}");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "nothing else is left");
}

#[test]
fn a_server_keeps_its_own_backups_and_never_deletes_manual_ones() {
    let dir = tempfile::tempdir().unwrap();
    let (data, state, me) = (dir.path(), state(), ServerName::from("kiki"));
    let written = backup().written().unwrap();
    for _ in 0..2 {
        keep(data, Kind::Manual, &backup(), &written).unwrap();
    }
    for hour in 0..=100 {
        let now = WallTime(NOON.0 + hour * HOUR);
        let next = backup_if_due(data, &me, &state, now, 0).unwrap();
        assert_eq!(next, WallTime(NOON.0 + (hour / 4 + 1) * 4 * HOUR));
    }
    let all = kept(data).unwrap();
    let by = |kind| all.iter().filter(move |one| one.kind == kind);
    assert_eq!(by(Kind::Manual).count(), 2);
    let hours: Vec<u64> = by(Kind::Auto).map(|one| (one.origin.at.0 - NOON.0) / HOUR).collect();
    assert_eq!(hours, [100, 96, 92, 80, 56], "the last three, and of the two days before the last");
    let name = all[0].path.file_name().unwrap().to_str().unwrap();
    assert_eq!(name, "auto_20261228_160000.registry");
}

#[test]
fn a_full_disk_makes_none_and_deletes_none() {
    let dir = tempfile::tempdir().unwrap();
    let (data, state, me) = (dir.path(), state(), ServerName::from("kiki"));
    backup_if_due(data, &me, &state, NOON, 0).unwrap();
    let before = kept(data).unwrap();
    let later = WallTime(NOON.0 + 9 * HOUR);
    let full = backup_if_due(data, &me, &state, later, 1 << 60).unwrap_err();
    assert!(full.code() == "TSK-1787" && full.to_string().contains("MiB left"), "{full}");
    assert_eq!(kept(data).unwrap(), before);
}
