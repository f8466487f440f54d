//! `tasuki.v1.Wording`: changes and alerts as kinds with fields.

use tasuki_core::{
    events::{ChangeEvent, Event, EventLog, Field},
    ids::Revision,
};
use tasuki_proto::v1::{self, TypedEvent, TypedEventField, WordingEventsRequest, WordingEventsResponse};
use tonic::Request;

use super::{
    calls::HandlerTable,
    convert::{Malformed, OnWire},
};
use crate::client::Client;

pub(super) fn serve(served: &mut HandlerTable) {
    served.answer("events", |app, by, WordingEventsRequest { from_revision, from_alert }| async move {
        Ok(app.events(&by)?.since(from_revision.map(Revision), from_alert))
    });
}

impl Client {
    /// The events of the changes from one revision on, and of the alerts from one id on. The log is empty if the node is
    /// older or does not answer, so that the stored sentences are shown.
    pub async fn events(&self, from_revision: Option<Revision>, from_alert: Option<u64>) -> EventLog {
        let request = WordingEventsRequest { from_revision: from_revision.map(|it| it.0), from_alert };
        let answer = self.call(Request::new(request)).await.ok();
        answer.and_then(|answer| EventLog::from_wire(answer).ok()).unwrap_or_default()
    }
}

impl OnWire<WordingEventsResponse> for EventLog {
    fn into_wire(self) -> WordingEventsResponse {
        let changes = self.changes().map(|(revision, change)| v1::ChangeEvent {
            revision: revision.0,
            event: Some(encode(&change.event)),
            reason: change.reason.as_ref().map(encode),
        });
        let alerts = self.alerts().map(|(id, event)| v1::AlertEvent { id, event: Some(encode(event)) });
        WordingEventsResponse { changes: changes.collect(), alerts: alerts.collect() }
    }

    fn from_wire(message: WordingEventsResponse) -> Result<Self, Malformed> {
        let mut log = Self::default();
        for v1::ChangeEvent { revision, event, reason } in message.changes {
            let event = ChangeEvent::new(decode(event.unwrap_or_default()), reason.map(decode));
            log.record_change(Revision(revision), event);
        }
        for v1::AlertEvent { id, event } in message.alerts {
            log.record_alert(id, decode(event.unwrap_or_default()));
        }
        Ok(log)
    }
}

fn encode(event: &Event) -> TypedEvent {
    let fields = event.fields().map(|(name, field)| TypedEventField {
        name: name.to_owned(),
        text: event.field(name).unwrap_or_default().to_owned(),
        event: if let Field::Event(nested) = field { Some(encode(nested)) } else { None },
    });
    TypedEvent { kind: event.kind().to_owned(), fields: fields.collect() }
}

fn decode(event: TypedEvent) -> Event {
    let field = |TypedEventField { name, text, event }| {
        (name, event.map_or(Field::Text(text), |nested| Field::Event(decode(nested))))
    };
    Event::new(event.kind, event.fields.into_iter().map(field))
}
