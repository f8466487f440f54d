//! The drill's client: it checks the service at a fixed rate, each time on a new connection.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use tasuki_app::{AppError, drill::refused};
use tasuki_core::{
    drill::{
        outage::{ATTEMPT_TIMEOUT_MS, Attempt},
        probe::DrillProbe,
    },
    monitor::{ProbeError, ProbeRequest},
};
use tasuki_probes::{BlockingSlots, probe_in_process};
use tokio::{
    task::JoinHandle,
    time::{MissedTickBehavior, interval, sleep},
};

/// Attempts do not wait for each other, so an outage is overestimated by at most two intervals.
const INTERVAL: Duration = Duration::from_millis(20);
/// Also bounds the attempts in flight, at 50.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(ATTEMPT_TIMEOUT_MS);
/// The service must answer this many attempts in a row, within [`BASELINE_TIMEOUT`], before the drill begins.
const BASELINE_ATTEMPTS: usize = 20;
const BASELINE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Log {
    /// In the order of their ends.
    attempts: Vec<Attempt>,
    last_error: Option<String>,
}

/// The drill's clock, and the client if there is a probe.
pub(super) struct Prober {
    started: Instant,
    log: Arc<Mutex<Log>>,
    /// The probe's target and its task.
    running: Option<(String, JoinHandle<()>)>,
}

impl Prober {
    pub(super) fn start(probe: Option<&DrillProbe>) -> Self {
        let (started, log) = (Instant::now(), Arc::<Mutex<Log>>::default());
        let running = probe.map(|probe| {
            let request = ProbeRequest {
                what: probe.check.clone(),
                program: None,
                limit: ATTEMPT_TIMEOUT,
                for_lease: false,
            };
            (probe.target.clone(), tokio::spawn(keep_asking(request, started, log.clone())))
        });
        Self { started, log, running }
    }

    pub(super) fn now_ms(&self) -> u64 {
        millis_since(self.started)
    }

    /// When the last answered attempt was sent; `None` without a probe.
    pub(super) fn answered_ms(&self) -> Option<u64> {
        self.running.as_ref()?;
        let log = lock(&self.log);
        Some(log.attempts.iter().rev().find(|attempt| attempt.answered).map_or(0, |attempt| attempt.sent_ms))
    }

    pub(super) fn attempts(&self) -> Vec<Attempt> {
        lock(&self.log).attempts.clone()
    }

    /// Refuses a drill whose service does not answer reliably even before the fault.
    pub(super) async fn await_answers(&self) -> Result<(), AppError> {
        let Some((target, _)) = &self.running else { return Ok(()) };
        let in_a_row =
            || lock(&self.log).attempts.iter().rev().take_while(|attempt| attempt.answered).count();
        while in_a_row() < BASELINE_ATTEMPTS {
            if self.started.elapsed() > BASELINE_TIMEOUT {
                let why = lock(&self.log).last_error.clone().unwrap_or_else(|| "it is too slow".to_owned());
                let remedy = "name a target that this machine can reach with `--probe`, or use `--no-probe`";
                return Err(refused(&format!("{target} does not answer reliably: {why}"), remedy.to_owned()));
            }
            sleep(INTERVAL).await;
        }
        Ok(())
    }
}

impl Drop for Prober {
    fn drop(&mut self) {
        if let Some((_, task)) = &self.running {
            task.abort();
        }
    }
}

async fn keep_asking(request: ProbeRequest, started: Instant, log: Arc<Mutex<Log>>) {
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        let (request, log) = (request.clone(), log.clone());
        tokio::spawn(async move {
            let sent_ms = millis_since(started);
            let result = probe_in_process(request, BlockingSlots::default()).await;
            // A service that refuses this client's login or has an unknown certificate does answer.
            let error = result.err().filter(|error| !matches!(error, ProbeError::Degraded(_)));
            let mut log = lock(&log);
            log.attempts.push(Attempt {
                sent_ms,
                ended_ms: millis_since(started),
                answered: error.is_none(),
            });
            if let Some(error) = error {
                log.last_error = Some(error.to_string());
            }
        });
    }
}

fn millis_since(start: Instant) -> u64 {
    u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX)
}

fn lock(log: &Mutex<Log>) -> MutexGuard<'_, Log> {
    log.lock().unwrap_or_else(PoisonError::into_inner)
}
