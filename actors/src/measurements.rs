//! This node's measurements of itself, for metrics and charts. They outlive the actors that record them.
//!
//! Recording never waits: a sample that arrives while a reader copies the values is dropped. A reader of low
//! priority therefore cannot delay a heartbeat.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tasuki_core::{
    ids::{NetworkName, ServerName, Term, VolumeName},
    measure::{Histogram, Trend},
    mirror::{Role, events::VolumeView},
    time::Timestamp,
};

/// The heartbeat delays of one path.
#[derive(Clone, Debug)]
pub struct PathDelays {
    pub histogram: Histogram,
    /// In microseconds.
    pub trend: Trend,
}

#[derive(Debug)]
pub struct Measurements {
    paths: Mutex<BTreeMap<(ServerName, NetworkName), PathDelays>>,
    stalls: Mutex<Histogram>,
    mirror_lag: Mutex<BTreeMap<(VolumeName, ServerName), Trend>>,
    /// The last term that had a leader.
    led_term: AtomicU64,
    leader_changes: AtomicU64,
}

impl Default for Measurements {
    fn default() -> Self {
        Self {
            paths: Mutex::default(),
            stalls: Mutex::new(Histogram::DELAYS),
            mirror_lag: Mutex::default(),
            led_term: AtomicU64::new(0),
            leader_changes: AtomicU64::new(0),
        }
    }
}

impl Measurements {
    pub(crate) fn record_heartbeat(&self, path: &(ServerName, NetworkName), delay: Duration, now: Timestamp) {
        let Ok(mut paths) = self.paths.try_lock() else { return };
        if !paths.contains_key(path) {
            // Bounds the map while servers and networks come and go.
            paths.retain(|_, delays| !delays.trend.has_expired(now));
        }
        let empty = || PathDelays { histogram: Histogram::DELAYS, trend: Trend::default() };
        let delays = paths.entry(path.clone()).or_insert_with(empty);
        delays.histogram.record(delay);
        delays.trend.record(u64::try_from(delay.as_micros()).unwrap_or(u64::MAX), now);
    }

    /// Records how late a tick of the synchronisation service was.
    pub(crate) fn record_stall(&self, late: Duration) {
        if let Ok(mut stalls) = self.stalls.try_lock() {
            stalls.record(late);
        }
    }

    /// Records the bytes that each peer lacks, if this server is the primary.
    pub(crate) fn record_mirror(&self, volume: &VolumeName, view: &VolumeView, now: Timestamp) {
        let Ok(mut lags) = self.mirror_lag.try_lock() else { return };
        lags.retain(|_, trend| !trend.has_expired(now));
        for peer in view.peers.iter().filter(|_| view.role == Role::Primary) {
            lags.entry((volume.clone(), peer.server.clone())).or_default().record(peer.dirty, now);
        }
    }

    /// Notes that this term has a leader.
    pub(crate) fn record_leader(&self, term: Term) {
        let before = self.led_term.fetch_max(term.0, Ordering::Relaxed);
        if before != 0 && before < term.0 {
            self.leader_changes.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// May include paths that are no longer configured.
    #[must_use]
    pub fn heartbeat_delays(&self) -> BTreeMap<(ServerName, NetworkName), PathDelays> {
        copy_of(&self.paths)
    }

    #[must_use]
    pub fn stalls(&self) -> Histogram {
        copy_of(&self.stalls)
    }

    /// The bytes that each peer's replica lacked. May include volumes that are no longer configured.
    #[must_use]
    pub fn mirror_lag(&self) -> BTreeMap<(VolumeName, ServerName), Trend> {
        copy_of(&self.mirror_lag)
    }

    /// The elections that this node has seen succeed, after the first leader that it knew.
    #[must_use]
    pub fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }

    /// How long each sync of the Raft log took.
    #[must_use]
    pub fn log_syncs(&self) -> Histogram {
        tasuki_storage::registry::sync_durations()
    }
}

fn copy_of<T: Clone>(value: &Mutex<T>) -> T {
    value.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_term_is_a_change_of_leader() {
        let measurements = Measurements::default();
        [4, 4, 6, 6, 5, 7].into_iter().for_each(|term| measurements.record_leader(Term(term)));
        assert_eq!(measurements.leader_changes(), 2);
    }

    #[test]
    fn a_path_that_is_long_gone_makes_room_for_a_new_one() {
        let measurements = Measurements::default();
        let hour = Timestamp(0) + Duration::from_secs(3600);
        for (peer, now) in [("kiki", Timestamp(0)), ("lala", hour), ("mimi", hour)] {
            measurements.record_heartbeat(&(peer.into(), "public".into()), Duration::ZERO, now);
        }
        let peers: Vec<ServerName> = measurements.heartbeat_delays().into_keys().map(|key| key.0).collect();
        assert_eq!(peers, ["lala", "mimi"].map(ServerName::from));
    }

    #[test]
    fn a_reader_does_not_block_the_recording() {
        let measurements = Measurements::default();
        let reading = measurements.stalls.lock();
        measurements.record_stall(Duration::ZERO);
        drop(reading);
        measurements.record_stall(Duration::ZERO);
        assert_eq!(measurements.stalls().count(), 1);
    }
}
