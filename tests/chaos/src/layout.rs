//! What a workload promises its clients, and where its parts can be found on a server. Actions, samplers and checkers
//! know a workload only through this description.

use std::{fmt, net::Ipv4Addr};

use serde::{Deserialize, Serialize};

use crate::history::Millis;

/// The longest time that a lost or isolated server goes unnoticed: the takeover wait at `detect = "3s"`, which every
/// workload uses, and the default failover delay.
pub const TAKEOVER: Millis = 6_200;

/// A workload with one choice of its features.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Layout {
    pub servers: Vec<String>,
    pub witness: Option<String>,
    pub services: Vec<Service>,
    /// The use of each server's `/dev/sdb2`, if it has one.
    pub disk: Option<DiskUse>,
    /// The servers fence each other with a power switch.
    #[serde(default)]
    pub has_outlet: bool,
    /// The group whose database has a logical subscriber on the client.
    #[serde(default)]
    pub publisher: Option<String>,
    /// Passwords and tokens that the workload has given to Tasuki.
    pub secrets: Vec<String>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum DiskUse {
    /// The data area of a mirrored disk, whose metadata area is `/dev/sdb1`.
    Mirror { name: String, mount: String },
    /// The data of this server's own instance of a replicated service.
    Instance { mount: String },
    /// Tasuki's data directory.
    Store,
}

/// One thing that clients use: a group, and the instances that it runs on.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Service {
    pub group: String,
    /// The servers that may run it.
    pub servers: Vec<String>,
    pub address: Ipv4Addr,
    pub protocol: Protocol,
    pub parts: Vec<Part>,
    /// The uniform resource whose instances serve the clients.
    pub instances: Option<String>,
    /// The group that must run on the same server.
    pub needs: Option<String>,
    pub monitor: Option<String>,
    /// How long its health checks need to notice a hang; `None` without such a check.
    pub notices_hang: Option<Millis>,
    /// The interval of that check, and so the uncertainty of an outage's beginning.
    pub check_interval: Option<Millis>,
    /// That check retries by itself, so Tasuki sees only its last failure.
    #[serde(default)]
    pub check_retries_itself: bool,
    /// The guard freezes or spares its processes at lease expiry, and stops none.
    pub rides_through: bool,
    /// Its group has `failover = "manual"`.
    pub manual_failover: bool,
    /// A shell command with which an administrator restarts it without Tasuki.
    pub restart_by_hand: Option<String>,
    pub reload_by_hand: Option<String>,
    #[serde(default)]
    pub log: RunLog,
}

/// Where a service, or systemd, records each start and each clean stop. The log must survive a reboot.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct RunLog {
    /// A shell command that prints the log, oldest line first.
    pub command: String,
    /// A text that appears once for each start.
    pub started: String,
    /// A text that appears only in a clean stop.
    pub stopped: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Protocol {
    Http { port: u16 },
    Postgres,
    MariaDb,
    Redis,
}

/// Something of a service that a sampler can find on a server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub enum Part {
    Address(Ipv4Addr),
    Mount(String),
    /// The process that tells a load balancer on this port that its server is the owner.
    HealthPort(u16),
    /// The oldest process whose command line contains this text. One server runs it.
    Process(String),
    /// The same, but every server runs one.
    Instance(String),
    /// An instance that is not a standby, which that file would make it. Redis has no such file, and is asked.
    Primary {
        process: String,
        standby_file: String,
    },
}

impl Layout {
    #[must_use]
    pub fn service(&self, group: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.group == group)
    }

    /// Whether the power switch is the tie-break of two servers.
    #[must_use]
    pub fn fences_ties(&self) -> bool {
        self.has_outlet && self.servers.len() == 2 && self.witness.is_none()
    }

    /// The name of the mirrored disk.
    #[must_use]
    pub fn mirror(&self) -> Option<&str> {
        match &self.disk {
            Some(DiskUse::Mirror { name, .. }) => Some(name),
            _ => None,
        }
    }

    #[must_use]
    pub fn has_three_replicas(&self) -> bool {
        self.mirror().is_some() && self.services.iter().any(|service| service.servers.len() == 3)
    }

    /// Where the service's data is mounted.
    #[must_use]
    pub fn data_mount(&self) -> Option<&str> {
        match &self.disk {
            Some(DiskUse::Mirror { mount, .. } | DiskUse::Instance { mount }) => Some(mount),
            _ => self.shared_mount(),
        }
    }

    /// The mount point of the drive that all servers share as `/dev/sdb2`. They then have none of their own.
    #[must_use]
    pub fn shared_mount(&self) -> Option<&str> {
        self.services.iter().flat_map(|service| &service.parts).find_map(|part| match part {
            Part::Mount(mount) if self.disk.is_none() => Some(mount.as_str()),
            _ => None,
        })
    }
}

impl Service {
    /// A service with an address, and without a health check.
    #[must_use]
    pub fn new(group: &str, servers: &[&str], address: Ipv4Addr, protocol: Protocol) -> Self {
        Self {
            group: group.to_owned(),
            servers: servers.iter().map(|server| (*server).to_owned()).collect(),
            address,
            protocol,
            parts: vec![Part::Address(address)],
            instances: None,
            needs: None,
            monitor: None,
            notices_hang: None,
            check_interval: None,
            check_retries_itself: false,
            rides_through: false,
            manual_failover: false,
            restart_by_hand: None,
            reload_by_hand: None,
            log: RunLog::default(),
        }
    }

    #[must_use]
    pub fn with(mut self, part: Part) -> Self {
        self.parts.push(part);
        self
    }

    /// The text that identifies the process which answers clients.
    #[must_use]
    pub fn process(&self) -> Option<&str> {
        self.parts.iter().find_map(|part| match part {
            Part::Process(text) | Part::Instance(text) => Some(text.as_str()),
            _ => None,
        })
    }

    /// Whether Tasuki's name for a group or an instance belongs to this service.
    #[must_use]
    pub fn includes(&self, name: &str) -> bool {
        let resource = name.split_once('#').map(|(resource, _)| resource);
        name == self.group || resource.is_some() && resource == self.instances.as_deref()
    }
}

impl RunLog {
    #[must_use]
    pub fn new(command: &str, started: &str, stopped: &str) -> Self {
        Self { command: command.to_owned(), started: started.to_owned(), stopped: stopped.to_owned() }
    }
}

impl Protocol {
    /// Whether its client writes rows, which can be read back.
    #[must_use]
    pub fn stores(self) -> bool {
        !matches!(self, Self::Http { .. })
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => write!(f, "address {address}"),
            Self::Mount(path) => write!(f, "mount {path}"),
            Self::HealthPort(port) => write!(f, "health port {port}"),
            Self::Process(text) => write!(f, "process `{}`", text.trim()),
            Self::Instance(text) => write!(f, "instance `{}`", text.trim()),
            Self::Primary { .. } => write!(f, "primary role"),
        }
    }
}
