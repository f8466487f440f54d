//! Publishes the cluster's names with multicast DNS (RFC 6762), such as `orders-webshop.local`, for links
//! without a name server. Also advertises the cluster's name server with DNS service discovery (RFC 6763).
//!
//! The server that holds the service's address responds. All servers publish the same records, so a failover
//! sends no goodbyes, and cached records stay valid.

mod claims;
mod message;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
    sync::Arc,
    time::Duration,
};

use hickory_proto::rr::{
    RData, Record,
    rdata::{PTR, SRV, TXT},
};
use nix::{
    ifaddrs::getifaddrs,
    net::if_::{InterfaceFlags, if_nametoindex},
};
use socket2::{Domain, InterfaceIndexOrAddress, Protocol, Socket, Type};
use tasuki_core::{names::on_a_link, registry::State};
use tokio::{
    net::UdpSocket,
    sync::watch,
    task::JoinSet,
    time::{Instant, interval, sleep, sleep_until},
};

use self::{
    claims::{Claims, MdnsAction},
    message::{name, read, shared, unique},
};
use super::{RETRY_DELAY, settings::NameSettings, zone::Zone};

/// The mDNS multicast group.
const MDNS_GROUP: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const MDNS_GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);
const PORT: u16 = 5353;
/// The interval for polling this server's addresses.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The service type of name servers.
const SERVICE_TYPE: [&str; 3] = ["_domain", "_udp", "local"];

/// One address family on one interface.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Link {
    interface: String,
    is_v6: bool,
}

/// Publishes the names on each link where this server has the service's address, until dropped.
pub async fn publish(settings: &NameSettings, registry: watch::Receiver<Arc<State>>) {
    let mut ticker = interval(POLL_INTERVAL);
    let mut publishers = BTreeMap::new();
    // Dropping the set aborts its tasks.
    let mut tasks = JoinSet::new();
    loop {
        ticker.tick().await;
        let links = links(&settings.zone.at);
        publishers.retain(|link, task: &mut tokio::task::AbortHandle| {
            let keep = links.contains(link);
            if !keep {
                task.abort();
            }
            keep
        });
        while tasks.try_join_next().is_some() {}
        for link in links {
            publishers
                .entry(link.clone())
                .or_insert_with(|| tasks.spawn(publish_on(link, settings.clone(), registry.clone())));
        }
    }
}

/// The multicast-capable links on which this server has one of these addresses.
fn links(at: &[IpAddr]) -> BTreeSet<Link> {
    let all: Vec<(String, IpAddr)> = getifaddrs()
        .into_iter()
        .flatten()
        .filter(|one| {
            one.flags.contains(InterfaceFlags::IFF_UP | InterfaceFlags::IFF_MULTICAST)
                && !one.flags.contains(InterfaceFlags::IFF_LOOPBACK)
        })
        .filter_map(|one| {
            let address = one.address?;
            let v4 = address.as_sockaddr_in().map(|address| address.ip().into());
            let address = v4.or_else(|| address.as_sockaddr_in6().map(|address| address.ip().into()))?;
            // An address may have a label: `eth0:web`.
            let interface = one.interface_name.split(':').next().unwrap_or_default().to_owned();
            Some((interface, address))
        })
        .collect();
    let has_it =
        |interface: &str| all.iter().any(|(name, address)| name == interface && at.contains(address));
    all.iter()
        .filter(|(interface, _)| has_it(interface))
        .map(|(interface, address)| Link { interface: interface.clone(), is_v6: address.is_ipv6() })
        .collect()
}

