//! Sends traces as OTLP over HTTP with protobuf. One request is in flight at most, and none is repeated, so a
//! collector that is down or slow costs a bounded queue and nothing else.

use std::{
    error::Error,
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use http_body_util::Full;
use hyper::{
    Request, Uri,
    client::conn::http1,
    header::{CONTENT_TYPE, HOST},
};
use hyper_util::rt::TokioIo;
use opentelemetry_proto::tonic::{collector::trace::v1::ExportTraceServiceRequest, trace::v1::ResourceSpans};
use prost::Message as _;
use tasuki_core::registry::State;
use tokio::{
    net::TcpStream,
    sync::{mpsc, watch},
    time::{Instant, timeout},
};

use crate::{lock, outages::Totals};

/// Enough for all groups of a lost server.
const MAX_QUEUED_TRACES: usize = 1000;
const MAX_TRACES_PER_REQUEST: usize = 200;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const LOG_INTERVAL: Duration = Duration::from_secs(3600);

/// The queue of traces, and the future that empties it.
pub fn exporter(
    registry: watch::Receiver<Arc<State>>,
    totals: Arc<Mutex<Totals>>,
) -> (mpsc::Sender<Vec<ResourceSpans>>, impl Future<Output = ()>) {
    let (queue, mut queued) = mpsc::channel(MAX_QUEUED_TRACES);
    let exporting = async move {
        let mut last_logged: Option<Instant> = None;
        let mut traces: Vec<Vec<ResourceSpans>> = Vec::new();
        while queued.recv_many(&mut traces, MAX_TRACES_PER_REQUEST).await > 0 {
            let count = traces.len() as u64;
            let request = ExportTraceServiceRequest { resource_spans: traces.drain(..).flatten().collect() };
            let config = registry.borrow().settings.as_ref().and_then(|it| it.value.telemetry.traces.clone());
            let Some(url) = config.map(|config| config.url) else { continue };
            let why = match timeout(REQUEST_TIMEOUT, post(&url, request.encode_to_vec())).await {
                Ok(Ok(())) => continue,
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no answer within {REQUEST_TIMEOUT:?}"),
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

async fn post(url: &str, body: Vec<u8>) -> Result<(), Box<dyn Error + Send + Sync>> {
    let uri: Uri = url.parse()?;
    let authority = uri.authority().ok_or("the URL has no host")?;
    let request = Request::post(if uri.path() == "/" { "/v1/traces" } else { uri.path() })
        .header(HOST, authority.as_str())
        .header(CONTENT_TYPE, "application/x-protobuf")
        .body(Full::new(Bytes::from(body)))?;
    let host = authority.host().trim_matches(['[', ']']);
    let stream = TcpStream::connect((host, authority.port_u16().unwrap_or(80))).await?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let mut response = pin!(sender.send_request(request));
    let response = tokio::select! {
        response = &mut response => response,
        // The response, or the error, is there by now.
        _ = connection => response.await,
    };
    match response?.status() {
        status if status.is_success() => Ok(()),
        status => Err(format!("it answered {status}").into()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use tokio::{
        io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
        net::TcpListener,
        time::sleep,
    };

    use super::*;
    use crate::{
        outages::tests::{failover, tracing_to},
        trace::Failover,
    };

    async fn collector() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        (listener, url)
    }

    /// Answers one request, and returns its head.
    async fn answer(listener: &TcpListener, status: u16) -> String {
        let (mut stream, mut head) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
        while !head.ends_with("\r\n\r\n") {
            assert!(stream.read_line(&mut head).await.unwrap() > 0);
        }
        stream.read_u8().await.unwrap();
        stream
            .write_all(format!("HTTP/1.1 {status} X\r\nConnection: close\r\n\r\n").as_bytes())
            .await
            .unwrap();
        head
    }

    #[tokio::test]
    async fn the_standard_path_is_the_default_and_a_refusal_is_an_error() {
        let (listener, url) = collector().await;
        let (sent, head) = tokio::join!(post(&url, vec![1]), answer(&listener, 200));
        assert!(sent.is_ok() && head.starts_with("POST /v1/traces HTTP/1.1"), "{sent:?} {head}");
        let url = url + "/otlp/traces";
        let (sent, head) = tokio::join!(post(&url, vec![1]), answer(&listener, 503));
        assert!(sent.is_err() && head.starts_with("POST /otlp/traces HTTP/1.1"), "{sent:?} {head}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_collector_that_never_answers_costs_a_bounded_queue() {
        let (_silent, url) = collector().await;
        let (state, totals) = (Arc::new(tracing_to(&url)), Arc::<Mutex<Totals>>::default());
        let trace = Failover::new(&state, &failover(1)).spans();
        let (queue, exporting) = exporter(watch::channel(state).1, totals.clone());
        let queued = (0..2 * MAX_QUEUED_TRACES).filter(|_| queue.try_send(trace.clone()).is_ok()).count();
        drop(queue);
        tokio::select! {
            () = exporting => {}
            () = sleep(REQUEST_TIMEOUT * 10) => panic!("it still tries"),
        }
        assert_eq!((queued, lock(&totals).traces_dropped), (MAX_QUEUED_TRACES, MAX_QUEUED_TRACES as u64));
    }
}
