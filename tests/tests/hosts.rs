//! Fault tests on hosts in network namespaces; needs root. One file per subject: `cargo test -p tasuki-tests
//! --test hosts fault_witness` runs one.

#![allow(clippy::unwrap_used)]

mod example_cloud;
mod fault_addresses;
mod fault_agents;
mod fault_attributes;
mod fault_clone;
mod fault_cloud;
mod fault_containment;
mod fault_drill;
mod fault_guard;
mod fault_hosts;
mod fault_latency;
mod fault_load;
mod fault_mirror_bad_input;
mod fault_mirror_commands;
mod fault_mirror_drbd;
mod fault_mirror_export;
mod fault_mirror_group;
mod fault_mirror_integrity;
mod fault_mirror_node;
mod fault_mirror_planned;
mod fault_mirror_process;
mod fault_mirror_replicas;
mod fault_mirror_split_brain;
mod fault_monitors;
mod fault_paf;
mod fault_partitions;
mod fault_paused;
mod fault_postgresql;
mod fault_readiness;
mod fault_recover;
mod fault_refusals;
mod fault_rehearsal_disks;
mod fault_roles;
mod fault_shared_disk;
mod fault_strays;
mod fault_systemd;
mod fault_timeouts;
mod fault_upgrade;
mod fault_vote_elsewhere;
mod fault_witness;
mod mirror_postgres;
mod network_lab;
mod promised_output;
mod released;
mod tutorial_pacemaker;
mod tutorial_proxy;
mod tutorial_recipes;
mod tutorial_replication;
mod tutorial_snapshots;
