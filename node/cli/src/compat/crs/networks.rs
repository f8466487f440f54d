//! `oifcfg`: the networks and their use. Tasuki finds a network's interface by its subnet, so it stores no interface name.

use std::{net::IpAddr, process::ExitCode};

use nix::{ifaddrs::getifaddrs, sys::socket::SockaddrStorage};
use tasuki_app::AppError;
use tasuki_core::{
    config::{ClusterConfig, HeartbeatPath, Network, NetworkUse},
    ids::NetworkName,
};

use super::{edit::push_change, nodes::fetch_config, parser::CommandSpec, unsupported};
use crate::Context;

const CHANGE_SPEC: CommandSpec = CommandSpec {
    command: "oifcfg setif|delif",
    flags: &["-global", "-force"],
    instead: &[("-node", "use -global: a network has the same use on every server")],
};

pub(super) async fn oifcfg(context: &Context, args: &[String]) -> Result<ExitCode, AppError> {
    match args.first().map(String::as_str) {
        Some("getif") => list(context).await?,
        Some(verb @ ("setif" | "delif")) => change(context, verb, &args[1..]).await?,
        Some("iflist") => {
            return Err(unsupported("oifcfg iflist", "`ip -brief address` shows this machine's networks"));
        }
        _ => return Err(AppError::Invalid("oifcfg takes getif, setif or delif".to_owned())),
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(context: &Context) -> Result<(), AppError> {
    let config = fetch_config(&context.connect().await?).await?;
    context.out.show(&config.settings.networks, |networks| {
        let lines = networks.values().map(|network| {
            let uses = [NetworkUse::Public, NetworkUse::Interconnect].map(|one| network.uses.contains(&one));
            let uses = match uses {
                [true, true] => "public,cluster_interconnect",
                [true, false] => "public",
                [false, _] => "cluster_interconnect",
            };
            // `*`: any interface with an address on that subnet.
            format!("*  {}  global  {uses}", network.subnet)
        });
        lines.collect::<Vec<_>>().join("\n")
    })
}

async fn change(context: &Context, verb: &str, args: &[String]) -> Result<(), AppError> {
    let (given, command) = (CHANGE_SPEC.read(args)?, format!("oifcfg {verb}"));
    if given.rest.is_empty() {
        return Err(AppError::Invalid(format!("{command} needs a network, such as eth0/10.1.0.0")));
    }
    let client = context.connect().await?.checked_unless(given.has("-force"));
    let edit = |before: &ClusterConfig| {
        let mut config = before.clone();
        for word in &given.rest {
            if verb == "setif" { set(&mut config, word)? } else { delete(&mut config, word)? }
        }
        Ok(config)
    };
    let push = push_change(&client, &command, edit).await?;
    push.warnings.iter().for_each(|warning| context.out.say(&warning.rendered));
    context.out.show(&push, |_| String::new())
}

/// Applies `INTERFACE/SUBNET:USE[,USE]`. A network keeps its use for mirrors, for which `oifcfg` has no word.
fn set(config: &mut ClusterConfig, word: &str) -> Result<(), AppError> {
    let wrong = || {
        AppError::Invalid(format!(
            "{word:?} is not INTERFACE/SUBNET:USE, where USE is public or cluster_interconnect"
        ))
    };
    let (named, uses) = word.rsplit_once(':').ok_or_else(wrong)?;
    let parse_use = |one: &str| match one {
        "public" => Ok(NetworkUse::Public),
        "cluster_interconnect" => Ok(NetworkUse::Interconnect),
        _ => Err(wrong()),
    };
    let mut uses = uses.split(',').map(parse_use).collect::<Result<Vec<_>, _>>()?;
    let (interface, subnet) = parse_network(named)?;
    let known = config.settings.networks.values_mut().find(|network| network.subnet == subnet);
    uses.extend(known.iter().flat_map(|known| &known.uses).filter(|one| **one == NetworkUse::Mirror));
    uses.sort_unstable();
    uses.dedup();
    if let Some(known) = known {
        known.uses = uses;
        return Ok(());
    }
    if uses.contains(&NetworkUse::Interconnect) {
        let remedy = "a new interconnect needs each server's address and a heartbeat: add its [[network]] to the output \
                      of `tasuki config show`, and push that";
        return Err(unsupported(&format!("oifcfg setif {word}"), remedy));
    }
    let prefix = local_prefix(interface, subnet).ok_or_else(|| {
        AppError::Invalid(format!(
            "{interface} has no address in {subnet} on this machine, so the netmask is unknown"
        ))
    })?;
    let name = NetworkName::new(format!("net-{}-{prefix}", subnet.to_string().replace(['.', ':'], "-")));
    config.settings.networks.insert(name, Network { subnet, prefix, uses });
    Ok(())
}

/// Removes the network `INTERFACE/SUBNET`, with the servers' addresses and the heartbeat on it.
fn delete(config: &mut ClusterConfig, word: &str) -> Result<(), AppError> {
    let (_, subnet) = parse_network(word)?;
    let found = config.settings.networks.iter().find(|(_, network)| network.subnet == subnet);
    let Some(name) = found.map(|(name, _)| name.clone()) else {
        return Err(AppError::Invalid(format!("there is no network {subnet}; `oifcfg getif` lists them")));
    };
    config.settings.networks.remove(&name);
    config
        .settings
        .heartbeats
        .retain(|path| !matches!(path, HeartbeatPath::Lan { network } if *network == name));
    for server in config.servers.values_mut() {
        server.addresses.remove(&name);
    }
    Ok(())
}

fn parse_network(word: &str) -> Result<(&str, IpAddr), AppError> {
    let parsed = word.split_once('/').and_then(|(interface, subnet)| Some((interface, subnet.parse().ok()?)));
    parsed
        .ok_or_else(|| AppError::Invalid(format!("{word:?} is not INTERFACE/SUBNET, such as eth0/10.1.0.0")))
}

/// The prefix length of an interface's address in a subnet. `*` is any interface.
fn local_prefix(interface: &str, subnet: IpAddr) -> Option<u8> {
    let ip = |address: SockaddrStorage| {
        let v4 = address.as_sockaddr_in().map(|one| IpAddr::V4(one.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|one| IpAddr::V6(one.ip())))
    };
    getifaddrs().ok()?.filter(|one| interface == "*" || one.interface_name == interface).find_map(|one| {
        let ones = match ip(one.netmask?)? {
            IpAddr::V4(mask) => u32::from(mask).count_ones(),
            IpAddr::V6(mask) => u128::from(mask).count_ones(),
        };
        let prefix = u8::try_from(ones).ok()?;
        Network { subnet, prefix, uses: Vec::new() }.contains(ip(one.address?)?).then_some(prefix)
    })
}
