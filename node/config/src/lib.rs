//! The cluster configuration file: TOML in, [`ClusterConfig`] out, and the way back.
//!
//! All mistakes of a file are found in one run. Each [`Problem`] has a stable code, its place in
//! the file, what was found, what was expected, and a remedy; a wrong configuration is never used
//! in part.
//!
//! | module | what it does |
//! |---|---|
//! | `syntax` | what is no TOML, and what to type instead |
//! | `section` | one module for each section: its keys and their values |
//! | `check` | relations between sections: names, references, addresses, dependencies |
//! | `assemble` | from the checked draft to the types that the cluster keeps |
//! | `warn` | what works, but not as well as its owner may believe |
//! | `alone` | what a file leaves out that is for one server without others |
//! | `scripts` | whether the named programs are there and executable |
//! | `interpreter` | whether a script can be read by whom it names |
//! | `shell` | command lines that a shell would read otherwise |
//! | `handover` | which commands hand their work to another service manager |
//! | `edit` | one resource, type, pool or monitor added, changed or deleted |
//! | `write` | a configuration as the file that reads back to it |
//! | `form` | a file as forms show it: fields, their values, and where each mistake belongs |
//! | `layout` | which lines are whose |
//! | `rewrite` | the operator's own text, changed in place |
//! | `origin` | the line by which a file says which configuration it was made from |
#![forbid(unsafe_code)]

mod alone;
mod assemble;
mod check;
mod draft;
mod edit;
pub mod form;
mod handover;
mod interpreter;
mod layout;
mod net;
mod origin;
mod problem;
mod reader;
mod rewrite;
mod scripts;
mod section;
mod shell;
mod source;
mod spell;
mod syntax;
mod units;
mod warn;
mod write;

use std::{collections::BTreeSet, fs, path::Path};

use tasuki_core::config::ClusterConfig;
use toml::de::DeTable;

pub use check::MOST_SERVERS;
pub use edit::{
    Kind, NewServer, edit_add, edit_define, edit_delete, edit_member_add, edit_modify, edit_server_add,
    edit_server_remove,
};
pub use handover::{Handover, hands_over};
pub use origin::Origin;
pub use problem::{Code, ConfigErrors, MOST_SHOWN, Problem};
pub use rewrite::{MOST_KEPT, rewrite};
pub use scripts::check_scripts;
pub use spell::nearest;
pub use warn::{freezer_warning, host_warnings, limits_warning};
pub use write::{resource_keys, to_toml};

use crate::{
    assemble::ScriptSpans,
    source::{Reading, Source},
};

/// A configuration that was read and found right.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// What it says.
    pub config: ClusterConfig,
    /// What works, but not as well as its owner may believe.
    pub warnings: Vec<Problem>,
    source: Source,
    spans: ScriptSpans,
}

impl Loaded {
    /// What is sent to the cluster: the operator's own text, with the paths that mean the same everywhere; where
    /// that is not simple, or too long to be kept, a text that says the same.
    #[must_use]
    pub fn to_push(&self) -> String {
        let text = self.source.text();
        let own = || rewrite(text, &parse(text, "").ok()?.config, &self.config);
        own().unwrap_or_else(|| {
            let written = to_toml(&self.config);
            match Origin::of(text) {
                Some(origin) => origin.mark(&written),
                None => written,
            }
        })
    }
}

/// Larger is no configuration of 32 servers, but some other file.
const LARGEST_FILE: u64 = 4 * 1024 * 1024;

/// Reads a configuration file. Relative paths of scripts and folders are made absolute, from the
/// file's own folder, so that the configuration means the same wherever it is sent. Whether the
/// scripts are there is not checked: see [`Loaded::check_scripts`].
///
/// # Errors
/// Everything that is wrong with the file.
pub fn load(path: impl AsRef<Path>) -> Result<Loaded, ConfigErrors> {
    load_as(path.as_ref(), |text| text)
}

