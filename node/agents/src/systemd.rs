//! The agent for systemd services. systemd starts and stops them, and the guard can kill them without it.
//!
//! The unit and its cgroup are recorded before the start. While the cluster manages a unit, a drop-in keeps
//! systemd from restarting it. A service outlives the node and is adopted by the next one.

mod bus;
mod connection;
mod drop_in;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use tasuki_actors::ports::{AgentError, ResourceRequest, RunStatus};
use tasuki_core::{
    config::{ResourceKind, TypedConfig},
    ids::{BootId, GroupName, ResourceName},
    types::unit::Activity,
};
use tasuki_system::{
    clock,
    confinement::{HeldUnit, UnitGroup},
    guard,
    isolation::IsolationLock,
    layout::Layout,
    records::Records,
};
use tokio::{
    sync::oneshot,
    task::{AbortHandle, spawn_blocking},
    time::{Instant, timeout, timeout_at},
};

use self::{
    bus::{Bus, UnitStatus, Verb},
    connection::BusError,
    drop_in::{AtShutdown, DropIns},
};
use super::{Agent, Name, record_error, unsupported_type};
use crate::mounted::failed;

/// systemd's runtime unit directory.
const RUNTIME_UNIT_DIR: &str = "/run/systemd/system";
/// The system bus.
const SYSTEM_BUS_SOCKET: &str = "/run/dbus/system_bus_socket";
/// Timeout of a D-Bus call.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for validating a configured unit.
const VALIDATE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for stopping a service that is no longer configured.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(60);
/// Time allowed for undoing a failed start.
const UNDO_TIMEOUT: Duration = Duration::from_secs(10);
/// The wait after SIGKILL, which only processes blocked on I/O survive.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Services {
    records: Records<HeldUnit>,
    drop_ins: DropIns,
    isolation: IsolationLock,
    bus: Arc<Bus>,
    /// The exit watch of each service.
    watches: Mutex<BTreeMap<Name, AbortHandle>>,
}

impl Services {
    pub(super) fn new(layout: &Layout, boot: BootId) -> Self {
        Self::with_bus(
            layout,
            boot,
            RUNTIME_UNIT_DIR.into(),
            Bus::new(SYSTEM_BUS_SOCKET.into(), CALL_TIMEOUT),
        )
    }

    fn with_bus(layout: &Layout, boot: BootId, units: PathBuf, bus: Bus) -> Self {
        let records = Records::new(layout.unit_records(), boot);
        let drop_ins = DropIns::new(units, layout.unit_permit());
        Self {
            records,
            drop_ins,
            isolation: IsolationLock::new(layout),
            bus: Arc::new(bus),
            watches: Mutex::default(),
        }
    }

    /// Checks that systemd is running and that the guard can kill its units.
    fn check_usable(&self) -> Result<(), String> {
        if !self.drop_ins.systemd_runs() {
            return Err(format!(
                "TSK-1341: systemd does not run this server: there is no {}",
                self.drop_ins.directory().display()
            ));
        }
        if !guard::ends_units() {
            return Err("TSK-1341: the guard is an older version that cannot stop systemd units; \
                        restart Tasuki on this server"
                .to_owned());
        }
        Ok(())
    }

    fn read_record(
        &self,
        group: &GroupName,
        resource: &ResourceName,
    ) -> Result<Option<HeldUnit>, AgentError> {
        let record = self.records.read(group, resource).map_err(record_error)?;
        Ok(record.map(|record| record.content))
    }

    /// Resolves when the unit stops outside the cluster's control.
    fn watch(&self, request: &ResourceRequest, unit: String) -> oneshot::Receiver<String> {
        let (tx, ended) = oneshot::channel();
        let bus = self.bus.clone();
        let waits = tokio::spawn(async move {
            let how = bus.wait_for_exit(&unit).await;
            let _nobody_may_care = tx.send(format!("{unit}: {how}; see `journalctl -u {unit}`"));
        });
        self.replace_watch(&request.group, &request.resource, Some(waits.abort_handle()));
        ended
    }

    fn replace_watch(&self, group: &GroupName, resource: &ResourceName, watch: Option<AbortHandle>) {
        let mut watches = self.watches.lock().unwrap_or_else(PoisonError::into_inner);
        let name = (group.clone(), resource.clone());
        let before = match watch {
            Some(watch) => watches.insert(name, watch),
            None => watches.remove(&name),
        };
        before.iter().for_each(AbortHandle::abort);
    }

