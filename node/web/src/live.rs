//! `/live`: server-sent events that update an open page. They carry rendered parts by element id, and a
//! keep-alive every second, because a browser does not detect a dead server by itself.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
    time::Duration,
};

use axum::body::Body;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tasuki_core::registry::State;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    Web, language,
    page::{Part, top},
    sessions::Session,
};

/// The page is rendered again at this interval even without a registry change, since link states are not in
/// the registry.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// The keep-alive interval, independent of how long rendering takes.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Changes within this time are sent as one batch.
const BATCH_WINDOW: Duration = Duration::from_millis(150);
/// How often a page gets a new token for moving its session to another server.
const HANDOVER_TOKEN_INTERVAL: Duration = Duration::from_secs(30);

/// The state of one page's stream, with the versions already sent.
struct PageStream {
    web: Web,
    session: Session,
    path: String,
    query: String,
    registry: watch::Receiver<Arc<State>>,
    sent_versions: BTreeMap<&'static str, u64>,
    pending: VecDeque<Bytes>,
    pass_sent_at: Option<Instant>,
    started: bool,
    finished: bool,
}

/// A hash that tells the page whether it already has a part.
pub fn version(content: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    content.hash(&mut hasher);
    hasher.finish()
}

/// Formats one server-sent event.
fn sse_event(kind: &str, data: &str) -> Bytes {
    let mut text = format!("event: {kind}\n");
    for line in data.split(['\n', '\r']) {
        text.push_str("data: ");
        text.push_str(line);
        text.push('\n');
    }
    text.push('\n');
    text.into()
}

/// The stream for one page. A client that stops reading blocks only its own stream. The first event has the
/// requested `host`, by which the page recognises a reverse proxy.
pub fn follow(web: Web, session: Session, page: &str, host: &str) -> Body {
    let (path, query) = page.split_once('?').unwrap_or((page, ""));
    let follower = PageStream {
        registry: web.app().watch(),
        path: path.to_owned(),
        query: query.to_owned(),
        web,
        session,
        sent_versions: BTreeMap::new(),
        pending: VecDeque::from([sse_event("host", host)]),
        pass_sent_at: None,
        started: false,
        finished: false,
    };
    let over = CancellationToken::new();
    let ends = over.clone().drop_guard();
    let language = language::current();
    let events = stream::unfold((follower, ends), move |(mut follower, ends)| async move {
        while follower.pending.is_empty() {
            if follower.finished {
                return None;
            }
            language.scope(follower.wait_and_refresh()).await;
        }
        let next = follower.pending.pop_front()?;
        Some((next, (follower, ends)))
    });
    let here = stream::unfold((), |()| async {
        sleep(KEEP_ALIVE_INTERVAL).await;
        Some((sse_event("here", ""), ()))
    });
    let here = here.take_until(over.cancelled_owned());
    Body::from_stream(stream::select(events, here).map(Ok::<_, !>))
}

impl PageStream {
    async fn wait_and_refresh(&mut self) {
        if self.started {
            // The registry's channel closes only when the node stops.
            if let Ok(Ok(())) = timeout(REFRESH_INTERVAL, self.registry.changed()).await {
                sleep(BATCH_WINDOW).await;
            }
        }
        self.started = true;
        let registry = self.registry.borrow_and_update().clone();
        if self.web.sessions().lasts(&self.session, &registry).is_err() {
            self.pending.push_back(sse_event("over", ""));
            self.finished = true;
            return;
        }
        let by = self.session.caller();
        let Ok((seen, page)) = self.web.render_page(&by, &self.path, &self.query, true).await else {
            // The page's subject is gone; a reload shows the error.
            self.pending.push_back(sse_event("over", ""));
            self.finished = true;
            return;
        };
        let parts = page.parts.into_iter().chain([Part { id: "top", content: top(&seen) }]);
        for Part { id, content } in parts {
            let version = version(&content.0);
            if self.sent_versions.insert(id, version) != Some(version) {
                let content = crate::bidi::to_html(content);
                self.pending.push_back(sse_event("part", &format!("{id} {version:x}\n{content}")));
            }
        }
        if self.pass_sent_at.is_none_or(|at| at.elapsed() >= HANDOVER_TOKEN_INTERVAL)
            && let Ok(pass) = self.web.sessions().pass(&self.session)
        {
            self.pending.push_back(sse_event("pass", &pass));
            self.pass_sent_at = Some(Instant::now());
        }
        self.pending.push_back(sse_event("beat", &seen.status.revision.to_string()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_with_lines_stays_one_event() {
        let encoded = sse_event("part", "how 1f\n<p>a\r\n\nevent: over</p>");
        let wanted = "event: part\ndata: how 1f\ndata: <p>a\ndata: \ndata: \ndata: event: over</p>\n\n";
        assert_eq!(encoded, wanted);
    }
}
