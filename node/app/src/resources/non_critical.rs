//! Turns an operator's request on a non-critical member into a command. No side effects.

use tasuki_core::{
    group::order::GroupOrder,
    ids::{GroupName, ResourceName, ServerName},
    internal::{
        added_commands::AddedCommand,
        non_critical::{MemberPolicies, MemberPolicy, is_non_critical, member_policies},
    },
    registry::{
        Command, Refusal, State,
        state::{GroupEntry, ResourceState, Target},
    },
};

use super::{ResourceError, choice::ChosenInstance};
use crate::{AppError, error::Exit, status::current_report};

const CODE: &str = "TSK-1716";

/// A member with `critical = false`.
pub(super) struct NonCritical<'a> {
    name: &'a ResourceName,
    group: &'a GroupName,
    entry: &'a GroupEntry,
    order: GroupOrder,
    policies: MemberPolicies,
}

impl<'a> NonCritical<'a> {
    pub(super) fn find(state: &'a State, name: &'a ResourceName) -> Option<Self> {
        let mut groups = state.groups.iter().filter(|_| is_non_critical(state, name));
        groups.find_map(|(group, entry)| {
            let config = &entry.config.as_ref().filter(|it| it.value.resources.contains_key(name))?.value;
            Some(Self {
                name,
                group,
                entry,
                order: GroupOrder::of(config),
                policies: member_policies(state, config),
            })
        })
    }

    /// Its group, which must be on the server that the request names.
    pub(super) fn chosen(&self, on: Option<&ServerName>) -> Result<ChosenInstance, ResourceError> {
        let from = self.entry.ownership.value.owner.clone();
        match on.filter(|server| from.as_ref() != Some(*server)) {
            Some(server) => Err(ResourceError::NotOn { resource: self.name.clone(), server: server.clone() }),
            None => Ok(ChosenInstance { unit: self.group.clone(), to: None, from, bound: None }),
        }
    }

    pub(super) fn stop(&self, force: bool) -> Result<Command, AppError> {
        let (group, member) = (self.group.clone(), self.name.clone());
        let affected = self.order.with_dependents(std::slice::from_ref(self.name));
        let runs =
            |other: &&ResourceName| self.state_of(other).is_some_and(|it| it != ResourceState::Offline);
        if let Some(dependent) =
            affected.iter().filter(|other| **other != member).find(runs).filter(|_| !force)
        {
            let remedy = format!("stop {dependent} first, or add --force");
            return Err(refusal(format!("{dependent} depends on {member}, and would stop too"), remedy));
        }
        Ok(AddedCommand::StopMember { group, member, force }.into())
    }

    /// A member that has failed is tried at once.
    pub(super) fn start(&self) -> Result<Command, AppError> {
        let (group, member) = (self.group.clone(), self.name.clone());
        if self.entry.target.value == Target::Offline {
            return Err(Refusal::NotRunning(group).into());
        }
        self.check_needs()?;
        Ok(match self.state_of(self.name) {
            Some(ResourceState::OnlineFailure | ResourceState::OfflineFailure)
                if !self.is_stopped(self.name) =>
            {
                Command::Restart { group, member: Some(member), force: true }
            }
            _ => AddedCommand::StartMember { group, member }.into(),
        })
    }

    pub(super) fn check_restart(&self) -> Result<(), AppError> {
        if self.is_stopped(self.name) {
            return Err(refusal(format!("an operator has stopped {}", self.name), start_remedy(self.name)));
        }
        self.check_needs()
    }

    fn check_needs(&self) -> Result<(), AppError> {
        let Some(need) = self.order.all_needs(self.name).into_iter().find(|need| self.is_stopped(need))
        else {
            return Ok(());
        };
        Err(refusal(
            format!("{} depends on {need}, which an operator has stopped", self.name),
            start_remedy(need),
        ))
    }

    fn is_stopped(&self, member: &ResourceName) -> bool {
        self.policies.get(member) == Some(&MemberPolicy::Stopped)
    }

    fn state_of(&self, member: &ResourceName) -> Option<ResourceState> {
        Some(current_report(self.entry)?.resources.get(member)?.state)
    }
}

fn start_remedy(member: &ResourceName) -> String {
    format!("run `tasuki resource start {member}`")
}

fn refusal(message: String, remedy: String) -> AppError {
    AppError::Coded { code: CODE.to_owned(), message, remedy, exit: Exit::Refused }
}
