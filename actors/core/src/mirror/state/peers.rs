//! The primary's state for each peer: connected, in sync, resyncing or lost.

use super::{Action, Mirror, Note, OwnDisk, PeerMode, PromoteError, ResyncRequest, Wake, opening::Tenure};
use crate::{
    ids::{Generation, ServerName},
    mirror::{
        changed_device::ChangedDevice,
        handshake::{CompletedHandshake, HandshakeRefusal, SyncDecision, Welcome, course},
        history::History,
        mutant::{self, MirrorMutant},
        wire,
    },
    registry::mirror::Volume,
};

#[derive(Clone, Debug, Default)]
pub(super) struct Peer {
    pub stream: Stream,
    /// The mode in effect; `None` if unknown, as when the stream was lost during a change.
    pub mode: Option<PeerMode>,
    /// The mode requested and not yet confirmed.
    pub setting: Option<PeerMode>,
    /// `SetPeer` has taken effect since the handshake.
    mode_applied: bool,
    /// The latest generation that it has stored.
    pub generation: Generation,
    resync: Resync,
    /// An operator's request for a resync.
    rebuild: Option<Rebuild>,
    /// An operator cancelled its resync, and only an operator restarts it.
    cancelled: bool,
    /// Its drive has failed or was too slow, since it was last in sync.
    has_faulty_drive: bool,
    pub grace: Grace,
    /// Its last refusal.
    last_refusal: Option<HandshakeRefusal>,
}

/// The wait that tells one lost stream from a cut link, whose streams time out one after the other (R51).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Grace {
    #[default]
    NotBegun,
    Running,
    Over,
}

#[derive(Clone, Copy, Debug)]
struct Rebuild {
    full: bool,
    discard: bool,
}

/// The state of the connection to a peer.
#[derive(Clone, Debug, Default)]
pub(super) enum Stream {
    /// Connecting.
    #[default]
    Calling,
    /// Disconnected for a while, because it was too slow.
    Resting,
    /// Disconnected because of split brain, until an operator decides.
    Apart,
    /// The handshake is done, and not evaluated yet.
    Met(Box<Welcome>, u64),
    /// In sync.
    InStep,
    /// It needs a resync.
    Behind { full: bool, save: bool },
}

/// The progress of a resync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Resync {
    #[default]
    No,
    Running,
    Done,
}

impl Peer {
    /// A peer that an earlier node left required. The mode is requested again, which confirms it.
    pub fn adopted(stream: Stream) -> Self {
        Self { stream, mode: Some(PeerMode::Required), ..Self::default() }
    }

    /// Whether `mode` is in effect on the current stream.
    pub fn is_set(&self, mode: PeerMode) -> bool {
        self.setting.is_none() && self.mode == Some(mode) && self.mode_applied
    }

    pub fn is_in_step(&self) -> bool {
        matches!(self.stream, Stream::InStep)
    }

    pub fn is_lost(&self) -> bool {
        matches!(self.stream, Stream::Calling | Stream::Resting | Stream::Apart)
    }

    /// Whether its replica cannot be relied on to take over, by its own account or an operator's.
    pub fn is_unfit(&self) -> bool {
        self.has_faulty_drive || self.rebuild.is_some() && self.is_behind()
    }

    /// Whether it needs a resync that has not finished.
    pub fn is_behind(&self) -> bool {
        matches!(self.stream, Stream::Behind { .. }) && self.resync != Resync::Done
    }

    /// Whether its resync has finished and every write waits for it.
    pub fn is_back(&self) -> bool {
        let done = matches!(self.stream, Stream::Behind { .. }) && self.resync == Resync::Done;
        done && (self.is_set(PeerMode::Required) || mutant::is_active(MirrorMutant::NotYetRequired))
    }

