//! The operations that show, suspend, resume and fail monitors.

mod status;

use std::time::Duration;

use tasuki_actors::handle::Accepted;
use tasuki_core::{
    ids::{MonitorName, ServerName},
    monitor::can_fail_on,
    registry::{Command, Refusal, State, state::MonitorEntry},
};

pub(crate) use self::status::aggregate_state;
pub use self::status::{MonitorOnServer, MonitorStatus, all, of_group};
use self::status::{build_status, recovery_target_name};
use super::{App, AppError, Caller, Role, fences::confirmation_required, user_space, wall_after};

impl App {
    /// The status of one monitor or all, as applied on this server.
    ///
    /// # Errors
    /// Not allowed, or no such monitor.
    pub fn monitor_status(
        &self,
        by: &Caller,
        name: Option<&MonitorName>,
    ) -> Result<Vec<MonitorStatus>, AppError> {
        by.must_be(Role::Viewer)?;
        let state = self.state_for_display();
        let guards = user_space::status(&state);
        let Some(name) = name else { return Ok(all(&state).into_iter().chain(guards).collect()) };
        if let Some(guards) = guards.filter(|guards| guards.name == *name) {
            return Ok(vec![guards]);
        }
        let entry = state.monitors.get(name).ok_or_else(|| unknown_monitor(name))?;
        Ok(vec![build_status(&state, name, entry)])
    }

    /// Suspends a monitor for a time, or until it is resumed.
    ///
    /// # Errors
    /// Not allowed, refused, no quorum.
    pub async fn monitor_suspend(
        &self,
        by: &Caller,
        monitor: MonitorName,
        span: Option<Duration>,
        because: String,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        user_space::refuse_built_in(&self.applied(), &monitor)?;
        let until = span.map(wall_after);
        self.propose_with_reason(by, Command::MonitorSuspend { monitor, until }, because).await
    }

    /// Resumes a suspended monitor.
    ///
    /// # Errors
    /// Not allowed, refused, no quorum.
    pub async fn monitor_resume(
        &self,
        by: &Caller,
        monitor: MonitorName,
        because: String,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        user_space::refuse_built_in(&self.applied(), &monitor)?;
        self.propose_with_reason(by, Command::MonitorResume { monitor }, because).await
    }

    /// Injects a failure of a monitor, on the given server or on the only one where it would trigger
    /// recovery.
    ///
    /// # Errors
    /// Not allowed, not confirmed, refused, no quorum, or the server is ambiguous.
    pub async fn monitor_fail(
        &self,
        by: &Caller,
        monitor: MonitorName,
        server: Option<ServerName>,
        because: String,
        acknowledged: bool,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        let state = self.applied();
        user_space::refuse_built_in(&state, &monitor)?;
        let entry = state.monitors.get(&monitor).ok_or_else(|| unknown_monitor(&monitor))?;
        let server = match server {
            Some(server) => server,
            None => only_server(&state, &monitor, entry)?,
        };
        if !acknowledged {
            return Err(confirmation_required(format!(
                "{monitor} would report a failure on {server}, and {} may be restarted, moved or stopped",
                recovery_target_name(&entry.config.value)
            )));
        }
        self.propose_with_reason(by, Command::MonitorFail { monitor, server }, because).await
    }
}

fn unknown_monitor(name: &MonitorName) -> AppError {
    AppError::Refused(Refusal::NoSuchMonitor(name.clone()))
}

/// The only server on which a failure can be injected, for a request that names none.
fn only_server(state: &State, name: &MonitorName, entry: &MonitorEntry) -> Result<ServerName, AppError> {
    if entry.suspended.is_some() {
        return Err(AppError::Refused(Refusal::MonitorSuspended(name.clone())));
    }
    let mut servers = can_fail_on(state, entry);
    match (servers.pop(), servers.is_empty()) {
        (Some(only), true) => Ok(only),
        (Some(last), false) => {
            let others: Vec<&str> = servers.iter().map(ServerName::as_str).collect();
            let others = others.join(", ");
            Err(AppError::Invalid(format!(
                "{name} is active on {others} and {last}: name the server (--on SERVER)"
            )))
        }
        (None, _) => Err(AppError::Invalid(format!(
            "{name} is not active on any server, so it cannot report a failure"
        ))),
    }
}

// Former names.
#[doc(hidden)]
pub use self::MonitorOnServer as MonitorOn;
