//! Disk heartbeats through one voting file: writes this server's block and reads the others' (R18).
//!
//! Started by the voting files' supervisor. The file counts as a heartbeat path. A server that finds its own
//! incarnation evicted there self-fences at once (the kill block). A restart loses the file's state, which
//! the next exchange restores. No handler waits for the disk: a task runs one exchange at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use serde::{Deserialize, Serialize};
use tasuki_core::{
    config::{HeartbeatPath, Votes},
    ids::{Incarnation, NetworkName, ServerName},
    membership::{
        heartbeat_rate::HeartbeatRate,
        lease::takeover,
        link::{Link, LinkEvent},
        view::PathState,
    },
    time::{Timestamp, millis},
    timing::Timing,
};

use super::{lease_actor::LeaseMsg, links::Links};
use crate::{
    context::Context,
    follow::TaskGuard,
    ports::{DiskBeat, VotingFileError},
    supervise::{Child, Slot, SupervisorMsg},
    task,
};

/// The state of a voting file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileView {
    pub path: PathBuf,
    /// `None` before the first attempt, `Some(None)` while it works, else the error.
    pub failed: Option<Option<String>>,
    /// When it entered this state (boot clock).
    pub since: Timestamp,
    /// When it was last read and written (boot clock).
    pub last: Option<Timestamp>,
    /// Duration of the last exchange.
    #[serde(with = "millis")]
    pub latency: Duration,
    /// It has not worked for the whole of `disk_timeout`.
    pub lost: bool,
}

impl FileView {
    fn new(path: &Path, now: Timestamp) -> Self {
        let path = path.to_owned();
        Self { path, failed: None, since: now, last: None, latency: Duration::ZERO, lost: false }
    }

    /// Whether the last exchange worked.
    #[must_use]
    pub fn is_online(&self) -> bool {
        self.failed == Some(None)
    }
}

/// The shared state of a node's voting files.
pub struct VotingFileSet {
    links: Arc<Links>,
    lease: Slot<LeaseMsg>,
    pub supervisor: Slot<SupervisorMsg>,
    files: Mutex<BTreeMap<PathBuf, FileView>>,
    majority_lost: Mutex<bool>,
}

impl VotingFileSet {
    /// Disk heartbeats are reported to `links`, and reported stops to `lease`.
    #[must_use]
    pub fn new(links: Arc<Links>, lease: Slot<LeaseMsg>) -> Self {
        let (files, majority_lost) = (Mutex::default(), Mutex::default());
        Self { links, lease, supervisor: Slot::default(), files, majority_lost }
    }

    fn files(&self) -> MutexGuard<'_, BTreeMap<PathBuf, FileView>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The files' states, in configuration order.
    #[must_use]
    pub fn views(&self, context: &Context) -> Vec<FileView> {
        let files = self.files();
        configured(context).files.iter().filter_map(|path| files.get(path).cloned()).collect()
    }

    /// The actors for all configured files.
    pub fn children(self: &Arc<Self>, context: &Arc<Context>) -> Vec<Child> {
        configured(context).files.iter().map(|path| self.child(context, path)).collect()
    }

    fn child(self: &Arc<Self>, context: &Arc<Context>, path: &Path) -> Child {
        let now = context.ports.clock.now();
        self.files().entry(path.to_owned()).or_insert_with(|| FileView::new(path, now));
        let (context, file_set, path) = (context.clone(), self.clone(), path.to_owned());
        Child::worker(actor_name(&path), move || {
            (VotingFileActor, (context.clone(), file_set.clone(), path.clone()))
        })
    }

    /// Starts an actor for each configured file, and stops those of removed files.
    pub fn follow(self: &Arc<Self>, context: &Arc<Context>) {
        let wanted: BTreeSet<PathBuf> = configured(context).files.into_iter().collect();
        let known: BTreeSet<PathBuf> = self.files().keys().cloned().collect();
        for path in known.difference(&wanted) {
            self.forget(context, path);
        }
        for path in wanted.difference(&known) {
            self.supervisor.cast(SupervisorMsg::Add(self.child(context, path)));
        }
    }

