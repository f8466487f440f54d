//! Writes in flight, and when they may be acknowledged (R26, R27, R32, R33).

use std::{cell::RefCell, rc::Rc};

use tasuki_core::mirror::state::PeerMode;
use tokio::sync::oneshot;

use super::{Engine, IoRoute};
use crate::{
    block::BlockError,
    path::{copy::DiskError, options::lacks},
};

/// The local leg of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnLeg {
    Waiting,
    Done,
    /// The disk failed, or there is none, so a peer must have the write.
    Failed,
}

/// A peer's leg of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerLeg {
    /// In flight in the session with this id.
    Waiting(u64),
    Done,
    /// The peer lacks the write, and its dirty map says so.
    Recorded,
}

/// A client's reply channel. It is empty once the client has its reply.
pub type Client = Rc<RefCell<Option<oneshot::Sender<Result<(), BlockError>>>>>;

/// A write in flight. It keeps its range, its regions and its memory until every leg has ended, even if it is
/// acknowledged earlier.
#[derive(Debug)]
pub struct Flight {
    pub own: OwnLeg,
    pub peers: Vec<PeerLeg>,
    /// The regions of the activity log that it uses, if it entered any.
    pub regions: Option<(u32, u32)>,
    pub answer: oneshot::Sender<Result<(), BlockError>>,
    /// Of a plain write, which may be acknowledged ahead of the peers.
    pub client: Option<Client>,
    pub is_ahead: bool,
}

impl Engine {
    /// Registers a write, and acknowledges it if it is complete already.
    pub fn fly(&self, number: u64, flight: Flight) {
        self.flights.borrow_mut().insert(number, flight);
        self.ack_if_done(number);
    }

    /// Records the result of the local leg.
    pub fn own_leg(&self, number: u64, result: Result<(), DiskError>) {
        self.copy.journal().local_done(number);
        let own = if result.is_ok() { OwnLeg::Done } else { OwnLeg::Failed };
        if let Some(flight) = self.flights.borrow_mut().get_mut(&number) {
            flight.own = own;
        }
        if let Err(why) = result {
            if why.full && self.is_local_only(number) {
                // No replica has it, so the client gets the error and the replica stays healthy. The range's
                // content is undefined, and returning peers get it as it is.
                let flight = self.flights.borrow_mut().remove(&number);
                if let Some(flight) = flight {
                    self.finish_write(flight, Err(BlockError::NoSpace));
                }
                return;
            }
            self.disk_failed(&why);
        }
        self.ack_if_done(number);
    }

    /// Whether no peer has this write, or will get it.
    fn is_local_only(&self, number: u64) -> bool {
        let flights = self.flights.borrow();
        let alone = |flight: &Flight| flight.peers.iter().all(|leg| *leg == PeerLeg::Recorded);
        flights.get(&number).is_some_and(alone)
    }

    /// Records a peer's acknowledgement.
    pub fn peer_leg(&self, number: u64, slot: usize, session: u64) {
        if let Some(flight) = self.flights.borrow_mut().get_mut(&number)
            && let Some(leg) = flight.peers.get_mut(slot)
            && *leg == PeerLeg::Waiting(session)
        {
            *leg = PeerLeg::Done;
        }
        self.ack_if_done(number);
    }

    /// After a session has ended or gone out of use: its legs in flight are now in the peer's dirty map.
    pub fn legs_recorded(&self, slot: usize) {
        for flight in self.flights.borrow_mut().values_mut() {
            if let Some(leg) = flight.peers.get_mut(slot)
                && matches!(leg, PeerLeg::Waiting(_))
            {
                *leg = PeerLeg::Recorded;
            }
        }
        self.land_all();
    }

    /// Acknowledges every write that is complete.
    pub fn land_all(&self) {
        let numbers: Vec<u64> = self.flights.borrow().keys().copied().collect();
        for number in numbers {
            self.ack_if_done(number);
        }
    }

    /// Acknowledges a write if every required replica has it.
    fn ack_if_done(&self, number: u64) {
        let ready = self.flights.borrow().get(&number).is_some_and(|flight| self.is_done(flight));
        if ready && let Some(flight) = self.flights.borrow_mut().remove(&number) {
            self.finish_write(flight, Ok(()));
        } else if self.writes_ahead.get() < self.acknowledge.get().max_writes_ahead() {
            self.ack_if_local_and_sent(number);
        }
    }

    /// Every later flush follows this write on the stream, and so covers it (R32).
    fn ack_if_local_and_sent(&self, number: u64) {
        if let Some(flight) = self.flights.borrow_mut().get_mut(&number)
            && flight.own == OwnLeg::Done
            && self.has_own_disk()
            && self.can_serve()
            && self.has_enough_replicas()
            && let Some(client) = flight.client.as_ref().and_then(|client| client.take())
        {
            flight.is_ahead = true;
            self.writes_ahead.set(self.writes_ahead.get() + 1);
            let _the_client_is_gone = client.send(Ok(()));
        }
    }

    fn finish_write(&self, flight: Flight, result: Result<(), BlockError>) {
        self.writes_ahead.set(self.writes_ahead.get() - usize::from(flight.is_ahead));
        if let Some((first, end)) = flight.regions {
            self.copy.journal().activity.leave(first, end);
        }
        let _who_asked_is_gone = flight.answer.send(result);
    }

    fn is_done(&self, flight: &Flight) -> bool {
        let somewhere = match (flight.own, self.route.get()) {
            (OwnLeg::Done, IoRoute::Own) => true,
            // The local disk has failed, so its leg does not count (R27).
            (_, IoRoute::Peer(slot)) => flight.peers.get(slot) == Some(&PeerLeg::Done),
            (_, IoRoute::Own | IoRoute::Nowhere) => false,
        };
        let peers = self.peers.borrow();
        let everywhere = flight.peers.iter().zip(peers.iter()).all(|(leg, peer)| match leg {
            PeerLeg::Done => true,
            PeerLeg::Waiting(_) => lacks!(self.shared.options, R33Early),
            PeerLeg::Recorded => peer.mode != PeerMode::Required,
        });
        somewhere && everywhere
    }

    /// Fails all writes in flight. Local writes that have started still finish.
    pub fn fail_flights(&self, error: BlockError) {
        let flights = std::mem::take(&mut *self.flights.borrow_mut());
        for flight in flights.into_values() {
            self.finish_write(flight, Err(error));
        }
    }
}
