//! The head of a scenario: servers, types, pools, groups and resources, one on a line.
//!
//! ```text
//! servers kiki lala mimi
//! type vip floating_ip
//! pool gold min=1 max=2 rank=9 on kiki lala
//! group R1 on kiki lala exclusive=normal has=a,b:vip start=hard(R2) stop=hard(R2)
//! resource R2 x2 on kiki pools=gold type=vip
//! ```
//!
//! A group has one program of its own name unless `has=` names others. A resource is balanced over
//! all servers; `on` restricts it, `favors` prefers; `xN`, `uniform` and `local` are its cardinality.
//! `roles` has its instances be an agent's, of which `promotes=` has one promoted where that group is.
//! `vip=kiki:net` is the address of kiki on the network resource `net`; a group with `scan=net` has one of the
//! cluster as a whole there.
//! For both: `off`, `balanced`, `load=`, `startup=always|restore|never`, `failover=manual`,
//! `failback=auto`, `pools=`, dependencies in Oracle Clusterware's syntax.
//! Later lines add `attribute SERVER NAME VALUE`, `require NAME CONDITIONS` and `prefer NAME CONDITIONS`;
//! also `monitor NAME [of RESOURCE]` and `healthy GROUP MONITOR…`; `limit STARTS`, `priority GROUP N`,
//! `delay GROUP MINUTES` and `window GROUP TIMES ZONE`.

use std::{collections::BTreeMap, time::Duration};

use tasuki_core::{
    config::{
        dependency_syntax::{parse_start, parse_stop},
        graph, *,
    },
    ids::*,
    internal::added_keys::{AddedKeys as _, ClusterKeys, GroupKeys},
    types::{self, NETWORK, ResourceType, SCAN_VIP, VIP, find},
};

/// Reads the head.
pub fn read(head: &str) -> ClusterConfig {
    let mut config = ClusterConfig {
        settings: ClusterSettings { startup_wait: Duration::ZERO, ..ClusterSettings::new("golden") },
        servers: BTreeMap::new(),
        groups: BTreeMap::new(),
        types: BTreeMap::new(),
        pools: BTreeMap::new(),
        resources: BTreeMap::new(),
        monitors: BTreeMap::new(),
    };
    for line in head.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#')) {
        let tokens: Vec<&str> = line.split_whitespace().collect();
        match tokens[..] {
            ["servers", ref names @ ..] => {
                for (name, number) in names.iter().zip(1..) {
                    let server = ServerConfig {
                        attributes: Default::default(),
                        role: Default::default(),
                        domain: None,
                        fencing: Vec::new(),
                        number,
                        comment: String::new(),
                        addresses: BTreeMap::new(),
                    };
                    config.servers.insert((*name).into(), server);
                }
            }
            ["attribute", server, name, value] => {
                config.servers.get_mut(&server.into()).unwrap().attributes.insert(name.into(), value.into());
            }
            [key @ ("require" | "prefer"), name, ref rest @ ..] => {
                let of = match config.groups.get_mut(&name.into()) {
                    Some(group) => &mut group.rules,
                    None => &mut config.resources.get_mut(&name.into()).unwrap().rules,
                };
                let list = if key == "require" { &mut of.require } else { &mut of.prefer };
                *list = rules::parse(&rest.join(" ")).unwrap();
            }
            ["monitor", name, ref of @ ..] => {
                config.monitors.insert(name.into(), monitor(of.last().copied()));
            }
            ["healthy", name, ref monitors @ ..] => {
                let rules = &mut config.groups.get_mut(&name.into()).unwrap().rules;
                rules.healthy = monitors.iter().map(|name| MonitorName::from(*name)).collect();
            }
            ["limit", starts] => {
                let keys = ClusterKeys { max_concurrent_starts: starts.parse().unwrap() };
                keys.store(&mut config.types, ClusterKeys::NAME);
            }
            [key @ ("priority" | "delay" | "window"), name, ref value @ ..] => {
                let mut keys = GroupKeys::of(&config, name);
                let number = || value[0].trim_end_matches("min").parse::<u32>().unwrap();
                match key {
                    "priority" => keys.priority = number(),
                    "delay" => keys.failback_delay = Duration::from_secs(60) * number(),
                    _ => keys.failback_window = Some(value.join(" ").parse().unwrap()),
                }
                keys.store(&mut config.types, name);
            }
            ["type", name, base] => {
                let of =
                    TypeConfig { comment: String::new(), base: base.into(), attributes: BTreeMap::new() };
                config.types.insert(name.into(), of);
            }
            ["pool", name, ref rest @ ..] => {
                let tokens = Tokens::new(rest);
                let pool = PoolConfig {
                    comment: String::new(),
                    min: tokens.number("min").unwrap_or(0),
                    max: tokens.number("max"),
                    importance: tokens.number("rank").unwrap_or(0),
                    servers: tokens.names("on"),
                };
                config.pools.insert(name.into(), pool);
            }
            ["group", name, ref rest @ ..] => {
                config.groups.insert(name.into(), group(name, &Tokens::new(rest)));
            }
            ["resource", name, ref rest @ ..] => {
                config.resources.insert(name.into(), definition(&Tokens::new(rest)));
            }
            _ => panic!("what is {line:?}?"),
        }
    }
    let wrong: Vec<String> = graph::problems(&config)
        .iter()
        .filter(|problem| !problem.fault.is_warning())
        .map(ToString::to_string)
        .chain(graph::pool_problems(&config).iter().map(ToString::to_string))
        .collect();
    assert!(wrong.is_empty(), "such a configuration would be refused: {wrong:?}");
    config
}

