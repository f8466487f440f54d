//! Parses, validates and writes the cluster configuration file: TOML to [`ClusterConfig`] and back.
//!
//! One run reports all errors of a file. Each [`Problem`] has a stable code, a location, what was found, what
//! was expected, and a remedy. An invalid configuration is never used in part.
//!
//! | module | purpose |
//! |---|---|
//! | `syntax` | explains TOML syntax errors |
//! | `section` | reads the keys of each section |
//! | `check` | checks across sections: names, references, addresses, dependencies |
//! | `assemble` | converts the validated draft into a [`ClusterConfig`] |
//! | `warn` | warns of valid but risky settings |
//! | `single_server` | completes a single-server configuration |
//! | `scripts` | checks that programs exist and are executable |
//! | `interpreter` | checks the `#!` line of scripts |
//! | `shell` | detects shell syntax in commands |
//! | `handover` | detects commands that go through another service manager |
//! | `edit` | adds, changes or deletes one definition |
//! | `write` | writes a configuration as TOML |
//! | `form` | presents a file as forms |
//! | `layout` | locates sections in the text |
//! | `edit::rewrite` | edits the operator's text in place |
//! | `mirror_monitors` | adds the automatic monitors of mirrored disks |
//! | `internal::recipes` | the sections that protect a common service |
//! | `origin` | the comment that records a file's base revision |
#![forbid(unsafe_code)]

mod assemble;
mod check;
mod draft;
mod edit;
pub mod form;
mod handover;
#[doc(hidden)] // which also keeps it out of `.ci/rust-api`
pub mod internal;
mod interpreter;
mod layout;
mod mirror_monitors;
mod net;
mod origin;
mod problem;
mod reader;
mod scripts;
mod section;
mod shell;
mod single_server;
mod source;
mod spell;
mod syntax;
mod units;
mod warn;
mod write;

use std::{fs::File, io::Read as _, path::Path};

use tasuki_core::config::ClusterConfig;
use toml::de::DeTable;

pub use check::{MOST_SERVERS, typed::stored_fault_warnings};
pub use edit::{
    Kind, NewServer, edit_add, edit_define, edit_delete, edit_member_add, edit_modify, edit_server_add,
    edit_server_remove, is_defined_as,
    rewrite::{MOST_KEPT, rewrite},
};
pub use handover::{Handover, hands_over};
pub use origin::Origin;
pub use problem::{Code, ConfigErrors, MOST_SHOWN, Problem};
pub use scripts::check_scripts;
pub use spell::nearest;
pub use units::duration_of;
pub use warn::{freezer_warning, host_warnings, limits_warning, monitor_file_warnings};
pub use write::{resource_keys, to_toml};

use crate::{
    assemble::ScriptSpans,
    source::{Reading, Source},
};

/// A validated configuration.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The configuration.
    pub config: ClusterConfig,
    /// Settings that are valid but risky.
    pub warnings: Vec<Problem>,
    source: Source,
    spans: ScriptSpans,
}

impl Loaded {
    /// The text to send to the cluster: the operator's own, with absolute paths. If that cannot be edited in
    /// place or is too long to store, an equivalent generated text.
    #[must_use]
    pub fn to_push(&self) -> String {
        let text = self.source.text();
        let own = || rewrite(text, &parse_change(text, "", Some(&self.config)).ok()?.config, &self.config);
        own().unwrap_or_else(|| {
            let written = to_toml(&self.config);
            match Origin::of(text) {
                Some(origin) => origin.mark(&written),
                None => written,
            }
        })
    }
}

/// In bytes; far more than a configuration of 32 servers needs.
const MAX_FILE_BYTES: u64 = 4 * 1024 * 1024;

/// Reads a configuration file. Relative paths of scripts and directories are resolved against the file's
/// directory, so that they mean the same on every server. [`Loaded::check_scripts`] checks that the scripts
/// exist.
///
/// # Errors
/// Every problem in the file.
pub fn load(path: impl AsRef<Path>) -> Result<Loaded, ConfigErrors> {
    load_change(path.as_ref(), None, None)
}

/// As [`load`], for a single server: adds the sections that only a cluster needs, if they are absent.
///
/// # Errors
/// Every problem in the file.
pub fn load_alone(path: impl AsRef<Path>, server: &str) -> Result<Loaded, ConfigErrors> {
    load_change(path.as_ref(), Some(server), None)
}

