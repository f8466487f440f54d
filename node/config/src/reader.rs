//! Reads the keys of one section and reports their problems.
//!
//! A getter returns `None` both for an absent key and for an invalid one, which it reports.
//! [`Section::finish`] reports unknown keys, and missing required keys unless a misspelt key explains them.

mod values;

use std::{cell::RefCell, collections::BTreeMap};

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use crate::{
    draft::Given,
    problem::{Code, Problem},
    source::{Reading, Report, Span},
    spell::{did_you_mean, nearest, one_of},
};

/// One section of the file, or one table inside of it.
pub(crate) struct Section<'a> {
    pub(crate) reading: &'a Reading,
    /// Its label in messages: `[cluster]`, `[[server]] kiki`.
    pub(crate) what: String,
    /// Its header.
    pub(crate) span: Span,
    table: &'a DeTable<'a>,
    /// The defaults that a user type gives to absent keys.
    pub(crate) defaults: BTreeMap<String, &'a Spanned<DeValue<'a>>>,
    /// The attributes of a user type. The readers of built-in keys find these absent.
    pub(crate) shadowed: RefCell<Vec<String>>,
    /// The whole file: its keys are sections.
    pub(crate) is_file: bool,
    known_keys: RefCell<Vec<String>>,
    /// Keys that were already reported as not allowed here.
    rejected_keys: RefCell<Vec<String>>,
    missing: RefCell<Vec<(String, Problem)>>,
}

impl<'a> Section<'a> {
    pub(crate) fn new(reading: &'a Reading, what: String, span: Span, table: &'a DeTable<'a>) -> Self {
        Self {
            reading,
            what,
            span,
            table,
            defaults: BTreeMap::new(),
            shadowed: RefCell::default(),
            is_file: false,
            known_keys: RefCell::default(),
            rejected_keys: RefCell::default(),
            missing: RefCell::default(),
        }
    }

    /// Reports unknown and missing keys.
    pub(crate) fn finish(self) {
        self.report_keys(false);
    }

    /// Reports only missing keys and their misspellings, for when the set of valid keys is unknown.
    pub(crate) fn finish_missing(self) {
        self.report_keys(true);
    }

    fn report_keys(self, only_for_missing: bool) {
        let (asked, rejected_keys) = (self.known_keys.take(), self.rejected_keys.take());
        let noun = if self.is_file { "section" } else { "key" };
        let mut missing = self.missing.take();
        for key in self.table.keys() {
            let key_name: &str = key.get_ref();
            if asked.iter().chain(&rejected_keys).any(|key| key == key_name) {
                continue;
            }
            let absent = asked.iter().map(String::as_str).filter(|key| !self.table.contains_key(*key));
            // Only keys that are not there yet can have been meant.
            let near = nearest(key_name, absent);
            let before = missing.len();
            missing.retain(|(key, _)| Some(key.as_str()) != near);
            if only_for_missing && missing.len() == before {
                continue;
            }
            self.report(
                Code::UnknownKey,
                &key.span(),
                format!("unknown {noun} `{key_name}` in {}", self.what),
            )
            .found(format!("`{key_name}`"))
            .expected(one_of(asked.iter().map(String::as_str)))
            .remedy(did_you_mean(near, "remove it"));
        }
        for (_, problem) in missing {
            self.reading.add(problem);
        }
    }

