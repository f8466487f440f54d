//! The door between this server's Raft and the others': every call carries the caller's standing,
//! and passes the core's [`Gate`] on both sides.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use openraft::{alias::WatchReceiverOf, async_runtime::WatchReceiver, metrics::RaftMetrics};
use serde::{Deserialize, Serialize};
use tasuki_core::{
    ids::{RaftId, Term},
    membership::{
        election::{Electorate, Heard},
        gate::{Call, Gate, Refused, Standing},
        lease::{answers::Answers, roll},
    },
    time::Timestamp,
};
use tasuki_storage::raft_types::{LogId, Member, Registry, StoredMembership, Vote};
use tokio::sync::watch;

use super::network::Present;
use crate::ports::Clock;

type Metrics = WatchReceiverOf<Registry, RaftMetrics<Registry>>;

/// A call as it travels.
#[derive(Serialize, Deserialize)]
pub(super) struct Envelope<T> {
    /// For which store. Another one of the same server may answer at its place since: it must not
    /// acknowledge or vote as the one that was lost (R23).
    pub to: RaftId,
    /// What the caller says of its log.
    pub(super) from: Standing,
    /// The call.
    pub(super) body: T,
}

/// An answer as it travels.
pub(super) type Answer<T> = Result<T, Refused>;

/// The voters as this server's log has them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voters {
    /// Two sets while they change.
    pub configs: Vec<BTreeSet<RaftId>>,
    /// The number of the entry.
    pub number: u64,
    /// It is committed, as far as this server knows.
    pub committed: bool,
}

/// Which membership the gate was told of last, and whether that was committed: it is asked with every beat.
type Told = Option<(Option<LogId>, bool)>;

/// See the module.
pub(super) struct Door {
    gate: Mutex<(Gate, Told)>,
    metrics: OnceLock<Metrics>,
    held: watch::Sender<bool>,
    contacts: Mutex<BTreeMap<RaftId, Contact>>,
    clock: Arc<dyn Clock>,
    times: Present,
    answers: Mutex<Answers>,
    leaders: Mutex<Heard>,
}

/// What was exchanged with another server since the start.
#[derive(Clone, Copy, Default)]
struct Contact {
    count: u64,
    /// The number of the membership that whoever leads had in its log the last time.
    under: u64,
}

/// The number of a membership.
pub(super) fn number_of(membership: &StoredMembership) -> u64 {
    membership.membership().nodes().map(|(_, member): (_, &Member)| member.generation).max().unwrap_or(0)
}

/// Its voters.
pub(super) fn configs_of(membership: &StoredMembership) -> Vec<BTreeSet<RaftId>> {
    let sets = membership.membership().get_joint_config().iter();
    sets.map(|set| set.iter().map(|id| RaftId(*id)).collect()).collect()
}

/// Whether the last membership in a log is committed, as far as its server knows.
fn is_committed(metrics: &RaftMetrics<Registry>) -> bool {
    let written = metrics.membership_config.log_id().map(|id| id.index());
    written.is_none() || metrics.last_applied.map(|id| id.index()) >= written
}

impl Door {
    pub(super) fn new(me: RaftId, clock: Arc<dyn Clock>, times: Present) -> Self {
        Self {
            answers: Mutex::new(Answers::new(clock.now())),
            leaders: Mutex::new(Heard::new(clock.now())),
            clock,
            times,
            gate: Mutex::new((Gate::new(me), None)),
            metrics: OnceLock::new(),
            held: watch::Sender::new(false),
            contacts: Mutex::default(),
        }
    }

    fn answers(&self) -> MutexGuard<'_, Answers> {
        self.answers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn leaders(&self) -> MutexGuard<'_, Heard> {
        self.leaders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A leader of this term calls, and will be answered.
    pub(super) fn is_called(&self, by: &Vote) {
        let now = self.clock.now();
        self.answers().note(Term(by.leader_id().term), now);
        // One of an older term is not followed any more.
        if self.metrics.get().is_none_or(|metrics| *by >= metrics.borrow_watched().vote) {
            self.leaders().led(now);
        }
    }

    pub(super) fn has_led(&self, term: Term, sent: Timestamp) {
        self.answers().note(term, sent);
        self.leaders().led(sent);
    }

    /// Before anything that could take Raft to this term.
    pub(super) fn hears_of(&self, term: Term) {
        self.answers().hears_of(term);
    }

    /// Whether this server follows who makes this roll call, and has applied what he has: he is answered then.
    pub(super) fn follows(&self, call: roll::Call, leader: RaftId) -> bool {
        let is_so = self.metrics.get().is_some_and(|metrics| {
            let metrics = metrics.borrow_watched();
            let has_all = metrics.last_applied.is_some_and(|id| id.index() >= call.log);
            has_all
                && metrics.running_state.is_ok()
                && metrics.vote == Vote::new_committed(call.term.0, leader.0)
        });
        let now = self.clock.now();
        let follows = is_so && self.answers().follows(call.term, now);
        if follows {
            self.leaders().led(now);
        }
        follows
    }

