//! `tasuki single init | open`: a standalone server, implemented as a one-member cluster on the loopback
//! network.

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};

use clap::Subcommand;
use serde_json::json;
use tasuki_app::AppError;
use tasuki_config::{Origin, rewrite, to_toml};
use tasuki_core::{
    config::{HeartbeatPath, Network, NetworkUse},
    ids::{NetworkName, ServerName},
};

use super::{Context, cluster, config};

/// `tasuki single …`
#[derive(Debug, Subcommand)]
pub enum SingleVerb {
    /// Set up this machine to supervise the services in a file, without a cluster (offline)
    Init {
        /// Groups, resources and monitors, as in a cluster configuration; [[group]] sections are enough
        file: PathBuf,
        /// Name of this server (default: the machine's host name, without its domain)
        #[arg(long, value_name = "NAME")]
        server: Option<String>,
    },
    /// Open this server to the network as the first member of a cluster; no service stops
    Open {
        /// A network with this server's address, like public=10.1.0.85/24 (repeatable); clients use the one
        /// named public
        #[arg(long, required = true, value_name = "NETWORK=ADDRESS/PREFIX")]
        at: Vec<InterfaceArg>,
        /// Validate, but change nothing
        #[arg(long)]
        dry_run: bool,
    },
}

/// `public=10.1.0.85/24`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterfaceArg {
    network: NetworkName,
    address: IpAddr,
    prefix: u8,
}

impl std::str::FromStr for InterfaceArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("{text:?} is not NETWORK=ADDRESS/PREFIX, like public=10.1.0.85/24");
        let (network, cidr) = text.split_once('=').ok_or_else(wrong)?;
        let (address, prefix) = cidr.split_once('/').ok_or_else(wrong)?;
        let address: IpAddr = address.parse().map_err(|_| wrong())?;
        let longest = if address.is_ipv4() { 32 } else { 128 };
        let prefix = prefix.parse().ok().filter(|prefix| *prefix <= longest).ok_or_else(wrong)?;
        if network.is_empty() {
            return Err(wrong());
        }
        Ok(Self { network: network.into(), address, prefix })
    }
}

impl InterfaceArg {
    fn network(&self) -> Network {
        let uses =
            if self.network.as_str() == "public" { NetworkUse::Public } else { NetworkUse::Interconnect };
        Network { subnet: network_address(self.address, self.prefix), prefix: self.prefix, uses: vec![uses] }
    }
}

fn network_address(address: IpAddr, prefix: u8) -> IpAddr {
    match address {
        IpAddr::V4(v4) => {
            let mask = u32::MAX.checked_shl(32 - u32::from(prefix)).unwrap_or(0);
            IpAddr::V4((v4.to_bits() & mask).into())
        }
        IpAddr::V6(v6) => {
            let mask = u128::MAX.checked_shl(128 - u32::from(prefix)).unwrap_or(0);
            IpAddr::V6((v6.to_bits() & mask).into())
        }
    }
}

pub(super) async fn perform(context: &Context, verb: SingleVerb) -> Result<(), AppError> {
    match verb {
        SingleVerb::Init { file, server } => {
            let server = server.map_or_else(host_name, Ok)?;
            let loaded = config::load_single(context, &file, &server)?;
            let servers = loaded.config.servers.len();
            if servers != 1 {
                let text =
                    format!("{} has {servers} servers: use `tasuki cluster init` instead", file.display());
                return Err(AppError::Invalid(text));
            }
            // Put the addresses into the certificate now, for a later `single open`.
            cluster::bootstrap_cluster(context, &loaded, &file, ServerName::new(server), own_addresses())
        }
        SingleVerb::Open { at, dry_run } => open(context, &at, dry_run).await,
    }
}

fn host_name() -> Result<String, AppError> {
    let name = nix::unistd::gethostname()
        .map_err(|error| AppError::Failed(format!("cannot read the host name: {error}")))?;
    Ok(name.to_string_lossy().split('.').next().unwrap_or_default().to_owned())
}

/// This machine's current non-loopback addresses.
fn own_addresses() -> Vec<IpAddr> {
    let all = nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|one| one.address);
    let addresses = all.filter_map(|address| {
        let v4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
    });
    addresses.filter(|address| !address.is_loopback()).collect()
}

async fn open(context: &Context, at: &[InterfaceArg], dry_run: bool) -> Result<(), AppError> {
    let client = context.connect().await?;
    let (before, shown) = config::current(&client).await?;
    let addresses: BTreeMap<_, _> =
        at.iter().map(|interface| (interface.network.clone(), interface.address)).collect();
    if context.options.idempotent && before.servers.len() > 1 {
        let (_, here) = client.server_list().await?;
        if before.servers.get(&here).is_some_and(|server| server.addresses == addresses) {
            return context.out.outcome(false, &json!({}), |_| String::new());
        }
    }
    let mut after = before.clone();
    let mut servers = after.servers.values_mut();
    let (Some(server), None) = (servers.next(), servers.next()) else {
        return Err(AppError::Invalid(format!(
            "this is a cluster of {} servers already: `tasuki server add` adds one",
            before.servers.len()
        )));
    };
    server.addresses = addresses;
    after.settings.networks = at
        .iter()
        .map(|interface| (interface.network.clone(), interface.network()))
        .collect::<BTreeMap<_, _>>();
    after.settings.heartbeats =
        at.iter().map(|interface| HeartbeatPath::Lan { network: interface.network.clone() }).collect();
    let origin = Origin::of(&shown);
    let text = rewrite(&Origin::unmark(&shown), &before, &after).unwrap_or_else(|| to_toml(&after));
    let text = origin.map_or_else(|| text.clone(), |origin| origin.mark(&text));
    let push = client.unchecked().config_push(text, "the opened configuration".to_owned(), dry_run).await?;
    config::show_push(context, &push)?;
    if !dry_run {
        context.out.say("\nFor each other server:  tasuki server add NAME --at NETWORK=ADDRESS");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_place_is_an_address_with_its_network() {
        let interface: InterfaceArg = "public=10.1.7.85/20".parse().unwrap();
        assert_eq!(
            (interface.network().subnet.to_string().as_str(), interface.network().uses[0]),
            ("10.1.0.0", NetworkUse::Public)
        );
        let interface: InterfaceArg = "x=fd00::1:2/64".parse().unwrap();
        assert_eq!(interface.network().subnet.to_string(), "fd00::");
        assert_eq!("x=10.1.7.85/0".parse::<InterfaceArg>().unwrap().network().subnet.to_string(), "0.0.0.0");
        for wrong in ["", "10.1.0.85", "a=10.1.0.85", "a=10.1.0.85/33", "=10.1.0.85/24", "a=b/24"] {
            assert!(wrong.parse::<InterfaceArg>().unwrap_err().contains("public=10.1.0.85/24"), "{wrong}");
        }
    }
}