    pub(crate) fn report(&self, code: Code, span: &Span, message: impl Into<String>) -> Report<'a> {
        self.reading.report(code, span, message)
    }

    /// Reports the value of a key. `fault` follows the key's label: "is too long".
    pub(crate) fn report_value(&self, code: Code, key: &str, fault: &str) -> Report<'a> {
        self.report(code, &self.value_span(key), format!("{} {fault}", self.label(key)))
    }

    /// Marks a key as required.
    pub(crate) fn require(&self, key: &str, example: &str) {
        if self.table.contains_key(key) || self.defaults.contains_key(key) {
            return;
        }
        let problem = self
            .reading
            .problem(Code::Missing, &self.span, format!("{} has no `{key}`", self.what))
            .expected(format!("the {} `{key}`", if self.is_file { "section" } else { "key" }))
            .remedy(format!("add {example}"));
        let missing = if self.is_file { format!("/{key}") } else { key.to_owned() };
        let problem = Problem { missing: Some(missing), ..problem };
        self.missing.borrow_mut().push((key.to_owned(), problem));
    }

    pub(crate) fn get(&self, key: &str) -> Option<&'a Spanned<DeValue<'a>>> {
        if self.is_shadowed(key) {
            return None;
        }
        let mut asked = self.known_keys.borrow_mut();
        if !asked.iter().any(|one| one == key) {
            asked.push(key.to_owned());
        }
        self.table.get(key).or_else(|| self.defaults.get(key).copied())
    }

    /// The place and the strings of a key that was read and found valid; `None` if it is absent.
    pub(crate) fn given(&self, key: &str) -> Option<Given> {
        let value = self.get(key)?;
        let text_of = |value: &Spanned<DeValue<'_>>| {
            Some(Spanned::new(value.span(), value.get_ref().as_str()?.to_owned()))
        };
        let text = text_of(value);
        let names = match value.get_ref().as_array() {
            Some(list) => list.iter().filter_map(text_of).collect(),
            None => text.iter().flat_map(values::split_names).collect(),
        };
        Some(Given { key_span: self.key_span(key), value_span: value.span(), text, names })
    }

    /// Puts these keys first where an error lists the valid ones.
    pub(crate) fn list_first(&self, keys: &[&str]) {
        for key in keys {
            self.get(key);
        }
    }

    /// Whether the key is set in this section, rather than by a default.
    pub(crate) fn has_key(&self, key: &str) -> bool {
        self.table.contains_key(key) && !self.is_shadowed(key)
    }

    fn is_shadowed(&self, key: &str) -> bool {
        self.shadowed.borrow().iter().any(|name| name == key)
    }

    /// Rejects a key that is valid elsewhere, but not here.
    pub(crate) fn refuse(&self, key: &str, message: String, expected: &str, remedy: &str) {
        self.rejected_keys.borrow_mut().push(key.to_owned());
        if self.has_key(key) {
            self.report(Code::NotOfThisType, &self.key_span(key), message)
                .found(format!("`{key}`"))
                .expected(expected)
                .remedy(remedy);
        }
    }

    /// The span of the key's name; of the section's header if the key is absent.
    pub(crate) fn key_span(&self, key: &str) -> Span {
        self.table.get_key_value(key).map_or_else(|| self.span.clone(), |(key, _)| key.span())
    }

    /// The span of a key's value; of the section's header if the key is absent.
    pub(crate) fn value_span(&self, key: &str) -> Span {
        self.get(key).map_or_else(|| self.span.clone(), Spanned::span)
    }

    /// Each key with its value, when the keys are names that the user chose.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (Spanned<String>, &'a Spanned<DeValue<'a>>)> {
        self.table.iter().map(|(key, value)| (Spanned::new(key.span(), key.get_ref().to_string()), value))
    }

    /// A table under one key: `key = { … }` or `[section.key]`.
    pub(crate) fn table(&self, key: &str, example: &str) -> Option<Section<'a>> {
        let value = self.get(key)?;
        match value.get_ref() {
            DeValue::Table(table) => {
                let what = format!("`{key}` of {}", self.what);
                Some(Section::new(self.reading, what, self.key_span(key), table))
            }
            _ => self.wrong_type(value, &self.label(key), example),
        }
    }

    /// The tables in this one, under names that the user chose. Reports the entries that are not tables.
    pub(crate) fn named_tables(
        &self,
        expected: &str,
    ) -> impl Iterator<Item = (Spanned<String>, Section<'a>)> {
        self.entries().filter_map(move |(name, value)| {
            let what = self.entry_label(&name);
            let DeValue::Table(table) = value.get_ref() else {
                return self.wrong_type(value, &what, expected);
            };
            let section = Section::new(self.reading, what, name.span(), table);
            Some((name, section))
        })
    }

    /// The sections `[[key]]`, named after their number until their name is known.
    pub(crate) fn tables(&self, key: &str, header: &str) -> Vec<Section<'a>> {
        let Some(value) = self.get(key) else { return Vec::new() };
        let expected = format!("sections that begin with `{header}`");
        let DeValue::Array(list) = value.get_ref() else {
            let message = format!("`{key}` must be a list of sections");
            self.report(Code::WrongType, &value.span(), message)
                .found(describe(value.get_ref()))
                .expected(&expected)
                .remedy(format!("start each one with `{header}`, in double brackets"));
            return Vec::new();
        };
        if list.is_empty() {
            self.report(Code::Missing, &value.span(), format!("{} has no `{key}`", self.what))
                .found("an empty list")
                .expected(&expected)
                .remedy(format!("add at least one `{header}`"));
        }
        let mut sections = Vec::new();
        for entry in list {
            match entry.get_ref() {
                DeValue::Table(table) => {
                    let name = table.get("name").and_then(|name| name.get_ref().as_str());
                    let number = || format!("number {}", sections.len() + 1);
                    let what = format!("{header} {}", name.map_or_else(number, ToOwned::to_owned));
                    sections.push(Section::new(self.reading, what, entry.span(), table));
                }
                _ => {
                    let _: Option<()> = self.wrong_type(entry, &format!("an entry of `{key}`"), &expected);
                }
            }
        }
        sections
    }
}

/// Reports a feature that this version lacks.
pub(crate) fn unsupported(reading: &Reading, span: &Span, what: &str, remedy: &str) {
    let message = format!("not supported by this version: {what}");
    reading.report(Code::NotSupported, span, message).remedy(remedy);
}

/// Describes a value for an error message.
pub(crate) fn describe(value: &DeValue<'_>) -> String {
    match value {
        DeValue::String(text) => format!("the string {text:?}"),
        DeValue::Integer(number) => format!("the number `{number}`"),
        DeValue::Float(number) => format!("the number `{number}`"),
        DeValue::Boolean(yes) => format!("`{yes}`"),
        DeValue::Datetime(date) => format!("the date `{date}`"),
        DeValue::Array(_) => "a list".to_owned(),
        DeValue::Table(_) => "a table".to_owned(),
    }
}
