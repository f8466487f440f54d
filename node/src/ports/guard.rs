//! Implements the `Guard` port over the guard's socket.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use tasuki_actors::ports::Guard;
use tasuki_app::stack::GuardInfo;
use tasuki_core::{
    config::OnHang,
    group::{
        isolation::{IsolationPolicy, IsolationStatus},
        resume::ResumeOrder,
    },
    ids::{GroupName, ResourceName},
    membership::hang::{HangTimeout, WatchedComponent},
    registry::state::AfterStop,
    time::{Timestamp, WallTime},
    timing::Timing,
};
use tasuki_system::{
    clock::{self, ClockWatch},
    guard::{GuardClient, GuardError, guarded},
};
use tokio::sync::watch;

/// The guard's client, with the node's own check for clock jumps (R38).
#[derive(Debug)]
pub struct SystemGuard {
    client: GuardClient,
    clocks: Mutex<ClockWatch>,
    /// The lease duration in nanoseconds.
    lease: AtomicU64,
    /// The hang timeout of the sync service. Locked only briefly.
    hang_timeout: Mutex<HangTimeout>,
}

impl SystemGuard {
    /// Takes over the guard's socket. Must be called within a tokio runtime, after `main` has called
    /// `tasuki_system::guard::die_with_parent`.
    ///
    /// # Errors
    /// When this process was not started by a guard.
    pub fn connect() -> Result<Self, GuardError> {
        Ok(Self {
            client: GuardClient::connect()?,
            clocks: Mutex::default(),
            lease: AtomicU64::new(u64::MAX),
            hang_timeout: Mutex::new(HangTimeout::new(Duration::MAX)),
        })
    }

    /// The guard's start time and the number of nodes that it has started.
    #[must_use]
    pub fn guarded(&self) -> GuardInfo {
        let Some((began, nodes)) = guarded() else { return GuardInfo::default() };
        let ago = u64::try_from(clock::now().since(began).as_millis()).unwrap_or_default();
        GuardInfo { since: WallTime(clock::wall().0.saturating_sub(ago)), nodes }
    }

    /// Sends the configured timing to the guard, at start-up and after each change.
    pub fn set_times(&self, timing: &Timing, on_hang: OnHang) {
        let lease = u64::try_from(timing.lease.as_nanos()).unwrap_or(u64::MAX);
        let first = self.lease.swap(lease, Ordering::Relaxed) == u64::MAX;
        {
            let mut hang_timeout = self.hang_timeout.lock().unwrap_or_else(PoisonError::into_inner);
            match first {
                true => *hang_timeout = HangTimeout::new(timing.lease),
                false => hang_timeout.set(timing.lease, clock::now()),
            }
        }
        self.client.set_times(timing.lease, timing.guard_budget, on_hang);
    }

    /// The lease duration.
    #[must_use]
    pub fn lease(&self) -> Duration {
        Duration::from_nanos(self.lease.load(Ordering::Relaxed))
    }

    /// The current hang timeout of the sync service: one lease. A shorter lease takes effect only once the
    /// service has seen it.
    #[must_use]
    pub fn patience(&self) -> Duration {
        self.hang_timeout.lock().unwrap_or_else(PoisonError::into_inner).at(clock::now())
    }

    /// Whether lease expiry isolates the resources, and spares this node.
    #[must_use]
    pub fn isolates(&self) -> bool {
        self.client.isolation().borrow().enabled
    }

    /// The guard's client, for the sync agent, which shares nothing else with the node.
    #[must_use]
    pub fn client(&self) -> GuardClient {
        self.client.clone()
    }

    /// Returns when the guard asks for a clean stop.
    pub async fn stop_requested(&self) {
        self.client.stop_requested().await;
    }
}

#[async_trait]
impl Guard for SystemGuard {
    fn watchdog(&self) -> Option<Duration> {
        self.client.watchdog()
    }

    fn renew(&self, end: Timestamp) {
        let jump = self.clocks.lock().unwrap_or_else(PoisonError::into_inner).check();
        match jump {
            // The expiry was computed from a clock that cannot be trusted.
            Some(jump) if !self.isolates() => self.client.stand_down(&jump.to_string()),
            // A guard that isolates subtracts the pause itself.
            Some(_) | None => self.client.renew(end),
        }
    }

    fn inherited_policy(&self) -> Option<IsolationPolicy> {
        self.client.inherited_policy()
    }

    fn set_policy(&self, policy: &IsolationPolicy, unchanged: bool) -> Result<bool, String> {
        self.client.set_policy(policy, unchanged).map_err(|error| error.to_string())
    }

    fn isolation(&self) -> watch::Receiver<IsolationStatus> {
        self.client.isolation()
    }

    fn set_resume_order(&self, order: &ResumeOrder) {
        self.client.set_resume_order(order);
    }

    fn had_processes(&self, group: &GroupName) -> Option<BTreeMap<ResourceName, bool>> {
        self.client.had_processes(group)
    }

    fn resume(&self, id: u64, until: Timestamp) {
        self.client.resume(id, until);
    }

    fn lease_end(&self) -> Option<Timestamp> {
        self.client.lease_end()
    }

    fn held_nothing(&self) -> bool {
        self.client.held_nothing()
    }

    fn alive(&self, part: WatchedComponent) {
        self.client.alive(part);
    }

    fn hangs(&self, part: WatchedComponent, why: &str) {
        self.client.hangs(&format!("{part} {why}"));
    }

    async fn end_lease(&self) -> Result<(), String> {
        self.client.end_lease().await.map_err(|error| error.to_string())
    }

    fn stand_down(&self, why: &str) {
        self.client.stand_down(why);
    }

    fn reset(&self, why: &str) {
        self.client.reset(why);
    }

    fn leaves(&self, after: Option<AfterStop>) {
        self.client.leaves(after);
    }

    fn leave(&self, after: AfterStop) {
        self.client.leave(after);
    }
}
