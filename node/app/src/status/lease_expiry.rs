//! The part of a group's status that says what the expiry of its server's lease does to it (R43 to R45).

use std::{collections::BTreeMap, time::Duration};

use tasuki_actors::handle::NodeStatus;
use tasuki_core::{
    config::AtLeaseEnd::{self, Freeze, RunOn, Stop},
    ids::{GroupName, ServerName},
    membership::{
        fencing::is_guarded,
        lease::takeover::{GroupWait, failover_delay, has_lost_lease, pause_left, waits},
        view::{GossipState, View},
    },
    placement::survivors::{is_exempt, lease_expiry_actions},
    registry::{
        State,
        state::{GroupEntry, GroupState, ResourceState},
    },
    types::{self, DISK, MIRROR_DISK, ResourceType, SYSTEMD},
};

use super::{GroupStatus, ResourceStatus, wall_now};
use crate::wording::{say, worded};

/// What the action at lease expiry does to a resource of some type. Only processes can be frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IsolationEffect {
    Frozen,
    Removed,
    Mounted,
    Killed,
    Stopped,
    Running,
}

impl IsolationEffect {
    const ALL: [Self; 6] =
        [Self::Frozen, Self::Removed, Self::Mounted, Self::Killed, Self::Stopped, Self::Running];

    pub(crate) fn of(action: AtLeaseEnd, type_name: &str) -> Self {
        match (action, type_name) {
            (Freeze, _) if types::find(type_name).is_some_and(ResourceType::is_address) => Self::Removed,
            (Freeze, DISK | MIRROR_DISK) => Self::Mounted,
            (Freeze, _) => Self::Frozen,
            // The guard runs no stop command for a unit.
            (Stop, SYSTEMD) => Self::Killed,
            (Stop, _) => Self::Stopped,
            (RunOn, _) => Self::Running,
        }
    }
}

/// The servers that are up in the registry and that this one does not hear, with the waits of their groups.
pub(crate) struct SilentServers<'a>(BTreeMap<&'a ServerName, SilentServer<'a>>);

struct SilentServer<'a> {
    waits: BTreeMap<&'a GroupName, GroupWait>,
    /// No other member reaches it either.
    is_dead: bool,
}

impl<'a> SilentServers<'a> {
    pub(crate) fn of(state: &'a State, view: &View, node: &NodeStatus) -> Self {
        let is_silent = |server: &&ServerName| {
            **server != node.server && view.peers.get(*server).is_none_or(|peer| peer.is_silent())
        };
        let silent = state.servers.keys().filter(is_silent).filter(|_| node.raft.leader.is_some());
        let is_dead = |server| view.peers.get(server).is_some_and(|peer| peer.gossip == GossipState::Dead);
        Self(
            silent
                .map(|server| {
                    (server, SilentServer { waits: waits(state, server), is_dead: is_dead(server) })
                })
                .collect(),
        )
    }
}

impl GroupStatus {
    /// The state for people. A group that may still run on a lost server has no owner, but is not known to be offline.
    #[must_use]
    pub fn shown_state(&self) -> GroupState {
        if self.retained_on.is_some() { GroupState::Unknown } else { self.state }
    }

    /// Adds the failover delay and each resource's action. Changes nothing below feature level 12.
    pub(super) fn with_lease_expiry(mut self, state: &State, entry: &GroupEntry) -> Self {
        let (Some(config), Some(actions)) = (&entry.config, lease_expiry_actions(state, entry)) else {
            return self;
        };
        for resource in &mut self.resources {
            resource.at_lease_end = Some(actions.get(&resource.name).copied().unwrap_or_default());
            let kind = config.value.resources.get(&resource.name).map(|resource| &resource.kind);
            let obstacle = self
                .server
                .as_ref()
                .zip(kind)
                .and_then(|(server, kind)| state.freeze_obstacle(server, &resource.name, kind));
            if let Some(obstacle) = obstacle.filter(|_| resource.at_lease_end == Some(Stop)) {
                let separator = if resource.detail.is_empty() { "" } else { "; " };
                resource.detail += &format!("{separator}not frozen at lease expiry: {obstacle}");
            }
        }
        self.exempt = is_exempt(entry);
        let delay = u64::try_from(failover_delay(&config.value).as_millis()).unwrap_or(u64::MAX);
        self.failover_delay_ms = (!self.exempt).then_some(delay);
        self
    }

