//! OCF agents that move an address by calling an API, such as a cloud's.
//!
//! A server that is cut off cannot reach the API, and a late `stop` can take the address from its next owner. So
//! only the owner ever calls such an agent, and only its `start` and `monitor`.

use super::{OcfAgent, ocf::PROMOTABLE};
use crate::config::{ResourceKind, TypedConfig};

/// The attribute that overrides the default for an agent.
pub(super) const MOVES_ADDRESS: &str = "moves_address";

impl OcfAgent<'_> {
    /// Whether its `start` takes an address from any other holder.
    fn moves_address(self) -> bool {
        self.adds_moved_address()
            || matches!(self.name, "awsvip" | "awseip" | "gcp-vpc-move-vip" | "openstack-floating-ip")
    }

    /// Whether it also adds that address to an interface.
    pub(crate) fn adds_moved_address(self) -> bool {
        matches!(self.name, "aws-vpc-move-ip" | "gcp-vpc-move-route")
    }
}

impl TypedConfig {
    /// Whether it is an OCF agent that moves an address by an API.
    #[must_use]
    pub fn moves_address(&self) -> bool {
        let Some(agent) = OcfAgent::of(self.name.as_str()).filter(|_| !self.flag(PROMOTABLE)) else {
            return false;
        };
        if self.values.contains_key(MOVES_ADDRESS) { self.flag(MOVES_ADDRESS) } else { agent.moves_address() }
    }
}

impl ResourceKind {
    /// See [`TypedConfig::moves_address`].
    #[must_use]
    pub fn moves_address(&self) -> bool {
        matches!(self, Self::Typed(typed) if typed.moves_address())
    }

    /// An older version would ignore the attribute.
    pub(super) fn sets_moves_address(&self) -> bool {
        matches!(self, Self::Typed(typed) if typed.values.contains_key(MOVES_ADDRESS))
    }
}

/// The command that replaces the agent's `stop`: it removes the local address, if the agent adds one.
pub(super) fn local_stop(typed: &TypedConfig, agent: OcfAgent<'_>) -> Vec<String> {
    // `address` is the former name of `ip`.
    let mut given = ["parameters.ip", "parameters.address"].into_iter().map(|name| typed.text(name));
    match given.find(|address| !address.is_empty()).filter(|_| agent.adds_moved_address()) {
        Some(address) => ["ip", "address", "flush", "to", &format!("{address}/32")].map(str::to_owned).into(),
        None => vec!["true".to_owned()],
    }
}