/// As [`load`], or [`load_alone`] for the server `alone`, and judged like [`parse_change`].
///
/// # Errors
/// Every problem in the file that is not a stored fault.
pub fn load_change(
    path: &Path,
    alone: Option<&str>,
    stored: Option<&ClusterConfig>,
) -> Result<Loaded, ConfigErrors> {
    let name = path.display().to_string();
    let refuse = |found: String, remedy: &str| {
        let message = "the configuration file cannot be read";
        Err(ConfigErrors::one(
            Problem::without_location(Code::Unreadable, &name, message).found(found).remedy(remedy),
        ))
    };
    if path.is_dir() {
        return refuse("a directory".to_owned(), "give the path of the configuration file itself");
    }
    // A device or a pipe reports no size, so the limit applies to the read.
    let mut bytes = Vec::new();
    if let Err(error) =
        File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes))
    {
        return refuse(error.to_string(), "check the path and the file's permissions");
    }
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return refuse(
            format!("more than {MAX_FILE_BYTES} bytes"),
            "give the path of the cluster's configuration file (TOML, at most 4 MiB)",
        );
    }
    let text = match String::from_utf8(bytes) {
        Ok(text) => text,
        Err(error) => {
            let at = error.utf8_error().valid_up_to();
            return refuse(format!("invalid UTF-8 at byte {at}"), "save the file as UTF-8");
        }
    };
    let completed = alone.map(|server| single_server::complete(&text, server));
    let mut loaded = parse_change(&completed.unwrap_or(text), &name, stored)?;
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    if let Ok(dir) = dir.canonicalize() {
        scripts::make_absolute(&mut loaded.config, &dir);
    }
    Ok(loaded)
}

/// Reads the text of a configuration. `file_name` is only shown in errors; relative paths stay
/// relative.
///
/// # Errors
/// Everything that is wrong with the text.
pub fn parse(text: &str, file_name: &str) -> Result<Loaded, ConfigErrors> {
    parse_change(text, file_name, None)
}

/// As [`parse`], for a text that replaces `stored`. An earlier version may have accepted a resource that this one
/// refuses. Its fault is only a warning, unless the text changes that resource or spreads the fault. The automatic
/// monitors of mirrored disks keep the names that they have in `stored`.
///
/// # Errors
/// Everything else that is wrong with the text.
pub fn parse_change(
    text: &str,
    file_name: &str,
    stored: Option<&ClusterConfig>,
) -> Result<Loaded, ConfigErrors> {
    read(text, Source::new(file_name, text), stored)
}

/// As [`parse`], for a text generated from the configuration `before`. Problems have no line numbers.
fn parse_unnumbered(text: &str, name: &str, before: &ClusterConfig) -> Result<Loaded, ConfigErrors> {
    read(text, Source::without_locations(name, text), Some(before))
}

fn read(text: &str, source: Source, stored: Option<&ClusterConfig>) -> Result<Loaded, ConfigErrors> {
    let file_name = source.file().to_owned();
    let running = stored.into_iter().flat_map(scripts::exec_resources).map(|(_, exec)| exec.start.clone());
    let reading = Reading::new(source, running.collect());
    let (root, syntax_errors) = DeTable::parse_recoverable(text);
    // After a serious syntax error, further checks would only report its consequences.
    let whole = syntax::report(&reading, &syntax_errors);
    let draft = whole.then(|| section::read(&reading, &root, stored));
    let draft = draft.filter(|draft| check::size::check(&reading, draft, stored));
    let mut warnings = Vec::new();
    if let Some(draft) = &draft {
        check::check(&reading, draft);
        warnings = warn::warnings(&reading, draft);
    }
    let config_spans = draft.as_ref().map(check::assembled::ConfigSpans::of);
    let assembled = draft.and_then(|draft| assemble::assemble(draft, stored));
    if let (Some(config_spans), Some((config, _))) = (config_spans, &assembled) {
        warnings.extend(check::assembled::check(&reading, &config_spans, config, stored));
    }
    let (source, problems) = reading.into_problems();
    let (noted, mut problems): (Vec<_>, Vec<_>) = problems.into_iter().partition(Problem::is_warning);
    warnings.extend(noted);
    warnings.iter_mut().chain(&mut problems).for_each(Problem::shorten);
    warnings.sort_by_key(|problem| (problem.line, problem.column));
    problems.sort_by_key(|problem| (problem.line, problem.column));
    if let Some(errors) = ConfigErrors::from_problems(problems) {
        return Err(errors);
    }
    match assembled {
        Some((config, spans)) => Ok(Loaded { config, warnings, source, spans }),
        None => Err(ConfigErrors::one(
            // This is a bug in the checks, but a partial configuration must never be used.
            Problem::without_location(Code::Missing, &file_name, "the configuration is incomplete")
                .remedy("compare it with the sample configurations, and report this message"),
        )),
    }
}
