//! Renews this server's lease and, on the Raft leader, grants all leases.
//!
//! The sync supervisor starts this actor. It owns the core's [`Holder`] and [`Grantor`], and loses both when it
//! restarts. That is safe: the guard still counts down the old lease while the new holder requests another, and the new
//! grantor assumes that every server holds a full lease (R2).

mod adaptive_detect;
mod asking;
mod candidacy;
mod expiry;
mod rounds;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use tasuki_core::{
    ids::{Incarnation, NetworkName, ServerName, Term},
    membership::{
        adaptive_detect::DetectController,
        boot::{self, NewBoot},
        fencing::Fences,
        flap_damping::FlapDamping,
        hang::WatchedComponent,
        lease::{
            Grant, Grantor, GrantorAction, GrantorEvent, Holder, HolderAction, HolderEvent, Request,
            quorum_check::{QuorumCheckEvent, QuorumChecker},
        },
        timing_transition::{self, TimingTransition, not_followed},
        view::{GossipState, PeerView},
    },
    planted::{self, Planted},
    registry::{Command, Level, State as Registry},
    time::Timestamp,
    timing::Timing,
};

use super::{
    lease_call,
    links::{LinkMessage, Links, PathKey, send_over},
};
use crate::{
    context::{Context, Leadership},
    follow::{Alarm, TaskGuard},
    status::RegistryError,
    supervise::Slot,
    task,
};

pub enum LeaseMsg {
    /// The heartbeat tick: requests the lease, confirms the quorum and checks for expired leases.
    Beat,
    /// The registry has changed.
    Registry,
    /// More of the log has been applied.
    Applied,
    /// A peer's lease request, received on this path.
    Ask(ServerName, NetworkName, Request),
    /// A lease request by RPC; the reply is `None` if it is not granted.
    Call(ServerName, Request, RpcReplyPort<Option<Grant>>),
    /// A grant from the leader.
    Granted(Grant),
    /// A grant that also counts as a heartbeat on this path.
    Renewed(PathKey, Grant),
    /// A quorum has acknowledged the round sent at this time, in this term (R1, R3).
    Confirmed(Timestamp, Term),
    /// The latest Raft round is overdue.
    RaftLate,
    /// An event of the quorum check.
    Roll(QuorumCheckEvent),
    /// No leader of an earlier term than this one sent a round after this time (R2a).
    Youngest(Term, Timestamp),
    /// A server reports that nothing that its earlier incarnations started is still running (R21).
    Stopped(ServerName, Incarnation),
    /// A node with a new boot id asks to replace an incarnation that the registry still has as up (R5).
    Booted(ServerName, NewBoot),
    /// The result of proposing that a server is dead.
    Judged(ServerName, Result<(), RegistryError>),
    /// Asks for the latest time at which a server's lease can expire, while its renewals are withheld for fencing. The
    /// reply is `None` if they are not withheld.
    Withheld(ServerName, RpcReplyPort<Option<Timestamp>>),
    /// It may be this server's turn to stand for election.
    Turn,
    /// A takeover wait has ended between two ticks.
    Due,
    /// Releases the lease after everything has stopped (R7).
    HandBack(RpcReplyPort<()>),
}

pub struct LeaseActor;

pub struct State {
    context: Arc<Context>,
    links: Arc<Links>,
    /// The registry that the holder and the grantor have seen.
    registry: Arc<Registry>,
    holder: Holder,
    grantor: Grantor,
    flap_damping: FlapDamping,
    detect_controller: DetectController,
    timing_transition: TimingTransition,
    /// Every node has restarted since the timing was changed.
    all_restarted: bool,
    /// The timing before the last change, according to the registry. Used only while the registry keeps no lease
    /// bounds, which is below level 11.
    previous_timing: Option<Timing>,
    /// The timing in effect.
    timing: Timing,
    round_permits: Arc<tokio::sync::Semaphore>,
    last_round: Timestamp,
    quorum_checker: QuorumChecker,
    quorum_check_timeout: Alarm,
    raft_round_timeout: Alarm,
    /// On the leader: the time since which every configured server has been renewing its lease.
    complete_since: Option<Timestamp>,
    /// Limits the lease RPCs in flight to the named leader. A new leader gets new permits, so that calls which the
    /// previous leader never answered do not block calls to the new one.
    rpc_permits: (Option<ServerName>, Arc<tokio::sync::Semaphore>),
    ticks: u64,
    /// Whether grants also count as heartbeats: see [`asking`].
    grants_as_heartbeats: bool,
    /// Each peer's last request, and the path on which it arrived first.
    last_requests: BTreeMap<ServerName, ((Incarnation, u64), NetworkName)>,
    /// The peers that were heard since this actor started. Only such a peer can be reported as silent.
    heard: BTreeSet<ServerName>,
    /// This tick's lease request and its recipient.
    pending_request: Option<(ServerName, Request)>,
    next_tick: Alarm,
    /// The time of the next tick, if it may still be skipped.
    skippable_tick: Option<Timestamp>,
    _follow: [TaskGuard; 2],
}

