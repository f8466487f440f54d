//! `tasuki.v1.Log`: support bundles.

use tasuki_app::{
    AppError,
    collected::{Piece, Wanted},
};
use tasuki_proto::v1::CollectLogsRequest;

use super::{
    calls::{Served, asked},
    convert::OnWire as _,
};
use crate::client::{Client, Following};

/// Registers the handlers.
pub(super) fn serve(served: &mut Served) {
    served
        .follow("log_collect", |app, by, request: CollectLogsRequest| app.log_collect(&by, asked(request)?));
}

impl Client {
    /// Streams the servers' logs, settings, state and latest decisions, file by file.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn log_collect(&self, wanted: Wanted) -> Result<Following<Piece>, AppError> {
        self.follow::<CollectLogsRequest, _>(wanted.into_wire()).await
    }
}

messages! {
    Wanted = CollectLogsRequest { servers, here; since = since_ms }
    Piece = LogPiece { server, file, data }
}
