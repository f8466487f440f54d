//! Converts the configurations of keepalived, Pacemaker, DRBD, Patroni and CLUSTERPRO.
//!
//! A source fills a `Model` with sections, remarks and questions. The shared code adds servers and networks,
//! removes passwords, validates the result with `tasuki-config` and writes it. Nothing is run or contacted.
//!
//! | module | purpose |
//! |---|---|
//! | `source`, `decode`, `xml`, `yaml` | read input within limits |
//! | `detect` | recognises the format |
//! | `keepalived`, `pacemaker`, `drbd`, `patroni`, `clusterpro` | the sources |
//! | `model`, `names`, `secrets` | what the sources fill in; valid names; passwords |
//! | `topology`, `subnet`, `link` | servers, networks, heartbeats and the tie-break |
//! | `write` | the TOML text and the lists at its top |
#![forbid(unsafe_code)]

mod clusterpro;
mod decode;
mod detect;
mod drbd;
mod error;
mod keepalived;
mod link;
mod model;
mod names;
mod pacemaker;
mod patroni;
mod secrets;
mod source;
mod subnet;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod topology;
mod write;
mod xml;
mod yaml;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::Serialize;
use tasuki_config::Code;

pub use self::{
    detect::Format,
    error::ImportError,
    source::{Location, Source},
};
use self::{
    model::{Model, Section, duration},
    names::Kind,
    secrets::is_secret,
    source::{Includes, MAX_DEPTH},
    write::Body,
};

/// The largest configuration file that can be loaded.
const MAX_OUTPUT_BYTES: usize = 4 << 20;
const MAX_REMARK_CHARS: usize = 2000;

/// What the operator knows and the source does not.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Answers {
    /// The cluster's name.
    pub name: Option<String>,
    /// Subnets, as `ADDRESS/PREFIX`.
    pub networks: Vec<String>,
    /// By [`Question::key`].
    pub values: BTreeMap<String, String>,
}

impl Answers {
    /// The key of the servers: `NAME` or `NAME=ADDRESS,…` for each, separated by spaces.
    pub const SERVERS: &'static str = "servers";
    /// The key of the tie-break: a witness as `ADDRESS:PORT`, or the path of a voting file.
    pub const TIE_BREAK: &'static str = "tie_break";
}

/// A converted configuration. Its lists are also in the comment at the top of `text`.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Imported<F = Format> {
    pub format: F,
    /// Whether `text` is valid and has every value. A missing tie-break is only a warning.
    pub complete: bool,
    pub questions: Vec<Question>,
    /// The errors that remain even with all questions answered.
    pub problems: Vec<Remark>,
    /// What has no equivalent and is left out.
    pub unsupported: Vec<Remark>,
    /// Differences, choices and tasks.
    pub notes: Vec<Remark>,
    /// The configuration file.
    pub text: String,
}

/// A statement about a place in the source: one printable line without passwords.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Remark {
    #[serde(flatten)]
    pub at: Location,
    pub text: String,
}

impl Remark {
    fn new(at: Location, text: &str) -> Self {
        let mut short: String = text.chars().take(MAX_REMARK_CHARS).collect();
        if short.len() < text.len() {
            short += " …";
        }
        Self { at, text: write::printable(&secrets::mask(&short, "***")) }
    }
}

impl fmt::Display for Remark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.at, self.text)
    }
}

/// Something that the source cannot know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Question {
    /// The key of its answer in [`Answers::values`].
    pub key: String,
    #[serde(flatten)]
    pub at: Location,
    pub text: String,
    /// The flag of `tasuki import` that answers it.
    pub flag: String,
}

/// Converts one keepalived.conf, one clp.conf, one CIB with any DRBD files, or DRBD files alone.
///
/// # Errors
/// If the input is malformed, too large or not convertible, or an answer is invalid.
pub fn import(sources: &[Source], answers: &Answers) -> Result<Imported, ImportError> {
    let input = Input::of(sources)?;
    convert(input.format, sources, input.main, answers, |model| input.convert(model))
}

/// Like [`import`], and also converts Patroni's files, one for each member. The format is given by its name, because
/// [`Format`] cannot grow.
///
/// # Errors
/// As for [`import`].
pub fn import_any(sources: &[Source], answers: &Answers) -> Result<Imported<&'static str>, ImportError> {
    if let Some(first) = sources.first().filter(|_| sources.iter().all(patroni::is_patroni)) {
        return convert("patroni", sources, first, answers, |model| patroni::convert(sources, model));
    }
    let input = Input::of(sources)?;
    convert(input.format.name(), sources, input.main, answers, |model| input.convert(model))
}

