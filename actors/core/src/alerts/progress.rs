//! The registry's record of what each receiver has been told, from level 15 on. A new leader continues from it.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::{
    config::NotifyChannel,
    incidents::Incident,
    registry::{
        Level, State,
        alerts::{Alerts, Severity},
    },
    time::WallTime,
};

/// What one receiver has been told.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiverProgress {
    /// The id up to which the alerts without an incident are delivered.
    pub alerts: u64,
    /// For the incidents that the registry keeps.
    pub incidents: BTreeMap<u64, IncidentProgress>,
}

/// What a receiver knows of one incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentProgress {
    /// The incident's count of reopenings at that time.
    pub reopened: u32,
    /// The id of the newest alert at that time.
    pub alerts: u64,
    /// The key of the last message; empty if there was none.
    pub key: String,
    /// `None` if it was resolved, so that no message is owed.
    pub open: Option<OpenAnnouncement>,
}

/// The last message about an open incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenAnnouncement {
    pub at: WallTime,
    pub severity: Severity,
    /// It said that a service is down.
    pub down: bool,
    /// How often a message has corrected `down`.
    pub updates: u32,
}

/// One step of a receiver's progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProgressStep {
    Alerts { to: u64 },
    Incident { id: u64, progress: IncidentProgress },
}

impl fmt::Display for ProgressStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Alerts { to } => write!(f, "alert {to}"),
            Self::Incident { id, .. } => write!(f, "incident {id}"),
        }
    }
}

impl IncidentProgress {
    /// The receiver needs no message about this incident, unless it reopens.
    pub(super) fn closed(incident: &Incident, alerts: &Alerts) -> Self {
        Self { reopened: incident.reopened, alerts: alerts.last, key: String::new(), open: None }
    }
}

/// Applies a delivery.
pub(crate) fn record(state: &mut State, receiver: &str, step: &ProgressStep) {
    let Some(known) = state.alerts.progress.get_mut(receiver) else { return };
    match step {
        ProgressStep::Alerts { to } => known.alerts = known.alerts.max(*to),
        ProgressStep::Incident { id, progress } => {
            known.incidents.insert(*id, progress.clone());
            known.incidents.retain(|id, _| state.incidents.get(*id).is_some());
        }
    }
}

/// Adds and removes receivers as the configuration does. A new one is told of open incidents, and of later alerts.
pub(crate) fn follow(state: &mut State) {
    // A newly configured channel gets only the alerts from now on.
    let notify = state.settings.as_ref().map(|settings| &settings.value.notify);
    for channel in NotifyChannel::ALL {
        if notify.is_some_and(|notify| notify.wanted(channel).is_some()) {
            state.alerts.told.entry(channel).or_insert(state.alerts.last);
        } else {
            state.alerts.told.remove(&channel);
        }
    }
    if state.level() < Level::INCIDENTS {
        return;
    }
    let Some(settings) = &state.settings else { return };
    let (notify, alerts) = (&settings.value.notify, &mut state.alerts);
    alerts.progress.retain(|name, _| notify.names().any(|configured| configured == name));
    for name in notify.names() {
        if alerts.progress.contains_key(name) {
            continue;
        }
        // A channel continues where it was below this level.
        let told = NotifyChannel::named(name).and_then(|channel| alerts.told.get(&channel).copied());
        let resolved = state.incidents.all().filter(|incident| incident.resolved.is_some());
        let incidents =
            resolved.map(|incident| (incident.id, IncidentProgress::closed(incident, alerts))).collect();
        let progress = ReceiverProgress { alerts: told.unwrap_or(alerts.last), incidents };
        alerts.progress.insert(name.to_owned(), progress.into());
    }
}
