//! The failure detector of one heartbeat path to one peer.

use std::time::Duration;

use super::{
    heartbeat_rate::HeartbeatRate,
    view::{PathState, PathView},
};
use crate::time::Timestamp;

/// The number of heartbeats over which loss is measured. Must fit the bits of `Link::window`.
const LOSS_WINDOW: u32 = 100;
/// After a warning that a path is late, further ones are suppressed for this many path timeouts.
const WARNING_SUPPRESSION_TIMEOUTS: u32 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkEvent {
    /// A heartbeat arrived.
    Beat {
        /// The sender's sequence number.
        seq: u64,
        /// The round-trip time, if it acknowledges one of ours.
        round_trip: Option<Duration>,
        /// How long ago the sender last heard this server; `None` if never.
        heard_us: Option<Duration>,
    },
    /// Time to check for a timeout.
    Tick,
}

/// A change of a path's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkChange {
    pub from: PathState,
    pub to: PathState,
    /// How long the path had been silent.
    pub silent: Duration,
    /// Worth reporting: the path is lost, has recovered, or is late for the first time in a while.
    pub news: bool,
}

/// The state of one path.
///
/// ```text
/// Unknown --beat--> Normal --late--> Caution --lost--> Error
///                      ^----------- beat ---------------/
/// ```
#[derive(Clone, Debug)]
pub struct Link {
    state: PathState,
    since: Timestamp,
    last_heartbeat: Option<Timestamp>,
    latency: Duration,
    newest_seq: Option<u64>,
    /// A bitmap of the heartbeats received; the lowest bit is the newest.
    window: u128,
    /// When the current state began.
    changed_at: Timestamp,
    /// Since when heartbeats have arrived without interruption.
    heard_since: Timestamp,
    /// When the peer last heard this server, by its own report.
    peer_heard_us_at: Option<Timestamp>,
    /// When the path was last reported as late.
    warned_at: Option<Timestamp>,
    /// The last report was a warning or an error.
    reported_unhealthy: bool,
}

impl Link {
    #[must_use]
    pub fn new(now: Timestamp) -> Self {
        Self {
            state: PathState::Unknown,
            since: now,
            last_heartbeat: None,
            latency: Duration::ZERO,
            newest_seq: None,
            window: 0,
            changed_at: now,
            heard_since: now,
            peer_heard_us_at: None,
            warned_at: None,
            reported_unhealthy: false,
        }
    }

    /// Handles one event, and returns the state change, if any.
    pub fn on(&mut self, event: LinkEvent, pace: &HeartbeatRate, now: Timestamp) -> Option<LinkChange> {
        if let LinkEvent::Beat { seq, round_trip, heard_us } = event {
            if !self.is_heard() {
                self.heard_since = now;
            }
            self.peer_heard_us_at = self.peer_heard_us_at.max(heard_us.map(|ago| now.before(ago)));
            self.last_heartbeat = Some(now);
            if let Some(round_trip) = round_trip {
                self.latency = round_trip;
            }
            self.record_seq(seq);
        }
        let silent = now.since(self.silent_since());
        let to = if silent >= pace.lost {
            PathState::Error
        } else if self.last_heartbeat.is_none() {
            PathState::Unknown
        } else if silent >= pace.late {
            PathState::Caution
        } else {
            PathState::Normal
        };
        // Only a heartbeat improves the state; a longer timeout does not.
        let improves = self.state == PathState::Error || to == PathState::Normal;
        if to == self.state || improves && event == LinkEvent::Tick {
            return None;
        }
        let from = std::mem::replace(&mut self.state, to);
        self.changed_at = now;
        let news = self.should_report(from, to, pace, now);
        Some(LinkChange { from, to, silent, news })
    }

    /// Whether the path works in one direction only: heartbeats arrive, but the peer reports none of ours for
    /// the path's timeout.
    #[must_use]
    pub fn is_one_way(&self, pace: &HeartbeatRate) -> bool {
        let heard_us = self.peer_heard_us_at.map_or(self.heard_since, |at| at.max(self.heard_since));
        self.is_heard() && self.silent_since().since(heard_us) >= pace.lost
    }

    /// Rate-limits the reports of a path that is occasionally late.
    fn should_report(
        &mut self,
        from: PathState,
        to: PathState,
        pace: &HeartbeatRate,
        now: Timestamp,
    ) -> bool {
        match to {
            PathState::Caution => {
                let again = self
                    .warned_at
                    .is_some_and(|warned| now.since(warned) < pace.lost * WARNING_SUPPRESSION_TIMEOUTS);
                if !again {
                    self.warned_at = Some(now);
                    self.reported_unhealthy = true;
                }
                !again
            }
            PathState::Error => {
                self.reported_unhealthy = true;
                true
            }
            PathState::Normal => std::mem::take(&mut self.reported_unhealthy) || from == PathState::Unknown,
            PathState::Unused | PathState::Unknown => false,
        }
    }

    /// When the last heartbeat arrived, or when watching began.
    #[must_use]
    pub fn silent_since(&self) -> Timestamp {
        self.last_heartbeat.unwrap_or(self.since)
    }

    /// Whether heartbeats arrive, even if late.
    #[must_use]
    pub fn is_heard(&self) -> bool {
        matches!(self.state, PathState::Normal | PathState::Caution)
    }

    #[must_use]
    pub fn view(&self) -> PathView {
        PathView {
            state: self.state,
            latency: self.latency,
            loss_percent: self.loss_percent(),
            since: self.changed_at,
            ..PathView::default()
        }
    }

