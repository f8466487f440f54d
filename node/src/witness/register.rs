//! Serves the tie-break record of one cluster.

use std::sync::Arc;

use tasuki_app::local::witness::{Membership, RecordFile, WitnessError};
use tasuki_net::listen::{bind_tcp, serve_tcp};
use tasuki_rpc::server::tie_break::tie_break_service;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use super::StopReason;
use crate::renewal::Renewal;

pub(super) async fn serve(
    membership: &Membership,
    stop: CancellationToken,
) -> Result<StopReason, WitnessError> {
    let identity = &membership.identity;
    let record = Arc::new(RecordFile::new(&membership.folder, identity.lineage().clone()));
    let read = record.clone();
    match tokio::task::spawn_blocking(move || read.read()).await {
        Ok(Ok(Some(found))) => tracing::info!(cluster = identity.cluster(), "the tie-break record: {found}"),
        Ok(Ok(None)) => tracing::info!(cluster = identity.cluster(), "there is no tie-break record yet"),
        // The servers get the same error on every request.
        Ok(Err(error)) => tracing::error!(code = error.code(), "{error}; {}", error.remedy()),
        Err(error) => tracing::error!(%error, "the tie-break record was not read"),
    }
    let listeners = bind_tcp(&membership.sockets())?;
    let routes = Routes::new(tie_break_service(identity.lineage().clone(), record));
    let config = membership.bootstrap.config().clone();
    let keys = Renewal::new(membership.folder.clone(), identity.clone()).ask_now_and_then(config);
    tokio::select! {
        served = serve_tcp(listeners, identity.clone(), routes, stop) => served?,
        () = keys => {}
    }
    Ok(StopReason::Asked)
}
