//! Builds the requests to a group's resource actors, and repeats those that go unanswered.

use std::time::Duration;

use tasuki_core::{
    group::{
        cleanup::NEEDS,
        end_points::EndPointsFile,
        environment::{ADDRESSES, CallContext, address_list, variables},
        lifecycle::Event,
    },
    ids::ResourceName,
    placement::dependency::addresses_of,
    time::Timestamp,
    types::OcfAgent,
};

use super::State;
use crate::{
    ohas::crs::agents::{Role, resource_actor::ResourceMsg},
    ports::ResourceRequest,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    Probe,
    Start,
    Reload,
    Stop,
}

/// An unanswered request.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingRequest {
    pub ask: RequestKind,
    pub at: Timestamp,
    /// The answer was inconclusive: repeat at the next tick.
    pub again: bool,
}

/// A resource actor that has not started within this time is assumed lost.
const ACTOR_START_TIMEOUT: Duration = Duration::from_millis(500);
/// Added to an operation's own timeout, if it has one, before the answer counts as overdue.
const REPLY_GRACE: Duration = Duration::from_secs(60);

impl State {
    pub(super) fn send_request(&mut self, resource: &ResourceName, send_request: RequestKind) {
        let Some(request) = self.resource_request(resource, send_request) else { return };
        if matches!(send_request, RequestKind::Start | RequestKind::Reload) {
            let addresses = request.environment.get(ADDRESSES).cloned().unwrap_or_default();
            self.addresses.insert(resource.clone(), addresses);
        }
        let at = self.context.ports.clock.now();
        self.pending.insert(resource.clone(), PendingRequest { ask: send_request, at, again: false });
        let key = (self.group.clone(), resource.clone());
        let agent = self.shared.agents.ensure(&self.context, &key, Role::of(&request.kind), &self.sink);
        // If the actor has not started yet, the request is repeated once it has.
        agent.cast(match send_request {
            RequestKind::Probe => ResourceMsg::Probe(request),
            RequestKind::Start => ResourceMsg::Start(request),
            RequestKind::Reload => ResourceMsg::Reload(request),
            RequestKind::Stop => ResourceMsg::Stop(request),
        });
    }

    /// Repeats requests whose actor is missing or whose answer is long overdue, because a message to an actor
    /// that is starting or being replaced is lost. The operations are idempotent.
    pub(super) fn resend_requests(&mut self) {
        let now = self.context.ports.clock.now();
        // A start that waits for a link has no timeout.
        let waits = |resource: &ResourceName| self.lifecycle.lack().is_some_and(|(name, _)| name == resource);
        let is_lost = |(resource, asked): &(&ResourceName, &PendingRequest)| {
            let key = (self.group.clone(), (*resource).clone());
            let timeout = self.reply_timeout(resource, asked.ask);
            let since = now.since(asked.at);
            let overdue = since > timeout && !waits(resource);
            asked.again || overdue || since > ACTOR_START_TIMEOUT && self.shared.agents.actor(&key).is_none()
        };
        let lost: Vec<(ResourceName, RequestKind)> = self
            .pending
            .iter()
            .filter(is_lost)
            .map(|(resource, asked)| (resource.clone(), asked.ask))
            .collect();
        for (resource, ask) in lost {
            tracing::warn!(group = %self.group, %resource, ?ask, "no answer; asking again");
            self.send_request(&resource, ask);
        }
    }

    /// Passes address changes to running programs that read their listen addresses from a file.
    pub(super) fn update_addresses(&mut self) {
        if !self.begun || self.releasing.is_some() || self.is_suspended() {
            return;
        }
        let resources = self.lifecycle.config().resources.iter();
        let listeners = resources.filter(|(_, resource)| EndPointsFile::of(resource).is_some());
        let listeners: Vec<ResourceName> = listeners.map(|(name, _)| name.clone()).collect();
        if listeners.is_empty() {
            return;
        }
        let registry = self.context.state();
        let now =
            address_list(&addresses_of(&registry, registry.current_name(&self.group), self.context.me()));
        for resource in listeners {
            // Also when the last addresses are unknown, after a restart of this actor.
            if !self.pending.contains_key(&resource) && self.addresses.get(&resource) != Some(&now) {
                self.on_event(Event::OtherAddresses(resource));
            }
        }
    }

    /// When an answer is overdue: the operation's timeout, the same again for killing it, and a margin.
    fn reply_timeout(&self, resource: &ResourceName, ask: RequestKind) -> Duration {
        let config = self.lifecycle.config().resources.get(resource);
        let (start, stop) = config.map(|config| config.kind.limits()).unwrap_or_default();
        let limit = match ask {
            RequestKind::Probe => Duration::ZERO,
            RequestKind::Start | RequestKind::Reload => start,
            RequestKind::Stop => stop,
        };
        limit * 2 + REPLY_GRACE
    }

    fn resource_request(&self, resource: &ResourceName, ask: RequestKind) -> Option<ResourceRequest> {
        let config =
            if ask == RequestKind::Reload { self.lifecycle.wanted() } else { self.lifecycle.config() };
        let (registry, me) = (self.context.state(), self.context.me());
        let of = config.resources.get(resource)?;
        // Apart from its end points, such a program keeps the configuration that it was started with.
        let runs =
            self.lifecycle.config().resources.get(resource).filter(|_| EndPointsFile::of(of).is_some());
        let kind = registry.as_run(runs.unwrap_or(of).kind.on(me), me);
        let previous =
            registry.group_created_as(&self.group).and_then(|g| g.ownership.value.previous.clone());
        let mut environment = variables(&CallContext {
            group: &self.group,
            config,
            resource,
            server: self.context.me(),
            epoch: self.epoch,
            event: self.event,
            previous: previous.as_ref(),
            stopping: self.releasing.as_ref(),
            restarting: self.lifecycle.is_restarting(resource),
            with_group: self.lifecycle.restarts_whole_group(),
            after: registry.after_stop(self.context.me()),
            returned: false,
            addresses: addresses_of(&registry, registry.current_name(&self.group), self.context.me()),
        });
        environment.extend(registry.told_of_roles(&kind, resource, me));
        if OcfAgent::of(kind.type_name()).is_some() {
            let needs = self.lifecycle.order().all_needs(resource).into_iter().map(ResourceName::as_str);
            environment.insert(NEEDS.to_owned(), needs.collect::<Vec<_>>().join(" "));
        }
        let at_lease_end = config.on_quorum_loss.of(kind.only_reads());
        let after_loss = registry.is_after_loss(self.event);
        let (group, resource) = (self.group.clone(), resource.clone());
        Some(ResourceRequest {
            group,
            resource,
            epoch: self.epoch,
            kind,
            environment,
            at_lease_end,
            after_loss,
        })
    }
}
