//! Finishes the guard's work after a lease has expired (R42): unmounts shared disks, hands units back to systemd,
//! demotes instances, undoes settings and runs the stop commands of killed programs. The node starts even where that
//! fails, and blocks only the affected groups.

use std::{sync::Arc, time::Duration};

use tasuki_actors::ports::AgentError;
use tasuki_core::{
    group::cleanup::retry_interval,
    ids::{BootId, GroupName, ResourceName},
    registry::leftovers::Leftovers,
};
use tasuki_system::{guard::LeftoverFile, layout::Layout};
use tokio::{
    sync::{oneshot, watch},
    time::{sleep, timeout},
};

use super::{Agent as _, Name, SystemAgent};

/// The node's start waits this long for a cleanup that has neither ended nor failed.
const START_DELAY: Duration = Duration::from_secs(5);
/// How often the guard's list is read while it is not empty.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const STOPPING_DETAIL: &str = "its stop is still running";

/// The groups that are blocked on this server.
#[derive(Debug)]
pub(super) struct Blocked {
    groups: watch::Sender<Leftovers>,
    guard_file: LeftoverFile,
    /// A node that is restarted under a lease cannot tell a leftover from a running resource by its record.
    node_file: LeftoverFile,
}

impl Blocked {
    pub(super) fn new(layout: &Layout, boot: &BootId) -> Self {
        Self {
            groups: watch::Sender::default(),
            guard_file: LeftoverFile::of_guard(layout, boot.clone()),
            node_file: LeftoverFile::of_node(layout, boot.clone()),
        }
    }

    pub(super) fn groups(&self) -> Leftovers {
        self.groups.borrow().clone()
    }

    fn update(&self, update: impl FnOnce(&mut Leftovers)) {
        self.groups.send_modify(|groups| {
            let before = groups.len();
            update(groups);
            if groups.len() != before
                && let Err(error) = self.node_file.write(groups)
            {
                tracing::error!(%error, "the list of leftovers could not be written");
            }
        });
    }

    /// Follows the guard's list until it is empty. A deleted file is ignored, because the guard writes it
    /// again.
    fn follow_guard(&self) -> watch::Receiver<Leftovers> {
        let file = self.guard_file.clone();
        let (sender, receiver) = watch::channel(file.read().unwrap_or_default());
        tokio::spawn(async move {
            while !sender.borrow().is_empty() && !sender.is_closed() {
                sleep(POLL_INTERVAL).await;
                if let Some(left) = file.read() {
                    sender.send_replace(left);
                }
            }
        });
        receiver
    }
}

impl SystemAgent {
    /// For the start of a node, before it tells any other server that nothing runs here (R37). Without a lease,
    /// everything that has a record and is not exempt is a leftover. Returns once each group is clean or known to be blocked; the
    /// cleanup of the blocked ones goes on in the background.
    ///
    /// # Errors
    /// When the records cannot be read.
    pub async fn clean_up_leftovers(self: &Arc<Self>, has_lease: bool) -> Result<(), AgentError> {
        let of_guard = self.blocked.follow_guard();
        let mut left = self.blocked.node_file.read().unwrap_or_default();
        if !has_lease {
            for (group, resource) in self.recorded().await? {
                left.entry(group).or_default().insert(resource, STOPPING_DETAIL.to_owned());
            }
        }
        left.extend(of_guard.borrow().clone());
        self.blocked.update(|groups| groups.clone_from(&left));
        let first_attempts = left.into_keys().map(|group| {
            let (attempting, attempted) = oneshot::channel();
            tokio::spawn(self.clone().unblock(group, of_guard.clone(), attempting));
            attempted
        });
        let _the_slow_ones_are_blocked =
            timeout(START_DELAY, futures::future::join_all(first_attempts)).await;
        Ok(())
    }

    /// Drops `attempting` when the node's start need not wait for this group any more.
    async fn unblock(
        self: Arc<Self>,
        group: GroupName,
        mut of_guard: watch::Receiver<Leftovers>,
        attempting: oneshot::Sender<()>,
    ) {
        let mut attempting = Some(attempting);
        loop {
            let Some(left) = of_guard.borrow_and_update().get(&group).cloned() else { break };
            self.blocked.update(|groups| drop(groups.insert(group.clone(), left)));
            attempting.take();
            if of_guard.changed().await.is_err() {
                return; // the runtime is shutting down
            }
        }
        let mut failures = 0_u32;
        while let Err((resource, error)) = self.clean_group(&group).await {
            tracing::error!(%group, %resource, %error, "TSK-1506: a leftover resource could not be stopped");
            let why = error.to_string().chars().take(200).collect();
            self.blocked.update(|groups| drop(groups.insert(group.clone(), [(resource, why)].into())));
            attempting.take();
            failures = failures.saturating_add(1);
            sleep(retry_interval(failures)).await;
        }
        self.blocked.update(|groups| drop(groups.remove(&group)));
    }

    async fn clean_group(&self, group: &GroupName) -> Result<(), (ResourceName, AgentError)> {
        let settings = self.programs.settings().map_err(|error| ("exec".into(), error))?;
        for (_, resource) in settings.into_iter().filter(|(of, _)| of == group) {
            tracing::warn!(%group, %resource, "undoing a setting that outlived its lease");
            self.programs.clean(group, &resource).await.map_err(|error| (resource, error))?;
        }
        for (kind, agent) in &self.typed_agents {
            let recorded = agent.running().await.map_err(|error| ((*kind).into(), error))?;
            for (_, resource) in recorded.into_iter().filter(|(of, _)| of == group) {
                tracing::warn!(%group, %resource, "stopping a resource that outlived its lease");
                agent.clean(group, &resource).await.map_err(|error| (resource, error))?;
            }
        }
        // Last, because a watchdog may be waiting for the release of a disk.
        let killed = self.programs.pending_stops().map_err(|error| ("exec".into(), error))?;
        for (_, resource) in killed.into_iter().filter(|(of, _)| of == group) {
            self.programs.clean(group, &resource).await.map_err(|error| (resource, error))?;
        }
        Ok(())
    }

    async fn recorded(&self) -> Result<Vec<Name>, AgentError> {
        let mut all = [self.programs.settings()?, self.programs.pending_stops()?].concat();
        for agent in self.typed_agents.values() {
            all.extend(agent.running().await?);
        }
        all.retain(|name| !self.exempt.contains_key(name));
        Ok(all)
    }

    /// One attempt of [`clean_up_leftovers`](Self::clean_up_leftovers) without a lease.
    ///
    /// # Errors
    /// At the first resource that does not stop.
    #[doc(hidden)]
    pub async fn end_what_outlived_a_lease(&self) -> Result<(), AgentError> {
        for (group, _) in self.recorded().await? {
            self.clean_group(&group).await.map_err(|(_, error)| error)?;
        }
        Ok(())
    }
}