/// As [`load`], for one server without others: what only a cluster needs is added where the file leaves it out.
///
/// # Errors
/// Everything that is wrong with the file.
pub fn load_alone(path: impl AsRef<Path>, server: &str) -> Result<Loaded, ConfigErrors> {
    load_as(path.as_ref(), |text| alone::complete(&text, server))
}

fn load_as(path: &Path, means: impl FnOnce(String) -> String) -> Result<Loaded, ConfigErrors> {
    let name = path.display().to_string();
    let refuse = |found: String, remedy: &str| {
        let message = "the configuration file cannot be read";
        Err(ConfigErrors::one(Problem::nowhere(Code::Unreadable, &name, message).found(found).remedy(remedy)))
    };
    match fs::metadata(path) {
        Ok(meta) if meta.len() > LARGEST_FILE => {
            return refuse(
                format!("{} bytes", meta.len()),
                "give the path of the cluster's configuration file (TOML, at most 4 MiB)",
            );
        }
        Ok(meta) if meta.is_dir() => {
            return refuse("a directory".to_owned(), "give the path of the configuration file itself");
        }
        _ => {}
    }
    let text = match fs::read(path).map(String::from_utf8) {
        Ok(Ok(text)) => text,
        Ok(Err(error)) => {
            let at = error.utf8_error().valid_up_to();
            return refuse(format!("invalid UTF-8 at byte {at}"), "save the file as UTF-8");
        }
        Err(error) => return refuse(error.to_string(), "check the path and the file's permissions"),
    };
    let mut loaded = parse(&means(text), &name)?;
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    if let Ok(folder) = folder.canonicalize() {
        scripts::make_absolute(&mut loaded.config, &folder);
    }
    Ok(loaded)
}

/// Reads the text of a configuration. `file_name` is only shown in errors; relative paths stay
/// relative.
///
/// # Errors
/// Everything that is wrong with the text.
pub fn parse(text: &str, file_name: &str) -> Result<Loaded, ConfigErrors> {
    read(text, Source::new(file_name, text), BTreeSet::new())
}

/// As [`parse`], for a text that nobody sees, made from what the cluster has `before`: problems have no
/// places.
fn parse_unnumbered(text: &str, name: &str, before: &ClusterConfig) -> Result<Loaded, ConfigErrors> {
    let running = scripts::programs(before).map(|(_, exec)| exec.start.clone()).collect();
    read(text, Source::without_places(name, text), running)
}

fn read(text: &str, source: Source, running: BTreeSet<Vec<String>>) -> Result<Loaded, ConfigErrors> {
    let file_name = source.file().to_owned();
    let reading = Reading::new(source, running);
    let (root, syntax_errors) = DeTable::parse_recoverable(text);
    // What is left of a torn file would only give errors that follow from the first ones.
    let whole = syntax::report(&reading, &syntax_errors);
    let draft = whole.then(|| section::read(&reading, &root));
    let mut warnings = Vec::new();
    if let Some(draft) = &draft {
        check::check(&reading, draft);
        warnings = warn::warnings(&reading, draft);
    }
    let places = draft.as_ref().map(check::whole::Places::of);
    let assembled = draft.and_then(assemble::assemble);
    if let (Some(places), Some((config, _))) = (places, &assembled) {
        warnings.extend(check::whole::check(&reading, &places, config));
    }
    let (source, problems) = reading.into_problems();
    let (noted, mut problems): (Vec<_>, Vec<_>) =
        problems.into_iter().partition(|problem| problem.code.is_warning());
    warnings.extend(noted);
    warnings.sort_by_key(|problem| (problem.line, problem.column));
    problems.sort_by_key(|problem| (problem.line, problem.column));
    if let Some(errors) = ConfigErrors::from_problems(problems) {
        return Err(errors);
    }
    match assembled {
        Some((config, spans)) => Ok(Loaded { config, warnings, source, spans }),
        None => Err(ConfigErrors::one(
            // A bug of the checks, but never a reason to go on with half a configuration.
            Problem::nowhere(Code::Missing, &file_name, "the configuration is incomplete")
                .remedy("compare it with the sample configurations, and report this message"),
        )),
    }
}
