//! Filters Raft traffic between servers. Every call carries the number of the caller's membership, and passes
//! the core's [`RaftAdmission`] on both sides. Also tracks when a leader was last heard and acknowledged.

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
        election::{ElectionTimer, Electorate},
        lease::{leader_contacts::LeaderContacts, quorum_check},
        raft_admission::{MembershipPosition, RaftAdmission, RaftCallKind, RaftCallRejection},
    },
    time::Timestamp,
};
use tasuki_storage::raft_types::{LogId, Member, Registry, StoredMembership, Vote};
use tokio::sync::watch;

use super::network::TimingSource;
use crate::ports::Clock;

type Metrics = WatchReceiverOf<Registry, RaftMetrics<Registry>>;

/// The wire format of a call.
#[derive(Serialize, Deserialize)]
pub(super) struct Envelope<T> {
    /// The addressed Raft id. A new store on the same server must not acknowledge or vote as the one that was
    /// lost (R23).
    pub to: RaftId,
    /// The caller's membership numbers.
    pub(super) from: MembershipPosition,
    pub(super) body: T,
}

/// The wire format of a reply.
pub(super) type Answer<T> = Result<T, RaftCallRejection>;

/// The latest voter configuration in this server's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voters {
    /// Two sets during joint consensus.
    pub configs: Vec<BTreeSet<RaftId>>,
    /// The membership number.
    pub number: u64,
    /// It is committed, as far as this server knows.
    pub committed: bool,
}

/// The membership last given to the gate, and whether it was committed. Cached because every heartbeat uses
/// the gate.
type CachedMembership = Option<(Option<LogId>, bool)>;

pub(super) struct RaftGate {
    gate: Mutex<(RaftAdmission, CachedMembership)>,
    metrics: OnceLock<Metrics>,
    held: watch::Sender<bool>,
    contacts: Mutex<BTreeMap<RaftId, Contact>>,
    clock: Arc<dyn Clock>,
    timing: TimingSource,
    leader_contacts: Mutex<LeaderContacts>,
    election_timer: Mutex<ElectionTimer>,
    /// The leader of the highest term that has called.
    newest_leader: Mutex<Option<(Term, RaftId)>>,
}

/// The successful exchanges with a peer since start-up.
#[derive(Clone, Copy, Default)]
struct Contact {
    count: u64,
    /// The leader's membership number at the last exchange.
    membership_number: u64,
}

/// The membership number: the highest generation among the members.
pub(super) fn membership_number(membership: &StoredMembership) -> u64 {
    membership.membership().nodes().map(|(_, member): (_, &Member)| member.generation).max().unwrap_or(0)
}

/// R60: whether this learner lost its vote without having agreed. Its generation is then zero until it votes again.
pub(super) fn is_left_behind(membership: &StoredMembership, id: u64) -> bool {
    let members = membership.membership();
    membership_number(membership) > 0
        && members.voter_ids().all(|voter| voter != id)
        && members.get_node(&id).is_some_and(|member| member.generation == 0)
}

/// The voter sets.
pub(super) fn voter_sets(membership: &StoredMembership) -> Vec<BTreeSet<RaftId>> {
    let sets = membership.membership().get_joint_config().iter();
    sets.map(|set| set.iter().map(|id| RaftId(*id)).collect()).collect()
}

/// Whether the last membership in a log is committed, as far as its server knows.
fn is_committed(metrics: &RaftMetrics<Registry>) -> bool {
    let written = metrics.membership_config.log_id().map(|id| id.index());
    written.is_none() || metrics.last_applied.map(|id| id.index()) >= written
}

impl RaftGate {
    pub(super) fn new(me: RaftId, clock: Arc<dyn Clock>, times: TimingSource) -> Self {
        Self {
            leader_contacts: Mutex::new(LeaderContacts::new(clock.now())),
            election_timer: Mutex::new(ElectionTimer::new(clock.now())),
            clock,
            timing: times,
            gate: Mutex::new((RaftAdmission::new(me), None)),
            metrics: OnceLock::new(),
            held: watch::Sender::new(false),
            contacts: Mutex::default(),
            newest_leader: Mutex::default(),
        }
    }

