//! Redacts the outside text that the registry holds. An earlier version may have stored it unmasked, and a program
//! may have printed another's secret. `apply` never does this, because versions would diverge.

use std::sync::Arc;

use super::{MIN_LENGTH, SecretValues, secrets_in_variable, tokens_in};
use crate::{
    alerts::derived::MAX_TEXT_CHARS,
    config::{ClusterConfig, FenceKind, HIDDEN, MonitorKind, Receiver, ResourceKind, Value, passwords_in},
    incidents::Cause,
    internal::added_keys::ResourceKeys,
    registry::{Author, Change, State},
};

/// A number up to this length is more likely a port, a time or an error code than a password.
const MAX_PLAIN_DIGITS: usize = 5;
/// A shorter text has not been cut: the lowest limit is 300 characters, including a name before the output.
const MIN_CUT_LENGTH: usize = 200;

impl SecretValues {
    /// The secrets of the current and the stored configurations.
    #[must_use]
    pub fn configured(state: &State) -> Self {
        let now = state.config();
        let configs = now.iter().chain(state.versions.iter().map(|version| &version.config));
        configs.flat_map(secrets_of).collect()
    }

    /// Leaves out short numbers and parts of the cluster's names. To mask them among Tasuki's own words would damage
    /// those, and give the secret away.
    #[must_use]
    pub fn sparing_names(mut self, state: &State) -> Self {
        let configs = state.groups.values().filter_map(|entry| entry.config.as_ref());
        let mut names: Vec<String> =
            configs.flat_map(|config| config.value.resources.keys()).map(ToString::to_string).collect();
        names.extend(state.groups.keys().map(ToString::to_string));
        names.extend(state.servers.keys().map(ToString::to_string));
        names.extend(state.monitors.keys().map(ToString::to_string));
        names.extend(state.settings.iter().map(|settings| settings.value.name.clone()));
        let names = names.join("\n");
        let is_number = |text: &str| text.len() <= MAX_PLAIN_DIGITS && text.parse::<u32>().is_ok();
        self.0.retain(|secret| !names.contains(secret) && !is_number(secret));
        self
    }

    /// A copy of the registry to show or send. Its configuration is unchanged.
    #[must_use]
    pub fn redact(&self, state: &State) -> State {
        let mut state = state.clone();
        state.incidents.draft = None; // it has a second copy of the incidents and alerts
        let mask = |text: &mut String| *text = self.mask_stored(text);
        // The checks keep innocent values shared.
        for report in state.groups.values_mut().filter_map(|entry| entry.report.as_mut()) {
            if report.value.resources.values().any(|resource| self.occurs_in(&resource.detail)) {
                report.value.resources.values_mut().for_each(|resource| mask(&mut resource.detail));
            }
        }
        for report in state.monitors.values_mut().flat_map(|entry| entry.reports.values_mut()) {
            mask(&mut report.value.detail);
        }
        state
            .lacking
            .values_mut()
            .flat_map(|report| report.value.servers.values_mut())
            .flatten()
            .for_each(mask);
        for server in state.servers.values_mut() {
            let tries = server.fencing.iter_mut().flat_map(|fencing| &mut fencing.value.tries);
            tries.filter_map(|tried| tried.error.as_mut()).for_each(mask);
            let leftovers = server.presence.iter_mut().flat_map(|presence| &mut presence.value.leftovers);
            leftovers.flat_map(|(_, left)| left.values_mut()).for_each(mask);
        }
        let pending = state.incidents.pending.values_mut().map(|failure| &mut failure.cause);
        for cause in state.incidents.kept.values_mut().map(|incident| &mut incident.cause).chain(pending) {
            if let Cause::ResourceFailed { detail, .. } | Cause::CheckFailed { detail, .. } = cause {
                mask(detail);
            }
        }
        self.redact_alerts(&mut state);
        self.redact_history(&mut state);
        state
    }

    fn redact_alerts(&self, state: &mut State) {
        for alert in &mut state.alerts.kept {
            // The event of a long alert has more of the output than its sentence.
            let is_long = alert.text.len() >= MAX_TEXT_CHARS;
            if (is_long || self.occurs_in(&alert.text))
                && let Some(event) = state.incidents.events.alert_mut(alert.id)
            {
                event.edit_outside_text(&|text| *text = self.mask_stored(text));
            }
            if self.occurs_in(&alert.text) {
                self.mask_quotation(&mut Arc::make_mut(alert).text);
            }
        }
    }