    /// The state's name in the generated table of transitions.
    #[cfg(test)]
    pub fn situation(&self) -> String {
        let stream = match (&self.stream, self.resync) {
            (Stream::Calling, _) => "Calling",
            (Stream::Resting, _) => "Resting",
            (Stream::Apart, _) => "Apart",
            (Stream::Met(..), _) => "Met",
            (Stream::InStep, _) => "InStep",
            (Stream::Behind { .. }, Resync::No) => "Behind",
            (Stream::Behind { .. }, Resync::Running) => "Copying",
            (Stream::Behind { .. }, Resync::Done) => "Copied",
        };
        stream.to_owned()
    }

    fn request_mode(
        &mut self,
        name: &ServerName,
        mode: PeerMode,
        own: Generation,
        actions: &mut Vec<Action>,
    ) {
        self.setting = Some(mode);
        if mode == PeerMode::Required {
            self.generation = own; // it counts once the setting is confirmed
        }
        actions.push(Action::SetPeer { peer: name.clone(), mode });
    }

    /// Resets the state of a lost stream.
    fn reset_stream(&mut self) {
        (self.mode_applied, self.resync) = (false, Resync::No);
        if self.setting.take().is_some() {
            self.mode = None;
        }
    }
}

/// Whether a peer's last generation is missing from the primary's history only because that history is full. With three
/// replicas, each reboot of the second one begins a generation while the third is away.
///
/// Replicas diverge only when an operator forces one or recovers the cluster, and the registry records both.
fn was_only_away(facts: &Volume, own: &History, welcome: &Welcome) -> bool {
    let theirs = welcome.copy.history.generation();
    own.has_outlived(&welcome.copy.history)
        && facts.forced.as_ref().is_none_or(|forced| forced.generation <= theirs)
        && !facts.compare.contains(&welcome.server)
        && !facts.good.contains(&welcome.server)
}

/// Tells the data path to go on without a peer that has left the group.
fn release(peer: &ServerName, actions: &mut Vec<Action>) {
    actions.push(Action::SetPeer { peer: peer.clone(), mode: PeerMode::Absent });
    actions.push(Action::Disconnect { peer: peer.clone() });
}

impl Mirror {
    pub(super) fn on_peer_connected(&mut self, welcome: Welcome, differing: u64) {
        if let Some(peer) = self.peers.get_mut(&welcome.server)
            && !matches!(peer.stream, Stream::Resting | Stream::Apart)
        {
            peer.reset_stream();
            peer.last_refusal = None;
            peer.generation = welcome.copy.history.generation();
            peer.stream = Stream::Met(Box::new(welcome), differing);
        }
    }

    pub(super) fn on_peer_refused(
        &mut self,
        name: &ServerName,
        why: HandshakeRefusal,
        actions: &mut Vec<Action>,
    ) {
        let Some(peer) = self.peers.get_mut(name) else { return };
        peer.has_faulty_drive |= matches!(why, HandshakeRefusal::NoDisk(_));
        if peer.last_refusal.as_ref() != Some(&why) {
            peer.last_refusal = Some(why.clone());
            actions.push(Action::Tell(Note::Refused(name.clone(), why)));
        }
    }

    pub(super) fn on_peer_lost(&mut self, name: &ServerName, actions: &mut Vec<Action>) {
        let let_go = |tenure: &Tenure| tenure.ends.as_ref().is_some_and(|ends| ends.closing);
        let promoted = self.tenure.as_ref().is_some_and(|tenure| tenure.promoted && !let_go(tenure));
        let Some(peer) = self.peers.get_mut(name).filter(|peer| !peer.is_lost()) else { return };
        let held = peer.mode == Some(PeerMode::Required) || peer.setting == Some(PeerMode::Required);
        peer.reset_stream();
        peer.stream = Stream::Calling;
        if held && promoted {
            actions.push(Action::Tell(Note::Frozen(name.clone())));
        }
    }

    pub(super) fn on_peer_drive_fault(&mut self, name: &ServerName, actions: &mut Vec<Action>) {
        self.on_peer_lost(name, actions);
        if let Some(peer) = self.peers.get_mut(name) {
            peer.has_faulty_drive = true;
        }
    }

