//! How a starting node gets its incarnation into the registry (R5).
//!
//! `ServerStarted` with a new boot id releases everything that the server owned. A clone of the server's disk has a
//! new boot id too, while the original still runs. So a node proposes that command itself only if it releases nothing.
//! Otherwise it asks the leader, which commits the command once the old incarnation's lease has run out
//! ([`GrantorEvent::Booted`](super::lease::GrantorEvent::Booted)).

use serde::{Deserialize, Serialize};

use crate::{
    ids::{BootId, Incarnation, ServerName},
    planted::{self, Planted},
    registry::{Level, State},
};

/// A node that asks to replace an incarnation of another boot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewBoot {
    /// The incarnation that it asks for.
    pub incarnation: Incarnation,
    pub boot: BootId,
}

/// Whether a node on `boot` has to ask the leader, because the registry has its server up on another boot. Leaders
/// below level 11 do not know the request, and the clone of a single server has a registry of its own.
#[must_use]
pub fn needs_admission(registry: &State, server: &ServerName, boot: &BootId) -> bool {
    let presence = registry.presence(server).filter(|presence| presence.up);
    presence.and_then(|presence| presence.boot.as_ref()).is_some_and(|known| known != boot)
        && registry.level() >= Level::INCARNATIONS
        && registry.servers.len() > 1
        && !planted::is(Planted::BootProvesStop)
}

/// Whether the leader has committed the node's request.
#[must_use]
pub fn is_admitted(registry: &State, server: &ServerName, asked: &NewBoot) -> bool {
    registry.presence(server).is_some_and(|presence| {
        presence.up
            && presence.incarnation == asked.incarnation
            && presence.boot.as_ref() == Some(&asked.boot)
    })
}
