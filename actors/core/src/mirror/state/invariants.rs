//! What the machine's actions never do. Debug builds, and so the simulator, check it after each event.

use super::{Action, Mirror, PeerMode};
use crate::{invariants, registry::mirror::VolumeCommand};

impl Mirror {
    pub(super) fn check_invariants(&self, actions: &[Action]) {
        if !invariants::are_checked() {
            return;
        }
        for action in actions {
            match action {
                // The registry itself outdates a peer that has left the configuration (R52).
                Action::SetPeer { peer, mode }
                    if *mode != PeerMode::Required && self.rules.peers.contains(peer) =>
                {
                    assert!(
                        !self.may_be_good(peer),
                        "R26: writes do not wait for {peer}, which may be up to date"
                    );
                }
                Action::StartResync { peer, .. } => {
                    assert!(
                        !self.may_be_good(peer),
                        "R30: a resync overwrites {peer}, which may be up to date"
                    );
                }
                Action::Propose { command: VolumeCommand::UpToDate { copy, .. }, .. } => {
                    let is_required = self.mode(copy) == PeerMode::Required;
                    assert!(
                        is_required,
                        "R26: {copy} is proposed as up to date, but writes do not wait for it"
                    );
                }
                _ => {}
            }
        }
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::{super::Rules, *};
    use crate::ids::Revision;

    #[test]
    #[should_panic(expected = "writes do not wait for lala")]
    fn going_on_without_a_peer_whose_proposal_is_unsettled_is_caught() {
        let rules = Rules {
            volume: "data".into(),
            group: "db".into(),
            me: "kiki".into(),
            peers: ["lala".into()].into(),
            known_equal: false,
            automatic: true,
            diskless: true,
        };
        let mut mirror = Mirror::new(rules, None);
        mirror.claimed.insert("lala".into(), Revision(1));
        mirror.check_invariants(&[Action::SetPeer { peer: "lala".into(), mode: PeerMode::Absent }]);
    }
}
