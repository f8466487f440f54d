//! Implements the `Jobs` port for the jobs of `tasuki lock`.

use std::time::Duration;

use async_trait::async_trait;
use tasuki_actors::handle::{JobProcess, Jobs};
use tasuki_core::{
    ids::{BootId, Epoch},
    registry::claims::ClaimId,
};
use tasuki_system::{clock, confinement::Confinement, job::JobTable, layout::Layout};
use tokio::task::spawn_blocking;

/// How long one attempt waits for killed processes.
const KILL_TIMEOUT: Duration = Duration::from_secs(2);

/// The jobs in this server's run directory and cgroups.
#[derive(Debug)]
pub struct SystemJobs(JobTable);

impl SystemJobs {
    /// Kills the jobs of the previous node, whose connections ended with it. It waits at most `budget` for them,
    /// because the lease is running out meanwhile; the lock of a job that takes longer stays held.
    #[must_use]
    pub fn start(layout: &Layout, boot: BootId, budget: Duration) -> Self {
        let table = JobTable::new(layout, Confinement::inherited(layout), boot);
        let deadline = clock::now() + budget;
        let claims =
            table.claims().inspect_err(|error| tracing::warn!(%error, "cannot list the jobs of locks"));
        for claim in claims.unwrap_or_default() {
            if let Err(error) = table.end(&claim, deadline) {
                tracing::warn!(%error, claim, "a job of the previous node has not ended yet");
            }
        }
        Self(table)
    }
}

#[async_trait]
impl Jobs for SystemJobs {
    async fn confine(&self, claim: ClaimId, token: Epoch, process: JobProcess) -> Result<bool, String> {
        let table = self.0.clone();
        let added = spawn_blocking(move || table.add(&claim.to_string(), token, process.parent, process.pid));
        added.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }

    async fn end(&self, claim: ClaimId) -> Result<(), String> {
        let table = self.0.clone();
        let ended = spawn_blocking(move || table.end(&claim.to_string(), clock::now() + KILL_TIMEOUT));
        ended.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }
}
