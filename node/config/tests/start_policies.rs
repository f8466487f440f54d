//! `priority`, `max_concurrent_starts`, `failback_delay` and `failback_window`.

use std::time::Duration;

use tasuki_config::{parse, to_toml};
use tasuki_core::{
    internal::added_keys::{AddedKeys as _, ClusterKeys, GroupKeys},
    registry::{Level, level::of_config},
};

fn file(header: &str, lines: &str) -> String {
    include_str!("base.toml").replacen(&format!("{header}\n"), &format!("{header}\n{lines}\n"), 1)
}

#[test]
fn each_key_is_written_back_and_needs_its_level() {
    for (header, line) in [
        ("[cluster]", "max_concurrent_starts = 2"),
        ("[[group]]", "priority = 10"),
        ("[[group]]", "failback_delay = \"5m\""),
        ("[[group]]", "failback_window = \"22:00-04:00 -03:30\""),
    ] {
        let config = parse(&file(header, line), "file").unwrap().config;
        let written = to_toml(&config);
        assert!(written.contains(line) && !written.contains("[[type]]"), "{written}");
        assert_eq!(parse(&written, "file").unwrap().config, config);
        assert_eq!(of_config(&config), Level::POLICIES);
    }
}

#[test]
fn the_keys_are_stored_where_placement_reads_them() {
    let config = parse(&file("[cluster]", "max_concurrent_starts = 2"), "file").unwrap().config;
    assert_eq!(ClusterKeys::of(&config, ClusterKeys::NAME).max_concurrent_starts, 2);
    let config = parse(&file("[[group]]", "failback_delay = \"5m\""), "file").unwrap().config;
    assert_eq!(GroupKeys::of(&config, "web").failback_delay, Duration::from_secs(300));
}

#[test]
fn a_window_without_a_time_zone_is_refused() {
    let errors =
        parse(&file("[[group]]", "failback_window = \"02:00-04:00\""), "file").unwrap_err().to_string();
    assert!(errors.contains("is not a daily window") && errors.contains("end it with `UTC`"), "{errors}");
}
