//! What this server knows at one moment, for metrics. It asks no other server, so it never waits.

use std::sync::Arc;

use tasuki_actors::{measurements::Measurements, ohas::mirrors::MirrorView};
use tasuki_core::{ids::ServerName, membership::view::View, registry::State, time::WallTime};

use super::{
    App,
    status::{self, ServerStatus, ServiceStatus, Survival},
    wall_now,
};

pub struct Observation {
    pub server: ServerName,
    /// This server holds a lease, so a quorum has just confirmed its leader.
    pub quorate: bool,
    pub has_leader: bool,
    /// Without quorum, the groups of other servers are out of date in it.
    pub state: Arc<State>,
    pub view: Arc<View>,
    /// Each member, and whether it responds.
    pub servers: Vec<(ServerStatus, bool)>,
    /// Counts votes only: `stranded` is empty.
    pub votes: Survival,
    pub replicas: Vec<MirrorView>,
    pub measurements: Arc<Measurements>,
    pub certificate_expiry: Option<WallTime>,
}

impl App {
    #[must_use]
    pub fn observe(&self) -> Observation {
        let (state, view, node) = (self.state_for_display(), self.node.view(), self.node.status());
        let quorate = node.lease_end.is_some_and(|end| end > node.now);
        let servers = status::servers(&state, &view, &node, quorate);
        let votes = status::votes(&state, &node, &servers, quorate);
        let servers = servers.into_iter().map(|server| {
            let responds = status::is_responsive(&server);
            (server, responds)
        });
        let servers: Vec<(ServerStatus, bool)> = servers.collect();
        // An isolated server still names the last leader that it knew, which may be itself.
        let has_leader = node.raft.leader.as_ref().is_some_and(|leader| {
            quorate || view.peers.get(leader).is_some_and(|leader| !leader.is_silent())
        });
        Observation {
            server: node.server,
            quorate,
            has_leader,
            state,
            view,
            servers,
            votes,
            replicas: self.mirrors.iter().flat_map(|mirrors| mirrors.list()).collect(),
            measurements: self.node.measurements().unwrap_or_default(),
            certificate_expiry: self.authority.identity().and_then(|identity| identity.ends().ok()),
        }
    }

    /// The verdict on each service in an observation. It may wait briefly for a forecast.
    #[must_use]
    pub fn observe_services(&self, seen: &Observation) -> Vec<ServiceStatus> {
        let (state, view, node) = (&*seen.state, &*seen.view, self.node.status());
        let stranded =
            if seen.quorate { self.stranded.get_or_compute(state, view, &node).0 } else { Vec::new() };
        status::services(state, view, &node, &Survival { stranded, ..seen.votes.clone() }, wall_now())
    }
}

/// How many more voters may fail before the quorum is lost.
#[must_use]
pub fn losses_survived(votes: &Survival) -> u32 {
    if votes.survives { votes.voters_up.saturating_sub(votes.needed).max(1) } else { 0 }
}
