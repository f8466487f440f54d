//! Which fencing devices a server tries in a rehearsal, and when it must leave them alone.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    config::{AgentDevice, ClusterConfig},
    ids::{FenceName, ServerName},
    membership::view::View,
    registry::{State, fencing::FencingState},
};

/// One question to a device. It names the first target, and its answer holds for all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceTrial {
    pub targets: Vec<ServerName>,
}

/// The trials of each device that `me` may have to use. A server that is down needs no fencing, and `me` never fences
/// itself.
#[must_use]
pub fn fence_trials(
    state: &State,
    config: &ClusterConfig,
    me: &ServerName,
) -> BTreeMap<FenceName, Vec<FenceTrial>> {
    let mut trials = BTreeMap::<FenceName, Vec<FenceTrial>>::new();
    let is_up = |server: &ServerName| state.presence(server).is_some_and(|presence| presence.up);
    for (target, server) in config.servers.iter().filter(|(name, _)| *name != me && is_up(name)) {
        for device in server.fencing.iter().flatten() {
            // An agent's `monitor` asks only whether the device answers, and such a device serves all its servers.
            let is_shared = AgentDevice::named(config, device).is_some_and(|it| !it.ports_are_addresses());
            let of_device = trials.entry(device.clone()).or_default();
            match of_device.last_mut() {
                Some(trial) if trial.targets.contains(target) => {}
                Some(trial) if is_shared => trial.targets.push(target.clone()),
                _ => of_device.push(FenceTrial { targets: vec![target.clone()] }),
            }
        }
    }
    trials
}

/// How long a server waits before its trials. A push or a request starts a round on all servers at once, and many devices
/// take only one session.
#[must_use]
pub fn fencing_offset(state: &State, me: &ServerName) -> Duration {
    const SLOT: Duration = Duration::from_secs(3);
    const SLOTS: u32 = 8;
    let before =
        state.servers.iter().filter(|(name, entry)| *name < me && entry.config.value.role.runs_groups());
    SLOT * before.fold(0, |slot, _| (slot + 1) % SLOTS)
}

/// Whether a real fencing is under way or may begin. Many devices take only one session, which a rehearsal must not hold then.
#[must_use]
pub fn may_need_fencing(state: &State, view: &View, me: &ServerName) -> bool {
    let mut others = state.servers.iter().filter(|(_, entry)| !entry.config.value.fencing.is_empty());
    others.any(|(name, entry)| {
        let is_pending = entry.fencing.as_ref().is_some_and(|it| it.value.state == FencingState::Requested);
        let is_up = state.presence(name).is_some_and(|presence| presence.up);
        is_pending || name != me && is_up && view.peers.get(name).is_some_and(|peer| peer.is_silent())
    })
}
