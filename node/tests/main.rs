//! Tests of the front ends against a fake registry, one file per subject.

#![allow(clippy::unwrap_used)]

mod grpc;
mod support;

mod access;
mod alerts;
mod cli_cluster;
mod cli_compat;
mod cli_compat_crs;
mod cli_config;
mod cli_help;
mod cli_idempotent;
mod cli_impact;
mod cli_import;
mod cli_input;
mod cli_maintenance;
mod cli_monitor;
mod cli_resource;
mod cli_usage;
mod cli_watch;
mod clocks;
mod completion;
mod config_comments;
mod convert;
mod convert_engine;
mod event_watch;
mod grpc_docs;
mod grpc_requests;
mod grpc_roles;
mod incidents;
mod joining;
mod log_collect;
mod names;
mod names_link;
mod postgresql;
mod postponed;
mod receivers;
mod reflection;
mod resource_golden;
mod resource_log;
mod secrets;
mod status_golden;
mod surface_parity;
mod verdict;
mod web;
mod what_if;
mod wording;
