//! Queries of the state machine for status views.

use std::collections::BTreeSet;

use super::{Mirror, peers::Stream};
use crate::ids::ServerName;

impl Mirror {
    /// The peers that are disconnected because of split brain.
    #[must_use]
    pub fn apart(&self) -> BTreeSet<ServerName> {
        let apart = self.peers.iter().filter(|(_, peer)| matches!(peer.stream, Stream::Apart));
        apart.map(|(name, _)| name.clone()).collect()
    }
}