    pub(super) fn on_peer_mode_set(&mut self, name: &ServerName, mode: PeerMode) {
        if let Some(peer) = self.peers.get_mut(name)
            && peer.setting == Some(mode)
        {
            peer.setting = None;
            peer.mode = Some(mode);
            peer.mode_applied = !peer.is_lost();
        }
    }

    pub(super) fn on_peer_synced(&mut self, name: &ServerName) {
        if let Some(peer) = self.peers.get_mut(name)
            && peer.resync == Resync::Running
        {
            peer.resync = Resync::Done;
        }
    }

    /// Disconnects a peer that has exceeded `peer_timeout`, and reconnects later.
    pub(super) fn on_peer_slow(&mut self, name: &ServerName, actions: &mut Vec<Action>) {
        self.on_peer_drive_fault(name, actions);
        let Some(peer) = self.peers.get_mut(name).filter(|peer| matches!(peer.stream, Stream::Calling))
        else {
            return;
        };
        peer.stream = Stream::Resting;
        actions.push(Action::Tell(Note::TooSlow(name.clone())));
        actions.push(Action::Disconnect { peer: name.clone() });
        actions.push(Action::Wake(Wake::Patience));
    }

    pub(super) fn reconnect_slow_peers(&mut self, actions: &mut Vec<Action>) {
        let Some(epoch) = self.epoch().filter(|_| self.is_serving()) else { return };
        for (name, peer) in &mut self.peers {
            if matches!(peer.stream, Stream::Resting) {
                peer.stream = Stream::Calling;
                actions.push(Action::Connect { peer: name.clone(), epoch });
            }
        }
    }

    /// Adds and removes peers to match the configuration.
    pub(super) fn sync_peers_with_config(&mut self, actions: &mut Vec<Action>) {
        let Some(epoch) = self.epoch() else { return };
        self.release_inherited_peers(actions);
        let rules = &self.rules;
        self.peers.retain(|name, _| {
            let keep = rules.peers.contains(name);
            if !keep {
                release(name, actions);
            }
            keep
        });
        for name in &rules.peers {
            if !self.peers.contains_key(name) {
                self.peers.insert(name.clone(), Peer::default());
                actions.push(Action::Connect { peer: name.clone(), epoch });
            }
        }
    }

    /// Releases the inherited peers that the configuration no longer has. A new node's configuration may be older than
    /// its data path's, so each peer must be outdated first, like one that is lost (R52).
    fn release_inherited_peers(&mut self, actions: &mut Vec<Action>) {
        for name in std::mem::take(&mut self.inherited_peers) {
            if self.rules.peers.contains(&name) {
                continue;
            }
            let is_outdated = !self.may_be_good(&name) && self.generation_is_stored(&name);
            if is_outdated || mutant::is_active(MirrorMutant::ReleasesGoodPeer) {
                release(&name, actions);
            } else {
                self.inherited_peers.insert(name);
            }
        }
    }

    /// For mutation tests only: whether an unreachable peer wrongly stays good.
    pub(super) fn is_left_good(&self, name: &ServerName, peer: &Peer) -> bool {
        let waited = self.tenure.as_ref().is_some_and(|tenure| tenure.waited);
        let never_met = peer.is_lost() && peer.generation == Generation(0);
        mutant::is_active(MirrorMutant::PeerStaysGood)
            && waited
            && never_met
            && !self.claimed.contains_key(name)
    }

    /// Takes the next step with one peer.
    pub(super) fn reconcile_peer(&mut self, name: &ServerName, actions: &mut Vec<Action>) {
        let Some(mut peer) = self.peers.remove(name) else { return };
        self.evaluate_handshake(name, &mut peer, actions);
        if peer.setting.is_none() {
            self.advance_peer(name, &mut peer, actions);
        }
        peer.has_faulty_drive &= !peer.is_in_step();
        if peer.is_in_step() || !self.is_good(name) {
            peer.grace = Grace::NotBegun;
        }
        self.peers.insert(name.clone(), peer);
    }