    fn leader_contacts(&self) -> MutexGuard<'_, LeaderContacts> {
        self.leader_contacts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn election_timer(&self) -> MutexGuard<'_, ElectionTimer> {
        self.election_timer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a call from a leader, before it is answered.
    pub(super) fn on_leader_call(&self, by: &Vote) {
        let now = self.clock.now();
        self.leader_contacts().note(Term(by.leader_id().term), now);
        let mut newest = self.newest_leader.lock().unwrap_or_else(PoisonError::into_inner);
        *newest = newest.max(Some((Term(by.leader_id().term), RaftId(by.leader_id().voted_for))));
        drop(newest);
        // A leader of an older term does not count.
        if self.metrics.get().is_none_or(|metrics| *by >= metrics.borrow_watched().vote) {
            self.election_timer().led(now);
        }
    }

    /// A leader that has called, and that Raft does not report yet.
    pub(super) fn newer_leader(&self) -> Option<RaftId> {
        if self.awaits_peer() {
            return None; // R60: it leads another cluster, which must not admit this server
        }
        let (term, leader) = (*self.newest_leader.lock().unwrap_or_else(PoisonError::into_inner))?;
        let known = self.metrics.get()?.borrow_watched().vote;
        (Vote::new_committed(term.0, leader.0) > known).then_some(leader)
    }

    pub(super) fn on_round_acked(&self, term: Term, sent: Timestamp) {
        self.leader_contacts().note(term, sent);
        self.election_timer().led(sent);
    }

    /// Must be called before anything that could move Raft to this term.
    pub(super) fn observe_term(&self, term: Term) {
        self.leader_contacts().hears_of(term);
    }

    /// Whether to acknowledge a quorum check: this server follows that leader and has applied its whole log.
    /// `defers_election` says whether the check also counts as a Raft heartbeat from the leader.
    pub(super) fn should_ack_quorum_check(
        &self,
        call: quorum_check::QuorumCheck,
        leader: RaftId,
        defers_election: bool,
    ) -> bool {
        let is_so = self.metrics.get().is_some_and(|metrics| {
            let metrics = metrics.borrow_watched();
            let has_all = metrics.last_applied.is_some_and(|id| id.index() >= call.log);
            has_all
                && metrics.running_state.is_ok()
                && metrics.vote == Vote::new_committed(call.term.0, leader.0)
        });
        let now = self.clock.now();
        let follows = is_so && self.leader_contacts().follows(call.term, now);
        if follows && defers_election {
            self.election_timer().led(now);
        }
        follows
    }

    /// Time since a leader was last heard; on the leader, since its last acknowledged round.
    pub(super) fn since_leader_contact(&self) -> Option<Duration> {
        self.election_timer().last_led().map(|at| self.clock.now().since(at))
    }

    /// Whether a leader was heard recently, in which case no vote is granted.
    pub(super) fn has_recent_leader(&self) -> bool {
        self.election_timer().is_led(&(self.timing)(), self.clock.now())
    }

    pub(super) fn on_vote_granted(&self) {
        self.election_timer().voted(self.clock.now());
    }

    pub(super) fn on_candidacy(&self) {
        self.election_timer().stands(self.clock.now());
    }

    /// When this server should stand for election.
    pub(super) fn election_time(&self, electorate: &Electorate) -> Option<Timestamp> {
        self.election_timer().turn(electorate, &(self.timing)())
    }

    pub(super) fn on_leadership_transfer(&self) {
        self.leader_contacts().handed_over(self.clock.now());
    }

    pub(super) fn since_earlier_leader_contact(&self, term: Term) -> Duration {
        let mut answers = self.leader_contacts();
        answers.hears_of(term);
        answers.since(term, self.clock.now())
    }

    /// Connects Raft's metrics, the source of this server's log state.
    pub(super) fn attach_metrics(&self, metrics: Metrics) {
        let _ = self.metrics.set(metrics); // once, at the start
    }

