//! The keys that control isolation and failover delays.

use std::time::Duration;

use tasuki_config::{parse, to_toml};
use tasuki_core::config::{AtLeaseEnd, ClusterConfig, GroupConfig, QuorumLoss};

use crate::golden::patched;

/// Parses a variant of the base file, and checks that the result round-trips.
fn read(diff: &str) -> ClusterConfig {
    let config = parse(&patched(diff), "isolation.toml").unwrap_or_else(|errors| panic!("{errors}")).config;
    assert_eq!(parse(&to_toml(&config), "written.toml").unwrap().config, config);
    config
}

fn with_group_key(line: &str) -> ClusterConfig {
    read(&format!(" servers = [\"kiki\", \"lala\"]\n+{line}"))
}

fn group(config: &ClusterConfig) -> &GroupConfig {
    config.groups.values().next().unwrap()
}

#[test]
fn isolate_is_the_default_and_stop_is_written() {
    let default = with_group_key("");
    assert_eq!((group(&default).on_quorum_loss, group(&default).failover_delay), (QuorumLoss::Isolate, None));
    assert!(!to_toml(&default).contains("on_quorum_loss"));
    assert_eq!(with_group_key("on_quorum_loss = \"isolate\""), default);
    assert!(to_toml(&with_group_key("on_quorum_loss = \"stop\"")).contains("on_quorum_loss = \"stop\""));
}

#[test]
fn failover_delay_includes_its_bounds() {
    for (text, seconds) in [("0s", 0), ("10m", 600)] {
        let config = with_group_key(&format!("failover_delay = \"{text}\""));
        assert_eq!(group(&config).failover_delay, Some(Duration::from_secs(seconds)));
    }
}

#[test]
fn least_detect_may_exceed_the_highest_step() {
    for seconds in [10, 25, 60] {
        let config = read(&format!("-detect = \"1s\"\n+least_detect = \"{seconds}s\""));
        assert_eq!(config.settings.least_detect, Some(Duration::from_secs(seconds)));
    }
}

#[test]
fn isolation_stays_absent_unless_it_is_set() {
    let script = "+[[resource]]\n+name = \"job\"\n+type = \"script\"\n+action_script = \"/opt/job\"";
    for (line, action) in [("", AtLeaseEnd::Freeze), ("isolation = \"stop\"", AtLeaseEnd::Stop)] {
        let config = read(&format!("{script}\n+{line}"));
        assert_eq!(config.resources.values().next().unwrap().resource.kind.isolation(), action);
        assert_eq!(to_toml(&config).contains("isolation"), !line.is_empty());
    }
}
