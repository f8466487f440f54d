//! Redacts secrets from everyone but administrators: those of fencing devices, receivers, agent parameters
//! and environment variables.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize as _, Serialize};
use serde_json::Value;
use tasuki_core::{
    config::{ClusterConfig, FenceConfig, HIDDEN, Notify, hide_passwords, is_secret},
    registry::State,
    types::PARAMETER,
};

use super::{Caller, Role};

/// Every secret in the current and the stored configurations, for redacting other text.
pub struct Secrets(Vec<String>);

impl Secrets {
    /// Sorted longest first, because one secret may contain another.
    #[must_use]
    pub fn of(state: &State) -> Self {
        let mut found = BTreeSet::new();
        let now = state.config();
        for config in now.iter().chain(state.versions.iter().map(|version| &version.config)) {
            let fences = config.settings.fences.values().map(|fence| json(&fence.kind));
            let members = config.groups.values().flat_map(|group| group.resources.values());
            let alone = config.resources.values().map(|definition| &definition.resource);
            let resources = members.chain(alone).map(|resource| json(&resource.kind));
            fences.chain(resources).for_each(|value| collect(&value, &mut found));
        }
        let passwords = state.access.iter().flat_map(|access| access.value.passwords.values());
        found.extend(passwords.map(|password| password.digest.clone()));
        // Redacting trivial values would make text unreadable: `passive = "true"` is not a password.
        let plain =
            |secret: &String| secret.len() < 4 || ["true", "false", "none"].contains(&secret.as_str());
        let mut found: Vec<String> = found.into_iter().filter(|secret| !plain(secret)).collect();
        found.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        Self(found)
    }

    #[cfg(test)]
    pub(super) fn from_values(mut secrets: Vec<String>) -> Self {
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        Self(secrets)
    }

    /// Drains `text` and returns it redacted. Trailing bytes that may begin a secret stay in `text`, unless
    /// the file has `ended`.
    pub(super) fn drain_redacted(&self, text: &mut Vec<u8>, ended: bool) -> Vec<u8> {
        let longest = self.0.first().map_or(1, String::len);
        let safe_len = if ended { text.len() } else { (text.len() + 1).saturating_sub(longest) };
        let mut begins = [false; 256];
        for first in self.0.iter().filter_map(|secret| secret.as_bytes().first()) {
            begins[usize::from(*first)] = true;
        }
        let (mut masked, mut at) = (Vec::with_capacity(safe_len), 0);
        while at < safe_len {
            let rest = &text[at..];
            let secret = self.0.iter().filter(|_| begins[usize::from(rest[0])]);
            match secret.map(String::as_bytes).find(|secret| rest.starts_with(secret)) {
                Some(secret) => {
                    masked.extend_from_slice(HIDDEN.as_bytes());
                    at += secret.len();
                }
                None => {
                    masked.push(rest[0]);
                    at += 1;
                }
            }
        }
        text.drain(..at);
        masked
    }

    /// Redacts text for this caller's role.
    #[must_use]
    pub fn shown_to(&self, by: &Caller, text: String) -> String {
        if by.role >= Role::Admin {
            return text;
        }
        self.0
            .iter()
            .filter(|secret| text.contains(*secret))
            .fold(text.clone(), |text, secret| text.replace(secret, HIDDEN))
    }
}

fn json(value: &impl Serialize) -> Value {
    serde_json::to_value(value).unwrap_or_default()
}

/// Collects the values of agent parameters and variables whose names mark them as secret.
fn collect(value: &Value, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(entries) => {
            for (name, value) in entries {
                match value {
                    Value::String(secret) if is_secret(name) => _ = found.insert(secret.clone()),
                    // A value of a resource type: {"string": "…"}.
                    Value::Object(inner) if is_secret(name) => {
                        found.extend(inner.values().filter_map(Value::as_str).map(str::to_owned));
                    }
                    other => collect(other, found),
                }
            }
        }
        Value::Array(list) => list.iter().for_each(|value| collect(value, found)),
        _ => {}
    }
}

/// The configuration as this caller may see it.
#[must_use]
pub fn shown_to(by: &Caller, config: &ClusterConfig) -> ClusterConfig {
    if by.role < Role::Admin { without(config) } else { config.clone() }
}

/// The configuration without secrets.
#[must_use]
pub fn without(config: &ClusterConfig) -> ClusterConfig {
    let mut config = config.clone();
    for fence in config.settings.fences.values_mut() {
        *fence = fence.hidden();
    }
    hide_agent_secrets(&mut config);
    config.settings.notify.hide_secrets();
    config
}

