//! Availability checks on behalf of other servers. While a group's owner lacks an external prerequisite, each
//! other candidate reports whether it lacks it too. The leader moves the group only to a server that has it.

use std::{collections::BTreeMap, sync::Arc};

use tasuki_core::{
    config::{AtLeaseEnd, GroupConfig, ResourceKind},
    ids::{Epoch, GroupName, ResourceName, Revision},
    registry::{Author, Command, State},
};
use tokio::{
    sync::{Notify, watch},
    task::{JoinHandle, JoinSet},
};

use crate::{context::Context, ports::ResourceRequest, propose::propose, status::RegistryError, task};

/// Identifies a reported outage by group, epoch, resource and first revision. A recurrence is a new outage
/// and needs new answers.
type OutageKey = (GroupName, Epoch, ResourceName, Revision);
/// Watches a missing local prerequisite.
type Missing = watch::Receiver<Option<String>>;

/// The checks that this server runs for other servers' groups.
#[derive(Default)]
pub(super) struct AvailabilityChecks(BTreeMap<OutageKey, JoinHandle<()>>);

impl Drop for AvailabilityChecks {
    fn drop(&mut self) {
        self.0.values().for_each(JoinHandle::abort);
    }
}

impl AvailabilityChecks {
    /// Runs one check for each group that lacks a prerequisite elsewhere and could run here, and cancels the
    /// rest.
    pub(super) fn reconcile(&mut self, context: &Arc<Context>, registry: &State) {
        let outage = registry.lacking.iter().filter_map(|(group, report)| {
            let entry = registry.groups.get(group)?;
            let (config, owner) = (&entry.config.as_ref()?.value, entry.ownership.value.owner.as_ref()?);
            let asked = owner != context.me() && config.servers.contains(context.me());
            asked.then(|| {
                ((group.clone(), report.value.epoch, report.value.resource.clone(), report.created), config)
            })
        });
        let outage: BTreeMap<OutageKey, &GroupConfig> = outage.collect();
        self.0.retain(|known, task| {
            let keep = outage.contains_key(known) && !task.is_finished();
            if !keep {
                task.abort();
            }
            keep
        });
        for (outage, config) in outage {
            self.0.entry(outage.clone()).or_insert_with(|| {
                let requests = resource_requests(context, config, &outage);
                let missing: Vec<Missing> =
                    requests.filter_map(|request| context.ports.agent.missing(&request)).collect();
                task::spawn(check_availability(context.clone(), outage, missing))
            });
        }
    }
}

/// The requests that the group's floating IP addresses would make on this server.
fn resource_requests<'a>(
    context: &'a Context,
    config: &'a GroupConfig,
    (group, epoch, ..): &'a OutageKey,
) -> impl Iterator<Item = ResourceRequest> + 'a {
    let addresses = config.resources.iter().filter(|(_, of)| matches!(of.kind, ResourceKind::FloatingIp(_)));
    addresses.map(move |(name, resource)| ResourceRequest {
        group: group.clone(),
        resource: name.clone(),
        epoch: *epoch,
        kind: resource.kind.on(context.me()),
        environment: BTreeMap::new(),
        at_lease_end: AtLeaseEnd::Stop,
        after_loss: false,
    })
}

async fn check_availability(
    context: Arc<Context>,
    (group, epoch, resource, _): OutageKey,
    mut missing: Vec<Missing>,
) {
    let changed = Arc::new(Notify::new());
    let mut watchers = JoinSet::new();
    for one in &missing {
        let (mut one, changed) = (one.clone(), changed.clone());
        watchers.spawn(async move {
            while one.changed().await.is_ok() {
                changed.notify_one();
            }
        });
    }
    let mut reported = None;
    loop {
        // The local observation must be newer than the owner's: the servers on a switch lose and regain their
        // links at slightly different times.
        tokio::time::sleep(context.timing().path_lost).await;
        let what = missing.iter_mut().find_map(|one| one.borrow_and_update().clone());
        if reported.as_ref() != Some(&what) {
            let (server, group, resource) = (context.me().clone(), group.clone(), resource.clone());
            let author = Author::Server(server.clone());
            let command = Command::Lacks { group, epoch, resource, server, what: what.clone() };
            match propose(&context, author, command, None, Vec::new()).await {
                Ok(_) => reported = Some(what),
                Err(RegistryError::Refused(_)) => return, // the outage is over
                Err(_) => continue,                       // there is no leader now
            }
        }
        changed.notified().await;
    }
}
