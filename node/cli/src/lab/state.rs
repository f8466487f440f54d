//! A lab's state, which `lab.json` shares with subcommands in other terminals.

use std::{
    collections::BTreeMap,
    fs, io,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use tasuki_core::time::WallTime;
use tasuki_files::internal::{AtomicFile, Durability};
use tasuki_system::process::ProcessId;

use super::error::LabError;

/// The servers, in the order of the demonstration group.
pub(super) const SERVERS: [&str; 3] = ["kiki", "lala", "mimi"];
/// The networks, with the third octet of their addresses.
pub(super) const NETWORKS: [(&str, u8); 2] = [("interconnect", 1), ("public", 2)];
/// The last octet of the floating IP address.
const FLOATING_IP_OCTET: u8 = 100;

/// Addresses and ports of a lab: 127.OCTET.NETWORK.SERVER.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LabAddresses {
    /// The second octet of all addresses.
    pub(super) octet: u8,
    /// The gRPC port; heartbeats use the next one.
    pub(super) port: u16,
    /// The demo service's port.
    pub(super) service_port: u16,
}

impl LabAddresses {
    /// A server's address on a network; servers count from 0.
    pub(super) fn address(self, network: u8, server: usize) -> Ipv4Addr {
        let last = u8::try_from(server + 1).unwrap_or(u8::MAX);
        Ipv4Addr::new(127, self.octet, network, last)
    }

    /// The web manager's port.
    pub(super) fn web_port(self) -> u16 {
        self.port + 2
    }

    /// The demo service's floating address and port.
    pub(super) fn service_address(self) -> SocketAddr {
        (Ipv4Addr::new(127, self.octet, 2, FLOATING_IP_OCTET), self.service_port).into()
    }
}

/// The contents of `lab.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LabState {
    /// The main process, which is the guards' parent.
    pub(super) process: ProcessId,
    pub(super) began: WallTime,
    pub(super) place: LabAddresses,
    /// Keep the directory when the lab ends.
    #[serde(default)]
    pub(super) keep: bool,
    /// The lab has ended, and its directory was kept.
    pub(super) kept: bool,
    pub(super) servers: BTreeMap<String, ServerPower>,
}

/// Whether a server has power.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ServerPower {
    /// The guard, identified with its start time so that a reused pid is never signalled.
    pub(super) guard: Option<ProcessId>,
    /// When it was last powered on or off.
    pub(super) since: WallTime,
}

/// A lab's directory and state.
#[derive(Clone, Debug)]
pub(super) struct Lab {
    pub(super) dir: PathBuf,
    pub(super) state: LabState,
}

impl Lab {
    pub(super) fn load(dir: &Path) -> Result<Option<Self>, LabError> {
        let path = dir.join("lab.json");
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(LabError::io(format!("reading {}", path.display()))(error)),
        };
        let state = serde_json::from_slice(&text)
            .map_err(|error| LabError::io(format!("reading {}", path.display()))(error.into()))?;
        Ok(Some(Self { dir: dir.to_owned(), state }))
    }

    /// Replaces `lab.json` atomically: another terminal may be reading it.
    pub(super) fn save(&self) -> Result<(), LabError> {
        let path = self.dir.join("lab.json");
        let file = AtomicFile::new(&path).via(self.dir.join("lab.json.new")).durability(Durability::None);
        let write = || file.write(&serde_json::to_vec_pretty(&self.state)?);
        write().map_err(LabError::io(format!("writing {}", path.display())))
    }

    /// A server's data directory.
    pub(super) fn data_dir(&self, server: &str) -> PathBuf {
        self.dir.join(server)
    }

    /// The log of a server's guard and node.
    pub(super) fn log_path(&self, server: &str) -> PathBuf {
        self.dir.join(format!("{server}.log"))
    }

    /// The file that lists a server's cut links. Its path also marks the server's processes.
    pub(super) fn cuts_path(&self, server: &str) -> PathBuf {
        self.dir.join(format!("{server}.cuts"))
    }

    /// The main process's control socket.
    pub(super) fn socket_path(&self) -> PathBuf {
        self.dir.join("lab.sock")
    }

    /// Whether a server's guard runs.
    pub(super) fn is_on(&self, server: &str) -> bool {
        let guard = self.state.servers.get(server).and_then(|power| power.guard);
        guard.is_some_and(|guard| guard.is_alive())
    }

    /// Validates a server name; the error suggests the closest one.
    pub(super) fn validate_server(&self, name: &str) -> Result<String, LabError> {
        validate_name("server", name, SERVERS)
    }
}

/// Validates a network name; the error suggests the closest one.
pub(super) fn validate_network(name: &str) -> Result<String, LabError> {
    validate_name("network", name, NETWORKS.map(|(network, _)| network))
}

fn validate_name<const N: usize>(
    kind: &'static str,
    name: &str,
    names: [&str; N],
) -> Result<String, LabError> {
    if names.contains(&name) {
        return Ok(name.to_owned());
    }
    let hint = match tasuki_config::nearest(name, names) {
        Some(near) => format!("did you mean {near}?"),
        None => format!("there are {}", names.join(", ")),
    };
    Err(LabError::Unknown { kind, name: name.to_owned(), hint })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_wrong_name_is_answered_with_the_right_one() {
        assert_eq!(validate_network("public").unwrap(), "public");
        assert!(validate_network("pubic").unwrap_err().to_string().contains("did you mean public?"));
        let error = validate_name("server", "zorro", SERVERS).unwrap_err().to_string();
        assert_eq!(error, "the lab has no server \"zorro\"; there are kiki, lala, mimi");
    }

    #[test]
    fn saved_state_is_loaded() {
        let dir = tempfile::tempdir().unwrap();
        assert!(Lab::load(dir.path()).unwrap().is_none());
        let process = ProcessId { pid: 7, start_time: 9 };
        let place = LabAddresses { octet: 77, port: 29001, service_port: 8080 };
        let power = ServerPower { guard: Some(process), since: WallTime(5) };
        let servers = BTreeMap::from([("kiki".to_owned(), power)]);
        let state = LabState { process, began: WallTime(3), place, keep: true, kept: false, servers };
        let lab = Lab { dir: dir.path().to_owned(), state };
        lab.save().unwrap();
        assert_eq!(Lab::load(dir.path()).unwrap().unwrap().state, lab.state);
        assert_eq!(place.service_address().to_string(), "127.77.2.100:8080");
        assert_eq!(place.address(1, 2).to_string(), "127.77.1.3");
    }
}
