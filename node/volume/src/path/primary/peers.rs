//! Connections to peers, and their replication modes.

use std::{cell::Cell, net::SocketAddr, rc::Rc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, stream::FuturesUnordered};
use tasuki_core::{
    ids::{Epoch, ServerName},
    mirror::{
        LinkState,
        consistency::ConsistencyGroup,
        handshake::{HandshakeRefusal, Hello, Welcome},
        state::PeerMode,
    },
};
use tokio::{
    sync::Notify,
    task::AbortHandle,
    time::{sleep, timeout},
};

use super::{Engine, Session};
use crate::path::{
    Progress,
    events::VolumeEvent,
    frame::{Body, Frame, FrameEncoding, Provenance, decode, encode},
    options::{Shared, lacks},
    stream::{Duplex, StreamEnded},
    work::work,
};

/// Timeout of the handshake. The peer may have to end an older session and store the epoch first.
pub const GREETING: Duration = Duration::from_secs(10);

/// One peer.
pub struct Peer {
    pub server: ServerName,
    /// How writes treat it.
    pub mode: PeerMode,
    /// Set once it has accepted this primary.
    pub session: Option<Rc<Session>>,
    /// The connection loop, while it runs.
    connect_loop: Option<Rc<Call>>,
    session_count: u64,
    /// A resync or verification, which ends with the session.
    pub work: Option<AbortHandle>,
    /// Setting it stops the running verification.
    pub check: Option<Rc<Cell<bool>>>,
    /// The link state during that work, for the status.
    pub sync_link: Option<LinkState>,
    pub progress: Option<Progress>,
    /// Whether a resync is paused.
    pub resting: Rc<ResyncPause>,
    /// The blocks that were sampled when it was last in use.
    pub last_shared: Vec<u64>,
    /// From its last handshake; `None` if it keeps no write counter.
    pub(super) provenance: Option<Provenance>,
    /// That handshake has put all extents into its dirty map, because only its device had changed.
    pub(super) is_in_doubt: bool,
}

/// Whether a resync is paused.
#[derive(Default)]
pub struct ResyncPause {
    pub rests: Cell<bool>,
    pub changed: Notify,
}

#[derive(Default)]
struct Call {
    stopped: Cell<bool>,
    stop: Notify,
}

impl Peer {
    /// A disconnected peer.
    pub fn new(server: ServerName) -> Self {
        Self {
            server,
            mode: PeerMode::Absent,
            session: None,
            connect_loop: None,
            session_count: 0,
            work: None,
            check: None,
            sync_link: None,
            progress: None,
            resting: Rc::default(),
            last_shared: Vec::new(),
            provenance: None,
            is_in_doubt: false,
        }
    }

    /// Whether writes are sent to it.
    pub fn in_use(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.is_used())
    }

    pub fn link(&self) -> LinkState {
        match &self.session {
            Some(session) if session.is_used() => match self.sync_link {
                // Runs that were in flight at the pause still report progress.
                Some(LinkState::SyncSource) if self.resting.rests.get() => LinkState::Paused,
                link => link.unwrap_or(LinkState::Connected),
            },
            Some(_) => LinkState::Handshaking,
            None => LinkState::Disconnected,
        }
    }

    /// Ends a resync or a verification.
    pub fn stop_work(&mut self) {
        if let Some(work) = self.work.take() {
            work.abort();
        }
        if let Some(session) = &self.session {
            session.forget_blocks();
        }
        self.check = None;
        (self.sync_link, self.progress) = (None, None);
    }
}

/// Reports once that a peer is awaited, and withdraws that when the stream ends.
struct AwaitedReport<'a> {
    shared: &'a Shared,
    peer: &'a ServerName,
    reported: bool,
}

impl AwaitedReport<'_> {
    fn report_slow(&mut self, slow: bool) {
        if slow != self.reported {
            self.reported = slow;
            self.shared.tell(VolumeEvent::PeerAwaited { peer: self.peer.clone(), over: !slow });
        }
    }
}

