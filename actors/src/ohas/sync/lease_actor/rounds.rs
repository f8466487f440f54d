//! The leader's quorum rounds (R1): through Raft, or as the core's lighter [quorum
//! check](tasuki_core::membership::lease::quorum_check).

use std::{sync::atomic::Ordering, time::Duration};

use ractor::ActorRef;
use tasuki_core::{
    ids::Term,
    membership::lease::{
        BEATS_A_ROUND, GrantorEvent,
        quorum_check::{QuorumCheckAction, QuorumCheckEvent},
    },
    registry::Level,
    time::Timestamp,
};

use super::{LeaseMsg, State};
use crate::{
    ohas::{
        registry::raft_node::RaftNode,
        sync::{
            lease_call,
            links::{LinkMessage, heard_on, send_over},
        },
    },
    task,
};

impl State {
    /// R1: asks the voters whether they still follow. The confirmation counts from the time of sending.
    pub(super) fn start_round(&mut self, me: &ActorRef<LeaseMsg>) {
        let raft = self.context.raft.borrow().clone();
        if let Some(raft) = &raft {
            self.campaign_if_due(raft, me);
        }
        let Some(raft) = raft.filter(|raft| raft.seems_leader()) else {
            if self.grantor.term().is_some() {
                self.drive_grantor(me, GrantorEvent::Deposed);
                self.context.tell("deposed", "cluster", "no longer leads the cluster");
            }
            return;
        };
        self.ticks += 1;
        if self.grantor.term().is_some() && !self.ticks.is_multiple_of(BEATS_A_ROUND.into()) {
            return;
        }
        // A round suppresses elections, as a Raft heartbeat does. A leader that hears too few voters leaves
        // time for an election between two rounds.
        let still = self.context.still.load(Ordering::Relaxed);
        let pause =
            if still { self.timing.silence() + self.timing.election_step() * 2 } else { Duration::ZERO };
        if self.context.ports.clock.now() >= self.last_round + pause {
            let quorum_check = self.quorum_check_event(&raft).filter(|_| !still);
            self.drive_quorum_checker(me, quorum_check.unwrap_or(QuorumCheckEvent::DueForRaft));
        }
    }

    /// The due round as a quorum check, if possible. Not with a voting witness, which uses Raft's timers and
    /// so needs Raft traffic.
    fn quorum_check_event(&self, raft: &RaftNode) -> Option<QuorumCheckEvent> {
        let term = self.grantor.term().filter(|_| self.grants_as_heartbeats)?;
        let (log, others) = raft.stands_still()?;
        let registry = self.context.registry.borrow();
        let is_server =
            |name| registry.servers.get(name).is_some_and(|it| it.config.value.role.runs_groups());
        others.values().all(is_server).then_some(QuorumCheckEvent::Due { term, log, others })
    }

    /// R11: a stalled store silences Raft, and must not cost any lease.
    pub(super) fn back_late_round(&mut self, me: &ActorRef<LeaseMsg>) {
        let others = self.context.raft.borrow().as_ref().and_then(RaftNode::other_voters);
        let term = self.grantor.term().filter(|_| !self.context.still.load(Ordering::Relaxed));
        if let Some((term, others)) = term.zip(others) {
            self.context.store_probe.request();
            self.drive_quorum_checker(me, QuorumCheckEvent::RaftLate { term, others });
        }
    }

    pub(super) fn drive_quorum_checker(&mut self, me: &ActorRef<LeaseMsg>, event: QuorumCheckEvent) {
        let Some(raft) = self.context.raft.borrow().clone() else { return };
        for action in self.quorum_checker.on(event, self.context.ports.clock.now()) {
            match action {
                QuorumCheckAction::Raft => self.start_raft_round(me, raft.clone()),
                QuorumCheckAction::Ask(call, voters) => {
                    self.last_round = call.sent;
                    self.quorum_check_timeout.set(Some(self.timing.beat / 4));
                    let message = LinkMessage::Roll { call, standing: raft.standing() };
                    for voter in &voters {
                        if let Some(path) = heard_on(&self.context, voter) {
                            send_over(&self.context, voter, &path, &message);
                        }
                    }
                }
                QuorumCheckAction::Again(call, voters) => {
                    let message = LinkMessage::Roll { call, standing: raft.standing() };
                    voters.iter().for_each(|voter| self.links.send(&self.context, voter, &message));
                }
                QuorumCheckAction::Quorum(call) => {
                    if self.grantor.term() == Some(call.term) && raft.answers_itself(call) {
                        self.on_round_confirmed(me, call.sent, call.term);
                    }
                }
                QuorumCheckAction::Complete => self.quorum_check_timeout.set(None),
            }
        }
    }

    fn start_raft_round(&mut self, me: &ActorRef<LeaseMsg>, raft: RaftNode) {
        if self.registry.level() >= Level::ISOLATION {
            self.raft_round_timeout.set(Some(self.timing.beat / 2));
        }
        let Ok(permit) = self.round_permits.clone().try_acquire_owned() else { return };
        self.last_round = self.context.ports.clock.now();
        let (me, sent, limit, known) = (me.clone(), self.last_round, self.timing.lease, self.grantor.term());
        task::spawn(async move {
            let round = tokio::time::timeout(limit, raft.confirm_leadership(known)).await;
            if let Ok(Ok(term)) = round {
                let _ = me.cast(LeaseMsg::Confirmed(sent, term));
            }
            drop(permit);
        });
    }

    /// A quorum has acknowledged the round sent at `sent`.
    pub(super) fn on_round_confirmed(&mut self, me: &ActorRef<LeaseMsg>, sent: Timestamp, term: Term) {
        // R3: the first answered round of a term proves that an entry of it is applied.
        if self.grantor.term() != Some(term) {
            self.on_registry_changed(me); // R2: the table begins with the bounds that earlier leaders left
            self.drive_grantor(me, GrantorEvent::Elected(term));
            self.detect_controller.restart(self.context.ports.clock.now());
            self.query_previous_leases(me, term);
            self.context.tell("leading", "cluster", format!("leads the cluster in term {term}"));
            // Start the next round at once: nothing is granted before it, and all leases are running out.
            self.ticks = u64::from(BEATS_A_ROUND) - 1;
            self.start_round(me);
        } else {
            self.drive_grantor(me, GrantorEvent::Confirmed { sent });
            if self.grants_as_heartbeats {
                self.request_lease(me);
            }
        }
        if let Some(raft) = &*self.context.raft.borrow() {
            raft.has_led(term, sent);
        }
    }

    /// R2a: asks the voters how long the leases of earlier leaders can last.
    fn query_previous_leases(&self, me: &ActorRef<LeaseMsg>, term: Term) {
        let (context, me, limit) = (self.context.clone(), me.clone(), self.timing.lease);
        task::spawn(async move {
            if let Some(sent) = lease_call::youngest(context, term, limit).await {
                let _ = me.cast(LeaseMsg::Youngest(term, sent)); // the actor may have ended
            }
        });
    }
}
