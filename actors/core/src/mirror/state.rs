//! The mirror state machine: what a server does with its replica of a volume at each event.
//!
//! ```text
//!            promote          epoch stored, peers connected or timed out       committed
//!  Closed ───────────► Opening ───────────────────────────► (without) ───────────────► Open
//!    ▲                                                                                  │
//!    └────────────────────── demote: device removed, peers flushed, Close ◄─────────────┘
//! ```
//!
//! One runs on each server that has a replica. On a secondary it stays closed and only follows the registry;
//! the secondary's one decision is [`super::handshake::answer`]. The data path never calls the machine
//! synchronously: a write whose peer is [`PeerMode::Required`] and disconnected just stays pending until the
//! machine changes the mode (R26, R32).
//!
//! After each event the machine reconciles the actual state with the desired one, and requests the next step:
//!
//! | file | purpose |
//! |---|---|
//! | `opening` | registering the volume, its epoch, and when the device may come up (R28) |
//! | `peers` | each peer: connected, in sync, resyncing or lost |
//! | `proposals` | what to commit, and what to assume while the outcome is unknown (R25, R26) |
//! | `disk` | failure of the local disk (R27) |
//! | `minimum` | fewer replicas than `min_replicas` (R63) |
//! | `closing` | demotion |
//! | `adoption` | a volume that an earlier node left open (R46) |
//!
//! Registry events are authoritative. A proposal is settled once this server sees a volume revision newer
//! than the one that it read, whatever its reported outcome: by then it has been applied, or will be refused
//! (R25).

mod adoption;
mod closing;
mod disk;
mod invariants;
mod messages;
mod minimum;
mod opening;
mod peers;
mod proposals;
#[cfg(test)]
mod situation;
mod view;

use std::collections::{BTreeMap, BTreeSet};

#[doc(hidden)]
pub use self::minimum::Shortfall;
pub use self::{
    adoption::Adoption,
    messages::{Action, Event, Note, Outcome, PeerMode, PromoteError, ResyncRequest, Rules, Wake},
};
use self::{
    disk::OwnDisk,
    minimum::ShortfallAlert,
    opening::Tenure,
    peers::{Grace, Peer},
    proposals::{Answer, PendingProposal},
};
use super::{DiskState, geometry::Geometry, group::GroupReplicas, handshake::LocalCopy};
use crate::{
    ids::{Epoch, Generation, Revision, ServerName},
    registry::mirror::Volume,
    time::Timestamp,
};

/// The state machine of one replica.
#[derive(Clone, Debug)]
pub struct Mirror {
    pub rules: Rules,
    /// The local replica's metadata. Refreshed before each `Promote`, because it may have changed as a
    /// secondary.
    pub own: Option<LocalCopy>,
    /// Peers known to be down. `Open` marks them outdated at once, without waiting for them. Refreshed before
    /// each `Promote` and each `time_shortfall`; a wrong value is not unsafe.
    pub away: BTreeSet<ServerName>,
    /// Refreshed before each event. The registry refuses what a stale value would allow.
    pub group: GroupReplicas,
    /// See [`GroupReplicas::diskless_peers`]. Refreshed before each event; a wrong value is not unsafe.
    pub diskless_peers: BTreeSet<ServerName>,
    /// The servers whose replicas are on [changed devices](super::changed_device): this one unless it is serving
    /// already, and peers that have said so. Refreshed before each event.
    pub changed_devices: BTreeSet<ServerName>,
    /// The replicas that a write needs, including the local one. Refreshed at each change of the registry.
    #[doc(hidden)]
    pub min_replicas: usize,
    /// No client waits for a write or a flush. Refreshed before each `time_shortfall`; a wrong value is not unsafe.
    #[doc(hidden)]
    pub has_no_pending_write: bool,
    /// Since when the present shortfall has needed a timeout.
    short_since: Option<Timestamp>,
    shortfall_alert: ShortfallAlert,
    /// This server has failed its I/O because it reached too few peers.
    was_cut_off: bool,
    volume: Option<(Volume, Revision)>,
    /// The group's owner and epoch.
    owner: Option<(ServerName, Epoch)>,
    /// Present from `Promote` until the volume is closed.
    tenure: Option<Tenure>,
    peers: BTreeMap<ServerName, Peer>,
    /// The peers that the data path has from an earlier epoch of this term, and may still be waiting for (R52).
    inherited_peers: BTreeSet<ServerName>,
    /// The proposal in flight. There is at most one (R26).
    pending: Option<PendingProposal>,
    /// Replicas proposed as "UpToDate", with the revision that the proposal read. They count as good until a
    /// newer revision is seen (R26).
    claimed: BTreeMap<ServerName, Revision>,
    /// The generation that is being stored.
    storing: Option<Generation>,
    disk: OwnDisk,
    /// An operator has paused resyncs.
    resync_paused: bool,
}

impl Mirror {
    /// A machine for a replica that is open as a secondary.
    #[must_use]
    pub fn new(rules: Rules, own: Option<LocalCopy>) -> Self {
        Self {
            rules,
            own,
            away: BTreeSet::new(),
            group: GroupReplicas::default(),
            diskless_peers: BTreeSet::new(),
            changed_devices: BTreeSet::new(),
            min_replicas: 1,
            has_no_pending_write: false,
            short_since: None,
            shortfall_alert: ShortfallAlert::None,
            was_cut_off: false,
            volume: None,
            owner: None,
            tenure: None,
            peers: BTreeMap::new(),
            inherited_peers: BTreeSet::new(),
            pending: None,
            claimed: BTreeMap::new(),
            storing: None,
            disk: OwnDisk::Works,
            resync_paused: false,
        }
    }

