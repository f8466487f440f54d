//! Every possible step of the simulation, as data that walks choose, scenarios name and the shrinker removes.

use super::{
    Side,
    disk::name,
    path::{Copying, Path},
    world::World,
};
use crate::mirror::state::{Event, ResyncRequest, Wake};

/// One step of the simulation. Requests, streams and commands are identified by index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Move {
    /// Client requests.
    Write(Side, u64),
    Flush(Side),
    Read(Side),
    /// Steps of the data path.
    Begin(Side, usize),
    Local(Side, usize),
    Answer(Side, usize),
    Log(Side),
    Keep(Side),
    Settle(Side),
    Copy(Side, Side),
    Deliver(usize),
    Hear(usize),
    /// The frames still in flight are lost.
    Drop(usize),
    Dial(Side, Side),
    Notice(Side, Side),
    /// Steps of the state machine and its actions.
    Mail(Side),
    Obey(Side),
    Detached(Side),
    Wake(Side, Wake),
    Agent(Side),
    Apply(Side),
    OpenAgain(Side),
    /// A command to the registry.
    Arrive(usize),
    Unclear(usize),
    Vanish(usize),
    /// Cluster decisions.
    Assign(Side),
    Release,
    Gone(Side),
    /// Faults and repairs.
    Cut(Side, Side),
    Heal(Side, Side),
    Kill(Side),
    /// Only the node is replaced; the data path survives (R46).
    RestartNode(Side),
    /// Unflushed writes are lost, except those selected by the bits.
    Power(Side, u32),
    Return(Side),
    Freeze(Side),
    Thaw(Side),
    FailDisk(Side),
    /// With `other`, a blank disk replaces the old one.
    MendDisk {
        side: Side,
        other: bool,
    },
    Slow(Side, Side),
    /// Operator commands.
    Wish(Side, ResyncRequest),
    Force(Side),
    Grow(Side),
}

impl World {
    /// Applies a move and checks the invariants; returns whether the move was possible.
    pub fn make(&mut self, it: &Move) -> bool {
        let made = self.try_to(it);
        if made && self.broken.is_none() {
            self.check_good();
        }
        made
    }

    fn try_to(&mut self, it: &Move) -> bool {
        match *it {
            Move::Write(side, extent) => extent < self.settings.extents && self.request(side, Some(extent)),
            Move::Flush(side) => self.request(side, None),
            Move::Read(side) => self.read(side),
            Move::Begin(side, at) => self.begin(side, at),
            Move::Local(side, at) => self.local(side, at),
            Move::Answer(side, at) => self.answer(side, at),
            Move::Log(side) => self.log(side),
            Move::Keep(side) => self.keep(side),
            Move::Settle(side) => self.settle(side),
            Move::Copy(side, peer) => self.copy(side, peer),
            Move::Deliver(at) => self.deliver(at),
            Move::Hear(at) => self.hear(at),
            Move::Drop(at) => self.drop_frames(at),
            Move::Dial(side, peer) => self.dial(side, peer),
            Move::Notice(side, peer) => self.notice(side, peer),
            Move::Mail(side) => self.read_mail(side),
            Move::Obey(side) => self.obey(side),
            Move::Detached(side) => self.finish_detach(side),
            Move::Wake(side, wake) => self.wake(side, wake),
            Move::Agent(side) => self.agent(side),
            Move::Apply(side) => self.apply_more(side),
            Move::OpenAgain(side) => self.open_again(side),
            Move::Arrive(at) => self.arrive(at),
            Move::Unclear(at) => self.unclear(at),
            Move::Vanish(at) => self.vanish(at),
            Move::Assign(side) => self.assign(side),
            Move::Release => self.release(),
            Move::Gone(side) => self.gone(side),
            ref fault => self.go_wrong(fault),
        }
    }

    fn go_wrong(&mut self, fault: &Move) -> bool {
        if self.telling {
            self.say(format!("-- {fault:?}"));
        }
        match *fault {
            Move::Cut(one, other) => self.cut(one, other),
            Move::Heal(one, other) => self.cut.remove(&(one.min(other), one.max(other))),
            Move::Kill(side) => self.end_process(side, None),
            Move::RestartNode(side) => self.restart_node(side),
            Move::Power(side, kept) => self.end_process(side, Some(kept)),
            Move::Return(side) => self.come_back(side),
            Move::Freeze(side) => {
                let runs = self.process(side).is_some();
                self.counts.frozen += u64::from(runs);
                self.servers[side].frozen |= runs;
                runs
            }
            Move::Thaw(side) => std::mem::take(&mut self.servers[side].frozen),
            Move::FailDisk(side) => self.process(side).is_some() && self.fail_disk(side),
            Move::MendDisk { side, other } => self.mend_disk(side, other),
            Move::Slow(side, peer) => self.slow(side, peer),
            Move::Wish(side, ref request) => self.wish(side, request.clone()),
            Move::Force(side) => self.force(side),
            Move::Grow(side) => self.grow(side),
            _ => false,
        }
    }

