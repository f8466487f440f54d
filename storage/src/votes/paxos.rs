//! A compare-and-swap register on voting files, using Disk Paxos (Gafni and Lamport). Servers do not talk to
//! each other: each writes its own block in every file, and reads the others' (R14, R18).
//!
//! The register is a sequence of decisions, one for each *version*. For the next version a proposer runs
//!
//! ```text
//! look     read all blocks: find the newest decided version, and any value accepted for the next
//! prepare  write its block with a higher ballot, read all others; restart if one is higher
//! accept   write its block with the value (the accepted one with the highest ballot, or else its
//!          own), read all others; restart if one is higher
//! tell     write its block with the decided value, for readers
//! ```
//!
//! each on a majority of the files. The next reader or proposer completes a value that a crashed proposer
//! left half-way. Decisions are permanent: a block holds the last decided version, and votes only on the
//! next.
//!
//! [`Round`] is one operation as a state machine, without I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The number of server slots in a voting file.
pub const SLOTS: u32 = 64;

/// A proposed value. The nonce distinguishes proposals of equal values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal<V> {
    /// The proposer's slot.
    pub by: u32,
    /// Any number that the proposer has not used before.
    pub nonce: u64,
    pub value: V,
}

/// A decided value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decided<V> {
    /// Counts from 1.
    pub version: u64,
    pub proposal: Proposal<V>,
}

/// One server's block in one file: the last decision that it knows, and its Paxos state for the next version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block<V> {
    /// The newest decided version that it knows.
    pub decided: Option<Decided<V>>,
    /// Its ballot for the version after `decided`; 0 for none.
    pub ballot: u64,
    /// The ballot in which it accepted `value`; 0 for none.
    pub accepted: u64,
    /// The accepted value.
    pub value: Option<Proposal<V>>,
}

impl<V> Default for Block<V> {
    fn default() -> Self {
        Self { decided: None, ballot: 0, accepted: 0, value: None }
    }
}

impl<V> Block<V> {
    /// The version that this block takes part in.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.decided.as_ref().map_or(0, |decided| decided.version) + 1
    }

    fn recency(&self) -> (u64, u64, u64) {
        (self.version(), self.ballot, self.accepted)
    }
}

/// All blocks of one file, by slot. Unwritten ones are omitted.
pub type Blocks<V> = BTreeMap<u32, Block<V>>;

