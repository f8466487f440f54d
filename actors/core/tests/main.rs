//! Scenario and property tests of the decisions, one file per subject. `cargo test -p tasuki-core --test
//! decisions golden_placement` runs one.

#![allow(clippy::unwrap_used)]

mod common;
mod golden_placement;
mod golden_recovery;
mod prop_changes;
mod prop_clocks;
mod prop_damping;
mod prop_decisions;
mod prop_dependencies;
mod prop_drain;
mod prop_explain;
mod prop_failback;
mod prop_non_critical;
mod prop_placement;
mod prop_recovery;
mod prop_registry;
mod prop_rules;
mod prop_start_limit;
mod prop_two_servers;
mod witness;
