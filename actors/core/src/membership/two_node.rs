//! Decides when one server of a two-node cluster tries to continue alone (R16, R20, R21). The tie-break
//! record or fencing decides whether it may.
//!
//! The trigger is loss of quorum: no exchange with the peer for some time. Silence on all heartbeat paths
//! only shortens that time.

use std::{cmp::Reverse, collections::BTreeSet, time::Duration};

use super::tie_break::{Mode, OwnLog, Record, claim};
use crate::{ids::RaftId, timing::Timing};

/// The peer, if there are exactly two voters and this server is one of them. During a membership change both
/// voter sets count.
#[must_use]
pub fn other_of_two(own: &OwnLog) -> Option<RaftId> {
    let all: BTreeSet<RaftId> = own.configs.iter().flatten().copied().collect();
    let other = all.iter().find(|id| **id != own.me).copied()?;
    (all.len() == 2 && all.contains(&own.me)).then_some(other)
}

/// Whether this server is in every quorum of these voters.
#[must_use]
pub fn in_every_quorum(me: RaftId, configs: &[BTreeSet<RaftId>]) -> bool {
    configs.iter().any(|voters| voters.contains(&me) && voters.len() <= 2)
}

/// The time after the last exchange at which the peer counts as lost.
#[must_use]
pub fn patience(timing: &Timing, silent: bool) -> Duration {
    if silent {
        timing.path_lost.max(timing.election_max)
    } else {
        // Its heartbeats arrive, so it may only be slow. Waiting longer would cost this server's lease.
        (timing.lease * 3 / 4).max(timing.path_lost)
    }
}

/// How the node started, which determines how long it waits for the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeStartKind {
    /// The servers have communicated since the start: no wait.
    Over,
    /// The record names this server as sole voter: it had claimed before it went down (R16). The peer can do
    /// nothing without it, alive or not.
    Named,
    /// Only the node restarted, for example after lease expiry, and the peer is silent. A live peer would
    /// have continued alone by now, and the record would refuse this server.
    OfTheNode,
    /// The machine booted. After a power failure the peer may be booting too. Also used when the peer's
    /// heartbeats arrive, so that the two will connect.
    OfTheMachine,
}

/// How long a starting node waits for the peer before it counts the peer as lost.
#[must_use]
pub fn time_to_come_up(beginning: NodeStartKind, startup_wait: Duration, timing: &Timing) -> Duration {
    match beginning {
        NodeStartKind::Over | NodeStartKind::Named => Duration::ZERO,
        // Long enough for a live peer's heartbeats to arrive.
        NodeStartKind::OfTheNode => startup_wait.min(timing.detect),
        NodeStartKind::OfTheMachine => startup_wait,
    }
}

/// Whether the record names this server as sole voter, and its log can follow (R16).
#[must_use]
pub fn may_claim_at_once(record: Option<&Record>, own: &OwnLog) -> bool {
    record.is_some_and(|record| record.mode == Mode::Sole(own.me)) && claim(record, own).is_ok()
}

/// The inputs that rank one of the two servers for the tie-break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TieBreakRank {
    /// The number of groups that it runs.
    pub weight: usize,
    /// Its number in the configuration.
    pub number: u32,
}

/// This side's delay before it claims. The server with more groups goes first, or the lower number if they
/// are equal (R20). This is only a preference: the record or fencing decides.
#[must_use]
pub fn claim_delay(mine: TieBreakRank, other: TieBreakRank, timing: &Timing) -> Duration {
    let rank = |side: TieBreakRank| (side.weight, Reverse(side.number));
    if rank(mine) > rank(other) { Duration::ZERO } else { timing.beat * 2 }
}

