//! How often a heartbeat path beats, and how long it may be silent.
//!
//! What is needed at the pace of a lease is one thing: each server and the leader hear each other. Two that follow
//! beat more slowly, and the more slowly the more of them there are: to all others together each sends no more than to
//! the leader, so that what a server costs does not grow with the cluster.

use std::time::Duration;

use super::lease::BEATS_A_ROUND;
use crate::{config::HeartbeatPath, time::Timestamp, timing::Timing};

/// A serial line carries 11 kB a second, for all that is said on it: five beats a second are enough.
const COM_INTERVAL: Duration = Duration::from_millis(200);
/// A shared disk has other things to do.
const DISK_INTERVAL: Duration = Duration::from_millis(500);
/// Two that follow send one beat in so many at most.
const FOLLOWERS: u64 = 4;

/// How often beats are sent on a path, and how long it may be silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// One beat in so many of the synchronisation service's.
    pub every: u64,
    /// Silent for so long, it is late: half the patience.
    pub late: Duration,
    /// Silent for so long, it is in Error.
    pub lost: Duration,
}

impl Pace {
    /// A path's pace.
    #[must_use]
    pub fn of(path: &HeartbeatPath, timing: &Timing) -> Self {
        let slow = |interval: Duration| {
            let every = interval.as_nanos().div_ceil(timing.beat.as_nanos().max(1));
            Self::one_in(u32::try_from(every).unwrap_or(u32::MAX).max(1), timing)
        };
        match path {
            HeartbeatPath::Lan { .. } => Self { every: 1, late: timing.path_late, lost: timing.path_lost },
            HeartbeatPath::Com { .. } => slow(COM_INTERVAL),
            HeartbeatPath::Disk { .. } => slow(DISK_INTERVAL),
        }
    }

    /// One beat in so many, and patience for four of them.
    #[must_use]
    pub fn one_in(every: u32, timing: &Timing) -> Self {
        let lost = timing.path_lost.max(timing.beat * every * 4);
        Self { every: every.into(), late: lost / 2, lost }
    }

    /// That of a path between two of which neither leads, where so many others follow too.
    #[must_use]
    fn between_followers(self, timing: &Timing, others: u64) -> Self {
        let every = self.every.max(FOLLOWERS).max(others);
        let lost = self.lost.max(timing.beat * u32::try_from(every * 4).unwrap_or(u32::MAX));
        Self { every, late: lost / 2, lost }
    }
}

/// The pace of one path, while leaders change.
///
/// ```text
/// Quick <--- one of the two leads, or nobody is known to ---> Slow
///    \_ patient as before, until the other must have heard of it too _/
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct Turn {
    /// When it became quick or slow.
    turned: Option<Timestamp>,
    /// It is slow.
    slow: bool,
    /// So many others followed too, when it was slow last.
    others: u64,
}

impl Turn {
    /// Whether both follow.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        self.slow
    }

    /// The pace at this moment, of one that is `quick` where one of the two leads. Where both `follow`: how many others
    /// do, too.
    pub fn pace(&mut self, quick: Pace, timing: &Timing, follow: Option<u64>, now: Timestamp) -> Pace {
        // Where the cluster sets its times, the leader is asked once a round only.
        let seldom = |others: u64| others.max(FOLLOWERS) * u64::from(BEATS_A_ROUND);
        self.others =
            follow.map_or(self.others, |others| if timing.automatic { seldom(others) } else { others });
        if std::mem::replace(&mut self.slow, follow.is_some()) != self.slow {
            self.turned = Some(now);
        }
        let slow = quick.between_followers(timing, self.others);
        let among_few = quick.between_followers(timing, 0);
        let turns = self.turned.is_some_and(|at| now.since(at) < among_few.lost);
        match (self.slow, turns) {
            (true, true) => Pace { every: among_few.every, ..slow },
            (true, false) => slow,
            (false, true) => Pace { every: quick.every, ..slow },
            (false, false) => quick,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_that_follow_beat_slowly_and_are_patient_for_a_while_when_one_of_them_leads() {
        let timing = Timing::from_detect(Duration::from_secs(1));
        let quick = Pace::of(&HeartbeatPath::Lan { network: "public".into() }, &timing);
        let (mut turn, at) = (Turn::default(), |ms: u64| Timestamp(ms * 1_000_000));
        assert_eq!(turn.pace(quick, &timing, None, at(0)), quick);
        let slow = turn.pace(quick, &timing, Some(1), at(10));
        assert_eq!((slow.every, slow.late, slow.lost), (4, timing.beat * 8, timing.beat * 16));
        assert!(timing.beat * 4 < quick.lost, "whoever has not heard of the leader yet misses nobody");
        let patient = Pace { every: 1, ..slow };
        assert_eq!(turn.pace(quick, &timing, None, at(20)), patient);
        assert_eq!(turn.pace(quick, &timing, None, at(819)), patient);
        assert_eq!(turn.pace(quick, &timing, None, at(820)), quick);
        let disk = Pace::of(&HeartbeatPath::Disk { device: "/dev/sdb1".into() }, &timing);
        assert_eq!(turn.pace(disk, &timing, Some(1), at(900)), disk, "slow enough as it is");
    }

    #[test]
    fn to_all_that_follow_a_server_sends_no_more_than_to_the_leader() {
        let timing = Timing::from_detect(Duration::from_secs(1));
        let quick = Pace::of(&HeartbeatPath::Lan { network: "public".into() }, &timing);
        for others in [1, 4, 14, 30, 126] {
            let (mut turn, at) = (Turn::default(), |beats: u32| Timestamp(0) + timing.beat * beats);
            assert_eq!(
                turn.pace(quick, &timing, Some(others), at(0)).every,
                4,
                "the other may wait for it still"
            );
            let slow = turn.pace(quick, &timing, Some(others), at(16));
            assert!(slow.every >= others && slow.every <= others.max(4), "{slow:?}");
            assert_eq!((slow.late, slow.lost), (timing.beat * slow.every as u32 * 2, slow.late * 2));
            // When one of them leads, nobody is missed for a beat that was not due, and who is gone is missed soon.
            assert_eq!(turn.pace(quick, &timing, None, at(1000)), Pace { every: 1, ..slow });
            assert_eq!(turn.pace(quick, &timing, None, at(1016)), quick);
        }
    }

    #[test]
    fn slow_paths_beat_less_often_and_have_more_patience() {
        let timing = Timing::from_detect(Duration::from_secs(1));
        let pace = |path: &HeartbeatPath| Pace::of(path, &timing);
        let lan = pace(&HeartbeatPath::Lan { network: "public".into() });
        let com = pace(&HeartbeatPath::Com { device: "/dev/ttyS0".into() });
        let disk = pace(&HeartbeatPath::Disk { device: "/dev/sdb1".into() });
        assert_eq!((lan.every, lan.lost), (1, timing.path_lost));
        assert_eq!((com.every, com.lost), (4, Duration::from_millis(800)), "5 beats a second");
        assert_eq!((disk.every, disk.lost), (10, Duration::from_secs(2)), "2 beats a second");
        for pace in [lan, com, disk] {
            assert_eq!(pace.late * 2, pace.lost, "the warning comes at half the patience");
        }
    }
}
