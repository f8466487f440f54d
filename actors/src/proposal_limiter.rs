//! Limits bulk proposals in flight per server, so that a mass start does not queue ahead of lease renewal.
//! Raft works in order: a renewal round waits for every earlier proposal.

use tasuki_core::registry::Command;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Group proposals in flight: enough to batch several per disk sync, and too few to delay a lease.
const MAX_GROUP_PROPOSALS: usize = 8;
/// Lock and crew proposals have their own limit, so that groups do not wait for them.
const MAX_CLAIM_PROPOSALS: usize = 4;

pub struct ProposalLimiter {
    groups: Semaphore,
    programs: Semaphore,
}

impl Default for ProposalLimiter {
    fn default() -> Self {
        Self { groups: Semaphore::new(MAX_GROUP_PROPOSALS), programs: Semaphore::new(MAX_CLAIM_PROPOSALS) }
    }
}

impl ProposalLimiter {
    /// Waits for a permit if the command is limited. Hold it until the answer arrives.
    pub async fn take(&self, command: &Command) -> Option<SemaphorePermit<'_>> {
        let semaphore = match command {
            Command::Assign { .. }
            | Command::Report { .. }
            | Command::CountRetry { .. }
            | Command::CountRestart { .. }
            | Command::Steady { .. }
            | Command::MonitorReport { .. } => &self.groups,
            Command::Claim { .. } => &self.programs,
            _ => return None,
        };
        semaphore.acquire().await.ok()
    }
}