/// Redacts the secrets that are passed to agents.
fn hide_agent_secrets(config: &mut ClusterConfig) {
    let members = config.groups.values_mut().flat_map(|group| group.resources.values_mut());
    let alone = config.resources.values_mut().map(|definition| &mut definition.resource);
    members.chain(alone).for_each(|resource| resource.kind.hide_secrets());
}

/// The registry without secrets, for an exported snapshot.
#[must_use]
pub fn hidden(state: &State) -> State {
    let mut state = state.clone();
    let hide = |fence: &mut FenceConfig| *fence = fence.hidden();
    if let Some(settings) = &mut state.settings {
        settings.value.fences.values_mut().for_each(hide);
        settings.value.notify.hide_secrets();
    }
    if let Some(access) = &mut state.access {
        access.value.passwords.clear();
    }
    for config in state.groups.values_mut().filter_map(|entry| entry.config.as_mut()) {
        config.value.resources.values_mut().for_each(|resource| resource.kind.hide_secrets());
    }
    for definition in state.definitions.values_mut() {
        definition.value.resource.kind.hide_secrets();
    }
    for version in &mut state.versions {
        let version = Arc::make_mut(version);
        (version.config, version.text) = (without(&version.config), None);
    }
    state
}

/// Redacts a registry object in JSON form.
pub fn hide(value: &mut Value) {
    match value {
        Value::Object(entries) => {
            for (name, value) in entries {
                if ["parameters", "environment"].contains(&name.as_str())
                    && let Value::Object(parameters) = value
                {
                    for (_, secret) in parameters.iter_mut().filter(|(name, _)| is_secret(name)) {
                        *secret = Value::String(HIDDEN.to_owned());
                    }
                } else if name == "notify"
                    && value.is_object()
                    && let Ok(mut notify) = Notify::deserialize(&*value)
                {
                    notify.hide_secrets();
                    *value = json(&notify);
                } else if name == "digest" && value.as_str().is_some_and(|digest| digest.starts_with('$')) {
                    // A password hash would allow offline guessing.
                    *value = Value::String(HIDDEN.to_owned());
                } else if name.strip_prefix(PARAMETER).is_some_and(is_secret) {
                    *value = Value::String(HIDDEN.to_owned());
                } else if ["start", "stop", "recover", "command"].contains(&name.as_str())
                    && let Ok(mut command) = Vec::<String>::deserialize(&*value)
                {
                    hide_passwords(&mut command);
                    *value = command.into();
                } else {
                    hide(value);
                }
            }
        }
        Value::Array(list) => list.iter_mut().for_each(hide),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn program_output_shows_passwords_only_to_administrators() {
        let mut found = BTreeSet::new();
        let kinds = serde_json::json!([
            {"environment": {"PGPASSWORD": "hunter2", "PGHOST": "db.example"}},
            {"values": {"parameters.passwd": {"string": "hunter2-old"}, "parameters.ip": {"string": "10.0.0.9"}}},
        ]);
        collect(&kinds, &mut found);
        let secrets = Secrets(found.into_iter().rev().collect());
        let shown = |role| {
            let by = Caller { name: "mei".into(), role };
            secrets.shown_to(&by, "+ psql -h db.example # hunter2, hunter2-old".to_owned())
        };
        assert_eq!(shown(Role::Operator), "+ psql -h db.example # ***, ***");
        assert!(shown(Role::Admin).ends_with("# hunter2, hunter2-old"));
    }

    #[test]
    fn passwords_are_hidden_wherever_they_stand() {
        let text = r#"{"fences":{"ipmi":{"kind":{"kind":"agent","parameters":
            {"ip":"10.0.0.9","passwd":"hunter2"}}}},"more":[{"parameters":{"password":"hunter2"}}],
            "exec":{"environment":{"PGPASSWORD":"hunter2"},"start":["app","--password=hunter2"],"stop":null,
                "check":{"command":["sh","-c","PGPASSWORD=hunter2 psql"]}},
            "values":{"parameters.passwd":{"string":"hunter2"},"parameters.ip":{"string":"10.0.0.9"}},
            "notify":{"ping":{"endpoint":{"url":"https://10.0.0.8?key=hunter2"},"interval":1000},
                "receivers":{"chat":{"http":{"format":"webhook","endpoint":{"url":"https://10.0.0.7/hunter2/a"},
                "template":"hunter2","wanted":{"kinds":[]}}}}},
            "passwords":{"mei":{"digest":"$pbkdf2-sha256$i=600000$hunter2$hunter2"}}}"#;
        let mut value: Value = serde_json::from_str(text).unwrap();
        hide(&mut value);
        let shown = value.to_string();
        assert!(
            shown.contains("10.0.0.9")
                && shown.contains("https://10.0.0.7/***")
                && !shown.contains("hunter2"),
            "{shown}"
        );
    }
}
