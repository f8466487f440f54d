//! Names the machine's states for the generated table of transitions.

use super::{
    Mirror, OwnDisk,
    opening::{Device, EpochStorage},
    peers::Peer,
};

impl Mirror {
    /// The volume's state, then each peer's.
    pub fn situation(&self) -> Vec<String> {
        let peers = self.peers.values().map(Peer::situation);
        std::iter::once(self.own_state_name().to_owned()).chain(peers).collect()
    }

    fn own_state_name(&self) -> &'static str {
        let Some(tenure) = &self.tenure else { return "Closed" };
        if tenure.failing {
            return "Failing";
        }
        if tenure.ends.is_some() {
            return if tenure.device == Device::None { "Closing" } else { "Detaching" };
        }
        match (tenure.epoch, tenure.stored, tenure.promoted, &self.disk) {
            (None, ..) => "Proposing",
            (_, EpochStorage::No | EpochStorage::Asked, ..) => "Storing",
            (_, _, false, _) => "Meeting",
            (.., OwnDisk::Works) => "Open",
            (.., OwnDisk::Failed { .. }) => "Open, disk failed",
            (.., OwnDisk::Through(_)) => "Open, diskless",
        }
    }
}