    /// Adds whether it waits for an owner that this server does not hear. Without a leader nothing fails over.
    pub(crate) fn with_wait(mut self, state: &State, silent: &SilentServers<'_>) -> Self {
        let (Some(owner), Some(delay)) = (&self.server, self.failover_delay_ms) else { return self };
        let Some(SilentServer { waits, is_dead }) = silent.0.get(owner) else { return self };
        let obstacle = waits.get(&self.name).and_then(|wait| wait.obstacle.as_ref());
        let is_paused = !pause_left(state, owner, wall_now()).is_zero();
        self.waits_for_server = obstacle.is_some() || delay > 0 || is_guarded(state, owner) || is_paused;
        let obstacle = obstacle.filter(|_| has_lost_lease(state, owner));
        if let Some(obstacle) = obstacle {
            self.reason = Some(say!("not taken over, because {obstacle}", obstacle = worded(obstacle)));
        }
        // Its owner's last report says nothing about the time since.
        if obstacle.is_some() || self.waits_for_server && *is_dead && !is_paused {
            self.state = GroupState::Unknown;
            self.resources.iter_mut().for_each(|resource| resource.state = ResourceState::Unknown);
        }
        self
    }

    /// The actions at lease expiry and the failover delay, one sentence each. Empty below feature level 12.
    #[must_use]
    pub fn lease_expiry_sentences(&self) -> Vec<String> {
        let effect_of =
            |resource: &ResourceStatus| Some(IsolationEffect::of(resource.at_lease_end?, &resource.kind));
        let clauses = IsolationEffect::ALL.into_iter().filter_map(|effect| {
            let resources = self.resources.iter().filter(|one| effect_of(one) == Some(effect));
            let names: Vec<&str> = resources.map(|resource| resource.name.as_str()).collect();
            let resources = names.join(", ");
            Some(match (effect, names.len()) {
                (_, 0) => return None,
                (IsolationEffect::Frozen, 1) => say!("{resources} is frozen", resources),
                (IsolationEffect::Frozen, _) => say!("{resources} are frozen", resources),
                (IsolationEffect::Removed, 1) => say!("{resources} is removed", resources),
                (IsolationEffect::Removed, _) => say!("{resources} are removed", resources),
                (IsolationEffect::Mounted, 1) => say!("{resources} stays mounted", resources),
                (IsolationEffect::Mounted, _) => say!("{resources} stay mounted", resources),
                (IsolationEffect::Killed, 1) => say!("{resources} is killed", resources),
                (IsolationEffect::Killed, _) => say!("{resources} are killed", resources),
                (IsolationEffect::Stopped, 1) => say!("{resources} is stopped", resources),
                (IsolationEffect::Stopped, _) => say!("{resources} are stopped", resources),
                (IsolationEffect::Running, 1) => say!("{resources} keeps running", resources),
                (IsolationEffect::Running, _) => say!("{resources} keep running", resources),
            })
        });
        let clauses: Vec<String> = clauses.collect();
        let actions =
            (!clauses.is_empty()).then(|| say!("at lease expiry, {actions}", actions = clauses.join("; ")));
        let delay = match self.failover_delay_ms {
            Some(0) => Some(say!("it has no failover delay")),
            Some(ms) => Some(say!(
                "its failover delay is {delay}",
                delay = format!("{:?}", Duration::from_millis(ms))
            )),
            None => self.exempt.then(|| say!("it is never taken from a silent server")),
        };
        actions.into_iter().chain(delay).collect()
    }
}
