//! The change history of one name: a server, group, instance, resource, pool, type or monitor.

mod names;

use std::collections::BTreeSet;

use tasuki_core::{
    config::instances,
    events::EventLog,
    ids::GroupName,
    registry::{Change, Key},
};

pub use self::names::units_named;
pub(crate) use self::names::unknown_name;
use super::{App, AppError, Caller, Role, registry::HISTORY_SHOWN};

/// The object name in a key: the segment after the kind.
fn object_name(key: &Key) -> Option<String> {
    let path = key.to_string();
    let mut parts = path.split('/');
    let kind = parts.next()?;
    (kind != "cluster").then(|| parts.next().map(str::to_owned))?
}

impl App {
    /// The events of the history and of the alerts.
    ///
    /// # Errors
    /// Not allowed.
    pub fn events(&self, by: &Caller) -> Result<EventLog, AppError> {
        by.must_be(Role::Viewer)?;
        Ok(self.redacted().events().clone())
    }

    /// The newest changes to the named object, oldest first; to all objects if `name` is empty.
    ///
    /// # Errors
    /// Not allowed, or the name is neither in the registry nor in its history.
    pub fn history(&self, by: &Caller, name: &str, limit: Option<usize>) -> Result<Vec<Change>, AppError> {
        by.must_be(Role::Viewer)?;
        if name.is_empty() {
            return self.registry_history(by, "", limit);
        }
        let state = self.state_for_display();
        let mut names: BTreeSet<String> = units_named(&state, name).iter().map(ToString::to_string).collect();
        names.insert(name.to_owned());
        let of_name = |key: &Key| {
            object_name(key).is_some_and(|found| {
                names.contains(&found)
                    // Instances that no longer exist.
                    || instances::resource_of(&GroupName::new(found)).is_some_and(|r| r.as_str() == name)
            })
        };
        let about = |change: &&std::sync::Arc<Change>| change.keys.iter().any(of_name);
        let newest = state.history.iter().rev().filter(about).take(limit.unwrap_or(HISTORY_SHOWN));
        let mut changes: Vec<Change> = newest.map(|change| Change::clone(change)).collect();
        if changes.is_empty() && !state.keys().iter().any(of_name) {
            return Err(unknown_name(name));
        }
        changes.reverse();
        Ok(changes)
    }
}
