//! Decides whether a user type's attribute overrides the built-in key of its name, or shadows it.
//!
//! A user type may be older than a key. Its attribute therefore shadows every key that the two closed lists here
//! lack: the value goes to the resource's programs, and the built-in setting keeps its default. The two are stored in
//! different fields, so no version acts on one in place of the other, and shadowing needs no feature level.

use super::{Attribute, TypeTree, override_fault};
use crate::{
    config::{AttributeConfig, ClusterConfig, MirrorDiskConfig, ResourceKind, Value},
    ids::TypeName,
    types::{self, BuiltIn, ResourceType},
};

/// The keys that each type had from its beginning. Only a new type gets a line, and no line grows.
#[rustfmt::skip]
const ORIGINAL_KEYS: &[(&str, &str)] = &[
    ("resource", "auto_start check check_interval check_timeout comment directory enabled environment \
        failure_interval failure_threshold load name on_stop_failure restart_attempts script_timeout start \
        start_dependencies start_timeout stop stop_dependencies stop_timeout type uptime_threshold user wait watch"),
    ("cluster_resource", "cardinality failback failover hosting_members placement server_pools"),
    ("floating_ip", "address device per_server prefix"),
    ("mirror_disk", "automatic backend compression data device export_port filesystem fsck initial_mkfs known_equal \
        metadata mount mount_options mount_users network on_disk_failure peer_timeout per_server port resync size \
        start_timeout stop_timeout"),
    ("disk", "device filesystem fsck mount mount_options mount_users start_timeout stop_timeout"),
    ("systemd", "start_timeout stop_timeout unit"),
    ("script", "action_script check_interval check_timeout clean_timeout only_configures start_timeout stop_timeout user"),
    ("lsb", "check_interval check_timeout isolation only_configures start_timeout stop_timeout"),
    ("ocf", "check_interval check_level check_timeout parameters promotable start_timeout stop_timeout"),
    ("promoted", "check_interval check_timeout of start_timeout stop_timeout"),
    ("vip", "home network"),
    ("scan_vip", "network"),
    ("network", "patience subnet"),
    ("route", "metric source to via"),
    ("health_port", "listen port protocol start_timeout stop_timeout"),
    ("listener", "end_points_file end_points_reload end_points_template port socket"),
    ("scan_listener", "end_points_file end_points_reload end_points_template port socket"),
    ("postgresql", "asynchronous bindir check_interval check_timeout clients config_directory create_standby \
        data_directory directory disk_timeout initdb_options logical_slots max_delay max_lag network parameters \
        password_file pg_hba port read_max_lag read_port require_standby slots socket_directory sslmode sslrootcert \
        start_timeout stop_timeout synchronous_standbys user"),
];

/// Later keys whose names existing types use in both senses. Some are safety settings, so an attribute overrides one
/// unless its declaration or a value cannot be meant for the key.
#[rustfmt::skip]
const AMBIGUOUS_KEYS: &[(&str, &str)] = &[
    ("systemd", "isolation"),
    ("script", "isolation"),
    ("mirror_disk", "acknowledge disk_timeout sector_size snapshot_before_resync snapshot_command snapshot_directory \
        snapshot_limit verify_every"),
];

fn is_listed(list: &[(&str, &str)], of: &ResourceType, key: &BuiltIn) -> bool {
    list.iter().any(|(name, keys)| *name == of.name && keys.split(' ').any(|listed| listed == key.name))
}

pub(super) fn is_original(of: &ResourceType, key: &BuiltIn) -> bool {
    is_listed(ORIGINAL_KEYS, of, key)
}

impl TypeTree {
    /// The types of a valid configuration; the built-in types alone if its own are invalid.
    #[must_use]
    pub fn of(config: &ClusterConfig) -> Self {
        Self::new(&config.types).unwrap_or_else(|_| Self::built_in()).with_meanings_of(config)
    }

    /// Keeps the meaning that an ambiguous attribute has for the resources of `stored`, whichever version read them.
    #[must_use]
    pub fn with_meanings_of(mut self, stored: &ClusterConfig) -> Self {
        for resource in stored.all_resources() {
            let Some(type_name) = &resource.type_name else { continue };
            for key in AMBIGUOUS_KEYS.iter().flat_map(|(_, keys)| keys.split(' ')) {
                let Some(first) = self.first_declaring(&self.ancestry(type_name), key) else { continue };
                let is_users = resource.attributes.contains_key(&key.to_uppercase());
                if is_users || sets(&resource.kind, key) {
                    self.known_as_users.insert((first, key), is_users);
                }
            }
        }
        self
    }

