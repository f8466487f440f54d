//! The heartbeat rate and timeouts of a path.
//!
//! Only the paths between each server and the leader need the full rate. Followers send to each other more
//! slowly as the cluster grows: a follower sends no more to all other followers together than to the leader,
//! so its load does not depend on the cluster's size.

use std::time::Duration;

use crate::{
    config::HeartbeatPath,
    time::Timestamp,
    timing::{BEATS_A_ROUND, Timing},
};

/// A serial line carries 11 kB/s in total: five heartbeats a second are enough.
const COM_INTERVAL: Duration = Duration::from_millis(200);
/// Keeps the load on a shared disk low.
const DISK_INTERVAL: Duration = Duration::from_millis(500);
/// Followers send each other at most every nth heartbeat.
const FOLLOWER_RATE_DIVISOR: u64 = 4;

/// A path's heartbeat rate and timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatRate {
    /// The path carries every nth heartbeat of the synchronisation service.
    pub every: u64,
    /// The silence after which it is late: half of `lost`.
    pub late: Duration,
    /// The silence after which it is in Error.
    pub lost: Duration,
}

impl HeartbeatRate {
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

    /// Every nth heartbeat, with a timeout of four such intervals.
    #[must_use]
    pub fn one_in(every: u32, timing: &Timing) -> Self {
        let lost = timing.path_lost.max(timing.beat * every * 4);
        Self { every: every.into(), late: lost / 2, lost }
    }

    /// The rate between two followers, given the number of other followers.
    #[must_use]
    fn between_followers(self, timing: &Timing, others: u64) -> Self {
        let every = self.every.max(FOLLOWER_RATE_DIVISOR).max(others);
        let lost = self.lost.max(timing.beat * u32::try_from(every * 4).unwrap_or(u32::MAX));
        Self { every, late: lost / 2, lost }
    }
}

/// Switches one path between the full rate and the follower rate as leaders change.
///
/// ```text
/// Quick <--- one of the two leads, or no leader is known ---> Slow
///    \_ keeps the long timeout until the peer must know of the change _/
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct RateSwitch {
    /// When the rate last switched.
    switched_at: Option<Timestamp>,
    slow: bool,
    /// The number of other followers when it was last slow.
    other_followers: u64,
}

impl RateSwitch {
    /// Whether both ends are followers.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        self.slow
    }

    /// The current rate. `quick` applies if either end leads. If both follow, `follow` is the number of other
    /// followers.
    pub fn pace(
        &mut self,
        quick: HeartbeatRate,
        timing: &Timing,
        follow: Option<u64>,
        now: Timestamp,
    ) -> HeartbeatRate {
        // With `detect = "auto"`, followers contact the leader only once per round.
        let seldom = |others: u64| others.max(FOLLOWER_RATE_DIVISOR) * u64::from(BEATS_A_ROUND);
        self.other_followers = follow
            .map_or(self.other_followers, |others| if timing.automatic { seldom(others) } else { others });
        if std::mem::replace(&mut self.slow, follow.is_some()) != self.slow {
            self.switched_at = Some(now);
        }
        let slow = quick.between_followers(timing, self.other_followers);
        let among_few = quick.between_followers(timing, 0);
        let in_transition = self.switched_at.is_some_and(|at| now.since(at) < among_few.lost);
        match (self.slow, in_transition) {
            (true, true) => HeartbeatRate { every: among_few.every, ..slow },
            (true, false) => slow,
            (false, true) => HeartbeatRate { every: quick.every, ..slow },
            (false, false) => quick,
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::{HeartbeatRate as Pace, RateSwitch as Turn};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_that_follow_beat_slowly_and_are_patient_for_a_while_when_one_of_them_leads() {
        let timing = Timing::from_detect(Duration::from_secs(1));
        let quick = HeartbeatRate::of(&HeartbeatPath::Lan { network: "public".into() }, &timing);
        let (mut turn, at) = (RateSwitch::default(), |ms: u64| Timestamp(ms * 1_000_000));
        assert_eq!(turn.pace(quick, &timing, None, at(0)), quick);
        let slow = turn.pace(quick, &timing, Some(1), at(10));
        assert_eq!((slow.every, slow.late, slow.lost), (4, timing.beat * 8, timing.beat * 16));
        assert!(timing.beat * 4 < quick.lost, "whoever has not heard of the leader yet misses nobody");
        let patient = HeartbeatRate { every: 1, ..slow };
        assert_eq!(turn.pace(quick, &timing, None, at(20)), patient);
        assert_eq!(turn.pace(quick, &timing, None, at(819)), patient);
        assert_eq!(turn.pace(quick, &timing, None, at(820)), quick);
        let disk = HeartbeatRate::of(&HeartbeatPath::Disk { device: "/dev/sdb1".into() }, &timing);
        assert_eq!(turn.pace(disk, &timing, Some(1), at(900)), disk, "slow enough as it is");
    }

    #[test]
    fn to_all_that_follow_a_server_sends_no_more_than_to_the_leader() {
        let timing = Timing::from_detect(Duration::from_secs(1));
        let quick = HeartbeatRate::of(&HeartbeatPath::Lan { network: "public".into() }, &timing);
        for others in [1, 4, 14, 30, 126] {
            let (mut turn, at) = (RateSwitch::default(), |beats: u32| Timestamp(0) + timing.beat * beats);
            assert_eq!(
                turn.pace(quick, &timing, Some(others), at(0)).every,
                4,
                "the other may wait for it still"
            );
            let slow = turn.pace(quick, &timing, Some(others), at(16));
            assert!(slow.every >= others && slow.every <= others.max(4), "{slow:?}");
            assert_eq!((slow.late, slow.lost), (timing.beat * slow.every as u32 * 2, slow.late * 2));
            // Once one of them leads, heartbeats that were not due are not missed, and a dead peer is still
            // detected soon.
            assert_eq!(turn.pace(quick, &timing, None, at(1000)), HeartbeatRate { every: 1, ..slow });
            assert_eq!(turn.pace(quick, &timing, None, at(1016)), quick);
        }
    }

    #[test]
    fn slow_paths_have_longer_intervals_and_timeouts() {
        let timing = Timing::from_detect(Duration::from_secs(1));
        let pace = |path: &HeartbeatPath| HeartbeatRate::of(path, &timing);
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
