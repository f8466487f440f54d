//! Redacts secrets from everyone but administrators: those of fencing devices, receivers, agent parameters
//! and environment variables.

use std::{
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use serde::{Deserialize as _, Serialize};
use serde_json::Value;
use tasuki_core::{
    config::{
        ClusterConfig, FenceConfig, HIDDEN, MonitorKind, Notify, ResourceKind, hide_passwords, is_secret,
    },
    ids::{GroupName, ResourceName, Revision},
    internal::added_keys,
    registry::State,
    secrets::{SecretValues, hide_variable},
    types::PARAMETER,
};

use super::{Caller, Role};

/// Redacts stored text once for each state of the registry, however many requests show it.
#[derive(Default)]
pub(super) struct RedactionCache(Mutex<LastRedaction>);

#[derive(Default)]
struct LastRedaction {
    configured: Option<Revision>,
    secrets: SecretValues,
    source: Weak<State>,
    redacted: Arc<State>,
}

impl RedactionCache {
    pub(super) fn redact(&self, state: Arc<State>) -> Arc<State> {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if last.source.as_ptr() == Arc::as_ptr(&state) {
            return last.redacted.clone();
        }
        let configured = Some(state.config_revision());
        if last.configured != configured {
            last.secrets = SecretValues::configured(&state).sparing_names(&state);
            last.configured = configured;
        }
        if last.secrets.values().is_empty() {
            return state;
        }
        last.redacted = Arc::new(last.secrets.redact(&state));
        last.source = Arc::downgrade(&state);
        last.redacted.clone()
    }
}

pub(super) fn environment_file(state: &State, unit: &GroupName, resource: &ResourceName) -> Option<PathBuf> {
    match &state.groups.get(unit)?.config.as_ref()?.value.resources.get(resource)?.kind {
        ResourceKind::Exec(exec) => exec.environment_file.clone(),
        _ => None,
    }
}

/// Every secret in the current and the stored configurations, for redacting other text.
pub struct Secrets(pub(super) SecretValues);

impl Secrets {
    #[must_use]
    pub fn of(state: &State) -> Self {
        let passwords = state.access.iter().flat_map(|access| access.value.passwords.values());
        Self(SecretValues::configured(state)).with(passwords.map(|password| password.digest.clone()))
    }

    pub(super) fn with(&self, more: impl IntoIterator<Item = String>) -> Self {
        Self(self.0.values().iter().cloned().chain(more).collect())
    }

    /// Drains `text` and returns it redacted. Trailing bytes that may begin a secret stay in `text`, unless
    /// the file has `ended`.
    pub(super) fn drain_redacted(&self, text: &mut Vec<u8>, ended: bool) -> Vec<u8> {
        let longest = self.0.values().first().map_or(1, String::len);
        let safe_len = if ended { text.len() } else { (text.len() + 1).saturating_sub(longest) };
        let mut begins = [false; 256];
        for first in self.0.values().iter().filter_map(|secret| secret.as_bytes().first()) {
            begins[usize::from(*first)] = true;
        }
        let (mut masked, mut at) = (Vec::with_capacity(safe_len), 0);
        while at < safe_len {
            let rest = &text[at..];
            let secret = self.0.values().iter().filter(|_| begins[usize::from(rest[0])]);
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
        if by.role >= Role::Admin { text } else { self.0.mask(&text) }
    }
}

fn json(value: &impl Serialize) -> Value {
    serde_json::to_value(value).unwrap_or_default()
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
    config.monitors.values_mut().for_each(|monitor| hide_monitor_secrets(&mut monitor.kind));
    config.settings.notify.hide_secrets();
    config
}

/// Redacts the secrets that are passed to agents.
fn hide_agent_secrets(config: &mut ClusterConfig) {
    let members = config.groups.values_mut().flat_map(|group| group.resources.values_mut());
    let alone = config.resources.values_mut().map(|definition| &mut definition.resource);
    members.chain(alone).for_each(|resource| resource.kind.hide_secrets());
    config.types.values_mut().for_each(|entry| added_keys::hide_secrets(&mut entry.comment));
}

fn hide_monitor_secrets(kind: &mut MonitorKind) {
    if let MonitorKind::Exec { command, .. } = kind {
        hide_passwords(command);
    }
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
    state.types.values_mut().for_each(|entry| added_keys::hide_secrets(&mut entry.value.comment));
    state.monitors.values_mut().for_each(|entry| hide_monitor_secrets(&mut entry.config.value.kind));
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
                    for (name, value) in parameters {
                        hide_json_variable(name, value);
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
                } else if let ("comment", Value::String(comment)) = (name.as_str(), &mut *value) {
                    added_keys::hide_secrets(comment);
                } else if let Some(name) = name.strip_prefix(PARAMETER) {
                    hide_json_variable(name, value);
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

fn hide_json_variable(name: &str, value: &mut Value) {
    match value {
        _ if is_secret(name) => *value = HIDDEN.into(),
        Value::String(text) => hide_variable(name, text),
        // A value of a resource type: {"string": "…"}.
        Value::Object(typed) => typed.values_mut().for_each(|value| hide_json_variable(name, value)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn program_output_shows_passwords_only_to_administrators() {
        let secrets = Secrets(SecretValues::exactly(["hunter2", "hunter2-old"]));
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
            "types":{"@resource:db":{"comment":"{\"ready\":[\"app\",\"--password=hunter2\"]}"}},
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
