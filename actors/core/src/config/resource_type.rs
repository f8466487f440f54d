//! User-defined resource types: a name, a base type, and attributes with defaults.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::ids::TypeName;

/// A user-defined type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TypeConfig {
    pub comment: String,
    /// The type that it inherits from.
    pub base: TypeName,
    /// The attributes that it adds or overrides, by lower-case name.
    pub attributes: BTreeMap<String, AttributeConfig>,
}

/// One attribute of a type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttributeConfig {
    pub kind: ValueKind,
    pub default: Option<Value>,
    pub required: bool,
    /// The inclusive bounds, for integers and durations (in milliseconds).
    pub range: Option<(i64, i64)>,
    pub comment: String,
}

/// The data type of an attribute.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ValueKind {
    String,
    Integer,
    Boolean,
    /// Stored in milliseconds.
    Duration,
}

/// A value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Value {
    String(String),
    Integer(i64),
    Boolean(bool),
    /// In milliseconds.
    Duration(u64),
}

impl fmt::Display for Value {
    /// The form in a script's environment, with durations in seconds.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::String(text) => f.write_str(text),
            Self::Integer(number) => number.fmt(f),
            Self::Boolean(yes) => f.write_str(if *yes { "1" } else { "0" }),
            Self::Duration(millis) if millis % 1000 == 0 => (millis / 1000).fmt(f),
            Self::Duration(millis) => write!(f, "{}.{:03}", millis / 1000, millis % 1000),
        }
    }
}