/// An operation on the register.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task<V> {
    Read,
    /// Compare and swap.
    Swap {
        from: Option<V>,
        to: V,
        /// See [`Proposal::nonce`].
        nonce: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action<V> {
    /// On this file, durably write this server's block if one is given, and then read all blocks.
    Access {
        file: usize,
        /// Identifies the step in the reply.
        step: u64,
        write: Option<Block<V>>,
    },
    /// Another proposer has a higher ballot: back off for a random time that grows with `attempt`, then send
    /// [`Event::Again`].
    Wait {
        /// Counts from 1.
        attempt: u32,
    },
    /// The operation is over.
    Done(Outcome<V>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event<V> {
    /// A file was written and read.
    Answered { file: usize, step: u64, blocks: Blocks<V> },
    /// The access failed, or its outcome is unknown.
    Failed { file: usize, step: u64 },
    /// The wait is over.
    Again,
}

/// How an operation ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome<V> {
    /// The value that was read, or that made the swap fail.
    Is(Option<Decided<V>>),
    /// Swapped: this version is the proposer's.
    Swapped(Decided<V>),
    /// The outcome is unknown: the value was proposed, and a later version is already decided. Read the
    /// register.
    Unclear,
    /// No majority of the files responded. After a swap the outcome is unknown: read the register.
    NoMajority,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Look,
    Prepare,
    Accept,
    Tell,
    Waiting,
    Over,
}

/// One operation of one server on the register.
#[derive(Clone, Debug)]
pub struct Round<V> {
    slot: u32,
    file_count: usize,
    quorum: usize,
    task: Task<V>,
    own: Block<V>,
    phase: Phase,
    step: u64,
    attempt: u32,
    highest_ballot: u64,
    /// The version for which this server's value was proposed, until its outcome is known.
    proposed_version: Option<u64>,
    responses: BTreeMap<usize, Blocks<V>>,
    failed: BTreeSet<usize>,
}

impl<V: Clone + PartialEq> Round<V> {
    /// An operation over so many files.
    #[must_use]
    pub fn new(slot: u32, files: usize, task: Task<V>) -> Self {
        Self {
            slot,
            file_count: files,
            quorum: files / 2 + 1,
            task,
            own: Block::default(),
            phase: Phase::Over,
            step: 0,
            attempt: 0,
            highest_ballot: 0,
            proposed_version: None,
            responses: BTreeMap::new(),
            failed: BTreeSet::new(),
        }
    }

    pub fn start(&mut self) -> Vec<Action<V>> {
        if self.file_count == 0 {
            return self.finish(Outcome::NoMajority);
        }
        self.enter(Phase::Look)
    }

    pub fn on(&mut self, event: Event<V>) -> Vec<Action<V>> {
        match event {
            Event::Again if self.phase == Phase::Waiting => self.enter(Phase::Look),
            Event::Answered { file, step, blocks } if self.is_current_step(step) => {
                self.on_response(file, blocks)
            }
            Event::Failed { file, step } if self.is_current_step(step) => {
                self.failed.insert(file);
                self.try_advance()
            }
            Event::Again | Event::Answered { .. } | Event::Failed { .. } => Vec::new(),
        }
    }

    fn is_current_step(&self, step: u64) -> bool {
        step == self.step && !matches!(self.phase, Phase::Over | Phase::Waiting)
    }

    fn enter(&mut self, phase: Phase) -> Vec<Action<V>> {
        self.phase = phase;
        self.step += 1;
        self.responses.clear();
        self.failed.clear();
        let write = (phase != Phase::Look).then(|| self.own.clone());
        let access = |file| Action::Access { file, step: self.step, write: write.clone() };
        (0..self.file_count).map(access).collect()
    }

    fn finish(&mut self, outcome: Outcome<V>) -> Vec<Action<V>> {
        self.phase = Phase::Over;
        vec![Action::Done(outcome)]
    }

    fn on_response(&mut self, file: usize, blocks: Blocks<V>) -> Vec<Action<V>> {
        if matches!(self.phase, Phase::Prepare | Phase::Accept) {
            let others = blocks.iter().filter(|(slot, _)| **slot != self.slot).map(|(_, block)| block);
            let mut overtaken = false;
            for other in others {
                overtaken |= other.version() > self.own.version()
                    || other.version() == self.own.version() && other.ballot > self.own.ballot;
            }
            if overtaken {
                self.phase = Phase::Waiting;
                self.attempt += 1;
                return vec![Action::Wait { attempt: self.attempt }];
            }
        }
        self.responses.insert(file, blocks);
        self.try_advance()
    }

    /// Advances once a majority has responded, or no longer can.
    fn try_advance(&mut self) -> Vec<Action<V>> {
        let quorum_impossible = self.file_count - self.failed.len() < self.quorum;
        if self.responses.len() < self.quorum && !quorum_impossible {
            return Vec::new();
        }
        match self.phase {
            // The decision stands even if publishing it failed.
            Phase::Tell => self.on_decision_written(),
            _ if quorum_impossible => self.finish(Outcome::NoMajority),
            Phase::Look => self.on_blocks_read(),
            Phase::Prepare => self.on_prepared(),
            Phase::Accept => {
                let Some(proposal) = self.own.value.clone() else { return self.finish(Outcome::NoMajority) };
                let decided = Decided { version: self.own.version(), proposal };
                self.own = Block { decided: Some(decided), ..Block::default() };
                self.enter(Phase::Tell)
            }
            Phase::Waiting | Phase::Over => Vec::new(),
        }
    }

    fn on_blocks_read(&mut self) -> Vec<Action<V>> {
        // A crash may have left our block on only some files: the newest counts.
        for block in self.responses.values().filter_map(|blocks| blocks.get(&self.slot)) {
            if block.recency() > self.own.recency() {
                self.own = block.clone();
            }
        }
        let all = || self.responses.values().flat_map(BTreeMap::values);
        let newest = all().max_by_key(|block| block.version());
        if let Some(newest) = newest.filter(|block| block.version() > self.own.version()) {
            self.own = Block { decided: newest.decided.clone(), ..Block::default() };
        }
        let version = self.own.version();
        let here = || all().filter(|block| block.version() == version).chain([&self.own]);
        let pending = here().any(|block| block.accepted > 0);
        self.highest_ballot = here().map(|block| block.ballot.max(block.accepted)).max().unwrap_or(0);
        let decided = self.own.decided.clone();
        if let Some(decided) = decided.clone().filter(|decided| self.is_own_proposal(&decided.proposal)) {
            return self.finish(Outcome::Swapped(decided));
        }
        if self.proposed_version.is_some_and(|proposed| proposed < version - 1) {
            return self.finish(Outcome::Unclear);
        }
        if self.proposed_version == Some(version - 1) {
            self.proposed_version = None; // another proposer won that version
        }
        if !pending && self.own_proposal().is_none() {
            return self.finish(Outcome::Is(decided));
        }
        let slots = u64::from(SLOTS);
        self.own.ballot = (self.highest_ballot / slots + 1) * slots + u64::from(self.slot);
        self.enter(Phase::Prepare)
    }

    fn on_prepared(&mut self) -> Vec<Action<V>> {
        let version = self.own.version();
        let read = self.responses.values().flat_map(BTreeMap::iter);
        let others = read.filter(|(slot, _)| **slot != self.slot).map(|(_, block)| block);
        let put_forward = others
            .filter(|block| block.version() == version)
            .chain([&self.own])
            .filter(|block| block.accepted > 0)
            .max_by_key(|block| block.accepted)
            .and_then(|block| block.value.clone());
        let Some(value) = put_forward.or_else(|| self.own_proposal()) else {
            // The pending value reached no majority, and was not found now.
            return self.finish(Outcome::Is(self.own.decided.clone()));
        };
        if self.is_own_proposal(&value) {
            self.proposed_version = Some(version);
        }
        self.own.accepted = self.own.ballot;
        self.own.value = Some(value);
        self.enter(Phase::Accept)
    }

    fn on_decision_written(&mut self) -> Vec<Action<V>> {
        let Some(decided) = self.own.decided.clone() else { return self.finish(Outcome::NoMajority) };
        match &self.task {
            Task::Read => self.finish(Outcome::Is(Some(decided))),
            Task::Swap { .. } if self.is_own_proposal(&decided.proposal) => {
                self.finish(Outcome::Swapped(decided))
            }
            // Another proposer's value was completed; now retry our own.
            Task::Swap { .. } => self.enter(Phase::Look),
        }
    }

    fn is_own_proposal(&self, proposal: &Proposal<V>) -> bool {
        matches!(&self.task, Task::Swap { to, nonce, .. }
            if proposal.by == self.slot && proposal.nonce == *nonce && proposal.value == *to)
    }

    /// This server's proposal, if the decided value is the one that it expects.
    fn own_proposal(&self) -> Option<Proposal<V>> {
        let Task::Swap { from, to, nonce } = &self.task else { return None };
        let now = self.own.decided.as_ref().map(|decided| &decided.proposal.value);
        (now == from.as_ref()).then(|| Proposal { by: self.slot, nonce: *nonce, value: to.clone() })
    }
}

#[cfg(test)]
mod tests;
