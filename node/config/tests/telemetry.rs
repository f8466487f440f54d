//! `[metrics]` and `[traces]`.
#![allow(clippy::unwrap_used)]

use tasuki_config::{Code, parse, to_toml};
use tasuki_core::{
    config::ClusterConfig,
    registry::{Level, level::of_config},
};

fn with(sections: &str) -> Result<ClusterConfig, Vec<Code>> {
    let parsed = parse(&format!("{}\n{sections}\n", include_str!("base.toml")), "telemetry.toml");
    parsed
        .map(|loaded| loaded.config)
        .map_err(|errors| errors.problems().iter().map(|one| one.code).collect())
}

#[test]
fn both_are_off_by_default_and_need_their_level() {
    let plain = with("").unwrap();
    assert!(plain.settings.telemetry.is_off() && of_config(&plain) < Level::INCIDENTS);
    for section in [
        "[metrics]",
        "[metrics]\nport = 9664\nnetwork = \"public\"",
        "[traces]\nurl = \"http://collector.example:4318/v1/traces\"",
        "[traces]\nurl = \"http://[::1]\"",
        "[traces]\nurl = \"http://[::1]:4318\"",
    ] {
        let config = with(section).unwrap();
        assert_eq!(of_config(&config), Level::INCIDENTS, "{section}");
        assert!(to_toml(&config).contains(section), "{section}");
    }
    assert_eq!(of_config(&with("[traces]\nurl = \"https://collector\"").unwrap()), Level::VERDICTS);
}

#[test]
fn a_taken_port_an_unknown_network_and_an_unusable_url_are_refused() {
    let keys = ["port = 29001", "port = 29003", "port = 0", "network = \"nowhere\""];
    let urls = ["ftp://a", "a:4318", "http://", "http://u:p@a", "http://a:0", "http://a:x", "http://a/b c"];
    let metrics = keys.map(|key| format!("[metrics]\n{key}"));
    for section in metrics.into_iter().chain(urls.map(|url| format!("[traces]\nurl = \"{url}\""))) {
        assert_eq!(with(&section).err(), Some(vec![Code::BadValue]), "{section}");
    }
}
