//! A mirror with `acknowledge = "flush"`, which acknowledges a write once it is local and sent (R33).
//!
//! Each write has a block of its own, and each set of writes is a bit mask. A failover or a power loss may follow any
//! state, so neither is a step. The model leaves out the activity log and the delays of the registry.

use stateright::{Model, Property};

/// The safety rules, each of which can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rules {
    pub write_waits_for_own_disk: bool,
    pub flush_waits_for_peer: bool,
    /// The peer begins a flush only when the writes before it have completed.
    pub flush_follows_writes: bool,
    /// So does the request with which a primary goes diskless.
    pub diskless_follows_writes: bool,
    /// The writes that a lost peer has not flushed become dirty.
    pub records_unflushed: bool,
}

impl Rules {
    pub const ALL: Self = Self {
        write_waits_for_own_disk: true,
        flush_waits_for_peer: true,
        flush_follows_writes: true,
        diskless_follows_writes: true,
        records_unflushed: true,
    };
}

#[derive(Clone, Copy, Debug)]
pub struct WriteCache(pub Rules);

const WRITES: [u8; 3] = [1, 2, 4];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Replica {
    written: u8,
    durable: u8,
    is_outdated: bool,
    /// It has completed the current flush.
    has_flushed: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct World {
    own: Replica,
    peer: Replica,
    is_cut: bool,
    issued: u8,
    in_stream: u8,
    dirty: u8,
    acknowledged: u8,
    /// The writes that were acknowledged before the current flush.
    flush: Option<u8>,
    committed: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Step {
    Issue(u8),
    WriteOwn(u8),
    WritePeer(u8),
    Acknowledge(u8),
    BeginFlush,
    FlushOwn,
    FlushPeer,
    EndFlush,
    Cut,
    OutdatePeer,
    Resync,
    Reconnect,
    GoDiskless,
}

impl World {
    fn source_of_reads(&self) -> &Replica {
        if self.own.is_outdated { &self.peer } else { &self.own }
    }
}

impl Model for WriteCache {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, _: &World, steps: &mut Vec<Step>) {
        use Step::*;
        steps.extend([Issue, WriteOwn, WritePeer, Acknowledge].into_iter().flat_map(|step| WRITES.map(step)));
        steps.extend([
            BeginFlush,
            FlushOwn,
            FlushPeer,
            EndFlush,
            Cut,
            OutdatePeer,
            Resync,
            Reconnect,
            GoDiskless,
        ]);
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let (mut world, rules, World { own, peer, is_cut, issued, in_stream, .. }) =
            (*before, self.0, *before);
        match step {
            Step::Issue(write) if issued & write == 0 => {
                world.issued |= write;
                *if is_cut { &mut world.dirty } else { &mut world.in_stream } |= write;
            }
            Step::WriteOwn(write) if !own.is_outdated => world.own.written |= issued & write,
            Step::WritePeer(write) => {
                (world.peer.written, world.in_stream) =
                    (peer.written | in_stream & write, in_stream & !write);
            }
            Step::Acknowledge(write) => {
                let ready =
                    if rules.write_waits_for_own_disk { before.source_of_reads().written } else { issued };
                world.acknowledged |= ready & write;
            }
            Step::BeginFlush if world.flush.is_none() => {
                (world.flush, world.own.has_flushed, world.peer.has_flushed) =
                    (Some(world.acknowledged), false, false);
            }
            Step::FlushOwn => world.own = Replica { durable: own.written, has_flushed: true, ..own },
            Step::FlushPeer if !is_cut && (in_stream & world.flush? == 0 || !rules.flush_follows_writes) => {
                world.peer = Replica { durable: peer.written, has_flushed: true, ..peer };
            }
            Step::EndFlush => {
                let is_done = |replica: Replica| replica.has_flushed || replica.is_outdated;
                let may_end = is_done(own) && (is_done(peer) || !rules.flush_waits_for_peer);
                world.committed |= world.flush.take().filter(|_| may_end)?;
            }
            Step::Cut if !is_cut => {
                (world.is_cut, world.in_stream) = (true, 0);
                world.dirty = if rules.records_unflushed { issued & !peer.durable } else { 0 };
            }
            Step::OutdatePeer if is_cut && !own.is_outdated => world.peer.is_outdated = true,
            Step::Resync if peer.is_outdated && own.written == issued => {
                world.peer.written |= std::mem::take(&mut world.dirty);
                world.peer.durable = world.peer.written;
            }
            Step::Reconnect if world.dirty == 0 => (world.is_cut, world.peer.is_outdated) = (false, false),
            Step::GoDiskless if !is_cut && (in_stream == 0 || !rules.diskless_follows_writes) => {
                world.own.is_outdated = true;
            }
            _ => return None,
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no flushed write is lost", |_, world: &World| {
                [world.own, world.peer].iter().all(|it| it.is_outdated || world.committed & !it.durable == 0)
            }),
            Property::always("the primary reads what it has acknowledged", |_, world: &World| {
                world.acknowledged & !world.source_of_reads().written == 0
            }),
            Property::sometimes("a write is acknowledged ahead of the peer", |_, world: &World| {
                world.committed != 0 && world.acknowledged & world.in_stream != 0
            }),
        ]
    }
}