    fn record_seq(&mut self, seq: u64) {
        let newest = self.newest_seq.unwrap_or(seq);
        if seq > newest {
            let passed = u32::try_from(seq - newest).unwrap_or(u32::MAX);
            self.window = self.window.checked_shl(passed).unwrap_or(0) & ((1 << LOSS_WINDOW) - 1);
        } else if newest - seq >= LOSS_WINDOW.into() {
            self.window = 0; // the peer restarted its sequence
        } else {
            self.window |= 1 << (newest - seq);
            self.newest_seq = Some(newest);
            return;
        }
        self.window |= 1;
        self.newest_seq = Some(seq);
    }

    fn loss_percent(&self) -> u8 {
        // From the oldest heartbeat received to the newest.
        let expected = u128::BITS - self.window.leading_zeros();
        let missing = expected - self.window.count_ones();
        u8::try_from(missing * 100 / expected.max(1)).unwrap_or(100)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAN: HeartbeatRate =
        HeartbeatRate { every: 1, late: Duration::from_millis(150), lost: Duration::from_millis(300) };

    fn ms(n: u64) -> Timestamp {
        Timestamp(n * 1_000_000)
    }

    fn beat(seq: u64) -> LinkEvent {
        LinkEvent::Beat { seq, round_trip: None, heard_us: Some(Duration::ZERO) }
    }

    #[test]
    fn a_path_goes_from_normal_over_caution_to_error_and_back() {
        let mut link = Link::new(ms(0));
        assert_eq!(link.on(LinkEvent::Tick, &LAN, ms(10)), None);
        assert_eq!(link.on(beat(1), &LAN, ms(20)).map(|c| c.to), Some(PathState::Normal));
        assert_eq!(link.on(LinkEvent::Tick, &LAN, ms(100)), None);
        assert_eq!(link.on(LinkEvent::Tick, &LAN, ms(180)).map(|c| c.to), Some(PathState::Caution));
        assert_eq!(link.on(LinkEvent::Tick, &LAN, ms(330)).map(|c| c.to), Some(PathState::Error));
        let back = link.on(beat(9), &LAN, ms(900));
        assert_eq!(back.map(|c| (c.from, c.to)), Some((PathState::Error, PathState::Normal)));
    }

    #[test]
    fn a_path_that_was_never_heard_turns_to_error() {
        let mut link = Link::new(ms(0));
        assert_eq!(link.on(LinkEvent::Tick, &LAN, ms(400)).map(|c| c.to), Some(PathState::Error));
    }

    #[test]
    fn loss_is_counted_over_the_window_and_survives_a_restarted_peer() {
        let mut link = Link::new(ms(0));
        for seq in (1..=100).filter(|seq| seq % 4 != 0) {
            link.on(beat(seq), &LAN, ms(seq));
        }
        assert_eq!(link.view().loss_percent, 24); // 24 of the 99 heartbeats from 1 to 99
        link.on(beat(1000), &LAN, ms(200));
        link.on(beat(1), &LAN, ms(201));
        assert_eq!(link.view().loss_percent, 0);
        link.on(beat(4), &LAN, ms(202));
        link.on(beat(3), &LAN, ms(203));
        assert_eq!(link.view().loss_percent, 25, "2 of 4; one was overtaken");
        link.on(beat(5000), &LAN, ms(204));
        assert_eq!(link.view().loss_percent, 0, "too long ago");
    }

    #[test]
    fn a_late_path_is_reported_once_and_its_recovery_only_afterwards() {
        let mut link = Link::new(ms(0));
        link.on(beat(1), &LAN, ms(10));
        let mut reports = Vec::new();
        for round in 0..5u64 {
            let start = 1000 + round * 400;
            let changes = [
                link.on(beat(2 + round), &LAN, ms(start)),
                link.on(LinkEvent::Tick, &LAN, ms(start + 160)),
                link.on(beat(100 + round), &LAN, ms(start + 170)),
            ];
            reports.extend(changes.into_iter().flatten().filter(|c| c.news).map(|c| (round, c.to)));
        }
        assert_eq!(reports, [(0, PathState::Caution), (0, PathState::Normal)]);
        // Every loss is reported, and every recovery from one.
        link.on(LinkEvent::Tick, &LAN, ms(4000));
        assert_eq!(link.view().state, PathState::Error);
        assert_eq!(link.view().since, ms(4000));
        assert!(link.on(beat(900), &LAN, ms(4100)).is_some_and(|c| c.news && c.to == PathState::Normal));
        // After a while, lateness is reported again.
        link.on(beat(901), &LAN, ms(60_000));
        assert!(link.on(LinkEvent::Tick, &LAN, ms(60_200)).is_some_and(|c| c.news));
    }

    #[test]
    fn a_peer_that_is_heard_and_hears_nothing_has_a_way_in_one_direction_only() {
        let mut link = Link::new(ms(0));
        let heartbeat = |seq, heard_us| LinkEvent::Beat { seq, round_trip: None, heard_us };
        let ago = |millis| Some(Duration::from_millis(millis));
        let mut one_way = |seq, heard_us, at| {
            link.on(heartbeat(seq, heard_us), &LAN, ms(at));
            link.is_one_way(&LAN)
        };
        assert!(!one_way(1, None, 1000), "our first beat may not have arrived yet");
        assert!(!one_way(2, None, 1299) && one_way(3, None, 1300));
        assert!(!one_way(4, ago(10), 1350), "heard again");
        assert!(!one_way(5, ago(250), 1590) && one_way(6, ago(300), 1640));
        // After an outage in both directions, the peer has heard nothing either.
        link.on(LinkEvent::Tick, &LAN, ms(9000));
        assert!(!link.is_one_way(&LAN), "nothing works");
        link.on(heartbeat(7, ago(7660)), &LAN, ms(9010));
        assert!(!link.is_one_way(&LAN));
    }
}
