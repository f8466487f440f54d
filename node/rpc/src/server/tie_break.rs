//! `tasuki.v1.TieBreak`: the tie-break record, as a witness serves it to the servers of its cluster.

use std::sync::Arc;

use tasuki_actors::ports::Swap;
use tasuki_app::local::witness::{RecordFile, WitnessError};
use tasuki_core::ids::Lineage;
use tasuki_net::servers_only::ServersOnly;
use tasuki_proto::v1::{
    self as wire,
    tie_break_server::{TieBreak, TieBreakServer},
};
use tonic::{Request, Response, Status, service::interceptor::InterceptedService};

use super::convert_tie_break::{record_in, record_out};

/// Serves one cluster's record.
#[derive(Clone)]
pub struct TieBreakService {
    lineage: Lineage,
    record: Arc<RecordFile>,
}

/// The service for a record, restricted to servers.
#[must_use]
pub fn tie_break_service(
    lineage: Lineage,
    record: Arc<RecordFile>,
) -> InterceptedService<TieBreakServer<TieBreakService>, ServersOnly> {
    let servers = ServersOnly::new(lineage.clone());
    InterceptedService::new(TieBreakServer::new(TieBreakService { lineage, record }), servers)
}

impl TieBreakService {
    /// Rejects another cluster ID (R24).
    fn check_lineage(&self, lineage: &str) -> Result<(), Status> {
        if lineage == self.lineage.as_str() {
            return Ok(());
        }
        Err(to_status(&WitnessError::OtherLineage {
            ours: self.lineage.clone(),
            theirs: Lineage::new(lineage),
        }))
    }

    /// Runs `act` on a blocking thread, because it waits for the disk.
    async fn with_record<T: Send + 'static>(
        &self,
        act: impl FnOnce(&RecordFile) -> Result<T, WitnessError> + Send + 'static,
    ) -> Result<T, Status> {
        let record = self.record.clone();
        match tokio::task::spawn_blocking(move || act(&record)).await {
            Ok(done) => done.map_err(|error| to_status(&error)),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }
}

/// An I/O error maps to `UNAVAILABLE`, like an unreachable witness, because the outcome of a swap is then
/// unknown. Every other error is definite.
fn to_status(error: &WitnessError) -> Status {
    tracing::warn!(code = error.code(), "{error}; {}", error.remedy());
    let text = format!("{error} ({})", error.code());
    match error {
        WitnessError::Files { .. } => Status::unavailable(text),
        WitnessError::Damaged { .. } => Status::data_loss(text),
        _ => Status::failed_precondition(text),
    }
}

#[tonic::async_trait]
impl TieBreak for TieBreakService {
    async fn read(
        &self,
        request: Request<wire::ReadTieBreakRequest>,
    ) -> Result<Response<wire::ReadTieBreakResponse>, Status> {
        let wire::ReadTieBreakRequest { lineage } = request.into_inner();
        self.check_lineage(&lineage)?;
        let record = self.with_record(RecordFile::read).await?;
        Ok(Response::new(wire::ReadTieBreakResponse { record: record.as_ref().map(record_out) }))
    }

    async fn swap(
        &self,
        request: Request<wire::SwapTieBreakRequest>,
    ) -> Result<Response<wire::SwapTieBreakResponse>, Status> {
        let wire::SwapTieBreakRequest { lineage, from, to } = request.into_inner();
        self.check_lineage(&lineage)?;
        let from = from.map(record_in).transpose().map_err(Status::invalid_argument)?;
        let to = to.ok_or_else(|| Status::invalid_argument("the request lacks the new record"))?;
        let to = record_in(to).map_err(Status::invalid_argument)?;
        let new_record = to.to_string();
        let swapped = self.with_record(move |record| record.swap(from.as_ref(), &to)).await?;
        Ok(Response::new(match swapped {
            Swap::Done => {
                tracing::info!(lineage = %self.lineage, "the tie-break record is now {new_record}");
                wire::SwapTieBreakResponse { done: true, record: None }
            }
            Swap::Other(now) => {
                wire::SwapTieBreakResponse { done: false, record: now.as_ref().map(record_out) }
            }
        }))
    }
}

// Former names.
#[doc(hidden)]
pub use self::TieBreakService as TieBreakFace;
