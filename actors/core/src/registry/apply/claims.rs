//! Applies changes to locks and crews.

use super::Change;
use crate::{
    ids::ServerName,
    registry::{
        Author, Refusal,
        claims::{Claim, ClaimCommand, ClaimRefusal},
    },
};

impl Change<'_> {
    pub(super) fn claim(&mut self, command: &ClaimCommand, by: &Author) -> Result<(), Refusal> {
        // No fencing token is reused, even after a restore or a recovery.
        let above = self.state.retired_epoch;
        match command {
            ClaimCommand::Enter { place, id, server, incarnation, says } => {
                // A dead incarnation has no client that could learn of the claim.
                self.check_incarnation(server, *incarnation)?;
                let claim = Claim {
                    id: *id,
                    server: server.clone(),
                    incarnation: *incarnation,
                    by: by.clone(),
                    says: says.clone(),
                    since: self.at,
                    token: None,
                };
                self.state.claims.enter(place, claim, above).map_err(Refusal::Claim)
            }
            ClaimCommand::Leave { place, id } => {
                let was_there = self.state.claims.leave(place, *id, above);
                if was_there { Ok(()) } else { Err(Refusal::Claim(ClaimRefusal::Over)) }
            }
            ClaimCommand::Pin { place, id } => {
                self.state.claims.pin(place, *id).then_some(()).ok_or(Refusal::Claim(ClaimRefusal::Over))
            }
        }
    }

    /// Ends the claims of a server whose node is gone. Its presence is already updated: a server that is up
    /// has restarted its node, and one that is down has provably stopped.
    pub(super) fn end_claims(&mut self, server: &ServerName) {
        let above = self.state.retired_epoch;
        if self.state.presence(server).is_some_and(|presence| presence.up) {
            self.state.claims.on_node_restart(server, above);
        } else {
            self.state.claims.remove_all_of(server, above);
        }
    }
}
