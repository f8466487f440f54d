//! Makes the leader's draft of the incidents and alerts the cluster's.
//!
//! While a server has a draft, it also keeps the records as they were last committed. Those are the same on every
//! server, so the leader commits only its differences from them. Any server can do that when it becomes the leader,
//! also from a snapshot. A draft covers every change since the last commit once, so no record is lost or doubled.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::{Incident, Incidents, Outage, log::PendingFailure};
use crate::{
    alerts::progress::ReceiverProgress,
    config::NotifyChannel,
    events::Event,
    ids::{GroupName, MonitorName, Revision},
    registry::{
        Key, Refusal, Shared, State,
        alerts::{ActiveCondition, Alert, Alerts},
    },
};

/// The changes whose records are not committed yet. Unlike those records, this is the same on every server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Draft {
    /// The revision up to which the records are committed.
    since: Revision,
    /// The last change that the draft includes.
    until: Revision,
    /// The records at `since`, without the events of the history.
    committed: Shared<(Incidents, Alerts)>,
}

impl Draft {
    /// The draft that the next change will be part of.
    pub(super) fn of(state: &State) -> Self {
        state.incidents.draft.clone().unwrap_or_else(|| {
            let mut incidents = state.incidents.clone();
            incidents.events.changes = Shared::default();
            let committed = (incidents, state.alerts.clone()).into();
            Self { since: state.revision, until: state.revision, committed }
        })
    }

    pub(super) fn extended_to(self, until: Revision) -> Self {
        Self { until, ..self }
    }
}

/// How the incidents and alerts at revision `until` differ from those at `since`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentUpdate {
    since: Revision,
    until: Revision,
    last_incident: u64,
    last_outage: u64,
    last_alert: u64,
    incidents: Edits<u64, Shared<Incident>>,
    current_outages: Edits<GroupName, Shared<Outage>>,
    ended_outages: Edits<u64, Shared<Outage>>,
    pending_failures: Edits<GroupName, PendingFailure>,
    tolerated: Edits<GroupName, bool>,
    failed_checks: Edits<GroupName, MonitorName>,
    alerts: Edits<u64, Arc<Alert>>,
    alert_events: Edits<u64, Shared<Event>>,
    alert_incidents: Edits<u64, u64>,
    active_conditions: Edits<ActiveCondition, bool>,
    channels: Edits<NotifyChannel, u64>,
    receivers: Edits<String, Shared<ReceiverProgress>>,
}

impl IncidentUpdate {
    /// Whether this server has a draft.
    #[must_use]
    pub fn is_due(state: &State) -> bool {
        state.incidents.draft.is_some()
    }

    /// The update that commits this server's draft. Even one without differences is needed, because another version may
    /// have derived a record from the same changes.
    #[must_use]
    pub fn of(state: &State) -> Option<Self> {
        // The patterns are exhaustive, so that a new field is not forgotten.
        let Incidents {
            last: last_incident,
            kept,
            down,
            ended,
            last_outage,
            alerts: alert_incidents,
            pending,
            tolerated,
            failed_checks,
            events,
            draft,
        } = &state.incidents;
        let Alerts { last: last_alert, kept: alerts, lasting, told, progress, modified: _ } = &state.alerts;
        let draft = draft.as_ref()?;
        let (old, old_alerts) = &*draft.committed;
        Some(Self {
            since: draft.since,
            until: draft.until,
            last_incident: *last_incident,
            last_outage: *last_outage,
            last_alert: *last_alert,
            incidents: Edits::between(&*old.kept, kept),
            current_outages: Edits::between(&*old.down, down),
            ended_outages: Edits::between(&*old.ended, ended),
            pending_failures: Edits::between(&*old.pending, pending),
            tolerated: Edits::between(&old.tolerated, tolerated),
            failed_checks: Edits::between(&old.failed_checks, failed_checks),
            alerts: Edits::between(&old_alerts.kept, alerts),
            alert_events: Edits::between(&*old.events.alerts, &events.alerts),
            alert_incidents: Edits::between(&*old.alerts, alert_incidents),
            active_conditions: Edits::between(&old_alerts.lasting, lasting),
            channels: Edits::between(&old_alerts.told, told),
            receivers: Edits::between(&old_alerts.progress, progress),
        })
    }

