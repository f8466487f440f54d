//! Slews this server's clock towards a reference server, if enabled and no time service runs. The decisions
//! are in `tasuki_core::wall_clock`.

use std::{env, mem::discriminant, sync::Arc, time::Duration};

use tasuki_core::{
    ids::ServerName,
    time::Timestamp,
    wall_clock::{Clock, ClockSurvey, ClockSyncState, Follower},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{
    super::{App, ports::WallClock},
    ClockSample,
};

/// Enables slewing. Set in `/etc/default/tasuki`, for example.
const ENABLE_VARIABLE: &str = "TASUKI_CLOCK";
/// The interval between measurements.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(16);

/// Whether slewing is enabled for this process. It is off by default.
///
/// # Errors
/// When the variable has an invalid value.
pub fn is_asked_for() -> Result<bool, String> {
    match env::var(ENABLE_VARIABLE) {
        Ok(text) => parse(&text),
        Err(env::VarError::NotPresent) => Ok(false),
        Err(error) => Err(format!("{ENABLE_VARIABLE}: {error}")),
    }
}

fn parse(text: &str) -> Result<bool, String> {
    match text.trim() {
        "" | "off" => Ok(false),
        "follow" => Ok(true),
        other => Err(format!(
            "{ENABLE_VARIABLE}: invalid value {other:?}; write `follow` to slew this server's clock towards another server's while no time service runs, or `off`"
        )),
    }
}

/// The task that slews the clock and publishes its status.
pub struct ClockSyncTask {
    app: App,
    clock: Arc<dyn WallClock>,
    state_tx: watch::Sender<ClockSyncState>,
}

impl App {
    /// Makes the clock follow the other servers while [`ClockSyncTask::run`] runs.
    #[must_use]
    pub fn with_clock(self, clock: Arc<dyn WallClock>) -> (Self, ClockSyncTask) {
        let (state_tx, state_rx) = watch::channel(ClockSyncState::Waits);
        let app = Self { clock: Some(state_rx), ..self };
        (app.clone(), ClockSyncTask { app, clock, state_tx })
    }
}

impl ClockSyncTask {
    /// Measures and adjusts the clock periodically.
    pub async fn run(self) {
        let (began, mut follower, mut is_led) = (Instant::now(), Follower::default(), false);
        loop {
            let survey = self.probe_clocks().await;
            let passed = u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX);
            let mut state = follower.on_look(survey, Timestamp(passed));
            let led = match state.step_us() {
                0 if is_led => self.clock.lead(0),
                0 => Ok(()),
                by_us => self.clock.lead(by_us),
            };
            match led {
                Ok(()) => is_led = state.step_us() != 0,
                Err(error) => {
                    state = ClockSyncState::Kept(format!("its host: it cannot be adjusted here ({error})"))
                }
            }
            self.log_status(&state);
            self.state_tx.send_replace(state);
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    async fn probe_clocks(&self) -> ClockSurvey {
        let me = self.app.node.status().server;
        let time_service = self.app.other_time_service();
        let clock = |(server, seen): (ServerName, Result<ClockSample, String>)| {
            let ClockSample { ahead_us, error_us, kept_by, follows, .. } = seen.ok()?;
            // This round decides the state of this server's own clock.
            let (is_kept, follows) = (!kept_by.is_empty() && follows.is_empty(), !follows.is_empty());
            let is_me = server == me;
            Some(Clock { server, ahead_us, error_us, is_kept: is_kept && !is_me, follows: follows && !is_me })
        };
        let clocks = self.app.measure_clocks().await.into_iter().filter_map(clock).collect();
        ClockSurvey { me, keeper: time_service, clocks }
    }

    /// Logs changes of state.
    fn log_status(&self, state: &ClockSyncState) {
        if discriminant(&*self.state_tx.borrow()) == discriminant(state) {
            return;
        }
        match state {
            ClockSyncState::Kept(time_service) => {
                tracing::info!("the clock is synchronised by {time_service}; not adjusting it")
            }
            ClockSyncState::Waits => {
                tracing::info!("not adjusting the clock: no measurement is precise enough")
            }
            ClockSyncState::Reference => tracing::info!("this clock is the reference for the other servers"),
            ClockSyncState::Right(server) => tracing::info!("the clock is in sync with {server}"),
            ClockSyncState::Led(server, by_us) => tracing::info!(
                by_us,
                takes = ?state.takes(),
                "slewing the clock towards that of {server}"
            ),
            ClockSyncState::Far(server, by_us) => tracing::warn!(
                by_us,
                "the clock is too far from that of {server} to slew: set it once manually, or run a time service"
            ),
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::ClockSyncTask as Following;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn clock_following_is_off_until_enabled() {
        assert_eq!((parse(""), parse("off"), parse(" follow ")), (Ok(false), Ok(false), Ok(true)));
        assert!(parse("on").unwrap_err().contains("write `follow`"));
    }
}