    fn contacts(&self) -> MutexGuard<'_, BTreeMap<RaftId, Contact>> {
        self.contacts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Updates the gate from the log, runs `use_it`, and publishes any change of the hold.
    fn with_admission<R>(&self, use_it: impl FnOnce(&mut RaftAdmission) -> R) -> R {
        let mut locked = self.gate.lock().unwrap_or_else(PoisonError::into_inner);
        let (gate, cached) = &mut *locked;
        let now = self.metrics.get().map(|metrics| {
            let metrics = metrics.borrow_watched();
            (*metrics.membership_config.log_id(), is_committed(&metrics))
        });
        if *cached != now
            && let Some(voters) = self.voters()
        {
            let known = gate.standing().committed;
            let committed = if voters.committed { voters.number } else { known.min(voters.number) };
            gate.log(voters.number, committed, voters.configs.into_iter().flatten().collect());
            *cached = now;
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
        Some(Voters { configs: voter_sets(membership), number: membership_number(membership), committed })
    }

    pub(super) fn log_position(&self) -> MembershipPosition {
        self.with_admission(|gate| gate.standing())
    }

    pub(super) fn observe_position(&self, other: MembershipPosition) {
        self.with_admission(|gate| gate.heard(other));
    }

    pub(super) fn hold(&self) {
        self.with_admission(RaftAdmission::hold);
    }

    pub(super) fn lift_hold(&self) {
        self.with_admission(RaftAdmission::lift);
    }

    pub(super) fn await_peer(&self) {
        self.with_admission(RaftAdmission::await_peer);
    }

    pub(super) fn awaits_peer(&self) -> bool {
        self.with_admission(|gate| gate.awaits_peer())
    }

    /// Returns whether that is news.
    pub(super) fn note_peer_went_alone(&self) -> bool {
        self.with_admission(RaftAdmission::note_peer_went_alone)
    }

    pub(super) fn peer_went_alone(&self) -> bool {
        self.with_admission(|gate| gate.peer_went_alone())
    }

    pub(super) fn on_hold(&self) -> bool {
        self.with_admission(|gate| gate.on_hold())
    }

    /// Watches the hold.
    pub(super) fn subscribe_hold(&self) -> watch::Receiver<bool> {
        self.held.subscribe()
    }

    /// The state to send with an outgoing call; refused while this server is on hold.
    pub(super) fn outgoing_position(&self) -> Result<MembershipPosition, RaftCallRejection> {
        self.with_admission(
            |gate| if gate.on_hold() { Err(RaftCallRejection::OnHold) } else { Ok(gate.standing()) },
        )
    }

    /// Checks an incoming call.
    pub(super) fn admit(&self, call: RaftCallKind, from: MembershipPosition) -> Answer<()> {
        self.with_admission(|gate| gate.admit(call, from))
    }

    /// Learns from a peer's refusal that this server's membership is stale.
    pub(super) fn on_refused(&self, by: RaftId, refused: RaftCallRejection) {
        if let RaftCallRejection::Stale { committed } = refused {
            self.observe_position(MembershipPosition { me: by, number: committed, committed });
        }
    }

    /// Records a successful append in either direction. `under` is the leader's membership number, which a
    /// lagging server must not take for its own (R19).
    pub(super) fn record_exchange(&self, with: RaftId, under: u64) {
        let mut contacts = self.contacts();
        let contact = contacts.entry(with).or_default();
        *contact = Contact { count: contact.count + 1, membership_number: under };
    }

    /// The leader's membership number at the last exchange with a peer.
    pub(super) fn last_exchange_membership(&self, with: RaftId) -> Option<u64> {
        self.contacts().get(&with).map(|contact| contact.membership_number)
    }

    /// The number of exchanges with a peer since start-up.
    pub(super) fn exchange_count(&self, with: RaftId) -> u64 {
        self.contacts().get(&with).map_or(0, |contact| contact.count)
    }
}
