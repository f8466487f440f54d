//! The `script` type: an Oracle Clusterware action script. One program is called with `start`, `stop`,
//! `check`, `clean` or `abort`, and gets the resource's attributes as `_CRS_*` variables.

use super::{
    CLUSTER, Rank, ResourceType, RunsAs, TypeProperties,
    attribute::{AttributeKind, BOOLEAN, DAY_MS, DURATION, Preset, STRING, attribute},
    unchecked,
};
use crate::config::{CheckConfig, ExecConfig, TypedConfig};

pub const SCRIPT: &str = "script";

pub(super) const TYPE: ResourceType = ResourceType {
    name: SCRIPT,
    base: Some(CLUSTER),
    doc: "an action script, called with start, stop, check, clean and abort",
    facts: TypeProperties {
        rank: Rank::Program,
        runs_as: RunsAs::User,
        only_in_groups: false,
        keeps_its_words: false,
        by_table: true,
    },
    check: unchecked,
    attributes: &[
        attribute("action_script", AttributeKind::Path, "The script.").required(),
        attribute("user", STRING, "The user that runs it; by default Tasuki's own."),
        attribute("check_interval", DURATION, "The interval between health checks.")
            .default(Preset::Seconds(60))
            .range(1000, DAY_MS),
        attribute("check_timeout", DURATION, "The timeout for one health check.")
            .default(Preset::Seconds(60))
            .range(100, DAY_MS),
        attribute("start_timeout", DURATION, "The timeout for `start`, after which `abort` is called.")
            .default(Preset::Seconds(1800))
            .range(100, DAY_MS),
        attribute("stop_timeout", DURATION, "The timeout for `stop`, after which `abort` is called.")
            .default(Preset::Seconds(1800))
            .range(100, DAY_MS),
        attribute("clean_timeout", DURATION, "The timeout for `clean`, and for `abort`.")
            .default(Preset::Seconds(60))
            .range(100, DAY_MS),
        attribute(
            "only_configures",
            BOOLEAN,
            "`start` leaves nothing running (a route, a setting); otherwise a start that hands its program \
             to another service manager is refused.",
        )
        .default(Preset::Flag(false)),
        super::isolation::key("The action at lease expiry; by default `freeze`."),
    ],
};

/// The equivalent `exec` configuration.
pub(super) fn program(typed: &TypedConfig) -> ExecConfig {
    let action = |verb: &str| action(typed, verb);
    let user = Some(typed.text("user")).filter(|user| !user.is_empty());
    ExecConfig {
        stop: Some(action("stop")),
        user: user.map(str::to_owned),
        start_timeout: typed.time("start_timeout"),
        stop_timeout: typed.time("stop_timeout"),
        watch: false,
        check: Some(CheckConfig {
            command: action("check"),
            interval: typed.time("check_interval"),
            timeout: typed.time("check_timeout"),
        }),
        only_configures: typed.flag("only_configures"),
        ..ExecConfig::of(action("start"))
    }
}

/// The script's command line for an action.
#[must_use]
pub fn action(typed: &TypedConfig, verb: &str) -> Vec<String> {
    vec![typed.text("action_script").to_owned(), verb.to_owned()]
}