    fn redact_history(&self, state: &mut State) {
        for change in &mut state.history {
            if change.reason.iter().chain([&change.what]).any(|text| self.occurs_in(text)) {
                let Change { what, reason, author, revision, .. } = Arc::make_mut(change);
                let mask_reason = |reason: &mut String| match author {
                    Author::Server(_) => *reason = self.mask_stored(reason),
                    _ => self.mask_quotation(reason),
                };
                self.mask_quotation(what);
                reason.iter_mut().for_each(mask_reason);
                if let Some(change) = state.incidents.events.change_mut(*revision) {
                    change.event.edit_outside_text(&|text| *text = self.mask_stored(text));
                    change.reason.iter_mut().for_each(|reason| reason.edit_outside_text(&mask_reason));
                }
            }
        }
    }

    fn occurs_in(&self, text: &str) -> bool {
        self.0.iter().any(|secret| text.contains(secret)) || self.before_cut_secret(text).is_some()
    }

    pub(super) fn mask_stored(&self, text: &str) -> String {
        let masked = self.mask(text);
        // The masks may have shortened the text, so its length is taken from the original.
        let cut = self.before_cut_secret(text).map(|before| &text[before.len()..]);
        cut.and_then(|cut| Some(masked.strip_suffix(cut)?.to_owned() + HIDDEN)).unwrap_or(masked)
    }

    /// The rest of a text that was cut to its limit in the middle of a secret.
    fn before_cut_secret<'a>(&self, text: &'a str) -> Option<&'a str> {
        if text.len() < MIN_CUT_LENGTH {
            return None;
        }
        let beginnings = self
            .0
            .iter()
            .flat_map(|secret| secret.char_indices().skip(MIN_LENGTH).map(|(at, _)| &secret[..at]));
        beginnings.filter_map(|beginning| text.strip_suffix(beginning)).min_by_key(|before| before.len())
    }

    /// Tasuki's own sentences have outside text only after a colon.
    fn mask_quotation(&self, sentence: &mut String) {
        if let Some((own, quoted)) = sentence.split_once(": ") {
            *sentence = format!("{own}: {}", self.mask_stored(quoted));
        }
    }
}

fn secrets_of(config: &ClusterConfig) -> Vec<String> {
    let mut variables: Vec<(&String, &String)> = Vec::new();
    let added = ResourceKeys::all(config);
    let mut commands: Vec<&Vec<String>> = added.values().filter_map(|keys| keys.ready.as_ref()).collect();
    for resource in config.all_resources() {
        variables.extend(&resource.attributes);
        if let ResourceKind::Exec(exec) = &resource.kind {
            variables.extend(&exec.environment);
            let check = exec.check.iter().map(|check| &check.command);
            commands.extend(check.chain([&exec.start]).chain(&exec.stop).chain(&exec.recover));
        } else if let ResourceKind::Typed(typed) = &resource.kind {
            for (name, value) in typed.per_server.values().flatten().chain(&typed.values) {
                if let Value::String(value) = value {
                    variables.push((name, value));
                }
            }
        }
    }
    for monitor in config.monitors.values() {
        if let MonitorKind::Exec { command, .. } = &monitor.kind {
            commands.push(command);
        }
    }
    for fence in config.settings.fences.values() {
        if let FenceKind::Agent { parameters, .. } = &fence.kind {
            variables.extend(parameters);
        }
    }
    let mut found: Vec<String> = commands.into_iter().flat_map(|command| passwords_in(command)).collect();
    found.extend(variables.into_iter().flat_map(|(name, value)| secrets_in_variable(name, value)));
    let notify = &config.settings.notify;
    let mut urls: Vec<String> = notify.ping.iter().filter_map(|ping| ping.endpoint.url.clone()).collect();
    for name in notify.names() {
        if let Some(Receiver::Http(http)) = notify.receiver(name) {
            urls.extend(http.endpoint.url);
            found.extend(tokens_in(&http.template.unwrap_or_default()).map(str::to_owned));
        }
    }
    let paths = urls.iter().filter_map(|url| Some(url.split_once("://")?.1.split_once(['/', '?'])?.1));
    found.extend(paths.flat_map(tokens_in).map(str::to_owned));
    found
}
