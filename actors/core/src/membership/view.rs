//! One server's local view of its peers and heartbeat paths. It is not authoritative; the registry is.

use std::{collections::BTreeMap, fmt, time::Duration};

use serde::{Deserialize, Serialize};

use super::{jitter::JitterWarning, rtt::RttWarning};
use crate::{
    config::HeartbeatPath,
    ids::{NetworkName, ServerName},
    time::{Timestamp, millis},
};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// Every other configured server.
    pub peers: BTreeMap<ServerName, PeerView>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerView {
    pub gossip: GossipState,
    pub paths: BTreeMap<NetworkName, PathView>,
}

impl PeerView {
    /// Whether every path is silent.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        !self.paths.values().any(PathView::is_heard)
    }

    /// Whether heartbeats are late or missing on any path.
    #[must_use]
    pub fn has_bad_path(&self) -> bool {
        self.paths.values().any(|path| matches!(path.state, PathState::Caution | PathState::Error))
    }

    /// The working network with the lowest RTT, if even that RTT is too long for a vote.
    #[must_use]
    pub fn far(&self) -> Option<(&NetworkName, RttWarning)> {
        let networks = self.paths.iter().filter(|(name, _)| !HeartbeatPath::is_evidence_only(name));
        let heard = networks.filter(|(_, path)| path.is_heard());
        let warnings: Option<Vec<_>> = heard.map(|(name, path)| Some((name, path.far?))).collect();
        warnings?.into_iter().min_by_key(|(_, far)| far.round_trip)
    }

    /// The paths on which the peer is heard while every network to it is silent: it is alive, but can neither
    /// vote nor get a lease from here (R21). Empty if a network works.
    #[must_use]
    pub fn heard_only_on(&self) -> Vec<&NetworkName> {
        let heard = || self.paths.iter().filter(|(_, path)| path.is_heard()).map(|(name, _)| name);
        if heard().any(|name| !HeartbeatPath::is_evidence_only(name)) {
            Vec::new()
        } else {
            heard().collect()
        }
    }
}

/// One heartbeat path to one server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathView {
    pub state: PathState,
    /// The round-trip time of the last acknowledged heartbeat.
    #[serde(with = "millis")]
    pub latency: Duration,
    /// Of the last hundred heartbeats.
    pub loss_percent: u8,
    /// When this state began, on this server's boot clock.
    #[serde(default)]
    pub since: Timestamp,
    /// The mean deviation of the gaps between heartbeats.
    #[serde(default)]
    pub jitter: Duration,
    /// Set if heartbeats are so often late that `detect` is too low.
    #[serde(default)]
    pub tight: Option<JitterWarning>,
    /// The peer's heartbeats arrive, but it receives none from this server.
    #[serde(default)]
    pub one_way: bool,
    /// Set if the RTT is too long for the vote timeout.
    #[serde(default)]
    pub far: Option<RttWarning>,
}

impl Default for PathView {
    fn default() -> Self {
        Self {
            state: PathState::Unknown,
            latency: Duration::ZERO,
            loss_percent: 0,
            since: Timestamp(0),
            jitter: Duration::ZERO,
            tight: None,
            one_way: false,
            far: None,
        }
    }
}

impl PathView {
    /// Whether heartbeats arrive, even if late.
    #[must_use]
    pub fn is_heard(&self) -> bool {
        matches!(self.state, PathState::Normal | PathState::Caution)
    }
}

/// The warning for a one-way path: the peer's heartbeats arrive, but ours do not reach it.
#[must_use]
pub fn one_way_sentence(server: &ServerName, path: &NetworkName, port: u16) -> String {
    if HeartbeatPath::is_evidence_only(path) {
        return format!(
            "TSK-1791: {server} receives no heartbeats from here on {path}, although its own arrive"
        );
    }
    format!(
        "TSK-1791: {server} receives no heartbeats from here on {path}, although its own arrive: UDP port \
         {port} is blocked inbound on {server} or outbound here; check the firewalls"
    )
}

/// The state of a heartbeat path, as shown to operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PathState {
    /// Heartbeats arrive.
    Normal,
    /// A heartbeat is late.
    Caution,
    /// No heartbeats arrive.
    Error,
    /// Not configured between these two servers.
    Unused,
    /// No heartbeat has arrived yet.
    Unknown,
}

impl fmt::Display for PathState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Normal => "Normal",
            Self::Caution => "Caution",
            Self::Error => "Error",
            Self::Unused => "Unused",
            Self::Unknown => "Unknown",
        })
    }
}

/// A member's state in SWIM gossip.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GossipState {
    /// Not seen yet.
    Joining,
    /// Some member can reach it.
    Alive,
    /// Some member has failed to reach it.
    Suspect,
    /// No member can reach it.
    Dead,
    /// It left gracefully.
    Left,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r21_a_server_that_is_heard_on_a_serial_line_only_is_not_silent_but_cut_off() {
        let path = |state| PathView { state, ..PathView::default() };
        let peer = |lan, com| PeerView {
            gossip: GossipState::Alive,
            paths: BTreeMap::from([("public".into(), path(lan)), ("com:/dev/ttyS0".into(), path(com))]),
        };
        let cut = peer(PathState::Error, PathState::Caution);
        assert!(!cut.is_silent());
        assert_eq!(cut.heard_only_on(), [&NetworkName::from("com:/dev/ttyS0")]);
        assert!(peer(PathState::Normal, PathState::Normal).heard_only_on().is_empty());
        assert!(peer(PathState::Error, PathState::Error).is_silent());
        assert!(peer(PathState::Error, PathState::Error).heard_only_on().is_empty());
    }

    #[test]
    fn a_server_is_far_when_the_nearest_network_is() {
        let far = |millis| {
            let ms = Duration::from_millis;
            Some(RttWarning { round_trip: ms(millis), patience: ms(120), fits: ms(3300) })
        };
        let path = |far, state| PathView { state, far, ..PathView::default() };
        let peer = |paths: [(&str, PathView); 3]| PeerView {
            gossip: GossipState::Alive,
            paths: paths.into_iter().map(|(name, path)| (name.into(), path)).collect(),
        };
        let serial = || ("com:/dev/ttyS0", path(None, PathState::Normal));
        let both = peer([
            ("inter", path(far(90), PathState::Normal)),
            ("public", path(far(80), PathState::Caution)),
            serial(),
        ]);
        assert_eq!(both.far().map(|(name, far)| (name.as_str(), far)), far(80).map(|far| ("public", far)));
        let one = peer([
            ("inter", path(far(90), PathState::Normal)),
            ("public", path(None, PathState::Normal)),
            serial(),
        ]);
        assert_eq!(one.far(), None, "calls take the other one");
        let cut = peer([
            ("inter", path(far(90), PathState::Normal)),
            ("public", path(None, PathState::Error)),
            serial(),
        ]);
        assert!(cut.far().is_some());
    }
}
