//! The model's state: servers with a log, a vote and a lease; links; the tie-break record. All types are
//! small and of fixed size, so that millions of states fit in memory.

/// A server's number, from 0.
pub type Id = usize;
/// A set of servers, one bit each.
pub type Set = u8;
/// A time, in ticks.
pub type Time = i8;

/// The maximum number of servers.
pub const MOST: usize = 3;
/// The longest log.
pub const LOG: usize = 6;
/// Earlier than any time: nothing was ever sent, confirmed or granted.
pub const NEVER: Time = -9;

pub fn bit(server: Id) -> Set {
    1 << server
}

/// One log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    pub term: u8,
    pub what: EntryPayload,
}

/// The content of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EntryPayload {
    /// An unused slot.
    Nothing,
    /// The voters. During a joint configuration, a quorum of `old` is needed too.
    Voters { old: Set, new: Set },
    /// A leader's first entry.
    Begin,
    /// A client's write.
    Write,
    /// Assigns the group to `to`, after its owner was declared dead or released it.
    Owner { to: u8 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Log {
    entries: [Entry; LOG],
    pub length: u8,
}

impl Log {
    pub fn of(first: &[Entry]) -> Self {
        let mut log = Self { entries: [Entry { term: 0, what: EntryPayload::Nothing }; LOG], length: 0 };
        first.iter().for_each(|entry| log.push(*entry));
        log
    }

    pub fn push(&mut self, entry: Entry) {
        self.entries[usize::from(self.length)] = entry;
        self.length += 1;
    }

    pub fn entries(&self) -> &[Entry] {
        &self.entries[..usize::from(self.length)]
    }

    pub fn is_full(&self) -> bool {
        usize::from(self.length) == LOG
    }

    /// Raft's up-to-date order: the term of the last entry, then the length.
    pub fn last(&self) -> (u8, u8) {
        (self.entries().last().map_or(0, |entry| entry.term), self.length)
    }

    /// The voters of the last membership entry, committed or not, and the log length at that entry.
    pub fn voters(&self) -> (Set, Set, u8) {
        let named = self.entries().iter().enumerate().rev().find_map(|(at, entry)| match entry.what {
            EntryPayload::Voters { old, new } => Some((old, new, at as u8 + 1)),
            _ => None,
        });
        named.unwrap_or((0, 0, 0))
    }

    /// The group's owner after the first `applied` entries; initially the first server.
    pub fn owner(&self, applied: u8) -> Id {
        let entries = &self.entries()[..usize::from(applied.min(self.length))];
        let owner = entries.iter().rev().find_map(|entry| match entry.what {
            EntryPayload::Owner { to } => Some(usize::from(to)),
            _ => None,
        });
        owner.unwrap_or(0)
    }
}

pub fn is_quorum(log: &Log, answered: Set) -> bool {
    let most = |set: Set| set == 0 || (set & answered).count_ones() * 2 > set.count_ones();
    let (old, new, _) = log.voters();
    new != 0 && most(old) && most(new)
}

/// The progress of a tie-break claim (R16).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Claim {
    Nothing,
    /// The record names this server alone. `end`: where its log ended then.
    Swapped {
        end: u8,
    },
    /// Its term is raised, so it acknowledges nothing from an older leader.
    Frozen,
}

/// One server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Server {
    pub up: bool,
    /// Paused from outside.
    pub paused: bool,
    /// How far its clock lags, if a pause stops it.
    pub behind: Time,
    pub term: u8,
    /// The send time of the latest round that it answered.
    pub heard: Time,
    /// The same for leaders of earlier terms.
    pub older: Time,
    pub leads: bool,
    pub log: Log,
    /// The length of its committed and applied log.
    pub applied: u8,
    /// On the leader: how much of its log each server is known to have.
    pub known: [u8; MOST],
    pub claim: Claim,
    /// It runs a resource of the group.
    pub runs: bool,
    /// It has released the group and starts nothing under that ownership.
    pub released: bool,
    /// Its lease expiry by its own clock, as the guard has it.
    pub lease: Time,
    /// A grant in flight to it: the lease expiry, and the log length that it must have applied.
    pub grant: Option<(Time, u8)>,
    /// On the leader: when the open round was sent.
    pub round: Time,
    /// On the leader: when the open quorum check was sent.
    pub check: Time,
    /// On the leader: the voters that have acked the open quorum check.
    pub acks: Set,
    /// On the leader: when the last round was sent that a quorum answered.
    pub confirmed: Time,
    /// On the leader: when each other server's lease has certainly ended.
    pub until: [Time; MOST],
    /// On the leader: the servers that it has granted a lease.
    pub granted: Set,
    /// On the leader: the servers that it has declared dead.
    pub judged: Set,
}

