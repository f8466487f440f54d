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
const LOST: Duration = Duration::from_millis(500);
/// Added to an operation's own timeout, if it has one, before the answer counts as overdue.
const LONG: Duration = Duration::from_secs(60);

impl State {
    pub(super) fn ask(&mut self, resource: &ResourceName, ask: RequestKind) {
        let Some(order) = self.resource_request(resource, ask) else { return };
        if matches!(ask, RequestKind::Start | RequestKind::Reload) {
            let addresses = order.environment.get(ADDRESSES).cloned().unwrap_or_default();
            self.addresses.insert(resource.clone(), addresses);
        }
        let at = self.context.ports.clock.now();
        self.asked.insert(resource.clone(), PendingRequest { ask, at, again: false });
        let key = (self.group.clone(), resource.clone());
        let agent = self.shared.agents.ensure(&self.context, &key, Role::of(&order.kind), &self.tell);
        // If the actor has not started yet, the request is repeated once it has.
        agent.cast(match ask {
            RequestKind::Probe => ResourceMsg::Probe(order),
            RequestKind::Start => ResourceMsg::Start(order),
            RequestKind::Reload => ResourceMsg::Reload(order),
            RequestKind::Stop => ResourceMsg::Stop(order),
        });
    }

    /// Repeats requests whose actor is missing or whose answer is long overdue, because a message to an actor
    /// that is starting or being replaced is lost. The operations are idempotent.
    pub(super) fn ask_again(&mut self) {
        let now = self.context.ports.clock.now();
        // A start that waits for a link has no timeout.
        let waits = |resource: &ResourceName| self.life.lack().is_some_and(|(name, _)| name == resource);
        let is_lost = |(resource, asked): &(&ResourceName, &PendingRequest)| {
            let key = (self.group.clone(), (*resource).clone());
            let patience = self.answer_timeout(resource, asked.ask);
            let since = now.since(asked.at);
            let overdue = since > patience && !waits(resource);
            asked.again || overdue || since > LOST && self.shared.agents.actor(&key).is_none()
        };
        let lost: Vec<(ResourceName, RequestKind)> = self
            .asked
            .iter()
            .filter(is_lost)
            .map(|(resource, asked)| (resource.clone(), asked.ask))
            .collect();
        for (resource, ask) in lost {
            tracing::warn!(group = %self.group, %resource, ?ask, "no answer; asking again");
            self.ask(&resource, ask);
        }
    }

    /// Passes address changes to running programs that read their listen addresses from a file.
    pub(super) fn follow_addresses(&mut self) {
        if !self.begun || self.releasing.is_some() || self.is_suspended() {
            return;
        }
        let resources = self.life.config().resources.iter();
        let told = resources.filter(|(_, resource)| EndPointsFile::of(resource).is_some());
        let told: Vec<ResourceName> = told.map(|(name, _)| name.clone()).collect();
        if told.is_empty() {
            return;
        }
        let now = address_list(&addresses_of(&self.context.state(), &self.group, self.context.me()));
        for resource in told {
            // Also when the last addresses are unknown, after a restart of this actor.
            if !self.asked.contains_key(&resource) && self.addresses.get(&resource) != Some(&now) {
                self.on_event(Event::OtherAddresses(resource));
            }
        }
    }

    /// When an answer is overdue: the operation's timeout, the same again for killing it, and a margin.
    fn answer_timeout(&self, resource: &ResourceName, ask: RequestKind) -> Duration {
        let config = self.life.config().resources.get(resource);
        let (start, stop) = config.map(|config| config.kind.limits()).unwrap_or_default();
        let limit = match ask {
            RequestKind::Probe => Duration::ZERO,
            RequestKind::Start | RequestKind::Reload => start,
            RequestKind::Stop => stop,
        };
        limit * 2 + LONG
    }

    fn resource_request(&self, resource: &ResourceName, ask: RequestKind) -> Option<ResourceRequest> {
        let config = if ask == RequestKind::Reload { self.life.wanted() } else { self.life.config() };
        let (registry, me) = (self.context.state(), self.context.me());
        let of = config.resources.get(resource)?;
        // Apart from its end points, such a program keeps the configuration that it was started with.
        let runs = self.life.config().resources.get(resource).filter(|_| EndPointsFile::of(of).is_some());
        let kind = registry.as_run(runs.unwrap_or(of).kind.on(me), me);
        let previous = registry.groups.get(&self.group).and_then(|g| g.ownership.value.previous.clone());
        let mut environment = variables(&CallContext {
            group: &self.group,
            config,
            resource,
            server: self.context.me(),
            epoch: self.epoch,
            event: self.event,
            previous: previous.as_ref(),
            stopping: self.releasing.as_ref(),
            restarting: self.life.is_restarting(resource),
            with_group: self.life.restarts_whole_group(),
            after: registry.after_stop(self.context.me()),
            returned: false,
            addresses: addresses_of(&registry, &self.group, self.context.me()),
        });
        environment.extend(registry.told_of_roles(&kind, resource, me));
        if OcfAgent::of(kind.type_name()).is_some() {
            let needs = self.life.order().all_needs(resource).into_iter().map(ResourceName::as_str);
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