/// Maximum rounds in flight, so that a slow one does not block the next.
const MAX_ROUNDS_IN_FLIGHT: usize = 4;
/// Maximum lease RPCs in flight to one leader.
const MAX_CALLS_IN_FLIGHT: usize = 4;

impl Actor for LeaseActor {
    type Msg = LeaseMsg;
    type State = State;
    type Arguments = (Arc<Context>, Arc<Links>, Slot<LeaseMsg>);

    async fn pre_start(
        &self,
        me: ActorRef<LeaseMsg>,
        (context, links, slot): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        slot.set(me.clone());
        context.leading.send_replace(None);
        let timing = context.timing();
        context.set_present_timing(timing.clone());
        let follow = [
            TaskGuard::changes(context.registry.subscribe(), me.clone(), || LeaseMsg::Registry),
            TaskGuard::changes(context.applied.subscribe(), me.clone(), || LeaseMsg::Applied),
        ];
        let rounds = Arc::new(tokio::sync::Semaphore::new(MAX_ROUNDS_IN_FLIGHT));
        let grantor = Grantor::new(timing.clone());
        let detect_controller = DetectController::new(context.ports.clock.now());
        let mut state = State {
            registry: context.state(),
            context,
            links,
            holder: Holder::default(),
            grantor,
            flap_damping: FlapDamping::default(),
            detect_controller,
            timing_transition: TimingTransition::new(timing.clone()),
            all_restarted: true,
            previous_timing: None,
            timing,
            round_permits: rounds,
            last_round: Timestamp(0),
            quorum_checker: QuorumChecker::default(),
            quorum_check_timeout: Alarm::of(me.clone(), || LeaseMsg::Roll(QuorumCheckEvent::Late)),
            raft_round_timeout: Alarm::of(me.clone(), || LeaseMsg::RaftLate),
            complete_since: None,
            rpc_permits: (None, Arc::new(tokio::sync::Semaphore::new(0))),
            ticks: 0,
            grants_as_heartbeats: false,
            skippable_tick: None,
            last_requests: BTreeMap::new(),
            heard: BTreeSet::new(),
            pending_request: None,
            next_tick: Alarm::of(me.clone(), || LeaseMsg::Beat),
            _follow: follow,
        };
        state.next_tick.set(Some(Duration::ZERO));
        state.on_registry_changed(&me);
        state.on_applied_changed(&me); // an idle log may not move for long: a grant must not wait for it
        Ok(state)
    }