fn convert<F>(
    format: F,
    sources: &[Source],
    main: &Source,
    answers: &Answers,
    fill: impl Fn(&mut Model) -> Result<(), ImportError>,
) -> Result<Imported<F>, ImportError> {
    let filled = |with_examples| {
        let mut model = Model::new(main.line(0), answers, with_examples);
        model.add_answered_networks()?;
        fill(&mut model)?;
        model.complete_topology()?;
        model.remove_passwords();
        Ok::<_, ImportError>(model)
    };
    let mut model = filled(false)?;
    let body = Body::of(&model.sections);
    // Validation needs every value, so it gets a second conversion with examples for the unknown ones.
    let mut trial = None;
    if body.has_open_values || !model.questions.is_empty() {
        let mut examples = filled(true)?;
        model.asked.append(&mut examples.asked);
        trial = Some(Body::of(&examples.sections));
    }
    if let Some(key) = answers.values.keys().find(|key| !model.asked.contains(*key)) {
        let remedy = "import without it to see the open questions and their keys";
        return Err(ImportError::bad_answer(model.whole, format!("no question has the key `{key}`"), remedy));
    }
    let checked = trial.as_ref().unwrap_or(&body);
    check_size(&checked.text, &model.whole)?;
    let (problems, lacks_tie_break) = match tasuki_config::parse(&checked.text, "") {
        Ok(loaded) => (Vec::new(), loaded.warnings.iter().any(|warning| warning.code == Code::NoTieBreak)),
        Err(errors) => {
            let remark = |problem: &tasuki_config::Problem| {
                let at = problem.line.and_then(|line| checked.origin(line)).unwrap_or(&model.whole);
                Remark::new(at.clone(), &format!("{}: {}; {}", problem.code, problem.message, problem.remedy))
            };
            (errors.problems().iter().map(remark).collect(), model.lacks_tie_break())
        }
    };
    if lacks_tie_break {
        model.ask_for_tie_break();
    }
    let mut imported = Imported {
        format,
        complete: trial.is_none() && problems.is_empty(),
        questions: model.questions,
        problems,
        unsupported: in_source_order(model.unsupported),
        notes: in_source_order(model.notes),
        text: String::new(),
    };
    let files: Vec<&str> = sources.iter().map(|source| source.name.as_str()).collect();
    imported.text = write::header(&files, &imported) + &body.text;
    check_size(&imported.text, &model.whole)?;
    Ok(imported)
}

fn check_size(text: &str, at: &Location) -> Result<(), ImportError> {
    if text.len() <= MAX_OUTPUT_BYTES {
        return Ok(());
    }
    let message = format!("the result would exceed the {} MiB of a configuration", MAX_OUTPUT_BYTES >> 20);
    Err(ImportError::too_large(at.clone(), message))
}

/// Sorts remarks by their place, and removes repeated ones.
fn in_source_order(mut remarks: Vec<Remark>) -> Vec<Remark> {
    let mut seen = BTreeSet::new();
    remarks.retain(|remark| seen.insert(remark.clone()));
    remarks.sort_by(|a, b| a.at.cmp(&b.at));
    remarks
}

/// The files of one cluster.
struct Input<'a> {
    format: Format,
    main: &'a Source,
    drbd: Vec<Source>,
}

impl<'a> Input<'a> {
    fn of(sources: &'a [Source]) -> Result<Self, ImportError> {
        let remedy = "give one keepalived.conf (of the preferred server), one clp.conf, or one CIB with its DRBD files";
        let formats = sources.iter().map(detect::detect).collect::<Result<Vec<_>, _>>()?;
        let main = formats.iter().position(|format| *format != Format::Drbd).unwrap_or(0);
        let Some(format) = formats.get(main).copied() else {
            let at = Location { file: String::new(), line: 0 };
            return Err(ImportError::wrong_format(at, "there is no input file", remedy));
        };
        let mut drbd = Vec::new();
        for (index, (source, own)) in sources.iter().zip(formats).enumerate() {
            if own == Format::Drbd && matches!(format, Format::Drbd | Format::Pacemaker) {
                drbd.push(source.clone());
            } else if index != main {
                let message = format!("this file cannot be imported together with {}", sources[main].name);
                return Err(ImportError::wrong_format(source.line(0), message, remedy));
            }
        }
        Ok(Self { format, main: &sources[main], drbd })
    }

    fn convert(&self, model: &mut Model) -> Result<(), ImportError> {
        match self.format {
            Format::Keepalived => keepalived::convert(self.main, model),
            Format::Pacemaker => pacemaker::convert(self.main, &self.drbd, model),
            Format::Drbd => drbd::convert(&self.drbd, model),
            Format::Clusterpro => clusterpro::convert(self.main, model),
        }
    }
}