    fn forget(&self, context: &Context, path: &Path) {
        self.files().remove(path);
        self.links.drop_path(context, &heartbeat_path_name(path));
        context.ports.voting_files.forget(path);
        self.supervisor.cast(SupervisorMsg::Remove(actor_name(path)));
    }

    fn set(&self, context: &Context, view: FileView) {
        if let Some(entry) = self.files().get_mut(&view.path) {
            *entry = view;
        }
        self.check_majority(context);
    }

    /// Reports the loss and the return of a majority of the files, once each.
    fn check_majority(&self, context: &Context) {
        let votes = configured(context);
        let files = self.files();
        let lost: Vec<String> =
            files.values().filter(|file| file.lost).map(|file| file.path.display().to_string()).collect();
        let now = lost.len() * 2 > files.len();
        drop(files);
        let before =
            std::mem::replace(&mut *self.majority_lost.lock().unwrap_or_else(PoisonError::into_inner), now);
        if now && !before {
            let seconds = votes.disk_timeout.as_secs();
            let text = format!(
                "TSK-1746: a majority of the voting files has not answered for {seconds} s: {}",
                lost.join(", ")
            );
            context.tell("voting-files-lost", "votes", text);
        } else if before && !now {
            context.tell("voting-files-back", "votes", "a majority of the voting files answers again");
        }
    }
}

#[must_use]
pub fn configured(context: &Context) -> Votes {
    match &context.registry.borrow().settings {
        Some(settings) => settings.value.votes.clone(),
        None => context.options.config.settings.votes.clone(),
    }
}

fn actor_name(path: &Path) -> String {
    format!("voting file {}", path.display())
}

/// The file as a heartbeat path.
fn heartbeat_path_name(path: &Path) -> NetworkName {
    HeartbeatPath::Disk { device: path.to_owned() }.name()
}

/// Short enough for an evicted server to read its eviction before its lease expires.
fn interval(timing: &Timing) -> Duration {
    (timing.detect / 8).max(Duration::from_millis(20))
}

fn heartbeat_rate(timing: &Timing) -> HeartbeatRate {
    let lost = timing.path_lost.max(interval(timing) * 4);
    HeartbeatRate { every: 1, late: lost / 2, lost }
}

/// The servers that this leader evicts: those silent on all networks for half a lease and not renewed by RPC,
/// provided that a quorum has confirmed the leader since they fell silent. Most read this before their lease
/// expires, stop and report it, which shortens the takeover.
#[must_use]
pub fn evicted(context: &Context, now: Timestamp) -> BTreeMap<ServerName, Incarnation> {
    let timing = context.present_timing();
    let Some(end) = *context.lease.borrow() else { return BTreeMap::new() };
    if context.leading.borrow().is_none() {
        return BTreeMap::new();
    }
    let renewed = context.renewed();
    let state = context.state();
    let view = context.view.borrow().clone();
    let mut evicted = BTreeMap::new();
    for (server, peer) in view.peers.iter().filter(|(server, _)| !renewed.contains(*server)) {
        let networks = || peer.paths.iter().filter(|(name, _)| !HeartbeatPath::is_evidence_only(name));
        let silent = networks().all(|(_, path)| path.state == PathState::Error);
        let Some(since) = networks().map(|(_, path)| path.since).max().filter(|_| silent) else { continue };
        let silence = now.since(since) + timing.path_lost;
        // This server's lease counts from the sending of the last round that a quorum acknowledged.
        let confirmed = end.since(since) + timing.path_lost >= timing.lease && end > now;
        if let Some(presence) = state.presence(server)
            && presence.incarnation.0 > 0
            && silence >= timing.lease / 2
            && confirmed
            // R45: a server whose groups wait for it may return, so it must not stop them.
            && takeover::server_delay(&state, server).is_zero()
            && takeover::waits(&state, server).values().all(|wait| wait.delay.is_zero())
            && takeover::pause_left(&state, server, context.ports.clock.wall()).is_zero()
        {
            evicted.insert(server.clone(), presence.incarnation);
        }
    }
    evicted
}

#[derive(Debug)]
pub enum VotingFileMsg {
    /// Starts an exchange.
    Beat,
    /// The result and duration of an exchange.
    Exchanged(Result<Vec<DiskBeat>, VotingFileError>, Duration),
}

