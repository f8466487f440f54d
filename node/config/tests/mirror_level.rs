//! R33: a mirrored disk acknowledges a write, or at least its flush, only when both replicas have it. Keys that ask
//! for a weaker level are rejected. Other keys need a feature level.

use tasuki_config::{Code, parse};
use tasuki_core::{config::ResourceKind, registry::Level};

const LEVEL: &str = "acknowledge = \"receive\"";

#[test]
fn r33_a_level_at_which_a_good_replica_may_lack_an_acked_write_is_refused() {
    let receive = crate::golden::patched(include_str!("bad/mirror_answers_early.diff"));
    assert!(receive.contains(LEVEL));
    for level in
        [LEVEL, "acknowledge = \"async\"", "level = \"receive\"", "mode = \"async\"", "protocol = \"A\""]
    {
        let errors = parse(&receive.replace(LEVEL, level), "level.toml").unwrap_err();
        let codes: Vec<Code> = errors.problems().iter().map(|problem| problem.code).collect();
        let code = match level.split(' ').next() {
            Some("acknowledge") => Code::BadValue,
            Some("protocol") => Code::NotOfThisType,
            _ => Code::UnknownKey,
        };
        assert_eq!(codes, [code], "{errors}");
    }
    assert!(parse(&receive.replace(LEVEL, ""), "level.toml").is_ok(), "nothing else is wrong with it");
}

#[test]
fn verify_every_and_disk_timeout_are_stored_and_need_level_13_only_if_they_are_not_the_default() {
    let file = crate::golden::patched(include_str!("bad/mirror_answers_early.diff"));
    for (key, is_set) in [
        ("disk_timeout = \"30s\"", false),
        ("disk_timeout = \"0s\"", true),
        ("verify_every = \"1s\"", true),
        ("verify_every = \"366d\"", true),
    ] {
        let config = parse(&file.replace(LEVEL, key), "level.toml").unwrap().config;
        let mut kinds = config.all_resources().map(|resource| &resource.kind);
        let disk = kinds.find(|kind| kind.is_storage()).unwrap();
        assert_eq!(disk.level(), if is_set { Level::INTEGRITY } else { Level::BASE }, "{key}");
        let stored = serde_json::to_string(disk).unwrap();
        assert_eq!(stored.contains("verify_every") || stored.contains("disk_timeout"), is_set, "{stored}");
        assert_eq!(serde_json::from_str::<ResourceKind>(&stored).unwrap(), *disk);
    }
    for key in ["verify_every = \"0s\"", "verify_every = \"999ms\"", "verify_every = \"367d\""] {
        assert!(parse(&file.replace(LEVEL, key), "level.toml").is_err(), "{key}");
    }
}

#[test]
fn a_sector_size_is_stored_and_needs_level_16_only_if_it_is_not_the_default() {
    let file = crate::golden::patched(include_str!("bad/mirror_answers_early.diff"));
    let with = |size: u32| parse(&file.replace(LEVEL, &format!("sector_size = {size}")), "level.toml");
    for (size, level) in [(512, Level::RECIPES), (4096, Level::BASE)] {
        let config = with(size).unwrap().config;
        let disk =
            config.all_resources().map(|resource| &resource.kind).find(|kind| kind.is_storage()).unwrap();
        assert_eq!(disk.level(), level);
        let stored = serde_json::to_string(disk).unwrap();
        assert_eq!(stored.contains("sector_size"), size == 512, "{stored}");
        assert_eq!(serde_json::from_str::<ResourceKind>(&stored).unwrap(), *disk);
    }
    for size in [0, 256, 520, 8192] {
        assert!(with(size).is_err(), "{size}");
    }
}

#[test]
fn acknowledge_is_stored_and_needs_level_28_only_if_it_is_not_the_default() {
    let file = crate::golden::patched(include_str!("bad/mirror_answers_early.diff"));
    for (value, level) in [("flush", Level::WRITE_CACHE), ("write", Level::BASE)] {
        let config = parse(&file.replace("receive", value), "level.toml").unwrap().config;
        let disk =
            config.all_resources().map(|resource| &resource.kind).find(|kind| kind.is_storage()).unwrap();
        assert_eq!(disk.level(), level);
        let stored = serde_json::to_string(disk).unwrap();
        assert_eq!(stored.contains("acknowledge"), value == "flush", "{stored}");
        assert_eq!(serde_json::from_str::<ResourceKind>(&stored).unwrap(), *disk);
    }
}

#[test]
fn r33_only_a_file_system_that_sends_flushes_may_acknowledge_at_the_flush() {
    let file = crate::golden::patched(include_str!("bad/mirror_answers_early.diff"));
    let is_valid = |value: &str, option: &str| {
        let keys = format!(
            "acknowledge = \"{value}\"\nmount = \"/srv/db\"\nmount_options = [\"noatime\", \"{option}\"]"
        );
        parse(&file.replace(LEVEL, &keys), "level.toml").is_ok()
    };
    for option in ["nobarrier", "barrier=0", "barrier=none"] {
        assert!(!is_valid("flush", option) && is_valid("write", option), "{option}");
    }
    assert!(is_valid("flush", "barrier=1"));
}

#[test]
fn r33_only_a_read_only_export_may_acknowledge_at_the_flush() {
    let file = crate::golden::patched(include_str!("bad/mirror_answers_early.diff"));
    let is_valid = |keys: &str| {
        parse(&file.replace(LEVEL, &format!("export_port = 10809\n{keys}")), "level.toml").is_ok()
    };
    assert!(!is_valid("acknowledge = \"flush\""));
    assert!(is_valid("acknowledge = \"flush\"\nmount = \"/srv/db\"") && is_valid("acknowledge = \"write\""));
}
