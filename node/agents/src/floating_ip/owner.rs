//! Connects the defence of an address to the node's lease, feature level and alerts.

use std::{
    io,
    net::IpAddr,
    sync::{Arc, OnceLock, Weak},
};

use tasuki_actors::{context::Context, ports::ResourceRequest};
use tasuki_core::{
    ids::{Epoch, GroupName, ResourceName},
    registry::Level,
};
use tasuki_system::{
    address::{AddressOwner, ConflictEvent, HeldAddress, Stamp},
    records::Records,
};

use super::Addresses;

/// Empty until the node has started. Weak, because the node owns the agents.
pub(super) type NodeLink = Arc<OnceLock<Weak<Context>>>;

pub(super) struct Owner {
    node: NodeLink,
    records: Records<HeldAddress>,
    group: GroupName,
    resource: ResourceName,
    epoch: Epoch,
    held: HeldAddress,
}

impl Owner {
    pub(super) fn new(agent: &Addresses, request: &ResourceRequest, held: &HeldAddress) -> Self {
        Self {
            node: agent.node.clone(),
            records: agent.records.clone(),
            group: request.group.clone(),
            resource: request.resource.clone(),
            epoch: request.epoch,
            held: held.clone(),
        }
    }

    fn context(&self) -> Option<Arc<Context>> {
        self.node.get()?.upgrade()
    }
}

impl AddressOwner for Owner {
    /// Older members neither stamp their announcements nor know the alert.
    fn stamp(&self) -> Option<Stamp> {
        let context = self.context().filter(|context| context.state().level() >= Level::MAINTENANCE)?;
        Some(Stamp::new(&context.options.lineage, &self.group, self.epoch))
    }

    fn holds_lease(&self) -> bool {
        self.context().is_some_and(|context| context.holds_lease())
    }

    fn is_recorded(&self) -> bool {
        let record = self.records.read(&self.group, &self.resource).ok().flatten();
        record.is_some_and(|record| record.content.address == self.held.address)
    }

    fn own_addresses(&self) -> Vec<IpAddr> {
        let Some(context) = self.context() else { return Vec::new() };
        let state = context.state();
        let server = state.servers.get(context.me());
        server.map(|server| server.config.value.addresses.values().copied().collect()).unwrap_or_default()
    }

    fn update_record(&self, renamed: &HeldAddress) -> io::Result<()> {
        let Some(record) = self.records.read(&self.group, &self.resource)? else { return Ok(()) };
        self.records.write(&self.group, &self.resource, record.epoch, renamed.clone())
    }

    fn report(&self, event: ConflictEvent) {
        let Some(context) = self.context() else { return };
        let (HeldAddress { address, device, .. }, me) = (&self.held, context.me());
        let (kind, text) = match event {
            ConflictEvent::Began(mac) => (
                "address-conflict",
                format!(
                    "TSK-1540: {mac} also claims {address} on {device}; {me} keeps the address, but clients may \
                     reach the other host: remove the address there"
                ),
            ),
            ConflictEvent::Ended(mac) => {
                ("address-conflict-over", format!("{mac} no longer claims {address}"))
            }
            ConflictEvent::Released(mac) => {
                ("address-conflict-over", format!("{me} no longer holds {address}; {mac} may still have it"))
            }
        };
        context.tell(kind, format!("group/{}/{address}", self.group), text);
    }
}
