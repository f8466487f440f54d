//! What the resource actors and the drift actor of one node share.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tasuki_core::{
    group::{
        environment::{CallContext, variables},
        foreign_mounts::scanned_disk,
    },
    ids::{Epoch, GroupName, ResourceName},
    internal::call_context::plain_start,
    placement::dependency::addresses_of,
    registry::{State, drift::Drift},
};
use tokio::{
    sync::{OnceCell, watch},
    time::Instant,
};

use crate::{context::Context, ports::ResourceRequest};

/// The longest that the starts of one group wait for the other servers' probes.
pub(crate) const MAX_PROBE_WAIT: Duration = Duration::from_secs(10);
/// A wait that began longer ago belongs to an earlier start of the group.
const WAIT_EXPIRY: Duration = Duration::from_secs(60);

/// The resources whose strays were stopped. Several starts wait for that, and one of them does it.
type StoppedStrays = Arc<OnceCell<BTreeSet<ResourceName>>>;

#[derive(Default)]
pub struct LocalDrift {
    /// The findings about the resources that this server owns.
    pub(crate) owned: watch::Sender<BTreeMap<(GroupName, ResourceName), Drift>>,
    /// Changes when a maintenance begins or ends.
    pub(crate) maintenance: watch::Sender<()>,
    /// The resources whose stray is being stopped here.
    stopping: watch::Sender<BTreeSet<ResourceName>>,
    /// Since when each group's starts have been waiting for probes.
    waiting: Mutex<BTreeMap<GroupName, Instant>>,
    /// For each group, the last ownership here, and whether its local strays have been stopped.
    strays_stopped: Mutex<BTreeMap<GroupName, (Epoch, StoppedStrays)>>,
}

/// Keeps this server's resource actors away from a resource while its stray is being stopped.
pub(crate) struct StrayStop<'a>(&'a LocalDrift, ResourceName);

impl Drop for StrayStop<'_> {
    fn drop(&mut self) {
        self.0.stopping.send_if_modified(|stopping| stopping.remove(&self.1));
    }
}

impl LocalDrift {
    /// `None` if it is being stopped already. Check the ownership afterwards: a resource actor sees its ownership
    /// first and this second, so one of the two gives way.
    pub(crate) fn begin_stop(&self, resource: &ResourceName) -> Option<StrayStop<'_>> {
        let is_new = self.stopping.send_if_modified(|stopping| stopping.insert(resource.clone()));
        is_new.then(|| StrayStop(self, resource.clone()))
    }

    pub(crate) async fn until_stray_has_stopped(&self, resource: &ResourceName) {
        let mut stopping = self.stopping.subscribe();
        let _never_closed = stopping.wait_for(|all| !all.contains(resource)).await.is_ok();
    }

    /// Set once the group's strays on this server have been stopped for this ownership.
    pub(crate) fn strays_stopped(&self, group: &GroupName, epoch: Epoch) -> StoppedStrays {
        let mut all = self.strays_stopped.lock().unwrap_or_else(PoisonError::into_inner);
        let known = all.entry(group.clone()).or_insert_with(|| (epoch, Arc::default()));
        if known.0 != epoch {
            *known = (epoch, Arc::default());
        }
        known.1.clone()
    }

    /// Whether a start of the group should go on waiting, given that probes are `outstanding`.
    pub(crate) fn waits_for_probes(&self, group: &GroupName, outstanding: bool) -> bool {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        if !outstanding {
            waiting.remove(group);
            return false;
        }
        let since = waiting.entry(group.clone()).or_insert_with(Instant::now);
        if since.elapsed() > WAIT_EXPIRY {
            *since = Instant::now();
        }
        since.elapsed() < MAX_PROBE_WAIT
    }
}

/// A shared disk whose reported foreign mount on this server has not provably ended. Without a lease, the server cannot
/// withdraw that report.
pub(crate) async fn remaining_foreign_mount(context: &Context, registry: &State) -> Option<ResourceName> {
    for (group, found) in &registry.drift.get(context.me())?.found {
        for resource in found.keys() {
            if scanned_disk(registry, group, resource, context.me()).is_some()
                && let Some(request) = stray_request(context, registry, group, resource)
                && context.ports.agent.has_foreign_mount(&request, true).await.unwrap_or(true)
            {
                return Some(resource.clone());
            }
        }
    }
    None
}

/// The request with which this server probes or stops an instance that it did not start.
pub(crate) fn stray_request(
    context: &Context,
    registry: &State,
    group: &GroupName,
    resource: &ResourceName,
) -> Option<ResourceRequest> {
    let (entry, server) = (registry.groups.get(group)?, context.me());
    let (config, epoch) = (&entry.config.as_ref()?.value, entry.ownership.value.epoch);
    let kind = config.resources.get(resource)?.kind.on(server);
    let environment = variables(&CallContext {
        epoch,
        addresses: addresses_of(registry, group, server),
        ..plain_start(registry.original_name(group), config, resource, server)
    });
    Some(ResourceRequest {
        group: registry.original_name(group).clone(),
        resource: resource.clone(),
        epoch,
        at_lease_end: config.on_quorum_loss.of(kind.only_reads()),
        kind,
        environment,
        after_loss: false,
    })
}
