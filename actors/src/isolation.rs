//! Lets actors wait out an isolation (R43). Its frozen programs and missing addresses are no failures.

use std::time::Duration;

use tasuki_core::time::Timestamp;
use tokio::time::{sleep, timeout};

use crate::{context::Context, ports::AgentError};

/// Health checks wait this long after an isolation, for the addresses and the backlog of clients.
const SETTLE_TIME: Duration = Duration::from_millis(500);

impl Context {
    /// Whether the guard isolates the resources, or is about to.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        let (enabled, isolated) = {
            let status = self.isolation.borrow();
            (status.enabled, status.isolated.is_some())
        };
        isolated || enabled && self.lease.borrow().is_some_and(|end| end <= self.ports.clock.now())
    }

    /// Waits for the end of an isolation.
    pub(crate) async fn until_resumed(&self) {
        let mut status = self.isolation.clone();
        while self.is_isolated() {
            // A renewal at the last moment changes no status.
            if let Ok(Err(_)) = timeout(SETTLE_TIME, status.changed()).await {
                sleep(SETTLE_TIME).await;
            }
        }
    }

    fn resumed_at(&self) -> Option<Timestamp> {
        self.isolation.borrow().resumed.as_ref().map(|resumed| resumed.at)
    }

    /// Runs a start or a stop, and repeats it if an isolation has used up some of its timeout (R48).
    pub(crate) async fn with_whole_timeout<T, F>(&self, operation: impl Fn() -> F) -> Result<T, AgentError>
    where
        F: Future<Output = Result<T, AgentError>>,
    {
        loop {
            self.until_resumed().await;
            let before = self.resumed_at();
            match operation().await {
                Err(AgentError::Timeout { .. }) if self.resumed_at() != before => {}
                result => return result,
            }
        }
    }

    /// Runs a health check, and repeats it until no isolation has disturbed it.
    pub(crate) async fn undisturbed<T, F: Future<Output = T>>(&self, check: impl Fn() -> F) -> T {
        loop {
            self.until_resumed().await;
            let before = self.resumed_at();
            let unsettled = before.map(|at| (at + SETTLE_TIME).since(self.ports.clock.now()));
            if let Some(left) = unsettled.filter(|left| !left.is_zero()) {
                sleep(left).await;
                continue;
            }
            let result = check().await;
            if !self.is_isolated() && self.resumed_at() == before {
                return result;
            }
        }
    }
}