/// The tie-break record. Voters that it does not name cannot claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Record {
    pub number: u8,
    /// The servers that may continue alone. If empty, the majority decides.
    pub owners: Set,
    /// It was lost, and a new one is empty.
    pub blank: bool,
}

/// The model's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct World {
    pub now: Time,
    pub servers: [Server; MOST],
    /// The links that are cut, indexed by the sum of their ends' numbers.
    pub cut: u8,
    pub record: Record,
    /// Every entry that was ever committed.
    pub committed: Log,
    /// Faults so far.
    pub crashes: u8,
    pub cuts: u8,
    pub pauses: u8,
    pub losses: u8,
    /// Something committed was overwritten.
    pub forgotten: bool,
    /// A server that the record does not name has deposed the one that it names alone.
    pub shaken: bool,
}

impl World {
    pub fn clock(&self, server: Id) -> Time {
        self.now - self.servers[server].behind
    }

    /// Whether the server currently acts as the owner.
    pub fn acts(&self, server: Id) -> bool {
        let it = &self.servers[server];
        it.up && !it.paused && it.runs && self.clock(server) < it.lease
    }

    pub fn moves(&self, server: Id) -> bool {
        self.servers[server].up && !self.servers[server].paused
    }

    /// Whether a message and its reply pass between two servers.
    pub fn reach(&self, one: Id, other: Id) -> bool {
        one == other || (self.moves(one) && self.moves(other) && self.cut & cable(one, other) == 0)
    }

    /// Advances the leader's commit index.
    pub fn commit(&mut self, leader: Id) {
        let it = self.servers[leader];
        for length in it.applied + 1..=it.log.length {
            if it.log.entries()[usize::from(length) - 1].term != it.term {
                continue;
            }
            let have = (0..MOST).filter(|other| *other == leader || it.known[*other] >= length);
            if is_quorum(&it.log, have.fold(0, |set, other| set | bit(other))) {
                self.apply(leader, length);
            }
        }
    }

    /// A server learns that its log is committed up to `length`.
    pub fn apply(&mut self, server: Id, length: u8) {
        let clock = self.clock(server);
        let it = &mut self.servers[server];
        if length <= it.applied {
            return;
        }
        let before = it.log.owner(it.applied);
        it.applied = length;
        let owner = it.log.owner(length);
        if owner != server {
            it.runs = false;
        }
        if owner != before {
            it.released = false;
        }
        it.start(server, clock);
        let here = &it.log.entries()[..usize::from(length)];
        let known = self.committed.entries();
        let both = here.len().min(known.len());
        if here[..both] != known[..both] {
            self.forgotten = true;
        }
        if here.len() > known.len() {
            self.committed = Log::of(here);
        }
    }

    /// Drops the server's volatile state.
    pub fn forget(&mut self, server: Id) {
        let it = &mut self.servers[server];
        it.follow();
        it.claim = Claim::Nothing;
        it.applied = 0;
        it.grant = None;
    }

    /// A grant arrives. It counts only if `must` entries have been applied.
    pub fn hold(&mut self, server: Id, end: Time, must: u8) {
        let clock = self.clock(server);
        let it = &mut self.servers[server];
        if must <= it.applied && !it.released {
            it.lease = it.lease.max(end);
        }
        it.start(server, clock);
    }
}

impl Server {
    /// Becomes a follower and drops the leader's state.
    pub fn follow(&mut self) {
        self.leads = false;
        self.known = [0; MOST];
        (self.round, self.confirmed, self.judged) = (NEVER, NEVER, 0);
        (self.until, self.granted) = ([NEVER; MOST], 0);
        (self.check, self.acks) = (NEVER, 0);
    }

    /// Enters a newer term, after which older terms get no replies.
    pub fn enter(&mut self, term: u8) {
        if term > self.term {
            (self.term, self.older) = (term, self.heard);
        }
    }

    /// The owner starts its group as soon as it holds a lease.
    fn start(&mut self, me: Id, clock: Time) {
        let owns = self.applied > 0 && self.log.owner(self.applied) == me;
        self.runs |= owns && !self.released && clock < self.lease;
    }
}

/// The link between two servers.
pub fn cable(one: Id, other: Id) -> u8 {
    1 << (one + other)
}

// Former names.
#[doc(hidden)]
pub use self::EntryPayload as What;
