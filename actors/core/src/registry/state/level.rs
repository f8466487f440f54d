//! The feature levels. [`crate::registry::level`] decides what needs which.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A feature level of the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Level(pub u32);

impl Level {
    /// Supported by every version; the level of a registry that records none.
    pub const BASE: Self = Self(1);
    /// Free-text reasons from operators (`Reason::Said`).
    pub const OWN_WORDS: Self = Self(2);
    /// Escalation that restarts after a pause, missing external prerequisites, and resources that a
    /// reconfigured group still holds.
    pub const PATIENCE: Self = Self(3);
    /// Table-defined resource types ([`ResourceKind::Typed`](crate::config::ResourceKind)) and monitor kinds.
    pub const TYPES: Self = Self(4);
    /// Standby servers, suspended monitors and simulated failures, limits of programs, and their actions when
    /// a server returns.
    pub const SET_ASIDE: Self = Self(5);
    /// Promotable agents, addresses with a home server, and the operator's original configuration text.
    pub const ROLES: Self = Self(6);
    /// Credential tracking and revocation, multi-part commands, and restoring from a backup.
    pub const ACCESS: Self = Self(7);
    /// Alerts, locks and crews, and CA rotation.
    pub const SHARED: Self = Self(8);
    /// Member certificates that expire, member key changes, and passwords for the web manager.
    pub const CREDENTIALS: Self = Self(9);
    /// Adaptive `detect`, and staggered elections.
    pub const ADAPTIVE_DETECT: Self = Self(10);
    /// The former name of [`Self::ADAPTIVE_DETECT`].
    pub const KNOB: Self = Self::ADAPTIVE_DETECT;
    /// What a lost incarnation may still do: lease bounds, leftover resources and pinned locks.
    pub const INCARNATIONS: Self = Self(11);
    /// Isolation instead of a stop at lease expiry, failover delays, announced pauses and exempt groups.
    pub const ISOLATION: Self = Self(12);
    /// The results of verifying a mirrored volume, its `verify_every` and its `disk_timeout`.
    pub const INTEGRITY: Self = Self(13);
    /// Maintenance, restarts and renames of groups, strays, degraded health checks, server attributes, init scripts
    /// and fabric fencing.
    pub const MAINTENANCE: Self = Self(14);
    /// Incidents, named receivers of notifications, and the settings of metrics and traces.
    pub const INCIDENTS: Self = Self(15);
    /// Health ports, routed addresses, and groups that prefer a healthy server.
    pub const RECIPES: Self = Self(16);
    /// A replaced replica stays until its successor is up to date; the snapshot keys of a mirrored disk.
    pub const REPLICAS: Self = Self(17);
    /// The `postgresql` type. The registry orders the records of a replicated database, and raises its alerts.
    pub const POSTGRESQL: Self = Self(18);
    /// An outage after a failed health check lasts until that check passes; deliveries stay out of the history; a
    /// template's `secret_file`.
    pub const PAGING: Self = Self(19);
    /// A revocation marks its server as down, and the same incarnation may return to the groups that wait for it.
    pub const AWAITED: Self = Self(20);
    /// Incidents count the outages of services, and a closed one is not reopened; the alert `port-blocked`; traces
    /// over HTTPS.
    pub const VERDICTS: Self = Self(21);
    /// A server's late report also corrects the beginning of an outage that has reopened an incident, and a database's
    /// outage lasts until its first commit.
    pub const WHOLE_OUTAGES: Self = Self(22);
    /// A server's report of a gap covers the groups that have left it since, continues the incident of its link, and
    /// backdates no later loss. A database is down from before its report that commits wait.
    pub const GAP_REPORTS: Self = Self(23);
    /// Changes and derived alerts are also stored as [events](crate::events).
    pub const EVENTS: Self = Self(24);
    /// A group keeps, or regains, a server that is up to date in all its mirrored volumes.
    pub const COMPLETE_SERVERS: Self = Self(25);
    /// An outage of any cause lasts until the health checks that start with the service have answered, and a degraded
    /// answer counts. A reboot does not continue the closed incident of another server.
    pub const FIRST_PASS: Self = Self(26);
    /// The replica of a stopped group's only complete server can be outdated, so that it is rebuilt. A push keeps the
    /// areas through which a diskless primary serves.
    pub const OFFLINE_REBUILD: Self = Self(27);
    /// The key `acknowledge` of a mirrored disk.
    pub const WRITE_CACHE: Self = Self(28);
    /// A push that changes what a server's watchdog must fence withdraws that server's report of it. Every server reports
    /// a scan for foreign mounts when a shared disk gets an owner.
    pub const SHARED_DISKS: Self = Self(29);
    /// A member whose shutdown ends the quorum has the groups stopped first. A server that has finished its shutdown
    /// does not keep the next boot from starting the cluster.
    pub const QUORUM_SHUTDOWN: Self = Self(30);
    /// The leader commits the incidents and alerts that it derives, so versions may derive different ones.
    pub const COMMITTED_INCIDENTS: Self = Self(31);
    /// Servers publish their rehearsals, and the registry remembers where a start has failed; a resource's key `ready`.
    pub const REHEARSALS: Self = Self(32);
    /// Fencing by reboot and through another server; the keys for priorities, failback, minor members and retries.
    pub const POLICIES: Self = Self(33);
    /// The PostgreSQL agent restores backups, upgrades and discards data on request; the key `restore_backup`, and health
    /// ports with `protocol = "patroni"`.
    pub const REPLICA_TASKS: Self = Self(34);
    /// A PostgreSQL database can follow a primary outside the cluster: the keys `upstream` and `upstream_slot`.
    pub const STANDBY_CLUSTER: Self = Self(35);

    /// What only a newer version can read needs at least this level, so this version refuses it.
    pub(crate) const UNKNOWN: Self = Self(KNOWN.0 + 1);
}

/// The highest level that this version supports.
#[cfg(not(feature = "level-1"))]
pub const KNOWN: Level = Level::STANDBY_CLUSTER;
/// The highest level that this version supports.
#[cfg(feature = "level-1")]
pub const KNOWN: Level = Level::BASE;

impl Default for Level {
    fn default() -> Self {
        Self::BASE
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The version and feature level that a member announces at its start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Spoken")]
pub struct SupportedVersion {
    /// The highest level that it supports, or a lower one if it is held back to allow a downgrade.
    pub level: Level,
    /// Informational.
    pub version: String,
}

impl SupportedVersion {
    /// This build, at its highest level.
    #[must_use]
    pub fn here(version: impl Into<String>) -> Self {
        Self { level: KNOWN, version: version.into() }
    }
}
