//! A replica's superblock: its identity and state.

use std::fmt;

use serde::{Deserialize, Serialize};
use tasuki_core::{
    ids::{Epoch, Lineage, ServerName, VolumeName},
    mirror::{DiskState, geometry::Geometry, handshake::LocalCopy, history::History},
};

use super::{binding::Binding, layout::PEERS};

/// The longest stored failure reason, in characters.
const MAX_REASON_CHARS: usize = 200;

/// The replica that a management area belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The cluster ID (R24).
    pub lineage: Lineage,
    pub volume: VolumeName,
    pub server: ServerName,
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "volume {} on {} (cluster ID {})", self.volume, self.server, self.lineage)
    }
}

/// A peer's slot among the dirty maps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerSlot {
    pub server: ServerName,
    /// The slot's generation: pages with an earlier one are ignored.
    pub tenure: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Superblock {
    pub owner: Owner,
    pub geometry: Geometry,
    /// The highest epoch that this replica has seen: older frames are refused (R31).
    pub epoch: Epoch,
    /// `Inconsistent`, `Consistent`, `Failed` or `Diskless`.
    pub disk: DiskState,
    /// Why its disk counts as failed, until an operator confirms that it is repaired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<String>,
    /// The generations of its data; empty for a replica that was never used.
    pub history: History,
    /// The replica is, or was left, open for writing under this epoch, so the activity log applies. Set
    /// before the first write, and cleared only when the log is empty or its regions are in the dirty maps.
    pub primary: Option<Epoch>,
    /// The peer of each dirty map slot.
    pub(super) peers: [Option<PeerSlot>; PEERS],
    /// The last tenure assigned.
    pub(super) tenures: u32,
    /// The maps are being rewritten for another extent size: until that ends, everything is dirty.
    pub(super) maps_unsure: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    binding: Option<Binding>,
}

impl Superblock {
    /// The superblock of an unused replica. Its existing data counts as consistent, and its empty history
    /// shows that it belongs to no generation yet.
    #[must_use]
    pub fn new(owner: Owner, geometry: Geometry) -> Self {
        Self {
            owner,
            geometry,
            epoch: Epoch::default(),
            disk: DiskState::Consistent,
            failed: None,
            history: History::default(),
            primary: None,
            peers: [const { None }; PEERS],
            tenures: 0,
            maps_unsure: false,
            binding: None,
        }
    }

    /// `None` if an older version wrote the superblock.
    #[must_use]
    pub fn binding(&self) -> Option<&Binding> {
        self.binding.as_ref()
    }

    /// From now on, the data area may change only through a data path that keeps the binding true (R50).
    pub fn bind(&mut self) -> &mut Binding {
        self.binding.get_or_insert_default()
    }

    /// Marks the disk as failed.
    pub fn fail(&mut self, why: &str) {
        self.disk = DiskState::Failed;
        self.failed = Some(why.chars().take(MAX_REASON_CHARS).collect());
    }

    /// Discards the replica's state, for example after a disk repair. All of it is compared before it is
    /// used.
    pub fn start_over(&mut self) {
        self.disk = DiskState::Inconsistent;
        self.failed = None;
        self.history = History::default();
        self.primary = None;
        self.binding = None;
    }

    /// The state that replicas exchange.
    #[must_use]
    pub fn copy(&self) -> LocalCopy {
        LocalCopy {
            geometry: self.geometry,
            epoch: self.epoch,
            disk: self.disk,
            history: self.history.clone(),
            crashed: self.primary.is_some(),
        }
    }

    pub(super) fn slot_of(&self, server: &ServerName) -> Option<(usize, u32)> {
        self.peers.iter().enumerate().find_map(|(slot, peer)| {
            let peer = peer.as_ref().filter(|peer| peer.server == *server)?;
            Some((slot, peer.tenure))
        })
    }
}

// Former names.
#[doc(hidden)]
pub use self::PeerSlot as PeerPlace;
