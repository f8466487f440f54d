//! Maps the errors and warnings of a configuration to its fields and lines.

use tasuki_config::{
    Loaded, Problem,
    form::{FormDocument, SectionRef},
    parse_change,
};
use tasuki_core::config::ClusterConfig;

use super::steps::Step;

/// An error or a warning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The section and key; `None` if it concerns no field.
    pub about: Option<(SectionRef, String)>,
    /// The line number, from 1; 0 if it concerns no line.
    pub line: usize,
    pub warning: bool,
    /// The message and the remedy.
    pub text: String,
    pub code: String,
}

impl Note {
    pub fn of(problem: &Problem, written: Option<&FormDocument<'_>>) -> Self {
        let found = problem.found.as_ref().map(|found| format!(" (found {found})")).unwrap_or_default();
        let remedy = match problem.remedy.as_str() {
            "" => String::new(),
            remedy => format!("; {remedy}"),
        };
        let about = written.and_then(|written| written.belongs(problem));
        // A missing section has no line.
        let absent = about
            .as_ref()
            .zip(written)
            .is_some_and(|((section, _), written)| written.count(section.part, section.group) == 0);
        Self {
            about,
            line: problem.line.filter(|_| !absent).unwrap_or(0),
            warning: problem.is_warning(),
            text: format!("{}{found}{remedy}", problem.message),
            code: problem.code.to_string(),
        }
    }

    pub fn step(&self) -> Option<Step> {
        self.about.as_ref().map(|(section, _)| Step::with(section.part))
    }
}

/// Validates a text. Also returns the configuration if there are no errors.
pub fn read(text: &str) -> (Vec<Note>, Option<Loaded>) {
    read_change(text, None)
}

/// Like [`read`], for a text that replaces `stored`, whose faults are only warnings.
pub fn read_change(text: &str, stored: Option<&ClusterConfig>) -> (Vec<Note>, Option<Loaded>) {
    let written = FormDocument::read(text);
    let notes = |problems: &[Problem]| {
        problems.iter().map(|problem| Note::of(problem, written.as_ref())).collect::<Vec<_>>()
    };
    match parse_change(text, "", stored) {
        Ok(loaded) => (notes(&loaded.warnings), Some(loaded)),
        Err(errors) => (notes(errors.problems()), None),
    }
}

/// The notes of a field. The first entry of a table also gets the notes of the whole table.
pub fn at<'a>(
    notes: &'a [Note],
    section: SectionRef,
    key: &'a str,
    first: bool,
) -> impl Iterator<Item = &'a Note> {
    notes.iter().filter(move |note| {
        note.about.as_ref().is_some_and(|(there, about)| {
            let outer = key.split_once('.').map(|(outer, _)| outer);
            *there == section && (about == key || first && outer == Some(about.as_str()))
        })
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn mistakes_are_reported_at_their_fields_and_lines() {
        let text = "[cluster]\nname = \"x\"\ndetect = \"soon\"\n";
        let (notes, config) = read(text);
        assert!(config.is_none());
        let section = "cluster/0".parse().unwrap();
        let found: Vec<_> =
            at(&notes, section, "detect", false).map(|note| (note.line, note.warning)).collect();
        assert_eq!(found, [(3, false)]);
        let servers: Vec<_> = notes.iter().filter(|note| note.step() == Some(Step::Servers)).collect();
        assert_eq!(servers.len(), 1, "{notes:?}");
        let (torn, _) = read("x = ");
        assert!(torn.len() == 1 && torn[0].about.is_none() && torn[0].line == 1, "{torn:?}");
    }
}
