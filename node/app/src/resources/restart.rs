//! Restarts a member of a group, or the instances of a standalone resource.

use tasuki_core::{
    ids::{ResourceName, ServerName},
    registry::Command,
};

use super::{
    AffectedInstance, ResourceError,
    choice::{self, ChosenInstance},
    non_critical::NonCritical,
    units,
};
use crate::{App, AppError, Caller, Role};

impl App {
    /// Restarts a resource where it runs, or only on one server. `force` allows dependent groups to stop that
    /// would not return with it.
    ///
    /// # Errors
    /// Not allowed, no such resource, it does not run, refused, no quorum.
    pub async fn resource_restart(
        &self,
        by: &Caller,
        name: &ResourceName,
        on: Option<&ServerName>,
        force: bool,
    ) -> Result<Vec<AffectedInstance>, AppError> {
        by.must_be(Role::Operator)?;
        let state = self.node.read().await?;
        if let Some(member) = NonCritical::find(&state, name) {
            member.check_restart()?;
        }
        let (mut chosen, member) = match units(&state, name) {
            Err(ResourceError::MemberOf { group, .. }) => {
                let from = state.groups.get(&group).and_then(|entry| entry.ownership.value.owner.clone());
                if let Some(server) = on.filter(|server| from.as_ref() != Some(*server)) {
                    return Err(
                        ResourceError::NotOn { resource: name.clone(), server: server.clone() }.into()
                    );
                }
                (vec![ChosenInstance { unit: group, to: None, from, bound: None }], Some(name.clone()))
            }
            instances => (choice::to_stop(name, &instances?, on)?, None),
        };
        // If none runs, the registry's refusal says so.
        if chosen.iter().any(|one| one.from.is_some()) {
            chosen.retain(|one| one.from.is_some());
        }
        let restart = |one: &ChosenInstance| Command::Restart {
            group: one.unit.clone(),
            member: member.clone(),
            force,
        };
        self.submit_for_instances(by, &state, name, chosen, restart).await
    }
}
