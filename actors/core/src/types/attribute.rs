//! The attributes of built-in types: name, kind of value, default and range.

use crate::config::{Value, ValueKind, dependency_syntax::Side, spelling::one_of};

/// One attribute of a built-in type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BuiltIn {
    /// Its key in the configuration file.
    pub name: &'static str,
    pub kind: AttributeKind,
    pub default: Preset,
    /// The inclusive bounds; in milliseconds for durations.
    pub range: Option<(i64, i64)>,
    pub required: bool,
    /// It can be overridden in `per_server`.
    pub per_server: bool,
    /// Only types that run programs have it.
    pub of_programs: bool,
    /// The description for users.
    pub doc: &'static str,
}

/// The syntax of an attribute's values; more specific than [`ValueKind`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttributeKind {
    Value(ValueKind),
    /// One of these words.
    Word(&'static [&'static str]),
    /// A number, or this word.
    NumberOr(&'static str),
    /// Names, separated by spaces where they are one text.
    Names(&'static str),
    /// Dependencies on one line.
    Dependencies(Side),
    /// A program and its arguments.
    Command,
    /// An IP address, optionally with its interface.
    Address,
    /// An absolute path.
    Path,
    /// A size in bytes.
    Size,
    /// Names and values that only the agent interprets.
    Parameters,
    /// A nested table.
    Table,
}

impl AttributeKind {
    /// The [`ValueKind`] in which it is stored.
    #[must_use]
    pub fn as_value(self) -> ValueKind {
        match self {
            Self::Value(kind) => kind,
            Self::Size => ValueKind::Integer,
            _ => ValueKind::String,
        }
    }

    /// A description of the valid values, for messages.
    #[must_use]
    pub fn expected(self) -> String {
        match self {
            Self::Value(kind) => kind.expected().to_owned(),
            Self::Word(keywords) => one_of(keywords.iter().copied()),
            Self::NumberOr(keyword) => format!("a whole number or `{keyword}`"),
            Self::Names(of) => format!("names of {of}"),
            Self::Dependencies(Side::Start) => "start dependencies as in `hard(db) pullup(db)`".to_owned(),
            Self::Dependencies(Side::Stop) => "stop dependencies as in `hard(db)`".to_owned(),
            Self::Command => "a program and its arguments".to_owned(),
            Self::Address => "an address, `ADDRESS` or `ADDRESS%DEVICE`".to_owned(),
            Self::Path => "a path that begins with `/`".to_owned(),
            Self::Size => "a size with its unit, such as `4 GiB`".to_owned(),
            Self::Parameters => "a table `{ NAME = VALUE, … }`".to_owned(),
            Self::Table => "a table".to_owned(),
        }
    }
}

impl ValueKind {
    /// A description of the valid values, for messages.
    #[must_use]
    pub fn expected(self) -> &'static str {
        match self {
            Self::String => "text",
            Self::Integer => "a whole number",
            Self::Boolean => "true or false",
            Self::Duration => "a duration with its unit, such as `30s`",
        }
    }
}

/// A default value that can be written in a `const`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preset {
    Nothing,
    Number(i64),
    Flag(bool),
    Text(&'static str),
    Seconds(u64),
}

impl Preset {
    #[must_use]
    pub fn value(self) -> Option<Value> {
        match self {
            Self::Nothing => None,
            Self::Number(number) => Some(Value::Integer(number)),
            Self::Flag(yes) => Some(Value::Boolean(yes)),
            Self::Text(text) => Some(Value::String(text.to_owned())),
            Self::Seconds(seconds) => Some(Value::Duration(seconds * 1000)),
        }
    }
}

pub(super) const STRING: AttributeKind = AttributeKind::Value(ValueKind::String);
pub(super) const INTEGER: AttributeKind = AttributeKind::Value(ValueKind::Integer);
pub(super) const BOOLEAN: AttributeKind = AttributeKind::Value(ValueKind::Boolean);
pub(super) const DURATION: AttributeKind = AttributeKind::Value(ValueKind::Duration);

/// A day in milliseconds: the limit of timeouts and intervals.
pub(super) const DAY_MS: i64 = 24 * 3600 * 1000;
/// A year, in milliseconds.
pub(super) const YEAR_MS: i64 = 365 * DAY_MS;

/// One row of a type's table.
pub(super) const fn attribute(name: &'static str, kind: AttributeKind, doc: &'static str) -> BuiltIn {
    BuiltIn {
        name,
        kind,
        default: Preset::Nothing,
        range: None,
        required: false,
        per_server: false,
        of_programs: false,
        doc,
    }
}

impl BuiltIn {
    pub(super) const fn default(self, default: Preset) -> Self {
        Self { default, ..self }
    }

    pub(super) const fn range(self, least: i64, greatest: i64) -> Self {
        Self { range: Some((least, greatest)), ..self }
    }

    pub(super) const fn required(self) -> Self {
        Self { required: true, ..self }
    }

    pub(super) const fn per_server(self) -> Self {
        Self { per_server: true, ..self }
    }

    pub(super) const fn of_programs(self) -> Self {
        Self { of_programs: true, ..self }
    }

    /// Its name in Oracle Clusterware and in scripts.
    #[must_use]
    pub fn reference(&self) -> String {
        if self.name == "comment" { "DESCRIPTION".to_owned() } else { self.name.to_uppercase() }
    }
}
