//! Decides whether this server may keep running resources, or must self-fence.
//!
//! The partition with a Raft quorum survives. A server without quorum may run until its lease expires, and
//! must then stop.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use super::view::{PathState, View};
use crate::{ids::ServerName, time::Timestamp, timing::Timing};

#[derive(Clone, Debug)]
pub struct Input<'a> {
    pub me: &'a ServerName,
    pub voters: &'a BTreeSet<ServerName>,
    pub view: &'a View,
    /// The lease's expiry, if there is a lease.
    pub lease_end: Option<Timestamp>,
    /// The lease was just renewed: see [`renewed_lately`].
    pub renewed: bool,
    /// Now, on the same clock.
    pub now: Timestamp,
    /// What the two-node tie-break is waiting for, while it is in progress.
    pub tie_break: Option<&'a str>,
}

/// Whether this server may keep running resources.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// This side has a quorum and this server a lease.
    Stay,
    /// No quorum now, but resources may run until the lease expires: the quorum may return.
    Wait {
        /// The lease's expiry.
        until: Timestamp,
        because: VerdictCause,
    },
    /// Self-fence: nothing may run here.
    StandDown { because: VerdictCause },
}

/// Why the verdict is not `Stay`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VerdictCause {
    /// Too few voters are reachable.
    NoQuorum {
        /// Reachable voters, including this server.
        heard: usize,
        needed: usize,
    },
    /// Enough voters are reachable, but no leader renews the lease.
    NoLease,
    /// A server of a two-node cluster is waiting for the tie-break.
    TieBreak(String),
}

impl fmt::Display for VerdictCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoQuorum { heard, needed } => {
                write!(f, "no quorum: only {heard} of the {needed} required voters are reachable")
            }
            Self::NoLease => f.write_str("no leader renews this server's lease"),
            Self::TieBreak(what) => write!(f, "waiting for the tie-break: {what}"),
        }
    }
}

/// Whether the lease was just renewed, which proves a quorum even if no heartbeats arrive. If renewals
/// stopped together with the heartbeats, this is false by the time the paths count as lost.
#[must_use]
pub fn renewed_lately(lease_end: Option<Timestamp>, now: Timestamp, timing: &Timing) -> bool {
    lease_end.is_some_and(|end| end + timing.path_late >= now + timing.lease)
}

/// Whether the lease is renewed although too few voters are heard: RPCs pass, but inbound heartbeats do not.
#[must_use]
pub fn is_deaf(input: &Input<'_>) -> bool {
    input.renewed && input.voters.len() > 1 && reachable_voters(input) < quorum_size(input)
}

/// Whether this server, if it is the leader, should stop sending: too few voters' heartbeats are on time, and
/// no lease is renewed. It may be able to send but not to receive, and its heartbeats would then prevent an
/// election until every lease has expired.
#[must_use]
pub fn keeps_still(input: &Input<'_>) -> bool {
    let in_time = |voter: &&ServerName| {
        let paths = input.view.peers.get(*voter).map(|peer| peer.paths.values());
        *voter == input.me || paths.is_some_and(|mut all| all.any(|path| path.state == PathState::Normal))
    };
    let few = input.voters.iter().filter(in_time).count() < quorum_size(input);
    few && !input.renewed && input.tie_break.is_none()
}

fn reachable_voters(input: &Input<'_>) -> usize {
    let is_reachable =
        |voter: &&ServerName| input.view.peers.get(*voter).is_some_and(|peer| !peer.is_silent());
    input.voters.iter().filter(|voter| *voter == input.me || is_reachable(voter)).count()
}

fn quorum_size(input: &Input<'_>) -> usize {
    input.voters.len() / 2 + 1
}

/// An expired lease always means self-fencing. Reachable voters cannot restore it; only a grant can (R21).
#[must_use]
pub fn decide(input: &Input<'_>) -> Verdict {
    let (heard, needed) = (reachable_voters(input), quorum_size(input));
    let quorum = heard >= needed || input.renewed;
    let because = match input.tie_break {
        Some(what) => VerdictCause::TieBreak(what.to_owned()),
        None if quorum => VerdictCause::NoLease,
        None => VerdictCause::NoQuorum { heard, needed },
    };
    match input.lease_end {
        Some(until) if input.now < until && quorum => Verdict::Stay,
        Some(until) if input.now < until => Verdict::Wait { until, because },
        _ => Verdict::StandDown { because },
    }
}