    /// Takes a resource's value as evidence: an ambiguous attribute is the user's if the key would refuse the value.
    /// A stored meaning prevails, and so does a default that is valid for the key.
    pub fn note_value(&mut self, type_name: &TypeName, name: &str, value: Value) {
        let ancestry = self.ancestry(type_name);
        let Some(first) = self.first_declaring(&ancestry, name) else { return };
        let Some((of, key)) = self.built_in_attribute(&ancestry, name) else { return };
        let is_foreign = self.declarations(&first, name).all(|given| {
            let with_value = AttributeConfig { default: Some(value.clone()), range: None, ..given.clone() };
            given.default.is_none() && !fits(of, key, &with_value)
        });
        if is_foreign {
            self.known_as_users.entry((first, key.name)).or_insert(true);
        }
    }

    /// Whether a type's attribute shadows a key that its author may have meant to set.
    #[must_use]
    pub fn shadows_ambiguously(&self, type_name: &TypeName, name: &str) -> bool {
        let ancestry = self.ancestry(type_name);
        types::attribute_of(&self.built_in_ancestors(&ancestry), name)
            .is_some_and(|(of, key)| is_listed(AMBIGUOUS_KEYS, of, key) && self.shadows(&ancestry, of, key))
    }

    /// The type that first declares the attribute and all its descendants get the same answer.
    pub(super) fn shadows(&self, ancestry: &[&str], of: &ResourceType, key: &BuiltIn) -> bool {
        let Some(first) = self.first_declaring(ancestry, key.name) else { return false };
        if !is_listed(AMBIGUOUS_KEYS, of, key) {
            return !is_original(of, key);
        }
        let overrides = self.declarations(&first, key.name).all(|given| fits(of, key, given));
        self.known_as_users.get(&(first, key.name)).copied().unwrap_or(!overrides)
    }

    /// The declarations of an attribute in a type and its descendants.
    fn declarations(&self, first: &TypeName, attribute: &str) -> impl Iterator<Item = &AttributeConfig> {
        self.types
            .iter()
            .filter_map(move |(name, node)| node.own.get(attribute).filter(|_| self.is_a(name, first)))
    }

    /// The user type nearest to the root that declares an attribute.
    fn first_declaring(&self, ancestry: &[&str], attribute: &str) -> Option<TypeName> {
        let mut from_root = ancestry.iter().rev().map(|name| TypeName::from(*name));
        from_root.find(|name| self.types.get(name).is_some_and(|node| node.own.contains_key(attribute)))
    }
}

/// Whether a declaration is a valid override of a key.
fn fits(of: &ResourceType, key: &BuiltIn, given: &AttributeConfig) -> bool {
    // These keys are plain strings and integers in the type's table, but their readers accept less.
    let is_readable = match (key.name, &given.default) {
        ("snapshot_command" | "snapshot_directory", Some(Value::String(path))) => path.starts_with('/'),
        ("snapshot_limit", Some(Value::String(size))) => size.contains(|c: char| c.is_ascii_digit()),
        ("sector_size", Some(Value::Integer(bytes))) => bytes.count_ones() == 1,
        _ => true,
    };
    is_readable && override_fault(Some(Attribute::of(of, key)), given).is_none()
}

/// Whether a resource has a value other than the default for one of [`AMBIGUOUS_KEYS`].
fn sets(kind: &ResourceKind, key: &str) -> bool {
    let ResourceKind::MirrorDisk(disk) = kind else {
        return key == "isolation" && kind.configured_isolation().is_some();
    };
    let default = MirrorDiskConfig::of(disk.data.clone(), disk.metadata.clone());
    match key {
        "acknowledge" => disk.acknowledge != default.acknowledge,
        "disk_timeout" => disk.disk_timeout != default.disk_timeout,
        "sector_size" => disk.sector_size != default.sector_size,
        "snapshot_before_resync" => disk.snapshots.before_resync,
        "snapshot_command" => disk.snapshots.command.is_some(),
        "snapshot_directory" => disk.snapshots.directory.is_some(),
        "snapshot_limit" => disk.snapshots.limit.is_some(),
        "verify_every" => disk.verify_every.is_some(),
        _ => false,
    }
}
