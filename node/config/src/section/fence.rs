//! `[[fence]]`: a fencing (STONITH) device.
//!
//! In a `[[server]]`, `fence = "ipmi"` names the server's device. `fence = [["ipmi"], ["pdu-a", "pdu-b"]]` lists fencing
//! levels, which are tried in order; all devices of a level must confirm. In `[cluster]`, `fence = "ipmi"` is the default
//! for all servers, and the tie-break of two.

use std::{collections::BTreeMap, path::PathBuf, sync::LazyLock, time::Duration};

use tasuki_core::{
    config::{FenceConfig, FenceKind, HIDDEN, RESERVED_FENCE_PARAMETERS, is_secret},
    registry::Level,
};
use toml::{Spanned, de::DeValue};

use super::table::{self, Key, POSITIVE_TIME, TEXT, TIME, key, keyword, number, pairs, path, plain, texts};
use crate::{
    draft::{FenceDraft, Name},
    form::{Input, choices::one_of},
    problem::Code,
    reader::Section,
    write::text::keyword_for,
};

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

type Row = Key<FenceConfig>;

/// The keys, in the order in which they are written. Secrets are written too, so a caller that shows the text
/// must redact them first.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::special("name", Input::Text, "The device's name.").required("name = \"…\""),
    key!(FenceConfig.comment, TEXT, "Free text.").front(),
    Row::special("kind", one_of(&FENCE_KINDS), "One of `agent`, `script`, `reservation` and `watchdog`.")
        .required("kind = \"agent\", \"script\", \"reservation\" or \"watchdog\"")
        .with_writer(|fence| Some(keyword(&FENCE_KINDS, keyword_of(&fence.kind)))),
    Row::special("program", Input::Text, "For `agent` and `script`: a name in `PATH`, or an absolute path.")
        .default("required for these").only_for(&["agent", "script"]).front()
        .with_writer(|fence| match &fence.kind { FenceKind::Agent { program, .. } | FenceKind::Script { program } => path(program), _ => None }),
    Row::special("parameters", Input::Pairs, "For `agent`: the parameters to pass, besides the action.")
        .only_for(&["agent"]).front()
        .with_writer(|fence| match &fence.kind { FenceKind::Agent { parameters, .. } => pairs(parameters), _ => None }),
    Row::special("fabric", Input::Flag, "For `agent`: it cuts a server's I/O instead of its power, so it breaks no tie.")
        .only_for(&["agent"]).since(Level::MAINTENANCE).front()
        .with_writer(|fence| Some(plain(&matches!(fence.kind, FenceKind::Agent { fabric: true, .. })))),
    Row::special("devices", Input::Names(Vec::new()), "For `reservation`: the shared disks.")
        .default("required for `reservation`").front().only_for(&["reservation"])
        .with_writer(|fence| match &fence.kind { FenceKind::Reservation { devices } => texts(devices.iter().map(|device| device.display())), _ => None }),
    Row::special("ports", Input::Pairs, "The device's name for each server: a plug, a machine or a key.")
        .default("the server's name").front().with_writer(|fence| pairs(&fence.ports)),
    key!(FenceConfig.timeout, POSITIVE_TIME, "The timeout of one attempt.").front(),
    key!(FenceConfig.retries, number::<0, MAX_RETRIES>(), "The number of attempts after the first.").front(),
    key!(FenceConfig.delay, TIME, "With two servers, the fencing delay for the one that runs fewer resources.").front(),
]);

pub(crate) fn defaults() -> FenceConfig {
    FenceConfig {
        comment: String::new(),
        kind: FenceKind::Watchdog,
        ports: BTreeMap::new(),
        timeout: Duration::from_secs(60), // logging in to a management controller is slow
        retries: 1,
        delay: Duration::from_secs(2),
    }
}

fn keyword_of(kind: &FenceKind) -> FenceKeyword {
    match kind {
        FenceKind::Agent { .. } => FenceKeyword::Agent,
        FenceKind::Script { .. } => FenceKeyword::Script,
        FenceKind::Reservation { .. } => FenceKeyword::Reservation,
        FenceKind::Watchdog => FenceKeyword::Watchdog,
    }
}

pub(crate) fn read(section: Section<'_>) -> FenceDraft {
    let mut config = defaults();
    table::read(&section, KEYS.iter(), &mut config);
    let name = section.string("name");
    let kind = section.choice("kind", &FENCE_KINDS).map(Spanned::into_inner);
    let of = |key| only_for_kinds(&section, key, kind);
    let program = of("program").and_then(|section| {
        section.require(
            "program",
            "program = \"…\": a name in PATH, such as \"fence_ipmilan\", or an absolute path",
        );
        section.string("program")
    });
    let parameters = of("parameters").map(parameters);
    let fabric = of("fabric").and_then(|section| section.boolean("fabric"));
    let devices = of("devices").and_then(devices);
    let draft = FenceDraft {
        config,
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
        ports: ports(&section),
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
) -> Option<&'s Section<'a>> {
    let Some(kind) = kind else {
        section.get(key); // with an unknown kind, any key might be valid
        return None;
    };
    let kinds = KEYS.iter().find(|row| row.name == key)?.kinds;
    if kinds.contains(&keyword_for(&FENCE_KINDS, kind)) {
        return Some(section);
    }
    let kind_names = kinds.join(" or ");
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
        section
            .report(Code::BadFence, &name.span(), message)
            .found(format!("`{parameter}`"))
            .expected(expected)
            .remedy(remedy);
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
        section
            .report(Code::BadFence, &span, format!("{} must list disks by absolute path", section.what))
            .found(found)
            .expected("absolute paths, such as \"/dev/disk/by-id/wwn-0x5000c500a1b2c3d4\"")
            .remedy("list each shared disk by its ID: `/dev/sdb` may be a different disk after a reboot");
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
            section
                .report(Code::BadFence, &value.span(), format!("{label} is not a valid port name"))
                .found(format!("{text:?}"))
                .expected("the device's name for the server, on one line")
                .remedy("write the plug, machine or key as the device shows it");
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