pub struct VotingFileActor;

pub struct State {
    context: Arc<Context>,
    file_set: Arc<VotingFileSet>,
    path: PathBuf,
    view: FileView,
    seq: u64,
    in_flight: bool,
    /// The time of the last success, or of this actor's start.
    last_success: Timestamp,
    peers: BTreeMap<ServerName, Peer>,
    _ticker: TaskGuard,
}

/// Another server, as seen in this file.
struct Peer {
    link: Link,
    last: (Incarnation, u64),
    heartbeats: u64,
}

impl Actor for VotingFileActor {
    type Msg = VotingFileMsg;
    type State = State;
    type Arguments = (Arc<Context>, Arc<VotingFileSet>, PathBuf);

    async fn pre_start(
        &self,
        me: ActorRef<VotingFileMsg>,
        (context, file_set, path): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        let now = context.ports.clock.now();
        let beats = TaskGuard::beats(context.born, interval(&context.timing()), me, || VotingFileMsg::Beat);
        let view = FileView::new(&path, now);
        let peers = BTreeMap::new();
        Ok(State {
            context,
            file_set,
            path,
            view,
            seq: 0,
            in_flight: false,
            last_success: now,
            peers,
            _ticker: beats,
        })
    }

    async fn handle(
        &self,
        me: ActorRef<VotingFileMsg>,
        message: VotingFileMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            VotingFileMsg::Beat => state.beat(&me),
            VotingFileMsg::Exchanged(outcome, took) => state.on_io_done(outcome, took),
        }
        Ok(())
    }
}

impl State {
    fn beat(&mut self, me: &ActorRef<VotingFileMsg>) {
        let now = self.context.ports.clock.now();
        let pace = heartbeat_rate(&self.context.present_timing());
        for (server, peer) in &mut self.peers {
            if peer.link.on(LinkEvent::Tick, &pace, now).is_some() {
                let key = (server.clone(), heartbeat_path_name(&self.path));
                self.file_set.links.set_path(&self.context, &key, peer.link.view());
            }
        }
        self.check_lost(now);
        if self.in_flight {
            return;
        }
        let config = self.context.settings_and_servers();
        let Some(number) = config.servers.get(self.context.me()).map(|server| server.number) else { return };
        self.seq += 1;
        self.in_flight = true;
        let own = DiskBeat {
            server: self.context.me().clone(),
            number,
            incarnation: self.context.options.incarnation,
            seq: self.seq,
            stopped: super::links::stopped_before(&self.context) == Some(self.context.options.incarnation)
                && self.context.lease.borrow().is_none(),
            evicts: evicted(&self.context, now),
        };
        let (context, path, me) = (self.context.clone(), self.path.clone(), me.clone());
        task::spawn(async move {
            let began = context.ports.clock.now();
            let outcome = context.ports.voting_files.exchange(&path, &own).await;
            let took = context.ports.clock.now().since(began);
            let _ = me.cast(VotingFileMsg::Exchanged(outcome, took)); // the file may have been removed
        });
    }

    fn on_io_done(&mut self, outcome: Result<Vec<DiskBeat>, VotingFileError>, took: Duration) {
        self.in_flight = false;
        let now = self.context.ports.clock.now();
        let beats = match outcome {
            Ok(beats) => beats,
            Err(error) => return self.update_state(Some(error.to_string()), now),
        };
        self.view.last = Some(now);
        self.view.latency = took;
        self.last_success = now;
        self.update_state(None, now);
        for beat in beats {
            self.on_disk_heartbeat(&beat, now);
        }
    }

    /// Updates the file's state and reports a change.
    fn update_state(&mut self, failed: Option<String>, now: Timestamp) {
        let was_online = self.view.is_online();
        let first = self.view.failed.is_none();
        let path = self.path.display();
        if failed.is_none() != was_online || first {
            self.view.since = now;
            match &failed {
                None => {
                    self.context.tell("voting-file-online", format!("vote/{path}"), format!("{path} answers"))
                }
                Some(why) => self.context.tell("voting-file-failed", format!("vote/{path}"), why.clone()),
            }
        }
        self.view.failed = Some(failed);
        self.check_lost(now);
    }

