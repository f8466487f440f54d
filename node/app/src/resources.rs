//! Standalone resources: their status, and starting, stopping and moving their instances. [`super::edits`]
//! adds and changes them.

pub mod choice;
pub mod error;
pub mod log;
mod non_critical;
mod restart;
mod satisfied;
pub mod view;

use serde::{Deserialize, Serialize};
use tasuki_core::{
    ids::{GroupName, ResourceName, Revision, ServerName},
    registry::{Author, Command, Proposal, Reply, State, apply},
};

pub use self::error::ResourceError;
use self::{
    choice::{ChosenInstance, Unit},
    non_critical::NonCritical,
    view::ResourceView,
};
use super::{App, AppError, Caller, Role, wall_now};

/// An instance for which a request was accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AffectedInstance {
    /// The instance: `db#1`.
    pub unit: GroupName,
    /// The revision that accepted it.
    pub revision: Revision,
    /// Its previous server.
    pub from: Option<ServerName>,
    /// The server that it is bound to, if that is down. It starts when the server is up.
    pub waits_for: Option<ServerName>,
}

impl App {
    /// One resource or all, as applied on this server.
    ///
    /// # Errors
    /// Not allowed, or no such resource.
    pub fn resource_status(
        &self,
        by: &Caller,
        name: Option<&ResourceName>,
    ) -> Result<Vec<ResourceView>, AppError> {
        by.must_be(Role::Viewer)?;
        let state = self.state_for_display();
        let Some(name) = name else { return Ok(view::all(&state, wall_now())) };
        match view::one(&state, name, wall_now()) {
            Some(view) => Ok(vec![view]),
            None => Err(no_such_resource(&state, name).into()),
        }
    }

    /// Starts every stopped instance, or only the one on a server, or a non-critical member of a group.
    ///
    /// # Errors
    /// Not allowed, no such resource, nothing to start, refused, no quorum.
    pub async fn resource_start(
        &self,
        by: &Caller,
        name: &ResourceName,
        on: Option<&ServerName>,
    ) -> Result<Vec<AffectedInstance>, AppError> {
        by.must_be(Role::Operator)?;
        let state = self.node.read().await?;
        if let Some(member) = NonCritical::find(&state, name) {
            let (chosen, command) = (member.chosen(on)?, member.start()?);
            return self.submit_for_instances(by, &state, name, vec![chosen], |_| command.clone()).await;
        }
        let units = units(&state, name)?;
        if let Some(instances) = satisfied::start(&state, &units, on) {
            return Ok(instances);
        }
        let chosen = choice::to_start(name, &units, on)?;
        let start = |chosen: &ChosenInstance| Command::StartGroup {
            group: chosen.unit.clone(),
            on: chosen.to.clone(),
        };
        self.submit_for_instances(by, &state, name, chosen, start).await
    }

    /// Stops every running instance, or only the one on a server, or a non-critical member of a group.
    ///
    /// # Errors
    /// Not allowed, no such resource, nothing to stop, refused, no quorum.
    pub async fn resource_stop(
        &self,
        by: &Caller,
        name: &ResourceName,
        on: Option<&ServerName>,
        force: bool,
    ) -> Result<Vec<AffectedInstance>, AppError> {
        by.must_be(Role::Operator)?;
        let state = self.node.read().await?;
        if let Some(member) = NonCritical::find(&state, name) {
            let (chosen, command) = (member.chosen(on)?, member.stop(force)?);
            return self.submit_for_instances(by, &state, name, vec![chosen], |_| command.clone()).await;
        }
        let units = units(&state, name)?;
        if let Some(instances) = satisfied::stop(&state, &units, on) {
            return Ok(instances);
        }
        let chosen = choice::to_stop(name, &units, on)?;
        let stop = |chosen: &ChosenInstance| Command::StopGroup { group: chosen.unit.clone(), force };
        self.submit_for_instances(by, &state, name, chosen, stop).await
    }

