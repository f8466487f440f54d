//! A health port is open exactly while the resources that it needs are up. Other dependants keep running while a
//! failed resource restarts, but an open port would attract clients to it.

use super::{Lifecycle, Resource};
use crate::{ids::ResourceName, registry::state::ResourceState};

impl Lifecycle {
    /// Stops the health ports that need a resource which has gone down. They start again after it.
    pub(super) fn close_health_ports(&mut self, down: &ResourceName) {
        let may_be_open =
            |resource: &Resource| resource.is_up() || resource.state == ResourceState::OnlinePending;
        let ports = self.resources.iter().filter(|(name, resource)| {
            self.is_health_port(name) && may_be_open(resource) && self.order.all_needs(name).contains(down)
        });
        let ports: Vec<ResourceName> = ports.map(|(name, _)| name.clone()).collect();
        self.restart.extend(ports);
    }

    /// Whether the dependencies of a resource let it start. A degraded service keeps its health port open, so it also
    /// gets it back.
    pub(super) fn has_its_needs(&self, name: &ResourceName) -> bool {
        if !self.is_health_port(name) {
            return self.order.needs(name).all(|need| self.is_in_state(need, ResourceState::Online));
        }
        self.are_needs_up(name)
    }

    pub(super) fn are_needs_up(&self, name: &ResourceName) -> bool {
        self.order
            .all_needs(name)
            .into_iter()
            .all(|need| self.resources.get(need).is_some_and(Resource::is_up))
    }

    fn is_health_port(&self, name: &ResourceName) -> bool {
        self.config.resources.get(name).is_some_and(|resource| resource.kind.is_health_port())
    }
}
