//! Streams cluster events to subscribers.

mod objects;

use futures::{Stream, StreamExt as _, stream};
use tasuki_actors::handle::Event;
use tasuki_core::ids::Revision;
use tokio::sync::broadcast::error::RecvError;

use super::{App, AppError, Caller, Role, registry::WatchedChange, wall_now};

impl App {
    /// Streams the events about an object or a kind of object, from now or from after a revision. A
    /// subscriber that is too slow, or asks for a discarded revision, gets an event that reports the loss; it
    /// never slows the node.
    ///
    /// # Errors
    /// Not allowed.
    pub fn event_watch(
        &self,
        by: &Caller,
        object: String,
        from: Option<Revision>,
    ) -> Result<impl Stream<Item = Event> + Send + 'static, AppError> {
        by.must_be(Role::Viewer)?;
        let (app, wanted) = (self.clone(), object.clone());
        let heard = self.local_events().filter(move |event| {
            let is_wanted = event.kind == EVENTS_LOST_KIND
                || is_about(&event.object, &wanted)
                || event.revision.is_some_and(|revision| {
                    let state = app.applied();
                    let change = state.history.iter().rev().find(|change| change.revision == revision);
                    change.is_some_and(|change| objects::concerns(&state, change, &wanted))
                });
            std::future::ready(is_wanted)
        });
        Ok(match from {
            None => heard.boxed(),
            // Read changes from the registry, which has no gaps.
            Some(_) => {
                let others = heard.filter(|event| std::future::ready(event.revision.is_none()));
                stream::select(self.changes(by, from, object)?, others).boxed()
            }
        })
    }

    /// This node's events.
    fn local_events(&self) -> impl Stream<Item = Event> + Send + 'static {
        let app = self.clone();
        stream::unfold(self.node.events(), move |mut events| {
            let app = app.clone();
            async move {
                match events.recv().await {
                    Ok(event) => Some((event, events)),
                    Err(RecvError::Closed) => None,
                    Err(RecvError::Lagged(lost)) => Some((
                        app.gap_event(format!("{lost} events were lost: the subscriber is too slow")),
                        events,
                    )),
                }
            }
        })
    }

    /// The changes after a revision that concern `wanted`, each as its event.
    fn changes(
        &self,
        by: &Caller,
        after: Option<Revision>,
        wanted: String,
    ) -> Result<impl Stream<Item = Event> + Send + 'static, AppError> {
        let app = self.clone();
        Ok(self.registry_watch(by, after, String::new())?.flat_map(move |WatchedChange { change, gap }| {
            let status = app.node.status();
            let event = Event::of(&change, &status.server, status.now);
            let is_wanted =
                is_about(&event.object, &wanted) || objects::concerns(&app.applied(), &change, &wanted);
            let lost = gap.then(|| {
                app.gap_event(format!("changes before revision {} are no longer kept", change.revision))
            });
            stream::iter(lost.into_iter().chain(is_wanted.then_some(event)))
        }))
    }

    /// An event that reports lost events.
    fn gap_event(&self, text: String) -> Event {
        let status = self.node.status();
        Event {
            at: wall_now(),
            boot: status.now,
            object: format!("server/{}", status.server),
            server: status.server,
            kind: EVENTS_LOST_KIND.to_owned(),
            text,
            revision: None,
        }
    }
}

/// The kind of the event that reports lost events.
const EVENTS_LOST_KIND: &str = "events-lost";

/// Whether `object` is `wanted`, or of that kind.
pub(super) fn is_about(object: &str, wanted: &str) -> bool {
    let wanted = wanted.trim_matches('/');
    wanted.is_empty()
        || object.strip_prefix(wanted).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
