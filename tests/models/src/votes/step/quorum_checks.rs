//! Quorum checks (`membership/lease/quorum_check.rs`): an idle leader confirms itself without Raft.
//!
//! Unlike a round of Raft, a check changes no term and deposes no leader. Each voter acks in a step of its own, so
//! an election can happen between an ack and the moment at which the leader counts it.

use super::{
    super::state::{Id, NEVER, World, bit, is_quorum},
    Votes,
};

impl Votes {
    pub(super) fn check(&self, world: &mut World, leader: Id) -> Option<()> {
        let clock = world.clock(leader);
        let it = &mut world.servers[leader];
        let (joint, ..) = it.log.voters();
        if joint != 0 || it.applied < it.log.length || it.check.max(it.confirmed) >= clock {
            return None;
        }
        it.check = clock;
        if self.rules.r11_an_ack_names_its_check {
            it.acks = 0;
        }
        Some(())
    }

    pub(super) fn ack(&self, world: &mut World, leader: Id, voter: Id) -> Option<()> {
        let (it, peer) = (world.servers[leader], world.servers[voter]);
        let follows = peer.term == it.term || !self.rules.r11_acks_own_term;
        if it.check == NEVER || voter == leader || !world.reach(leader, voter) || !follows {
            return None;
        }
        world.servers[leader].acks |= bit(voter);
        self.record_ack(world, voter, it.check);
        Some(())
    }

    /// The leader's own ack comes last.
    pub(super) fn checked(&self, world: &mut World, leader: Id) -> Option<()> {
        let it = &mut world.servers[leader];
        let enough = is_quorum(&it.log, it.acks | bit(leader)) || !self.rules.r11_a_quorum_acks;
        if it.check == NEVER || !enough {
            return None;
        }
        let sent = std::mem::replace(&mut it.check, NEVER);
        (it.confirmed, it.acks) = (it.confirmed.max(sent), 0);
        self.record_ack(world, leader, sent);
        Some(())
    }

    /// R2a: the next leader learns from this how long the old leases may last.
    fn record_ack(&self, world: &mut World, voter: Id, sent: i8) {
        if self.bounds.asks && self.rules.r2a_an_ack_is_recorded {
            world.servers[voter].heard = world.servers[voter].heard.max(sent);
        }
    }
}
