//! Converts the validated draft into a [`ClusterConfig`].

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};

use tasuki_core::{
    config::{
        ClusterConfig, ClusterSettings, FenceConfig, FloatingIpConfig, GroupConfig, HeartbeatPath,
        MirrorAreas, MirrorDiskConfig, MonitorConfig, MonitorKind, Network, NetworkUse, PoolConfig,
        RecoveryConfig, RecoveryTarget, ResourceConfig, ResourceDefinition, ResourceKind, Role, ServerConfig,
        StartDependency, StopDependency, TieBreak, Votes, mirror_monitors,
    },
    ids::{FenceName, GroupName, NetworkName, PoolName, ResourceName, ServerName},
    internal::added_keys::AddedKeys as _,
    types::of_promoted,
};
use toml::Spanned;

use crate::{
    draft::{
        DefinitionDraft, Draft, FenceDraft, FloatingIpDraft, GroupDraft, HeartbeatDraft, HeartbeatKind,
        KindDraft, MirrorDraft, MonitorDraft, MonitorKindDraft, Name, PoolDraft, ResourceDraft,
        TieBreakKeyword, VotesDraft, WithSpan, WitnessDraft, WitnessKind,
    },
    net::max_prefix,
    scripts::Owner,
    section::{types, votes},
    source::Span,
};

