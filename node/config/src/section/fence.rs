//! `[[fence]]`: a fencing (STONITH) device.
//!
//! In a `[[server]]`, `fence = "ipmi"` names the server's device. `fence = [["ipmi"], ["pdu-a", "pdu-b"]]` lists fencing
//! levels, which are tried in order; all devices of a level must confirm. In `[cluster]`, `fence = "ipmi"` is the default
//! for all servers, and the tie-break of two.

use std::{collections::BTreeMap, mem::discriminant, path::PathBuf, sync::LazyLock, time::Duration};

use tasuki_core::{
    config::{FenceConfig, FenceKind, HIDDEN, RESERVED_FENCE_PARAMETERS, is_secret},
    internal::added_keys::{FenceKeys, PowerAction},
    registry::Level,
};
use toml::{Spanned, de::DeValue};

use super::table::{
    self, FLAG, Key, POSITIVE_TIME, TEXT, TIME, choice, key, number, pairs, path, plain, text, texts,
};
use crate::{
    draft::{FenceDraft, FenceParts, Name},
    form::{Input, choices::one_of},
    problem::Code,
    reader::Section,
};

const MAX_RETRIES: u32 = 10;

/// Makes a device of one kind, which the other keys then fill in.
type EmptyKind = fn() -> FenceKind;

const KINDS: [(&str, EmptyKind); 4] = [
    ("agent", || FenceKind::Agent { program: PathBuf::new(), parameters: BTreeMap::new(), fabric: false }),
    ("script", || FenceKind::Script { program: PathBuf::new() }),
    ("reservation", || FenceKind::Reservation { devices: Vec::new() }),
    ("watchdog", || FenceKind::Watchdog),
];

type Row = Key<FenceConfig, FenceParts>;

/// The keys, in the order in which they are written. Secrets are written too, so a caller that shows the text
/// must redact them first.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::name("The device's name.").required("name = \"…\""),
    key!(FenceConfig.comment, TEXT, "Free text.").front(),
    Row::stored("kind", one_of(&KINDS), "One of `agent`, `script`, `reservation` and `watchdog`.", |section, key| section.choice(key, &KINDS), |to, kind| to.config.kind = kind.get_ref()())
        .required("kind = \"agent\", \"script\", \"reservation\" or \"watchdog\"")
        .with_writer(|fence| text(keyword_of(&fence.kind))),
    Row::stored("program", Input::Text, "For `agent` and `script`: a name in `PATH`, or an absolute path.", program,
        |to, path| if let FenceKind::Agent { program, .. } | FenceKind::Script { program } = &mut to.config.kind { *program = path })
        .default("required for these").only_for(&["agent", "script"]).front()
        .with_writer(|fence| match &fence.kind { FenceKind::Agent { program, .. } | FenceKind::Script { program } => path(program), _ => None }),
    Row::stored("parameters", Input::Pairs, "For `agent`: the parameters to pass, besides the action.", parameters,
        |to, all| if let FenceKind::Agent { parameters, .. } = &mut to.config.kind { *parameters = all })
        .only_for(&["agent"]).front()
        .with_writer(|fence| match &fence.kind { FenceKind::Agent { parameters, .. } => pairs(parameters), _ => None }),
    Row::stored("fabric", Input::Flag, "For `agent`: it cuts a server's I/O instead of its power, so it breaks no tie.", FLAG.read,
        |to, is_fabric| if let FenceKind::Agent { fabric, .. } = &mut to.config.kind { *fabric = is_fabric })
        .only_for(&["agent"]).since(Level::MAINTENANCE).front()
        .with_writer(|fence| Some(plain(&matches!(fence.kind, FenceKind::Agent { fabric: true, .. })))),
    Row::stored("devices", Input::Names(Vec::new()), "For `reservation`: the shared disks.", devices, |to, devices| to.config.kind = FenceKind::Reservation { devices })
        .default("required for `reservation`").front().only_for(&["reservation"])
        .with_writer(|fence| match &fence.kind { FenceKind::Reservation { devices } => texts(devices.iter().map(|device| device.display())), _ => None }),
    Row::new("ports", Input::Pairs, "The device's name for each server: a plug, a machine or a key.", ports)
        .default("the server's name").front().with_writer(|fence| pairs(&fence.ports)),
    key!(FenceConfig.timeout, POSITIVE_TIME, "The timeout of one attempt.").front(),
    key!(FenceConfig.retries, number::<0, MAX_RETRIES>(), "The number of attempts after the first.").front(),
    key!(FenceConfig.delay, TIME, "With two servers, the fencing delay for the one that runs fewer groups.").front(),
]);