impl Drop for AwaitedReport<'_> {
    fn drop(&mut self) {
        self.report_slow(false);
    }
}

/// The result of a handshake.
enum HandshakeOutcome {
    In(Welcome, Option<Provenance>, Duplex),
    Refused(HandshakeRefusal),
    Lost(StreamEnded),
}

impl Engine {
    pub fn name_of(&self, slot: usize) -> ServerName {
        self.peers.borrow().get(slot).map_or_else(|| ServerName::from(""), |peer| peer.server.clone())
    }

    /// Connects to a peer, and reconnects until `disconnect`.
    pub fn connect(self: &Rc<Self>, slot: usize, at: Vec<SocketAddr>, epoch: Epoch) {
        let call = Rc::new(Call::default());
        let before = match self.peers.borrow_mut().get_mut(slot) {
            Some(peer) => peer.connect_loop.replace(call.clone()),
            None => return,
        };
        if let Some(before) = &before {
            before.stop();
        }
        let engine = self.clone();
        work(async move {
            // An earlier loop's session must end first.
            engine.until(|| engine.any_session(slot).is_none()).await;
            while !call.stopped.get() {
                engine.connect_once(slot, &at, epoch, &call).await;
                tokio::select! {
                    () = sleep(engine.shared.options.redial) => {}
                    () = call.stop.notified() => {}
                }
            }
            let mut peers = engine.peers.borrow_mut();
            if let Some(peer) = peers.get_mut(slot)
                && peer.connect_loop.as_ref().is_some_and(|current| Rc::ptr_eq(current, &call))
            {
                peer.connect_loop = None;
            }
            drop(peers);
            engine.changed();
        });
    }

    fn any_session(&self, slot: usize) -> Option<Rc<Session>> {
        self.peers.borrow().get(slot).and_then(|peer| peer.session.clone())
    }

    /// Ends the stream, and stops reconnecting.
    pub fn disconnect(&self, slot: usize) {
        let call = self.peers.borrow().get(slot).and_then(|peer| peer.connect_loop.clone());
        if let Some(call) = call {
            call.stop();
        }
    }

    /// Disconnects, and waits until the session has ended.
    pub async fn hang_up(&self, slot: usize) {
        self.disconnect(slot);
        let gone = || {
            self.peers
                .borrow()
                .get(slot)
                .is_none_or(|peer| peer.session.is_none() && peer.connect_loop.is_none())
        };
        self.until(gone).await;
    }

    async fn connect_once(
        self: &Rc<Self>,
        slot: usize,
        at: &[SocketAddr],
        epoch: Epoch,
        connect_once: &Call,
    ) {
        let peer = self.name_of(slot);
        let met = tokio::select! {
            met = self.handshake(&peer, at, epoch) => met,
            () = connect_once.stop.notified() => return,
        };
        match met {
            HandshakeOutcome::In(welcome, ..) if welcome.copy.geometry != self.copy.geometry() => self
                .shared
                .tell(VolumeEvent::PeerLost { peer, why: "the volume grew during the handshake".to_owned() }),
            HandshakeOutcome::In(mut welcome, provenance, duplex) => {
                self.compare_provenances(slot, &mut welcome, provenance);
                self.run_session(slot, epoch, welcome, duplex, (connect_once, at)).await
            }
            HandshakeOutcome::Refused(why) => self.shared.tell(VolumeEvent::PeerRefused { peer, why }),
            HandshakeOutcome::Lost(why) => self.shared.tell(VolumeEvent::PeerLost { peer, why: why.0 }),
        }
    }