    /// How writes treat a peer, as far as is known.
    #[must_use]
    pub fn mode(&self, peer: &ServerName) -> PeerMode {
        self.peers.get(peer).and_then(|peer| peer.mode).unwrap_or_default()
    }

    /// The epoch under which the volume is open here, or being opened.
    #[must_use]
    pub fn epoch(&self) -> Option<Epoch> {
        self.tenure.as_ref().and_then(|tenure| tenure.epoch)
    }

    pub fn on(&mut self, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        self.apply_event(event, &mut actions);
        self.reconcile(&mut actions);
        self.check_invariants(&actions);
        actions
    }

    fn reconcile(&mut self, actions: &mut Vec<Action>) {
        self.settle();
        if self.tenure.is_some() {
            self.check_ownership(actions);
            self.open(actions);
            if self.is_serving() {
                self.sync_peers_with_config(actions);
                self.store_generation(actions);
                self.handle_failed_disk(actions);
                for peer in self.peers.keys().cloned().collect::<Vec<_>>() {
                    self.reconcile_peer(&peer, actions);
                }
                self.propose_outdated(actions);
                self.propose_up_to_date(actions);
                self.propose_resize(actions);
                self.attach(actions);
            }
            self.close(actions);
        }
        self.forget_past_shortfall();
    }

    /// Applies an event, before reconciliation.
    fn apply_event(&mut self, event: Event, actions: &mut Vec<Action>) {
        match event {
            Event::Registry { volume, owner } => {
                // Ignore a delayed event with an older revision.
                if volume.as_ref().map(|(_, at)| *at) >= self.volume.as_ref().map(|(_, at)| *at)
                    || volume.is_none()
                {
                    self.volume = volume;
                }
                self.owner = owner;
            }
            Event::Promote { group_epoch } => self.promote(group_epoch, actions),
            Event::Demote => self.demote(actions),
            Event::EpochStored => self.on_epoch_stored(actions),
            Event::PeerMet { welcome, differing } => self.on_peer_connected(welcome, differing),
            Event::PeerRefused { peer, why } => self.on_peer_refused(&peer, why, actions),
            Event::PeerLost { peer, .. } => self.on_peer_lost(&peer, actions),
            Event::Outcome { command, outcome } => self.on_outcome(&command, outcome, actions),
            Event::PeerSet { peer, mode } => self.on_peer_mode_set(&peer, mode),
            Event::CopyStored => self.on_copy_stored(),
            Event::Synced { peer } => self.on_peer_synced(&peer),
            Event::DiskFailed { why } => self.on_disk_failed(why, actions),
            Event::PeerDiskFailed { peer, why } => {
                actions.push(Action::Tell(Note::PeerDiskFailed(peer.clone(), why)));
                self.on_peer_drive_fault(&peer, actions);
            }
            Event::PeerSlow { peer } => self.on_peer_slow(&peer, actions),
            Event::Attached => self.on_attached(actions),
            Event::AttachFailed { why } => self.on_attach_failed(why),
            Event::Detached => self.on_detached(),
            Event::Resized { size } => {
                if let Some(own) = &mut self.own {
                    own.geometry = Geometry::of(size);
                }
            }
            Event::Wish(request) => self.on_operator_request(request, actions),
            Event::Woken(wake) => self.on_timer(wake, actions),
        }
    }

    fn on_timer(&mut self, wake: Wake, actions: &mut Vec<Action>) {
        match wake {
            Wake::Meet => {
                if let Some(tenure) = &mut self.tenure {
                    tenure.waited = true;
                }
                for peer in self.peers.values_mut().filter(|peer| peer.grace == Grace::Running) {
                    peer.grace = Grace::Over;
                }
            }
            Wake::Again => {
                let again = |asked: &mut PendingProposal| asked.answer != Answer::None;
                let _over = self.pending.take_if(again);
            }
            Wake::Patience => self.reconnect_slow_peers(actions),
        }
    }

    /// The revision of the volume's registry entry; zero if there is none.
    fn revision(&self) -> Revision {
        self.volume.as_ref().map_or(Revision(0), |(_, revision)| *revision)
    }

    fn is_good(&self, server: &ServerName) -> bool {
        self.volume.as_ref().is_some_and(|(facts, _)| facts.good.contains(server))
    }

    /// Whether a replica is good, or was proposed as "UpToDate" with the outcome still unknown (R26).
    fn may_be_good(&self, server: &ServerName) -> bool {
        self.is_good(server) || self.claimed.contains_key(server)
    }

    fn generation(&self) -> Generation {
        self.own.as_ref().map(|own| own.history.generation()).unwrap_or_default()
    }

    /// Whether the local replica has stored the registry's latest generation.
    fn has_latest_generation(&self) -> bool {
        let known = self.volume.as_ref().map(|(facts, _)| facts.generation).unwrap_or_default();
        self.storing.is_none() && self.generation() >= known
    }

    /// Stores a new generation on the local replica. Everything that follows from its commit waits for that.
    fn store_generation(&mut self, actions: &mut Vec<Action>) {
        let Some((facts, _)) = &self.volume else { return };
        if self.storing.is_some() || self.generation() >= facts.generation {
            return;
        }
        let by = match (&self.disk, self.diskless_peer()) {
            (OwnDisk::Works, _) | (_, None) => self.rules.me.clone(),
            (_, Some(peer)) => peer,
        };
        let generation = facts.generation;
        self.storing = Some(generation);
        actions.push(Action::StoreStep { generation, by });
    }

    fn on_copy_stored(&mut self) {
        if let (Some(generation), Some(own)) = (self.storing.take(), &mut self.own) {
            own.history.step(generation, &self.rules.me);
            if own.disk == DiskState::Inconsistent {
                own.disk = DiskState::Consistent; // an operator forced it
            }
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::{PromoteError as NotPromoted, ResyncRequest as Wish};
