//! The leader's view of the registry's [lease bounds](crate::registry::lease_bounds), and when they expire (R9).
//!
//! A bound from earlier settings expires once one leader has seen it unchanged for its whole takeover wait, without
//! granting that server more than the present lease. Every earlier lease, also of an earlier leader (R2), has then
//! run out, with its grace. A server that still acts holds a later grant, which counted only after it had applied
//! the present times (R4).

use std::{collections::BTreeMap, time::Duration};

use crate::{
    ids::{Revision, ServerName},
    planted::{self, Planted},
    registry::{Level, State, lease_bounds::LeaseBound},
    time::Timestamp,
};

#[derive(Clone, Debug, Default)]
pub(super) struct Bounds {
    /// The lease of the present settings; `None` below the level at which the registry keeps bounds.
    lease: Option<Duration>,
    servers: BTreeMap<ServerName, LeaseBound>,
    timers: BTreeMap<ServerName, Timer>,
}

/// Times the expiry of one earlier bound.
#[derive(Clone, Copy, Debug)]
struct Timer {
    revision: Revision,
    started: Timestamp,
    /// Its expiry was proposed and may be committed at any moment, so no grant may rely on the bound.
    expiring: bool,
}

impl Bounds {
    pub(super) fn update(&mut self, registry: &State, now: Timestamp) {
        if planted::is(Planted::ForgetsLongestWait) {
            return;
        }
        let kept = registry.level() >= Level::INCARNATIONS;
        self.lease = registry.timing().filter(|_| kept).map(|timing| timing.lease);
        let bound = |server: &ServerName| Some((server.clone(), registry.lease_bound(server)?));
        self.servers = registry.servers.keys().filter_map(bound).collect();
        let timers = registry.lease_bounds.iter().map(|(server, earlier)| {
            let running = self.timers.get(server).filter(|timer| timer.revision == earlier.since);
            let new = Timer { revision: earlier.since, started: now, expiring: false };
            (server.clone(), running.copied().unwrap_or(new))
        });
        self.timers = timers.collect();
    }

    /// The previous leader may have granted long leases until now.
    pub(super) fn on_elected(&mut self, now: Timestamp) {
        self.timers.values_mut().for_each(|timer| timer.started = now);
    }

    /// The bound that a takeover from `server` waits for. `remembered` is this node's own record of earlier
    /// timing, which counts only below level 11.
    pub(super) fn bound_for(&self, server: &ServerName, remembered: LeaseBound) -> LeaseBound {
        match self.servers.get(server) {
            None => remembered,
            Some(bound) if planted::is(Planted::WatchdogByNewTimes) => {
                LeaseBound { lease: bound.lease, ..remembered }
            }
            Some(bound) if self.lease.is_some() => *bound,
            Some(bound) => bound.union(remembered),
        }
    }

    /// The lease to grant in place of `wanted`: never more than the next leader would wait for.
    pub(super) fn grant(&mut self, server: &ServerName, wanted: Duration, now: Timestamp) -> Duration {
        let Some(present) = self.lease.filter(|present| *present < wanted) else { return wanted };
        match (self.timers.get_mut(server), self.servers.get(server)) {
            (Some(timer), Some(bound)) if !timer.expiring => {
                timer.started = now;
                wanted.min(bound.lease)
            }
            _ => present,
        }
    }

    /// The bounds whose expiry is to be proposed. One that stays in the registry is named again after another wait.
    pub(super) fn expired(&mut self, now: Timestamp) -> BTreeMap<ServerName, Revision> {
        let mut expired = BTreeMap::new();
        for (server, timer) in &mut self.timers {
            let Some(bound) = self.servers.get(server) else { continue };
            let early = planted::is(Planted::EarlyExpiry) && !timer.expiring;
            if early || now.since(timer.started) >= bound.takeover_wait() {
                (timer.started, timer.expiring) = (now, true);
                expired.insert(server.clone(), timer.revision);
            }
        }
        expired
    }
}
