//! Network tests between hosts in network namespaces, which need root, and tests of the installed agents.

#![allow(clippy::unwrap_used)]

mod address_conflicts;
mod address_hosts;
mod address_interfaces;
mod agent_metadata;
mod echo_hosts;
mod netns;
