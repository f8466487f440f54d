//! Network tests between hosts in network namespaces. They need root.

#![allow(clippy::unwrap_used)]

mod address_conflicts;
mod address_hosts;
mod echo_hosts;
mod netns;
