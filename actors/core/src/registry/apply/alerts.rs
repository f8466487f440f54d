//! Applies alert commands, and records the alerts that follow from other changes.

use std::sync::Arc;

use super::Change;
use crate::{
    alerts::derived::{of_change, of_gap},
    alerts::progress,
    config::NotifyChannel,
    registry::{
        Author, Command, Key, Level, State,
        alerts::{ALERTS_LIMIT, ActiveCondition, Alert, AlertAck, AlertCommand, Alerts},
    },
};

/// How many recent alerts are searched for a duplicate. Retries come soon.
const DEDUP_WINDOW: usize = 50;

impl Change<'_> {
    pub(super) fn alerts(&mut self, command: &AlertCommand, author: &Author) {
        let (revision, at) = (self.state.revision.next(), self.at);
        let alerts = &mut self.state.alerts;
        match command {
            AlertCommand::Note { alert } => {
                alerts.record_alert(alert.clone());
            }
            AlertCommand::Seen { ids } => {
                let by = match author {
                    Author::Operator(name) => name.clone(),
                    other => other.to_string(),
                };
                let unseen = alerts.kept.iter_mut().filter(|a| a.seen.is_none() && ids.contains(&a.id));
                unseen.for_each(|alert| Arc::make_mut(alert).seen = Some(AlertAck { by: by.clone(), at }));
            }
            AlertCommand::Told { outlet, to } => {
                if let Some(delivered) = alerts.told.get_mut(outlet) {
                    *delivered = (*delivered).max(*to);
                }
            }
            AlertCommand::Delivered { receiver, step } => progress::record(self.state, receiver, step),
        }
        self.state.alerts.modified = revision;
        self.touch(Key::Alerts);
    }
}

impl Alerts {
    /// A lasting condition is recorded once when it begins, and once when it is resolved. Returns the id of a new alert.
    fn record_alert(&mut self, mut alert: Alert) -> Option<u64> {
        if let Some(lasting) = alert.lasting() {
            let changed =
                if alert.over { self.lasting.remove(&lasting) } else { self.lasting.insert(lasting) };
            if !changed {
                return None;
            }
        } else if self.kept.iter().rev().take(DEDUP_WINDOW).any(|known| alert.is_same_as(known)) {
            return None; // a retry after a lost reply
        }
        self.last += 1;
        (alert.id, alert.seen) = (self.last, None);
        if self.kept.len() >= ALERTS_LIMIT {
            self.kept.pop_front();
        }
        self.kept.push_back(Arc::new(alert));
        Some(self.last)
    }
}

/// Records the alerts that follow from the last change.
pub(super) fn follow(state: &mut State, command: &Command) {
    if state.level() < Level::SHARED {
        return;
    }
    let Some(change) = state.history.back().cloned() else { return };
    // A newly configured channel gets only the alerts from now on.
    let notify = state.settings.as_ref().map(|settings| &settings.value.notify);
    for channel in NotifyChannel::ALL {
        if notify.is_some_and(|notify| notify.wanted(channel).is_some()) {
            state.alerts.told.entry(channel).or_insert(state.alerts.last);
        } else {
            state.alerts.told.remove(&channel);
        }
    }
    progress::follow(state);
    let mut derived = of_change(state, &change);
    if let Command::ReportGap { server, gap } = command {
        derived.extend(of_gap(state, change.at, server, gap));
    }
    for (alert, event) in derived {
        if !state.incidents.has_alert_like(state, &alert)
            && let Some(id) = state.alerts.record_alert(alert)
            && state.level() >= Level::EVENTS
        {
            state.incidents.events.record_alert(id, event);
        }
    }
    let mut incidents = std::mem::take(&mut state.incidents);
    incidents.attach(state, change.at);
    state.incidents = incidents;
    let may_end = |key: &Key| {
        matches!(
            key,
            Key::Presence(_)
                | Key::ServerConfig(_)
                | Key::GroupConfig(_)
                | Key::MonitorConfig(_)
                | Key::Volume(_)
        )
    };
    if !state.alerts.lasting.is_empty() && change.keys.iter().any(may_end) {
        let mut lasting = std::mem::take(&mut state.alerts.lasting);
        lasting.retain(|one| subject_exists(state, one));
        state.alerts.lasting = lasting;
    }
}

/// Whether an active alert's subject still exists. A restarted node reports its own findings again.
fn subject_exists(state: &State, lasting: &ActiveCondition) -> bool {
    if let Some(server) = &lasting.found_by {
        let presence = state.presence(server);
        return presence.is_some_and(|presence| !presence.has_ended() && presence.started != state.revision);
    }
    let mut parts = lasting.object.split('/');
    let (kind, name) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    match kind {
        "server" => state.servers.contains_key(&name.into()),
        "group" => state.groups.get(&name.into()).is_some_and(|group| group.config.is_some()),
        "monitor" => state.monitors.contains_key(&name.into()),
        "database" => state.is_postgresql(name),
        "volume" => state.volumes.contains_key(&name.into()),
        _ => true,
    }
}
