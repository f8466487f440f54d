//! Answers on the HTTP health ports that no owner's process holds on this server: with 503, or for a database's standby.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tasuki_core::{
    ids::ServerName, internal::patroni_paths::Member, registry::State, types::HealthPortConfig,
};
use tasuki_system::guard::LeaseReader;
use tokio::{sync::watch, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use super::http::{self, Answer};

/// Nothing reports that a port has become free, as it does when the guard kills the owner's process.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
pub(super) struct Standby(Arc<Mutex<Listeners>>);

#[derive(Default)]
struct Listeners {
    serving: BTreeMap<HealthPortConfig, AbortOnDropHandle<!>>,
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
    pub(super) async fn follow(
        self,
        mut registry: watch::Receiver<Arc<State>>,
        server: ServerName,
        lease: LeaseReader,
    ) {
        let (current, me, lease) = (registry.clone(), server.clone(), Arc::new(lease));
        let answer = move |port: HealthPortConfig, target: &str| {
            if !port.has_patroni_paths {
                return Answer::plain(false);
            }
            // Without a lease, its copy of the registry may be out of date. A renewal can tear one read.
            let is_current = lease.is_valid() || lease.is_valid();
            let state = current.borrow().clone();
            Answer::of_patroni(
                if is_current { Member::behind(port, &state, &me) } else { Member::Down },
                target,
            )
        };
        loop {
            let state = registry.borrow_and_update().clone();
            let wanted = HealthPortConfig::on_standby(&state, &server);
            drop(state);
            self.reconcile(&wanted, &answer);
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

    fn reconcile(
        &self,
        wanted: &BTreeSet<HealthPortConfig>,
        answer: &(impl Fn(HealthPortConfig, &str) -> Answer + Clone + Send + 'static),
    ) {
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
                let (answer, config) = (answer.clone(), *port);
                let task = tokio::spawn(http::serve(listener, move |target| answer(config, target)));
                listeners.serving.insert(*port, AbortOnDropHandle::new(task));
            }
        }
    }

    fn listeners(&self) -> MutexGuard<'_, Listeners> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
