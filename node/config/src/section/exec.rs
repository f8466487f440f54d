//! A program, or a pair of scripts: the keys of `type = "exec"` and of the types based on it.
//!
//! A command is a string, which is split as a shell would, or a list of arguments. No shell runs it. Like a systemd
//! service, a program may lock 8 MiB of memory. If it needs more (`memory_lock`, huge pages), put `ulimit -l unlimited`
//! in its start script.

use std::{collections::BTreeMap, path::PathBuf, sync::LazyLock, time::Duration};

use tasuki_core::{
    config::{CheckConfig, ExecConfig, HIDDEN, ProgramLimits, lacks_passwords},
    registry::Level,
    secrets::is_hidden_variable,
    types::{self, BuiltIn, Preset, ROOT},
};
use toml::Spanned;

use super::{
    keys,
    table::{self, Codec, FLAG, Key, PATH, TEXT, TIME, key, number, plain},
};
use crate::{
    draft::ExecDraft,
    form::Input,
    problem::Code,
    reader::Section,
    shell,
    units::format_size,
    write::{
        text::{quoted, quoted_key, string_list},
        toml_section::{Item, TomlSection},
    },
};

type Row = Key<ExecConfig>;

/// The keys of a program, in the order in which they are written. A key without a description is an [`attribute`].
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| with_attributes(vec![
    key!(ExecConfig.start, COMMAND).required("start = \"PROGRAM ARGUMENT…\""),
    key!(ExecConfig.stop, COMMAND),
    key!(ExecConfig.wait, FLAG),
    key!(ExecConfig.watch, FLAG).with_writer(|exec| (!exec.wait).then(|| plain(&exec.watch))),
    key!(ExecConfig.user, USER),
    key!(ExecConfig.directory, DIRECTORY),
    key!(ExecConfig.environment, ENVIRONMENT),
    key!(ExecConfig.environment_file, PATH, "A file on each server with more variables, one `NAME=value` per line. It keeps passwords out of the configuration and the registry.").since(Level::ACCESS),
    key!(ExecConfig.start_timeout, TIMEOUT),
    key!(ExecConfig.stop_timeout, TIMEOUT),
    // By `TIMEOUT`, as the default of each of the other timeouts.
    Row::read_elsewhere("script_timeout", Input::Time, ""),
    Row::new("check", Input::Command, "", check).with_writer(|exec| Some((COMMAND.write)(&exec.check.as_ref()?.command))),
    Row::new("check_interval", Input::Time, "", check_interval).with_writer(|exec| Some((TIME.write)(&exec.check.as_ref()?.interval))),
    Row::new("check_timeout", Input::Time, "", check_timeout).with_writer(|exec| Some((TIME.write)(&exec.check.as_ref()?.timeout))),
    key!(ExecConfig.limits, LIMITS),
    key!(ExecConfig.recover, COMMAND, "A command that runs, with `CLP_EVENT` = `RECOVER`, on a server that returns after a failure while another server runs the resource.").since(Level::SET_ASIDE),
    key!(ExecConfig.read_only, FLAG, "The resource only reads. In a group with `on_quorum_loss = \"read_only\"` it keeps running without a lease."),
    key!(ExecConfig.only_configures, FLAG, "`start` leaves no process running (it sets a route, for example). Without this, a `start` that calls another service manager is rejected.").since(Level::PATIENCE),
]));

/// The keys of `limits`. They apply to `start` and to the processes that it leaves running.
#[rustfmt::skip]
pub(crate) static LIMIT_KEYS: LazyLock<Vec<Key<ProgramLimits>>> = LazyLock::new(|| vec![
    key!(ProgramLimits.open_files, number::<16, { 1 << 30 }>(), "The maximum number of open files of each process of `start`.").since(Level::SET_ASIDE),
    key!(ProgramLimits.memory, MEMORY, "The memory limit of all processes of `start` together, such as `2 GiB`.").since(Level::SET_ASIDE),
    key!(ProgramLimits.cpu_percent, number::<1, 100_000>(), "The CPU limit of all processes of `start` together; 100 is one processor.").since(Level::SET_ASIDE),
]);

pub(super) const COMMAND: Codec<Vec<String>> = Codec {
    input: Input::Command,
    read: command,
    write: |words| Item::Value(string_list(words.iter().map(String::as_str))),
};
pub(super) const USER: Codec<String> = Codec {
    input: Input::Text,
    read: |section, toml_key| non_empty(section, toml_key, "a local user name"),
    write: TEXT.write,
};
pub(super) const DIRECTORY: Codec<PathBuf> = Codec {
    input: Input::Text,
    read: |section, toml_key| non_empty(section, toml_key, "a directory").map(PathBuf::from),
    write: PATH.write,
};
const TIMEOUT: Codec<Duration> = Codec { input: Input::Time, read: timeout, write: TIME.write };
const ENVIRONMENT: Codec<BTreeMap<String, String>> = Codec {
    input: Input::Pairs,
    read: environment,
    write: |variables| {
        Item::Table(variables.iter().map(|(name, text)| (quoted_key(name), quoted(text))).collect())
    },
};
const LIMITS: Codec<ProgramLimits> = Codec {
    input: Input::Any,
    read: limits,
    write: |limits| Item::Table(table::entries(&LIMIT_KEYS, limits, None)),
};
const MEMORY: Codec<u64> =
    Codec { input: Input::Text, read: memory, write: |bytes| Item::Value(quoted(&format_size(*bytes))) };

