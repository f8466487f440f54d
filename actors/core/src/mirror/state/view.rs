//! Queries of the state machine.

use std::collections::BTreeSet;

use super::{Mirror, peers::Stream};
use crate::ids::ServerName;

impl Mirror {
    /// The peers that are connected and in sync, while this primary serves.
    #[must_use]
    pub fn in_sync(&self) -> BTreeSet<ServerName> {
        let in_sync = self.peers.iter().filter(|(_, peer)| self.is_serving() && peer.is_in_step());
        in_sync.map(|(name, _)| name.clone()).collect()
    }

    /// The peers that are disconnected because of split brain.
    #[must_use]
    pub fn apart(&self) -> BTreeSet<ServerName> {
        let apart = self.peers.iter().filter(|(_, peer)| matches!(peer.stream, Stream::Apart));
        apart.map(|(name, _)| name.clone()).collect()
    }
}
