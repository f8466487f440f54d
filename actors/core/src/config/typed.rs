//! The generic form of a table-driven resource ([`crate::types`]) or of a probe: a type name and its values.

use std::{collections::BTreeMap, path::Path, time::Duration};

use serde::{Deserialize, Serialize};

use super::Value;
use crate::ids::{ServerName, TypeName};

/// The values of a table-driven type, with defaults filled in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TypedConfig {
    /// The built-in type, or the kind of probe.
    pub name: TypeName,
    /// Its values, by the names of their attributes.
    pub values: BTreeMap<String, Value>,
    /// Overrides for individual servers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub per_server: BTreeMap<ServerName, BTreeMap<String, Value>>,
}

impl TypedConfig {
    /// A copy with one server's overrides applied, and the others dropped.
    #[must_use]
    pub fn on(&self, server: &ServerName) -> Self {
        let mut values = self.values.clone();
        values.extend(self.per_server.get(server).cloned().unwrap_or_default());
        Self { name: self.name.clone(), values, per_server: BTreeMap::new() }
    }

    /// Empty if unset.
    #[must_use]
    pub fn text(&self, attribute: &str) -> &str {
        match self.values.get(attribute) {
            Some(Value::String(text)) => text,
            _ => "",
        }
    }

    /// `None` if unset or empty.
    #[must_use]
    pub fn path(&self, attribute: &str) -> Option<&Path> {
        Some(self.text(attribute)).filter(|text| !text.is_empty()).map(Path::new)
    }

    /// A space-separated list.
    pub fn names(&self, attribute: &str) -> impl Iterator<Item = &str> {
        self.text(attribute).split(' ').filter(|name| !name.is_empty())
    }

    /// `false` if unset.
    #[must_use]
    pub fn flag(&self, attribute: &str) -> bool {
        self.values.get(attribute) == Some(&Value::Boolean(true))
    }

    /// An integer, or a size in bytes.
    #[must_use]
    pub fn number(&self, attribute: &str) -> Option<i64> {
        match self.values.get(attribute) {
            Some(Value::Integer(number)) => Some(*number),
            _ => None,
        }
    }

    /// Zero if unset.
    #[must_use]
    pub fn time(&self, attribute: &str) -> Duration {
        match self.values.get(attribute) {
            Some(Value::Duration(millis)) => Duration::from_millis(*millis),
            _ => Duration::ZERO,
        }
    }
}
