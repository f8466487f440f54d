//! Applies simulated link failures to replication streams, for tests and the lab.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tasuki_core::ids::ServerName;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::StreamSettings;
use crate::peer::Cuts;

/// How often a stream checks for a simulated cut.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Tracks whether a stream's link is cut. A stream that was cut never works again, because lost frames are
/// not resent.
pub struct CutWatch {
    cuts: Arc<Cuts>,
    peer: ServerName,
    address: SocketAddr,
    detection_time: Duration,
    cut_since: Mutex<Option<Instant>>,
}

impl CutWatch {
    pub fn new(cuts: Arc<Cuts>, peer: ServerName, at: SocketAddr, settings: StreamSettings) -> Arc<Self> {
        let silence = settings.beat + settings.silence;
        Arc::new(Self { cuts, peer, address: at, detection_time: silence, cut_since: Mutex::default() })
    }

    pub fn is_cut(&self) -> bool {
        if !self.cuts.may_cut() {
            return false;
        }
        let mut since = self.cut_since.lock().unwrap_or_else(PoisonError::into_inner);
        if since.is_none() && self.cuts.is_cut_at(&self.peer, self.address.ip()) {
            *since = Some(Instant::now());
        }
        since.is_some()
    }

    /// Resolves when a cut has lasted as long as the detection of a real failure takes.
    pub async fn noticed(&self) {
        if !self.cuts.may_cut() {
            return std::future::pending().await;
        }
        let mut ticker = interval(CHECK_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticker.tick().await;
            self.is_cut();
            let since = *self.cut_since.lock().unwrap_or_else(PoisonError::into_inner);
            if since.is_some_and(|at| at.elapsed() >= self.detection_time) {
                return;
            }
        }
    }
}
