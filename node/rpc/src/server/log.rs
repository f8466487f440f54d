//! `tasuki.v1.Log`: support bundles.

use tasuki_app::{
    AppError,
    support_bundle::{BundleChunk, CollectRequest},
};
use tasuki_proto::v1::CollectLogsRequest;

use super::{
    calls::{HandlerTable, asked, must_be_local},
    convert::OnWire as _,
};
use crate::client::{Client, ResponseStream};

/// Registers the handlers.
pub(super) fn serve(served: &mut HandlerTable) {
    served.follow("log_collect", |app, by, request: CollectLogsRequest| {
        let wanted: CollectRequest = asked(request)?;
        if wanted.here {
            must_be_local(&app, &by, &wanted.servers)?;
        }
        app.log_collect(&by, wanted)
    });
}

impl Client {
    /// Streams the servers' logs, settings, state and latest decisions, file by file.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn log_collect(&self, wanted: CollectRequest) -> Result<ResponseStream<BundleChunk>, AppError> {
        self.follow::<CollectLogsRequest, _>(wanted.into_wire()).await
    }
}

messages! {
    CollectRequest = CollectLogsRequest { servers, here; since = since_ms }
    BundleChunk = LogPiece { server, file, data }
}
