//! Programs want locks and join crews, and give their places back.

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
        // No token comes again, whatever the registry has come back from.
        let above = self.state.retired_epoch;
        match command {
            ClaimCommand::Enter { place, id, server, incarnation, says } => {
                // One that was lost has no program that could know.
                self.current_incarnation(server, *incarnation)?;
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

    /// The node that the programs of a server were connected to is no more. Its presence is already updated: a server
    /// that is up has restarted its node, and one that is down has provably stopped.
    pub(super) fn claims_end(&mut self, server: &ServerName) {
        let above = self.state.retired_epoch;
        if self.state.presence(server).is_some_and(|presence| presence.up) {
            self.state.claims.restart_of(server, above);
        } else {
            self.state.claims.end_of(server, above);
        }
    }
}
