//! Queues traces for the collector. One request is in flight at most, and its retries end, so a collector that is down
//! or slow costs a bounded queue and nothing else.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use opentelemetry_proto::tonic::{collector::trace::v1::ExportTraceServiceRequest, trace::v1::ResourceSpans};
use prost::Message as _;
use tasuki_core::registry::State;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, timeout},
};

use crate::{
    collector::{Credentials, Failure, post},
    lock,
    outages::Totals,
};

/// Enough for all groups of a lost server.
const MAX_QUEUED_TRACES: usize = 1000;
const MAX_TRACES_PER_REQUEST: usize = 200;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between retries doubles from the first of these to the second.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// No retry begins later. A collector that the failover has taken down has this long to return.
const RETRY_PERIOD: Duration = Duration::from_secs(300);
const LOG_INTERVAL: Duration = Duration::from_secs(3600);

/// The queue of traces, and the future that empties it.
pub fn exporter(
    registry: watch::Receiver<Arc<State>>,
    credentials: Credentials,
    totals: Arc<Mutex<Totals>>,
) -> (mpsc::Sender<Vec<ResourceSpans>>, impl Future<Output = ()>) {
    let (queue, mut queued) = mpsc::channel(MAX_QUEUED_TRACES);
    let exporting = async move {
        let mut last_logged: Option<Instant> = None;
        let mut traces: Vec<Vec<ResourceSpans>> = Vec::new();
        while queued.recv_many(&mut traces, MAX_TRACES_PER_REQUEST).await > 0 {
            let count = traces.len() as u64;
            let request = ExportTraceServiceRequest { resource_spans: traces.drain(..).flatten().collect() };
            let Err((url, why)) = export(&registry, &credentials, request.encode_to_vec().into()).await
            else {
                continue;
            };
            lock(&totals).traces_dropped += count;
            if last_logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                last_logged = Some(Instant::now());
                tracing::warn!(
                    "TSK-1931: traces did not reach {url} ({why}); check the collector and [traces]"
                );
            }
        }
    };
    (queue, exporting)
}

/// Each attempt goes to the URL that is configured then. An error has the last URL, and the reason.
async fn export(
    registry: &watch::Receiver<Arc<State>>,
    credentials: &Credentials,
    body: Bytes,
) -> Result<(), (String, String)> {
    let (began, mut backoff) = (Instant::now(), BACKOFF.0);
    loop {
        let config = registry.borrow().settings.as_ref().and_then(|it| it.value.telemetry.traces.clone());
        let Some(url) = config.map(|config| config.url) else { return Ok(()) };
        let failure = match timeout(REQUEST_TIMEOUT, post(&url, credentials, body.clone())).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(failure)) => failure,
            Err(_) => Failure::transient(format!("no answer within {REQUEST_TIMEOUT:?}")),
        };
        match failure.retry_after.map(|asked| asked.max(backoff)) {
            Some(pause) if began.elapsed().saturating_add(pause) <= RETRY_PERIOD => sleep(pause).await,
            _ => return Err((url, failure.why)),
        }
        backoff = (backoff * 2).min(BACKOFF.1);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{
        collector::tests::{answer, collector, credentials_in},
        outages::tests::{failover, tracing_to},
        trace::Failover,
    };

    #[tokio::test]
    async fn a_busy_collector_gets_the_request_again_and_one_that_refuses_it_does_not() {
        let ((listener, url), files) = (collector().await, tempfile::tempdir().unwrap());
        let (registry, credentials) =
            (watch::channel(Arc::new(tracing_to(&url))).1, credentials_in(files.path()));
        for (statuses, arrives) in [(&["503 Busy", "200 OK"][..], true), (&["401 No"], false)] {
            let answered = async {
                for status in statuses {
                    answer(listener.accept().await.unwrap().0, status).await;
                }
            };
            let both = async { tokio::join!(export(&registry, &credentials, "x".into()), answered).0 };
            assert_eq!(timeout(RETRY_PERIOD / 10, both).await.unwrap().is_ok(), arrives);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_collector_that_never_answers_costs_a_bounded_queue() {
        let ((_silent, url), files) = (collector().await, tempfile::tempdir().unwrap());
        let (state, totals) = (Arc::new(tracing_to(&url)), Arc::<Mutex<Totals>>::default());
        let trace = Failover::new(&state, &failover(1)).spans();
        let (queue, exporting) =
            exporter(watch::channel(state).1, credentials_in(files.path()), totals.clone());
        let queued = (0..2 * MAX_QUEUED_TRACES).filter(|_| queue.try_send(trace.clone()).is_ok()).count();
        drop(queue);
        tokio::select! {
            () = exporting => {}
            () = sleep(RETRY_PERIOD * 10) => panic!("it still tries"),
        }
        assert_eq!((queued, lock(&totals).traces_dropped), (MAX_QUEUED_TRACES, MAX_QUEUED_TRACES as u64));
    }
}
