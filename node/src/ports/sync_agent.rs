//! The sync agent: a thread that detects a hung synchronisation service.
//!
//! It shares no executor, lock or disk with the runtime that it watches, so it can run at real-time priority
//! (round robin). It sends heartbeats to the guard, which notices if the agent itself hangs. It restarts at
//! once after a panic.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    thread,
    time::Duration,
};

use tasuki_core::{
    membership::hang::{LOOKS_A_LEASE, WatchedComponent},
    time::Timestamp,
};
use tasuki_system::{clock, guard::GuardClient, scheduling};

use super::SystemGuard;

/// The thread's name, as `ps -L` and `top -H` show it.
const THREAD_NAME: &str = "sync-agent";
/// Maximum check interval, however long the lease is.
const MAX_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Starts the thread, which ends with the process.
///
/// # Errors
/// When the thread cannot be spawned.
pub fn start(guard: &Arc<SystemGuard>) -> io::Result<()> {
    let watched = guard.clone();
    let body = move || {
        let real_time = scheduling::watcher_in_time();
        tracing::info!(real_time, "the synchronisation agent has started");
        loop {
            let once = AssertUnwindSafe(|| watch(&watched));
            if catch_unwind(once).is_err() {
                tracing::error!("restarting the synchronisation agent");
            }
        }
    };
    thread::Builder::new().name(THREAD_NAME.to_owned()).stack_size(256 * 1024).spawn(body).map(drop)
}

fn watch(guard: &SystemGuard) {
    let client = guard.client();
    loop {
        let lease = guard.lease();
        client.alive(WatchedComponent::Agent);
        if let Some(silent) =
            hang_duration(client.last_alive(WatchedComponent::Sync), clock::now(), guard.patience())
        {
            report_hang(&client, silent);
        }
        let (interval, asleep) = ((lease / LOOKS_A_LEASE).min(MAX_CHECK_INTERVAL), clock::now());
        thread::sleep(interval);
        // The whole machine was paused: the service needs a moment to report again.
        if clock::now().since(asleep) > interval * 2 && guard.isolates() {
            client.alive(WatchedComponent::Agent);
            thread::sleep(interval);
        }
    }
}

/// How long the service has stalled, if too long. Before its first heartbeat it is still starting, which
/// takes as long as loading the registry.
fn hang_duration(last: Option<Timestamp>, now: Timestamp, lease: Duration) -> Option<Duration> {
    let silent = now.since(last?);
    (silent >= lease).then_some(silent)
}

fn report_hang(client: &GuardClient, silent: Duration) {
    // Notify the guard first, because logging may block.
    client.hangs(&format!("{} made no progress for {} ms", WatchedComponent::Sync, silent.as_millis()));
    tracing::error!(?silent, "the synchronisation service hangs (TSK-1509)");
    // The guard kills this process, now or once the hang exceeds its own limit.
    thread::sleep(MAX_CHECK_INTERVAL);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_hangs_once_it_has_moved_and_then_not_for_a_lease() {
        let at = |millis: u64| Timestamp(millis * 1_000_000);
        let lease = Duration::from_millis(800);
        assert_eq!(hang_duration(None, at(100_000), lease), None);
        assert_eq!(hang_duration(Some(at(100)), at(899), lease), None);
        assert_eq!(hang_duration(Some(at(100)), at(900), lease), Some(lease));
    }
}
