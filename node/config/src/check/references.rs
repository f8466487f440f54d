//! Checks references to networks, servers, server pools and resources.

use tasuki_core::config::pool::{FREE, GENERIC};

use crate::{
    draft::{DefinitionDraft, Draft, GroupDraft, KindDraft, Name},
    problem::Code,
    source::Reading,
    spell::{did_you_mean, nearest, one_of},
};

pub(crate) fn check(reading: &Reading, draft: &Draft) {
    let networks = DefinedNames::new("network", draft.networks.iter().map(|network| network.name.as_ref()));
    let servers = DefinedNames::servers(draft);
    let pools = draft.pools.iter().map(|pool| pool.name.as_ref());
    let pools = DefinedNames::new("server pool", pools).with(FREE).with(GENERIC);
    for server in &draft.servers {
        for (network, _) in &server.parts.addresses {
            networks.check_defined(reading, network, &format!("server {} has an address on", server.label()));
        }
    }
    for heartbeat in &draft.heartbeats {
        let Some(network) = heartbeat.text("network") else { continue };
        networks.check_defined(reading, network, "this heartbeat names");
        if networks.contains(network) {
            check_heartbeat_addresses(reading, draft, &networks, network);
        }
    }
    for group in &draft.groups {
        let user = format!("group {} names", group.label());
        for server in group.names("servers") {
            servers.check_defined(reading, server, &user);
        }
        for pool in group.names("server_pools") {
            pools.check_defined(reading, pool, &user);
        }
        check_group(reading, &servers, group);
    }
    for pool in &draft.pools {
        for server in pool.names("servers") {
            servers.check_defined(reading, server, &format!("pool {} names", pool.label()));
        }
    }
    for definition in &draft.definitions {
        check_standalone(reading, &servers, &pools, definition);
    }
    for monitor in &draft.monitors {
        for server in monitor.names("servers") {
            servers.check_defined(reading, server, &format!("monitor {} names", monitor.label()));
        }
    }
}

fn check_standalone(
    reading: &Reading,
    servers: &DefinedNames<'_>,
    pools: &DefinedNames<'_>,
    definition: &DefinitionDraft,
) {
    let name = definition.label();
    let key = definition.parts.resource.home().map_or("hosting_members", |_| "home");
    for server in definition.hosting_members() {
        servers.check_defined(reading, server, &format!("`{key}` of {name} names"));
    }
    for pool in definition.names("server_pools") {
        pools.check_defined(reading, pool, &format!("`server_pools` of {name} names"));
    }
    for server in definition.parts.resource.parts.kind.iter().flat_map(KindDraft::servers_named) {
        servers.check_defined(reading, server, &format!("`per_server` of {name} names"));
    }
}

fn check_group(reading: &Reading, servers: &DefinedNames<'_>, group: &GroupDraft) {
    let names = group.parts.resources.iter().map(|resource| resource.name.as_ref());
    let resources = DefinedNames::new("resource in its group", names);

    for resource in &group.parts.resources {
        let name = resource.label();
        for other in resource.names("depends_on") {
            resources.check_defined(reading, other, &format!("`depends_on` of {name} names"));
        }
        for server in resource.parts.kind.iter().flat_map(KindDraft::servers_named) {
            check_per_server(reading, servers, group, name, server, "where its group never runs");
        }
    }
}

/// A server in `per_server` of the member `name` must be one of its group's. `otherwise` ends the message.
pub(super) fn check_per_server(
    reading: &Reading,
    servers: &DefinedNames<'_>,
    group: &GroupDraft,
    name: &str,
    server: &Name,
    otherwise: &str,
) {
    servers.check_defined(reading, server, &format!("`per_server` of {name} names"));
    let own: Vec<&str> = group.names("servers").iter().map(|server| server.get_ref().as_str()).collect();
    let server_name = server.get_ref().as_str();
    if !servers.contains(server) || own.contains(&server_name) || own.is_empty() {
        return;
    }
    let message = format!("`per_server` of {name} names `{server_name}`, {otherwise}");
    reading
        .report(Code::UnknownName, &server.span(), message)
        .found(format!("`{server_name}`"))
        .expected(one_of(own))
        .remedy(format!("add `{server_name}` to the servers of group {}, or remove it here", group.label()));
}