    /// Checks whether the file is lost. `disk_timeout` is separate from the servers' timeout, because shared
    /// storage may fail over slowly.
    fn check_lost(&mut self, now: Timestamp) {
        let limit = configured(&self.context).disk_timeout;
        let lost = !self.view.is_online() && now.since(self.last_success) >= limit
            || self.in_flight && now.since(self.last_success) >= limit;
        if lost && !self.view.lost {
            let path = self.path.display();
            let text =
                format!("{path} has neither been read nor written for {} s: it is lost", limit.as_secs());
            self.context.tell("voting-file-lost", format!("vote/{path}"), text);
        }
        self.view.lost = lost;
        self.file_set.set(&self.context, self.view.clone());
    }

    fn on_disk_heartbeat(&mut self, beat: &DiskBeat, now: Timestamp) {
        let context = self.context.clone();
        if beat.server == *context.me() || !context.state().servers.contains_key(&beat.server) {
            return;
        }
        let peer = self.peers.entry(beat.server.clone()).or_insert_with(|| Peer {
            link: Link::new(now),
            last: (beat.incarnation, beat.seq),
            heartbeats: 0,
        });
        // Blocks persist, so only a newer one counts as a heartbeat.
        if (beat.incarnation, beat.seq) <= peer.last {
            return;
        }
        peer.last = (beat.incarnation, beat.seq);
        peer.heartbeats += 1;
        let event = LinkEvent::Beat {
            seq: peer.heartbeats,
            round_trip: Some(self.view.latency),
            heard_us: Some(Duration::ZERO), // a block does not say who has read it
        };
        if peer.link.on(event, &heartbeat_rate(&context.present_timing()), now).is_some() {
            let key = (beat.server.clone(), heartbeat_path_name(&self.path));
            self.file_set.links.set_path(&context, &key, peer.link.view());
        }
        if beat.stopped {
            self.file_set.lease.cast(LeaseMsg::Stopped(beat.server.clone(), beat.incarnation));
        }
        let mine = context.options.incarnation;
        let may_run = || context.ports.guard.lease_end().is_some() || context.is_isolated();
        if beat.evicts.get(context.me()) == Some(&mine) && may_run() {
            let why = format!("{} has evicted this server through {}", beat.server, self.path.display());
            context.tell("evicted", format!("server/{}", context.me()), why.clone());
            context.ports.guard.stand_down(&why);
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::VotingFileSet as VotingDesk;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::{self, Machine};

    /// The block of lala.
    fn beat(seq: u64, evicts: Option<u64>) -> DiskBeat {
        let evicts = evicts.map(|incarnation| ("kiki".into(), Incarnation(incarnation)));
        DiskBeat {
            server: "lala".into(),
            number: 2,
            incarnation: Incarnation(1),
            seq,
            stopped: false,
            evicts: evicts.into_iter().collect(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn r18_a_server_stands_down_when_a_new_block_evicts_its_present_life() {
        let machine = Machine::new();
        let context = mock::node(mock::with_a_group(), &machine);
        mock::found(&context).await;
        machine.inner().lease = Some(context.ports.clock.now() + Duration::from_secs(3600));
        let file_set = Arc::new(VotingFileSet::new(Arc::default(), Slot::default()));
        mock::start(VotingFileActor, (context.clone(), file_set, "/shared/vote".into())).await;
        let read = async |block: DiskBeat| {
            machine.inner().blocks = vec![block];
            tokio::time::sleep(interval(&context.timing()) * 2).await;
            machine.done()
        };
        assert_eq!(read(beat(1, Some(1))).await, [""; 0], "it may be from long ago");
        assert_eq!(read(beat(2, Some(7))).await, [""; 0], "another life of this server");
        assert_eq!(read(beat(2, Some(1))).await, [""; 0], "the same block as before");
        let evicted = read(beat(3, Some(1))).await;
        assert!(evicted.len() == 1 && evicted[0].contains("lala has evicted"), "{evicted:?}");
        machine.inner().lease = None;
        assert_eq!(read(beat(4, Some(1))).await, [""; 0], "nothing runs any more");
    }
}
