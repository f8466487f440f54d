//! The open volumes of one group, which share the state that keeps a peer's replicas at one moment (R51). Each volume
//! has its own thread.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use tasuki_core::{
    ids::{ServerName, VolumeName},
    mirror::consistency::ConsistencyGroup,
};
use tokio::sync::watch;

use super::copy::ReplicaStore;

/// A volume joins with [`Volume::set_topology`](super::Volume::set_topology).
#[derive(Default)]
pub struct VolumeGroup {
    state: Mutex<State>,
    changed: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    members: BTreeMap<VolumeName, Weak<ReplicaStore>>,
    peers: BTreeMap<ServerName, ConsistencyGroup>,
}

impl VolumeGroup {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn join(&self, copy: &Arc<ReplicaStore>) {
        self.state().members.insert(copy.volume.clone(), Arc::downgrade(copy));
    }

    /// Does nothing if the volume has been opened again meanwhile.
    pub(super) fn leave(&self, copy: &Arc<ReplicaStore>) {
        let mut state = self.state();
        if state.members.get(&copy.volume).is_some_and(|member| member.as_ptr() == Arc::as_ptr(copy)) {
            state.members.remove(&copy.volume);
            drop(state);
            self.close(&copy.volume);
        }
    }

    /// The volume is no longer primary here.
    pub(super) fn close(&self, volume: &VolumeName) {
        self.state().peers.values_mut().for_each(|group| group.close(volume));
        self.changed.send_replace(());
    }

    /// A member's disk has failed, and the registry relies on another replica. No resync waits for it any longer.
    pub(super) fn give_up(&self, copy: &ReplicaStore) {
        copy.give_up();
        self.changed.send_replace(());
    }

    pub(super) fn member(&self, volume: &VolumeName) -> Option<Arc<ReplicaStore>> {
        self.state().members.get(volume)?.upgrade()
    }

    /// Locks the members' journals in turn, so the caller must hold none.
    pub(super) fn change<T>(&self, peer: &ServerName, change: impl FnOnce(&mut ConsistencyGroup) -> T) -> T {
        let State { members, peers } = &mut *self.state();
        let group = peers.entry(peer.clone()).or_default();
        let before = group.clone();
        for (volume, copy) in members {
            group.set_closed(volume, copy.upgrade().is_some_and(|copy| copy.is_ahead_of(peer)));
        }
        let result = change(group);
        if *group != before {
            self.changed.send_replace(());
        }
        result
    }

    pub(super) fn withholds(&self, peer: &ServerName, volume: &VolumeName) -> bool {
        self.state().peers.get(peer).is_some_and(|group| group.withholds(volume))
    }

    pub(super) fn has_others(&self) -> bool {
        self.state().members.len() > 1
    }

    pub(super) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }
}