const ACTIONS: [(&str, PowerAction); 2] = [("off", PowerAction::Off), ("reboot", PowerAction::Reboot)];

#[rustfmt::skip]
pub(crate) static ADDED_KEYS: LazyLock<Vec<Key<FenceKeys>>> = LazyLock::new(|| vec![
    key!(FenceKeys.action, choice!(ACTIONS), "For a device that cuts the power: `off` leaves a fenced server off, and `reboot` powers it on again.")
        .since(Level::POLICIES).front(),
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

fn keyword_of(kind: &FenceKind) -> &'static str {
    KINDS
        .iter()
        .find(|(_, empty)| discriminant(&empty()) == discriminant(kind))
        .map_or("", |(keyword, _)| keyword)
}

pub(crate) fn read(section: Section<'_>) -> FenceDraft {
    let mut draft = table::read(&section, KEYS.iter().filter(|key| key.is_common()), defaults());
    for key in KEYS.iter().filter(|key| !key.is_common()) {
        if !draft.has("kind") {
            section.get(key.name); // with an unknown kind, any key might be valid
        } else if key.applies_to(keyword_of(&draft.config.kind)) {
            table::read_into(&section, [key], &mut draft);
        } else {
            let message = format!("{} has `{}`, which does not apply to its kind", section.what, key.name);
            let expected = format!("`{}` only with the kind {}", key.name, key.kinds.join(" or "));
            section.refuse(key.name, message, &expected, "remove the key, or correct `kind`");
        }
    }
    draft.parts.added = table::read(&section, ADDED_KEYS.iter(), FenceKeys::default()).config;
    if draft.parts.added.action == PowerAction::Reboot && draft.kind().is_some_and(|kind| !kind.proves_off())
    {
        let message = format!("{} cannot reboot a server, because it does not cut the power", section.what);
        section
            .report(Code::BadFence, &section.key_span("action"), message)
            .found("`action = \"reboot\"`")
            .expected("`reboot` only for a script, or for an agent without `fabric`")
            .remedy("remove `action`");
    }
    section.finish();
    draft
}

fn program(section: &Section<'_>, key: &str) -> Option<PathBuf> {
    section.require(key, "program = \"…\": a name in PATH, such as \"fence_ipmilan\", or an absolute path");
    Some(section.string(key)?.into_inner().into())
}

/// The agent's parameters, with numbers and booleans in the form that agents expect.
fn parameters(section: &Section<'_>, key: &str) -> Option<BTreeMap<String, String>> {
    let table = section.table(key, "a table { ip = \"…\", username = \"…\", … }")?;
    let mut parameters = BTreeMap::new();
    for (name, value) in table.entries() {
        let text = match value.get_ref() {
            DeValue::String(text) => text.to_string(),
            DeValue::Integer(number) => number.to_string(),
            DeValue::Boolean(true) => "1".to_owned(),
            DeValue::Boolean(false) => "0".to_owned(),
            _ => {
                let label = table.entry_label(&name);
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
    Some(parameters)
}

fn has_control(text: &str) -> bool {
    text.chars().any(char::is_control)
}

fn devices(section: &Section<'_>, key: &str) -> Option<Vec<PathBuf>> {
    section.require(key, "devices = [\"/dev/disk/by-id/…\"]: the disks that the servers share");
    let disks = section.string_list(key, "a path in quotes, or a list of them")?;
    let relative = disks.iter().find(|disk| !disk.get_ref().starts_with('/'));
    if disks.is_empty() || relative.is_some() {
        let span = relative.map_or_else(|| section.key_span(key), Spanned::span);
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

fn ports(section: &Section<'_>, key: &str, to: &mut FenceDraft) -> Option<()> {
    let table = section.table(key, "a table { SERVER = \"PLUG\", … }")?;
    for (server, value) in table.entries() {
        let label = table.entry_label(&server);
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
        to.config.ports.insert(server.get_ref().as_str().into(), text);
        to.parts.ports.push(server);
    }
    Some(())
}

/// `fence` of a server: a name, names in order, or levels of names.
pub(crate) fn levels(section: &Section<'_>, key: &str) -> Option<Vec<Vec<Name>>> {
    let value = section.get(key)?;
    let expected = "a name in quotes, a list of names, or a list of lists of names";
    let label = section.label(key);
    let name = |value| section.as_string(value, &label, expected);
    let Some(levels) = value.get_ref().as_array() else { return Some(vec![vec![name(value)?]]) };
    let devices = levels.iter().map(|level| match level.get_ref() {
        DeValue::Array(names) => names.iter().filter_map(name).collect(),
        _ => name(level).into_iter().collect(),
    });
    Some(devices.collect())
}
