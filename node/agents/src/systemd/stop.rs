//! Stops a service and whatever would start it again, and hands it back to systemd.

use std::{fmt::Display, future::pending, time::Duration};

use tasuki_actors::ports::AgentError;
use tasuki_core::{
    ids::{GroupName, ResourceName},
    types::{OWN_UNIT, unit::Activity},
};
use tasuki_system::{
    clock,
    confinement::{HeldUnit, UnitGroup},
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{
    Services,
    bus::{UnitStatus, Verb},
    bus_error,
    drop_in::AtShutdown,
};
use crate::{mounted::failed, record_error};

/// The wait after SIGKILL, which only processes blocked on I/O survive.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a stop waits for a start that is in progress, which may include a database's crash recovery. A start that
/// has timed out is undone without this wait.
const START_GRACE: Duration = Duration::from_secs(60);
const START_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often a pending stop checks whether Tasuki itself is being stopped.
const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// While Tasuki is being stopped, how long a unit's stop waits for the units that are ordered after it.
const ORDERING_GRACE: Duration = Duration::from_secs(10);
/// How often a unit's triggers are stopped before those that keep coming back are reported.
const MAX_TRIGGER_ROUNDS: usize = 10;

impl Services {
    /// Stops the recorded unit and removes its drop-in.
    pub(super) async fn release(
        &self,
        group: &GroupName,
        resource: &ResourceName,
        until: Instant,
        remarks: &mut Vec<String>,
    ) -> Result<(), AgentError> {
        self.replace_watch(group, resource, None);
        self.obstacles.lock().remove(resource);
        let Some(held) = self.read_record(group, resource)? else { return Ok(()) };
        self.halt(&held, until, remarks).await?;
        if let Err(error) = self.forget(&held.unit, remarks).await {
            let path = self.drop_ins.path(&held.unit);
            remarks.push(format!("systemd may still be using {}: {error}", path.display()));
        }
        self.stops.remove(group, resource).and(self.records.remove(group, resource)).map_err(record_error)
    }

    /// Lets a start that is in progress finish, for at most half of the time `until`. A daemon may lose a SIGTERM that
    /// arrives before it is ready: MariaDB then hangs until it is killed.
    pub(super) async fn await_start(&self, unit: &str, until: Instant) {
        let is_starting = |seen: UnitStatus| seen.unit.active == "activating" && seen.unit.has_job;
        let started = async {
            while self.bus.read_state(unit).await.is_ok_and(is_starting) {
                sleep(START_POLL_INTERVAL).await;
            }
        };
        let grace = START_GRACE.min(until.duration_since(Instant::now()) / 2);
        let _a_longer_start_is_interrupted = timeout(grace, started).await;
    }

    /// Stops the unit, and kills what is left of it at `until`.
    pub(super) async fn halt(
        &self,
        held: &HeldUnit,
        until: Instant,
        remarks: &mut Vec<String>,
    ) -> Result<(), AgentError> {
        let unit = &held.unit;
        // Frozen processes cannot exit by themselves.
        if held.group.is_frozen().map_err(record_error)? {
            held.group.kill().map_err(record_error)?;
            remarks.push(format!("{unit} was frozen, and is killed"));
        }
        let trouble = match timeout_at(until, self.stop_unit(unit, until, remarks)).await {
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
        Ok(())
    }

    async fn stop_unit(
        &self,
        unit: &str,
        until: Instant,
        remarks: &mut Vec<String>,
    ) -> Result<(), AgentError> {
        let seen = self.bus.read_state(unit).await.map_err(bus_error)?;
        // A trigger may start it at any moment.
        if seen.unit.activity() == Activity::Stopped && seen.triggers.is_empty() {
            return Ok(());
        }
        self.stop_triggers(&seen, remarks).await;
        tokio::select! {
            result = self.bus.run_job(Verb::Stop, unit) => match result {
                Err(error) if !error.is_no_such_unit() => Err(bus_error(error)),
                _ => Ok(()),
            },
            result = self.unblock_at_shutdown(&seen, until) => result.map(|never| match never {}),
        }
    }

    /// Keeps sockets, timers and paths from starting the unit. A queued stop job suffices for that. It must not
    /// be awaited: when the machine shuts down, it runs only after Tasuki has stopped.
    ///
    /// A trigger that fires before its turn starts the unit, whose dependencies bring back the triggers that were
    /// already stopped. So the stops are repeated until none is armed.
    pub(super) async fn stop_triggers(&self, seen: &UnitStatus, remarks: &mut Vec<String>) {
        let mut warn = |trigger: &str, why: &dyn Display| {
            remarks.push(format!("{trigger} may start {} here again: {why}", seen.unit.id));
        };
        let mut armed: Vec<&String> = seen.triggers.iter().collect();
        let mut stoppable = armed.clone();
        for _ in 0..MAX_TRIGGER_ROUNDS {
            for trigger in std::mem::take(&mut armed) {
                let Err(error) = self.bus.queue_stop(trigger).await else { continue };
                stoppable.retain(|other| *other != trigger);
                if !error.is_no_such_unit() {
                    warn(trigger, &error);
                }
            }
            for trigger in &stoppable {
                if self.bus.is_armed(trigger).await.unwrap_or(true) {
                    armed.push(trigger);
                }
            }
            if armed.is_empty() {
                return;
            }
        }
        for trigger in armed {
            warn(trigger, &"something keeps starting it");
        }
    }

    /// Lifts the drop-in's ordering once Tasuki itself has a stop job, for which the unit's would wait. That
    /// takes a reload, which other stops do without.
    ///
    /// A unit such as `docker.service` is ordered before Tasuki through `tasuki-dependencies.target` too. That ordering
    /// cannot be lifted, so a stop that has not begun after a while ignores all ordering.
    async fn unblock_at_shutdown(&self, seen: &UnitStatus, until: Instant) -> Result<!, AgentError> {
        let unit = &seen.unit.id;
        if self.drop_ins.written_at(unit).is_some() {
            while !self.bus.has_job(OWN_UNIT).await.unwrap_or(false) {
                sleep(SHUTDOWN_POLL_INTERVAL).await;
            }
            self.write_drop_in(seen, AtShutdown::Goes, true).await?; // a unit that is being stopped is not frozen
            sleep(ORDERING_GRACE.min(until.duration_since(Instant::now()) / 2)).await;
            if self.bus.read_state(unit).await.is_ok_and(|now| now.unit.active == "active") {
                self.bus.stop_out_of_order(unit).await.map_err(bus_error)?;
            }
        }
        pending().await
    }

    /// Removes the drop-in of a unit that has stopped.
    async fn forget(&self, unit: &str, remarks: &mut Vec<String>) -> Result<(), String> {
        self.drop_ins.remove(unit).map_err(|error| error.to_string())?;
        let seen = self.bus.read_state(unit).await.map_err(|error| error.to_string())?;
        remarks.extend(failed_stop_warning(&seen));
        if self.drop_ins.is_among(unit, &seen.drop_ins) {
            self.bus.reload().await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

/// Only a warning, because many stop commands fail if there is nothing left to stop.
pub(super) fn failed_stop_warning(seen: &UnitStatus) -> Option<String> {
    let unit = &seen.unit.id;
    seen.has_failed_to_stop.then(|| {
        format!(
            "TSK-1344: a stop command of {unit} failed, so its container or other work may still be active on this \
             server; see `journalctl -u {unit}`"
        )
    })
}