    async fn handle(
        &self,
        me: ActorRef<LeaseMsg>,
        message: LeaseMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            LeaseMsg::Beat => state.on_heartbeat_tick(&me),
            LeaseMsg::Registry => state.on_registry_changed(&me),
            LeaseMsg::Applied => state.on_applied_changed(&me),
            LeaseMsg::Ask(server, path, request) => {
                // The same request arrives once on every path. Normally only the first copy is answered, on the path
                // that it came by. When grants also count as heartbeats, every copy is answered, to show which paths
                // work.
                let asked = (request.incarnation, request.seq);
                if state.grants_as_heartbeats
                    || state.last_requests.get(&server).is_none_or(|(before, _)| *before != asked)
                {
                    state.last_requests.insert(server.clone(), (asked, path));
                    state.on_request(&me, server, request);
                }
            }
            LeaseMsg::Call(server, request, reply) => {
                let grant = state.request_event(server, request).and_then(|event| {
                    let mut granted = None;
                    for action in state.grantor.on(event, state.context.ports.clock.now()) {
                        match action {
                            GrantorAction::Grant { grant, .. } => granted = Some(grant),
                            other => state.perform(&me, other),
                        }
                    }
                    granted
                });
                let _ = reply.send(grant); // the caller may be gone
            }
            LeaseMsg::Granted(grant) => state.drive_holder(&me, HolderEvent::Granted(grant)),
            LeaseMsg::Renewed(path, grant) => {
                state.record_grant(path);
                state.drive_holder(&me, HolderEvent::Granted(grant));
            }
            LeaseMsg::Confirmed(sent, term) => {
                if sent >= state.last_round {
                    state.raft_round_timeout.set(None);
                }
                state.drive_quorum_checker(&me, QuorumCheckEvent::ByRaft);
                state.on_round_confirmed(&me, sent, term);
            }
            LeaseMsg::RaftLate => state.back_late_round(&me),
            LeaseMsg::Roll(event) => state.drive_quorum_checker(&me, event),
            LeaseMsg::Youngest(term, sent) => {
                if state.grantor.term() == Some(term) {
                    state.drive_grantor(&me, GrantorEvent::Youngest(sent));
                }
            }
            LeaseMsg::Stopped(server, before) => {
                state.drive_grantor(&me, GrantorEvent::Stopped { server, before });
            }
            LeaseMsg::Booted(server, new) => {
                // Check again that it needs admission, because the requester may have read a stale registry.
                if boot::needs_admission(&state.context.state(), &server, &new.boot) {
                    state.drive_grantor(&me, GrantorEvent::Booted { server, new });
                }
            }
            LeaseMsg::Judged(server, outcome) => match outcome {
                Ok(()) => {}
                Err(RegistryError::Refused(_)) => {
                    state.drive_grantor(&me, GrantorEvent::JudgementRefused(server))
                }
                Err(_) => state.drive_grantor(&me, GrantorEvent::JudgementUnclear(server)),
            },
            LeaseMsg::Withheld(server, reply) => {
                let _ = reply.send(state.grantor.withheld_until(&server)); // the caller may be gone
            }
            LeaseMsg::Due => state.drive_grantor(&me, GrantorEvent::Tick),
            LeaseMsg::Turn => state.start_round(&me),
            LeaseMsg::HandBack(reply) => {
                state.drive_holder(&me, HolderEvent::HandBack);
                state.context.set_lease(None);
                let _ = reply.send(()); // the caller may be gone
            }
        }
        Ok(())
    }
}

impl State {
    fn on_heartbeat_tick(&mut self, me: &ActorRef<LeaseMsg>) {
        self.context.ports.guard.alive(WatchedComponent::Sync);
        self.context.measurements.record_stall(self.next_tick.overdue());
        self.context.sync_moved.store(self.context.ports.clock.now().0, Ordering::Relaxed);
        self.update_timing();
        self.request_lease_and_tick(me);
        self.start_round(me);
        let silent = self.silent_peers();
        self.grantor.set_heard(&self.heard);
        self.drive_grantor(me, GrantorEvent::Silent(silent));
        self.drive_grantor(me, GrantorEvent::Tick);
        if self.grantor.term().is_some() {
            self.adjust_detect();
            self.schedule_expiry_check(me);
            self.report_returns();
        }
        self.publish();
    }

    /// Applies the start or the end of a timing change.
    fn update_timing(&mut self) {
        let present = self.timing_transition.present(self.all_restarted, self.context.ports.clock.now());
        let timing = present.timing.clone();
        self.grantor.set_times(present);
        if timing == self.timing {
            return;
        }
        if timing.beat < self.timing.beat {
            self.next_tick.set(Some(Duration::ZERO));
            self.skippable_tick = None;
        }
        self.context.set_present_timing(timing.clone());
        self.timing = timing;
    }

    /// Peers that were heard before and are now silent on all paths, except those that left gracefully.
    fn silent_peers(&mut self) -> BTreeSet<ServerName> {
        let view = self.context.view.borrow().clone();
        let (silent, heard): (Vec<_>, Vec<_>) = view.peers.iter().partition(|(_, peer)| peer.is_silent());
        self.heard.extend(heard.into_iter().map(|(name, _)| name.clone()));
        let missed = |(name, peer): &(&ServerName, &PeerView)| {
            peer.gossip != GossipState::Left && self.heard.contains(*name)
        };
        silent.into_iter().filter(missed).map(|(name, _)| name.clone()).collect()
    }

