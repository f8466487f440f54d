//! Tracks the current step of a probe, for its error and timeout messages.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tasuki_core::monitor::ProbeError;
use tasuki_system::running_timeout::within;

/// The name of the current step.
#[derive(Debug, Default)]
pub(crate) struct CurrentStep(Mutex<String>);

impl CurrentStep {
    /// Runs one step, and prefixes its error with `what`.
    pub(crate) async fn step<T, E: Into<ProbeError>>(
        &self,
        what: String,
        step: impl Future<Output = Result<T, E>>,
    ) -> Result<T, ProbeError> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&what);
        step.await.map_err(|error| Into::<ProbeError>::into(error).in_step(&what))
    }

    /// Runs all steps under one timeout, whose message names the current step.
    pub(crate) async fn with_timeout<T>(
        &self,
        limit: Duration,
        steps: impl Future<Output = Result<T, ProbeError>>,
    ) -> Result<T, ProbeError> {
        let too_long = || {
            let step = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            Err(ProbeError::Failed(format!("{step} took longer than {limit:?}")))
        };
        within(limit, steps).await.unwrap_or_else(too_long)
    }
}
