//! What a server without a quorum may say about groups: its own are stopped or frozen, and the others are unknown.

use tasuki_actors::handle::NodeStatus;
use tasuki_core::{
    membership::view::View,
    registry::{
        State,
        state::{GroupState, ResourceState, Target},
    },
};

use super::GroupStatus;
use crate::{
    explain::Explanation,
    wording::{say, term},
};

/// Whether its lease has expired, or it has never had one and knows no leader. An isolated node still names the
/// last leader that it knew.
pub(crate) fn lacks_quorum(node: &NodeStatus) -> bool {
    node.lease_end.map_or(node.raft.leader.is_none(), |end| end <= node.now)
}

impl GroupStatus {
    /// Changes nothing on a server that has a lease.
    pub(crate) fn with_quorum_loss(mut self, node: &NodeStatus) -> Self {
        if !lacks_quorum(node) {
            return self;
        }
        match &self.server {
            Some(owner) if *owner != node.server => {
                self.reason = Some(say!(
                    "its state is not known without a quorum; it was last reported on {owner}",
                    owner
                ));
                self.state = GroupState::Unknown;
                self.resources.iter_mut().for_each(|resource| resource.state = ResourceState::Unknown);
            }
            _ if self.state == GroupState::Offline && self.target == Target::Online => {
                self.reason = Some(say!("{server} has no quorum", server = node.server));
            }
            _ => {}
        }
        self
    }
}

impl Explanation {
    /// Changes nothing on a server that has a lease.
    pub(crate) fn with_quorum_loss(mut self, state: &State, view: &View, node: &NodeStatus) -> Self {
        if !lacks_quorum(node) {
            return self;
        }
        let me = &node.server;
        self.group = self.group.with_quorum_loss(node);
        // The stored reasons are those of the last placement, and would mislead.
        self.because =
            vec![say!("{me} has no quorum: it starts nothing, and does not know what the others do", me)];
        self.because.extend(crate::explain::quorum_ended_by_shutdown(state));
        for other in &mut self.not_there {
            let is_silent = view.peers.get(&other.server).is_none_or(|peer| peer.is_silent());
            let why =
                if is_silent && other.server != *me { "it is unreachable" } else { "there is no quorum" };
            (other.available, other.because) = (false, vec![term(why)]);
        }
        self
    }
}
