//! The events of the history and of the alerts. `Change` and `Alert` are public and exhaustive, so they are kept apart.

use std::{borrow::Cow, collections::BTreeMap};

use serde::{Deserialize, Serialize};

use super::{Event, Language, Placement, fill, kinds};
use crate::{
    alerts::kinds::{Source, kind},
    ids::Revision,
    registry::{
        Author, Change, Shared, State,
        alerts::{ALERTS_LIMIT, Alert},
        state::{GroupState, HISTORY_LIMIT},
    },
};

/// What a change did, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ChangeEvent {
    pub event: Event,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Event>,
}

impl ChangeEvent {
    #[must_use]
    pub fn new(event: Event, reason: Option<Event>) -> Self {
        Self { event, reason }
    }

    fn from_stored(change: &Change) -> Self {
        let reason = change.reason.as_deref().map(|reason| match change.author {
            Author::Operator(_) => Event::text(reason),
            _ => Event::from_stored_reason(reason),
        });
        Self { event: Event::from_stored_change(&change.what), reason }
    }

    /// Whether it records a transitional state, whose outcome a later change records.
    #[must_use]
    pub fn is_transitional(&self) -> bool {
        let is_in = |state: &GroupState| self.event.field("state") == Some(&state.to_string());
        self.event.kind() == "group_reported"
            && [GroupState::OnlinePending, GroupState::OfflinePending].iter().any(is_in)
    }

    #[must_use]
    pub fn render_reason(&self, language: Language<'_>) -> Option<String> {
        let reason = self.reason.as_ref()?;
        let placement =
            if self.event.kind() == "group_assigned" { Placement::Arrived } else { Placement::Left };
        Some(reason.render_in_the_past(placement, language).unwrap_or_else(|| reason.render(language)))
    }

    /// The event and its reason, on one line.
    #[must_use]
    pub fn english(&self) -> String {
        let reason = self.render_reason(&fill).map(|reason| format!(": {reason}"));
        self.event.english() + &reason.unwrap_or_default()
    }
}

/// The events of changes by revision, and of alerts by id. Needs level 24. An empty log parses every sentence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventLog {
    pub(crate) changes: Shared<BTreeMap<u64, Shared<ChangeEvent>>>,
    pub(crate) alerts: Shared<BTreeMap<u64, Shared<Event>>>,
}

impl State {
    #[must_use]
    pub fn events(&self) -> &EventLog {
        &self.incidents.events
    }

    /// For a copy of the state that does without its history.
    #[must_use]
    pub fn without_events(mut self) -> Self {
        (self.incidents.events, self.incidents.draft) = (EventLog::default(), None);
        self
    }
}

impl EventLog {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.alerts.is_empty()
    }

    /// Forgets the changes that have left the history.
    pub fn record_change(&mut self, revision: Revision, event: ChangeEvent) {
        self.changes.insert(revision.0, event.into());
        if self.changes.len() > HISTORY_LIMIT {
            self.changes.pop_first();
        }
    }

    /// Forgets the alerts that are no longer kept.
    pub fn record_alert(&mut self, id: u64, event: Event) {
        self.alerts.insert(id, event.into());
        while self
            .alerts
            .keys()
            .next()
            .is_some_and(|oldest| id.saturating_sub(*oldest) >= ALERTS_LIMIT as u64)
        {
            self.alerts.pop_first();
        }
    }

    pub fn changes(&self) -> impl Iterator<Item = (Revision, &ChangeEvent)> {
        self.changes.iter().map(|(revision, event)| (Revision(*revision), &**event))
    }

    pub fn alerts(&self) -> impl Iterator<Item = (u64, &Event)> {
        self.alerts.iter().map(|(id, event)| (*id, &**event))
    }

    /// The changes from one revision on, and the alerts from one id on. `None` selects nothing.
    #[must_use]
    pub fn since(&self, revision: Option<Revision>, alert: Option<u64>) -> Self {
        fn tail<T: Clone>(all: &BTreeMap<u64, T>, first: Option<u64>) -> Shared<BTreeMap<u64, T>> {
            let tail = first.into_iter().flat_map(|first| all.range(first..));
            tail.map(|(number, event)| (*number, event.clone())).collect::<BTreeMap<_, _>>().into()
        }
        Self { changes: tail(&self.changes, revision.map(|it| it.0)), alerts: tail(&self.alerts, alert) }
    }

    /// The event of a revision, if one is stored that this version can render.
    #[must_use]
    pub fn recorded(&self, revision: Revision) -> Option<&ChangeEvent> {
        let found: &ChangeEvent = self.changes.get(&revision.0)?;
        found.reason.iter().chain([&found.event]).all(Event::is_known).then_some(found)
    }

    #[must_use]
    pub fn of_change(&self, change: &Change) -> Cow<'_, ChangeEvent> {
        self.recorded(change.revision)
            .map_or_else(|| Cow::Owned(ChangeEvent::from_stored(change)), Cow::Borrowed)
    }

    /// Like [`Self::of_change`]. A stored sentence about a release names no server, so the other changes supply it.
    #[must_use]
    pub fn of_changes(&self, changes: &[Change]) -> Vec<ChangeEvent> {
        fn ownership(event: &Event) -> Option<(String, String)> {
            Some((event.field("group")?.to_owned(), event.field("epoch")?.to_owned()))
        }
        let mut all: Vec<_> = changes.iter().map(|change| self.of_change(change).into_owned()).collect();
        let owner = |it: &ChangeEvent| Some((ownership(&it.event)?, it.event.field("server")?.to_owned()));
        let owners: BTreeMap<_, _> = all.iter().filter_map(owner).collect();
        for change in all.iter_mut().filter(|change| change.event.kind() == "group_must_leave") {
            if let Some(((group, epoch), server)) =
                ownership(&change.event).and_then(|it| owners.get_key_value(&it))
            {
                change.event = kinds::group_must_leave_server(group, epoch, server);
            }
        }
        all
    }

    /// An alert that a server has raised by itself is a sentence at every level.
    #[must_use]
    pub fn of_alert(&self, alert: &Alert) -> Cow<'_, Event> {
        let recorded = self.alerts.get(&alert.id).map(|event| &**event).filter(|event| event.is_known());
        let is_of_server =
            || kind(&alert.kind).is_some_and(|kind| matches!(kind.source, Source::Server { .. }));
        match recorded {
            Some(event) => Cow::Borrowed(event),
            None if is_of_server() => Cow::Owned(kinds::parse(kinds::SERVER_ALERTS, &alert.text)),
            None => Cow::Owned(Event::from_stored_alert(&alert.text)),
        }
    }

    pub(crate) fn change_mut(&mut self, revision: Revision) -> Option<&mut ChangeEvent> {
        self.changes.get_mut(&revision.0).map(|change| &mut **change)
    }

    pub(crate) fn alert_mut(&mut self, id: u64) -> Option<&mut Event> {
        self.alerts.get_mut(&id).map(|event| &mut **event)
    }
}
