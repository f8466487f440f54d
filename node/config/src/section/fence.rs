//! `[[fence]]`: a fencing (STONITH) device.
//!
//! | key | meaning | default |
//! |---|---|---|
//! | `name` | The device's name | required |
//! | `comment` | Free text | empty |
//! | `kind` | One of `agent`, `script`, `reservation` and `watchdog` | required |
//! | `program` | For `agent` and `script`: a name in `PATH`, or an absolute path | required for these |
//! | `parameters` | For `agent`: the parameters to pass, besides the action | none |
//! | `fabric` | For `agent`: it cuts a server's I/O instead of its power, so it breaks no tie | `false` |
//! | `devices` | For `reservation`: the shared disks | required for `reservation` |
//! | `ports` | The device's name for each server: a plug, a machine or a key | the server's name |
//! | `timeout` | The timeout of one attempt | `60s` |
//! | `retries` | The number of attempts after the first | 1 |
//! | `delay` | With two servers, the fencing delay for the one that runs fewer resources | `2s` |
//!
//! In a `[[server]]`, `fence = "ipmi"` names the server's device. `fence = [["ipmi"], ["pdu-a", "pdu-b"]]` lists fencing
//! levels, which are tried in order; all devices of a level must confirm. In `[cluster]`, `fence = "ipmi"` is the default
//! for all servers, and the tie-break of two.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use tasuki_core::config::{FenceKind, HIDDEN, RESERVED_FENCE_PARAMETERS, is_secret};
use toml::{Spanned, de::DeValue};

use crate::{
    draft::{FenceDraft, Name},
    problem::Code,
    reader::Section,
    write::text::keyword_for,
};

/// The timeout of one attempt. Logging in to a management controller is slow.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// Tries after the first.
pub(crate) const DEFAULT_RETRIES: u32 = 1;
/// The delay for the one of two servers that runs fewer resources.
pub(crate) const DEFAULT_DELAY: Duration = Duration::from_secs(2);
const MAX_RETRIES: u32 = 10;

/// The values of `kind`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FenceKeyword {
    Agent,
    Script,
    Reservation,
    Watchdog,
}

pub(crate) const FENCE_KINDS: [(&str, FenceKeyword); 4] = [
    ("agent", FenceKeyword::Agent),
    ("script", FenceKeyword::Script),
    ("reservation", FenceKeyword::Reservation),
    ("watchdog", FenceKeyword::Watchdog),
];

pub(crate) fn read(section: Section<'_>) -> FenceDraft {
    let name = section.string("name");
    section.require("name", "name = \"…\"");
    section.require("kind", "kind = \"agent\", \"script\", \"reservation\" or \"watchdog\"");
    let kind = section.choice("kind", &FENCE_KINDS).map(Spanned::into_inner);
    let of = |key, kinds: &[FenceKeyword]| only_for_kinds(&section, key, kind, kinds);
    let program = of("program", &[FenceKeyword::Agent, FenceKeyword::Script]).and_then(|section| {
        section.require(
            "program",
            "program = \"…\": a name in PATH, such as \"fence_ipmilan\", or an absolute path",
        );
        section.string("program")
    });
    let parameters = of("parameters", &[FenceKeyword::Agent]).map(parameters);
    let fabric = of("fabric", &[FenceKeyword::Agent]).and_then(|section| section.boolean("fabric"));
    let devices = of("devices", &[FenceKeyword::Reservation]).and_then(devices);
    let draft = FenceDraft {
        kind: kind.and_then(|kind| match kind {
            FenceKeyword::Agent => Some(FenceKind::Agent {
                program: PathBuf::from(program.as_ref()?.get_ref()),
                parameters: parameters?,
                fabric: fabric.is_some_and(Spanned::into_inner),
            }),
            FenceKeyword::Script => {
                Some(FenceKind::Script { program: PathBuf::from(program.as_ref()?.get_ref()) })
            }
            FenceKeyword::Reservation => Some(FenceKind::Reservation { devices: devices? }),
            FenceKeyword::Watchdog => Some(FenceKind::Watchdog),
        }),
        program: program.map(|program| program.span()),
        comment: section.comment(),
        ports: ports(&section),
        timeout: section.positive_duration("timeout").map_or(DEFAULT_TIMEOUT, Spanned::into_inner),
        retries: section.integer("retries", 0..=MAX_RETRIES).map_or(DEFAULT_RETRIES, Spanned::into_inner),
        delay: section.duration("delay").map_or(DEFAULT_DELAY, Spanned::into_inner),
        name,
    };
    section.finish();
    draft
}

/// The section, if its kind has this key; otherwise reports the key if it is set.
fn only_for_kinds<'a, 's>(
    section: &'s Section<'a>,
    key: &str,
    kind: Option<FenceKeyword>,
    kinds: &[FenceKeyword],
) -> Option<&'s Section<'a>> {
    let Some(kind) = kind else {
        section.get(key); // with an unknown kind, any key might be valid
        return None;
    };
    if kinds.contains(&kind) {
        return Some(section);
    }
    let kind_names =
        kinds.iter().map(|kind| keyword_for(&FENCE_KINDS, *kind)).collect::<Vec<_>>().join(" or ");
    let message = format!("{} has `{key}`, which does not apply to its kind", section.what);
    let expected = format!("`{key}` only with the kind {kind_names}");
    section.refuse(key, message, &expected, "remove the key, or correct `kind`");
    None
}

