//! The [evidence](crate::verdict) about single groups, which the web manager shows.

use std::collections::BTreeMap;

use crate::{
    config::WEB_GROUP,
    ids::GroupName,
    registry::State,
    verdict::{EvidenceKind, Observer, group::Assessor},
};

/// The evidence about each configured group. Unlike its service, a group is stopped only once no server may run it.
#[must_use]
pub fn assess_groups(state: &State, observer: &Observer) -> BTreeMap<GroupName, EvidenceKind> {
    let assessor = Assessor::new(state, observer);
    state.groups.keys().filter_map(|name| Some((name.clone(), assessor.observe(name)?.kind))).collect()
}

/// The sort key that puts the user's services first, in a list of groups or services that may be cut short.
#[must_use]
pub fn is_web_manager(name: &str) -> bool {
    name == WEB_GROUP
}
