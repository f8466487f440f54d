//! The last ten minutes of heartbeat delay and mirror lag, as this server measured them.

use tasuki_core::ids::{NetworkName, ServerName, VolumeName};
pub use tasuki_core::measure::{POINTS, STEP};

use super::App;

/// Each series has [`POINTS`] values, oldest first: the largest of its [`STEP`], or `None` without a sample.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trends {
    /// By peer and path.
    pub heartbeat_delay: Vec<HeartbeatTrend>,
    /// By volume and peer.
    pub mirror_lag: Vec<MirrorTrend>,
}

/// How much later than their interval a peer's heartbeats arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatTrend {
    pub peer: ServerName,
    pub path: NetworkName,
    pub micros: Vec<Option<u64>>,
}

/// The bytes that a peer's replica lacked, while this server was the primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorTrend {
    pub volume: VolumeName,
    pub peer: ServerName,
    pub bytes: Vec<Option<u64>>,
}

impl App {
    /// Needs no quorum.
    #[must_use]
    pub fn trends(&self) -> Trends {
        let Some(measured) = self.node.measurements() else { return Trends::default() };
        let (view, state, now) = (self.node.view(), self.applied(), self.node.status().now);
        let heartbeat_delay = measured
            .heartbeat_delays()
            .into_iter()
            .filter(|((peer, path), _)| {
                view.peers.get(peer).is_some_and(|peer| peer.paths.contains_key(path))
            })
            .map(|((peer, path), delays)| HeartbeatTrend { peer, path, micros: delays.trend.points(now) });
        let mirror_lag = measured
            .mirror_lag()
            .into_iter()
            .filter(|((volume, _), trend)| state.volumes.contains_key(volume) && !trend.has_expired(now))
            .map(|((volume, peer), trend)| MirrorTrend { volume, peer, bytes: trend.points(now) });
        Trends { heartbeat_delay: heartbeat_delay.collect(), mirror_lag: mirror_lag.collect() }
    }
}
