//! What `tasuki group add` needs from each server of the new group: facts, and the stop of its unit.

use std::{collections::BTreeMap, net::IpAddr};

use tasuki_core::{
    config::FloatingIpConfig,
    ids::ServerName,
    internal::takeover::{Questions, ServerFacts, UnitFacts},
    registry::State,
    types::SYSTEMD,
};

use crate::{App, AppError, Caller, Kind, Role, joins::addresses_of, ports::ResourceCheck};

impl App {
    /// # Errors
    /// Not allowed, no such server, or the server cannot answer.
    #[doc(hidden)]
    pub async fn takeover_inspect(
        &self,
        by: &Caller,
        server: &ServerName,
        questions: Questions,
    ) -> Result<ServerFacts, AppError> {
        // The answers tell of any file, as root reads it.
        by.must_be(Role::Admin)?;
        let state = self.applied();
        if let Some((addresses, port)) = self.other_server(&state, server)? {
            return self.fleet.inspect_there(server, &addresses, port, by, questions).await;
        }
        let (agents, addresses) = (self.agents(server)?, questions.addresses.clone());
        let mut facts = agents.inspect(questions).await.map_err(|why| failed(server, &why))?;
        for address in addresses.into_iter().filter_map(|address| virtual_ip(&state, address)) {
            facts.address_conflicts.extend(agents.address_conflict(&address).await);
        }
        Ok(facts)
    }

    /// Disables a systemd unit on a server, and begins to stop it. Returns the unit's state.
    ///
    /// # Errors
    /// Not allowed, no quorum, no such server, the unit is a resource, or systemd fails.
    #[doc(hidden)]
    pub async fn takeover_release(
        &self,
        by: &Caller,
        server: &ServerName,
        unit: &str,
    ) -> Result<UnitFacts, AppError> {
        by.must_be(Role::Admin)?;
        let state = self.node.read().await?;
        if let Some((addresses, port)) = self.other_server(&state, server)? {
            return self.fleet.release_there(server, &addresses, port, by, unit).await;
        }
        if is_resource(&state, server, unit) {
            return Err(failed(server, &format!("{unit} belongs to the cluster already")));
        }
        tracing::info!(%unit, by = %by.name, "disabling and stopping a unit that is to become a resource");
        self.agents(server)?.release_unit(unit).await.map_err(|why| failed(server, &why))?;
        let questions = Questions { unit: unit.to_owned(), ..Questions::default() };
        Ok(self.takeover_inspect(by, server, questions).await?.unit)
    }

    /// The addresses and port of `server`; `None` if it is this one.
    fn other_server(
        &self,
        state: &State,
        server: &ServerName,
    ) -> Result<Option<(Vec<IpAddr>, u16)>, AppError> {
        if !state.servers.contains_key(server) {
            return Err(AppError::NotFound { kind: Kind::Server, name: server.to_string() });
        }
        let port = state.settings.as_ref().map_or(0, |settings| settings.value.port);
        Ok((*server != self.node.status().server).then(|| (addresses_of(state, server), port)))
    }

    fn agents(&self, server: &ServerName) -> Result<&dyn ResourceCheck, AppError> {
        self.resources.as_deref().ok_or_else(|| failed(server, "no services run"))
    }
}

/// `None` for an address outside the cluster's networks.
fn virtual_ip(state: &State, address: IpAddr) -> Option<FloatingIpConfig> {
    let prefix = state.settings.as_ref()?.value.networks.values().find(|it| it.contains(address))?.prefix;
    Some(FloatingIpConfig {
        address,
        prefix,
        device: None,
        per_server: BTreeMap::new(),
        extras: Default::default(),
    })
}

fn is_resource(state: &State, server: &ServerName, unit: &str) -> bool {
    let groups = state.groups.values().filter_map(|entry| Some(&entry.config.as_ref()?.value));
    let members =
        groups.filter(|group| group.servers.contains(server)).flat_map(|group| group.resources.values());
    members.filter_map(|member| member.kind.typed(SYSTEMD)).any(|typed| typed.on(server).text("unit") == unit)
}

fn failed(server: &ServerName, why: &str) -> AppError {
    AppError::Failed(format!("on {server}, {why}"))
}
