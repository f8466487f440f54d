//! Items that are public only because Tasuki's other crates need them. **They are not offered to other programs**, and
//! any release may change or remove them.

pub mod added_commands;
pub mod added_keys;
pub mod added_state;
pub mod alerting;
pub mod bidi;
pub mod call_context;
pub mod check_retries;
pub mod delivery;
pub mod fencing;
pub mod first_start;
pub mod former_addresses;
pub(crate) mod json;
pub mod logical_slots;
pub mod major_upgrade;
pub mod min_replicas;
pub mod monitoring;
pub mod mount_table;
pub mod non_critical;
pub mod own_links;
pub mod patroni_paths;
pub mod placement;
pub mod postgresql_mistakes;
pub mod reasons;
pub mod rehearsal;
pub mod removal;
pub mod replica_requests;
pub mod replica_sets;
pub mod replica_tasks;
pub mod room_for_copy;
pub mod standby_cluster;
pub mod survivor;
pub mod takeover;
pub mod upstream;
pub mod verdict;
pub mod wal_retention;
