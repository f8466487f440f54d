//! The text of a configuration file, locations in it, and the problems found so far.

use std::{cell::RefCell, collections::BTreeSet, ops::Range};

use crate::problem::{Code, Excerpt, Problem};

/// A byte range of the text.
pub(crate) type Span = Range<usize>;

/// A text with the name of its file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Source {
    file: String,
    text: String,
    /// The offset of each line, because a file may have thousands of problems.
    line_starts: Vec<usize>,
    /// The text is generated, so locations in it are not shown.
    generated: bool,
}

impl Source {
    pub(crate) fn new(file: &str, text: &str) -> Self {
        let after = text.match_indices('\n').map(|(at, _)| at + 1);
        let lines = std::iter::once(0).chain(after).collect();
        Self { file: file.to_owned(), text: text.to_owned(), line_starts: lines, generated: false }
    }

    /// A generated text, whose problems have no line numbers.
    pub(crate) fn without_locations(file: &str, text: &str) -> Self {
        Self { generated: true, ..Self::new(file, text) }
    }

    pub(crate) fn file(&self) -> &str {
        &self.file
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// A problem at a place of this text.
    pub(crate) fn problem(&self, code: Code, span: &Span, message: impl Into<String>) -> Problem {
        if self.generated {
            return Problem::without_location(code, &self.file, message);
        }
        let (line, column, excerpt) = self.locate(span);
        Problem {
            code,
            file: self.file.clone(),
            line: Some(line),
            column: Some(column),
            message: message.into(),
            found: None,
            expected: None,
            remedy: String::new(),
            excerpt: Some(excerpt),
            missing: None,
            is_tolerated: false,
        }
    }

    /// The text at a place.
    pub(crate) fn slice(&self, span: &Span) -> Option<&str> {
        self.text.get(span.clone())
    }

    /// " in line 7"; empty for a generated text.
    pub(crate) fn line_suffix(&self, span: &Span) -> String {
        if self.generated { String::new() } else { format!(" in line {}", self.locate(span).0) }
    }

    /// The line of a place, and that of the section header before it (0 when there is none).
    pub(crate) fn line_and_section(&self, span: &Span) -> (usize, usize) {
        let line = self.line(span.start);
        let starts =
            self.line_starts.iter().take(line).rposition(|start| self.text[*start..].starts_with('['));
        (line, starts.map_or(0, |before| before + 1))
    }

    /// The offset and text of the line that contains a span, without its newline.
    pub(crate) fn whole_line(&self, span: &Span) -> (usize, &str) {
        let start = self.line_starts.get(self.line(span.start) - 1).copied().unwrap_or(0);
        let line = self.text[start..].split('\n').next().unwrap_or_default();
        (start, line.trim_end_matches('\r'))
    }

    /// The line of a byte, from 1.
    fn line(&self, at: usize) -> usize {
        self.line_starts.partition_point(|start| *start <= at.min(self.text.len())).max(1)
    }

    /// Line and column, both from 1, the column in characters.
    fn locate(&self, span: &Span) -> (usize, usize, Excerpt) {
        let (line_start, line) = self.whole_line(span);
        // A span may begin at the end of its line, and is underlined on that line only.
        let offset = |at: usize| line.floor_char_boundary(at.saturating_sub(line_start));
        let (before, from) = line.split_at(offset(span.start));
        let marked_bytes = offset(span.end).saturating_sub(before.len());
        (self.line(span.start), before.chars().count() + 1, Excerpt::new(before, from, marked_bytes))
    }
}

/// The file being read, and its problems so far. Reading continues after a problem, so that one run reports
/// all of them.
pub(crate) struct Reading {
    pub(crate) source: Source,
    /// The start commands in the running configuration, which stay accepted.
    existing_commands: BTreeSet<Vec<String>>,
    problems: RefCell<Vec<Problem>>,
}

impl Reading {
    pub(crate) fn new(source: Source, running: BTreeSet<Vec<String>>) -> Self {
        Self { source, existing_commands: running, problems: RefCell::default() }
    }

    /// Whether the cluster that is being changed has this command already.
    pub(crate) fn is_already_configured(&self, command: &[String]) -> bool {
        self.existing_commands.contains(command)
    }

    pub(crate) fn add(&self, problem: Problem) {
        self.problems.borrow_mut().push(problem);
    }

    /// Adds a problem. The result takes its details.
    pub(crate) fn report(&self, code: Code, span: &Span, message: impl Into<String>) -> Report<'_> {
        let index = self.problems.borrow().len();
        self.add(self.problem(code, span, message));
        Report { problems: &self.problems, index }
    }

    pub(crate) fn problem(&self, code: Code, span: &Span, message: impl Into<String>) -> Problem {
        self.source.problem(code, span, message)
    }

    pub(crate) fn into_problems(self) -> (Source, Vec<Problem>) {
        (self.source, self.problems.into_inner())
    }
}

/// A problem that has been added to a [`Reading`].
#[must_use = "every problem needs a remedy"]
pub(crate) struct Report<'a> {
    problems: &'a RefCell<Vec<Problem>>,
    index: usize,
}

impl Report<'_> {
    pub(crate) fn found(self, found: impl Into<String>) -> Self {
        self.problems.borrow_mut()[self.index].found = Some(found.into());
        self
    }

    pub(crate) fn expected(self, expected: impl Into<String>) -> Self {
        self.problems.borrow_mut()[self.index].expected = Some(expected.into());
        self
    }

    pub(crate) fn remedy(self, remedy: impl Into<String>) {
        self.problems.borrow_mut()[self.index].remedy = remedy.into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(text: &str, span: Span) -> (usize, usize, usize) {
        let problem = Source::new("f", text).problem(Code::Syntax, &span, "");
        let width = problem.excerpt.as_ref().map_or(0, |e| e.width);
        (problem.line.unwrap_or(0), problem.column.unwrap_or(0), width)
    }

    #[test]
    fn places_count_characters_from_one() {
        assert_eq!(position("a = 1\nb = 2\n", 6..7), (2, 1, 1));
        assert_eq!(position("é = \"襷\" x", 5..10), (1, 5, 3));
        assert_eq!(position("a\n", 2..2), (2, 1, 1));
        assert_eq!(position("", 0..0), (1, 1, 1));
        assert_eq!(position("ab\ncd\n", 1..5), (1, 2, 1));
        assert_eq!(position("ab", 70..90), (1, 3, 1));
    }
}
