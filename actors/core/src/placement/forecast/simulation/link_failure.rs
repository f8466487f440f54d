//! Simulates link failures. A floating IP address stays configured, and its start waits. Its owner reports
//! the missing link, then the other servers report whether they have it. A network resource fails, and its
//! dependants move. Programs are unaffected.

use super::{ForecastError, ScheduledEvent, Simulation, StepKind, millis};
use crate::{
    config::GroupConfig,
    group::lifecycle::Event,
    ids::{Epoch, GroupName, NetworkName, ResourceName, ServerName},
    registry::{
        Author, Command, Item, Refusal,
        state::{ClusterMode, ResourceState},
        waiting::PrerequisiteReport,
    },
    types::NETWORK,
};

impl Simulation<'_> {
    pub(super) fn cut_link(
        &mut self,
        server: &ServerName,
        network: &NetworkName,
    ) -> Result<(), ForecastError> {
        let change = || format!("cutting the cable of {server} to {network}");
        let Some(entry) = self.state.servers.get(server) else {
            return Err(ForecastError::Refused {
                change: change(),
                refusal: Refusal::NoSuchServer(server.clone()),
            });
        };
        let mut networks = self.state.settings.iter().flat_map(|settings| settings.value.networks.keys());
        if !networks.any(|known| known == network) && !entry.config.value.addresses.contains_key(network) {
            return Err(ForecastError::NoNetwork(network.clone()));
        }
        self.down_links.insert((server.clone(), network.clone()));
        self.record_step(StepKind::Cut { server: server.clone(), network: network.clone() }, None);
        Ok(())
    }

    /// The network of this resource's address, if the server's link to it is down.
    pub(super) fn down_network(
        &self,
        config: &GroupConfig,
        resource: &ResourceName,
        server: &ServerName,
    ) -> Option<NetworkName> {
        self.addresses_on_down_links(config, server)
            .find(|(name, _)| *name == resource)
            .map(|(_, network)| network.clone())
    }

    /// The addresses of a group whose link is down on a server.
    pub(super) fn addresses_on_down_links<'c>(
        &'c self,
        config: &'c GroupConfig,
        server: &'c ServerName,
    ) -> impl Iterator<Item = (&'c ResourceName, &'c NetworkName)> {
        let networks = self.state.settings.as_ref().map(|settings| &settings.value.networks);
        // A fast path for the usual case that no link is down.
        let addresses = (!self.down_links.is_empty()).then(|| config.on_cables(server));
        addresses.into_iter().flatten().filter_map(move |(resource, address)| {
            let mut cuts = self.down_links.iter().filter(|(of, _)| of == server).map(|(_, network)| network);
            let network = cuts.find(|network| {
                networks.and_then(|all| all.get(*network)).is_some_and(|network| network.contains(address))
            })?;
            Some((resource, network))
        })
    }

    /// Whether a link failure affects a group on a server. A suspended cluster does not react.
    pub(super) fn has_link_down(&self, config: &GroupConfig, server: &ServerName) -> bool {
        self.addresses_on_down_links(config, server).next().is_some()
            && self.state.cluster_mode() != ClusterMode::Suspended
    }

    /// Fails the running resources of a group whose link is down.
    pub(super) fn fail_on_down_links(&mut self, group: &GroupName) {
        let Some(owner) = self.owners.get(group) else { return };
        let (server, config) = (owner.server.clone(), owner.lifecycle.config());
        if !self.has_link_down(config, &server) {
            return;
        }
        let up = |resource: &ResourceName| {
            owner.lifecycle.resources().any(|(name, state, _)| {
                name == resource && matches!(state, ResourceState::Online | ResourceState::Intermediate)
            })
        };
        let already_reported = |resource: &ResourceName, network: &NetworkName| {
            let what = no_carrier(network);
            owner.lifecycle.resources().any(|(name, _, detail)| name == resource && detail == what)
        };
        let ends: Vec<(ResourceName, NetworkName)> = self
            .addresses_on_down_links(config, &server)
            .filter(|(resource, network)| up(resource) && !already_reported(resource, network))
            .map(|(resource, network)| (resource.clone(), network.clone()))
            .collect();
        for (resource, network) in ends {
            let config =
                self.owners.get(group).and_then(|owner| owner.lifecycle.config().resources.get(&resource));
            let event = match config.is_some_and(|config| config.kind.typed(NETWORK).is_some()) {
                true => Event::Ended(resource.clone(), no_carrier(&network)),
                false => Event::Missing(resource.clone(), Some(no_carrier(&network))),
            };
            let what = StepKind::Fails {
                group: group.clone(),
                resource: resource.clone(),
                server: server.clone(),
                network,
                start: false,
            };
            self.record_step(what, None);
            self.dispatch(group, event);
        }
    }

    /// The owner reports a missing prerequisite. The other servers check theirs after `path_lost`.
    pub(super) fn on_missing_prerequisite(
        &mut self,
        group: &GroupName,
        epoch: Epoch,
        owner: &ServerName,
        resource: &ResourceName,
        what: Option<String>,
    ) {
        let timeout = self.state.timing().map(|timing| timing.path_lost);
        if what.is_some() {
            let (group, resource) = (group.clone(), resource.clone());
            self.schedule(timeout.map_or(0, millis), ScheduledEvent::Looked { group, epoch, resource });
        }
        self.report_prerequisite(group, epoch, owner, resource, what);
    }

    pub(super) fn check_other_servers(&mut self, group: &GroupName, epoch: Epoch, resource: &ResourceName) {
        let Some(entry) = self.state.groups.get(group).filter(|g| g.ownership.value.epoch == epoch) else {
            return;
        };
        let Some(config) = entry.config.as_ref().map(|config| &config.value) else { return };
        let owner = entry.ownership.value.owner.as_ref();
        let checks = |server: &&ServerName| {
            let up = self.state.presence(server).is_some_and(|presence| presence.up);
            up && Some(*server) != owner && !self.silent.contains(*server)
        };
        let checks = config.servers.iter().filter(checks).map(|server| {
            let missing =
                self.addresses_on_down_links(config, server).next().map(|(_, network)| no_carrier(network));
            (server.clone(), missing)
        });
        let all: Vec<(ServerName, Option<String>)> = checks.collect();
        for (server, missing) in all {
            self.report_prerequisite(group, epoch, &server, resource, missing);
        }
    }

    fn report_prerequisite(
        &mut self,
        group: &GroupName,
        epoch: Epoch,
        server: &ServerName,
        resource: &ResourceName,
        what: Option<String>,
    ) {
        let resource = resource.clone();
        let (name, of) = (group.clone(), resource.clone());
        let command =
            Command::Lacks { group: name, epoch, resource: of, server: server.clone(), what: what.clone() };
        let result = self.apply(Author::Server(server.clone()), None, Vec::new(), command);
        let owned = self.state.owned_by(server).any(|(name, _)| name == group);
        if matches!(result, Err(Refusal::NotYet { .. })) && owned && what.is_some() {
            // The feature level lacks this command, so no other server is asked and the group waits in place.
            let servers = [(server.clone(), what)].into();
            let (value, revision, at) =
                (PrerequisiteReport { epoch, resource, servers }, self.state.revision, self.wall());
            let item = Item { value, created: revision, modified: revision, at };
            self.state.lacking.insert(group.clone(), item);
            self.update_outage(group);
        }
    }
}

/// The status detail of an address whose link is down.
pub(super) fn no_carrier(network: &NetworkName) -> String {
    format!("its cable to {network} carries nothing")
}
