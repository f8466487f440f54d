//! Asks the outside servers that a standby cluster follows.

use std::{
    net::{IpAddr, SocketAddr, ToSocketAddrs as _},
    thread,
};

use tasuki_core::{
    internal::upstream::{Host, Outside},
    postgresql::Replica,
};

use crate::{
    Error, Result, fail,
    parameters::Parameters,
    peers::{self, FOR_REJOIN, Peer},
};

/// The answer of each host, which is named after the host.
pub(super) fn ask_all(parameters: &Parameters) -> Vec<Result<Peer>> {
    let Outside::Hosts(hosts) = &parameters.upstream else { return Vec::new() };
    thread::scope(|scope| {
        let asked: Vec<_> = hosts.iter().map(|host| scope.spawn(move || ask(parameters, host))).collect();
        asked
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|_| fail("it could not be asked")))
            .collect()
    })
}

/// The server that `replica` should stream from, or why each host is of no use.
pub(super) fn best(parameters: &Parameters, replica: &Replica) -> Result<Peer> {
    let (peers, errors): (Vec<_>, Vec<_>) = ask_all(parameters).into_iter().partition(Result::is_ok);
    peers.into_iter().flatten().max_by_key(|peer| peer.as_source().rank(replica)).ok_or_else(|| {
        let errors: Vec<String> = errors.into_iter().filter_map(|it| Some(it.err()?.to_string())).collect();
        Error::Failed(if errors.is_empty() {
            "the key `upstream` is not set".to_owned()
        } else {
            errors.join(", ")
        })
    })
}

/// The first host that is not among the `answers`, and so may run a primary.
pub(super) fn silent_host(parameters: &Parameters, answers: &[Peer]) -> Option<String> {
    let hosts = match &parameters.upstream {
        Outside::Hosts(hosts) if !hosts.is_empty() => hosts,
        _ => return Some("the upstream".to_owned()),
    };
    hosts
        .iter()
        .map(Host::to_string)
        .find(|host| answers.iter().all(|peer| peer.replica.server.as_str() != host))
}

fn resolve(parameters: &Parameters, host: &Host) -> Result<Vec<SocketAddr>> {
    let found = (host.name.as_str(), host.port.unwrap_or(parameters.port)).to_socket_addrs();
    found.map(Iterator::collect).or_else(|why| fail(format!("{host}: {why}")))
}

fn ask(parameters: &Parameters, host: &Host) -> Result<Peer> {
    let (port, host_name) = (host.port.unwrap_or(parameters.port), Some(host.name.clone()));
    let login = Parameters { port, host_name, ..parameters.without_slot() };
    let addresses: Vec<IpAddr> = resolve(parameters, host)?.iter().map(SocketAddr::ip).collect();
    peers::ask(&login, &host.to_string().as_str().into(), &addresses, FOR_REJOIN).or_else(|why| {
        let why = why.to_string();
        fail(if why.contains(&host.name) { why } else { format!("{host}: {why}") })
    })
}
