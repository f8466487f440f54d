//! Changes one field or section of a file's text, and preserves the rest.

use std::ops::Range;

use super::{Field, FormDocument, Input, SectionKind, SectionRef, input::read_pairs};
use crate::{
    layout::{Edit, Value, apply, value_end},
    write::text::{inline, quoted, quoted_key},
};

impl FormDocument<'_> {
    /// The text with a field set to `typed`. An empty value removes the key.
    #[must_use]
    pub fn set(&self, section_ref: SectionRef, field: &Field, typed: &str) -> String {
        let was = self.lookup(section_ref, &field.key);
        match was.filter(|was| was.get_ref().is_table() && field.input == Input::Pairs) {
            Some(was) if !typed.trim().is_empty() => {
                self.set_pairs(section_ref, &field.key, &field.input.format_value(was), typed)
            }
            _ => self.with_value(section_ref, &field.key, field.input.to_toml(typed, was)),
        }
    }

    /// The text with the section's name emptied, but its key kept in position.
    #[must_use]
    pub fn unnamed(&self, section_ref: SectionRef) -> String {
        self.with_value(section_ref, "name", Some(quoted("")))
    }

    /// The text with a new section, and that section's place.
    #[must_use]
    pub fn add(&self, part: SectionKind, group: usize) -> (String, SectionRef) {
        let section_ref = SectionRef { part, group, number: self.count(part, group) };
        let header = format!("{}\n", part.header());
        let list = self.list(part, group);
        let last = list.and_then(|list| list.get_ref().as_array()?.last());
        let edit = match (list, last) {
            // A list on one line, or an empty one.
            (Some(list), last) if list.get_ref().is_array() && !self.layout.is_section(list) => match last {
                Some(last) => (value_end(last)..value_end(last), ", {}".to_owned()),
                None => (list.span(), "[{}]".to_owned()),
            },
            (_, Some(last)) => self.layout.insert(self.layout.section_end(last), &format!("\n{header}")),
            _ if part == SectionKind::Member => {
                let group = self.find(SectionRef::of(SectionKind::Group, group));
                let at = group.map_or(self.layout.text.len(), |group| self.layout.section_end(group));
                self.layout.insert(at, &format!("\n{header}"))
            }
            _ if self.layout.text.trim().is_empty() => (0..self.layout.text.len(), header),
            _ => self.layout.insert(self.layout.text.len(), &format!("\n{header}")),
        };
        (self.with_edits(vec![edit]), section_ref)
    }

    /// The text without a section and its subsections.
    #[must_use]
    pub fn remove(&self, section_ref: SectionRef) -> String {
        self.find(section_ref).map_or_else(
            || self.layout.text.to_owned(),
            |section| self.with_edits(vec![(self.section_range(section), String::new())]),
        )
    }

    /// The text without a key, which need not have a field.
    #[must_use]
    pub fn without(&self, section_ref: SectionRef, key: &str) -> String {
        self.with_value(section_ref, key, None)
    }

    /// The text with a section moved before its predecessor.
    #[must_use]
    pub fn earlier(&self, section_ref: SectionRef) -> String {
        let before = section_ref
            .number
            .checked_sub(1)
            .and_then(|number| self.find(SectionRef { number, ..section_ref }));
        let (Some(first), Some(second)) = (before, self.find(section_ref)) else {
            return self.layout.text.to_owned();
        };
        let reach = |section: &Value<'_>| match self.layout.is_section(section) {
            true => self.layout.section_range(section),
            false => section.span(),
        };
        let (first, second) = (reach(first), reach(second));
        let text = |at: &Range<usize>| {
            let text = &self.layout.text[at.clone()];
            // The last line may lack a newline.
            let end = if text.ends_with('\n') || !text.starts_with(['\n', '[', '#']) { "" } else { "\n" };
            format!("{text}{end}")
        };
        let (one, other) = (text(&first), text(&second));
        self.with_edits(vec![(first, other), (second, one)])
    }

    /// The text with a key, or an entry of its table, set to a TOML value.
    fn with_value(&self, section_ref: SectionRef, key: &str, new: Option<String>) -> String {
        let edits = match (self.find(section_ref), new) {
            // A section without keys would be invalid.
            (Some(section), None)
                if section_ref.part.is_single()
                    && section_ref.part != SectionKind::Cluster
                    && super::child_values(section).count() == 1
                    && self.has(section_ref, key) =>
            {
                vec![(self.section_range(section), String::new())]
            }
            (Some(section), new) => self.key_edits(section, key, new),
            (None, Some(new)) if section_ref.part.is_single() => {
                let begun = if self.layout.text.trim().is_empty() { "" } else { "\n" };
                let lines = format!("{begun}{}\n{}\n", section_ref.part.header(), format_entry(key, &new));
                vec![self.layout.insert(self.layout.text.len(), &lines)]
            }
            (None, _) => Vec::new(),
        };
        self.with_edits(edits)
    }

    fn with_edits(&self, edits: Vec<Edit>) -> String {
        apply(self.layout.text, edits).unwrap_or_else(|| self.layout.text.to_owned())
    }

    fn key_edits(&self, section: &Value<'_>, key: &str, new: Option<String>) -> Vec<Edit> {
        let Some((outer, entry)) = key.split_once('.') else { return self.entry_edits(section, key, new) };
        let whole = |new: &String| inline([(quoted_key(entry), new.clone())]);
        let table = section.get_ref().as_table().and_then(|table| table.get(outer));
        match table {
            Some(there) if there.get_ref().is_table() => {
                let last = new.is_none() && there.get_ref().get(entry).is_some();
                let alone = last && !self.layout.is_section(there) && super::child_values(there).count() == 1;
                if alone {
                    self.entry_edits(section, outer, None)
                } else {
                    self.entry_edits(there, entry, new)
                }
            }
            _ => new.map_or_else(Vec::new, |new| self.entry_edits(section, outer, Some(whole(&new)))),
        }
    }

    /// Edits one key of a table, whether that has a header, is inline or uses dotted keys.
    fn entry_edits(&self, table: &Value<'_>, key: &str, new: Option<String>) -> Vec<Edit> {
        let (layout, text) = (self.layout, self.layout.text);
        let inline = text[table.span().start..].starts_with('{');
        let there = table.get_ref().as_table().and_then(|table| table.get_key_value(key));
        let lines =
            |name: usize, value: &Value<'_>| layout.line_start(name)..layout.line_end(value_end(value));
        match (there, new) {
            (None, None) => Vec::new(),
            (Some((_, value)), None) if layout.is_section(value) => {
                vec![(layout.section_range(value), String::new())]
            }
            (Some((name, value)), None) if inline => {
                vec![(self.cut(name.span().start..value_end(value)), String::new())]
            }
            (Some((name, value)), None) => vec![(lines(name.span().start, value), String::new())],
            (Some((name, value)), Some(new)) => {
                let spread = value.get_ref().is_table() && !text[value.span().start..].starts_with('{');
                match (layout.is_section(value), spread) {
                    (false, false) => vec![(value.span(), new)],
                    (is_section, _) => {
                        let old = if is_section {
                            layout.section_range(value)
                        } else {
                            lines(name.span().start, value)
                        };
                        vec![
                            (old, String::new()),
                            layout.insert(layout.own_keys_end(table), &(format_entry(key, &new) + "\n")),
                        ]
                    }
                }
            }
            (None, Some(new)) if inline => match super::child_values(table).map(value_end).max() {
                Some(last) => vec![(last..last, format!(", {}", format_entry(key, &new)))],
                None => vec![(table.span(), format!("{{ {} }}", format_entry(key, &new)))],
            },
            (None, Some(new)) => {
                // Keep the dotted style.
                let first = table.get_ref().as_table().and_then(|table| table.keys().next());
                let first = first.filter(|_| !layout.is_section(table)).map(|key| key.span().start);
                let begun = first.map_or("", |first| &text[layout.line_start(first)..first]);
                let at = if first.is_some() {
                    layout.line_end(value_end(table))
                } else {
                    layout.own_keys_end(table)
                };
                vec![layout.insert(at, &format!("{begun}{}\n", format_entry(key, &new)))]
            }
        }
    }

    /// The range of a section and its subsections.
    fn section_range(&self, section: &Value<'_>) -> Range<usize> {
        if self.layout.is_section(section) {
            self.layout.section_range(section)
        } else {
            self.cut(section.span())
        }
    }

    /// The range of an entry of an inline list or table, with its comma.
    fn cut(&self, at: Range<usize>) -> Range<usize> {
        let (before, after) = (&self.layout.text[..at.start], &self.layout.text[at.end..]);
        if let Some(rest) = after.trim_start().strip_prefix(',') {
            return at.start..self.layout.text.len() - rest.trim_start_matches(' ').len();
        }
        match before.trim_end().strip_suffix(',') {
            Some(before) => before.len()..at.end,
            None => at,
        }
    }

    /// Rewrites only the entries that changed, so that the others keep their formatting.
    fn set_pairs(&self, section_ref: SectionRef, key: &str, was: &str, typed: &str) -> String {
        let (old, new) = (read_pairs(was), read_pairs(typed));
        let gone = old.iter().filter(|(name, _)| new.iter().all(|(other, _)| other != name));
        let gone = gone.map(|(name, _)| (name, None));
        let other =
            new.iter().filter(|pair| !old.contains(pair)).map(|(name, value)| (name, Some(quoted(value))));
        // Add before removing: a table disappears with its last entry.
        other.chain(gone).fold(self.layout.text.to_owned(), |text, (name, value)| {
            FormDocument::read(&text)
                .map_or(text.clone(), |now| now.with_value(section_ref, &format!("{key}.{name}"), value))
        })
    }
}

/// A key with its value, or with a table that has one entry.
fn format_entry(key: &str, value: &str) -> String {
    match key.split_once('.') {
        Some((outer, entry)) => format!("{outer} = {}", inline([(quoted_key(entry), value.to_owned())])),
        None => format!("{} = {value}", quoted_key(key)),
    }
}
