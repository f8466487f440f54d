//! The configuration of the two-node tie-break, voting files and witnesses, and of the response to quorum
//! loss.

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};

use super::{ClusterConfig, ServerConfig};
use crate::{ids::ServerName, registry::Level, time::millis};

/// Votes besides those of the servers (`[votes]`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Votes {
    #[serde(default)]
    pub tie_break: TieBreak,
    /// Voting files on storage that the servers share: none, or an odd number.
    #[serde(default)]
    pub files: Vec<PathBuf>,
    /// A voting file with no successful I/O for this long counts as lost. It is separate from the timeout for
    /// silent servers (`misscount`), because shared storage may fail over slowly.
    #[serde(with = "millis", default = "default_disk_timeout")]
    pub disk_timeout: Duration,
}

/// The default of Oracle Clusterware's `disktimeout`.
fn default_disk_timeout() -> Duration {
    Duration::from_secs(200)
}

impl Default for Votes {
    fn default() -> Self {
        Self { tie_break: TieBreak::None, files: Vec::new(), disk_timeout: default_disk_timeout() }
    }
}

/// Decides which of two servers may continue alone (R14 to R19). Used only with exactly two voters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum TieBreak {
    /// Two servers that lose contact both stop.
    #[default]
    None,
    /// A record on a witness that is not a Raft voter.
    Witness {
        /// Its name among the servers.
        witness: ServerName,
    },
    /// A record in the voting files.
    VotingFiles,
    /// The other server's confirmed power-off.
    Fence,
    /// A server continues if it reaches these addresses. Both may, so split brain is possible.
    UnsafePing {
        /// All of them must answer.
        addresses: Vec<IpAddr>,
    },
}

/// A member's role (`[[server]]` or `[[witness]]`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Role {
    /// Runs groups.
    #[default]
    Server,
    /// Votes in Raft and runs no groups.
    Voter {
        /// The TCP port of its peer service; one witness serves several clusters.
        port: u16,
    },
    /// Keeps the tie-break record of two servers, and has no vote (compare-and-swap).
    Register {
        /// The TCP port of its service.
        port: u16,
    },
}

impl Role {
    /// Whether groups may run there.
    #[must_use]
    pub fn runs_groups(self) -> bool {
        self == Self::Server
    }

    /// A witness's own TCP port.
    #[must_use]
    pub fn port(self) -> Option<u16> {
        match self {
            Self::Server => None,
            Self::Voter { port } | Self::Register { port } => Some(port),
        }
    }

    /// Whether it can have a Raft vote.
    #[must_use]
    pub fn may_vote(self) -> bool {
        !matches!(self, Self::Register { .. })
    }
}

impl ClusterConfig {
    /// The configuration as a registry at `level` can store it: below level 12, groups stop instead of isolating.
    #[must_use]
    pub fn at_level(mut self, level: Level) -> Self {
        let isolating = self.groups.values_mut().filter(|group| group.on_quorum_loss == QuorumLoss::Isolate);
        isolating
            .filter(|_| level < Level::ISOLATION)
            .for_each(|group| group.on_quorum_loss = QuorumLoss::Stop);
        self
    }

    /// The ports of the witnesses.
    #[must_use]
    pub fn own_ports(&self) -> BTreeMap<ServerName, u16> {
        let servers = self.servers.iter();
        servers.filter_map(|(name, server)| Some((name.clone(), server.role.port()?))).collect()
    }

    /// The members that may run groups, in order of their number: all but witnesses.
    #[must_use]
    pub fn runners(&self) -> Vec<(&ServerName, &ServerConfig)> {
        let mut servers = self.servers_by_number();
        servers.retain(|(_, server)| server.role.runs_groups());
        servers
    }
}

/// The action on a running group when its server loses its lease (`on_quorum_loss`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QuorumLoss {
    /// Each resource is isolated in the way of its type, and resumes unless another server has taken over (R43).
    /// Needs feature level 12.
    #[default]
    Isolate,
    Stop,
    /// Its processes are frozen and its addresses dropped. They resume if the lease returns under the same
    /// ownership, and are killed if another server owns the group by then.
    Freeze,
    /// Only resources marked `read_only` keep running; addresses are dropped.
    ReadOnly,
}

impl QuorumLoss {
    /// The action on one resource of the group when the guard kills the node. While the node survives, the
    /// [isolation policy](crate::group::isolation) applies instead.
    #[must_use]
    pub fn of(self, read_only: bool) -> AtLeaseEnd {
        match self {
            Self::Freeze => AtLeaseEnd::Freeze,
            Self::ReadOnly if read_only => AtLeaseEnd::RunOn,
            Self::Isolate | Self::Stop | Self::ReadOnly => AtLeaseEnd::Stop,
        }
    }

    /// Whether the operator wants programs to survive even the node.
    #[must_use]
    pub fn spares_programs(self) -> bool {
        matches!(self, Self::Freeze | Self::ReadOnly)
    }
}

/// The guard's action on one resource at lease expiry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AtLeaseEnd {
    /// It is killed.
    #[default]
    Stop,
    /// Until a lease is held again, its processes are frozen, its address is removed and its I/O is held.
    Freeze,
    /// It keeps running.
    RunOn,
}
