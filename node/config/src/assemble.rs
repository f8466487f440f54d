//! Converts the validated draft into a [`ClusterConfig`].

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};

use tasuki_core::{
    config::{
        ClusterConfig, ClusterSettings, FloatingIpConfig, GroupConfig, HeartbeatPath, MonitorConfig, Network,
        NetworkUse, RecoveryTarget, ResourceConfig, ResourceDefinition, ResourceKind, Role, ServerConfig,
        StartDependency, StopDependency, TieBreak, Votes,
    },
    ids::{FenceName, GroupName, NetworkName, ResourceName, ServerName},
    internal::added_keys::{AddedKeys as _, ClusterKeys},
    types::of_promoted,
};
use toml::Spanned;

use crate::{
    draft::{
        DefinitionDraft, DefinitionParts, Draft, FloatingIpDraft, GroupDraft, HeartbeatDraft, KindDraft,
        MonitorDraft, Name, ResourceDraft, SectionDraft, TieBreakKeyword, VotesDraft, WithSpan, WitnessDraft,
        WitnessKind,
    },
    net::max_prefix,
    scripts::Owner,
    section::{types, votes},
    source::Span,
};

/// The span of each command, by owner and key.
pub(crate) type ScriptSpans = BTreeMap<(Owner, &'static str), Span>;

/// `None` if a value is missing, which the reader must already have reported.
pub(crate) fn assemble(draft: Draft, stored: Option<&ClusterConfig>) -> Option<(ClusterConfig, ScriptSpans)> {
    let numbers = draft.server_numbers();
    let named = |level: Vec<&Name>| level.into_iter().map(|name| name.get_ref().as_str().into()).collect();
    let levels = draft.servers.iter().map(|server| draft.levels_of(server).into_iter().map(named).collect());
    let levels: Vec<Vec<Vec<FenceName>>> = levels.collect();
    let fence_breaks_tie = draft.fence_is_tie_break();
    let files: Vec<PathBuf> = draft.voting_files().into_iter().map(Spanned::into_inner).collect();
    let witness_kinds: Vec<WitnessKind> = draft.witnesses.iter().map(|one| draft.kind_of(one)).collect();
    let cluster = draft.cluster?;
    let networks = draft.networks.into_iter().map(|network| network.subnet().and(entry(network)));
    let networks = networks.collect::<Option<_>>()?;
    let heartbeats = draft.heartbeats.into_iter().map(assemble_heartbeat);
    let mut servers = BTreeMap::new();
    for ((number, server), fencing) in numbers.into_iter().zip(draft.servers).zip(levels) {
        let addresses = by_name(&server.parts.addresses)?;
        servers.insert(name_of(&server)?, ServerConfig { fencing, number, addresses, ..server.config });
    }
    for (witness, kind) in draft.witnesses.into_iter().zip(witness_kinds) {
        let number = servers.values().map(|server| server.number).max().unwrap_or_default() + 1;
        let (name, value) = assemble_witness(witness, kind, number, &networks)?;
        servers.insert(name, value);
    }
    let mut votes = assemble_votes(draft.voting, files, &servers);
    if fence_breaks_tie {
        votes.tie_break = TieBreak::Fence;
    }
    let mut spans = ScriptSpans::new();
    let mut types = types::configs(&draft.types);
    let mut fences = BTreeMap::new();
    for fence in draft.fences {
        fence.kind()?;
        spans.extend(
            fence
                .text("program")
                .map(|program| ((Owner::Fence(fence.label().to_owned()), "program"), program.span())),
        );
        fence.parts.added.store(&mut types, fence.label());
        fences.insert(name_of(&fence)?, fence.config);
    }
    let settings = ClusterSettings {
        votes,
        fences,
        notify: draft.notify.unwrap_or_default().into(),
        telemetry: draft.telemetry.into(),
        name: cluster.name?.into_inner(),
        timing: cluster.parts.timing?,
        networks,
        heartbeats: heartbeats.collect::<Option<_>>()?,
        ..cluster.config
    };
    let mut groups = BTreeMap::new();
    cluster.parts.added.store(&mut types, ClusterKeys::NAME);
    for group in draft.groups {
        let name: GroupName = name_of(&group)?;
        group.parts.added.store(&mut types, name.as_str());
        for member in &group.parts.resources {
            member.parts.added.store(&mut types, member.name.as_ref()?.get_ref());
        }
        groups.insert(name, assemble_group(group, &settings.networks, &mut spans)?);
    }
    let mut resources = BTreeMap::new();
    for definition in draft.definitions {
        let name: ResourceName = name_of(&definition)?;
        definition.parts.resource.parts.added.store(&mut types, name.as_str());
        record_script_spans(&definition.parts.resource, &Owner::Resource(name.to_string()), &mut spans);
        resources.insert(name, assemble_definition(definition, &settings.networks)?);
    }
    let mut monitors = BTreeMap::new();
    for monitor in draft.monitors {
        spans.extend(
            monitor
                .key_span("command")
                .map(|span| ((Owner::Monitor(monitor.label().to_owned()), "command"), span)),
        );
        monitors.insert(name_of(&monitor)?, assemble_monitor(monitor, &groups)?);
    }
    crate::mirror_monitors::add(&mut monitors, &groups, stored);
    let pools = draft.pools.into_iter().map(entry).collect::<Option<_>>()?;
    Some((ClusterConfig { settings, servers, groups, types, pools, resources, monitors }, spans))
}

fn name_of<N: for<'a> From<&'a str>, T, P>(section: &SectionDraft<T, P>) -> Option<N> {
    Some(section.name.as_ref()?.get_ref().as_str().into())
}

fn entry<N: for<'a> From<&'a str>, T>(section: SectionDraft<T>) -> Option<(N, T)> {
    Some((name_of(&section)?, section.config))
}

/// `None` if one of the addresses is invalid.
fn by_name<N: for<'a> From<&'a str> + Ord>(
    addresses: &[(Name, Option<Spanned<IpAddr>>)],
) -> Option<BTreeMap<N, IpAddr>> {
    addresses
        .iter()
        .map(|(name, address)| Some((name.get_ref().as_str().into(), *address.as_ref()?.get_ref())))
        .collect()
}

/// Assigns each address of a witness to its network. An address in none of them is routed and carries no
/// heartbeats.
fn assemble_witness(
    witness: WitnessDraft,
    kind: WitnessKind,
    number: u32,
    networks: &BTreeMap<NetworkName, Network>,
) -> Option<(ServerName, ServerConfig)> {
    if !witness.parts.complete {
        return None;
    }
    let mut addresses: BTreeMap<NetworkName, IpAddr> = BTreeMap::new();
    for address in witness.parts.addresses.iter().map(|address| *address.get_ref()) {
        let on = networks
            .iter()
            .find(|(name, network)| network.contains(address) && !addresses.contains_key(*name));
        let outside = (1..).map(outside_network).find(|name| !addresses.contains_key(name));
        addresses.insert(on.map(|(name, _)| name.clone()).or(outside)?, address);
    }
    let role = match (witness.config.role, kind) {
        (Role::Voter { port }, WitnessKind::Register) => Role::Register { port },
        (voter, _) => voter,
    };
    Some((name_of(&witness)?, ServerConfig { number, addresses, role, ..witness.config }))
}

/// A reserved network name for an address that is in no `[[network]]`.
fn outside_network(number: u32) -> NetworkName {
    NetworkName::new(if number == 1 { "@outside".to_owned() } else { format!("@outside-{number}") })
}

/// Uses the configured tie-break, or else the default one.
fn assemble_votes(
    votes: Option<VotesDraft>,
    files: Vec<PathBuf>,
    servers: &BTreeMap<ServerName, ServerConfig>,
) -> Votes {
    let default_rule = default_tie_break(servers, &files);
    let Some(votes) = votes else {
        return Votes { tie_break: default_rule, files, ..votes::defaults() };
    };
    let register = servers.iter().find(|(_, server)| !server.role.may_vote());

    let tie_break = match votes.parts.tie_break.map(Spanned::into_inner) {
        None => default_rule,
        Some(TieBreakKeyword::None) => TieBreak::None,
        Some(TieBreakKeyword::Witness) => {
            register.map_or(TieBreak::None, |(witness, _)| TieBreak::Witness { witness: witness.clone() })
        }
        Some(TieBreakKeyword::VotingFiles) => TieBreak::VotingFiles,
        Some(TieBreakKeyword::Fence) => TieBreak::Fence,
        Some(TieBreakKeyword::UnsafePing) => TieBreak::UnsafePing { addresses: votes.parts.addresses },
    };
    Votes { tie_break, files, ..votes.config }
}

/// The default tie-break: a witness of kind `register`, or else the voting files.
pub(crate) fn default_tie_break(servers: &BTreeMap<ServerName, ServerConfig>, files: &[PathBuf]) -> TieBreak {
    let voters = servers.values().filter(|server| server.role.may_vote()).count();
    match witness_as_tie_break(servers) {
        TieBreak::None if voters == 2 && !files.is_empty() => TieBreak::VotingFiles,
        found => found,
    }
}

/// The witness, if there are two voters and exactly one witness of kind `register`.
pub(crate) fn witness_as_tie_break(servers: &BTreeMap<ServerName, ServerConfig>) -> TieBreak {
    let voters = servers.values().filter(|server| server.role.may_vote()).count();
    let mut registers = servers.iter().filter(|(_, server)| !server.role.may_vote());
    match (voters, registers.next(), registers.next()) {
        (2, Some((witness, _)), None) => TieBreak::Witness { witness: witness.clone() },
        _ => TieBreak::None,
    }
}

fn assemble_heartbeat(path: HeartbeatDraft) -> Option<HeartbeatPath> {
    (path.has("kind") && (path.has("network") || path.parts.device.is_some())).then_some(path.config)
}

/// Records the spans of a resource's commands.
fn record_script_spans(resource: &ResourceDraft, owner: &Owner, spans: &mut ScriptSpans) {
    spans.extend(resource.parts.ready_span.clone().map(|span| ((owner.clone(), "ready"), span)));
    let Some(KindDraft::Exec(exec)) = &resource.parts.kind else { return };
    for key in ["start", "stop", "check", "recover"] {
        spans.extend(exec.key_span(key).map(|span| ((owner.clone(), key), span)));
    }
}

fn strip_spans<T>(placed: Vec<WithSpan<T>>) -> Vec<T> {
    placed.into_iter().map(|(value, _)| value).collect()
}

fn assemble_definition(
    definition: DefinitionDraft,
    networks: &BTreeMap<NetworkName, Network>,
) -> Option<ResourceDefinition> {
    let DefinitionParts { resource, start, stop } = definition.parts;
    let (mut start, mut stop) = (strip_spans(start), strip_spans(stop));
    let type_name = resource.parts.type_name.as_ref()?.get_ref().as_str().into();
    let written = resource.parts.attributes.iter();
    let attributes = written.map(|(name, value)| (name.clone(), value.get_ref().clone())).collect();
    let resource = assemble_resource(resource, networks)?;
    add_promotion_dependencies(&resource, &mut start, &mut stop);
    Some(ResourceDefinition { type_name, attributes, resource, start, stop, ..definition.config })
}

fn assemble_monitor(
    monitor: MonitorDraft,
    groups: &BTreeMap<GroupName, GroupConfig>,
) -> Option<MonitorConfig> {
    let mut config = monitor.parts.complete.then_some(monitor.config)?;
    config.recovery.target = match monitor.parts.recovery_target?.get_ref().as_str() {
        CLUSTER_TARGET => RecoveryTarget::Cluster,
        name if groups.contains_key(&GroupName::new(name)) => RecoveryTarget::Group(name.into()),
        name => RecoveryTarget::Resource(name.into()),
    };
    // By default, the servers that have a replica check a mirrored disk.
    if config.servers.is_empty()
        && config.kind.is_of_mirror()
        && let Some(disk) = &config.target
        && let Some(group) = groups.values().find(|group| group.resources.contains_key(disk))
    {
        config.servers.clone_from(&group.servers);
    }
    Some(config)
}

/// The target of a recovery that means every group of a server.
pub(crate) const CLUSTER_TARGET: &str = "cluster";

fn assemble_group(
    group: GroupDraft,
    networks: &BTreeMap<NetworkName, Network>,
    spans: &mut ScriptSpans,
) -> Option<GroupConfig> {
    let group_name = group.name?.into_inner();
    let mut resources = BTreeMap::new();
    for resource in group.parts.resources {
        let name = resource.name.as_ref()?.get_ref().clone();
        record_script_spans(&resource, &Owner::Member(group_name.clone(), name.clone()), spans);
        resources.insert(ResourceName::new(name), assemble_resource(resource, networks)?);
    }
    let (mut start, mut stop) = (strip_spans(group.parts.start), strip_spans(group.parts.stop));
    resources.values().for_each(|resource| add_promotion_dependencies(resource, &mut start, &mut stop));
    Some(GroupConfig { resources, start, stop, ..group.config })
}

/// A `promoted` resource depends on the instance that it promotes, on the same server.
fn add_promotion_dependencies(
    resource: &ResourceConfig,
    start: &mut Vec<StartDependency>,
    stop: &mut Vec<StopDependency>,
) {
    let Some(of) = resource.kind.promotes() else { return };
    let (needs, stops) = of_promoted(of);
    start.extend(needs.into_iter().filter(|need| !start.contains(need)).collect::<Vec<_>>());
    if !stop.iter().any(|stop| stop.on == stops.on) {
        stop.push(stops);
    }
}

fn assemble_resource(
    resource: ResourceDraft,
    networks: &BTreeMap<NetworkName, Network>,
) -> Option<ResourceConfig> {
    let kind = match resource.parts.kind? {
        KindDraft::Exec(exec) => ResourceKind::Exec(exec.config),
        KindDraft::FloatingIp(floating) => ResourceKind::FloatingIp(assemble_address(*floating, networks)?),
        KindDraft::MirrorDisk(disk) => {
            ResourceKind::MirrorDisk((disk.has("data") && disk.has("metadata")).then_some(disk.config)?)
        }
        KindDraft::Typed(typed) => ResourceKind::Typed(typed.parts.complete.then_some(typed.config)?),
    };
    let type_name = resource.parts.type_name.map(Spanned::into_inner);
    let attributes = resource.parts.attributes.iter();
    Some(ResourceConfig {
        type_name: type_name.filter(|name| name != kind.type_name()).map(|name| name.as_str().into()),
        attributes: attributes
            .map(|(name, value)| (name.to_uppercase(), value.get_ref().to_string()))
            .collect(),
        kind,
        ..resource.config
    })
}

fn assemble_address(
    floating: FloatingIpDraft,
    networks: &BTreeMap<NetworkName, Network>,
) -> Option<FloatingIpConfig> {
    let address = floating.parts.address?.into_inner();
    let per_server = by_name(&floating.parts.per_server)?;
    let prefix = floating.parts.prefix.map(Spanned::into_inner);
    let prefix = prefix.or_else(|| network_prefix(address, networks)).unwrap_or_else(|| max_prefix(address));
    Some(FloatingIpConfig { prefix, per_server, ..floating.config })
}

/// The prefix of the public network that an address belongs to.
pub(crate) fn network_prefix(
    address: std::net::IpAddr,
    networks: &BTreeMap<NetworkName, Network>,
) -> Option<u8> {
    networks
        .values()
        .filter(|network| network.uses.contains(&NetworkUse::Public))
        .find(|network| {
            crate::net::Subnet { address: network.subnet, prefix: network.prefix }.contains(address)
        })
        .map(|network| network.prefix)
}