    async fn handshake(&self, peer: &ServerName, at: &[SocketAddr], epoch: Epoch) -> HandshakeOutcome {
        let (local, wires) = (self.copy.local(), self.shared.options.wires);
        let hello = Hello {
            lineage: self.copy.lineage.clone(),
            volume: self.copy.volume.clone(),
            primary: self.copy.server.clone(),
            epoch,
            geometry: local.geometry,
            history: self.history(),
            wire: wires,
        };
        let greeting = Frame { epoch, number: 1, body: Body::Hello(hello), data: Bytes::new() };
        let met = timeout(GREETING, async {
            let mut duplex = self.dialer.dial(&self.copy.volume, peer, at).await?;
            duplex.sink.send(&mut vec![encode(greeting, FrameEncoding::GREETING)]).await?;
            let answer = duplex.source.next().await?;
            let frame = decode(answer).map_err(|why| StreamEnded(why.to_string()))?;
            match frame.body {
                Body::Welcome(welcome) if frame.number == 1 && wires.has(welcome.wire) => {
                    Ok(HandshakeOutcome::In(welcome, postcard::from_bytes(&frame.data).ok(), duplex))
                }
                Body::Unwelcome(why) => Ok(HandshakeOutcome::Refused(why)),
                _ => Err(StreamEnded("unexpected reply to the handshake".to_owned())),
            }
        });
        match met.await {
            Ok(Ok(met)) => met,
            Ok(Err(why)) => HandshakeOutcome::Lost(why),
            Err(_) => HandshakeOutcome::Lost(StreamEnded("the handshake timed out".to_owned())),
        }
    }

    async fn run_session(
        self: &Rc<Self>,
        slot: usize,
        epoch: Epoch,
        welcome: Welcome,
        mut duplex: Duplex,
        (call, at): (&Call, &[SocketAddr]),
    ) {
        let peer = self.name_of(slot);
        let session = {
            let mut peers = self.peers.borrow_mut();
            let Some(peer) = peers.get_mut(slot) else { return };
            peer.session_count += 1;
            let encoding = FrameEncoding { wire: welcome.wire, compression: self.shared.options.compression };
            let session = Session::new(peer.session_count, slot, epoch, encoding);
            peer.session = Some(session.clone());
            session
        };
        self.shared.activity().peer_latency.insert(peer.clone(), session.latency.clone());
        let differing = self.copy.differing(&peer).max(self.must_resync_with_group(slot).into());
        self.shared.tell(VolumeEvent::PeerMet { welcome, differing });
        self.changed();
        let interruption = async {
            tokio::select! {
                ended = self.keep_beside(&peer, &session, at) => ended,
                () = self.watch_slow_peer(&peer, &session) => StreamEnded("its monitoring has ended".to_owned()),
                never = self.keep_counting(slot, &session) => match never {},
                () = self.until_withheld(&session) => StreamEnded("it has missed a resize, or writes of another disk of the group".to_owned()),
                () = call.stop.notified() => StreamEnded("this server disconnected it".to_owned()),
            }
        };
        let ended = tokio::select! {
            // The peer's last frame may say that its disk has failed, and a failed send would only say that the stream has.
            biased;
            ended = session.lane.read_in(&mut *duplex.source, |frame| session.take(self, &session.lane, frame)) => ended,
            ended = with_own_waker(interruption) => ended,
            ended = session.lane.write_out(&mut *duplex.sink, &self.shared.counters) => ended,
        };
        drop(duplex);
        if session.is_used() {
            self.part(slot);
        }
        session.end();
        self.shared.activity().peer_latency.remove(&peer);
        if self.peers.borrow().get(slot).is_some_and(|peer| peer.mode == PeerMode::Syncing) {
            self.fall_behind(slot);
        }
        if let Some(peer) = self.peers.borrow_mut().get_mut(slot) {
            peer.session = None;
            peer.stop_work();
        }
        // The writes in flight are in the dirty map now. They are acknowledged unless the peer is required.
        self.legs_recorded(slot);
        self.shared.tell(VolumeEvent::PeerLost { peer, why: ended.0 });
        self.changed();
    }