/// The smallest memory limit, in bytes.
const MIN_MEMORY_BYTES: u64 = 1 << 20;

/// The attribute of the root type behind a key that user types can give another default. It holds the key's
/// description, default and range.
fn attribute(key: &str) -> Option<&'static BuiltIn> {
    types::find(ROOT)?.attributes.iter().find(|row| row.name == key)
}

fn with_attributes(keys: Vec<Row>) -> Vec<Row> {
    let describe = |key: Row| match attribute(key.name) {
        Some(attribute) => key.of_attribute(attribute),
        None => key,
    };
    keys.into_iter().map(describe).collect()
}

fn default_time(key: &str) -> Duration {
    match attribute(key).map(|row| row.default) {
        Some(Preset::Seconds(seconds)) => Duration::from_secs(seconds),
        _ => Duration::ZERO,
    }
}

pub(crate) fn defaults() -> ExecConfig {
    ExecConfig {
        start: Vec::new(),
        stop: None,
        wait: true,
        watch: true,
        user: None,
        directory: None,
        environment: BTreeMap::new(),
        environment_file: None,
        start_timeout: default_time("start_timeout"),
        stop_timeout: default_time("stop_timeout"),
        check: None,
        limits: ProgramLimits::default(),
        recover: None,
        read_only: false,
        only_configures: false,
    }
}

pub(crate) fn read(section: &Section<'_>) -> Option<ExecDraft> {
    let mut draft = table::read(section, KEYS.iter(), defaults());
    if draft.config.wait && draft.config.watch && draft.has("watch") && section.has_key("watch") {
        let message = format!("{} has no process to watch: its start command exits", section.what);
        section
            .report(Code::BadValue, &section.value_span("watch"), message)
            .found("`true`, with wait = true")
            .expected("`watch = true` only together with `wait = false`")
            .remedy("set wait = false if the start command keeps running; otherwise remove `watch`");
    }
    draft.config.watch &= !draft.config.wait;
    draft.has("start").then_some(draft)
}

pub(crate) fn write(section: &mut TomlSection, exec: &ExecConfig) {
    let defaults = defaults();
    for key in KEYS.iter() {
        // A user type's `script_timeout` is the default of every timeout.
        let inherited =
            section.presets.get("script_timeout").filter(|_| key.name.ends_with("_timeout")).cloned();
        key.add(section, exec, &inherited.unwrap_or_else(|| key.default_literal(Some(&defaults))));
    }
}

fn limits(section: &Section<'_>, key: &str) -> Option<ProgramLimits> {
    let table =
        section.table(key, "a table { open_files = 65536, memory = \"2 GiB\", cpu_percent = 150 }")?;
    Some(table::read_all(table, &LIMIT_KEYS, ProgramLimits::default()).config)
}

fn memory(section: &Section<'_>, key: &str) -> Option<u64> {
    let memory = section.size(key)?;
    if *memory.get_ref() >= MIN_MEMORY_BYTES {
        return Some(memory.into_inner());
    }
    section
        .report_value(Code::BadSize, key, "is too small")
        .found(format!("{} bytes", memory.get_ref()))
        .expected("1 MiB or more")
        .remedy("set it to the program's peak usage, or remove the key");
    None
}

fn check(section: &Section<'_>, key: &str, to: &mut ExecDraft) -> Option<()> {
    let (interval, timeout) = (default_time("check_interval"), default_time("check_timeout"));
    to.config.check = Some(CheckConfig { command: command(section, key)?, interval, timeout });
    Some(())
}

fn check_interval(section: &Section<'_>, key: &str, to: &mut ExecDraft) -> Option<()> {
    refuse_without_check(section, key);
    keys::time(section, key).zip(to.config.check.as_mut()).map(|(interval, check)| check.interval = interval)
}

fn check_timeout(section: &Section<'_>, key: &str, to: &mut ExecDraft) -> Option<()> {
    refuse_without_check(section, key);
    timeout(section, key).zip(to.config.check.as_mut()).map(|(timeout, check)| check.timeout = timeout)
}

fn refuse_without_check(section: &Section<'_>, key: &str) {
    if section.has_key(key) && section.get("check").is_none() {
        section
            .report(Code::BadValue, &section.key_span(key), format!("{} has no check command", section.what))
            .found(format!("`{key}` without `check`"))
            .expected("`check = \"PROGRAM ARGUMENT…\"` in the same section")
            .remedy("add `check`, or remove the key");
    }
}

