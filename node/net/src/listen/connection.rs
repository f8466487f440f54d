//! Serves one connection on the gRPC port. Connections have a maximum age, so that client certificates are
//! verified again regularly.

use std::{io, sync::Arc, time::Duration};

use tokio::{runtime::Handle, time::timeout};
use tokio_rustls::{TlsAcceptor, rustls::ServerConfig};
use tokio_stream::{StreamExt as _, once, pending};
use tokio_util::sync::CancellationToken;
use tonic::{body::Body, codegen::http::Request, service::Routes};
use tower::util::MapRequestLayer;

use super::{offload::OffloadLayer, server};
use crate::connection_limits::{ConnectionSlots, LimitedConnection};

/// The TLS handshake timeout, which stops a silent client from holding a connection.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The state shared by all connections.
#[derive(Clone)]
pub(super) struct ConnectionAcceptor {
    slots: ConnectionSlots,
    tls: TlsAcceptor,
    routes: Routes,
    frontend_runtime: Handle,
}

impl ConnectionAcceptor {
    pub fn new(
        slots: ConnectionSlots,
        tls: Arc<ServerConfig>,
        routes: Routes,
        frontend_runtime: Handle,
    ) -> Self {
        Self { slots, tls: tls.into(), routes: routes.prepare(), frontend_runtime }
    }

    /// Uses another TLS configuration for new connections.
    pub fn with(self, tls: Arc<ServerConfig>) -> Self {
        Self { tls: tls.into(), ..self }
    }

    /// Serves a connection until it closes, reaches its maximum age, or `until` is cancelled. Running calls
    /// then finish, and the client reconnects for the next.
    pub async fn serve(self, connection: LimitedConnection, until: CancellationToken) {
        let (gone, max_age) = (connection.gone(), self.slots.stays());
        let handshake = timeout(HANDSHAKE_TIMEOUT, self.tls.accept(connection));
        // A refused client learns the reason from the TLS alert.
        let Some(Ok(Ok(stream))) = until.run_until_cancelled(handshake).await else { return };
        let slots = self.slots;
        let called = MapRequestLayer::new(move |request: Request<Body>| {
            slots.called(request.extensions());
            request
        });
        let over = async {
            tokio::select! {
                () = gone => {}
                () = until.cancelled() => {}
            }
        };
        let served = server()
            .max_connection_age(max_age)
            .layer(called)
            .layer(OffloadLayer::new(self.frontend_runtime))
            .serve_with_incoming_shutdown(
                self.routes,
                once(Ok::<_, io::Error>(stream)).chain(pending()),
                over,
            );
        if let Err(error) = served.await {
            tracing::debug!(%error, "connection closed");
        }
    }
}
