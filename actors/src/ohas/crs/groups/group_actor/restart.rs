//! Carries out an operator's restart of one member. The request stays in the registry until it is finished, so it
//! outlasts the client and this actor.

use std::time::Duration;

use tasuki_core::{
    group::lifecycle::Event,
    registry::{
        Author, Command, State as Registry,
        state::{GroupState, ResourceState},
    },
};

use super::{State, operator_state::RestartProgress};
use crate::{propose::propose, task};

/// Delay before the end of a restart is proposed again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl State {
    pub(super) fn follow_restart(&mut self, registry: &Registry) {
        let name = registry.current_name(&self.group).clone();
        let wanted = registry.member_restart(&name).filter(|wanted| wanted.value.epoch == self.epoch);
        let Some(wanted) = wanted.filter(|_| self.begun) else { return };
        let (request, resource) = (wanted.modified, &wanted.value.resource);
        if self.restart.request != request {
            if self.is_suspended() {
                return;
            }
            self.restart = RestartProgress { request, reported: None };
            self.on_event(Event::Restart(resource.clone()));
        }
        // The group is online while a non-critical member starts.
        let is_starting = self
            .lifecycle
            .resources()
            .any(|(name, state, _)| name == resource && state == ResourceState::OnlinePending);
        let is_over = match self.lifecycle.state() {
            GroupState::OnlinePending => false,
            GroupState::Online if is_starting => false,
            _ => !self.lifecycle.is_restarting(resource),
        };
        // The client takes the outcome from the report, so that is committed first.
        let is_reported = !self.reporting.due && !self.reporting.under_way;
        let now = self.context.ports.clock.now();
        if !is_over || !is_reported || self.restart.reported.is_some_and(|at| now.since(at) < RETRY_DELAY) {
            return;
        }
        self.restart.reported = Some(now);
        let (context, command) = (self.context.clone(), Command::Restarted { group: self.name(), request });
        task::spawn(async move {
            let author = Author::Server(context.me().clone());
            if let Err(error) = propose(&context, author, command, None, Vec::new()).await {
                tracing::debug!(%error, "cannot commit the end of a restart; retrying");
            }
        });
    }
}
