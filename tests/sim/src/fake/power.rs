//! Fake fencing devices, which cut a machine's power or fail as the test directs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use tasuki_actors::ports::{FenceAction, FenceAttempt};
use tasuki_core::ids::{FenceName, ServerName};

use super::{Machine, wire::Wire};

/// One fencing attempt: the device, the target, and whether it was confirmed.
pub type FenceCall = (FenceName, ServerName, bool);

/// The network and machines that the devices act on.
type Plugged = (Arc<Wire>, BTreeMap<ServerName, Arc<Machine>>);

#[derive(Default)]
pub struct Power {
    inner: Mutex<Inner>,
    plugged: OnceLock<Plugged>,
}

#[derive(Default)]
struct Inner {
    broken: BTreeSet<FenceName>,
    /// The servers that reach no device.
    cut_off: BTreeSet<ServerName>,
    takes: Duration,
    power_ons: Vec<FenceCall>,
    tries: Vec<FenceCall>,
    busy: BTreeMap<ServerName, usize>,
    most: usize,
}

/// Counts a device as busy with its target, even if its caller has stopped waiting.
struct Busy<'a>(&'a Power, ServerName);

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        if let Some(count) = self.0.inner().busy.get_mut(&self.1) {
            *count -= 1;
        }
    }
}

impl Power {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Connects these machines to the devices.
    pub(super) fn plug(&self, wire: Arc<Wire>, machines: BTreeMap<ServerName, Arc<Machine>>) {
        let _once = self.plugged.set((wire, machines));
    }

    /// The device fails from now on.
    pub fn break_device(&self, device: &str) {
        self.inner().broken.insert(device.into());
    }

    /// Repairs a broken device.
    pub fn mend_device(&self, device: &str) {
        self.inner().broken.remove(&device.into());
    }

    /// No device answers this server from now on.
    pub fn cut_off(&self, caller: &ServerName) {
        self.inner().cut_off.insert(caller.clone());
    }

    /// All attempts to power a server on, in order. The test boots the machine itself.
    #[must_use]
    pub fn power_ons(&self) -> Vec<FenceCall> {
        self.inner().power_ons.clone()
    }

    /// Sets the latency of every device.
    pub fn takes(&self, time: Duration) {
        self.inner().takes = time;
    }

    /// All fencing attempts, in order.
    #[must_use]
    pub fn tries(&self) -> Vec<FenceCall> {
        self.inner().tries.clone()
    }

    /// The largest number of devices that acted on one target concurrently.
    #[must_use]
    pub fn most_at_once(&self) -> usize {
        self.inner().most
    }

    pub(super) async fn act(&self, caller: &ServerName, attempt: &FenceAttempt) -> Result<(), String> {
        let takes = {
            let mut inner = self.inner();
            let busy = inner.busy.entry(attempt.target.clone()).or_default();
            *busy += 1;
            let busy = *busy;
            inner.most = inner.most.max(busy);
            inner.takes
        };
        let _busy = Busy(self, attempt.target.clone());
        tokio::time::sleep(takes).await;
        let works = {
            let inner = self.inner();
            !inner.broken.contains(&attempt.device) && !inner.cut_off.contains(caller)
        };
        if attempt.action == FenceAction::On && attempt.config.kind.proves_off() {
            self.inner().power_ons.push((attempt.device.clone(), attempt.target.clone(), works));
        }
        if attempt.action == FenceAction::Off {
            self.inner().tries.push((attempt.device.clone(), attempt.target.clone(), works));
            if works && attempt.config.kind.proves_off() {
                self.cut(&attempt.target).await;
            }
        }
        if works { Ok(()) } else { Err(format!("{} does not answer", attempt.device)) }
    }

    /// Kills the machine and everything on it.
    async fn cut(&self, target: &ServerName) {
        let Some((wire, machines)) = self.plugged.get() else { return };
        if let Some(machine) = machines.get(target) {
            machine.lose_power();
        }
        if let Some(node) = wire.unplug(target) {
            node.abandon().await;
        }
    }
}
