//! Queues traces for the collector. One request is in flight at most, and its retries end, so a collector that is down
//! or slow costs a bounded queue and nothing else.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use opentelemetry_proto::tonic::{
    collector::trace::v1::{ExportTracePartialSuccess, ExportTraceServiceRequest},
    trace::v1::ResourceSpans,
};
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

/// What a request has not delivered.
struct Loss {
    url: String,
    why: String,
    /// `None` for the whole request.
    spans: Option<u64>,
}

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
            let Err(Loss { url, why, spans }) =
                export(&registry, &credentials, request.encode_to_vec().into()).await
            else {
                continue;
            };
            // A collector does not say which spans it has rejected, so each may belong to another trace.
            lock(&totals).traces_dropped += spans.map_or(count, |spans| spans.min(count));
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

/// Each attempt goes to the URL that is configured then. OTLP forbids a retry after a partial success.
async fn export(
    registry: &watch::Receiver<Arc<State>>,
    credentials: &Credentials,
    body: Bytes,
) -> Result<(), Loss> {
    let (began, mut backoff) = (Instant::now(), BACKOFF.0);
    loop {
        let config = registry.borrow().settings.as_ref().and_then(|it| it.value.telemetry.traces.clone());
        let Some(url) = config.map(|config| config.url) else { return Ok(()) };
        let failure = match timeout(REQUEST_TIMEOUT, post(&url, credentials, body.clone())).await {
            Ok(Ok(partial)) => return check_partial_success(url, &partial),
            Ok(Err(failure)) => failure,
            Err(_) => Failure::transient(format!("no answer within {REQUEST_TIMEOUT:?}")),
        };
        match failure.retry_after.map(|asked| asked.max(backoff)) {
            Some(pause) if began.elapsed().saturating_add(pause) <= RETRY_PERIOD => sleep(pause).await,
            _ => return Err(Loss { url, why: failure.why, spans: None }),
        }
        backoff = (backoff * 2).min(BACKOFF.1);
    }
}

fn check_partial_success(url: String, partial: &ExportTracePartialSuccess) -> Result<(), Loss> {
    let message = &partial.error_message;
    if let Ok(spans @ 1..) = u64::try_from(partial.rejected_spans) {
        return Err(Loss {
            url,
            why: format!("it rejected {spans} of the spans: {message:?}"),
            spans: Some(spans),
        });
    }
    if !message.is_empty() {
        tracing::info!("the collector accepted all traces, with the warning {message:?}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{
        collector::tests::{answer, answer_with, collector, credentials_in},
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

    #[tokio::test]
    async fn rejected_spans_are_counted_and_a_warning_is_not() {
        let bodies: [(&[u8], u64); 5] = [
            (b"\x0a\x02\x08\x01", 1),
            (b"\x0a\x02\x08\x09", 2),
            (b"\x0a\x05\x12\x03old", 0),
            (b"{}", 0),
            (b"", 0),
        ];
        for (body, dropped) in bodies {
            let ((listener, url), files) = (collector().await, tempfile::tempdir().unwrap());
            let (state, totals) = (Arc::new(tracing_to(&url)), Arc::<Mutex<Totals>>::default());
            let trace = Failover::new(&state, &failover(1)).spans();
            let (queue, exporting) =
                exporter(watch::channel(state).1, credentials_in(files.path()), totals.clone());
            queue.try_send(trace.clone()).unwrap();
            queue.try_send(trace).unwrap();
            drop(queue);
            let answered = async { answer_with(listener.accept().await.unwrap().0, "200 OK", body).await };
            timeout(RETRY_PERIOD / 10, async { tokio::join!(exporting, answered) }).await.unwrap();
            assert_eq!(lock(&totals).traces_dropped, dropped, "{body:?}");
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
