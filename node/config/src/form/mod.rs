//! Presents a configuration file as forms: the fields, their values, and the field that each problem belongs
//! to. The file's text is the only state. Changing a field edits that text, and preserves comments and order.
//!
//! | module | purpose |
//! |---|---|
//! | `section_ref` | identifies a section: `server/1` is the second `[[server]]` |
//! | `fields` | the fields of each section |
//! | `reference` | the same for the manual |
//! | `choices` | the options of fields |
//! | `input` | converts between form input and TOML |
//! | `change` | edits one field or section |
//! | `rename` | updates the references to a renamed definition |

mod change;
pub(crate) mod choices;
mod fields;
mod input;
mod reference;
mod rename;
mod section_ref;

use std::collections::BTreeSet;

use tasuki_core::config::type_tree::TypeTree;
use toml::{Spanned, de::DeTable};

pub use self::{
    fields::{Field, FieldGroup, cluster_fields, exec_fields},
    input::{Choice, Input, listed, names, program},
    reference::reference_fields,
    section_ref::{SectionKind, SectionRef},
};
use crate::{
    layout::{Layout, Value, child_values, value_end},
    problem::Problem,
    reader::Section,
    section::{resource_type, types},
    source::{Reading, Source},
};

/// A file that is valid TOML, though not necessarily a valid configuration.
pub struct FormDocument<'a> {
    layout: Layout<'a>,
    root: Spanned<DeTable<'a>>,
}

impl<'a> FormDocument<'a> {
    /// `None` if the text is not valid TOML.
    #[must_use]
    pub fn read(text: &'a str) -> Option<Self> {
        Some(Self { layout: Layout { text }, root: DeTable::parse(text).ok()? })
    }

    /// The number of sections of a kind. `group` applies to members only.
    #[must_use]
    pub fn count(&self, part: SectionKind, group: usize) -> usize {
        let list = self.list(part, group);
        list.map_or(0, |list| list.get_ref().as_array().map_or(1, |list| list.len()))
    }

    /// Every section of a kind.
    #[must_use]
    pub fn places(&self, part: SectionKind) -> Vec<SectionRef> {
        let groups = if part == SectionKind::Member { self.count(SectionKind::Group, 0) } else { 1 };
        let of = |group| (0..self.count(part, group)).map(move |number| SectionRef { part, group, number });
        (0..groups).flat_map(of).collect()
    }

    /// The name that a section gives to what it defines.
    #[must_use]
    pub fn name(&self, section_ref: SectionRef) -> String {
        self.text_of(section_ref, "name")
    }

    /// The string value of a key; empty if there is none.
    #[must_use]
    pub fn text_of(&self, section_ref: SectionRef, key: &str) -> String {
        let value = self.find(section_ref).and_then(|section| section.get_ref().as_table()?.get(key));
        value.and_then(|value| value.get_ref().as_str()).unwrap_or_default().to_owned()
    }

    /// The value of a field as its form shows it; empty if the key is absent.
    #[must_use]
    pub fn value(&self, section_ref: SectionRef, field: &Field) -> String {
        self.lookup(section_ref, &field.key).map_or_else(String::new, |value| field.input.format_value(value))
    }

    /// Whether the key is set.
    #[must_use]
    pub fn has(&self, section_ref: SectionRef, key: &str) -> bool {
        self.lookup(section_ref, key).is_some()
    }

    /// The keys of the table at `key`, in file order.
    #[must_use]
    pub fn entries(&self, section_ref: SectionRef, key: &str) -> Vec<String> {
        let table = self.lookup(section_ref, key).and_then(|value| value.get_ref().as_table());
        let mut keys: Vec<_> = table.into_iter().flat_map(|table| table.keys()).collect();
        keys.sort_by_key(|key| key.span().start);
        keys.into_iter().map(|key| key.get_ref().to_string()).collect()
    }

    /// Whether a field's value has the wrong TOML type, such as a number in quotes.
    #[must_use]
    pub fn is_misspelt(&self, section_ref: SectionRef, field: &Field) -> bool {
        self.lookup(section_ref, &field.key).is_some_and(|value| !field.input.matches_type(value))
    }