async fn publish_on(link: Link, settings: NameSettings, registry: watch::Receiver<Arc<State>>) {
    let Link { interface, is_v6 } = &link;
    let over = if *is_v6 { "IPv6" } else { "IPv4" };
    let mut logged = false;
    loop {
        let error = match open(&link) {
            Ok((socket, all)) => {
                tracing::info!(
                    "publishing the cluster's names with mDNS on {interface} over {over}, at port {PORT}"
                );
                respond(&socket, all, &settings, registry.clone()).await
            }
            Err(error) => error,
        };
        if !logged {
            tracing::error!(
                "cannot publish the cluster's names with mDNS on {interface} over {over}: {error}"
            );
            logged = true;
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Binds to the multicast address, so as not to take unicast datagrams from another program on the same port.
fn open(link: &Link) -> io::Result<(UdpSocket, SocketAddr)> {
    let index = if_nametoindex(link.interface.as_str())?;
    let all = match link.is_v6 {
        true => SocketAddrV6::new(MDNS_GROUP_V6, PORT, 0, index).into(),
        false => SocketAddr::new(MDNS_GROUP.into(), PORT),
    };
    let socket = Socket::new(Domain::for_address(all), Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    socket.bind_device(Some(link.interface.as_bytes()))?;
    if link.is_v6 {
        socket.set_only_v6(true)?;
        socket.set_multicast_if_v6(index)?;
        socket.set_multicast_hops_v6(255)?;
        socket.join_multicast_v6(&MDNS_GROUP_V6, index)?;
    } else {
        socket.set_multicast_ttl_v4(255)?;
        socket.join_multicast_v4_n(&MDNS_GROUP, &InterfaceIndexOrAddress::Index(index))?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&all.into())?;
    Ok((UdpSocket::from_std(socket.into())?, all))
}

/// Runs the responder until an error occurs.
async fn respond(
    socket: &UdpSocket,
    all: SocketAddr,
    settings: &NameSettings,
    mut registry: watch::Receiver<Arc<State>>,
) -> io::Error {
    let (began, mut claims) = (Instant::now(), Claims::default());
    let mut message = [0; 9000];
    registry.mark_changed();
    loop {
        let due = claims.due().map(|due| began + due);
        let next = async {
            match due {
                Some(due) => sleep_until(due).await,
                None => std::future::pending().await,
            }
        };
        let (actions, from) = tokio::select! {
            changed = registry.changed() => {
                if changed.is_err() {
                    return io::Error::other("the registry has stopped");
                }
                let records = records(&registry.borrow_and_update(), &settings.zone, settings.port);
                (claims.set(records, began.elapsed()), all)
            }
            () = next => (claims.on_time(began.elapsed()), all),
            heard = socket.recv_from(&mut message) => match heard {
                Ok((length, from)) => match read(&message[..length]) {
                    Some(heard) => (claims.on_heard(&heard, from.port() != PORT, began.elapsed()), from),
                    None => continue,
                },
                Err(error) => return error,
            },
        };
        for actions in actions {
            let sent = match actions {
                MdnsAction::All(message) => socket.send_to(&message, all).await,
                // Ignore a failure: the querier retries.
                MdnsAction::Back(message) => socket.send_to(&message, from).await.or(Ok(0)),
                MdnsAction::Taken(name) => {
                    let name = name.to_ascii();
                    let name = name.trim_end_matches('.');
                    tracing::warn!("another host on this link uses {name}; retrying in a minute");
                    Ok(0)
                }
            };
            if let Err(error) = sent {
                return error;
            }
        }
    }
}

/// The published records: names, addresses and the name server's service.
fn records(registry: &State, zone: &Zone, port: u16) -> BTreeSet<Record> {
    let Some(cluster) = registry.settings.as_ref().map(|settings| settings.value.name.to_ascii_lowercase())
    else {
        return BTreeSet::new();
    };
    let mut names = on_a_link(registry);
    names.insert(cluster.clone(), zone.at.iter().copied().collect());
    let mut records = BTreeSet::new();
    for (host, addresses) in names {
        let labels: Vec<&str> = host.split('.').chain(["local"]).collect();
        // Skip names that are invalid in DNS.
        let Some(host) = name(&labels) else { continue };
        records.extend(addresses.into_iter().map(|address| unique(&host, address.into())));
    }
    let service = [&[cluster.as_str()], &SERVICE_TYPE[..]].concat();
    let host: Vec<&str> = cluster.split('.').chain(["local"]).collect();
    let all = ["_services", "_dns-sd", "_udp", "local"];
    let text = TXT::try_from(format!("zone={}", zone.labels.join(".")));
    if let (Some(service), Some(host), Some(kind), Some(all), Ok(text)) =
        (name(&service), name(&host), name(&SERVICE_TYPE), name(&all), text)
    {
        records.extend([
            unique(&service, RData::SRV(SRV::new(0, 0, port, host))),
            unique(&service, RData::TXT(text)),
            shared(&kind, RData::PTR(PTR(service))),
            shared(&all, RData::PTR(PTR(kind))),
        ]);
    }
    records
}