    /// Evaluates a handshake. Waits until no proposal is in flight and the local replica has the latest
    /// generation, because both can change the result.
    fn evaluate_handshake(&mut self, name: &ServerName, peer: &mut Peer, actions: &mut Vec<Action>) {
        let Stream::Met(welcome, differing) = &peer.stream else { return };
        let ready =
            self.pending.is_none() && self.has_latest_generation() && !self.claimed.contains_key(name);
        let (Some(own), Some((facts, _))) = (&self.own, &self.volume) else { return };
        if !ready {
            return;
        }
        let good = facts.good.contains(name);
        let changed =
            ChangedDevice::of(self.is_starting_on_changed_device(), self.changed_devices.contains(name));
        if good && changed == ChangedDevice::Primary {
            return self.give_way_to(name, peer, actions);
        }
        // R62: an older mirror process has kept no dirty maps as a secondary.
        let lacks_maps = self.rules.peers.len() > 1 && welcome.wire < wire::SECONDARY_MAPS;
        let compare =
            (facts.compare.contains(name) || lacks_maps) && !mutant::is_active(MirrorMutant::NotCompared);
        let decision = course(&CompletedHandshake { own, differing: *differing, good, compare, welcome });
        let discard = peer.rebuild.is_some_and(|rebuild| rebuild.discard);
        let all = peer.rebuild.is_some_and(|rebuild| rebuild.full);
        peer.stream = match decision {
            SyncDecision::InStep if all => Stream::Behind { full: true, save: false },
            SyncDecision::InStep => Stream::InStep,
            SyncDecision::Resync { full } => Stream::Behind { full: full || all, save: false },
            SyncDecision::Diverged if discard => Stream::Behind { full: compare || all, save: true },
            // The registry may have been restored, so only an empty dirty map proves that the peer has no data of its own.
            SyncDecision::Diverged if was_only_away(facts, &own.history, welcome) => {
                Stream::Behind { full: compare || all, save: welcome.differing > 0 }
            }
            SyncDecision::PeerIsNewer if discard => Stream::Behind { full: true, save: true },
            SyncDecision::Diverged | SyncDecision::PeerIsNewer => {
                if good && let Some(tenure) = self.tenure.as_mut().filter(|tenure| !tenure.promoted) {
                    let (volume, peer) = (self.rules.volume.clone(), name.clone());
                    tenure.end(PromoteError::PeerIsNewer { volume, peer });
                } else {
                    actions.push(Action::Tell(Note::Diverged(name.clone())));
                }
                actions.push(Action::Disconnect { peer: name.clone() });
                peer.reset_stream();
                Stream::Apart
            }
        };
    }

    /// Ends a promotion on a changed device, so that the group starts on this peer's unchanged one (R50).
    fn give_way_to(&mut self, name: &ServerName, peer: &mut Peer, actions: &mut Vec<Action>) {
        let why =
            format!("TSK-1831: it is on another device now, so the replica on {name} must be the source");
        if let Some(tenure) = &mut self.tenure {
            tenure.end(PromoteError::NoDisk(self.rules.volume.clone(), why));
        }
        actions.push(Action::Disconnect { peer: name.clone() });
        peer.reset_stream();
        peer.stream = Stream::Apart;
    }

