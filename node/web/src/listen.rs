//! The web manager's listeners: TLS, timeouts and connection limits.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use axum::http::Request;
use futures::StreamExt as _;
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto::Builder,
};
use socket2::SockRef;
use tasuki_net::{
    connection_limits::{ConnectionLimits, ConnectionSlots, LimitedConnection},
    listen::bind_tcp,
};
use tokio::{
    net::TcpListener,
    time::{sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, rustls::ServerConfig};
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::{Extensions, transport::server::TcpConnectInfo};

use super::{Web, passwords::ClientAddress};

/// The timeout for the TLS handshake, for request headers, and for HTTP/2 keep-alives.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
/// A client that reads nothing for this long is disconnected.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between checks for new addresses, new certificate files and log-outs that the registry lacks.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The most concurrent requests on one connection.
const MAX_CONCURRENT_STREAMS: u32 = 64;

/// Listens on all of the web manager's addresses, including ones added later, until `shutdown` is cancelled.
/// A port in use is only logged: no group depends on the web manager.
pub async fn serve(web: Web, tls: Arc<ServerConfig>, shutdown: CancellationToken) {
    let replicating = web.clone();
    tokio::spawn(run_until_cancelled(shutdown.clone(), async move {
        loop {
            sleep(CHECK_INTERVAL).await;
            replicating.replicate_logouts().await;
        }
    }));
    let slots = ConnectionSlots::new(ConnectionLimits::default());
    let mut registry = web.app().watch();
    let mut open: BTreeMap<SocketAddr, CancellationToken> = BTreeMap::new();
    let mut reported: Vec<SocketAddr> = Vec::new();
    loop {
        let port = web.settings().port;
        let wanted = web.addresses().into_iter().map(|address| SocketAddr::new(address, port));
        let wanted: Vec<SocketAddr> = wanted.collect();
        if !wanted.is_empty() {
            web.site().refresh_certificate().await;
        }
        open.retain(|socket, ends| {
            let keep = wanted.contains(socket);
            if !keep {
                tracing::info!("the web manager no longer listens at https://{socket}");
                ends.cancel();
            }
            keep
        });
        for socket in wanted {
            if open.contains_key(&socket) {
                continue;
            }
            match bind_tcp(&[socket]) {
                Ok(listeners) => {
                    tracing::info!("the web manager is at https://{socket}");
                    let ends = shutdown.child_token();
                    for listener in listeners {
                        let at = accept_loop(web.clone(), listener, slots.clone(), tls.clone(), ends.clone());
                        tokio::spawn(run_until_cancelled(ends.clone(), at));
                    }
                    open.insert(socket, ends);
                }
                Err(error) if !reported.contains(&socket) => {
                    tracing::error!("{error}; the web manager is unavailable at this address");
                    reported.push(socket);
                }
                Err(_) => {}
            }
        }
        tokio::select! {
            () = shutdown.cancelled() => return,
            // A server that has just joined learns its addresses from the registry.
            changed = registry.changed() => if changed.is_err() { return },
            () = sleep(CHECK_INTERVAL) => {}
        }
    }
}

async fn run_until_cancelled(ends: CancellationToken, does: impl Future<Output = ()>) {
    let _ = ends.run_until_cancelled(does).await;
}

async fn accept_loop(
    web: Web,
    listener: TcpListener,
    slots: ConnectionSlots,
    tls: Arc<ServerConfig>,
    ends: CancellationToken,
) {
    let incoming = TcpListenerStream::new(listener).map(|accepted| {
        accepted.inspect(|stream| {
            // Best effort: the connection limit applies in any case.
            let _ = SockRef::from(stream).set_tcp_user_timeout(Some(TCP_USER_TIMEOUT));
            let _ = stream.set_nodelay(true);
        })
    });
    let mut connections = Box::pin(slots.guests(incoming));
    while let Some(conn) = connections.next().await {
        let Ok(conn) = conn else { continue };
        // A slow handshake must not block other clients.
        let serving = serve_connection(web.clone(), conn, slots.clone(), TlsAcceptor::from(tls.clone()));
        tokio::spawn(run_until_cancelled(ends.clone(), serving));
    }
}

async fn serve_connection(web: Web, conn: LimitedConnection, slots: ConnectionSlots, tls: TlsAcceptor) {
    let mut from = Extensions::new();
    from.insert::<TcpConnectInfo>(tonic::transport::server::Connected::connect_info(&conn));
    let client_addr = from.get::<TcpConnectInfo>().and_then(TcpConnectInfo::remote_addr);
    let Ok(Ok(stream)) = timeout(CLIENT_TIMEOUT, tls.accept(conn)).await else { return };
    let max_age = slots.stays();
    let answering =
        hyper_util::service::TowerToHyperService::new(tower::service_fn(move |mut request: Request<_>| {
            slots.called(&from);
            if let Some(client_addr) = client_addr {
                request.extensions_mut().insert(ClientAddress(client_addr.ip()));
            }
            let web = web.clone();
            async move { Ok::<_, !>(web.answer(request).await) }
        }));
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(CLIENT_TIMEOUT);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(CLIENT_TIMEOUT)
        .keep_alive_timeout(CLIENT_TIMEOUT)
        .max_concurrent_streams(MAX_CONCURRENT_STREAMS);
    let mut serving = pin!(builder.serve_connection(TokioIo::new(stream), answering));
    // A connection error has no recipient.
    if timeout(max_age, serving.as_mut()).await.is_err() {
        // Open requests finish, and the browser reconnects for the next.
        serving.as_mut().graceful_shutdown();
        let _ = serving.await;
    }
}

/// The base URL for an address and port.
pub fn base_url(address: IpAddr, port: u16) -> String {
    format!("https://{}", SocketAddr::new(address, port))
}
