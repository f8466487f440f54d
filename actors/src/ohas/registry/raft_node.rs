//! A non-generic handle to Raft, and the only place that instantiates openraft: start-up, leadership checks
//! and status.

mod members;
mod propose;
mod quorum_check;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use openraft::{
    Config, Instant as _, LinearizerOption, RaftState, SnapshotPolicy, async_runtime::WatchReceiver,
    raft::ReadPolicy,
};
use tasuki_core::{
    ids::{Lineage, RaftId, ServerName, Term},
    membership::{election::Electorate, lease::BEATS_A_ROUND, two_node::other_of_two},
    planted::{self, Planted},
    registry::State,
    time::Timestamp,
};
use tasuki_storage::{
    OpenStore,
    raft_types::{LogId, Member, Raft, Registry},
};
use tokio::sync::{oneshot, watch};

use self::propose::RecentProposals;
pub use self::propose::{FromLeader, LIMIT, ToLeader};
use super::{
    network::{Network, RaftPorts, TimingSource, append_timeout},
    raft_gate::RaftGate,
};
use crate::status::RaftStatus;

/// Timeouts that Raft fixes at start-up.
#[derive(Clone, Copy, Debug)]
pub struct RaftTimes {
    /// Timeout of a vote.
    pub vote: Duration,
    /// How long a leader counts as alive after its last call.
    pub led: Duration,
}

/// Raft on this server. Cheap to clone.
#[derive(Clone)]
pub struct RaftNode {
    pub(super) raft: Raft,
    pub(super) id: RaftId,
    pub(super) gate: Arc<RaftGate>,
    /// Elections are triggered explicitly, not by Raft's own timers.
    pub(super) manual_elections: bool,
    /// The end of the log that was read from the store.
    pub(super) last_log_at_start: Option<LogId>,
    timing_source: TimingSource,
    proposals: Arc<Mutex<RecentProposals>>,
    registry: watch::Receiver<Arc<State>>,
}

/// Reads Raft's state between two of its steps. Use this instead of `Raft::with_raft_state`, which logs an error if
/// its caller has stopped waiting, as after a timeout.
pub(super) async fn read_state<T: Send + 'static>(
    raft: &Raft,
    read: impl FnOnce(&RaftState<Registry>) -> T + Send + 'static,
) -> Result<T, String> {
    let (reply, answer) = oneshot::channel();
    let request = raft.external_request(move |state| drop(reply.send(read(state))));
    request.await.map_err(|error| error.to_string())?;
    answer.await.map_err(|_| "Raft has stopped".into())
}

impl RaftNode {
    /// Starts Raft over a store. In a two-node cluster with a tie-break it starts on hold.
    ///
    /// # Errors
    /// When the timeouts are inconsistent or the store cannot be read.
    pub async fn start(
        id: RaftId,
        times: RaftTimes,
        outside: RaftPorts,
        store: OpenStore,
        tie_break: bool,
    ) -> Result<Self, String> {
        let ms = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        let config = Config {
            cluster_name: "tasuki".into(),
            heartbeat_interval: ms(times.vote / 2),
            heartbeat_min_interval: None,
            election_timeout_min: ms(times.vote),
            election_timeout_max: ms(times.led),
            enable_tick: !outside.sends_rounds,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(2000),
            max_in_snapshot_log_to_keep: 500,
            replication_lag_threshold: 1000,
            enable_pre_vote: Some(true),
            enable_leader_restore: Some(false), // R2: a leader that restarts is elected again
            enable_elect: false,                // until the log has been checked: see `keep_gate`
            ..Config::default()
        };
        let config = config.validate().map_err(|error| error.to_string())?;
        // openraft counts a heartbeat as failed after one interval, which would be less than the round trip to a
        // remote site.
        let beat = append_timeout(&(outside.times)(), false);
        let interval = if outside.sends_rounds { beat * 2 } else { beat };
        let config = Config { heartbeat_interval: ms(interval), ..config };
        let (manual_elections, times) = (outside.sends_rounds, outside.times.clone());
        let gate = Arc::new(RaftGate::new(id, outside.clock.clone(), outside.times.clone()));
        let network = Network { ports: outside, gate: gate.clone() };
        let raft = Raft::new(id.0, Arc::new(config), network, store.log.clone(), store.machine.clone())
            .await
            .map_err(|error| error.to_string())?;
        gate.attach_metrics(raft.metrics());
        let last_log_at_start = read_state(&raft, |state| state.log_ids.last().copied()).await?;
        let node = Self {
            raft,
            id,
            gate,
            manual_elections,
            last_log_at_start,
            timing_source: times,
            proposals: Arc::default(),
            registry: store.state.clone(),
        };
        let own = node.own_log(Lineage::new(""));
        if tie_break && own.as_ref().is_some_and(|own| other_of_two(own).is_some()) {
            node.gate.hold(); // the other one may have gone on alone
        }
        if node.peer_left_behind().is_some() {
            node.gate.await_peer();
        }
        Ok(node)
    }