/// The key's own value, or else `script_timeout`.
fn timeout(section: &Section<'_>, key: &str) -> Option<Duration> {
    keys::time(section, key).or(keys::time(section, "script_timeout"))
}

/// A command line: a string, split as a shell would, or a list of arguments.
pub(crate) fn command(section: &Section<'_>, key: &str) -> Option<Vec<String>> {
    let expected = "a command line in quotes, or a list of arguments";
    let argv = section.string_list(key, expected)?;
    let is_text = section.get(key)?.get_ref().is_str();
    let bad = |found: String, remedy: &str| {
        section
            .report_value(Code::BadValue, key, "is not a valid command line")
            .found(found)
            .expected(expected)
            .remedy(remedy);
        None
    };
    let argv: Vec<String> = match argv.first() {
        Some(text) if is_text => match shell_words::split(text.get_ref()) {
            Ok(argv) => argv,
            Err(_) => {
                return bad(
                    format!("{:?}", text.get_ref()),
                    "close the quote, or write the arguments as a list",
                );
            }
        },
        _ => argv.into_iter().map(Spanned::into_inner).collect(),
    };
    if argv.first().is_none_or(String::is_empty) {
        return bad("nothing".to_owned(), "name the program to run");
    }
    if argv.iter().any(|arg| arg.contains('\0')) {
        return bad("a NUL byte".to_owned(), "remove the NUL byte: an argument cannot contain one");
    }
    if lacks_passwords(&argv) {
        let remedy = "enter the password, or get the file with `config show` as an administrator; better, keep the \
         password in an `environment_file`";
        return bad(format!("{HIDDEN:?}, the placeholder for a redacted password"), remedy);
    }
    let text = section.get(key).and_then(|value| value.get_ref().as_str());
    let shell_syntax = text.map_or_else(|| shell::shell_syntax_in_args(&argv), shell::shell_syntax_in_line);
    if let Some(shell_syntax) = shell_syntax {
        let line = text.map_or_else(|| argv.join(" "), str::to_owned);
        warn_shell_syntax(section, key, &shell_syntax, &line);
    }
    Some(argv)
}

/// Warns of shell syntax, which the program would receive literally.
fn warn_shell_syntax(section: &Section<'_>, key: &str, shell_syntax: &str, line: &str) {
    let relative =
        line.split(' ').next().is_some_and(|program| program.contains('/') && !program.starts_with('/'));
    let paths = if relative { ", with the script's absolute path" } else { "" };
    let message = format!("{} contains `{shell_syntax}`, which only a shell interprets", section.label(key));
    section
        .report(Code::ForAShell, &section.value_span(key), message)
        .found(format!("`{shell_syntax}`, which is passed to the program literally"))
        .expected("a program and its arguments: commands run without a shell")
        .remedy(format!("run it through a shell{paths}: {key} = [\"sh\", \"-c\", {}]", quoted(line)));
}

fn non_empty(section: &Section<'_>, key: &str, expected: &str) -> Option<String> {
    let text = section.string(key)?;
    if !text.get_ref().trim().is_empty() && !text.get_ref().contains('\0') {
        return Some(text.into_inner());
    }
    section
        .report_value(Code::BadValue, key, "is empty or invalid")
        .found(format!("{:?}", text.get_ref()))
        .expected(expected)
        .remedy(format!("set it to {expected}, or remove the key"));
    None
}

fn environment(section: &Section<'_>, key: &str) -> Option<BTreeMap<String, String>> {
    let table = section.table(key, "a table { NAME = \"value\", … }")?;
    let mut environment = BTreeMap::new();
    for (name, value) in table.entries() {
        let label = table.entry_label(&name);
        let Some(value) = table.as_string(value, &label, "text in quotes") else { continue };
        let key = name.get_ref();
        let reserved = key.starts_with("CLP_") || key.starts_with("_CRS_");
        if key.is_empty() || key.contains(['=', '\0']) || value.get_ref().contains('\0') || reserved {
            let remedy = if reserved {
                "choose another name: Tasuki sets the CLP_ and _CRS_ variables itself"
            } else {
                "a variable's name cannot contain `=`, and neither name nor value can contain a NUL byte"
            };
            section
                .report(Code::BadValue, &name.span(), format!("{label} cannot be set"))
                .found(format!("{key:?}"))
                .expected("a valid variable that is not reserved")
                .remedy(remedy);
            continue;
        }
        if is_hidden_variable(key, value.get_ref()) {
            refuse_redacted(section, &name.span(), &label);
            continue;
        }
        environment.insert(name.into_inner(), value.into_inner());
    }
    Some(environment)
}

/// Keeps a file that a viewer has exported from replacing a secret with its placeholder.
pub(super) fn refuse_redacted(section: &Section<'_>, span: &crate::source::Span, label: &str) {
    let message = format!("{label} is missing: it was redacted when the file was exported");
    section
        .report(Code::BadValue, span, message)
        .found(format!("{HIDDEN:?}"))
        .expected("the secret itself")
        .remedy("enter the secret, or get the file with `config show` as an administrator");
}
