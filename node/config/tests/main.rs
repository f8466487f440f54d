//! The integration tests of the configuration file: one program, with one module for each subject.

#![allow(clippy::unwrap_used)]

mod cloud;
mod docs;
mod edits;
mod fence;
mod files;
mod form;
mod golden;
mod isolation;
mod levels;
mod limits;
mod lsb;
mod mirror_level;
mod prefer_healthy;
mod properties;
mod ready;
mod recipes;
mod recovery_keys;
mod reference;
mod rewrite;
mod rules;
mod shadowing;
mod size;
mod start_policies;
mod telemetry;
mod typed;
mod witness;