// Former names.
#[doc(hidden)]
pub use self::{NodeStartKind as Beginning, TieBreakRank as Side};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Lineage;

    fn own(number: u64, configs: &[&[u64]]) -> OwnLog {
        let configs = configs.iter().map(|ids| ids.iter().map(|id| RaftId(*id)).collect()).collect();
        OwnLog { lineage: Lineage::from("one"), me: RaftId(1), number, configs }
    }

    #[test]
    fn the_other_of_two() {
        assert_eq!(other_of_two(&own(1, &[&[1, 2]])), Some(RaftId(2)));
        assert_eq!(other_of_two(&own(1, &[&[1], &[1, 2]])), Some(RaftId(2)));
        assert_eq!(other_of_two(&own(1, &[&[1]])), None);
        assert_eq!(other_of_two(&own(1, &[&[2, 3]])), None);
        assert_eq!(other_of_two(&own(1, &[&[1, 2], &[1, 2, 3]])), None);
    }

    #[test]
    fn r15_in_every_quorum_of_both_sets() {
        let within = |configs: &[&[u64]]| in_every_quorum(RaftId(1), &own(1, configs).configs);
        assert!(within(&[&[1, 2]]) && within(&[&[1, 2], &[1, 2, 3]]) && within(&[&[1]]));
        assert!(!within(&[&[1, 2, 3]]) && !within(&[&[2]]) && !within(&[&[1, 2, 3], &[2, 3]]));
    }

    #[test]
    fn r16_a_claimant_does_not_wait_and_a_restarted_node_waits_briefly() {
        let timing = Timing::from_detect(Duration::from_secs(2));
        let waits =
            |beginning, startup| time_to_come_up(beginning, Duration::from_secs(startup), &timing).as_secs();
        assert_eq!(waits(NodeStartKind::Over, 30), 0);
        assert_eq!(waits(NodeStartKind::Named, 30), 0);
        assert_eq!(waits(NodeStartKind::OfTheNode, 30), 2);
        assert_eq!(waits(NodeStartKind::OfTheNode, 1), 1, "never longer than after a boot");
        assert_eq!(waits(NodeStartKind::OfTheMachine, 30), 30);
    }

    #[test]
    fn r16_r17_only_a_record_of_this_cluster_that_names_this_server_lets_it_claim_at_once() {
        let log = own(3, &[&[1, 2]]);
        let record = |lineage: &str, number, mode| Record { lineage: Lineage::from(lineage), number, mode };
        let (me, other) = (RaftId(1), RaftId(2));
        assert!(may_claim_at_once(Some(&record("one", 4, Mode::Sole(me))), &log));
        assert!(!may_claim_at_once(Some(&record("one", 4, Mode::Sole(other))), &log));
        assert!(!may_claim_at_once(Some(&record("one", 3, Mode::Pair(me, other))), &log));
        assert!(!may_claim_at_once(Some(&record("other", 4, Mode::Sole(me))), &log));
        assert!(!may_claim_at_once(None, &log));
    }

    #[test]
    fn r20_the_heavier_side_goes_first_then_the_lower_number() {
        let timing = Timing::from_detect(Duration::from_secs(1));
        let side = |weight, number| TieBreakRank { weight, number };
        assert_eq!(claim_delay(side(2, 2), side(1, 1), &timing), Duration::ZERO);
        assert!(claim_delay(side(1, 1), side(2, 2), &timing) > Duration::ZERO);
        assert_eq!(claim_delay(side(1, 1), side(1, 2), &timing), Duration::ZERO);
        assert!(claim_delay(side(1, 2), side(1, 1), &timing) > Duration::ZERO);
    }

    #[test]
    fn r9_the_survivor_keeps_its_lease() {
        for detect in [500, 1000, 10_000] {
            let timing = Timing::from_detect(Duration::from_millis(detect));
            let heavy = patience(&timing, true);
            let light = heavy
                + claim_delay(
                    TieBreakRank { weight: 0, number: 2 },
                    TieBreakRank { weight: 1, number: 1 },
                    &timing,
                );
            // From the last exchange: the timeout, one heartbeat to notice it, and one election.
            assert!(light + timing.beat + timing.election_max < timing.lease, "{detect}");
        }
    }
}
