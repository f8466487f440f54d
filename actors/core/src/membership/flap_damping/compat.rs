//! The former filter of servers, kept only because its paths are public. It ignores placement constraints; use
//! [`crate::placement::plan::decide_damped`].

use std::collections::BTreeSet;

use crate::{
    ids::ServerName,
    registry::{State, state::Target},
};

/// A group whose desired state is online.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted<'a> {
    /// The servers that may run it.
    pub servers: &'a [ServerName],
    /// It has no owner.
    pub free: bool,
    /// The destination of a requested move.
    pub chosen: Option<&'a ServerName>,
}

impl<'a> Wanted<'a> {
    pub fn all(registry: &'a State) -> impl Iterator<Item = Self> {
        let wanted = registry.groups.values().filter(|entry| entry.target.value == Target::Online);
        wanted.filter_map(|entry| {
            let ownership = &entry.ownership.value;
            let vacate = ownership.release.as_ref().or(ownership.vacated.as_ref());
            Some(Self {
                servers: &entry.config.as_ref()?.value.servers,
                free: ownership.owner.is_none(),
                chosen: vacate.and_then(|vacate| vacate.to.as_ref()),
            })
        })
    }
}

/// The servers in `fit` that may be given groups: those that are not damped, and damped ones that an unowned
/// group needs or that a move names.
#[must_use]
pub fn workers<'a>(
    fit: BTreeSet<ServerName>,
    resting: &BTreeSet<ServerName>,
    wanted: impl Iterator<Item = Wanted<'a>>,
) -> BTreeSet<ServerName> {
    if fit.is_disjoint(resting) {
        return fit;
    }
    let undamped: BTreeSet<ServerName> = fit.difference(resting).cloned().collect();
    let mut workers = undamped.clone();
    for group in wanted {
        workers.extend(group.chosen.filter(|chosen| fit.contains(*chosen)).cloned());
        if group.free && !group.servers.iter().any(|server| undamped.contains(server)) {
            workers.extend(group.servers.iter().filter(|server| fit.contains(*server)).cloned());
        }
    }
    workers
}
