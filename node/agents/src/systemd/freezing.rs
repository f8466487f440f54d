//! The node's part in freezing units (R43, R48). The guard freezes them; see [`tasuki_system::confinement::UnitGroup`].

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tasuki_actors::ports::{AgentError, ResourceRequest};
use tasuki_core::{
    group::isolation::units::{FreezeObstacle, UnitTraits, outlives_its_processes},
    ids::ResourceName,
};
use tasuki_system::{confinement::HeldUnit, guard};
use tokio::time::Instant;

use super::{Services, bus::UnitStatus, service_config};
use crate::record_error;

/// How long systemd's stop of a frozen unit waits for the lease to return, with which the unit could stop cleanly.
const STOP_GRACE: Duration = Duration::from_secs(10);

/// For each active unit, what keeps the guard from freezing it.
#[derive(Clone, Debug, Default)]
pub(super) struct Obstacles(Arc<Mutex<BTreeMap<ResourceName, Option<FreezeObstacle>>>>);

impl Obstacles {
    pub(super) fn lock(&self) -> MutexGuard<'_, BTreeMap<ResourceName, Option<FreezeObstacle>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Follows the state of one unit while it runs.
pub(super) struct Observer {
    resource: ResourceName,
    held: HeldUnit,
    obstacles: Obstacles,
    /// Since when systemd has been stopping the unit while it is frozen.
    stop_blocked_since: Option<Instant>,
}

impl Observer {
    pub(super) fn new(resource: ResourceName, held: HeldUnit, obstacles: Obstacles) -> Self {
        Self { resource, held, obstacles, stop_blocked_since: None }
    }

    pub(super) fn observe(&mut self, seen: &UnitStatus) {
        let HeldUnit { unit, group } = &self.held;
        if seen.unit.active == "active" {
            let mut traits = seen.traits;
            traits.is_empty = !group.is_populated();
            let of_guard = (!guard::freezes_units()).then_some(FreezeObstacle::OlderGuard);
            let obstacle = FreezeObstacle::of(&seen.unit, traits).or(of_guard);
            self.obstacles.lock().insert(self.resource.clone(), obstacle);
        }
        // A frozen process cannot handle SIGTERM, so a package upgrade would wait for the unit's whole TimeoutStopSec.
        if seen.unit.active != "deactivating" || !group.is_frozen().unwrap_or(false) {
            self.stop_blocked_since = None;
        } else if self.stop_blocked_since.get_or_insert_with(Instant::now).elapsed() >= STOP_GRACE {
            match group.kill() {
                Ok(()) => tracing::warn!(%unit, "killed a frozen unit, because systemd is stopping it"),
                Err(error) => {
                    tracing::warn!(%unit, %error, "cannot kill a frozen unit that systemd is stopping")
                }
            }
        }
    }
}

impl Services {
    /// Tells the guard whether it must have systemd stop the unit, if it does not freeze it (R47).
    pub(super) fn record_stop(
        &self,
        request: &ResourceRequest,
        held: &HeldUnit,
        seen: &UnitStatus,
    ) -> Result<(), AgentError> {
        let ResourceRequest { group, resource, epoch, .. } = request;
        // The status must not promise a freeze while the unit is still starting.
        if let Some(obstacle) = FreezeObstacle::of(&seen.unit, seen.traits) {
            self.obstacles.lock().insert(resource.clone(), Some(obstacle));
        }
        let recorded = if outlives_its_processes(&seen.unit) {
            let may_freeze = service_config(request)?.text("isolation") == "freeze"
                || FreezeObstacle::of(&seen.unit, UnitTraits::default()).is_none();
            self.stops.write(group, resource, *epoch, held.stop_command(may_freeze))
        } else {
            self.stops.remove(group, resource)
        };
        recorded.map_err(record_error)
    }

    /// Thaws a unit that has waited for its dependencies (R48). One of another ownership is killed instead.
    pub(super) async fn resume(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        let _not_isolated = self.isolation.permit().await;
        let record = self.records.read(&request.group, &request.resource).map_err(record_error)?;
        let Some(record) = record.filter(|record| record.content.group.is_frozen().unwrap_or(false)) else {
            return Ok(());
        };
        let group = record.content.group;
        if record.epoch == request.epoch { group.thaw() } else { group.kill() }.map_err(record_error)
    }
}