    fn advance_peer(&mut self, name: &ServerName, peer: &mut Peer, actions: &mut Vec<Action>) {
        let (own, stepped) = (self.generation(), self.has_latest_generation());
        let left = self.is_left_good(name, peer);
        let out = !self.may_be_good(name) || left;
        match peer.stream {
            Stream::Met(..) => {}
            Stream::InStep if !out => {
                let has_generation = peer.generation >= own;
                if stepped && !(peer.is_set(PeerMode::Required) && has_generation) {
                    peer.request_mode(name, PeerMode::Required, own, actions);
                }
            }
            // A late commit has marked it outdated.
            Stream::InStep => peer.stream = Stream::Behind { full: false, save: false },
            Stream::Behind { .. } if self.is_good(name) && peer.resync == Resync::Done => {
                peer.stream = Stream::InStep;
                (peer.resync, peer.rebuild) = (Resync::No, None);
                actions.push(Action::Tell(Note::InStep(name.clone())));
            }
            Stream::Behind { full, save } => {
                let out = out || mutant::is_active(MirrorMutant::TargetStaysGood);
                if out && self.generation_is_stored(name) {
                    self.advance_resync(name, peer, full, save, actions);
                }
            }
            Stream::Calling | Stream::Resting | Stream::Apart => {
                let out = out || mutant::is_active(MirrorMutant::AloneAtOnce);
                if out && self.generation_is_stored(name) && peer.mode != Some(PeerMode::Absent) {
                    let was = peer.mode.replace(PeerMode::Absent);
                    let promoted = self.tenure.as_ref().is_some_and(|tenure| tenure.promoted);
                    peer.request_mode(name, PeerMode::Absent, own, actions);
                    if promoted && was != Some(PeerMode::Syncing) {
                        actions.push(Action::Tell(Note::Alone(name.clone())));
                    }
                }
            }
        }
    }

    /// Whether the local replica and all other in-sync ones have stored the latest generation, so that writes
    /// may complete without `except`.
    fn generation_is_stored(&self, except: &ServerName) -> bool {
        let has_generation = |(name, peer): (&ServerName, &Peer)| {
            name == except
                || !peer.is_in_step()
                || peer.setting.is_none() && peer.generation >= self.generation()
        };
        self.has_latest_generation() && self.peers.iter().all(has_generation)
    }

    fn advance_resync(
        &mut self,
        name: &ServerName,
        peer: &mut Peer,
        full: bool,
        save: bool,
        actions: &mut Vec<Action>,
    ) {
        let (own, ends) =
            (self.generation(), self.tenure.as_ref().is_some_and(|tenure| tenure.ends.is_some()));
        let wanted = (self.rules.automatic || peer.rebuild.is_some()) && !peer.cancelled && !ends;
        if !wanted || self.disk != OwnDisk::Works {
            if peer.resync == Resync::Running {
                actions.push(Action::StopResync { peer: name.clone() });
            }
            peer.resync = Resync::No;
            if peer.mode != Some(PeerMode::Absent) {
                peer.request_mode(name, PeerMode::Absent, own, actions);
            }
            return;
        }
        match peer.resync {
            Resync::No if peer.is_set(PeerMode::Syncing) => {
                peer.resync = Resync::Running;
                actions.push(Action::Tell(Note::Resync { peer: name.clone(), full }));
                actions.push(Action::StartResync { peer: name.clone(), full, save });
                if self.resync_paused {
                    actions.push(Action::PauseResync { peer: name.clone(), rest: true });
                }
            }
            Resync::No => peer.request_mode(name, PeerMode::Syncing, own, actions),
            Resync::Running => {}
            Resync::Done => {
                if !peer.is_set(PeerMode::Required) && !mutant::is_active(MirrorMutant::NotYetRequired) {
                    peer.request_mode(name, PeerMode::Required, own, actions);
                }
            }
        }
    }

    pub(super) fn on_operator_request(&mut self, request: ResyncRequest, actions: &mut Vec<Action>) {
        match request {
            ResyncRequest::Rebuild { peer, full, discard } => self.rebuild(&peer, full, discard, actions),
            ResyncRequest::Pause | ResyncRequest::Resume => {
                self.resync_paused = request == ResyncRequest::Pause;
                for (name, _) in self.peers.iter().filter(|(_, peer)| peer.resync == Resync::Running) {
                    actions.push(Action::PauseResync { peer: name.clone(), rest: self.resync_paused });
                }
            }
            ResyncRequest::Cancel => {
                for (_, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.resync == Resync::Running) {
                    (peer.cancelled, peer.rebuild) = (true, None);
                }
            }
        }
    }