    /// Bootstraps a new registry with this server as the only voter. Does nothing if one exists.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn found(&self, member: Member) -> Result<(), String> {
        match self.raft.is_initialized().await {
            Ok(true) => Ok(()),
            Ok(false) => {
                let members = BTreeMap::from([(self.id.0, Member { generation: 1, ..member })]);
                self.raft.initialize(members).await.map_err(|error| error.to_string())
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Whether this server believes that it leads. A partitioned leader still does.
    #[must_use]
    pub fn seems_leader(&self) -> bool {
        self.raft.is_leader()
    }

    /// Confirms leadership with one round to the voters (ReadIndex, R11). Returns the term once a quorum has
    /// answered and an entry of that term is applied (R3). For the `known` term, which has such an entry,
    /// only the quorum is awaited, so that a backlog of entries cannot delay a lease.
    ///
    /// # Errors
    /// When this server does not lead, or no quorum answers.
    pub async fn confirm_leadership(&self, known: Option<Term>) -> Result<Term, String> {
        if planted::is(Planted::SelfMadeLeader) {
            return self.leading_term().await;
        }
        // A round fails if leadership ends meanwhile, and a successful one carries its term.
        let round = self.raft.get_read_linearizer(self.read_index()).await;
        let round = round.map_err(|error| error.to_string())?;
        let term = Term(round.read_log_id().committed_leader_id().term);
        if known != Some(term) {
            round.await_ready(&self.raft).await.map_err(|error| error.to_string())?;
        }
        Ok(term)
    }

    /// Refreshes the quorum's acknowledgement before a write, if needed. Raft accepts a write only within
    /// [`RaftTimes::led`] of the last one, and its rounds are further apart than that while quorum checks
    /// replace them or after `detect` was raised. A leader whose rounds go unanswered sends no extra one, so
    /// that another can be elected.
    async fn refresh_quorum_ack(&self) {
        let led = Duration::from_millis(self.raft.config().election_timeout_max);
        let between_rounds = (self.timing_source)().beat * (BEATS_A_ROUND + 1) + led / 4;
        // Another round may occupy the connection to a distant voter, so this one's answer may arrive too
        // old.
        for _ in 0..3 {
            let answered = self.raft.metrics().borrow_watched().last_quorum_acked;
            let is_due = answered.map(|at| at.into_inner().elapsed()).is_some_and(|ago| {
                ago >= led * 15 / 16
                    && self.gate.since_leader_contact().map_or(ago, |any| any.min(ago)) < between_rounds
            });
            if !is_due || self.raft.get_read_linearizer(self.read_index()).await.is_err() {
                return;
            }
        }
    }

    /// A `ReadIndex` round that waits at most one lease for the quorum.
    fn read_index(&self) -> LinearizerOption {
        LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout((self.timing_source)().lease)
    }

    async fn leading_term(&self) -> Result<Term, String> {
        let id = self.id.0;
        let term = read_state(&self.raft, move |state| {
            let vote = state.vote_ref();
            let leads = vote.is_committed() && vote.leader_id().voted_for == id;
            leads.then(|| vote.leader_id().term)
        });
        term.await?.map(Term).ok_or_else(|| "this server is not the leader".into())
    }

    /// The last index in this server's log. Raft publishes it after each step, so it covers every committed
    /// entry.
    #[must_use]
    pub fn last_log_index(&self) -> u64 {
        self.raft.metrics().borrow_watched().last_log_index.unwrap_or(0)
    }

    /// Enables or disables the leader's heartbeats. A leader that hears too few voters goes quiet: over a
    /// one-way link, its heartbeats would prevent an election until their leases expire.
    pub fn speak(&self, enabled: bool) {
        let config = self.raft.runtime_config();
        // Each call wakes Raft.
        if config.is_heartbeat_enabled() != enabled {
            config.heartbeat(enabled);
        }
    }

    /// R2a: the time since this server may last have acknowledged a leader of an earlier term. `None` unless
    /// it is in `term`, because it might still acknowledge another leader.
    pub async fn answered_before(&self, term: Term) -> Option<Duration> {
        let present = read_state(&self.raft, |state| state.vote_ref().leader_id().term).await;
        (present == Ok(term.0)).then(|| self.gate.since_earlier_leader_contact(term))
    }

    /// Records that this server sent a round as the leader of `term`, which counts as acknowledging itself.
    pub fn has_led(&self, term: Term, sent: Timestamp) {
        self.gate.on_round_acked(term, sent);
    }

    /// Whether a leader was heard recently.
    #[must_use]
    pub fn is_led(&self) -> bool {
        self.gate.has_recent_leader()
    }

    /// When this server should stand for election; `None` while on hold.
    #[must_use]
    pub fn turn(&self, electorate: &Electorate) -> Option<Timestamp> {
        self.gate.election_time(electorate).filter(|_| !self.on_hold())
    }

    /// Starts an election, with a pre-vote unless this is the only voter.
    pub async fn stand(&self, alone: bool) {
        self.gate.on_candidacy();
        if let Err(error) = self.raft.trigger().elect(!alone).await {
            tracing::warn!(%error, "Raft has stopped: this server does not stand for election");
        }
    }

    #[must_use]
    pub fn status(&self) -> RaftStatus {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let name = |id: &u64| {
            metrics.membership_config.membership().get_node(id).map(|member| member.server.clone())
        };
        let members = self.members();
        let named = |votes: bool| -> Vec<ServerName> {
            members.iter().filter(|(_, _, v)| *v == votes).map(|(_, m, _)| m.server.clone()).collect()
        };
        RaftStatus {
            leader: metrics.current_leader.as_ref().and_then(name),
            term: Term(metrics.current_term),
            voters: named(true),
            learners: named(false),
            last_log: metrics.last_log_index.unwrap_or(0),
            applied: metrics.last_applied.map_or(0, |id| id.index()),
        }
    }

    /// Calls `changed` whenever [`RaftNode::status`] changes. Returns the reason when Raft stops, as it does
    /// on any store error.
    pub async fn follow(&self, mut changed: impl FnMut(RaftStatus)) -> String {
        let mut metrics = self.raft.metrics();
        let mut last_reported = None;
        loop {
            // Raft's metrics change with every reply, but these fields do not.
            let now = {
                let all = metrics.borrow_watched();
                let log = (all.last_log_index, all.last_applied, *all.membership_config.log_id());
                (all.current_leader, all.current_term, log)
            };
            if last_reported.replace(now) != Some(now) {
                changed(self.status());
            }
            if let Err(fatal) = &metrics.borrow_watched().running_state {
                return fatal.to_string();
            }
            if metrics.changed().await.is_err() {
                return "Raft has stopped".into();
            }
        }
    }

    pub async fn shutdown(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not stop cleanly");
        }
    }
}
