//! Chooses a lab's loopback addresses and ports, and generates its cluster configuration.

use std::{
    fmt::Write as _,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    path::Path,
};

use serde_json::Value;
use socket2::{Domain, Socket, Type};

use super::{
    error::LabError,
    state::{LabAddresses, NETWORKS, SERVERS},
};

/// Candidates for the second octet.
const SECOND_OCTETS: std::ops::RangeInclusive<u8> = 77..=126;
/// How many port sets to try when the usual ports are in use on every address.
const MAX_PORT_SETS: u16 = 10;
const BASE_PORT: u16 = 29001;
const SERVICE_PORT: u16 = 8080;
/// Distance between two port sets.
const PORT_STEP: u16 = 10;
/// A lab holds this port on 127.OCTET.0.1 for its lifetime, so that two labs that start together choose
/// different addresses.
const RESERVATION_PORT: u16 = 29000;

/// Reserves a lab's addresses until it is dropped.
#[derive(Debug)]
pub(super) struct Reservation {
    pub(super) addresses: LabAddresses,
    _listener: TcpListener,
}

/// Finds unused addresses and ports.
pub(super) fn reserve() -> Result<Reservation, LabError> {
    let mut last = String::new();
    for step in 0..MAX_PORT_SETS {
        for octet in SECOND_OCTETS {
            let reservation = SocketAddr::from((Ipv4Addr::new(127, octet, 0, 1), RESERVATION_PORT));
            let held = match TcpListener::bind(reservation) {
                Ok(held) => held,
                Err(error) => {
                    last = format!("{reservation}: {error}");
                    continue;
                }
            };
            let addresses =
                LabAddresses { octet, port: BASE_PORT + step * PORT_STEP, service_port: SERVICE_PORT + step };
            match ensure_all_free(addresses) {
                Ok(()) => return Ok(Reservation { addresses, _listener: held }),
                Err(why) => last = why,
            }
        }
    }
    Err(LabError::NoPlace(last))
}

fn ensure_all_free(addresses: LabAddresses) -> Result<(), String> {
    let describe_error = |at: SocketAddr| move |error: io::Error| format!("{at}: {error}");
    for (_, network) in NETWORKS {
        for server in 0..SERVERS.len() {
            let address = IpAddr::from(addresses.address(network, server));
            let node = SocketAddr::new(address, addresses.port);
            try_bind(node).map_err(describe_error(node))?;
            let beats = SocketAddr::new(address, addresses.port + 1);
            UdpSocket::bind(beats).map_err(describe_error(beats))?;
        }
    }
    try_bind(addresses.service_address()).map_err(describe_error(addresses.service_address()))
}

/// Binds as a node does, with `SO_REUSEADDR`, so that old connections do not count.
fn try_bind(at: SocketAddr) -> io::Result<()> {
    let socket = Socket::new(Domain::for_address(at), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&at.into())?;
    // Only listening collides with another listener that allows reuse.
    socket.listen(1)
}

/// The lab's cluster configuration. `program` is the path of this executable.
pub(super) fn configuration(lab_addresses: LabAddresses, program: &Path) -> String {
    let LabAddresses { octet, port, .. } = lab_addresses;
    let service = lab_addresses.service_address();
    let mut text = format!(
        "# The lab's cluster. Change it, then: tasuki --data DIR/kiki config push THIS_FILE\n\n\
         [cluster]\nname = \"lab\"\ndetect = \"1s\"\nport = {port}\nheartbeat_port = {}\n",
        port + 1
    );
    for (name, number) in NETWORKS {
        let _ = write!(
            text,
            "\n[[network]]\nname = \"{name}\"\nsubnet = \"127.{octet}.{number}.0/24\"\nuse = \"{name}\"\n"
        );
    }
    for (index, server) in SERVERS.iter().enumerate() {
        let addresses =
            NETWORKS.map(|(name, number)| format!("{name} = \"{}\"", lab_addresses.address(number, index)));
        let _ =
            write!(text, "\n[[server]]\nname = \"{server}\"\naddresses = {{ {} }}\n", addresses.join(", "));
    }
    for (name, _) in NETWORKS {
        let _ = write!(text, "\n[[heartbeat]]\nkind = \"lan\"\nnetwork = \"{name}\"\n");
    }
    // A JSON string is a valid TOML string.
    let quoted = |text: &str| Value::from(text).to_string();
    let servers = SERVERS.map(quoted).join(", ");
    let command = [&program.display().to_string(), "__demo-http", "--listen", &service.to_string()];
    // The servers share one network stack, so a frozen service would keep its port from the next owner.
    let _ = write!(
        text,
        "\n[[group]]\nname = \"demo\"\nservers = [{servers}]\non_quorum_loss = \"stop\"\n\
         \n[[group.resource]]\nname = \"address\"\ntype = \"floating_ip\"\naddress = \"{}\"\n\
         \n[[group.resource]]\nname = \"web\"\ntype = \"exec\"\nstart = [{}]\nwait = false\n\
         on_start_failure = {{ retries = 5, failovers = 1, final = \"none\" }}\n",
        service.ip(),
        command.map(quoted).join(", ")
    );
    text
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_configuration_is_a_right_one() {
        let addresses = LabAddresses { octet: 78, port: 29011, service_port: 8081 };
        let text = configuration(addresses, Path::new("/opt/my \"tools\"/tasuki"));
        let config = tasuki_config::parse(&text, "cluster.toml").map_err(|e| e.to_string()).unwrap().config;
        assert_eq!((config.settings.port, config.settings.heartbeat_port), (29011, 29012));
        assert_eq!(config.servers.len(), 3);
        assert_eq!(config.groups[&"demo".into()].servers.len(), 3);
        assert!(tasuki_config::to_toml(&config).contains("127.78.2.100"));
    }

    #[test]
    fn two_labs_have_different_addresses() {
        let one = reserve().unwrap();
        let other = reserve().unwrap();
        assert_ne!(one.addresses.octet, other.addresses.octet);
        assert!(ensure_all_free(other.addresses).is_ok());
        let _service = TcpListener::bind(other.addresses.service_address()).unwrap();
        assert!(
            ensure_all_free(other.addresses)
                .unwrap_err()
                .contains(&other.addresses.service_address().to_string())
        );
    }
}