/// The span of each command, by owner and key.
pub(crate) type ScriptSpans = BTreeMap<(Owner, &'static str), Span>;

/// `None` if a value is missing, which the reader must already have reported.
pub(crate) fn assemble(draft: Draft) -> Option<(ClusterConfig, ScriptSpans)> {
    let numbers = draft.server_numbers();
    let named = |level: Vec<&Name>| level.into_iter().map(|name| name.get_ref().as_str().into()).collect();
    let levels = draft.servers.iter().map(|server| draft.levels_of(server).into_iter().map(named).collect());
    let levels: Vec<Vec<Vec<FenceName>>> = levels.collect();
    let fence_breaks_tie = draft.fence_is_tie_break();
    let files: Vec<PathBuf> = draft.voting_files().into_iter().map(Spanned::into_inner).collect();
    let witness_kinds: Vec<WitnessKind> = draft.witnesses.iter().map(|one| draft.kind_of(one)).collect();
    let cluster = draft.cluster?;
    let mut networks = BTreeMap::new();
    for network in draft.networks {
        let subnet = network.subnet?;
        let value = Network { subnet: subnet.address, prefix: subnet.prefix, uses: network.uses };
        networks.insert(NetworkName::new(network.name?.into_inner()), value);
    }
    let heartbeats = draft.heartbeats.into_iter().map(assemble_heartbeat);
    let mut servers = BTreeMap::new();
    for ((number, server), fencing) in numbers.into_iter().zip(draft.servers).zip(levels) {
        let addresses = server.addresses.into_iter();
        let addresses = addresses
            .map(|(network, address)| Some((NetworkName::new(network.into_inner()), address?.into_inner())))
            .collect::<Option<_>>()?;
        let value = ServerConfig {
            domain: server.domain.map(Spanned::into_inner),
            fencing,
            number,
            attributes: server.attributes,
            addresses,
            ..server.config
        };
        servers.insert(ServerName::new(server.name?.into_inner()), value);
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
    let fence_programs: ScriptSpans = draft
        .fences
        .iter()
        .filter_map(|fence| {
            let name = fence.name.as_ref()?.get_ref().clone();
            Some(((Owner::Fence(name), "program"), fence.program.clone()?))
        })
        .collect();
    let fences = draft.fences.into_iter().map(assemble_fence).collect::<Option<_>>()?;
    let settings = ClusterSettings {
        votes,
        fences,
        notify: draft.notify.unwrap_or_default().into(),
        telemetry: draft.telemetry.into(),
        name: cluster.name?.into_inner(),
        timing: cluster.timing?,
        networks,
        heartbeats: heartbeats.collect::<Option<_>>()?,
        ..cluster.settings
    };
    let mut groups = BTreeMap::new();
    let mut spans = ScriptSpans::new();
    let mut types = types::configs(&draft.types);
    for group in draft.groups {
        let name = GroupName::from(group.name.as_ref()?.get_ref().as_str());
        group.added.store(&mut types, name.as_str());
        groups.insert(name, assemble_group(group, &settings.networks, &mut spans)?);
    }
    let mut resources = BTreeMap::new();
    for definition in draft.definitions {
        let name = ResourceName::new(definition.resource.name.as_ref()?.get_ref().as_str());
        record_script_spans(&definition.resource, &Owner::Resource(name.to_string()), &mut spans);
        resources.insert(name, assemble_definition(definition, &settings.networks)?);
    }
    let targets = Targets { groups: &groups };
    let mut monitors = BTreeMap::new();
    spans.extend(fence_programs);
    for monitor in draft.monitors {
        let name = monitor.name.as_ref()?.get_ref().clone();
        if let Some(MonitorKindDraft::Exec { span, .. }) = &monitor.kind {
            spans.insert((Owner::Monitor(name.clone()), "command"), span.clone());
        }
        monitors.insert(name.as_str().into(), assemble_monitor(monitor, &targets)?);
    }
    monitors.extend(mirror_monitors(&groups, &monitors));
    let pools = draft.pools.into_iter().map(assemble_pool).collect::<Option<_>>()?;
    Some((ClusterConfig { settings, servers, groups, types, pools, resources, monitors }, spans))
}

/// Assigns each address of a witness to its network. An address in none of them is routed and carries no
/// heartbeats.
fn assemble_witness(
    witness: WitnessDraft,
    kind: WitnessKind,
    number: u32,
    networks: &BTreeMap<NetworkName, Network>,
) -> Option<(ServerName, ServerConfig)> {
    if !witness.complete {
        return None;
    }
    let mut addresses: BTreeMap<NetworkName, IpAddr> = BTreeMap::new();
    for address in witness.addresses.into_iter().map(Spanned::into_inner) {
        let on = networks
            .iter()
            .find(|(name, network)| network.contains(address) && !addresses.contains_key(*name));
        let outside = (1..).map(outside_network).find(|name| !addresses.contains_key(name));
        addresses.insert(on.map(|(name, _)| name.clone()).or(outside)?, address);
    }
    let port = witness.port;
    let config = ServerConfig {
        number,
        comment: witness.comment,
        addresses,
        role: match kind {
            WitnessKind::Voter => Role::Voter { port },
            WitnessKind::Register => Role::Register { port },
        },
        domain: witness.domain,
        attributes: BTreeMap::new(),
        fencing: Vec::new(),
    };
    Some((ServerName::new(witness.name?.into_inner()), config))
}

/// A reserved network name for an address that is in no `[[network]]`.
fn outside_network(number: u32) -> NetworkName {
    NetworkName::new(if number == 1 { "@outside".to_owned() } else { format!("@outside-{number}") })
}

fn assemble_fence(fence: FenceDraft) -> Option<(FenceName, FenceConfig)> {
    let ports = fence.ports.into_iter().map(|(server, port)| (ServerName::new(server.into_inner()), port));
    let config = FenceConfig { kind: fence.kind?, ports: ports.collect(), ..fence.config };
    Some((FenceName::new(fence.name?.into_inner()), config))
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
    let addresses = votes.addresses.into_iter().map(Spanned::into_inner).collect();
    let tie_break = match votes.tie_break.map(Spanned::into_inner) {
        None => default_rule,
        Some(TieBreakKeyword::None) => TieBreak::None,
        Some(TieBreakKeyword::Witness) => {
            register.map_or(TieBreak::None, |(witness, _)| TieBreak::Witness { witness: witness.clone() })
        }
        Some(TieBreakKeyword::VotingFiles) => TieBreak::VotingFiles,
        Some(TieBreakKeyword::Fence) => TieBreak::Fence,
        Some(TieBreakKeyword::UnsafePing) => TieBreak::UnsafePing { addresses },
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
    Some(match path.kind? {
        HeartbeatKind::Lan => HeartbeatPath::Lan { network: NetworkName::new(path.network?.into_inner()) },
        HeartbeatKind::Com => HeartbeatPath::Com { device: path.device?.into_inner() },
        HeartbeatKind::Disk => HeartbeatPath::Disk { device: path.device?.into_inner() },
    })
}

/// Records the spans of a resource's commands.
fn record_script_spans(resource: &ResourceDraft, owner: &Owner, spans: &mut ScriptSpans) {
    let Some(KindDraft::Exec(exec)) = &resource.kind else { return };
    let commands = [
        ("start", Some(exec.start.clone())),
        ("stop", exec.stop.clone()),
        ("check", exec.check.clone()),
        ("recover", exec.recover.clone()),
    ];
    for (key, span) in commands {
        span.map(|span| spans.insert((owner.clone(), key), span));
    }
}

fn assemble_pool(pool: PoolDraft) -> Option<(PoolName, PoolConfig)> {
    let config = PoolConfig {
        min: pool.min.map_or(0, Spanned::into_inner),
        max: pool.max.map(Spanned::into_inner),
        servers: server_names(pool.servers),
        ..pool.config
    };
    Some((PoolName::new(pool.name?.into_inner()), config))
}

fn server_names(names: Vec<Name>) -> Vec<ServerName> {
    names.into_iter().map(|name| ServerName::new(name.into_inner())).collect()
}

fn pool_names(names: Vec<Name>) -> Vec<PoolName> {
    names.into_iter().map(|name| PoolName::new(name.into_inner())).collect()
}

fn strip_spans<T>(placed: Vec<WithSpan<T>>) -> Vec<T> {
    placed.into_iter().map(|(value, _)| value).collect()
}

fn assemble_definition(
    definition: DefinitionDraft,
    networks: &BTreeMap<NetworkName, Network>,
) -> Option<ResourceDefinition> {
    let (mut start, mut stop) = (strip_spans(definition.start), strip_spans(definition.stop));
    let type_name = definition.resource.type_name.as_ref()?.get_ref().as_str().into();
    let written = definition.resource.attributes.iter();
    let attributes = written.map(|(name, value)| (name.clone(), value.get_ref().clone())).collect();
    let resource = assemble_resource(definition.resource, networks)?;
    add_promotion_dependencies(&resource, &mut start, &mut stop);
    Some(ResourceDefinition {
        type_name,
        attributes,
        resource,
        hosting_members: server_names(definition.hosting_members),
        server_pools: pool_names(definition.server_pools),
        rules: definition.rules.rules,
        start,
        stop,
        ..definition.config
    })
}

/// The groups that a monitor can name as its recovery target.
struct Targets<'a> {
    groups: &'a BTreeMap<GroupName, GroupConfig>,
}

impl Targets<'_> {
    /// The servers that have a replica of a mirrored disk.
    fn replica_servers(&self, disk: Option<&Name>) -> Vec<ServerName> {
        let Some(disk) = disk.map(|disk| ResourceName::new(disk.get_ref().as_str())) else {
            return Vec::new();
        };
        let group = self.groups.values().find(|group| group.resources.contains_key(&disk));
        group.map(|group| group.servers.clone()).unwrap_or_default()
    }
}

fn assemble_monitor(monitor: MonitorDraft, targets: &Targets<'_>) -> Option<MonitorConfig> {
    let kind = match monitor.kind? {
        MonitorKindDraft::Pid => MonitorKind::Pid,
        MonitorKindDraft::Mirror => MonitorKind::Mirror,
        MonitorKindDraft::MirrorLink => MonitorKind::MirrorLink,
        MonitorKindDraft::Ip(addresses) => MonitorKind::Ip { addresses },
        MonitorKindDraft::IpAny(addresses) => MonitorKind::IpAny { addresses },
        MonitorKindDraft::Exec { command, user, directory, .. } => {
            MonitorKind::Exec { command, user, directory }
        }
        MonitorKindDraft::Probe(what, _) => MonitorKind::Look(what),
    };
    let recovery = monitor.recovery?;
    let target = recovery.target.into_inner();
    let target = match target.as_str() {
        CLUSTER_TARGET => RecoveryTarget::Cluster,
        name if targets.groups.contains_key(&GroupName::new(name)) => RecoveryTarget::Group(name.into()),
        name => RecoveryTarget::Resource(name.into()),
    };
    let (restarts, failovers, last) = (recovery.restarts, recovery.failovers, recovery.final_action);
    let mut servers = server_names(monitor.servers);
    if servers.is_empty() && kind.is_of_mirror() {
        servers = targets.replica_servers(monitor.target.as_ref());
    }
    Some(MonitorConfig {
        kind,
        timing: monitor.timing.into_inner(),
        target: monitor.target.map(|target| ResourceName::new(target.into_inner())),
        servers,
        recovery: RecoveryConfig { target, restarts, failovers, last },
        ..monitor.config
    })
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
    for resource in group.resources {
        let name = resource.name.as_ref()?.get_ref().clone();
        record_script_spans(&resource, &Owner::Member(group_name.clone(), name.clone()), spans);
        resources.insert(ResourceName::new(name), assemble_resource(resource, networks)?);
    }
    let (mut start, mut stop) = (strip_spans(group.start), strip_spans(group.stop));
    resources.values().for_each(|resource| add_promotion_dependencies(resource, &mut start, &mut stop));
    Some(GroupConfig {
        servers: server_names(group.servers),
        resources,
        pools: pool_names(group.pools),
        rules: group.rules.rules,
        start,
        stop,
        ..group.config
    })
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
    let named = |name: Spanned<String>| ResourceName::new(name.into_inner());
    let kind = match resource.kind? {
        KindDraft::Exec(exec) => ResourceKind::Exec(exec.config),
        KindDraft::FloatingIp(floating) => ResourceKind::FloatingIp(assemble_address(*floating, networks)?),
        KindDraft::MirrorDisk(disk) => ResourceKind::MirrorDisk(assemble_disk(*disk)?),
        KindDraft::Typed(typed) => ResourceKind::Typed(typed.complete.then_some(typed.config)?),
    };
    let type_name = resource.type_name.map(Spanned::into_inner);
    Some(ResourceConfig {
        depends_on: resource.depends_on.map(|list| list.into_iter().map(named).collect()),
        type_name: type_name.filter(|name| name != kind.type_name()).map(|name| name.as_str().into()),
        attributes: resource
            .attributes
            .iter()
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
    let extras = floating.extras();
    let address = floating.address?.into_inner();
    let per_server = floating.per_server.into_iter();
    let per_server = per_server
        .map(|(server, address)| Some((ServerName::new(server.into_inner()), address?.into_inner())))
        .collect::<Option<_>>()?;
    let prefix = floating.prefix.map(Spanned::into_inner);
    let prefix = prefix.or_else(|| network_prefix(address, networks)).unwrap_or_else(|| max_prefix(address));
    Some(FloatingIpConfig { address, prefix, per_server, extras, ..floating.config })
}

fn assemble_disk(disk: MirrorDraft) -> Option<MirrorDiskConfig> {
    let (data, metadata) = (disk.data?.into_inner(), disk.metadata?.into_inner());
    let or = |own: Option<Spanned<PathBuf>>, usual: &PathBuf| {
        own.map_or_else(|| usual.clone(), Spanned::into_inner)
    };
    let own = disk.per_server.into_iter().map(|(server, own)| {
        let areas = MirrorAreas { data: or(own.data, &data), metadata: or(own.metadata, &metadata) };
        (ServerName::new(server.into_inner()), areas)
    });
    Some(MirrorDiskConfig {
        per_server: own.collect(),
        mount: disk.mount.map(Spanned::into_inner),
        network: disk.network.map(|network| NetworkName::new(network.into_inner())),
        port: disk.port.into_inner(),
        export_port: disk.export_port.map(Spanned::into_inner),
        data,
        metadata,
        ..disk.config
    })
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