    /// Moves one instance to another server.
    ///
    /// # Errors
    /// Not allowed, no such resource, an ambiguous instance, refused, no quorum.
    pub async fn resource_relocate(
        &self,
        by: &Caller,
        name: &ResourceName,
        from: Option<&ServerName>,
        to: Option<&ServerName>,
        force: bool,
    ) -> Result<Vec<AffectedInstance>, AppError> {
        by.must_be(Role::Operator)?;
        let state = self.node.read().await?;
        let units = units(&state, name)?;
        if let Some(instances) = satisfied::relocate(&state, &units, from, to) {
            return Ok(instances);
        }
        let chosen = choice::to_relocate(name, &units, from, to)?;
        let relocate = |chosen: &ChosenInstance| Command::MoveGroup {
            group: chosen.unit.clone(),
            to: chosen.to.clone(),
            force,
        };
        self.submit_for_instances(by, &state, name, vec![chosen], relocate).await
    }

    async fn submit_for_instances(
        &self,
        by: &Caller,
        state: &State,
        name: &ResourceName,
        chosen: Vec<ChosenInstance>,
        command: impl Fn(&ChosenInstance) -> Command,
    ) -> Result<Vec<AffectedInstance>, AppError> {
        let commands: Vec<Command> = chosen.iter().map(command).collect();
        let commands = self.vet(commands).await?;
        dry_run_commands(by, state, &commands)?;
        let mut acted = Vec::new();
        for (one, command) in chosen.into_iter().zip(commands) {
            let author = Author::Operator(by.name.clone());
            let accepted = match self.propose_as(author, command, None, Vec::new()).await {
                Ok(accepted) => accepted,
                Err(error) if acted.is_empty() => return Err(error),
                Err(error) => {
                    let because = format!("{error} ({})", error.code());
                    let done = acted.len();
                    return Err(ResourceError::Partly {
                        resource: name.clone(),
                        done,
                        unit: one.unit,
                        because,
                    }
                    .into());
                }
            };
            let down = |server: &ServerName| !state.presence(server).is_some_and(|presence| presence.up);
            acted.push(AffectedInstance {
                unit: one.unit,
                revision: accepted.revision,
                from: one.from,
                waits_for: one.bound.filter(down),
            });
        }
        Ok(acted)
    }
}

/// Dry-runs the commands in order on a copy of the registry, so that none is proposed if one would be
/// refused.
fn dry_run_commands(by: &Caller, state: &State, commands: &[Command]) -> Result<(), AppError> {
    let mut copy = state.clone();
    for command in commands {
        let proposal = Proposal {
            id: None,
            author: Author::Operator(by.name.clone()),
            at: wall_now(),
            lineage: copy.lineage.clone(),
            read: Vec::new(),
            reason: None,
            command: command.clone(),
        };
        if let Reply::Refused(refusal) = apply(&mut copy, &proposal) {
            return Err(refusal.into());
        }
    }
    Ok(())
}

/// The instances of a resource, by number.
///
/// # Errors
/// When there is no such resource outside the groups.
pub fn units(state: &State, name: &ResourceName) -> Result<Vec<Unit>, ResourceError> {
    let mut units: Vec<Unit> =
        state.groups.iter().filter_map(|(unit, entry)| Unit::of(unit, entry, name)).collect();
    units.sort_by_key(|unit| unit.number);
    if units.is_empty() && !state.definitions.contains_key(name) {
        return Err(no_such_resource(state, name));
    }
    Ok(units)
}

/// The error for a name that is not a standalone resource: it is a member of a group, or unknown.
pub(super) fn no_such_resource(state: &State, name: &ResourceName) -> ResourceError {
    let groups =
        || state.groups.iter().filter_map(|(unit, entry)| Some((unit, &entry.config.as_ref()?.value)));
    let member =
        groups().find(|(_, config)| config.instance.is_none() && config.resources.contains_key(name));
    if let Some((group, _)) = member {
        return ResourceError::MemberOf { resource: name.clone(), group: group.clone() };
    }
    let known = groups().flat_map(|(_, config)| config.resources.keys()).chain(state.definitions.keys());
    ResourceError::NoSuchResource {
        name: name.to_string(),
        nearest: nearest(name.as_str(), known.map(ResourceName::as_str)),
    }
}

/// The closest known name, as a suggestion.
pub(super) fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<String> {
    tasuki_config::nearest(name, known).map(str::to_owned)
}

// Former names.
#[doc(hidden)]
pub use self::AffectedInstance as Acted;
