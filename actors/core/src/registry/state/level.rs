//! The feature levels, each with what it adds. [`crate::registry::level`] decides which level a command needs.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A feature level of the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Level(pub u32);

impl Level {
    /// Every version supports this level. A registry that records no level is at this one.
    pub const BASE: Self = Self(1);
    /// Free-text reasons from operators (`Reason::Said`).
    pub const OWN_WORDS: Self = Self(2);
    /// Escalation restarts after a pause. The registry records missing external prerequisites, and what a reconfigured
    /// group still holds.
    pub const PATIENCE: Self = Self(3);
    /// Table-defined resource types ([`ResourceKind::Typed`](crate::config::ResourceKind)) and monitor kinds.
    pub const TYPES: Self = Self(4);
    /// Standby servers, suspended monitors, simulated failures, and the keys `limits` and `recover` of programs.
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
    /// The registry records what a lost incarnation may still be doing: lease bounds, leftover resources and pinned
    /// locks.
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
    /// An outage after a failed health check lasts until that check passes. Deliveries of notifications stay out of the
    /// history. Adds the key `secret_file` of a webhook.
    pub const PAGING: Self = Self(19);
    /// A revocation marks its server as down, and the same incarnation may return to the groups that wait for it.
    pub const AWAITED: Self = Self(20);
    /// Incidents count the outages of services, and a closed incident is not reopened. Adds the alert `port-blocked`,
    /// and traces over HTTPS.
    pub const VERDICTS: Self = Self(21);
    /// Incidents count two kinds of outage in full.
    ///
    /// If a power loss has reopened an incident, the server's later report moves the start of the outage back to the
    /// loss. A database's outage lasts until its first commit.
    pub const WHOLE_OUTAGES: Self = Self(22);
    /// Incidents make more use of a server's report of a gap, which is a time without a lease.
    ///
    /// The report also covers the groups that have left the server since the gap. It continues the incident of the lost
    /// link that led to the gap, and does not backdate a later loss of the server. A database's outage includes the
    /// time that it took to notice that commits were waiting.
    pub const GAP_REPORTS: Self = Self(23);
    /// Changes and derived alerts are also stored as [events](crate::events).
    pub const EVENTS: Self = Self(24);
    /// A group keeps, or regains, a server that is up to date in all its mirrored volumes.
    pub const COMPLETE_SERVERS: Self = Self(25);
    /// An outage of any cause lasts until the health checks that start with the service have answered.
    ///
    /// A degraded answer is enough. Also, a server's reboot does not continue the closed incident of another server.
    pub const FIRST_PASS: Self = Self(26);
    /// A replica can be marked as outdated, and so rebuilt, even on the only complete server of a stopped group.
    ///
    /// Also, a push cannot replace the disk areas that a diskless primary uses to serve its I/O.
    pub const OFFLINE_REBUILD: Self = Self(27);
    /// The key `acknowledge` of a mirrored disk.
    pub const WRITE_CACHE: Self = Self(28);
    /// After a push changes which shared disks a watchdog fences, its server must report that watchdog again.
    ///
    /// Also, when a shared disk gets an owner, every server reports a scan for mounts that Tasuki did not make.
    pub const SHARED_DISKS: Self = Self(29);
    /// If a member's shutdown would end the quorum, the groups are stopped first.
    ///
    /// Also, a server that has finished its shutdown does not prevent the next boot from counting as a cluster start.
    pub const QUORUM_SHUTDOWN: Self = Self(30);
    /// The leader commits the incidents and alerts that it derives, so the rules that derive them may differ by
    /// version.
    pub const COMMITTED_INCIDENTS: Self = Self(31);
    /// Servers publish their rehearsals, and the registry remembers where a start has failed; a resource's key `ready`.
    pub const REHEARSALS: Self = Self(32);
    /// Fencing by reboot and through another server; the keys for priorities, failback, non-critical members and
    /// retries.
    pub const POLICIES: Self = Self(33);
    /// The PostgreSQL agent restores backups, upgrades and discards data on request; the key `restore_backup`, and health
    /// ports with `protocol = "patroni"`.
    pub const REPLICA_TASKS: Self = Self(34);
    /// A PostgreSQL database can follow a primary outside the cluster: the keys `upstream` and `upstream_slot`.
    pub const STANDBY_CLUSTER: Self = Self(35);
    /// A running group gives up a virtual IP that a push has taken from it, so that another group can start it.
    pub const ADDRESS_HANDOVER: Self = Self(36);
    /// A mirrored disk can have three replicas. A new primary relies on the dirty maps that it kept as a secondary (R62).
    pub const THREE_REPLICAS: Self = Self(37);
    /// The key `min_replicas` of a mirrored disk (R63).
    pub const MIN_REPLICAS: Self = Self(38);
    /// A new join token removes the tokens that expired long ago.
    pub const TOKEN_CLEANUP: Self = Self(39);

    /// The level assumed for content that only a newer version can read. It is above `KNOWN`, so this version refuses
    /// such content.
    pub(crate) const UNKNOWN: Self = Self(KNOWN.0 + 1);
}

/// The highest level that this version supports.
#[cfg(not(feature = "level-1"))]
pub const KNOWN: Level = Level::TOKEN_CLEANUP;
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
    /// The highest level that the member supports, or a lower level if the member is held back to allow a downgrade.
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