    fn on_applied_changed(&mut self, me: &ActorRef<LeaseMsg>) {
        let applied = *self.context.applied.borrow();
        // Update the barriers first: they must reflect every entry up to this index before the grantor learns of it.
        if !Arc::ptr_eq(&self.registry, &self.context.state()) {
            self.on_registry_changed(me);
        }
        self.drive_holder(me, HolderEvent::Applied(applied));
        self.drive_grantor(me, GrantorEvent::Committed(applied));
        if self.grantor.term().is_none() {
            self.start_round(me); // it may be the first entry of this server's own term
        }
    }

    fn on_registry_changed(&mut self, me: &ActorRef<LeaseMsg>) {
        let registry = self.context.state();
        let (configured, now) = (self.context.timing(), self.context.ports.clock.now());
        self.timing_transition.set(&configured, now);
        self.grantor.set_bounds(&registry, now);
        let index = self.context.registry_bound.load(Ordering::SeqCst);
        self.grantor.set_registry(&registry, index, self.context.ports.clock.wall(), now);
        self.registry = registry.clone();
        let has_bounds = registry.level() >= Level::INCARNATIONS && !planted::is(Planted::ForgetsLongestWait);
        let earlier = if has_bounds { None } else { timing_transition::before(&registry) };
        if std::mem::replace(&mut self.previous_timing, earlier.clone()) != earlier {
            earlier.into_iter().for_each(|before| self.timing_transition.wait_for(before, now));
        }
        let before = not_followed(&registry);
        let followed = before.is_none();
        if std::mem::replace(&mut self.all_restarted, followed)
            && let Some(before) = before
        {
            self.timing_transition.remember(before, now); // it may have been changed before this node's start
        }
        self.update_timing();
        self.update_flap_damping(&registry, now);
        let up = registry.servers.iter().filter_map(|(name, server)| {
            let presence = &server.presence.as_ref()?.value;
            (!presence.has_ended()).then(|| (name.clone(), presence.incarnation))
        });
        let members: BTreeMap<ServerName, Incarnation> = up.collect();
        // R5: request a lease only while the registry has this incarnation as up or awaited.
        let mut mine = *self.context.incarnation.borrow();
        let early = planted::is(Planted::AnyIncarnation);
        if early {
            mine = mine.max(self.context.options.incarnation);
        }
        if early || mine.0 > 0 && members.get(self.context.me()) == Some(&mine) {
            self.drive_holder(me, HolderEvent::Registered(mine));
        }
        self.drive_grantor(me, GrantorEvent::Fences(Fences::of(&registry)));
        self.drive_grantor(me, GrantorEvent::Members(members));
    }

    /// Flap damping: a server whose lease expired repeatedly gets no new groups for a while.
    fn update_flap_damping(&mut self, registry: &Registry, now: Timestamp) {
        for server in registry.servers.keys() {
            let Some(presence) = registry.presence(server) else { continue };
            let Some(pause) = self.flap_damping.look(server, presence, now) else { continue };
            let text = format!(
                "the lease of {server} has expired repeatedly: it gets no new groups for {} s, unless no \
                 other server can run them",
                pause.as_secs()
            );
            if self.grantor.term().is_some() {
                self.context.tell("server-rests", format!("server/{server}"), text);
            }
        }
    }

    /// Builds the grantor's event for a request; `None` if this server does not lead.
    ///
    /// R4: the event includes the leader's last log index at this moment, because the grant may need it as its barrier.
    fn request_event(&self, server: ServerName, request: Request) -> Option<GrantorEvent> {
        self.grantor.term()?;
        let last_log = self.context.raft.borrow().as_ref()?.last_log_index();
        Some(GrantorEvent::Asked { server, request, last_log })
    }

    fn on_request(&mut self, me: &ActorRef<LeaseMsg>, server: ServerName, request: Request) {
        if let Some(event) = self.request_event(server, request) {
            self.drive_grantor(me, event);
        }
    }

