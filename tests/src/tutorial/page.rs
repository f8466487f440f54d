//! A page of the manual, with its code blocks and the tests that run them.
//!
//! The line before a shell block names the test that runs it, or says why none can:
//!
//! ```text
//! <!-- run by tutorial_proxy::the_address_follows_a_healthy_proxy -->
//! <!-- not run: it needs RHEL with SELinux -->
//! ```
//!
//! `tests/tests/manual.rs` demands such a mark. A test that is named in a mark fails unless it takes that block from
//! its [`Page`], so it must read the page only once.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    thread,
};

#[derive(Clone, Debug)]
pub struct Page {
    text: String,
    /// Shared with the page's clones.
    owed: Arc<OwedBlocks>,
}

/// A fenced code block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block<'a> {
    /// Its position among the page's blocks.
    number: usize,
    /// Where its fence begins in the page, in bytes.
    offset: usize,
    pub language: &'a str,
    /// Without the indentation that the block has in a list.
    pub lines: Vec<&'a str>,
    pub mark: Option<Mark<'a>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark<'a> {
    /// The test's module and name.
    RunBy(&'a str),
    /// The reason.
    NotRun(&'a str),
}

/// Shell commands, and the machines that they run on.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Step<'a> {
    pub on: Vec<&'a str>,
    pub lines: Vec<&'a str>,
}

/// The blocks that name the running test, and that it has not taken yet: the text of each, by its number.
#[derive(Debug)]
struct OwedBlocks {
    at_first: usize,
    left: Mutex<BTreeMap<usize, String>>,
}

impl Drop for OwedBlocks {
    fn drop(&mut self) {
        let left = self.left.get_mut().unwrap_or_else(PoisonError::into_inner);
        // A test that takes none of its blocks was skipped.
        let was_skipped = left.len() == self.at_first;
        assert!(
            left.is_empty() || was_skipped || thread::panicking(),
            "this test has not run the blocks {left:#?}"
        );
    }
}

impl Page {
    /// Reads a file of `docs/`. Panics if it is missing.
    #[must_use]
    pub fn read(name: &str) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(name);
        Self::of(fs::read_to_string(path).unwrap_or_else(|error| panic!("{name}: {error}")))
    }

    fn of(text: String) -> Self {
        // The test harness names each thread after its test.
        let thread = thread::current();
        let own = blocks(&text).into_iter().filter(|block| block.mark == thread.name().map(Mark::RunBy));
        let left: BTreeMap<_, _> =
            own.filter(|block| block.mark.is_some()).map(|block| (block.number, block.text())).collect();
        Self { text, owed: Arc::new(OwedBlocks { at_first: left.len(), left: Mutex::new(left) }) }
    }

    /// Panics if the page does not have `from`.
    #[must_use]
    pub fn replace(self, from: &str, to: &str) -> Self {
        assert!(self.text.contains(from), "the page has no {from:?}");
        Self { text: self.text.replace(from, to), owed: self.owed }
    }

    /// The first code block in a language, in the section whose heading starts with `heading`. Panics without one.
    #[must_use]
    pub fn block(&self, heading: &str, language: &str) -> String {
        self.nth_block(heading, language, 0)
    }

    /// Like `block`, counting from 0.
    #[must_use]
    pub fn nth_block(&self, heading: &str, language: &str, index: usize) -> String {
        self.take(heading, language, index).text()
    }

    /// The steps of all shell blocks in a section.
    pub(super) fn steps(&self, heading: &str, machines: &[&str]) -> Vec<Step<'_>> {
        let count = self.section(heading, "sh").len();
        assert!(count > 0, "there are no commands below {heading}");
        (0..count).flat_map(|index| self.take(heading, "sh", index).steps(machines)).collect()
    }

    pub(super) fn take(&self, heading: &str, language: &str, index: usize) -> Block<'_> {
        let block = self.section(heading, language).into_iter().nth(index);
        let block = block.unwrap_or_else(|| panic!("there is no {language} block {index} below {heading}"));
        self.owed.left.lock().unwrap_or_else(PoisonError::into_inner).remove(&block.number);
        block
    }

    /// A section ends at the next heading of the second level.
    fn section(&self, heading: &str, language: &str) -> Vec<Block<'_>> {
        let start = self.text.find(heading).unwrap_or_else(|| panic!("the page has no {heading}"));
        let body = start + heading.len();
        let end = self.text[body..].find("\n## ").map_or(self.text.len(), |length| body + length);
        let mut found = blocks(&self.text);
        found.retain(|block| block.language == language && (start..end).contains(&block.offset));
        found
    }
}

