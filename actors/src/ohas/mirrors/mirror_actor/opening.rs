//! Opens the local replica, and reopens it when its settings or addresses change.

use std::{sync::Arc, time::Duration};

use tasuki_core::{
    ids::{Lineage, ServerName, VolumeName},
    mirror::{
        Role,
        group::backs_diskless_primary,
        standing::Standing,
        state::{Action, Mirror},
    },
    registry::State as Registry,
};

use super::{
    super::{
        handle::MirrorError,
        path_queue::PathQueue,
        volume_slot::Events,
        watch,
        wiring::{ReplicaConfig, listen_addresses},
    },
    MirrorMsg, Phase, State,
};
use crate::{
    ports::volumes::{OpenedVolume, VolumeError, VolumePath, VolumeSpec},
    propose::read,
    task,
};

/// Delay before a failed open is retried.
const OPEN_RETRY_DELAY: Duration = Duration::from_secs(2);
/// Callers waiting for a repair get an error after this many failures.
const REPAIR_ATTEMPTS: u32 = 3;

/// Whether the volume's last change was that an operator forced this server's replica.
fn is_just_forced(registry: &Registry, volume: &VolumeName, server: &ServerName) -> bool {
    registry.volumes.get(volume).is_some_and(|item| {
        item.value.forced.as_ref().is_some_and(|forced| forced.server == *server && forced.at == item.at)
    })
}

/// A replica that a diskless primary needs is not reopened, so it keeps its settings and its address.
fn is_needed(registry: &Registry, volume: &VolumeName, server: &ServerName) -> bool {
    registry.volumes.get(volume).is_some_and(|item| backs_diskless_primary(registry, &item.value, server))
}

impl State {
    /// A start must not fail for a refusal that a force has overruled since. Returns whether the replica is being opened.
    pub(super) fn retry_if_forced(&mut self) -> bool {
        let is_due =
            !self.is_disk_retried && is_just_forced(&self.context.state(), &self.volume, self.context.me());
        if is_due {
            (self.volume_slot.inner().problem, self.is_disk_retried) = (None, true);
            self.open();
        }
        is_due
    }

    /// Adopts the data path that an earlier instance of this actor opened, if there is one.
    pub(super) fn adopt_or_open(&mut self) {
        let open = self.volume_slot.inner().open.clone();
        match open {
            Some((path, events)) => {
                let was_primary = path.view().role == Role::Primary;
                self.start_machine(events);
                if self.volume_slot.inner().adopting {
                    self.adopt(&*path);
                } else if was_primary && self.volume_slot.inner().wanted.is_none() {
                    self.phase = Phase::Closing; // it was being closed
                    self.perform(Action::Demoted);
                }
                self.reconcile();
                self.repair_replica();
            }
            None => self.open(),
        }
    }

    /// Opens the replica in the background. A linearizable read, not the local registry, decides whether it
    /// may be a new one (R23, R25).
    pub(super) fn open(&mut self) {
        let Some(config) = &self.config else { return };
        if let Some(before) = self.opening.take() {
            before.abort();
        }
        let (context, me, volume) = (self.context.clone(), self.me.clone(), self.volume.clone());
        let (disk, peers, group) =
            (config.disk.clone(), config.rules.peers.clone(), config.rules.group.clone());
        self.repairing = {
            let mut inner = self.volume_slot.inner();
            inner.opened_as = Some(config.clone());
            !inner.repairs.is_empty()
        };
        let repairing = self.repairing;
        let at = listen_addresses(&self.context.config(), &disk, self.context.me());
        self.listen_addresses.clone_from(&at);
        self.opening = Some(task::spawn(async move {
            let registry = loop {
                match read(&context).await {
                    Ok(registry) if registry.lineage.is_some() => break registry,
                    _ => tokio::time::sleep(context.timing().beat).await,
                }
            };
            let facts = registry.volumes.get(&volume);
            let may_be_new = facts.is_none_or(|item| !item.value.good.contains(context.me()));
            let start_over = repairing && may_be_new || is_just_forced(&registry, &volume, context.me());
            let standing = Standing::of(&registry, &group, &volume, context.me());
            let spec = VolumeSpec {
                volume,
                config: disk,
                server: context.me().clone(),
                peers,
                at,
                lineage: registry.lineage.clone().unwrap_or_else(|| Lineage::new("")),
                may_be_new,
                start_over,
            };
            let opened = context.ports.volumes.open_with_standing(spec, standing).await;
            let _gone = me.cast(MirrorMsg::Opened(opened));
        }));
    }

