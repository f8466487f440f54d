//! Writes `[[monitor]]` sections.

use std::time::Duration;

use tasuki_core::{
    config::{MonitorConfig, MonitorKind, RecoveryTarget},
    ids::MonitorName,
};

use super::{
    sheet::TomlSection,
    text::{keyword_for, quoted, string_list},
    typed,
};
use crate::{
    assemble::CLUSTER_TARGET,
    section::{
        monitor::{ANSWERS, DEFAULT_INTERVAL, DEFAULT_TIMEOUT, MIRROR_INTERVAL, TIMINGS, default_timing},
        policies::FINAL_ACTIONS,
    },
};

pub(super) fn to_section(name: &MonitorName, monitor: &MonitorConfig) -> TomlSection {
    let mut section = TomlSection::named("[[monitor]]", name.as_str());
    let timing = default_timing(monitor.kind.type_name(), monitor.target.is_some());
    section.text("type", monitor.kind.type_name());
    section.optional_text("comment", &monitor.comment);
    if let Some(target) = &monitor.target {
        section.text("target", target.as_str());
    }
    match &monitor.kind {
        MonitorKind::Pid | MonitorKind::Mirror | MonitorKind::MirrorLink => {}
        MonitorKind::Ip { addresses } | MonitorKind::IpAny { addresses } => {
            let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
            section.pair("addresses", string_list(addresses.iter().map(String::as_str)));
            let any = matches!(monitor.kind, MonitorKind::IpAny { .. });
            section.pair_unless_default(
                &quoted(keyword_for(&ANSWERS, false)),
                "answers",
                quoted(keyword_for(&ANSWERS, any)),
            );
        }
        MonitorKind::Exec { command, user, directory } => {
            section.pair("command", string_list(command.iter().map(String::as_str)));
            if let Some(user) = user {
                section.text("user", user);
            }
            if let Some(directory) = directory {
                section.text("directory", &directory.display().to_string());
            }
        }
        MonitorKind::Look(what) => {
            let probe = tasuki_probes::probe_type(what.name.as_str());
            typed::write(&mut section, probe.map(|probe| probe.keys).unwrap_or_default(), what);
        }
    }
    let usual = if monitor.kind.is_of_mirror() { MIRROR_INTERVAL } else { DEFAULT_INTERVAL };
    section.time_unless_default(usual, "interval", monitor.interval);
    section.time_unless_default(DEFAULT_TIMEOUT, "timeout", monitor.timeout);
    section.pair_unless_default("0", "retries", monitor.retries.to_string());
    section.time_unless_default(Duration::ZERO, "start_delay", monitor.start_delay);
    section.pair_unless_default(
        &quoted(keyword_for(&TIMINGS, timing)),
        "timing",
        quoted(keyword_for(&TIMINGS, monitor.timing)),
    );
    section.pair_unless_default("0", "nice", monitor.nice.to_string());
    section.pair_unless_default(
        "[]",
        "servers",
        string_list(monitor.servers.iter().map(|server| server.as_str())),
    );
    let recovery = &monitor.recovery;
    let target = match &recovery.target {
        RecoveryTarget::Resource(resource) => resource.as_str(),
        RecoveryTarget::Group(group) => group.as_str(),
        RecoveryTarget::Cluster => CLUSTER_TARGET,
    };
    let entries = [
        ("target", quoted(target)),
        ("restarts", recovery.restarts.to_string()),
        ("failovers", recovery.failovers.to_string()),
        ("final", quoted(keyword_for(&FINAL_ACTIONS, recovery.last))),
    ];
    section.table("recovery", entries);
    section
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use tasuki_core::config::MonitorKind;

    const SAMPLE: &str = include_str!("../../tests/three_servers.toml");
    const MONITOR: &str = r#"
[[monitor]]
name = "routers"
type = "ip"
addresses = ["10.1.0.1", "10.1.0.2"]
recovery = { target = "database" }
"#;

    #[test]
    fn all_addresses_must_answer_unless_any_is_configured() {
        for (answers, any) in [("", false), ("answers = \"all\"\n", false), ("answers = \"any\"\n", true)] {
            let config = crate::parse(&format!("{SAMPLE}{MONITOR}{answers}"), "file").unwrap().config;
            let kind = &config.monitors[&"routers".into()].kind;
            assert_eq!(matches!(kind, MonitorKind::IpAny { .. }), any, "{kind:?}");
            assert_eq!(crate::parse(&crate::to_toml(&config), "again").unwrap().config, config);
        }
    }
}
