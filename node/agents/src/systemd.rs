//! The agent for systemd services. systemd starts and stops them, and the guard can kill them without it.
//!
//! The unit and its cgroup are recorded before the start. While the cluster manages a unit, a drop-in keeps
//! systemd from restarting it. A service outlives the node and is adopted by the next one.

mod bus;
mod connection;
mod drop_in;
mod freezing;
mod stop;
mod stop_command;
mod takeover;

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
    group::isolation::units::FreezeObstacle,
    ids::{BootId, GroupName, ResourceName},
    internal::{rehearsal::Part, takeover::UnitFacts},
    types::{OWN_UNIT, unit::Activity},
};
use tasuki_system::{
    confinement::{HeldUnit, UnitGroup},
    guard,
    isolation::IsolationLock,
    layout::Layout,
    records::{Records, Undo},
};
use tokio::{
    sync::oneshot,
    task::AbortHandle,
    time::{Instant, timeout},
};

use self::{
    bus::{Bus, UnitStatus, Verb},
    connection::BusError,
    drop_in::{AtShutdown, DropIns},
    freezing::{Observer, Obstacles},
};
use super::{
    Agent, Name, record_error,
    rehearsal::{Candidate, Objection, Validation, need::Need, rota::Permit},
    unsupported_type,
};
use crate::mounted::failed;

