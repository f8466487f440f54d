//! Limits bulk proposals in flight per server, so that a mass start does not queue ahead of lease renewal.
//! Raft works in order: a renewal round waits for every earlier proposal.

use tasuki_core::registry::Command;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Group proposals in flight: enough to batch several per disk sync, and too few to delay a lease.
const AT_A_TIME: usize = 8;
/// Lock and crew proposals have their own limit, so that groups do not wait for them.
const OF_PROGRAMS: usize = 4;

pub struct ProposalLimiter {
    groups: Semaphore,
    programs: Semaphore,
}

impl Default for ProposalLimiter {
    fn default() -> Self {
        Self { groups: Semaphore::new(AT_A_TIME), programs: Semaphore::new(OF_PROGRAMS) }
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