    pub(super) fn on_opened(&mut self, on_opened: Result<OpenedVolume, VolumeError>) {
        self.opening = None;
        match on_opened {
            Ok(on_opened) => {
                if !self.volume_slot.keep(on_opened) {
                    return;
                }
                self.open_failures = 0;
                let open = self.volume_slot.inner().open.clone();
                if let Some((path, events)) = open {
                    let repaired = path.view().failed.is_none();
                    if repaired || self.repairing {
                        self.volume_slot.inner().answer_repairs(|| {
                            if repaired { Ok(()) } else { Err(MirrorError::CountedOn(self.volume.clone())) }
                        });
                    }
                    self.start_machine(events);
                    self.adopt(&*path);
                    self.repair_replica(); // asked for while it was being opened
                }
                self.reopen_if_changed(); // the settings may have changed meanwhile
            }
            Err(error) => {
                let why = error.to_string();
                // The previous data path may need a moment to release its areas.
                self.open_failures += 1;
                if self.open_failures >= REPAIR_ATTEMPTS {
                    let volume = &self.volume;
                    self.volume_slot.inner().answer_repairs(|| {
                        Err(MirrorError::NotOpen { volume: volume.clone(), why: why.clone() })
                    });
                }
                if self.volume_slot.refuse(&why) {
                    self.emit_event(
                        "mirror-not-open",
                        format!("TSK-1808: the local replica is not open: {why}"),
                    );
                }
                let me = self.me.clone();
                self.opening = Some(task::spawn(async move {
                    tokio::time::sleep(OPEN_RETRY_DELAY).await;
                    let _gone = me.cast(MirrorMsg::OpenAgain);
                }));
            }
        }
        self.reconcile();
    }

    /// Creates the state machine for the open replica and subscribes to its data path.
    pub(super) fn start_machine(&mut self, events: Events) {
        let (Some(path), Some(config)) = (self.volume_slot.path(), &self.config) else { return };
        self.apply_settings(&*path, config);
        self.machine = Some(Mirror::new(config.rules.clone(), Some(path.copy())));
        if let Some(before) = self.liveness_task.replace(watch::watch(path.clone(), self.me.clone())) {
            before.abort();
        }
        self.path_queue = Some(PathQueue::to(path, self.me.clone()));
        (self.failure_recorded, self.applied_min_replicas) = (false, None);
        let me = self.me.clone();
        if let Some(before) = self.event_task.take() {
            before.abort();
        }
        self.event_task = Some(task::spawn(async move {
            let mut events = events.lock().await;
            while let Some(event) = events.recv().await {
                if me.cast(MirrorMsg::Path(event)).is_err() {
                    return;
                }
            }
        }));
        self.on_registry_change();
    }

    /// Applies new settings to the state machine at once. Changed areas are opened once this server is not
    /// the primary.
    pub(super) fn configure(&mut self, config: ReplicaConfig) {
        if let Some(machine) = &mut self.machine {
            machine.rules = config.rules.clone();
        }
        if let Some(path) = self.volume_slot.path() {
            self.apply_settings(&*path, &config);
        }
        self.config = Some(config);
        self.reopen_if_changed();
    }

    fn apply_settings(&self, path: &dyn VolumePath, config: &ReplicaConfig) {
        path.set_limits(&config.disk);
        if path.report().is_some() {
            path.set_topology(&config.rules.peers, &config.rules.group);
            if let Some(opened_as) = &mut self.volume_slot.inner().opened_as {
                opened_as.rules.peers.clone_from(&config.rules.peers);
            }
        }
    }

    /// Reopens the replica if its settings have changed, unless it is the primary or a diskless primary needs it.
    pub(super) fn reopen_if_changed(&mut self) {
        let Some(config) = self.config.clone().filter(|_| self.phase == Phase::Closed) else { return };
        if is_needed(&self.context.state(), &self.volume, self.context.me()) {
            return;
        }
        let open = {
            let mut inner = self.volume_slot.inner();
            let at = listen_addresses(&self.context.config(), &config.disk, self.context.me());
            let as_before = inner.opened_as.as_ref().is_some_and(|opened| opened.opens_like(&config))
                && at == self.listen_addresses;
            if inner.open.is_none() || inner.adopting || as_before {
                return;
            }
            inner.open.take()
        };
        (self.machine, self.path_queue) = (None, None);
        self.close_and_open(open.map(|(path, _)| path));
    }

    pub(super) fn close_and_open(&mut self, open: Option<Arc<dyn VolumePath>>) {
        let Some(path) = open else { return };
        if let Some(watching) = self.liveness_task.take() {
            watching.abort(); // it holds the path too
        }
        let me = self.me.clone();
        self.opening = Some(task::spawn(async move {
            path.close().await;
            drop(path); // and with it its hold on the areas
            let _gone = me.cast(MirrorMsg::OpenAgain);
        }));
    }

    /// Reconnects to peers whose address has changed. The local replica is reopened unless this server is the
    /// primary.
    pub(super) fn update_addresses(&mut self) {
        let (Some(path), Some(disk)) =
            (self.volume_slot.path(), self.config.as_ref().map(|it| it.disk.clone()))
        else {
            return;
        };
        let config = self.context.config();
        for (peer, (at, epoch)) in &mut self.dialled {
            let now = listen_addresses(&config, &disk, peer);
            if now != *at && !is_needed(&self.context.state(), &self.volume, peer) {
                tracing::info!(volume = %self.volume, %peer, at = ?now, "the peer's address has changed");
                path.connect(peer, &now, *epoch);
                *at = now;
            }
        }
        // A primary is not reopened, but its peer probes the port that it needs after a switchover (TSK-1794).
        let at = listen_addresses(&config, &disk, self.context.me());
        if at != self.listen_addresses && at != self.added_addresses {
            self.added_addresses.clone_from(&at);
            let volumes = self.context.ports.volumes.clone();
            task::spawn(async move {
                if let Err(error) = volumes.listen(at).await {
                    tracing::warn!(%error, "cannot listen at the new address until the replica is reopened");
                }
            });
        }
        self.reopen_if_changed();
    }
}