    fn drive_holder(&mut self, me: &ActorRef<LeaseMsg>, event: HolderEvent) {
        let now = self.context.ports.clock.now();
        for action in self.holder.on(event, now) {
            match action {
                HolderAction::Ask(request) => {
                    let leader = self.context.lease_grantor();
                    match leader {
                        Some(leader) if leader == *self.context.me() => {
                            self.on_request(me, leader, request);
                        }
                        Some(leader) => self.pending_request = Some((leader, request)),
                        None => {}
                    }
                }
                HolderAction::Call(request) => self.request_by_rpc(me, request),
                HolderAction::Renew(end) => {
                    self.context.ports.guard.renew(end);
                    let first = self.context.lease.borrow().is_none();
                    self.context.set_lease(Some(end));
                    self.skip_idle_tick();
                    if first {
                        self.context.tell(
                            "lease-granted",
                            format!("server/{}", self.context.me()),
                            "holds a lease",
                        );
                    }
                }
            }
        }
    }

    /// Requests the lease by RPC.
    fn request_by_rpc(&mut self, me: &ActorRef<LeaseMsg>, request: Request) {
        let leader = self.context.lease_grantor();
        if leader.is_none() || leader.as_ref() == Some(self.context.me()) {
            return;
        }
        if self.rpc_permits.0 != leader {
            self.rpc_permits = (leader, Arc::new(tokio::sync::Semaphore::new(MAX_CALLS_IN_FLIGHT)));
        }
        let Ok(permit) = self.rpc_permits.1.clone().try_acquire_owned() else { return };
        let (context, me, limit) = (self.context.clone(), me.clone(), self.timing.lease);
        task::spawn(async move {
            if let Some(grant) = lease_call::ask(context, request, limit).await {
                let _ = me.cast(LeaseMsg::Granted(grant)); // the actor may have ended
            }
            drop(permit);
        });
    }

    fn drive_grantor(&mut self, me: &ActorRef<LeaseMsg>, event: GrantorEvent) {
        let now = self.context.ports.clock.now();
        for action in self.grantor.on(event, now) {
            self.perform(me, action);
        }
    }

    fn perform(&mut self, me: &ActorRef<LeaseMsg>, action: GrantorAction) {
        match action {
            GrantorAction::Grant { to, grant } if to == *self.context.me() => {
                let _ = me.cast(LeaseMsg::Granted(grant));
            }
            GrantorAction::Grant { to, grant } => {
                let Some((_, path)) = self.last_requests.get(&to) else { return };
                if self.context.state().level() >= Level::ADAPTIVE_DETECT {
                    self.record_grant((to.clone(), path.clone()));
                    self.links.renew(&(to, path.clone()), grant);
                } else {
                    send_over(&self.context, &to, path, &LinkMessage::Granted(grant));
                }
            }
            GrantorAction::Judge { server, incarnation, silent } => {
                self.declare_dead(me, server, incarnation, silent);
            }
            GrantorAction::Revoke { server, incarnation, groups, presence, silent } => {
                self.revoke((server, incarnation), groups, presence, silent);
            }
            // A server never fences itself; another leader does that if necessary. But isolation leaves this node
            // running, so it would remain the leader. An isolated leader therefore asks its guard to stop it.
            GrantorAction::Fence { server, .. } if server == *self.context.me() => {
                if self.context.is_isolated() {
                    self.context.ports.guard.stand_down("this leader cannot renew its own lease");
                }
            }
            GrantorAction::Fence { server, incarnation, silent } => {
                self.request_fence(me, server, incarnation, silent);
            }
            GrantorAction::Admit { server, old, new } => self.admit(server, old, new),
            GrantorAction::ReportClone { server, boot } => self.report_clone(&server, &boot),
            GrantorAction::ExpireBounds(servers) => {
                self.propose_and_forget(Command::ExpireLeaseBounds { servers }, None, Vec::new());
            }
        }
    }

    /// Publishes, for placement, whether this server leads and which servers can be given groups.
    fn publish(&self) {
        let now = self.context.ports.clock.now();
        let timeout = self.timing.path_lost;
        let leading = self.grantor.term().map(|term| {
            let since =
                self.context.leading.borrow().as_ref().filter(|l| l.term == term).map_or(now, |l| l.since);
            let fit: BTreeSet<ServerName> = self.grantor.fit(now, timeout).into_iter().collect();
            self.context.set_renewed(fit.clone());
            Leadership { term, since, fit, resting: self.flap_damping.resting(now) }
        });
        self.context.leading.send_if_modified(|old| {
            let changed = *old != leading;
            *old = leading;
            changed
        });
    }
}

#[cfg(test)]
mod tests;
