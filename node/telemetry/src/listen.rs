//! The listeners of `/metrics`. A connection carries one request, and is closed when its time is over or its slot
//! is needed.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http_body_util::Full;
use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{ALLOW, CONTENT_TYPE, HeaderValue},
    service::service_fn,
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto::Builder,
};
use tasuki_core::{ids::ServerName, registry::State};
use tasuki_net::{
    connection_limits::{ConnectionLimits, ConnectionSlots},
    listen::bind_tcp,
};
use tokio::{net::TcpListener, sync::watch, task::JoinSet, time::sleep};

use crate::{exposition, scrape::Scraper};

const MAX_CONNECTIONS: usize = 32;
/// Prometheus' default scrape timeout.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(10);
const MAX_REQUEST_BYTES: usize = 16 * 1024;
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Keeps listening where the configuration says. A port in use is only logged: no group depends on metrics.
pub async fn serve(mut registry: watch::Receiver<Arc<State>>, me: &ServerName, scraper: Arc<Scraper>) {
    let slots = slots();
    // Dropping a set closes its listener.
    let mut open: BTreeMap<SocketAddr, JoinSet<()>> = BTreeMap::new();
    let mut failed = BTreeSet::new();
    loop {
        let wanted = sockets(&registry.borrow_and_update(), me);
        open.retain(|socket, _| wanted.contains(socket));
        failed.retain(|socket| wanted.contains(socket));
        let missing: Vec<SocketAddr> = wanted.iter().filter(|it| !open.contains_key(*it)).copied().collect();
        for socket in missing {
            match bind_tcp(&[socket]) {
                Ok(listeners) => {
                    tracing::info!("metrics are at http://{socket}/metrics");
                    failed.remove(&socket);
                    for listener in listeners {
                        let scraper = scraper.clone();
                        let accepting = accept(listener, slots.clone(), move || scraper.clone().text());
                        open.entry(socket).or_default().spawn(accepting);
                    }
                }
                Err(error) if failed.insert(socket) => tracing::error!(
                    "TSK-1930: metrics are unavailable ({error}); free the port, or set `port` in [metrics]"
                ),
                Err(_) => {}
            }
        }
        let changed = async { registry.wait_for(|state| sockets(state, me) != wanted).await.is_ok() };
        tokio::select! {
            is_running = changed => if !is_running { return },
            () = sleep(BIND_RETRY_INTERVAL), if !failed.is_empty() => {}
        }
    }
}

/// No connection is ever marked as having called, so `first_call` limits its whole life.
fn slots() -> ConnectionSlots {
    let defaults = ConnectionLimits::default();
    ConnectionSlots::new(ConnectionLimits {
        strangers: MAX_CONNECTIONS,
        first_call: CONNECTION_LIFETIME,
        ..defaults
    })
}

fn sockets(state: &State, me: &ServerName) -> BTreeSet<SocketAddr> {
    let metrics = state.settings.as_ref().and_then(|settings| settings.value.telemetry.metrics.as_ref());
    let Some((metrics, server)) = metrics.zip(state.servers.get(me)) else { return BTreeSet::new() };
    let addresses = server.config.value.addresses.iter();
    let chosen =
        addresses.filter(|(network, _)| metrics.network.as_ref().is_none_or(|only| only == *network));
    chosen.map(|(_, address)| SocketAddr::new(*address, metrics.port)).collect()
}

async fn accept<F>(
    listener: TcpListener,
    slots: ConnectionSlots,
    text: impl Fn() -> F + Clone + Send + 'static,
) where
    F: Future<Output = Option<Bytes>> + Send + 'static,
{
    let incoming = stream::poll_fn(move |context| {
        listener.poll_accept(context).map(|accepted| Some(accepted.map(|(stream, _)| stream)))
    });
    let mut connections = pin!(slots.guests(incoming));
    while let Some(connection) = connections.next().await {
        let Ok(connection) = connection else { continue };
        let text = text.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let answer = answer(request.method().clone(), request.uri().path() == "/metrics", text());
            async move { Ok::<_, !>(answer.await) }
        });
        let mut builder = Builder::new(TokioExecutor::new()).http1_only();
        builder.http1().keep_alive(false).max_buf_size(MAX_REQUEST_BYTES);
        tokio::spawn(async move {
            let _only_the_client_cares = builder.serve_connection(TokioIo::new(connection), service).await;
        });
    }
}

async fn answer(
    method: Method,
    is_metrics: bool,
    text: impl Future<Output = Option<Bytes>>,
) -> Response<Full<Bytes>> {
    let (status, body) = if !is_metrics {
        (StatusCode::NOT_FOUND, Bytes::from_static(b"the metrics are at /metrics\n"))
    } else if method != Method::GET && method != Method::HEAD {
        (StatusCode::METHOD_NOT_ALLOWED, Bytes::new())
    } else {
        text.await.map_or((StatusCode::INTERNAL_SERVER_ERROR, Bytes::new()), |text| (StatusCode::OK, text))
    };
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(exposition::CONTENT_TYPE));
    response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    response
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpStream,
    };

    use super::*;

    /// Connections outlive the test, so that only their number can close one.
    async fn listening() -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let limits =
            ConnectionLimits { strangers: 4, first_call: Duration::from_secs(3600), ..Default::default() };
        let text = || async { Some(Bytes::from_static(b"up 1\n")) };
        tokio::spawn(accept(listener, ConnectionSlots::new(limits), text));
        address
    }

    async fn ask(address: SocketAddr, request: &str) -> String {
        let (mut stream, mut answer) = (TcpStream::connect(address).await.unwrap(), String::new());
        stream.write_all(format!("{request} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes()).await.unwrap();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn only_a_read_of_metrics_is_answered() {
        let address = listening().await;
        let answer = ask(address, "GET /metrics?a=b").await;
        assert!(answer.contains(exposition::CONTENT_TYPE) && answer.ends_with("\r\n\r\nup 1\n"), "{answer}");
        assert!(ask(address, "GET /").await.starts_with("HTTP/1.1 404"));
        assert!(ask(address, "POST /metrics").await.starts_with("HTTP/1.1 405"));
    }

    #[tokio::test]
    async fn silent_clients_make_room_for_a_scrape() {
        let (address, mut silent) = (listening().await, Vec::new());
        for _ in 0..10 {
            silent.push(TcpStream::connect(address).await.unwrap());
        }
        assert!(ask(address, "GET /metrics").await.starts_with("HTTP/1.1 200"));
        assert_eq!(silent[0].read(&mut [0]).await.unwrap_or(0), 0, "the oldest is closed");
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_never_finishes_its_request_is_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut slow = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        tokio::spawn(accept(listener, slots(), || async { None }));
        slow.write_all(b"GET /metr").await.unwrap();
        assert_eq!(slow.read(&mut [0]).await.unwrap_or(0), 0);
    }
}
