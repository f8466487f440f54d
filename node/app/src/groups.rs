//! Operations on failover groups.

use std::time::Duration;

use tasuki_actors::handle::Accepted;
use tasuki_core::{
    config::instances::resource_of,
    ids::{GroupName, ServerName},
    membership::lease::takeover,
    registry::{Command, State},
};

use super::{
    App, AppError, Caller, Role,
    error::Kind,
    explain::{self, Explanation},
    status::{self, GroupStatus},
    wall_after,
};

impl App {
    /// Every group, as applied on this server. Omits the instances of standalone resources.
    ///
    /// # Errors
    /// Not allowed.
    pub fn group_list(&self, by: &Caller) -> Result<Vec<GroupStatus>, AppError> {
        by.must_be(Role::Viewer)?;
        let (state, view, node) = (self.state_for_display(), self.node.view(), self.node.status());
        let silent = status::SilentServers::of(&state, &view, &node);
        Ok(state
            .groups
            .iter()
            .filter(|(name, _)| resource_of(name).is_none())
            .map(|(name, entry)| {
                status::group_with_monitors(&state, name, entry)
                    .with_wait(&state, &silent)
                    .with_quorum_loss(&node)
            })
            .collect())
    }

    /// One group, as applied on this server.
    ///
    /// # Errors
    /// Not allowed, or no such group.
    pub fn group_status(&self, by: &Caller, group: &GroupName) -> Result<GroupStatus, AppError> {
        by.must_be(Role::Viewer)?;
        let state = self.state_for_display();
        let entry = state
            .groups
            .get(group)
            .ok_or_else(|| AppError::NotFound { kind: Kind::Group, name: group.to_string() })?;
        let (view, node) = (self.node.view(), self.node.status());
        Ok(status::group_with_monitors(&state, group, entry)
            .with_wait(&state, &status::SilentServers::of(&state, &view, &node))
            .with_quorum_loss(&node))
    }

    /// Sets a group's desired state to online. `because` is the operator's reason, or empty.
    ///
    /// # Errors
    /// Not allowed, refused, no quorum.
    pub async fn group_start(
        &self,
        by: &Caller,
        group: GroupName,
        on: Option<ServerName>,
        because: String,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        let command = takeover::start_command(&self.state_for_display(), group, on);
        self.propose_with_reason(by, command, because).await
    }

    /// Sets a group's desired state to offline. `force` allows dependent groups to stop too.
    ///
    /// # Errors
    /// Not allowed, refused, no quorum.
    pub async fn group_stop(
        &self,
        by: &Caller,
        group: GroupName,
        force: bool,
        because: String,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        self.propose_with_reason(by, Command::StopGroup { group, force }, because).await
    }

    /// Requests a switchover. `force` allows dependent groups to stop.
    ///
    /// # Errors
    /// Not allowed, refused, no quorum.
    pub async fn group_move(
        &self,
        by: &Caller,
        group: GroupName,
        to: Option<ServerName>,
        force: bool,
        because: String,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        if let Some(to) = &to {
            self.make_synchronous(by, &group, to).await;
        }
        self.checkpoint_before_move(by, &group, to.as_ref()).await;
        self.propose_with_reason(by, Command::MoveGroup { group, to, force }, because).await
    }

    /// Restarts a group on its server. `force` allows dependent groups to stop that would not return with it.
    ///
    /// # Errors
    /// Not allowed, refused, no quorum.
    pub async fn group_restart(
        &self,
        by: &Caller,
        group: GroupName,
        force: bool,
        because: String,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        self.propose_with_reason(by, Command::Restart { group, member: None, force }, because).await
    }

    /// Puts a group in maintenance, for `span` or until it is ended. With `end` it ends the maintenance.
    ///
    /// # Errors
    /// Not allowed, both `span` and `end` are given, refused, no quorum.
    pub async fn group_maintenance(
        &self,
        by: &Caller,
        group: GroupName,
        span: Option<Duration>,
        end: bool,
        because: String,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        let command = match (end, span) {
            (false, span) => Command::BeginMaintenance { group, until: span.map(wall_after) },
            (true, None) => Command::EndMaintenance { group },
            (true, Some(_)) => {
                return Err(AppError::Invalid(
                    "give either the length of a maintenance or its end".to_owned(),
                ));
            }
        };
        self.propose_with_reason(by, command, because).await
    }

    /// Sets a group's failure counters to zero.
    ///
    /// # Errors
    /// Not allowed, no such group, no quorum.
    pub async fn group_reset(&self, by: &Caller, group: GroupName) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        self.propose(by, Command::ResetFailures { group }).await
    }

    /// Explains the placement of the groups and instances that a name matches.
    ///
    /// # Errors
    /// Not allowed, or the name is unknown.
    pub fn explain_named(&self, by: &Caller, name: &str) -> Result<Vec<Explanation>, AppError> {
        by.must_be(Role::Viewer)?;
        let state = self.state_for_display();
        let all = explain::explain_named(&state, name)?;
        Ok(all.into_iter().map(|one| self.with_reachability(&state, one)).collect())
    }

    /// Explains a group's placement.
    ///
    /// # Errors
    /// Not allowed, or no such group.
    pub fn explain(&self, by: &Caller, group: &GroupName) -> Result<Explanation, AppError> {
        by.must_be(Role::Viewer)?;
        let state = self.state_for_display();
        Ok(self.with_reachability(&state, explain::explain(&state, group)?))
    }

    /// Corrects an explanation from the registry by which servers this one reaches.
    fn with_reachability(&self, state: &State, mut explanation: Explanation) -> Explanation {
        let (view, node) = (self.node.view(), self.node.status());
        explanation.group =
            explanation.group.with_wait(state, &status::SilentServers::of(state, &view, &node));
        explanation.with_quorum_loss(state, &view, &node)
    }
}
