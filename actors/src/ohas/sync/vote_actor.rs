//! Starts the tie-break when one server of a two-node cluster loses contact with the other.
//!
//! Started by the sync supervisor. A restart loses the time of the last exchange, the record read at
//! start-up, the time at which a link changed, and the membership of the last exchange. Fencing therefore cannot
//! break a tie until entries have been exchanged again (R19).

use std::{sync::Arc, time::Duration};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    config::TieBreak,
    ids::{Lineage, RaftId, ServerName},
    internal::own_links::{self, OwnLinks},
    membership::{
        tie_break::{OwnLog, Record},
        two_node::{NodeStartKind, TieBreakRank, claim_delay, other_of_two, patience, time_to_come_up},
    },
    registry::{Level, State as Registry, state::ServerMode},
    time::Timestamp,
};

use super::{
    claim::{Claim, Outcome},
    lease_actor::LeaseMsg,
    startup_record::StartupRecord,
};
use crate::{
    context::Context,
    follow::{Alarm, TaskGuard, until_beat},
    ohas::registry::{raft_node::RaftNode, register},
    ports::RegisterError,
    supervise::Slot,
    task,
};

#[derive(Debug)]
pub enum VoteMsg {
    Beat,
    /// The voters may have changed.
    Voters,
    Claimed(Outcome),
    /// The result of reading the record at node start.
    Named(Result<Option<Record>, RegisterError>),
}

pub struct VoteActor;

pub struct State {
    context: Arc<Context>,
    lease: Slot<LeaseMsg>,
    /// The exchanges with the other voter.
    other: Option<Exchanges>,
    startup_record: StartupRecord,
    own_links: OwnLinks,
    busy: bool,
    /// Earliest time of the next claim.
    retry_at: Timestamp,
    /// Armed only while this server is one of two voters.
    next_check: Alarm,
    _follow: [TaskGuard; 2],
}

struct Exchanges {
    peer: RaftId,
    count: u64,
    /// When the count last changed.
    last_change: Timestamp,
    /// Nothing was exchanged yet.
    none_yet: bool,
    /// The number of the membership under which entries were exchanged last (R19).
    replicated: Option<u64>,
}

impl Actor for VoteActor {
    type Msg = VoteMsg;
    type State = State;
    type Arguments = (Arc<Context>, Slot<LeaseMsg>);

    async fn pre_start(
        &self,
        me: ActorRef<VoteMsg>,
        (context, lease): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        let follow = [
            TaskGuard::changes(context.raft.subscribe(), me.clone(), || VoteMsg::Voters),
            TaskGuard::changes(context.raft_status.subscribe(), me.clone(), || VoteMsg::Voters),
        ];
        let next_check = Alarm::of(me, || VoteMsg::Beat);
        next_check.set(Some(Duration::ZERO));
        let again = context.ports.clock.now();
        Ok(State {
            context,
            lease,
            other: None,
            startup_record: StartupRecord::new(again),
            own_links: OwnLinks::default(),
            busy: false,
            retry_at: again,
            next_check,
            _follow: follow,
        })
    }

    async fn handle(
        &self,
        me: ActorRef<VoteMsg>,
        message: VoteMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            VoteMsg::Voters if state.other.is_some() => {}
            VoteMsg::Beat | VoteMsg::Voters => state.reconcile(&me),
            VoteMsg::Claimed(outcome) => state.on_claim_outcome(outcome),
            VoteMsg::Named(answer) => {
                state.startup_record.answered(&state.context, answer);
                state.reconcile(&me);
            }
        }
        Ok(())
    }
}

