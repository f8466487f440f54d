//! Writes fencing devices, including their secrets. Callers that show the result must redact them first.

use tasuki_core::{
    config::{FenceConfig, FenceKind, ServerConfig},
    ids::FenceName,
};

use super::{
    sheet::TomlSection,
    text::{list, quoted, quoted_key, string_list},
};
use crate::section::fence::{DEFAULT_DELAY, DEFAULT_RETRIES, DEFAULT_TIMEOUT};

pub(super) fn to_section(name: &FenceName, fence: &FenceConfig) -> TomlSection {
    let mut section = TomlSection::named("[[fence]]", name.as_str());
    section.optional_text("comment", &fence.comment);
    match &fence.kind {
        FenceKind::Agent { program, parameters, fabric } => {
            section.text("kind", "agent");
            section.text("program", &program.display().to_string());
            let entries = parameters.iter();
            let entries: Vec<_> = entries.map(|(key, value)| (quoted_key(key), quoted(value))).collect();
            if !entries.is_empty() {
                section.table("parameters", entries);
            }
            section.pair_unless_default("false", "fabric", fabric.to_string());
        }
        FenceKind::Script { program } => {
            section.text("kind", "script");
            section.text("program", &program.display().to_string());
        }
        FenceKind::Reservation { devices } => {
            section.text("kind", "reservation");
            let devices: Vec<String> = devices.iter().map(|device| device.display().to_string()).collect();
            section.pair("devices", string_list(devices.iter().map(String::as_str)));
        }
        FenceKind::Watchdog => section.text("kind", "watchdog"),
    }
    if !fence.ports.is_empty() {
        let ports = fence.ports.iter();
        section.table("ports", ports.map(|(server, port)| (quoted_key(server.as_str()), quoted(port))));
    }
    section.time_unless_default(DEFAULT_TIMEOUT, "timeout", fence.timeout);
    section.pair_unless_default(&DEFAULT_RETRIES.to_string(), "retries", fence.retries.to_string());
    section.time_unless_default(DEFAULT_DELAY, "delay", fence.delay);
    section
}

/// `fence` of a server.
pub(super) fn levels(section: &mut TomlSection, server: &ServerConfig) {
    match &server.fencing[..] {
        [] => {}
        [level] if level.len() == 1 => section.text("fence", level[0].as_str()),
        levels => {
            let level = |level: &Vec<FenceName>| string_list(level.iter().map(FenceName::as_str));
            section.pair("fence", list(levels.iter().map(level)));
        }
    }
}