    fn rebuild(&mut self, name: &ServerName, full: bool, discard: bool, actions: &mut Vec<Action>) {
        let Some(epoch) = self.epoch().filter(|_| self.is_serving()) else { return };
        let Some(peer) = self.peers.get_mut(name) else { return };
        if peer.is_in_step() && !full {
            return; // there is nothing to copy
        }
        peer.rebuild = Some(Rebuild { full, discard });
        peer.cancelled = false;
        match &mut peer.stream {
            Stream::InStep => peer.stream = Stream::Behind { full: true, save: false },
            Stream::Behind { full: known, .. } if full && !*known => {
                *known = true;
                if peer.resync == Resync::Running {
                    actions.push(Action::StopResync { peer: name.clone() });
                    peer.resync = Resync::No;
                }
            }
            Stream::Apart if discard => {
                peer.stream = Stream::Calling;
                actions.push(Action::Connect { peer: name.clone(), epoch });
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{
        ids::{Epoch, Revision},
        mirror::{DiskState, geometry::Geometry, handshake::LocalCopy, state::Rules},
        registry::mirror::ForcedReplica,
        time::WallTime,
    };

    fn replica(generations: std::ops::RangeInclusive<u64>) -> LocalCopy {
        let mut history = History::default();
        generations.for_each(|generation| history.step(Generation(generation), &"kiki".into()));
        let (geometry, epoch, disk) = (Geometry::of(1 << 20), Epoch(1), DiskState::Consistent);
        LocalCopy { geometry, epoch, disk, history, crashed: false }
    }

    /// From a replica that left in generation 3, and has marked `differing` extents itself.
    fn welcome(differing: u64) -> Welcome {
        Welcome { server: "mimi".into(), copy: replica(1..=3), differing, wire: wire::SECONDARY_MAPS }
    }

    fn facts(forced_in: Option<u64>) -> Volume {
        Volume {
            group: "db".into(),
            size: 1 << 20,
            epoch: Epoch(1),
            owner: None,
            opened_by: None,
            good: ["kiki".into()].into(),
            generation: Generation(40),
            compare: BTreeSet::new(),
            forced: forced_in.map(|generation| ForcedReplica {
                server: "kiki".into(),
                instead_of: BTreeSet::new(),
                generation: Generation(generation),
                at: WallTime(0),
            }),
            verified: None,
        }
    }

    #[test]
    fn a_long_absence_is_no_split_brain_unless_a_replica_was_forced_meanwhile() {
        let after_force_in =
            |generation| was_only_away(&facts(generation), &replica(1..=40).history, &welcome(0));
        assert_eq!([None, Some(3), Some(4)].map(after_force_in), [true, true, false]);
        let has_dropped_nothing = replica(4..=9).history;
        assert!(!was_only_away(&facts(None), &has_dropped_nothing, &welcome(0)));
    }

    #[test]
    fn after_a_long_absence_a_replica_saves_an_image_only_if_it_has_marked_writes() {
        let is_saved = |differing| {
            let rules = Rules {
                volume: "data".into(),
                group: "db".into(),
                me: "kiki".into(),
                peers: ["lala".into(), "mimi".into()].into(),
                known_equal: false,
                automatic: true,
                diskless: false,
            };
            let mut mirror = Mirror::new(rules, Some(replica(1..=40)));
            mirror.volume = Some((facts(None), Revision(1)));
            let mut peer = Peer { stream: Stream::Met(Box::new(welcome(differing)), 5), ..Peer::default() };
            mirror.evaluate_handshake(&"mimi".into(), &mut peer, &mut Vec::new());
            let Stream::Behind { full: false, save } = peer.stream else { panic!("{:?}", peer.stream) };
            save
        };
        assert_eq!([0, 1].map(is_saved), [false, true]);
    }
}