impl State {
    fn reconcile(&mut self, me: &ActorRef<VoteMsg>) {
        self.next_check.set(Some(until_beat(self.context.born, self.context.present_timing().beat)));
        let Some(raft) = self.context.raft.borrow().clone() else { return };
        let registry = self.context.state();
        let lineage = registry.lineage.clone().unwrap_or_else(|| self.context.options.lineage.clone());
        let Some((own, other)) = voter_pair(&raft, lineage) else {
            self.other = None;
            self.next_check.set(None);
            self.set_wait_reason(None);
            return;
        };
        let now = self.context.ports.clock.now();
        let name = raft.member(other).map(|member| member.server);
        let silent = name.as_ref().is_none_or(|name| self.is_silent(name));
        if !silent && registry.level() >= Level::ISOLATION {
            self.excuse_own_stall(now);
        }
        let exchanges = self.update_exchanges(&raft, &own, other, now);
        let (last_exchange, none_yet) = (exchanges.last_change, exchanges.none_yet);
        let (since, replicated) = (now.since(last_exchange), exchanges.replicated == Some(own.number));
        self.own_links.observe(!silent || self.has_link(&registry), last_exchange, now);
        let kind = register::configured(&self.context, &registry);
        if kind == TieBreak::None {
            raft.lift_hold(); // the tie-break was removed: a partition now stops both servers
        }
        let beginning = if none_yet {
            self.classify_startup(me, &registry, &own, silent)
        } else {
            self.startup_record.forget(); // from here on the leader maintains the record
            NodeStartKind::Over
        };
        let yielded = match kind {
            TieBreak::Witness { .. } | TieBreak::VotingFiles => {
                self.own_links.claim_delay(&registry, self.context.me(), self.context.present_timing().beat)
            }
            _ => Duration::ZERO,
        };
        let due = since >= self.peer_timeout(&registry, name.as_ref(), silent, beginning) + yielded;
        let listens = raft.on_hold() && !silent; // the other server is alive and may be ahead
        if kind == TieBreak::None || !due || listens || self.is_stopping(&registry) {
            self.set_wait_reason(None);
            return;
        }
        let (Some(other), false) = (name, self.busy || now < self.retry_at) else { return };
        if kind == TieBreak::Fence
            && replicated
            && let Some(why) = self.own_links.postpones_fencing(&registry, self.context.me(), now)
        {
            return self.on_claim_outcome(Outcome::Waits(why.to_string()));
        }
        self.busy = true;
        let claim =
            Claim { context: self.context.clone(), lease: self.lease.clone(), raft, own, other, replicated };
        let me = me.clone();
        if self.context.tie_break.waits.borrow().is_none() {
            let (text, lost) = (format!("{} is lost: starting the tie-break", claim.other), since);
            self.context.tell(
                "tie-break-asked",
                "cluster",
                format!("{text} (after {} ms)", lost.as_millis()),
            );
            self.set_wait_reason(Some("asked".into()));
        }
        task::spawn(async move {
            let outcome = claim.attempt(&kind).await;
            let _ = me.cast(VoteMsg::Claimed(outcome));
        });
    }

    fn on_claim_outcome(&mut self, outcome: Outcome) {
        self.busy = false;
        self.retry_at = self.context.ports.clock.now() + self.context.timing().beat;
        match outcome {
            Outcome::Alone => self.set_wait_reason(None),
            Outcome::Waits(why) => {
                let changed = self.context.tie_break.waits.borrow().as_ref() != Some(&why);
                if changed {
                    self.context.tell("tie-break-waits", "cluster", why.clone());
                }
                self.set_wait_reason(Some(why));
            }
        }
    }

    /// Nothing is exchanged while this server's own store is stalled, which says nothing against a peer that is heard.
    /// Quorum checks renew both leases meanwhile (R11).
    fn excuse_own_stall(&mut self, now: Timestamp) {
        let recently = now.before(self.context.present_timing().lease / 4);
        let overdue = self.other.as_mut().filter(|exchanges| exchanges.last_change < recently);
        if let Some(exchanges) = overdue.filter(|_| self.context.store_probe.is_stalled(recently)) {
            exchanges.last_change = now;
        }
    }

