//! Opens the connections that [`tasuki_core::membership::readiness`] asks for, and publishes the results.

use futures::future::join_all;
use tasuki_actors::NodeHandle;
use tasuki_core::{
    ids::ServerName,
    membership::readiness::{CONNECT_TIMEOUT, PeerPort, PortProbes, ports_to_probe},
    registry::Author,
};
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

pub async fn probe_ports(node: NodeHandle, me: ServerName) {
    let mut probes = PortProbes::default();
    loop {
        sleep(probes.interval()).await;
        let ports = ports_to_probe(&node.state(), &node.view(), &me);
        probes.on_round(join_all(ports.into_iter().map(connect)).await);
        let report = probes.report(&node.state(), &me);
        if let Some(command) = report
            && let Err(error) = node.propose(Author::Server(me.clone()), command, None, Vec::new()).await
        {
            tracing::debug!(%error, "the blocked ports are published after the next round");
        }
    }
}

/// Sends nothing, which Tasuki's listeners and PostgreSQL take without a complaint.
async fn connect(port: PeerPort) -> (PeerPort, bool) {
    let has_connected = matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect(port.address)).await, Ok(Ok(_)));
    (port, has_connected)
}
