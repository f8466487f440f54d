//! Power fencing, shared by agents and scripts: switches a server off or on, and verifies the result.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{FenceError, agent::Agent, run::ProgramExit, script::Script};

/// Interval of status polls.
const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Minimum timeout of the last status call.
const MIN_STATUS_TIMEOUT: Duration = Duration::from_millis(100);

/// A power fencing device, and one of the servers that it can switch.
#[derive(Clone, Copy)]
pub enum Switch<'a> {
    Agent(Agent<'a>),
    Script(Script<'a>),
}

/// The power state that a status call's exit code reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Power {
    On,
    Off,
}

fn power(ended: &ProgramExit) -> Option<Power> {
    match ended.code {
        Some(0) => Some(Power::On),
        Some(2) => Some(Power::Off),
        _ => None,
    }
}

impl Switch<'_> {
    /// Powers the server off and verifies that, within `limit`.
    ///
    /// # Errors
    /// If the device does not confirm it.
    pub async fn off(&self, limit: Duration) -> Result<(), FenceError> {
        self.switch("off", Power::Off, limit).await
    }

    /// Powers the server on and verifies that, within `limit`.
    ///
    /// # Errors
    /// If the device does not confirm it.
    pub async fn on(&self, limit: Duration) -> Result<(), FenceError> {
        self.switch("on", Power::On, limit).await
    }

    /// Whether the device answers: within `limit`.
    ///
    /// # Errors
    /// When it does not.
    pub async fn monitor(&self, limit: Duration) -> Result<(), FenceError> {
        let action = match self {
            Self::Agent(_) => "monitor",
            Self::Script(_) => "status",
        };
        let ended = self.call(action, limit).await?;
        match power(&ended) {
            Some(_) => Ok(()),
            None => Err(self.exit_error(action, ended)),
        }
    }

    async fn switch(&self, action: &str, wanted: Power, limit: Duration) -> Result<(), FenceError> {
        let end = Instant::now() + limit;
        let left = || end.saturating_duration_since(Instant::now());
        let ended = self.call(action, limit).await?;
        if ended.code != Some(0) {
            return Err(self.exit_error(action, ended));
        }
        let mut ended = self.call("status", left().max(MIN_STATUS_TIMEOUT)).await?;
        while power(&ended) != Some(wanted) && left() > STATUS_POLL_INTERVAL {
            sleep(STATUS_POLL_INTERVAL).await;
            ended = match self.call("status", left().max(MIN_STATUS_TIMEOUT)).await {
                // The last poll has only the remaining time, so the previous answer says more than its timeout.
                Err(FenceError::Timeout { .. }) => break,
                polled => polled?,
            };
        }
        let last = match power(&ended) {
            Some(power) if power == wanted => return Ok(()),
            Some(Power::On) => "it is on".to_owned(),
            Some(Power::Off) => "it is off".to_owned(),
            None => format!("its status {}{}", ended.how, ended.output),
        };
        Err(FenceError::NotReadBack { what: self.describe(action), limit, last })
    }

    async fn call(&self, action: &str, limit: Duration) -> Result<ProgramExit, FenceError> {
        match self {
            Self::Agent(agent) => agent.call(action, limit).await,
            Self::Script(script) => script.call(action, limit).await,
        }
    }

    fn describe(&self, action: &str) -> String {
        match self {
            Self::Agent(agent) => agent.describe(action),
            Self::Script(script) => script.describe(action),
        }
    }

    fn exit_error(&self, action: &str, ended: ProgramExit) -> FenceError {
        FenceError::Failed { what: self.describe(action), how: ended.how, output: ended.output }
    }
}

#[cfg(test)]
mod tests;