/// The defined names of one kind.
pub(super) struct DefinedNames<'a> {
    kind: &'static str,
    names: Vec<&'a str>,
    /// False if a name failed to parse or there are none. That has been reported, and an unknown name may be
    /// the missing one.
    complete: bool,
    /// Names of another kind, which another check reports.
    ignored: Vec<&'a str>,
}

impl<'a> DefinedNames<'a> {
    pub(super) fn new(kind: &'static str, names: impl Iterator<Item = Option<&'a Name>>) -> Self {
        let all: Vec<Option<&Name>> = names.collect();
        let names: Vec<&str> = all.iter().flatten().map(|name| name.get_ref().as_str()).collect();
        let complete = !names.is_empty() && names.len() == all.len();
        Self { kind, names, complete, ignored: Vec::new() }
    }

    /// A set that is complete even if it is empty.
    pub(super) fn new_complete(kind: &'static str, names: impl Iterator<Item = &'a str>) -> Self {
        Self { kind, names: names.collect(), complete: true, ignored: Vec::new() }
    }

    /// A witness in place of a server is reported by `witnesses`.
    pub(super) fn servers(draft: &'a Draft) -> Self {
        let witnesses = draft.witnesses.iter().filter_map(|witness| witness.name.as_ref());
        let ignored = witnesses.map(|name| name.get_ref().as_str()).collect();
        Self { ignored, ..Self::new("server", draft.servers.iter().map(|server| server.name.as_ref())) }
    }

    /// Adds a predefined name.
    pub(super) fn with(mut self, name: &'a str) -> Self {
        self.complete |= self.names.is_empty();
        self.names.push(name);
        self
    }

    pub(super) fn contains(&self, name: &Name) -> bool {
        self.names.contains(&name.get_ref().as_str())
    }

    pub(super) fn check_defined(&self, reading: &Reading, name: &Name, user: &str) {
        if self.contains(name) || !self.complete || self.ignored.contains(&name.get_ref().as_str()) {
            return;
        }
        let (text, kind) = (name.get_ref().as_str(), self.kind);
        let names = || self.names.iter().copied();
        reading
            .report(Code::UnknownName, &name.span(), format!("{user} `{text}`, but there is no such {kind}"))
            .found(format!("`{text}`"))
            .expected(one_of(names()))
            .remedy(did_you_mean(nearest(text, names()), format!("define it, or use {}", one_of(names()))));
    }
}

/// Without an address on a heartbeat network, a server would always appear down on that path.
fn check_heartbeat_addresses(reading: &Reading, draft: &Draft, networks: &DefinedNames<'_>, network: &Name) {
    let network_name = network.get_ref();
    for server in &draft.servers {
        let Some(name) = &server.name else { continue };
        // No address at all, or one on a misspelt network: that has been reported.
        let misspelt = server.parts.addresses.iter().any(|(on, _)| !networks.contains(on));
        let heard = server.parts.addresses.iter().any(|(on, _)| on.get_ref() == network_name);
        if heard || misspelt || server.parts.addresses.is_empty() {
            continue;
        }
        let on: Vec<&str> = server.parts.addresses.iter().map(|(on, _)| on.get_ref().as_str()).collect();
        let message = format!(
            "server {} has no address on network {network_name}, which carries heartbeats",
            name.get_ref()
        );
        reading
            .report(Code::NoHeartbeatAddress, &name.span(), message)
            .found(format!("addresses on {}", one_of(on)))
            .expected(format!("an address on `{network_name}` too"))
            .remedy(format!("add {network_name} = \"ADDRESS\" to its addresses, or remove the heartbeat"));
    }
}