    /// The data path times out an unresponsive peer.
    fn slow(&mut self, side: Side, peer: Side) -> bool {
        let connected = self.stands(side, peer);
        let Some(process) = self.process(side).filter(|_| connected) else { return false };
        let incarnation = process.incarnation;
        self.mail(side, incarnation, Event::PeerSlow { peer: name(peer) });
        true
    }

    /// Takes the next step of the state machines, their actions or the registry, but not of the data path.
    /// Pending inputs are delivered before timers fire.
    pub fn decide(&mut self) -> Option<Move> {
        let sides = self.sides();
        for side in 0..sides {
            for it in [Move::Mail(side), Move::Obey(side), Move::Apply(side), Move::Agent(side)] {
                if !self.held.is_held(&it) && self.make(&it) {
                    return Some(it);
                }
            }
        }
        let waits = self.asked.iter().position(|asked| !asked.answered);
        let arrives = waits.map(Move::Arrive).filter(|it| !self.held.is_held(it));
        if let Some(it) = arrives.filter(|it| self.make(it)) {
            return Some(it);
        }
        for (side, peer) in pairs(sides) {
            for it in [Move::Notice(side, peer), Move::Dial(side, peer)] {
                let again = matches!(it, Move::Dial(..)) && !self.handshake_would_change(side, peer);
                if !again && !self.held.is_held(&it) && self.make(&it) {
                    return Some(it);
                }
            }
        }
        (0..sides).find_map(|side| {
            let wakes = [Wake::Again, Wake::Meet].map(|wake| Move::Wake(side, wake));
            let last = [Move::Detached(side), Move::OpenAgain(side)];
            last.into_iter().chain(wakes).find(|it| !self.held.is_held(it) && self.make(it))
        })
    }

    /// Whether a handshake would get a different answer from the last one.
    fn handshake_would_change(&mut self, side: Side, peer: Side) -> bool {
        match self.said_to(side, peer) {
            None => false,
            Some(Ok(_)) => true,
            Some(Err(why)) => {
                self.process(side).is_some_and(|process| process.path.refusals[peer].as_ref() != Some(&why))
            }
        }
    }

    /// Makes the next step of requests and resyncs.
    pub fn carry(&mut self) -> Option<Move> {
        let sides = self.sides();
        let streams = (0..self.streams.len()).flat_map(|at| [Move::Hear(at), Move::Deliver(at)]);
        let mut list: Vec<Move> = streams.collect();
        for (side, server) in self.servers.iter().enumerate().take(sides) {
            let Some(process) = &server.process else { continue };
            let path = &process.path;
            for at in 0..path.flights.len() {
                list.extend([Move::Answer(side, at), Move::Local(side, at), Move::Begin(side, at)]);
            }
            if path.unlogged {
                list.push(Move::Log(side));
            }
            if path.full || path.detaching && path.flights.is_empty() {
                list.extend([Move::Keep(side), Move::Settle(side)]);
            }
            list.extend((0..sides).filter(|peer| copies(path, *peer)).map(|peer| Move::Copy(side, peer)));
        }
        list.into_iter().find(|it| !self.held.is_held(it) && self.make(it))
    }

    /// Runs until the simulation is idle.
    pub fn run(&mut self) {
        for _ in 0..5000 {
            if self.broken.is_some() || self.decide().or_else(|| self.carry()).is_none() {
                return;
            }
        }
        self.fail("it goes on and on".to_owned());
    }

    /// Runs all pending decisions without advancing the data path.
    pub fn run_decisions(&mut self) {
        for _ in 0..2000 {
            if self.broken.is_some() || self.decide().is_none() {
                return;
            }
        }
        self.fail("it decides and decides".to_owned());
    }
}

fn copies(path: &Path, peer: Side) -> bool {
    matches!(path.resync[peer], Copying::Runs { under_way: None, .. })
}

/// All pairs of different servers.
pub fn pairs(sides: usize) -> Vec<(Side, Side)> {
    let all = (0..sides).flat_map(|one| (0..sides).map(move |other| (one, other)));
    all.filter(|(one, other)| one != other).collect()
}

/// The steps that a scenario holds back.
#[derive(Clone, Debug, Default)]
pub struct Held {
    /// Servers that do not apply the registry.
    pub registry: Vec<Side>,
    /// A server that the configuration of a new node does not have yet.
    pub configuration: Option<Side>,
    /// Commands do not reach the log.
    pub proposals: bool,
    /// Frames stay in flight.
    pub frames: bool,
    /// The peers' replies stay in flight.
    pub words: bool,
    /// Local disk writes do not complete.
    pub local: bool,
    /// Broken streams are not noticed.
    pub ends: bool,
    /// No connection is attempted.
    pub calls: bool,
    /// Timers do not fire.
    pub wakes: bool,
    /// No extent is copied.
    pub copies: bool,
}

impl Held {
    fn is_held(&self, it: &Move) -> bool {
        match it {
            Move::Apply(side) => self.registry.contains(side),
            Move::Arrive(_) => self.proposals,
            Move::Deliver(_) => self.frames,
            Move::Hear(_) => self.words,
            Move::Local(..) => self.local,
            Move::Notice(..) => self.ends,
            Move::Dial(..) => self.calls,
            Move::Wake(..) => self.wakes,
            Move::Copy(..) => self.copies,
            _ => false,
        }
    }
}