    /// Stores the update. If it includes the last change, its records replace this server's draft. Otherwise the draft
    /// stays until the next update.
    pub(crate) fn apply(self, state: &mut State) -> Result<(), Refusal> {
        let Some(mut draft) = state.incidents.draft.take_if(|draft| draft.since == self.since) else {
            let now = state.incidents.draft.as_ref().map_or(state.revision, |draft| draft.since);
            return Err(Refusal::MovedOn { key: Key::Alerts, then: self.since, now });
        };
        draft.since = self.until;
        let (incidents, alerts) = &mut *draft.committed;
        self.edit(incidents, alerts);
        if draft.since < draft.until {
            state.incidents.draft = Some(draft);
            return Ok(());
        }
        incidents.events.changes = mem::take(&mut state.incidents.events.changes);
        alerts.modified = state.alerts.modified;
        (state.incidents, state.alerts) = (mem::take(incidents), mem::take(alerts));
        Ok(())
    }

    fn edit(self, incidents: &mut Incidents, alerts: &mut Alerts) {
        (incidents.last, incidents.last_outage) = (self.last_incident, self.last_outage);
        alerts.last = self.last_alert;
        self.incidents.apply_to(&mut *incidents.kept);
        self.current_outages.apply_to(&mut *incidents.down);
        self.ended_outages.apply_to(&mut *incidents.ended);
        self.pending_failures.apply_to(&mut *incidents.pending);
        self.tolerated.apply_to(&mut incidents.tolerated);
        self.failed_checks.apply_to(&mut incidents.failed_checks);
        self.alerts.apply_to(&mut alerts.kept);
        self.alert_events.apply_to(&mut *incidents.events.alerts);
        self.alert_incidents.apply_to(&mut *incidents.alerts);
        self.active_conditions.apply_to(&mut alerts.lasting);
        self.channels.apply_to(&mut alerts.told);
        self.receivers.apply_to(&mut alerts.progress);
    }
}

/// The rows of a table that are new or have changed, and those that were removed (`None`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edits<K, V>(Vec<(K, Option<V>)>);

impl<K: Ord, V: PartialEq> Edits<K, V> {
    fn between<T: Table<K, V>>(old: &T, new: &T) -> Self {
        let (mut old, mut edits) = (old.rows(), Vec::new());
        for (key, row) in new.rows() {
            if old.remove(&key).as_ref() != Some(&row) {
                edits.push((key, Some(row)));
            }
        }
        edits.extend(old.into_keys().map(|key| (key, None)));
        Self(edits)
    }

    fn apply_to<T: Table<K, V>>(self, table: &mut T) {
        if self.0.is_empty() {
            return;
        }
        let mut rows = table.rows();
        for (key, row) in self.0 {
            match row {
                Some(row) => rows.insert(key, row),
                None => rows.remove(&key),
            };
        }
        *table = T::from_rows(rows);
    }
}

/// A collection whose order is that of its rows' keys.
trait Table<K, V> {
    fn rows(&self) -> BTreeMap<K, V>;
    fn from_rows(rows: BTreeMap<K, V>) -> Self;
}

impl<K: Clone, V: Clone> Table<K, V> for BTreeMap<K, V> {
    fn rows(&self) -> Self {
        self.clone()
    }

    fn from_rows(rows: Self) -> Self {
        rows
    }
}

/// The value is `true` rather than `()`, which JSON could not tell from a removed row.
impl<K: Clone + Ord> Table<K, bool> for BTreeSet<K> {
    fn rows(&self) -> BTreeMap<K, bool> {
        self.iter().map(|key| (key.clone(), true)).collect()
    }

    fn from_rows(rows: BTreeMap<K, bool>) -> Self {
        rows.into_keys().collect()
    }
}

impl Table<u64, Shared<Outage>> for VecDeque<Shared<Outage>> {
    fn rows(&self) -> BTreeMap<u64, Shared<Outage>> {
        self.iter().map(|outage| (outage.number, outage.clone())).collect()
    }

    fn from_rows(rows: BTreeMap<u64, Shared<Outage>>) -> Self {
        rows.into_values().collect()
    }
}

impl Table<u64, Arc<Alert>> for VecDeque<Arc<Alert>> {
    fn rows(&self) -> BTreeMap<u64, Arc<Alert>> {
        self.iter().map(|alert| (alert.id, alert.clone())).collect()
    }

    fn from_rows(rows: BTreeMap<u64, Arc<Alert>>) -> Self {
        rows.into_values().collect()
    }
}