    /// The section and key that a problem belongs to.
    #[must_use]
    pub fn belongs(&self, problem: &Problem) -> Option<(SectionRef, String)> {
        if let Some(section) = problem.missing.as_deref().and_then(|missing| missing.strip_prefix('/')) {
            let part = SectionKind::ALL
                .into_iter()
                .find(|part| *part != SectionKind::Member && part.word() == section)?;
            return Some((SectionRef::of(part, 0), String::new()));
        }
        let at = self.offset(problem.line?, problem.column?);
        let (_, section_ref, section) = SectionKind::ALL
            .into_iter()
            .flat_map(|part| self.places(part))
            .filter_map(|section_ref| Some((section_ref, self.find(section_ref)?)))
            .map(|(section_ref, section)| (section.span().start, section_ref, section))
            .filter(|(start, _, section)| *start <= at && at <= self.layout.section_end(section))
            .max_by_key(|(start, ..)| *start)?;
        if let Some(missing) = &problem.missing {
            return Some((section_ref, missing.clone()));
        }
        let within = |table: &DeTable<'_>| {
            let mut keys = table.iter();
            let of =
                keys.find(|(key, value)| key.span().start <= at && at < value_end(value).max(key.span().end));
            of.map(|(key, _)| key.get_ref().to_string())
        };
        let table = section.get_ref().as_table()?;
        let Some(key) = within(table) else { return Some((section_ref, String::new())) };
        let entry = table.get(key.as_str()).and_then(|value| within(value.get_ref().as_table()?));
        Some((section_ref, entry.map_or(key.clone(), |entry| format!("{key}.{entry}"))))
    }

    /// The section that a place names.
    fn find(&self, section_ref: SectionRef) -> Option<&Value<'a>> {
        let list = self.list(section_ref.part, section_ref.group)?;
        match list.get_ref().as_array() {
            Some(list) => list.get(section_ref.number),
            None => (section_ref.number == 0).then_some(list),
        }
    }

    fn list(&self, part: SectionKind, group: usize) -> Option<&Value<'a>> {
        if part != SectionKind::Member {
            return self.root.get_ref().get(part.word());
        }
        let group = SectionRef { part: SectionKind::Group, group: 0, number: group };
        self.find(group)?.get_ref().as_table()?.get("resource")
    }

    /// The value of a key, or of an entry of its table: `addresses.public`.
    fn lookup(&self, section_ref: SectionRef, key: &str) -> Option<&Value<'a>> {
        let table = self.find(section_ref)?.get_ref().as_table()?;
        match key.split_once('.') {
            Some((outer, entry)) => table.get(outer)?.get_ref().as_table()?.get(entry),
            None => table.get(key),
        }
    }

    /// The types that resources of this file can have.
    fn types(&self) -> TypeTree {
        let reading = Reading::new(Source::new("", self.layout.text), BTreeSet::new());
        let file = Section::new(&reading, String::new(), 0..0, self.root.get_ref());
        let (drafts, _) = resource_type::read_all(file.tables("type", "[[type]]"));
        TypeTree::new(&types::configs(&drafts)).unwrap_or_else(|_| TypeTree::built_in())
    }

    /// The byte offset of a line and column, both counted from 1.
    fn offset(&self, line: usize, column: usize) -> usize {
        let before = self.layout.text.split_inclusive('\n').take(line - 1).map(str::len).sum::<usize>();
        let line = &self.layout.text[before..];
        before + line.char_indices().nth(column - 1).map_or(line.len(), |(at, _)| at)
    }

    /// The names of all sections of a kind.
    fn names(&self, part: SectionKind) -> Vec<String> {
        let names = self.places(part).into_iter().map(|section_ref| self.name(section_ref));
        names.filter(|name| !name.is_empty()).collect()
    }
}

// Former names.
#[doc(hidden)]
pub use self::{FieldGroup as Shelf, FormDocument as Written, SectionKind as Part, SectionRef as Place};