    /// How long ago somebody has led: on a leader, since its last round that was answered.
    pub(super) fn since_led(&self) -> Option<Duration> {
        self.leaders().last_led().map(|at| self.clock.now().since(at))
    }

    /// Whether somebody leads, so that no vote is given.
    pub(super) fn is_led(&self) -> bool {
        self.leaders().is_led(&(self.times)(), self.clock.now())
    }

    pub(super) fn has_voted(&self) {
        self.leaders().voted(self.clock.now());
    }

    pub(super) fn stands(&self) {
        self.leaders().stands(self.clock.now());
    }

    /// When this server is to stand for election.
    pub(super) fn turn(&self, electorate: &Electorate) -> Option<Timestamp> {
        self.leaders().turn(electorate, &(self.times)())
    }

    pub(super) fn is_handed_over(&self) {
        self.answers().handed_over(self.clock.now());
    }

    pub(super) fn answered_before(&self, term: Term) -> Duration {
        let mut answers = self.answers();
        answers.hears_of(term);
        answers.since(term, self.clock.now())
    }

    /// Where it reads this server's log from.
    pub(super) fn follow(&self, metrics: Metrics) {
        let _ = self.metrics.set(metrics); // once, at the start
    }

    fn contacts(&self) -> MutexGuard<'_, BTreeMap<RaftId, Contact>> {
        self.contacts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Uses the gate as of now, and tells when the hold begins or ends.
    fn with<R>(&self, use_it: impl FnOnce(&mut Gate) -> R) -> R {
        let mut locked = self.gate.lock().unwrap_or_else(PoisonError::into_inner);
        let (gate, told) = &mut *locked;
        let now = self.metrics.get().map(|metrics| {
            let metrics = metrics.borrow_watched();
            (*metrics.membership_config.log_id(), is_committed(&metrics))
        });
        if *told != now
            && let Some(voters) = self.voters()
        {
            let known = gate.standing().committed;
            let committed = if voters.committed { voters.number } else { known.min(voters.number) };
            gate.log(voters.number, committed, voters.configs.into_iter().flatten().collect());
            *told = now;
        }
        let result = use_it(gate);
        let held = gate.on_hold();
        drop(locked);
        self.held.send_if_modified(|before| std::mem::replace(before, held) != held);
        result
    }

    /// The last membership in this server's log; `None` before Raft runs.
    pub(super) fn voters(&self) -> Option<Voters> {
        let metrics = self.metrics.get()?.borrow_watched();
        let (membership, committed) = (&metrics.membership_config, is_committed(&metrics));
        Some(Voters { configs: configs_of(membership), number: number_of(membership), committed })
    }

    pub(super) fn standing(&self) -> Standing {
        self.with(|gate| gate.standing())
    }

    pub(super) fn heard(&self, other: Standing) {
        self.with(|gate| gate.heard(other));
    }

    pub(super) fn hold(&self) {
        self.with(Gate::hold);
    }

    pub(super) fn lift(&self) {
        self.with(Gate::lift);
    }

    pub(super) fn on_hold(&self) -> bool {
        self.with(|gate| gate.on_hold())
    }

    /// Changes of the hold.
    pub(super) fn holds(&self) -> watch::Receiver<bool> {
        self.held.subscribe()
    }

    /// Before a call to another server: what is said of this one, or that it may not speak.
    pub(super) fn speak(&self) -> Result<Standing, Refused> {
        self.with(|gate| if gate.on_hold() { Err(Refused::OnHold) } else { Ok(gate.standing()) })
    }

    /// Before a call from another server is answered.
    pub(super) fn admit(&self, call: Call, from: Standing) -> Answer<()> {
        self.with(|gate| gate.admit(call, from))
    }

    /// Another server has refused a call.
    pub(super) fn was_refused(&self, by: RaftId, refused: Refused) {
        if let Refused::Stale { committed } = refused {
            self.heard(Standing { me: by, number: committed, committed });
        }
    }

    /// Entries went from one to the other, and were acknowledged. Whoever led had a membership of this
    /// number: a server that is behind must not take that for its own (R19).
    pub(super) fn exchanged(&self, with: RaftId, under: u64) {
        let mut contacts = self.contacts();
        let contact = contacts.entry(with).or_default();
        *contact = Contact { count: contact.count + 1, under };
    }

    /// Under which membership that was so the last time.
    pub(super) fn exchanged_under(&self, with: RaftId) -> Option<u64> {
        self.contacts().get(&with).map(|contact| contact.under)
    }

    /// How often that was so since the start.
    pub(super) fn exchanges(&self, with: RaftId) -> u64 {
        self.contacts().get(&with).map_or(0, |contact| contact.count)
    }
}