    /// Writes the unit's drop-in, and reloads systemd if necessary.
    async fn write_drop_in(&self, unit: &str, at_shutdown: AtShutdown) -> Result<(), AgentError> {
        let changed = self.drop_ins.write(unit, at_shutdown).map_err(|error| {
            failed("TSK-1341", format!("{} cannot be written: {error}", self.drop_ins.path(unit).display()))
        })?;
        let path = self.drop_ins.path(unit).display().to_string();
        // An earlier node may have written the drop-in without reloading.
        let holds = |seen: UnitStatus| !seen.is_stale && seen.drop_ins.contains(&path);
        if changed || !holds(self.bus.read_state(unit).await.map_err(bus_error)?) {
            self.bus.reload().await.map_err(bus_error)?;
        }
        Ok(())
    }

    async fn bring_up(&self, request: &ResourceRequest, seen: &UnitStatus) -> Result<(), AgentError> {
        let unit = &seen.unit.id;
        let root = self.bus.cgroup().await.map_err(bus_error)?;
        let cgroup = UnitGroup::of(&root, &seen.slice, unit).ok_or_else(|| {
            let why = "cgroup v2 is required, so that the guard can stop systemd units";
            failed("TSK-1341", why)
        })?;
        let held = HeldUnit { unit: unit.clone(), group: cgroup };
        let record = |held| {
            let written = self.records.write(&request.group, &request.resource, request.epoch, held);
            written.map_err(record_error)
        };
        record(held.clone())?;
        self.write_drop_in(unit, AtShutdown::Waits).await?;
        let not_isolated = self.isolation.share().await;
        self.drop_ins.permit().map_err(record_error)?;
        drop(not_isolated);
        let result = self.bus.run_job(Verb::Start, unit).await.map_err(|error| failed("TSK-1343", error))?;
        let now = self.bus.read_state(unit).await.map_err(bus_error)?;
        if now.unit.activity() != Activity::Running {
            let why = match result.as_str() {
                "dependency" => "a unit that it needs did not start".to_owned(),
                "timeout" => "it was not ready within its TimeoutStartSec".to_owned(),
                "skipped" => "a Condition of its unit is not met here".to_owned(),
                "assert" => "an Assert of its unit failed here, or the lease has just expired".to_owned(),
                _ => now.last_exit,
            };
            let message = format!("{unit} did not start: {why}; see `journalctl -u {unit}`");
            return Err(failed("TSK-1343", message));
        }
        // The guard needs the actual cgroup if it differs from the predicted one.
        match UnitGroup::at(&now.cgroup).filter(|_| !now.cgroup.is_empty()) {
            Some(group) if group != held.group => record(HeldUnit { group, ..held }),
            _ => Ok(()),
        }
    }

    /// Stops the recorded unit and removes its drop-in.
    async fn release(
        &self,
        group: &GroupName,
        resource: &ResourceName,
        until: Instant,
        remarks: &mut Vec<String>,
    ) -> Result<(), AgentError> {
        self.replace_watch(group, resource, None);
        let Some(held) = self.read_record(group, resource)? else { return Ok(()) };
        let unit = &held.unit;
        let trouble = match timeout_at(until, self.stop_unit(&held)).await {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => Some("it did not stop in time".to_owned()),
        };
        let left = held.group.members().map_err(record_error)?;
        if !left.is_empty() {
            let groups = [held.group.clone()];
            let killed = spawn_blocking(move || UnitGroup::end_all(&groups, clock::now() + KILL_TIMEOUT));
            let killed = killed.await.map_err(|error| failed("TSK-1344", error))?;
            killed.map_err(|error| failed("TSK-1344", format!("{unit}: {error}")))?;
            let why = trouble.as_deref().unwrap_or("systemd left them running");
            remarks.push(format!("{} processes of {unit} were killed: {why}", left.len()));
        } else if let Some(why) = trouble {
            // A unit can be active without any process.
            let now =
                self.bus.read_state(unit).await.map_err(|_| failed("TSK-1344", format!("{unit}: {why}")))?;
            if now.unit.activity() == Activity::Running {
                return Err(failed("TSK-1344", format!("{unit} is still active: {why}")));
            }
        }
        if let Err(error) = self.forget(unit).await {
            remarks
                .push(format!("systemd may still be using {}: {error}", self.drop_ins.path(unit).display()));
        }
        self.records.remove(group, resource).map_err(record_error)
    }

    async fn stop_unit(&self, held: &HeldUnit) -> Result<(), AgentError> {
        let unit = &held.unit;
        let seen = self.bus.read_state(unit).await.map_err(bus_error)?;
        if seen.unit.activity() == Activity::Stopped {
            return Ok(());
        }
        self.write_drop_in(unit, AtShutdown::Goes).await?;
        match self.bus.run_job(Verb::Stop, unit).await {
            Ok(_) => Ok(()),
            // The unit's files were removed, and the unit with them.
            Err(BusError::Refused { name, .. }) if name.ends_with(".NoSuchUnit") => Ok(()),
            Err(error) => Err(bus_error(error)),
        }
    }

