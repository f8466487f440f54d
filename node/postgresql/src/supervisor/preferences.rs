//! Which standbys the primary prefers when only some of them may be synchronous.

use std::collections::BTreeSet;

use tasuki_core::{ids::ServerName, postgresql::synchronous::Policy};

use super::{Instance, MEMBERS_INTERVAL, Timer};
use crate::Result;

#[derive(Debug, Default)]
pub(super) struct Preferences {
    unfit: BTreeSet<ServerName>,
    review: Timer,
}

impl Preferences {
    /// Finds the servers that could not take over. That reads the whole registry, so it is done only if there is a choice.
    pub fn review(&mut self, instance: &mut Instance<'_>) -> Result<()> {
        let standbys = instance.members.len().saturating_sub(1);
        if instance.parameters.policy.limit.is_some_and(|limit| limit < standbys) && self.review.is_due() {
            self.review.set(MEMBERS_INTERVAL);
            self.unfit = instance.registry.unfit_servers()?;
        }
        Ok(())
    }

    /// The configured policy, with these preferences. Only a server that is fit becomes a move's destination, and it must
    /// stay synchronous until the move, however old the last review is.
    pub fn policy(&mut self, instance: &Instance<'_>) -> Policy {
        self.unfit.retain(|server| instance.snapshot.destination.as_ref() != Some(server));
        let mut policy = instance.parameters.policy.clone();
        (policy.unfit, policy.destination) = (self.unfit.clone(), instance.snapshot.destination.clone());
        policy
    }
}
