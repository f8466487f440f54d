//! What the resource agents are asked to [rehearse](tasuki_core::internal::rehearsal).

use std::collections::BTreeMap;

use tasuki_core::{
    config::GroupConfig,
    ids::{GroupName, ServerName},
    registry::State,
};

/// Everything that one server could be asked to start.
#[derive(Clone, Copy, Debug)]
pub struct Scope<'a> {
    /// The registry, as this server has applied it.
    pub state: &'a State,
    pub server: &'a ServerName,
    /// The groups that list this server, with its values in their resources. The instances of a resource are identical,
    /// so only one of them is here, and it may be another server's.
    pub groups: &'a BTreeMap<GroupName, GroupConfig>,
}