    async fn forget(&self, unit: &str) -> Result<(), String> {
        let path = self.drop_ins.path(unit).display().to_string();
        let was_there = self.drop_ins.remove(unit).map_err(|error| error.to_string())?;
        let holds = |seen: UnitStatus| seen.drop_ins.contains(&path);
        if was_there || holds(self.bus.read_state(unit).await.map_err(|error| error.to_string())?) {
            self.bus.reload().await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    async fn check_unit(&self, typed: &TypedConfig) -> Result<Vec<String>, String> {
        let unit = typed.text("unit");
        let seen = self.bus.read_state(unit).await.map_err(|error| error.to_string())?;
        if let Some(why) = seen.unit.unfit() {
            return Ok(vec![why]);
        }
        let at_boot = self.bus.started_at_boot_by(&seen.unit.id).await.map_err(|error| error.to_string())?;
        Ok(seen.unit.harm(typed.time("start_timeout"), typed.time("stop_timeout"), &at_boot))
    }
}

#[async_trait]
impl Agent for Services {
    async fn start(
        &self,
        request: &ResourceRequest,
        remarks: &mut Vec<String>,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        let typed = service_config(request)?;
        let limit = typed.time("start_timeout");
        let until = Instant::now() + limit;
        self.check_usable().map_err(AgentError::Failed)?;
        let seen = self.bus.read_state(typed.text("unit")).await.map_err(bus_error)?;
        if let Some(why) = seen.unit.unfit() {
            return Err(failed("TSK-1342", why));
        }
        let unit = &seen.unit.id;
        if self.read_record(&request.group, &request.resource)?.is_some_and(|held| held.unit != *unit) {
            // The configuration has changed.
            self.release(&request.group, &request.resource, until, remarks).await?;
        }
        let up = timeout_at(until, self.bring_up(request, &seen)).await;
        let up = up.unwrap_or_else(|_| {
            Err(AgentError::Timeout { what: format!("TSK-1343: the start of {unit}"), limit })
        });
        if let Err(error) = up {
            let until = Instant::now() + UNDO_TIMEOUT;
            if let Err(error) = self.release(&request.group, &request.resource, until, remarks).await {
                tracing::warn!(resource = %request.resource, %error, "the service may be running after its failed start");
            }
            return Err(error);
        }
        Ok(Some(self.watch(request, unit.clone())))
    }

    async fn stop(&self, request: &ResourceRequest, remarks: &mut Vec<String>) -> Result<(), AgentError> {
        let until = Instant::now() + service_config(request)?.time("stop_timeout");
        self.release(&request.group, &request.resource, until, remarks).await
    }

    async fn probe(&self, request: &ResourceRequest) -> Result<RunStatus, AgentError> {
        let Some(held) = self.read_record(&request.group, &request.resource)? else {
            return Ok(RunStatus::Stopped);
        };
        let runs = match self.bus.read_state(&held.unit).await {
            Ok(seen) => seen.unit.activity() != Activity::Stopped,
            // Its processes exist, even if systemd does not respond.
            Err(_) if held.group.members().is_ok_and(|all| !all.is_empty()) => true,
            Err(error) => return Err(bus_error(error)),
        };
        Ok(if runs { RunStatus::Running(Some(self.watch(request, held.unit))) } else { RunStatus::Stopped })
    }

    async fn running(&self) -> Result<Vec<Name>, AgentError> {
        // Includes units that have exited, because their drop-in is still in place.
        let all = self.records.all().map_err(record_error)?;
        Ok(all.into_iter().map(|record| (record.group, record.resource)).collect())
    }

    async fn clean(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError> {
        self.release(group, resource, Instant::now() + CLEANUP_TIMEOUT, &mut Vec::new()).await
    }

    async fn unfit(&self, typed: &TypedConfig) -> Vec<String> {
        if let Err(why) = self.check_usable() {
            return vec![why];
        }
        let result = timeout(VALIDATE_TIMEOUT, self.check_unit(typed)).await;
        match result.unwrap_or_else(|_| Err("systemd is not responding".to_owned())) {
            Ok(faults) => faults.into_iter().map(|fault| format!("TSK-1342: {fault}")).collect(),
            Err(why) => vec![format!("TSK-1341: {why}")],
        }
    }
}

fn service_config(request: &ResourceRequest) -> Result<&TypedConfig, AgentError> {
    match &request.kind {
        ResourceKind::Typed(typed) => Ok(typed),
        _ => Err(unsupported_type(request)),
    }
}

fn bus_error(error: BusError) -> AgentError {
    failed("TSK-1341", error)
}

#[cfg(test)]
mod mock;
#[cfg(test)]
mod tests;
