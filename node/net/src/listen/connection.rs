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
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(5);

/// The state shared by all connections.
#[derive(Clone)]
pub(super) struct ConnectionAcceptor {
    places: ConnectionSlots,
    tls: TlsAcceptor,
    routes: Routes,
    faces: Handle,
}

impl ConnectionAcceptor {
    pub fn new(places: ConnectionSlots, tls: Arc<ServerConfig>, routes: Routes, faces: Handle) -> Self {
        Self { places, tls: tls.into(), routes: routes.prepare(), faces }
    }

    /// Uses another TLS configuration for new connections.
    pub fn with(self, tls: Arc<ServerConfig>) -> Self {
        Self { tls: tls.into(), ..self }
    }

    /// Serves a connection until it closes, reaches its maximum age, or `until` is cancelled. Running calls
    /// then finish, and the client reconnects for the next.
    pub async fn serve(self, guest: LimitedConnection, until: CancellationToken) {
        let (gone, stays) = (guest.gone(), self.places.stays());
        let shaking = timeout(HANDSHAKE_WITHIN, self.tls.accept(guest));
        // A refused client learns the reason from the TLS alert.
        let Some(Ok(Ok(stream))) = until.run_until_cancelled(shaking).await else { return };
        let places = self.places;
        let called = MapRequestLayer::new(move |request: Request<Body>| {
            places.called(request.extensions());
            request
        });
        let over = async {
            tokio::select! {
                () = gone => {}
                () = until.cancelled() => {}
            }
        };
        let served = server()
            .max_connection_age(stays)
            .layer(called)
            .layer(OffloadLayer::new(self.faces))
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
