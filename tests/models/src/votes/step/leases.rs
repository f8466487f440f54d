//! Rounds, and the leases granted from them.

use super::{
    super::{
        rules::LEASE,
        state::{Claim, Id, NEVER, World, bit, is_quorum},
    },
    Votes,
};

impl Votes {
    /// Any server that believes it is the leader may grant.
    pub(super) fn has_confirmed(&self, world: &World, leader: Id) -> bool {
        let confirmed = world.servers[leader].confirmed;
        match self.rules.r1_from_the_sending {
            true => confirmed + LEASE > world.clock(leader),
            false => confirmed > NEVER,
        }
    }

    /// The expiry of a lease that a leader grants now, for a request sent at `asked`.
    pub(super) fn end_of_grant(&self, world: &World, leader: Id, asked: i8) -> i8 {
        match self.rules.r1_from_the_sending {
            true => asked + LEASE - (world.clock(leader) - world.servers[leader].confirmed),
            false => asked + LEASE,
        }
    }

    pub(super) fn answered(&self, world: &mut World, leader: Id) -> Option<()> {
        let it = world.servers[leader];
        let mut answers = bit(leader);
        for other in (0..self.bounds.servers).filter(|other| *other != leader) {
            let peer = &mut world.servers[other];
            let (claims, term) = (peer.claim, peer.term);
            if world.reach(leader, other) && term <= it.term && claims != Claim::Frozen {
                if term < it.term {
                    let follower = &mut world.servers[other];
                    follower.enter(it.term);
                    follower.follow();
                }
                answers |= bit(other);
            }
        }
        if !is_quorum(&it.log, answers) {
            return None;
        }
        let clock = world.clock(leader);
        if self.bounds.asks {
            for other in (0..self.bounds.servers).filter(|other| answers & bit(*other) != 0) {
                world.servers[other].heard = world.servers[other].heard.max(it.round);
            }
        }
        let it = &mut world.servers[leader];
        let sent = std::mem::replace(&mut it.round, NEVER);
        it.confirmed = if self.rules.r1_from_the_sending { sent } else { clock };
        Some(())
    }

    /// R2a: every lease from an earlier leader expires one lease after a round that a quorum answered, and
    /// one of these servers was in that quorum.
    pub(super) fn ask(&self, world: &mut World, leader: Id, other: Id) -> Option<()> {
        let (it, asked) = (world.servers[leader], world.servers[other]);
        let answers = bit(leader) | bit(other);
        let enough = !self.rules.r2a_a_quorum_says || is_quorum(&it.log, answers);
        if !enough || !world.reach(leader, other) || asked.term != it.term {
            return None;
        }
        let ends = it.older.max(asked.older) + LEASE;
        let mut changed = false;
        for server in (0..self.bounds.servers).filter(|server| it.granted & bit(*server) == 0) {
            let until = &mut world.servers[leader].until[server];
            changed |= *until > ends;
            *until = (*until).min(ends);
        }
        changed.then_some(())
    }

    pub(super) fn grant(&self, world: &mut World, leader: Id, to: Id) -> Option<()> {
        let asked = world.clock(to);
        // R3, and the servers that it has declared dead.
        let it = &world.servers[leader];
        if !self.has_confirmed(world, leader)
            || !self.has_committed_in_term(it)
            || it.judged & bit(to) != 0
            || world.servers[to].term > it.term
        {
            return None;
        }
        let end = self.end_of_grant(world, leader, asked);
        let must = if self.rules.r4_a_grant_names_the_log { it.log.length } else { 0 };
        let clock = world.clock(leader);
        if to == leader {
            let before = world.servers[leader].lease;
            world.hold(leader, end, must);
            return (world.servers[leader].lease > before).then_some(());
        }
        let it = &mut world.servers[leader];
        it.granted |= if self.bounds.asks { bit(to) } else { 0 };
        let from = if self.rules.r1_from_the_sending { it.confirmed } else { clock };
        it.until[to] = it.until[to].max(from + LEASE);
        world.servers[to].grant = Some((end, must));
        Some(())
    }
}
