//! Finds the groups that an operator means by a name.

use tasuki_core::{
    config::instances,
    ids::{GroupName, ResourceName},
    registry::State,
};

use crate::{AppError, error::Exit};

/// The groups and instances that a name matches: a group, an instance, a resource with all its instances, or
/// a member of groups.
#[must_use]
pub fn units_named(state: &State, name: &str) -> Vec<GroupName> {
    let group = GroupName::from(name);
    if state.groups.contains_key(&group) {
        return vec![group];
    }
    let resource = ResourceName::from(name);
    let instance = |group: &&GroupName| instances::resource_of(group).as_ref() == Some(&resource);
    let found: Vec<GroupName> = state.groups.keys().filter(instance).cloned().collect();
    if !found.is_empty() || state.definitions.contains_key(&resource) {
        return found;
    }
    let has = |(_, entry): &(&GroupName, &tasuki_core::registry::state::GroupEntry)| {
        entry.config.as_ref().is_some_and(|config| config.value.resources.contains_key(&resource))
    };
    state.groups.iter().filter(has).map(|(name, _)| name.clone()).collect()
}

/// The error for an unknown name.
pub(crate) fn unknown_name(name: &str) -> AppError {
    AppError::Coded {
        code: "TSK-1726".to_owned(),
        message: format!("there is no object named {name}"),
        remedy: "`tasuki registry list` shows everything that has a name; names are case-sensitive"
            .to_owned(),
        exit: Exit::NotFound,
    }
}
