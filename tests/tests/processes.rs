//! Tests with real processes on loopback, without root; one file per subject.

#![allow(clippy::unwrap_used)]

mod proc_alerts;
mod proc_alone;
mod proc_backup;
mod proc_bad_input;
mod proc_build;
mod proc_compat;
mod proc_compat_printed;
mod proc_engine;
mod proc_fence;
mod proc_fence_agents;
mod proc_grpc_examples;
mod proc_grpcurl;
mod proc_guard;
mod proc_hang;
mod proc_keys;
mod proc_kill_node;
mod proc_leaving;
mod proc_locks;
mod proc_logs;
mod proc_membership;
mod proc_metrics;
mod proc_non_critical;
mod proc_probes;
mod proc_rehearsal;
mod proc_requests;
mod proc_single;
mod proc_timeouts;
mod proc_timing;
mod proc_vote;
mod proc_web;