// Former names.
#[doc(hidden)]
pub use self::VerdictCause as Doubt;

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, time::Duration};

    use super::*;
    use crate::membership::view::{GossipState, PathView, PeerView};

    /// Takes a partition such as `{A B} | {C}`, and returns the servers that may stay, as `{A B}`.
    fn stays(partition: &str) -> String {
        let parts: Vec<Vec<&str>> =
            partition.split('|').map(|p| p.trim_matches([' ', '{', '}']).split(' ').collect()).collect();
        let all: BTreeSet<ServerName> = parts.iter().flatten().map(|s| ServerName::from(*s)).collect();
        let mut stay = Vec::new();
        for part in &parts {
            for me in part {
                let heard = |other: &ServerName| part.contains(&other.as_str());
                let peers = all.iter().filter(|s| s.as_str() != *me);
                let view = View { peers: peers.map(|s| (s.clone(), peer(heard(s)))).collect() };
                let (now, end) = (Timestamp(5), Some(Timestamp(10)));
                let input = Input {
                    me: &(*me).into(),
                    voters: &all,
                    view: &view,
                    lease_end: end,
                    renewed: false,
                    now,
                    tie_break: None,
                };
                if decide(&input) == Verdict::Stay {
                    stay.push(*me);
                }
            }
        }
        stay.sort_unstable();
        format!("{{{}}}", stay.join(" "))
    }

    fn peer(heard: bool) -> PeerView {
        let state = if heard { PathState::Normal } else { PathState::Error };
        let path = PathView { state, ..PathView::default() };
        PeerView { gossip: GossipState::Alive, paths: BTreeMap::from([("lan".into(), path)]) }
    }

    #[test]
    fn pictures() {
        for (partition, lives) in [
            ("{A B C}", "{A B C}"),
            ("{A B} | {C}", "{A B}"),
            ("{A} | {B} | {C}", "{}"),
            ("{A} | {B}", "{}"),
            ("{A B} | {C D}", "{}"),
            ("{A B C} | {D E}", "{A B C}"),
            ("{A B} | {C D} | {E}", "{}"),
        ] {
            assert_eq!(stays(partition), lives, "{partition}");
        }
    }

    #[test]
    fn without_quorum_it_waits_for_the_lease_and_then_stands_down() {
        let (me, view) = (ServerName::from("A"), View::default());
        let voters = BTreeSet::from([me.clone(), "B".into(), "C".into()]);
        let at = |now| Input {
            me: &me,
            voters: &voters,
            view: &view,
            lease_end: Some(Timestamp(10)),
            renewed: false,
            now: Timestamp(now),
            tie_break: None,
        };
        assert!(matches!(decide(&at(9)), Verdict::Wait { until: Timestamp(10), .. }));
        assert!(matches!(decide(&at(10)), Verdict::StandDown { .. }));
    }

    #[test]
    fn a_renewed_lease_means_quorum_with_or_without_heartbeats() {
        let timing = Timing::from_detect(Duration::from_secs(1)); // lease 800, late 150 ms
        let ms = |n: u64| Timestamp(n * 1_000_000);
        assert!(renewed_lately(Some(ms(1800)), ms(1150), &timing));
        assert!(!renewed_lately(Some(ms(1800)), ms(1151), &timing) && !renewed_lately(None, ms(0), &timing));
        let (me, view) = (ServerName::from("A"), View::default());
        let voters = BTreeSet::from([me.clone(), "B".into(), "C".into()]);
        let (lease_end, now) = (Some(ms(1800)), ms(1010));
        let input =
            Input { me: &me, voters: &voters, view: &view, lease_end, renewed: true, now, tie_break: None };
        assert_eq!((decide(&input), is_deaf(&input)), (Verdict::Stay, true));
        let later = Input { renewed: false, ..input };
        assert!(matches!(decide(&later), Verdict::Wait { .. }) && !is_deaf(&later));
    }

    #[test]
    fn a_leader_keeps_still_when_beats_are_late_and_nothing_is_renewed() {
        let me = ServerName::from("A");
        let voters = BTreeSet::from([me.clone(), "B".into(), "C".into()]);
        let still = |b: PathState, renewed: bool| {
            let mut peer = peer(true);
            peer.paths.values_mut().for_each(|path| path.state = b);
            let view = View { peers: BTreeMap::from([("B".into(), peer)]) };
            let (lease_end, now) = (Some(Timestamp(10)), Timestamp(5));
            keeps_still(&Input {
                me: &me,
                voters: &voters,
                view: &view,
                lease_end,
                renewed,
                now,
                tie_break: None,
            })
        };
        assert!(still(PathState::Caution, false) && still(PathState::Error, false));
        assert!(!still(PathState::Normal, false), "a quorum is heard in time");
        assert!(!still(PathState::Caution, true), "a quorum answers");
    }

    #[test]
    fn one_of_two_reports_waiting_for_the_tie_break() {
        let (me, view) = (ServerName::from("A"), View::default());
        let voters = BTreeSet::from([me.clone(), "B".into()]);
        let (lease_end, now) = (Some(Timestamp(10)), Timestamp(5));
        let (tie_break, renewed) = (Some("the witness"), false);
        let input = Input { me: &me, voters: &voters, view: &view, lease_end, renewed, now, tie_break };
        let because = VerdictCause::TieBreak("the witness".into());
        assert_eq!(decide(&input), Verdict::Wait { until: Timestamp(10), because });
    }

    #[test]
    fn r21_a_lost_lease_stands_down_even_when_all_peers_are_heard() {
        let me = ServerName::from("A");
        let voters = BTreeSet::from([me.clone(), "B".into()]);
        let view = View { peers: BTreeMap::from([("B".into(), peer(true))]) };
        let now = Timestamp(11);
        let input = Input {
            me: &me,
            voters: &voters,
            view: &view,
            lease_end: Some(Timestamp(10)),
            renewed: false,
            now,
            tie_break: None,
        };
        assert_eq!(decide(&input), Verdict::StandDown { because: VerdictCause::NoLease });
    }
}
