//! Offloads operators' calls to another runtime. They share a port with calls between servers, and a forecast
//! that computes for seconds must not delay a vote or a lease renewal.

use std::{
    mem,
    pin::Pin,
    task::{Context, Poll},
};

use tasuki_proto::v1::peer_server::SERVICE_NAME;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use tonic::{
    Status,
    body::Body,
    codegen::http::{Request, Response},
};
use tower::{Layer, Service};

/// Moves every call but those of servers to another runtime.
#[derive(Clone, Debug)]
pub(super) struct OffloadLayer {
    frontend_runtime: Handle,
}

impl OffloadLayer {
    pub(super) fn new(frontend_runtime: Handle) -> Self {
        Self { frontend_runtime }
    }
}

impl<S> Layer<S> for OffloadLayer {
    type Service = OffloadService<S>;

    fn layer(&self, inner: S) -> OffloadService<S> {
        OffloadService { inner, frontend_runtime: self.frontend_runtime.clone() }
    }
}

/// See [`OffloadLayer`].
#[derive(Clone, Debug)]
pub(super) struct OffloadService<S> {
    inner: S,
    frontend_runtime: Handle,
}

/// Whether a path belongs to the `Peer` service, such as `/tasuki.v1.Peer/Append`.
fn is_peer_call(path: &str) -> bool {
    let service = path.strip_prefix('/').and_then(|path| path.split_once('/'));
    service.is_some_and(|(service, _)| service == SERVICE_NAME)
}

impl<S> Service<Request<Body>> for OffloadService<S>
where
    S: Service<Request<Body>, Response = Response<Body>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Send,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, S::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        // Uses the service that was polled ready; the clone may not be.
        let next = self.inner.clone();
        let mut ready = mem::replace(&mut self.inner, next);
        if is_peer_call(request.uri().path()) {
            return Box::pin(ready.call(request));
        }
        // The task is aborted if the caller disconnects.
        let answering =
            AbortOnDropHandle::new(self.frontend_runtime.spawn(async move { ready.call(request).await }));
        Box::pin(async move {
            answering.await.unwrap_or_else(|error| {
                tracing::error!(%error, "a call's handler failed");
                Ok(Status::internal("this call ended without an answer; the server's log has the reason")
                    .into_http())
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_between_servers_stay_on_their_threads() {
        assert!(is_peer_call("/tasuki.v1.Peer/Append"));
        for other in ["/tasuki.v1.Plan/Forecast", "/tasuki.v1.PeerAdmin/Append", "/tasuki.v1.Peer", "", "/"] {
            assert!(!is_peer_call(other), "{other}");
        }
    }
}
