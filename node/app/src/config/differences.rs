//! Lists the places in which two configurations differ.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value;
use tasuki_core::config::ClusterConfig;

/// One difference. It has no values, because they may be secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ConfigDifference {
    /// The keys that lead to it in `config show --json`, joined by dots.
    pub path: String,
    /// `added`, `removed` or `modified`.
    pub change: &'static str,
}

/// The differences, in the order of their paths. Something that is added or removed is listed once, as a whole.
#[must_use]
pub fn between(old: &ClusterConfig, new: &ClusterConfig) -> Vec<ConfigDifference> {
    let value = |config: &ClusterConfig| serde_json::to_value(config).unwrap_or_default();
    let mut found = Vec::new();
    compare(String::new(), &value(old), &value(new), &mut found);
    found
}

fn compare(path: String, old: &Value, new: &Value, found: &mut Vec<ConfigDifference>) {
    let change = match (old, new) {
        _ if old == new => return,
        (Value::Object(old_keys), Value::Object(new_keys)) => {
            for key in old_keys.keys().chain(new_keys.keys()).collect::<BTreeSet<_>>() {
                let below = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                compare(below, &old[key], &new[key], found);
            }
            return;
        }
        (Value::Null, _) => "added",
        (_, Value::Null) => "removed",
        _ => "modified",
    };
    found.push(ConfigDifference { path, change });
}