/// Words, lists after `on` or `favors`, and values after `=`.
struct Tokens<'a> {
    flags: Vec<&'a str>,
    lists: BTreeMap<&'a str, Vec<&'a str>>,
    values: BTreeMap<&'a str, String>,
}

impl<'a> Tokens<'a> {
    fn new(tokens: &[&'a str]) -> Self {
        let mut read = Self { flags: Vec::new(), lists: BTreeMap::new(), values: BTreeMap::new() };
        let mut list = None;
        let mut value = None;
        for token in tokens.iter().copied() {
            if let Some((key, text)) = token.split_once('=') {
                read.values.insert(key, text.to_owned());
                (list, value) = (None, Some(key));
            } else if matches!(token, "on" | "favors") {
                list = Some(token);
            } else if token.contains('(') {
                let line = read.values.get_mut(value.expect("start= or stop= first")).unwrap();
                *line += &format!(" {token}");
            } else if flag(token) {
                read.flags.push(token);
                list = None;
            } else {
                read.lists
                    .entry(list.unwrap_or_else(|| panic!("what is {token:?}?")))
                    .or_default()
                    .push(token);
            }
        }
        for key in read.values.keys() {
            assert!(KEYS.contains(key), "what is {key}=?");
        }
        read
    }

    fn has(&self, token: &str) -> bool {
        self.flags.contains(&token)
    }

    fn names(&self, list: &str) -> Vec<ServerName> {
        self.lists.get(list).into_iter().flatten().map(|name| ServerName::from(*name)).collect()
    }

    fn value(&self, key: &str) -> &str {
        self.values.get(key).map_or("", String::as_str)
    }

    fn number(&self, key: &str) -> Option<u32> {
        self.values.get(key).map(|text| text.parse().unwrap())
    }

    fn pools(&self) -> Vec<PoolName> {
        self.value("pools").split(',').filter(|name| !name.is_empty()).map(PoolName::from).collect()
    }

    fn startup(&self) -> Startup {
        match self.value("startup") {
            "" | "always" => Startup::Always,
            "restore" => Startup::Restore,
            "never" => Startup::Never,
            other => panic!("no startup {other:?}"),
        }
    }

    fn automatic(&self, key: &str, default: Automatic) -> Automatic {
        match self.value(key) {
            "" => default,
            "auto" => Automatic::Auto,
            "manual" => Automatic::Manual,
            other => panic!("no {key} {other:?}"),
        }
    }

    fn start(&self) -> Vec<StartDependency> {
        parse_start(self.value("start")).unwrap().into_iter().map(|written| written.value).collect()
    }

    fn stop(&self) -> Vec<StopDependency> {
        parse_stop(self.value("stop")).unwrap().into_iter().map(|written| written.value).collect()
    }
}

const KEYS: [&str; 16] = [
    "exclusive",
    "failback",
    "failover",
    "has",
    "load",
    "max",
    "min",
    "pools",
    "promotes",
    "rank",
    "scan",
    "start",
    "startup",
    "stop",
    "type",
    "vip",
];

fn flag(token: &str) -> bool {
    ["off", "balanced", "uniform", "local", "roles"].contains(&token) || count(token).is_some()
}

/// `x3`
fn count(token: &str) -> Option<u32> {
    token.strip_prefix('x')?.parse().ok()
}

fn group(name: &str, tokens: &Tokens<'_>) -> GroupConfig {
    let has = if tokens.value("has").is_empty() { name } else { tokens.value("has") };
    let members = has.split(',').map(|text| text.split_once(':').unwrap_or((text, "exec")));
    let (mut start, mut stop) = (tokens.start(), tokens.stop());
    let mut resources: BTreeMap<ResourceName, ResourceConfig> =
        members.map(|(name, type_name)| (name.into(), member(type_name))).collect();
    let promotes = tokens.value("promotes");
    if !promotes.is_empty() {
        let (needs, stops) = types::of_promoted(promotes);
        start.extend(needs);
        stop.push(stops);
        resources.insert(name.into(), typed(types::PROMOTED, "of", Value::String(promotes.to_owned())));
    }
    let mut group = GroupConfig {
        servers: tokens.names("on"),
        startup: tokens.startup(),
        failover: tokens.automatic("failover", Automatic::Auto),
        failback: tokens.automatic("failback", Automatic::Manual),
        resources,
        exclusive: match tokens.value("exclusive") {
            "" => Exclusive::No,
            "normal" => Exclusive::Normal,
            "complete" => Exclusive::Complete,
            other => panic!("no exclusive {other:?}"),
        },
        placement: if tokens.has("balanced") { Placement::Balanced } else { Placement::Ordered },
        pools: tokens.pools(),
        load: tokens.number("load").unwrap_or(1),
        enabled: !tokens.has("off"),
        start,
        stop,
        ..GroupConfig::default()
    };
    if !tokens.value("scan").is_empty() {
        let scan = format!("{name}_vip");
        group.resources.insert(scan.as_str().into(), address(None, tokens.value("scan")));
    }
    let brought = group.resources.values().find_map(|resource| resource.kind.brings());
    bring(&mut group.start, &mut group.stop, brought);
    group
}

/// A monitor that only reports.
fn monitor(target: Option<&str>) -> MonitorConfig {
    MonitorConfig {
        comment: String::new(),
        kind: MonitorKind::Exec { command: vec!["x".into()], user: None, directory: None },
        interval: Duration::from_secs(1),
        timeout: Duration::from_secs(1),
        retries: 0,
        start_delay: Duration::ZERO,
        timing: if target.is_some() { MonitorTiming::WhileActive } else { MonitorTiming::Always },
        target: target.map(ResourceName::from),
        nice: 0,
        servers: Vec::new(),
        recovery: RecoveryConfig {
            target: RecoveryTarget::Cluster,
            restarts: 0,
            failovers: 0,
            last: FinalAction::None,
        },
    }
}

/// An address on a network resource.
fn address(home: Option<&str>, network: &str) -> ResourceConfig {
    let extras = AddressExtras {
        home: home.map(ServerName::from),
        network: Some(network.into()),
        ..AddressExtras::default()
    };
    let (address, per_server) = ([10, 0, 0, 9].into(), BTreeMap::new());
    let kind = FloatingIpConfig { address, prefix: 24, device: None, per_server, extras };
    let type_name = Some(if home.is_some() { VIP } else { SCAN_VIP }.into());
    ResourceConfig { type_name, ..ResourceConfig::of(ResourceKind::FloatingIp(kind)) }
}

/// Adds the resources' implicit dependencies.
fn bring(
    start: &mut Vec<StartDependency>,
    stop: &mut Vec<StopDependency>,
    brought: Option<(Vec<StartDependency>, Vec<StopDependency>)>,
) {
    let (starts, stops) = brought.unwrap_or_default();
    start.extend(starts);
    stop.extend(stops);
}

/// A resource of a type that is a table, with one value.
fn typed(type_name: &str, key: &str, value: Value) -> ResourceConfig {
    let values = BTreeMap::from([(key.to_owned(), value)]);
    let typed = TypedConfig { name: type_name.into(), values, per_server: BTreeMap::new() };
    ResourceConfig::of(ResourceKind::Typed(typed))
}

/// A resource that is tried once here and once elsewhere.
fn member(type_name: &str) -> ResourceConfig {
    let exec = ResourceConfig::of(ResourceKind::Exec(ExecConfig::of(vec!["x".into()])));
    match type_name {
        "exec" => exec,
        "mirror_disk" => ResourceConfig::of(ResourceKind::MirrorDisk(MirrorDiskConfig::of(
            "/dev/sdb2".into(),
            "/dev/sdb1".into(),
        ))),
        other => ResourceConfig { type_name: Some(other.into()), ..exec },
    }
}

fn definition(tokens: &Tokens<'_>) -> ResourceDefinition {
    let (on, favors) = (tokens.names("on"), tokens.names("favors"));
    let placement = match (on.is_empty(), favors.is_empty()) {
        (false, _) => PlacementPolicy::Restricted,
        (true, false) => PlacementPolicy::Favored,
        (true, true) => PlacementPolicy::Balanced,
    };
    let cardinality = match tokens.flags.iter().find_map(|token| count(token)) {
        Some(count) => Cardinality::Number(count),
        None if tokens.has("uniform") => Cardinality::Uniform,
        None if tokens.has("local") => Cardinality::Local,
        None => Cardinality::Number(1),
    };
    let type_name = match tokens.value("type") {
        "" if tokens.has("local") => "local_resource",
        "" => "cluster_resource",
        name => name,
    };
    let (mut start, mut stop) = (tokens.start(), tokens.stop());
    bring(&mut start, &mut stop, find(type_name).map(ResourceType::brings));
    if let Some((home, network)) = tokens.value("vip").split_once(':') {
        let resource = address(Some(home), network);
        bring(&mut start, &mut stop, resource.kind.brings());
        return ResourceDefinition {
            type_name: VIP.into(),
            resource,
            placement: PlacementPolicy::Favored,
            hosting_members: vec![home.into()],
            failback: Automatic::Auto,
            start,
            stop,
            ..definition(&Tokens::new(&[]))
        };
    }
    ResourceDefinition {
        rules: Default::default(),
        type_name: type_name.into(),
        resource: match tokens.has("roles") {
            true => typed("ocf:heartbeat:redis", "promotable", Value::Boolean(true)),
            false if type_name == NETWORK => typed(NETWORK, "subnet", Value::String("10.0.0.0/24".into())),
            false => member(type_name),
        },
        attributes: BTreeMap::new(),
        cardinality,
        placement,
        hosting_members: if on.is_empty() { favors } else { on },
        server_pools: tokens.pools(),
        load: tokens.number("load").unwrap_or(1),
        auto_start: tokens.startup(),
        enabled: !tokens.has("off"),
        failover: tokens.automatic("failover", Automatic::Auto),
        failback: tokens.automatic("failback", Automatic::Manual),
        start,
        stop,
    }
}