impl<'a> Block<'a> {
    #[must_use]
    pub fn text(&self) -> String {
        self.lines.iter().flat_map(|line| [line, "\n"]).collect()
    }

    /// A comment that consists of `machines` starts a step.
    pub(super) fn steps(&self, machines: &[&str]) -> Vec<Step<'a>> {
        let mut steps: Vec<Step<'a>> = Vec::new();
        for line in &self.lines {
            let names = line.strip_prefix("# ").map(|names| names.split(", ").collect::<Vec<_>>());
            match (names.filter(|names| names.iter().all(|name| machines.contains(name))), steps.last_mut()) {
                (Some(on), _) => steps.push(Step { on, lines: Vec::new() }),
                (None, Some(step)) => step.lines.push(line),
                (None, None) => panic!("a block must first name its machines: {line}"),
            }
        }
        steps
    }
}

/// All fenced blocks of a Markdown text.
#[must_use]
pub fn blocks(text: &str) -> Vec<Block<'_>> {
    let mut found = Vec::new();
    let (mut open, mut previous, mut offset) = (None::<(Block<'_>, &str)>, "", 0);
    for with_newline in text.split_inclusive('\n') {
        let line = with_newline.trim_end_matches('\n');
        match (line.trim_start().strip_prefix("```"), &mut open) {
            (Some(language), None) => {
                let indentation = &line[..line.len() - line.trim_start().len()];
                let block =
                    Block { number: found.len(), offset, language, lines: Vec::new(), mark: mark(previous) };
                open = Some((block, indentation));
            }
            (Some(_), Some(_)) => found.extend(open.take().map(|(block, _)| block)),
            (None, Some((block, indentation))) => {
                block.lines.push(line.strip_prefix(*indentation).unwrap_or(line))
            }
            (None, None) => {}
        }
        (previous, offset) = (line, offset + with_newline.len());
    }
    found
}

fn mark(line: &str) -> Option<Mark<'_>> {
    let comment = line.trim().strip_prefix("<!-- ")?.strip_suffix(" -->")?;
    comment.strip_prefix("run by ").map(Mark::RunBy).or(comment.strip_prefix("not run: ").map(Mark::NotRun))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_shell_blocks_of_the_section_are_steps_and_only_names_of_machines_start_one() {
        let text = "## 1. One\n```sh\n# kiki, lala\na\n# a comment\n# lala\nb\n```\n```shell\nc\n```\n\
                    ## 2. Two\n```sh\n# kiki\nd\n```\n";
        let page = Page::of(text.to_owned());
        let expected = [
            Step { on: vec!["kiki", "lala"], lines: vec!["a", "# a comment"] },
            Step { on: vec!["lala"], lines: vec!["b"] },
        ];
        assert_eq!(page.steps("## 1. ", &["kiki", "lala"]), expected);
    }

    #[test]
    fn a_block_in_a_list_has_its_mark_and_no_indentation() {
        let found =
            blocks("1. Run:\n\n   <!-- not run: it needs a cloud -->\n   ```sh\n   a\n     b\n   ```\n");
        assert_eq!(
            (found[0].text().as_str(), found[0].mark),
            ("a\n  b\n", Some(Mark::NotRun("it needs a cloud")))
        );
    }

    #[test]
    #[should_panic = "this test has not run the blocks"]
    fn a_test_fails_if_it_leaves_out_a_block_that_names_it() {
        let mark = format!("<!-- run by {} -->", thread::current().name().unwrap_or_default());
        let page = Page::of(format!("## One\n{mark}\n```sh\na\n```\n{mark}\n```sh\nb\n```\n"));
        assert_eq!(page.block("## One", "sh"), "a\n");
    }
}