    /// Updates the record of exchanges with the other voter.
    fn update_exchanges(
        &mut self,
        raft: &RaftNode,
        own: &OwnLog,
        other: RaftId,
        now: Timestamp,
    ) -> &Exchanges {
        let count = raft.exchanges(other);
        let fresh = Exchanges { peer: other, count: 0, last_change: now, none_yet: true, replicated: None };
        let known = self.other.take().filter(|known| known.peer == other).unwrap_or(fresh);
        let mut exchanges = known;
        if exchanges.count != count {
            (exchanges.count, exchanges.last_change, exchanges.none_yet) = (count, now, false);
            let settled = raft.voters().is_some_and(|last| last.committed && last.number == own.number);
            // R19: it must be the membership of both servers, because the other may have continued alone
            // since.
            let both = raft.exchanged_under(other) == Some(own.number);
            if settled && both && own.configs.len() == 1 {
                exchanges.replicated = Some(own.number);
            }
        }
        self.other.insert(exchanges)
    }

    /// Whether this server has a link to any of the cluster's networks.
    fn has_link(&self, registry: &Registry) -> bool {
        let mut networks = own_links::networks(registry, self.context.me()).peekable();
        let prober = &self.context.ports.prober;
        networks.peek().is_none()
            || networks.any(|(address, network)| prober.has_link(address, network.prefix))
    }

    /// Whether the server is silent on all networks. A serial line or a voting file only shows that it is
    /// alive.
    fn is_silent(&self, name: &ServerName) -> bool {
        let view = self.context.view.borrow();
        let peer = view.peers.get(name);
        peer.is_none_or(|peer| peer.is_silent() || !peer.heard_only_on().is_empty())
    }

    /// How long without an exchange before the other server counts as lost.
    fn peer_timeout(
        &self,
        registry: &Registry,
        other: Option<&ServerName>,
        silent: bool,
        beginning: NodeStartKind,
    ) -> Duration {
        let timing = self.context.present_timing();
        let side = |name: &ServerName| TieBreakRank {
            weight: registry.owned_by(name).count(),
            number: registry.servers.get(name).map_or(u32::MAX, |server| server.config.value.number),
        };
        let delay =
            other.map_or(Duration::ZERO, |other| claim_delay(side(self.context.me()), side(other), &timing));
        let startup = registry.settings.as_ref().map_or(Duration::ZERO, |s| s.value.startup_wait);
        patience(&timing, silent).max(time_to_come_up(beginning, startup, &timing)) + delay
    }

    /// Classifies this node's start, which sets the wait for a peer not heard since.
    fn classify_startup(
        &mut self,
        me: &ActorRef<VoteMsg>,
        registry: &Registry,
        own: &OwnLog,
        silent: bool,
    ) -> NodeStartKind {
        let before = registry.presence(self.context.me()).and_then(|presence| presence.boot.as_ref());
        if self.startup_record.is_so(&self.context, me, own) {
            NodeStartKind::Named
        } else if silent && before == Some(&self.context.boot) {
            NodeStartKind::OfTheNode
        } else {
            NodeStartKind::OfTheMachine
        }
    }

    /// A stopping server takes nothing over; if both stop, both remain voters (R22).
    fn is_stopping(&self, registry: &Registry) -> bool {
        let me = self.context.me();
        let leaves = registry.presence(me).is_some_and(|p| matches!(p.mode, ServerMode::Leaving(_)));
        leaves || registry.stops_with_cluster(me).is_some()
    }

    fn set_wait_reason(&self, what: Option<String>) {
        self.context.tie_break.waits.send_if_modified(|old| {
            let changed = *old != what;
            *old = what;
            changed
        });
    }
}

fn voter_pair(raft: &RaftNode, lineage: Lineage) -> Option<(OwnLog, RaftId)> {
    let own = raft.own_log(lineage)?;
    let other = other_of_two(&own)?;
    Some((own, other))
}