/// The agent's parameters, with numbers and booleans in the form that agents expect.
fn parameters(section: &Section<'_>) -> BTreeMap<String, String> {
    let Some(table) = section.table("parameters", "a table { ip = \"…\", username = \"…\", … }") else {
        return BTreeMap::new();
    };
    let mut parameters = BTreeMap::new();
    for (name, value) in table.entries() {
        let text = match value.get_ref() {
            DeValue::String(text) => text.to_string(),
            DeValue::Integer(number) => number.to_string(),
            DeValue::Boolean(true) => "1".to_owned(),
            DeValue::Boolean(false) => "0".to_owned(),
            _ => {
                let label = format!("`{}` in {}", name.get_ref(), table.what);
                let _: Option<()> = table.wrong_type(value, &label, "text in quotes, or a number");
                continue;
            }
        };
        let parameter = name.get_ref();
        let (message, expected, remedy) = if RESERVED_FENCE_PARAMETERS.contains(&parameter.as_str()) {
            (
                format!("`{parameter}` is a parameter that Tasuki itself passes to {}", section.what),
                "the device's address, user and password, and other parameters of its agent",
                "remove it; set a server's plug in `ports`",
            )
        } else if is_secret(parameter) && text == HIDDEN {
            (
                format!(
                    "a secret of {} is missing: it was redacted when the file was exported",
                    section.what
                ),
                "the password itself",
                "enter the password, or get the file with `config show` as an administrator",
            )
        } else if parameter.is_empty()
            || parameter.contains(['=', '#'])
            || has_control(parameter)
            || has_control(&text)
        {
            (
                format!("a parameter of {} would be misread by the agent", section.what),
                "parameters that each fit on one `name=value` line",
                "remove the line break, `=` or `#`",
            )
        } else {
            parameters.insert(parameter.clone(), text);
            continue;
        };
        let problem = section.reading.problem(Code::BadFence, &name.span(), message);
        section.reading.add(problem.found(format!("`{parameter}`")).expected(expected).remedy(remedy));
    }
    parameters
}

fn has_control(text: &str) -> bool {
    text.chars().any(char::is_control)
}

fn devices(section: &Section<'_>) -> Option<Vec<PathBuf>> {
    section.require("devices", "devices = [\"/dev/disk/by-id/…\"]: the disks that the servers share");
    let disks = section.string_list("devices", "a path in quotes, or a list of them")?;
    let relative = disks.iter().find(|disk| !disk.get_ref().starts_with('/'));
    if disks.is_empty() || relative.is_some() {
        let span = relative.map_or_else(|| section.key_span("devices"), Spanned::span);
        let found = relative.map_or("an empty list".to_owned(), |disk| format!("`{}`", disk.get_ref()));
        let problem = section
            .reading
            .problem(Code::BadFence, &span, format!("{} must list disks by absolute path", section.what))
            .found(found)
            .expected("absolute paths, such as \"/dev/disk/by-id/wwn-0x5000c500a1b2c3d4\"")
            .remedy("list each shared disk by its ID: `/dev/sdb` may be a different disk after a reboot");
        section.reading.add(problem);
        return None;
    }
    Some(disks.into_iter().map(|disk| PathBuf::from(disk.into_inner())).collect())
}

fn ports(section: &Section<'_>) -> Vec<(Name, String)> {
    let Some(table) = section.table("ports", "a table { SERVER = \"PLUG\", … }") else { return Vec::new() };
    let mut ports = Vec::new();
    for (server, value) in table.entries() {
        let label = format!("`{}` in {}", server.get_ref(), table.what);
        let text = match value.get_ref() {
            DeValue::Integer(number) => Some(number.to_string()),
            _ => table.as_string(value, &label, "text in quotes").map(Spanned::into_inner),
        };
        let Some(text) = text else { continue };
        if text.is_empty() || has_control(&text) {
            let problem = section
                .reading
                .problem(Code::BadFence, &value.span(), format!("{label} is not a valid port name"))
                .found(format!("{text:?}"))
                .expected("the device's name for the server, on one line")
                .remedy("write the plug, machine or key as the device shows it");
            section.reading.add(problem);
            continue;
        }
        ports.push((server, text));
    }
    ports
}

/// `fence` of a server: a name, names in order, or levels of names.
pub(crate) fn levels(section: &Section<'_>) -> Vec<Vec<Name>> {
    let Some(value) = section.get("fence") else { return Vec::new() };
    let expected = "a name in quotes, a list of names, or a list of lists of names";
    let label = section.label("fence");
    let name = |value| section.as_string(value, &label, expected);
    match value.get_ref() {
        DeValue::Array(levels) => levels
            .iter()
            .map(|level| match level.get_ref() {
                DeValue::Array(names) => names.iter().filter_map(name).collect(),
                _ => name(level).into_iter().collect(),
            })
            .collect(),
        _ => name(value).map(|name| vec![vec![name]]).unwrap_or_default(),
    }
}
