//! The `lsb` type: an init script in `/etc/init.d`, written `type = "lsb:NAME"`.

use std::collections::BTreeMap;

use super::{
    CLUSTER, Rank, ResourceType, RunsAs, TypeProperties,
    attribute::{BOOLEAN, DAY_MS, DURATION, Preset, attribute},
    unchecked,
};
use crate::config::{CheckConfig, ExecConfig, TypedConfig};

/// The base type of all init scripts.
pub const LSB: &str = "lsb";

pub(super) const TYPE: ResourceType = ResourceType {
    name: LSB,
    base: Some(CLUSTER),
    doc: "an init script in /etc/init.d, written as `lsb:NAME`",
    facts: TypeProperties {
        rank: Rank::Program,
        runs_as: RunsAs::Root,
        only_in_groups: false,
        keeps_its_words: false,
        by_table: true,
    },
    check: unchecked,
    attributes: &[
        attribute("check_interval", DURATION, "The interval between health checks (the script's `status`).")
            .default(Preset::Seconds(10))
            .range(1000, DAY_MS),
        attribute("check_timeout", DURATION, "The timeout for one health check.")
            .default(Preset::Seconds(30))
            .range(100, DAY_MS),
        attribute("start_timeout", DURATION, "The timeout for `start`.")
            .default(Preset::Seconds(120))
            .range(100, DAY_MS),
        attribute("stop_timeout", DURATION, "The timeout for `stop`.")
            .default(Preset::Seconds(120))
            .range(100, DAY_MS),
        attribute("only_configures", BOOLEAN, "`start` leaves no process running, such as for a firewall.")
            .default(Preset::Flag(false)),
        super::isolation::key("The action at lease expiry; by default `freeze`."),
    ],
};

/// The path of the script that `lsb:NAME` names.
#[must_use]
pub fn init_script(type_name: &str) -> Option<String> {
    let name = type_name.strip_prefix("lsb:")?;
    let is_plain =
        name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '+' | '@'));
    (is_plain && !name.is_empty() && !name.starts_with('.')).then(|| format!("/etc/init.d/{name}"))
}

/// The equivalent `exec` configuration; `None` if the resource is not an init script.
pub(super) fn program(typed: &TypedConfig) -> Option<ExecConfig> {
    let script = init_script(typed.name.as_str())?;
    let action = |verb: &str| vec![script.clone(), verb.to_owned()];
    let environment = [
        ("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"),
        // The script would otherwise call systemctl, and the daemon would run outside the resource's cgroup.
        ("SYSTEMCTL_SKIP_REDIRECT", "1"),
    ];
    Some(ExecConfig {
        stop: Some(action("stop")),
        environment: BTreeMap::from(environment.map(|(name, value)| (name.to_owned(), value.to_owned()))),
        start_timeout: typed.time("start_timeout"),
        stop_timeout: typed.time("stop_timeout"),
        watch: false,
        check: Some(CheckConfig {
            command: action("status"),
            interval: typed.time("check_interval"),
            timeout: typed.time("check_timeout"),
        }),
        only_configures: typed.flag("only_configures"),
        ..ExecConfig::of(action("start"))
    })
}

/// Translates the exit code of `status` to that of an `exec` check.
pub(super) fn check_code(status: i32) -> i32 {
    match status {
        // Dead with a pid file, dead with a lock file, or stopped.
        1..=3 => 1,
        // Unknown.
        4 => 3,
        // Running, or failed: the same in both conventions.
        other => other,
    }
}
