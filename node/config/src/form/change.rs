//! Changes one field or section of a file's text, and preserves the rest.

use std::ops::Range;

use super::{Field, FormDocument, Input, SectionKind, SectionRef, input::read_pairs};
use crate::{
    layout::{Edit, Value, apply, end},
    write::text::{inline, quoted, quoted_key},
};

impl FormDocument<'_> {
    /// The text with a field set to `typed`. An empty value removes the key.
    #[must_use]
    pub fn set(&self, place: SectionRef, field: &Field, typed: &str) -> String {
        let was = self.behind(place, &field.key);
        match was.filter(|was| was.get_ref().is_table() && field.input == Input::Pairs) {
            Some(was) if !typed.trim().is_empty() => {
                self.set_pairs(place, &field.key, &field.input.shown(was), typed)
            }
            _ => self.with_value(place, &field.key, field.input.written(typed, was)),
        }
    }

    /// The text with the section's name emptied, but its key kept in position.
    #[must_use]
    pub fn unnamed(&self, place: SectionRef) -> String {
        self.with_value(place, "name", Some(quoted("")))
    }

    /// The text with a new section, and that section's place.
    #[must_use]
    pub fn add(&self, part: SectionKind, group: usize) -> (String, SectionRef) {
        let place = SectionRef { part, group, number: self.count(part, group) };
        let header = format!("{}\n", part.header());
        let list = self.list(part, group);
        let last = list.and_then(|list| list.get_ref().as_array()?.last());
        let edit = match (list, last) {
            // A list on one line, or an empty one.
            (Some(list), last) if list.get_ref().is_array() && !self.layout.is_section(list) => match last {
                Some(last) => (end(last)..end(last), ", {}".to_owned()),
                None => (list.span(), "[{}]".to_owned()),
            },
            (_, Some(last)) => self.layout.insert(self.layout.whole_end(last), &format!("\n{header}")),
            _ if part == SectionKind::Member => {
                let group = self.find(SectionRef::of(SectionKind::Group, group));
                let at = group.map_or(self.layout.text.len(), |group| self.layout.whole_end(group));
                self.layout.insert(at, &format!("\n{header}"))
            }
            _ if self.layout.text.trim().is_empty() => (0..self.layout.text.len(), header),
            _ => self.layout.insert(self.layout.text.len(), &format!("\n{header}")),
        };
        (self.changed(vec![edit]), place)
    }

    /// The text without a section and its subsections.
    #[must_use]
    pub fn remove(&self, place: SectionRef) -> String {
        self.find(place).map_or_else(
            || self.layout.text.to_owned(),
            |section| self.changed(vec![(self.all_of(section), String::new())]),
        )
    }

    /// The text without a key, which need not have a field.
    #[must_use]
    pub fn without(&self, place: SectionRef, key: &str) -> String {
        self.with_value(place, key, None)
    }

    /// The text with a section moved before its predecessor.
    #[must_use]
    pub fn earlier(&self, place: SectionRef) -> String {
        let before = place.number.checked_sub(1).and_then(|number| self.find(SectionRef { number, ..place }));
        let (Some(first), Some(second)) = (before, self.find(place)) else {
            return self.layout.text.to_owned();
        };
        let reach = |section: &Value<'_>| match self.layout.is_section(section) {
            true => self.layout.whole(section),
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
        self.changed(vec![(first, other), (second, one)])
    }

    /// The text with a key, or an entry of its table, set to a TOML value.
    fn with_value(&self, place: SectionRef, key: &str, new: Option<String>) -> String {
        let edits = match (self.find(place), new) {
            // A section without keys would be invalid.
            (Some(section), None)
                if place.part.is_single()
                    && place.part != SectionKind::Cluster
                    && super::inside(section).count() == 1
                    && self.has(place, key) =>
            {
                vec![(self.all_of(section), String::new())]
            }
            (Some(section), new) => self.edits(section, key, new),
            (None, Some(new)) if place.part.is_single() => {
                let begun = if self.layout.text.trim().is_empty() { "" } else { "\n" };
                let lines = format!("{begun}{}\n{}\n", place.part.header(), line(key, &new));
                vec![self.layout.insert(self.layout.text.len(), &lines)]
            }
            (None, _) => Vec::new(),
        };
        self.changed(edits)
    }

    fn changed(&self, edits: Vec<Edit>) -> String {
        apply(self.layout.text, edits).unwrap_or_else(|| self.layout.text.to_owned())
    }

    fn edits(&self, section: &Value<'_>, key: &str, new: Option<String>) -> Vec<Edit> {
        let Some((outer, entry)) = key.split_once('.') else { return self.entry(section, key, new) };
        let whole = |new: &String| inline([(quoted_key(entry), new.clone())]);
        let table = section.get_ref().as_table().and_then(|table| table.get(outer));
        match table {
            Some(there) if there.get_ref().is_table() => {
                let last = new.is_none() && there.get_ref().get(entry).is_some();
                let alone = last && !self.layout.is_section(there) && super::inside(there).count() == 1;
                if alone { self.entry(section, outer, None) } else { self.entry(there, entry, new) }
            }
            _ => new.map_or_else(Vec::new, |new| self.entry(section, outer, Some(whole(&new)))),
        }
    }

    /// Edits one key of a table, whether that has a header, is inline or uses dotted keys.
    fn entry(&self, table: &Value<'_>, key: &str, new: Option<String>) -> Vec<Edit> {
        let (layout, text) = (self.layout, self.layout.text);
        let inline = text[table.span().start..].starts_with('{');
        let there = table.get_ref().as_table().and_then(|table| table.get_key_value(key));
        let lines = |name: usize, value: &Value<'_>| layout.line_start(name)..layout.line_end(end(value));
        match (there, new) {
            (None, None) => Vec::new(),
            (Some((_, value)), None) if layout.is_section(value) => {
                vec![(layout.whole(value), String::new())]
            }
            (Some((name, value)), None) if inline => {
                vec![(self.cut(name.span().start..end(value)), String::new())]
            }
            (Some((name, value)), None) => vec![(lines(name.span().start, value), String::new())],
            (Some((name, value)), Some(new)) => {
                let spread = value.get_ref().is_table() && !text[value.span().start..].starts_with('{');
                match (layout.is_section(value), spread) {
                    (false, false) => vec![(value.span(), new)],
                    (is_section, _) => {
                        let old =
                            if is_section { layout.whole(value) } else { lines(name.span().start, value) };
                        vec![
                            (old, String::new()),
                            layout.insert(layout.own_end(table), &(line(key, &new) + "\n")),
                        ]
                    }
                }
            }
            (None, Some(new)) if inline => match super::inside(table).map(end).max() {
                Some(last) => vec![(last..last, format!(", {}", line(key, &new)))],
                None => vec![(table.span(), format!("{{ {} }}", line(key, &new)))],
            },
            (None, Some(new)) => {
                // Keep the dotted style.
                let first = table.get_ref().as_table().and_then(|table| table.keys().next());
                let first = first.filter(|_| !layout.is_section(table)).map(|key| key.span().start);
                let begun = first.map_or("", |first| &text[layout.line_start(first)..first]);
                let at = if first.is_some() { layout.line_end(end(table)) } else { layout.own_end(table) };
                vec![layout.insert(at, &format!("{begun}{}\n", line(key, &new)))]
            }
        }
    }

    /// The range of a section and its subsections.
    fn all_of(&self, section: &Value<'_>) -> Range<usize> {
        if self.layout.is_section(section) { self.layout.whole(section) } else { self.cut(section.span()) }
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
    fn set_pairs(&self, place: SectionRef, key: &str, was: &str, typed: &str) -> String {
        let (old, new) = (read_pairs(was), read_pairs(typed));
        let gone = old.iter().filter(|(name, _)| new.iter().all(|(other, _)| other != name));
        let gone = gone.map(|(name, _)| (name, None));
        let other =
            new.iter().filter(|pair| !old.contains(pair)).map(|(name, value)| (name, Some(quoted(value))));
        // Add before removing: a table disappears with its last entry.
        other.chain(gone).fold(self.layout.text.to_owned(), |text, (name, value)| {
            FormDocument::read(&text)
                .map_or(text.clone(), |now| now.with_value(place, &format!("{key}.{name}"), value))
        })
    }
}

/// A key with its value, or with a table that has one entry.
fn line(key: &str, value: &str) -> String {
    match key.split_once('.') {
        Some((outer, entry)) => format!("{outer} = {}", inline([(quoted_key(entry), value.to_owned())])),
        None => format!("{} = {value}", quoted_key(key)),
    }
}