    /// Reports a slow peer until it is dropped, because a restarting node misses a report. Never returns.
    async fn watch_slow_peer(&self, peer: &ServerName, session: &Session) {
        let limit = self.shared.options.peer_timeout;
        let waits = limit.is_zero();
        let limit = if waits { self.shared.options.awaited } else { limit };
        let mut awaited = AwaitedReport { shared: &self.shared, peer, reported: false };
        loop {
            sleep(limit / 4).await;
            let slow = session.owes() > limit;
            if waits {
                awaited.report_slow(slow);
            } else if slow {
                self.shared.tell(VolumeEvent::PeerSlow { peer: peer.clone() });
            }
        }
    }

    /// Sets a peer's mode. For `Required`, returns whether it is in sync: connected, with this replica's
    /// history and an empty dirty map (R26).
    pub async fn set_peer(self: &Rc<Self>, slot: usize, mode: PeerMode) -> bool {
        let Some((session, used)) = self.peers.borrow_mut().get_mut(slot).map(|peer| {
            peer.mode = mode;
            if mode == PeerMode::Absent {
                peer.stop_work();
            }
            (peer.session.clone(), peer.in_use())
        }) else {
            return false;
        };
        if mode != PeerMode::Required {
            self.fall_behind(slot);
        }
        match (mode, session) {
            (PeerMode::Absent, session) => {
                if let Some(session) = session.filter(|_| used) {
                    self.part(slot);
                    session.rest();
                }
                self.legs_recorded(slot);
                self.changed();
                true
            }
            (PeerMode::Syncing, session) => {
                if let Some(session) = session.filter(|_| used && self.group().has_others()) {
                    self.part(slot);
                    session.rest();
                    self.legs_recorded(slot);
                }
                // Writes only mark the dirty map until the resync has begun: nothing is sent before the peer
                // is marked inconsistent.
                self.land_all();
                self.changed();
                true
            }
            (PeerMode::Required, None) => {
                self.changed();
                lacks!(self.shared.options, R26Blind)
            }
            (PeerMode::Required, Some(session)) => {
                let empty = self.dirty_map_is_empty(slot);
                if empty && self.has_own_disk() && !self.in_group(slot, ConsistencyGroup::admit) {
                    self.follow_group();
                    session.abort.notify_one();
                    self.changed();
                    return false;
                }
                if empty && !used {
                    self.join(slot, &session);
                }
                self.changed();
                let adopted = empty && session.ask(Body::Adopt(self.history()), Bytes::new()).await.is_some();
                let now = self.any_session(slot).is_some_and(|now| Rc::ptr_eq(&now, &session));
                let required = self.peers.borrow().get(slot).is_some_and(|peer| peer.mode == mode);
                let in_step =
                    adopted && now && required && session.is_used() && self.dirty_map_is_empty(slot);
                if in_step && self.needs_verification(slot) {
                    self.verify(slot, None);
                } else if in_step {
                    self.report_different_samples(slot, session);
                }
                in_step || lacks!(self.shared.options, R26Blind)
            }
        }
    }

    pub fn join(&self, slot: usize, session: &Session) {
        let mut journal = self.copy.journal();
        journal.join(slot);
        session.begin(journal.number());
    }

    pub(super) fn part(&self, slot: usize) {
        self.copy.journal().part(slot);
        if let Some(peer) = self.peers.borrow_mut().get_mut(slot) {
            peer.last_shared = self.copy.sampled_blocks();
        }
    }

    pub(super) fn dirty_map_is_empty(&self, slot: usize) -> bool {
        self.copy.journal().legs.get(slot).is_some_and(|leg| leg.map.is_empty())
    }
}

impl Call {
    fn stop(&self) {
        self.stopped.set(true);
        self.stop.notify_one();
    }
}

/// Polls `rare` only when it is woken itself, and not at each frame that its task handles.
async fn with_own_waker<T>(rare: impl Future<Output = T>) -> T {
    FuturesUnordered::from_iter([rare]).select_next_some().await
}
