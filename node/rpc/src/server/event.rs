//! `tasuki.v1.Event`: the live event stream.

use futures::StreamExt as _;
use tasuki_actors::handle::Event;
use tasuki_app::{AppError, internal::watches::Watched};
use tasuki_core::ids::Revision;
use tasuki_proto::v1::WatchEventsRequest;

use super::calls::HandlerTable;
use crate::client::{Client, ResponseStream};

/// Registers the handlers.
pub(super) fn serve(served: &mut HandlerTable) {
    served.watch("event_watch", |app, by, WatchEventsRequest { object, from_revision }| {
        let from = from_revision.map(Revision);
        Ok((Watched::events(&object, from), app.event_watch(by, object, from)?.boxed()))
    });
}

impl Client {
    /// Streams the events of one object or all, from now or after a revision.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn event_watch(
        &self,
        object: String,
        from: Option<Revision>,
    ) -> Result<ResponseStream<Event>, AppError> {
        let from_revision = from.map(|revision| revision.0);
        self.follow(WatchEventsRequest { object, from_revision }).await
    }
}

messages! { Event = EventRecord { server, object, kind, text, revision; at = at_ms, boot = boot_ns } }
