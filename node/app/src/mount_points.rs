//! Refuses new configurations that nest the mount points of different groups, and warns of stored ones.

use tasuki_core::{
    config::{ClusterConfig, NestedMount},
    registry::State,
};

use super::{agent_check::problem, error::Problem};

pub const CODE: &str = "TSK-1080";

/// One problem for each nested pair. A pair that the registry has already is only a warning.
#[must_use]
pub fn problems(config: &ClusterConfig, registry: Option<&State>) -> Vec<Problem> {
    let stored = registry.map(stored).unwrap_or_default();
    let to_problem = |new: &NestedMount<'_>| {
        let is_stored = stored.iter().any(|old| (old.outer.1, old.inner.1) == (new.outer.1, new.inner.1));
        let remedy = "mount the disks side by side, or put them into one group".to_owned();
        problem(CODE, is_stored, new.to_string(), remedy)
    };
    NestedMount::all(config.groups.iter()).iter().map(to_problem).collect()
}

pub(crate) fn warnings(state: &State) -> impl Iterator<Item = String> {
    stored(state).into_iter().map(|nested| format!("{CODE}: {nested}"))
}

fn stored(state: &State) -> Vec<NestedMount<'_>> {
    NestedMount::all(
        state.groups.iter().filter_map(|(name, entry)| Some((name, &entry.config.as_ref()?.value))),
    )
}
