//! Answers 503 on the HTTP health ports that no owner's process holds on this server.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tasuki_core::{ids::ServerName, registry::State, types::HealthPortConfig};
use tokio::{sync::watch, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use super::http;

/// Nothing reports that a port has become free, as it does when the guard kills the owner's process.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
pub(super) struct Standby(Arc<Mutex<Listeners>>);

#[derive(Default)]
struct Listeners {
    serving: BTreeMap<HealthPortConfig, AbortOnDropHandle<Infallible>>,
    /// The ports whose owner's process is starting.
    reserved: BTreeSet<HealthPortConfig>,
}

/// Keeps a port free until it is dropped.
pub(super) struct Reservation(Standby, HealthPortConfig);

impl Drop for Reservation {
    fn drop(&mut self) {
        self.0.listeners().reserved.remove(&self.1);
    }
}

impl Standby {
    /// Runs until the node ends.
    pub(super) async fn follow(self, mut registry: watch::Receiver<Arc<State>>, server: ServerName) {
        loop {
            let state = registry.borrow_and_update().clone();
            let wanted = HealthPortConfig::on_standby(&state, &server);
            drop(state);
            self.reconcile(&wanted);
            tokio::select! {
                changed = registry.changed() => if changed.is_err() { return },
                () = sleep(RETRY_INTERVAL), if !wanted.is_empty() => {}
            }
        }
    }

    pub(super) fn reserve(&self, port: HealthPortConfig) -> Reservation {
        let mut listeners = self.listeners();
        listeners.serving.retain(|other, _| !other.overlaps(&port));
        listeners.reserved.insert(port);
        Reservation(self.clone(), port)
    }

    fn reconcile(&self, wanted: &BTreeSet<HealthPortConfig>) {
        let mut listeners = self.listeners();
        listeners.serving.retain(|port, _| wanted.contains(port));
        for port in wanted {
            if listeners.serving.contains_key(port)
                || listeners.reserved.iter().any(|other| other.overlaps(port))
            {
                continue;
            }
            // This fails on the owner.
            if let Ok(listener) = http::listen(*port) {
                let task = tokio::spawn(http::serve(listener, || false));
                listeners.serving.insert(*port, AbortOnDropHandle::new(task));
            }
        }
    }

    fn listeners(&self) -> MutexGuard<'_, Listeners> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
