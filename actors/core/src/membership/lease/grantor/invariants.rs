//! What the leader's actions never do. Debug builds, and so the simulator, check it at each request and tick.

use super::{Grantor, GrantorAction, Slot};
use crate::{ids::ServerName, invariants, time::Timestamp};

impl Grantor {
    /// Returns the actions unchanged.
    pub(super) fn checked(&self, actions: Vec<GrantorAction>, now: Timestamp) -> Vec<GrantorAction> {
        if invariants::are_checked() {
            actions.iter().for_each(|action| self.check(action, now));
        }
        actions
    }

    fn check(&self, action: &GrantorAction, now: Timestamp) {
        let slot = |server: &ServerName| self.leading.as_ref().and_then(|leading| leading.table.get(server));
        let is_withheld = |slot: &Slot| slot.death_proposal.is_some() || slot.revocation.is_some();
        match action {
            GrantorAction::Grant { to, grant } => {
                let is_recorded = slot(to).is_some_and(|slot| slot.expires_at >= now + grant.left);
                assert!(is_recorded, "R9: {to} is granted a lease that the leader would not wait for");
                assert!(
                    !slot(to).is_some_and(is_withheld),
                    "R4: {to} is granted a lease during its takeover"
                );
            }
            GrantorAction::Judge { server, .. }
            | GrantorAction::Fence { server, .. }
            | GrantorAction::Revoke { server, .. } => {
                assert!(
                    slot(server).is_some_and(is_withheld),
                    "R4: {server} is taken over, and still gets grants"
                );
                let has_lease = |slot: &Slot| slot.last_granted.is_some() && now < slot.expires_at;
                assert!(!slot(server).is_some_and(has_lease), "R9: {server} is taken over during its lease");
            }
            _ => {}
        }
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use std::time::Duration;

    use super::{super::GrantorEvent, *};
    use crate::{
        ids::{Incarnation, Term},
        timing::Timing,
    };

    #[test]
    #[should_panic(expected = "still gets grants")]
    fn a_takeover_that_withholds_nothing_is_caught() {
        let (server, incarnation, now) = (ServerName::from("kiki"), Incarnation(1), Timestamp(0));
        let mut grantor = Grantor::new(Timing::from_detect(Duration::from_secs(1)));
        grantor.on(GrantorEvent::Members([(server.clone(), incarnation)].into()), now);
        grantor.on(GrantorEvent::Elected(Term(1)), now);
        grantor.checked(vec![GrantorAction::Judge { server, incarnation, silent: Duration::ZERO }], now);
    }
}
