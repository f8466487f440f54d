//! Locates sections in a file's text, and replaces ranges of it.

use std::ops::Range;

use toml::{Spanned, de::DeValue};

pub(crate) type Value<'a> = Spanned<DeValue<'a>>;

/// A range of the text and its replacement.
pub(crate) type Edit = (Range<usize>, String);

pub(crate) fn apply(text: &str, mut edits: Vec<Edit>) -> Option<String> {
    edits.sort_by_key(|(at, _)| (at.start, at.end));
    let (mut changed, mut done) = (String::new(), 0);
    for (at, new) in edits {
        if at.start < done {
            // Deleting a section also deletes its subsections.
            if at.end <= done && new.is_empty() {
                continue;
            }
            return None;
        }
        changed += &text[done..at.start];
        changed += &new;
        done = at.end;
    }
    Some(changed + &text[done..])
}

/// The text of a file.
#[derive(Clone, Copy)]
pub(crate) struct Layout<'a> {
    pub(crate) text: &'a str,
}

impl Layout<'_> {
    pub(crate) fn insert(&self, at: usize, lines: &str) -> Edit {
        let begun = !self.text[..at].is_empty() && !self.text[..at].ends_with('\n');
        (at..at, format!("{}{lines}", if begun { "\n" } else { "" }))
    }

    /// The range of a section with its subsections, the comment directly above it, and one blank line before
    /// that.
    pub(crate) fn section_range(&self, section: &Value<'_>) -> Range<usize> {
        let mut start = self.line_start(section.span().start);
        let before = |start: usize| {
            let line = self.line_start(start.checked_sub(1)?);
            Some((line, self.text[line..start].trim()))
        };
        while let Some((line, _)) = before(start).filter(|(_, text)| text.starts_with('#')) {
            start = line;
        }
        if let Some((line, _)) = before(start).filter(|(_, text)| text.is_empty()) {
            start = line;
        }
        start..self.section_end(section)
    }

    /// The end of the last line of a section and its subsections.
    pub(crate) fn section_end(&self, section: &Value<'_>) -> usize {
        let inner = child_values(section).filter(|value| self.is_section(value)).flat_map(|value| {
            let several = value.get_ref().as_array().into_iter().flat_map(|list| list.iter());
            let one = value.get_ref().is_table().then_some(value);
            several.chain(one).map(|section| self.section_end(section)).collect::<Vec<_>>()
        });
        inner.max().unwrap_or(0).max(self.own_keys_end(section))
    }

    /// The end of the last line with a key of the section itself.
    pub(crate) fn own_keys_end(&self, section: &Value<'_>) -> usize {
        let own = child_values(section).filter(|value| !self.is_section(value)).map(value_end);
        self.line_end(own.max().unwrap_or(0).max(section.span().end))
    }

    /// Whether the value has its own header.
    pub(crate) fn is_section(&self, value: &Value<'_>) -> bool {
        match value.get_ref() {
            DeValue::Table(_) => self.text[value.span().start..].starts_with('['),
            DeValue::Array(list) => {
                list.first().is_some_and(|first| first.get_ref().is_table() && self.is_section(first))
            }
            _ => false,
        }
    }

    pub(crate) fn line_start(&self, at: usize) -> usize {
        self.text[..at].rfind('\n').map_or(0, |end| end + 1)
    }

    pub(crate) fn line_end(&self, at: usize) -> usize {
        self.text[at..].find('\n').map_or(self.text.len(), |end| at + end + 1)
    }
}

pub(crate) fn child_values<'a>(value: &'a Value<'a>) -> impl Iterator<Item = &'a Value<'a>> {
    value.get_ref().as_table().into_iter().flat_map(|table| table.values())
}

/// Where a value ends, also one that is spread over keys with dots.
pub(crate) fn value_end(value: &Value<'_>) -> usize {
    child_values(value).map(value_end).max().unwrap_or(0).max(value.span().end)
}