/// systemd's runtime unit directory.
const RUNTIME_UNIT_DIR: &str = "/run/systemd/system";
/// The system bus.
const SYSTEM_BUS_SOCKET: &str = "/run/dbus/system_bus_socket";
/// Timeout of a D-Bus call.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for validating a configured unit.
const VALIDATE_TIMEOUT: Duration = Duration::from_secs(5);
/// The CPU time of a validation, most of it in systemd.
const VALIDATION_COST: Duration = Duration::from_millis(10);
/// Timeout for stopping a service that is no longer configured.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(60);
/// Time allowed for undoing a failed start.
const UNDO_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Services {
    records: Records<HeldUnit>,
    /// For the guard: the stop commands of the units whose work a kill does not end.
    stops: Records<Undo>,
    drop_ins: DropIns,
    isolation: IsolationLock,
    bus: Arc<Bus>,
    /// Locked while starts are being permitted again.
    permitting: tokio::sync::Mutex<()>,
    /// The exit watch of each service.
    watches: Mutex<BTreeMap<Name, AbortHandle>>,
    obstacles: Obstacles,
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
        let records = Records::new(layout.unit_records(), boot.clone());
        let drop_ins = DropIns::new(units, layout.unit_permit());
        Self {
            records,
            stops: Records::new(layout.unit_stop_records(), boot),
            drop_ins,
            isolation: IsolationLock::new(layout),
            bus: Arc::new(bus),
            permitting: tokio::sync::Mutex::default(),
            watches: Mutex::default(),
            obstacles: Obstacles::default(),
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

    /// Whether any resource has a record of the unit.
    fn is_recorded(&self, unit: &str) -> Result<bool, AgentError> {
        Ok(self.records.all().map_err(record_error)?.iter().any(|record| record.content.unit == unit))
    }

    /// The resource's unit, if it is active here without a record.
    async fn find_unmanaged(&self, request: &ResourceRequest) -> Result<Option<UnitStatus>, AgentError> {
        // The record is read before and after the state, because a start or stop may run meanwhile.
        if !self.drop_ins.systemd_runs() || self.read_record(&request.group, &request.resource)?.is_some() {
            return Ok(None);
        }
        let seen = self.bus.read_state(service_config(request)?.text("unit")).await.map_err(bus_error)?;
        let is_unmanaged = seen.unit.activity() != Activity::Stopped && !self.is_recorded(&seen.unit.id)?;
        Ok(is_unmanaged.then_some(seen))
    }

    /// Whether the cluster has started the unit itself, as a dependency of another one.
    fn is_pulled_in(&self, seen: &UnitStatus) -> bool {
        // Without a process, its start is only queued.
        let is_queued = matches!(seen.unit.active.as_str(), "inactive" | "failed");
        let mut managed_since = seen.started_by.iter().filter_map(|by| self.drop_ins.written_at(by));
        managed_since.any(|since| is_queued || since <= seen.started_at)
    }

    /// The unit with its cgroup, which need not exist yet.
    async fn locate(&self, seen: &UnitStatus) -> Result<HeldUnit, AgentError> {
        let unit = seen.unit.id.clone();
        let group = if seen.cgroup.is_empty() {
            UnitGroup::of(&self.bus.cgroup().await.map_err(bus_error)?, &seen.slice, &unit)
        } else {
            UnitGroup::at(&seen.cgroup)
        };
        let why = "cgroup v2 is required, so that the guard can stop systemd units";
        Ok(HeldUnit { unit, group: group.ok_or_else(|| failed("TSK-1341", why))? })
    }

    /// Resolves when the unit stops outside the cluster's control.
    fn watch(&self, request: &ResourceRequest, held: HeldUnit) -> oneshot::Receiver<String> {
        let (tx, ended) = oneshot::channel();
        let (bus, unit) = (self.bus.clone(), held.unit.clone());
        let mut observer = Observer::new(request.resource.clone(), held, self.obstacles.clone());
        let waits = tokio::spawn(async move {
            let how = bus.wait_for_exit(&unit, |seen| observer.observe(seen)).await;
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

    /// Writes the unit's drop-in, and reloads systemd if necessary. Returns the unit as it is then.
    async fn write_drop_in(
        &self,
        before: &UnitStatus,
        at_shutdown: AtShutdown,
        is_never_frozen: bool,
    ) -> Result<UnitStatus, AgentError> {
        let unit = &before.unit.id;
        let replaced = self
            .drop_ins
            .write(unit, at_shutdown, before.commands_to_ensure(is_never_frozen))
            .map_err(|error| {
                failed(
                    "TSK-1341",
                    format!("{} cannot be written: {error}", self.drop_ins.path(unit).display()),
                )
            })?;
        // systemd unloads an inactive unit that nothing refers to, and then reads its files without a reload.
        let seen = self.bus.read_state(unit).await.map_err(bus_error)?;
        if !replaced && !seen.is_stale && self.drop_ins.is_among(unit, &seen.drop_ins) {
            return Ok(seen);
        }
        self.bus.reload().await.map_err(bus_error)?;
        self.bus.read_state(unit).await.map_err(bus_error)
    }

    /// Puts the drop-in into effect, and checks that nothing overrides it.
    async fn take_control(
        &self,
        request: &ResourceRequest,
        seen: &UnitStatus,
        remarks: &mut Vec<String>,
    ) -> Result<(), AgentError> {
        let unit = &seen.unit.id;
        // systemd breaks an ordering cycle by dropping a job of its choice, which may be Tasuki's stop.
        let cycle = self.bus.first_after(OWN_UNIT, &seen.after).await.map_err(bus_error)?;
        let at_shutdown = if cycle.is_some() { AtShutdown::Goes } else { AtShutdown::Waits };
        remarks.extend(cycle.map(|through| {
            format!(
                "TSK-1342: {unit} has `After={through}`, so ordering it before {OWN_UNIT} would make a cycle. \
                 At shutdown systemd stops it ahead of its group, which counts as a failure; remove that \
                 ordering with `systemctl edit --full {unit}`"
            )
        }));
        let is_never_frozen = service_config(request)?.text("isolation") == "stop";
        if self.write_drop_in(seen, at_shutdown, is_never_frozen).await?.restarts {
            let why = format!(
                "another drop-in overrides {}, so systemd would restart {unit} after the guard has killed it; \
                 find it with `systemctl cat {unit}`, and remove its `Restart=` and `RestartForceExitStatus=`",
                self.drop_ins.path(unit).display()
            );
            return Err(failed("TSK-1342", why));
        }
        Ok(())
    }

    /// Lets systemd start managed units. The guard withdraws that at lease expiry, for all units at once. So
    /// those that it has killed lose their triggers first: their groups may run elsewhere by now.
    async fn permit_starts(&self, remarks: &mut Vec<String>) -> Result<(), AgentError> {
        let _one_at_a_time = self.permitting.lock().await;
        drop(self.isolation.share().await);
        if self.drop_ins.is_permitted() {
            return Ok(());
        }
        for record in self.records.all().map_err(record_error)? {
            let seen = self.bus.read_state(&record.content.unit).await.map_err(bus_error)?;
            if seen.unit.activity() != Activity::Running {
                self.stop_triggers(&seen, remarks).await;
            }
        }
        let _not_isolated = self.isolation.permit().await;
        self.drop_ins.permit().map_err(record_error)
    }

    async fn bring_up(
        &self,
        request: &ResourceRequest,
        seen: &UnitStatus,
        remarks: &mut Vec<String>,
    ) -> Result<HeldUnit, AgentError> {
        let unit = &seen.unit.id;
        let record = |held: HeldUnit| {
            let written = self.records.write(&request.group, &request.resource, request.epoch, held.clone());
            written.map(|()| held).map_err(record_error)
        };
        let held = record(self.locate(seen).await?)?;
        self.record_stop(request, &held, seen)?;
        self.take_control(request, seen, remarks).await?;
        self.permit_starts(remarks).await?;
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
            _ => Ok(held),
        }
    }

    /// The error says why systemd could not be asked.
    async fn check_unit(&self, typed: &TypedConfig) -> Result<Validation, String> {
        match timeout(VALIDATE_TIMEOUT, self.examine_unit(typed)).await {
            Ok(result) => result.map_err(|error| error.to_string()),
            Err(_) => Err("systemd is not responding".to_owned()),
        }
    }

    async fn examine_unit(&self, typed: &TypedConfig) -> Result<Validation, BusError> {
        let mut seen = self.bus.read_state(typed.text("unit")).await?;
        seen.unit.is_managed = self.drop_ins.written_at(&seen.unit.id).is_some();
        if let Some(why) = seen.unit.unfit() {
            return Ok(Validation::from_iter([Objection::failed(Part::Program, why)]));
        }
        let at_boot = self.bus.started_at_boot_by(&seen.unit.id).await?;
        // A unit usually starts long before its own timeout, so a shorter one is no certain harm.
        let certain = seen.unit.harm(Duration::MAX, Duration::MAX, &at_boot);
        let harm = seen.unit.harm(typed.time("start_timeout"), typed.time("stop_timeout"), &at_boot);
        let objection = |why: String| match certain.contains(&why) {
            true => Objection::failed(Part::Program, why),
            false => Objection::doubtful(Part::Program, why),
        };
        let programs = seen.start_programs.iter().map(Need::of_unit);
        Ok(Validation {
            objections: harm.into_iter().map(objection).collect(),
            needs: seen.user.as_deref().map(Need::user).into_iter().chain(programs).collect(),
        })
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
        self.check_usable().map_err(AgentError::Failed)?;
        self.resume(request).await?;
        let seen = self.bus.read_state(typed.text("unit")).await.map_err(bus_error)?;
        if let Some(why) = seen.unit.unfit() {
            return Err(failed("TSK-1342", why));
        }
        remarks.extend(stop::failed_stop_warning(&seen));
        remarks.extend(seen.unit.umbrella().map(|why| format!("TSK-1342: {why}")));
        let unit = &seen.unit.id;
        if self.read_record(&request.group, &request.resource)?.is_none_or(|held| held.unit != *unit) {
            let until = Instant::now() + typed.time("stop_timeout");
            // The configuration may have named another unit before.
            self.release(&request.group, &request.resource, until, remarks).await?;
            // A start does nothing to an active unit, which would go on without the group's disks and addresses.
            if seen.unit.activity() != Activity::Stopped && !self.is_pulled_in(&seen) {
                remarks.push(format!("{unit} was running outside the cluster's control, and is restarted"));
                self.await_start(unit, until).await;
                self.halt(&self.locate(&seen).await?, until, remarks).await?;
            }
        }
        let up = timeout(limit, self.bring_up(request, &seen, remarks)).await;
        let up = up.unwrap_or_else(|_| {
            Err(AgentError::Timeout { what: format!("TSK-1343: the start of {unit}"), limit })
        });
        if up.is_err() {
            let until = Instant::now() + UNDO_TIMEOUT;
            if let Err(error) = self.release(&request.group, &request.resource, until, remarks).await {
                tracing::warn!(resource = %request.resource, %error, "the service may be running after its failed start");
            }
        }
        Ok(Some(self.watch(request, up?)))
    }

    async fn stop(&self, request: &ResourceRequest, remarks: &mut Vec<String>) -> Result<(), AgentError> {
        let until = Instant::now() + service_config(request)?.time("stop_timeout");
        if let Some(held) = self.read_record(&request.group, &request.resource)? {
            self.await_start(&held.unit, until).await;
        }
        self.release(&request.group, &request.resource, until, remarks).await
    }

    async fn probe(&self, request: &ResourceRequest) -> Result<RunStatus, AgentError> {
        let Some(held) = self.read_record(&request.group, &request.resource)? else {
            return Ok(RunStatus::Stopped);
        };
        // Its start thaws it.
        if self.is_frozen(request) {
            return Ok(RunStatus::Stopped);
        }
        let runs = match self.bus.read_state(&held.unit).await {
            Ok(seen) if seen.unit.activity() == Activity::Stopped => false,
            Ok(seen) => {
                self.record_stop(request, &held, &seen)?;
                // An earlier version has started it, with a drop-in that others can override.
                let path = self.drop_ins.path(&held.unit).display().to_string();
                if !seen.drop_ins.contains(&path)
                    && let Err(error) = self.take_control(request, &seen, &mut Vec::new()).await
                {
                    tracing::warn!(resource = %request.resource, %error, "systemd may restart the adopted service");
                }
                true
            }
            // Its processes exist, even if systemd does not respond.
            Err(_) if held.group.members().is_ok_and(|all| !all.is_empty()) => true,
            Err(error) => return Err(bus_error(error)),
        };
        Ok(if runs { RunStatus::Running(Some(self.watch(request, held))) } else { RunStatus::Stopped })
    }

    async fn is_running_unmanaged(&self, request: &ResourceRequest) -> Result<bool, AgentError> {
        Ok(self.find_unmanaged(request).await?.is_some())
    }

    async fn was_pulled_in(&self, request: &ResourceRequest) -> bool {
        self.find_unmanaged(request).await.ok().flatten().is_some_and(|seen| self.is_pulled_in(&seen))
    }

    fn is_frozen(&self, request: &ResourceRequest) -> bool {
        let held = self.read_record(&request.group, &request.resource).ok().flatten();
        held.is_some_and(|held| held.group.is_frozen().unwrap_or(false))
    }

    fn freeze_obstacles(&self) -> BTreeMap<ResourceName, Option<FreezeObstacle>> {
        self.obstacles.lock().clone()
    }

    async fn stop_unmanaged(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        let until = Instant::now() + service_config(request)?.time("stop_timeout");
        let Some(seen) = self.find_unmanaged(request).await? else { return Ok(()) };
        let mut remarks = Vec::new();
        let stopped = self.halt(&self.locate(&seen).await?, until, &mut remarks).await;
        for remark in remarks {
            tracing::warn!(resource = %request.resource, "{remark}");
        }
        stopped
    }

    /// A unit that was thawed or adopted runs without a start, and `systemctl restart` has to work for it too.
    async fn on_lease(&self) {
        if self.records.all().is_ok_and(|all| all.is_empty()) {
            return;
        }
        let mut remarks = Vec::new();
        if let Err(error) = self.permit_starts(&mut remarks).await {
            tracing::warn!(%error, "systemd cannot restart the managed services");
        }
        for remark in remarks {
            tracing::warn!("{remark}");
        }
    }

    async fn running(&self) -> Result<Vec<Name>, AgentError> {
        // Includes units that have exited, because their drop-in is still in place.
        let all = self.records.all().map_err(record_error)?;
        Ok(all.into_iter().map(|record| (record.group, record.resource)).collect())
    }

    async fn clean(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError> {
        let mut remarks = Vec::new();
        let released = self.release(group, resource, Instant::now() + CLEANUP_TIMEOUT, &mut remarks).await;
        for remark in remarks {
            tracing::warn!(%group, %resource, "{remark}");
        }
        released
    }

    async fn unfit(&self, typed: &TypedConfig) -> Vec<String> {
        if let Err(why) = self.check_usable() {
            return vec![why];
        }
        match self.check_unit(typed).await {
            Ok(found) => found.objections.iter().map(|fault| format!("TSK-1342: {}", fault.text)).collect(),
            Err(why) => vec![format!("TSK-1341: {why}")],
        }
    }

    fn needs(&self, _: &Candidate<'_>) -> Vec<Need> {
        vec![Need::writable(self.drop_ins.directory())]
    }

    fn validation_cost(&self) -> Option<Duration> {
        Some(VALIDATION_COST)
    }

    async fn validate(&self, candidate: &Candidate<'_>, _: Permit) -> Validation {
        let ResourceKind::Typed(typed) = &candidate.kind else { return Validation::default() };
        let objection = match self.check_usable() {
            Err(_) if !self.drop_ins.systemd_runs() => Objection::failed(
                Part::Server,
                "systemd does not run; boot with systemd, or use another type",
            ),
            Err(why) => Objection::failed(Part::Server, why),
            Ok(()) => match self.check_unit(typed).await {
                Ok(found) => return found,
                Err(why) => Objection::unknown(Part::Program, format!("{why}; see `systemctl status`")),
            },
        };
        Validation::from_iter([objection])
    }

    async fn examine_outside(&self, unit: &str) -> Result<UnitFacts, String> {
        self.facts_of(unit).await
    }

    async fn release_outside(&self, unit: &str) -> Result<(), String> {
        self.disable_and_stop(unit).await
    }

    async fn unfit_if_new(&self, typed: &TypedConfig) -> Option<String> {
        // `unfit` reports a systemd that is missing or does not respond.
        self.check_usable().ok()?;
        let seen = timeout(VALIDATE_TIMEOUT, self.bus.read_state(typed.text("unit"))).await.ok()?.ok()?;
        seen.unit.umbrella().map(|why| format!("TSK-1342: {why}"))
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
