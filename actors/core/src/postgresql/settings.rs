//! The settings that Tasuki passes on PostgreSQL's command line, where no configuration file can override them.

use std::collections::BTreeMap;

use crate::ids::ServerName;

/// A standby cannot replay WAL from a primary that has a higher value. Each with its label in `pg_controldata`.
pub const LIMITS: [(&str, &str); 5] = [
    ("max_connections", "max_connections setting"),
    ("max_locks_per_transaction", "max_locks_per_xact setting"),
    ("max_prepared_transactions", "max_prepared_xacts setting"),
    ("max_wal_senders", "max_wal_senders setting"),
    ("max_worker_processes", "max_worker_processes setting"),
];

/// A standby stops replaying at any of these.
pub const TARGETS: [&str; 5] = [
    "recovery_target",
    "recovery_target_lsn",
    "recovery_target_name",
    "recovery_target_time",
    "recovery_target_xid",
];

const FIXED: [(&str, &str); 9] = [
    ("fsync", "on"),
    // `pg_rewind` needs these two.
    ("full_page_writes", "on"),
    ("wal_log_hints", "on"),
    ("primary_slot_name", ""),
    ("recovery_min_apply_delay", "0"),
    ("recovery_target_action", "pause"),
    // The titles show the progress of a recovery.
    ("update_process_title", "on"),
    // Commits that waited for a lost standby are released at the next report of another.
    ("wal_receiver_status_interval", "1s"),
    ("wal_retrieve_retry_interval", "1s"),
];

/// Set from the resource's other keys, or by the replication.
const DERIVED: [&str; 11] = [
    "allow_alter_system",
    "cluster_name",
    "config_file",
    "data_directory",
    "hot_standby",
    "port",
    "primary_conninfo",
    "promote_trigger_file",
    "recovery_target_timeline",
    "synchronous_standby_names",
    "unix_socket_directories",
];

/// Why the cluster's file cannot set a parameter to this value; `None` if it can.
#[must_use]
pub fn refusal(name: &str, value: &str) -> Option<&'static str> {
    let name = name.to_ascii_lowercase();
    match name.as_str() {
        "synchronous_commit" if !waits_for_flush(value) => {
            Some("only `on` and `remote_apply` survive a failover")
        }
        "wal_level" if value == "minimal" => Some("replication needs `replica` or `logical`"),
        name if FIXED.iter().any(|(fixed, _)| *fixed == name)
            || DERIVED.contains(&name)
            || TARGETS.contains(&name) =>
        {
            Some("Tasuki sets it")
        }
        _ if value.contains(['\n', '\r']) => Some("a value is one line"),
        _ => None,
    }
}

/// Whether a value of `synchronous_commit` makes a commit wait until the standbys have flushed it.
#[must_use]
pub fn waits_for_flush(value: &str) -> bool {
    matches!(value, "on" | "true" | "remote_apply")
}

/// A line of a configuration file.
#[must_use]
pub fn line(name: &str, value: &str) -> String {
    format!("{name} = '{}'\n", value.replace('\\', "\\\\").replace('\'', "''"))
}

/// The value of a [`line`], from the text after its `=`.
#[must_use]
pub fn unquoted(text: &str) -> String {
    let quoted = text.trim().strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
    quoted.map_or_else(|| text.trim().to_owned(), |text| text.replace("''", "'").replace("\\\\", "\\"))
}

/// What PostgreSQL is started for. It always starts in recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose {
    /// To stream. It ignores the archive, which may be slow, and may hold a timeline that it must not follow.
    Standby,
    /// To read the WAL that the primary has removed, up to this timeline.
    Archive(u32),
    /// To recover to the operator's target.
    Restore,
    /// To be promoted at once. It accepts no connections before, so its limits may be lower than the last primary's.
    Promotion,
    /// To follow a primary outside the cluster. It also reads the archive, and its slot can change while it runs.
    StandbyCluster,
}

/// Only a server that was started for [`Purpose::StandbyCluster`] has this setting, which PostgreSQL ignores.
#[doc(hidden)]
pub const STANDBY_CLUSTER: &str = "tasuki.standby_cluster";

/// The prefix of the slots through which standbys stream.
pub const SLOT_PREFIX: &str = "tasuki_";

#[must_use]
pub fn standby_slot(server: &ServerName) -> String {
    let name = server.as_str().to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    SLOT_PREFIX.chars().chain(name.chars()).take(63).collect()
}

/// What decides the command line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Installation {
    /// PostgreSQL's major version.
    pub version: u32,
    pub servers: u32,
    /// From the configuration files: the limits, `synchronous_commit` and `wal_level`.
    pub configured: BTreeMap<String, String>,
    /// The limits of the last primary, from the control file.
    pub required: BTreeMap<String, u32>,
    /// Its slot on the primary, if logical slots are to follow that. It keeps the catalog rows that they need.
    pub standby_slot: Option<String>,
}

impl Installation {
    /// The value of a limit on a primary.
    #[must_use]
    pub fn wanted(&self, limit: &str) -> u32 {
        // One sender for each standby, and two for base backups and queries.
        let floor = if limit == "max_wal_senders" { self.servers + 1 } else { 0 };
        self.configured_limit(limit).max(floor)
    }

    fn configured_limit(&self, limit: &str) -> u32 {
        self.configured.get(limit).and_then(|value| value.parse().ok()).unwrap_or(0)
    }

    #[must_use]
    pub fn overrides(&self, purpose: Purpose) -> BTreeMap<&'static str, String> {
        let configured = |name| self.configured.get(name).map_or("", String::as_str);
        let mut all: BTreeMap<_, _> =
            FIXED.into_iter().map(|(name, value)| (name, value.to_owned())).collect();
        let mut set = |name, value: &str| drop(all.insert(name, value.to_owned()));
        let commit = configured("synchronous_commit");
        set("synchronous_commit", if waits_for_flush(commit) { commit } else { "on" });
        set("hot_standby", if purpose == Purpose::Promotion { "off" } else { "on" });
        if configured("wal_level") == "minimal" {
            set("wal_level", "replica");
        }
        if let Some(slot) = self.standby_slot.as_ref().filter(|_| purpose != Purpose::StandbyCluster) {
            set("primary_slot_name", slot);
            set("wal_level", "logical");
            set("hot_standby_feedback", "on");
            set("sync_replication_slots", "on");
        }
        match self.version {
            ..=15 => set("promote_trigger_file", ""),
            16 => {}
            17.. => set("allow_alter_system", "on"),
        }
        if purpose != Purpose::Restore {
            TARGETS.into_iter().for_each(|target| set(target, ""));
        }
        match purpose {
            Purpose::Standby | Purpose::Promotion => {
                set("restore_command", "");
                set("recovery_target_timeline", "latest");
            }
            Purpose::Archive(timeline) => set("recovery_target_timeline", &timeline.to_string()),
            Purpose::Restore => {}
            Purpose::StandbyCluster => {
                set(STANDBY_CLUSTER, "on");
                set("recovery_target_timeline", "latest");
            }
        }
        for (limit, _) in LIMITS {
            let required = self.required.get(limit).copied().filter(|_| purpose != Purpose::Promotion);
            let value = self.wanted(limit).max(required.unwrap_or(0));
            if value != self.configured_limit(limit) {
                set(limit, &value.to_string());
            }
        }
        if purpose == Purpose::StandbyCluster {
            all.remove("primary_slot_name");
        }
        all
    }
}

/// Replaces settings in the text of `postgresql.auto.conf`.
#[must_use]
pub fn with_values(text: &str, values: &[(&str, &str)]) -> String {
    let is_replaced =
        |line: &&str| values.iter().any(|(name, _)| line.split('=').next().map(str::trim) == Some(name));
    let kept = text.lines().filter(|line| !is_replaced(line)).map(|line| format!("{line}\n"));
    kept.chain(values.iter().map(|(name, value)| line(name, value))).collect()
}
