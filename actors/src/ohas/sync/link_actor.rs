//! Runs one heartbeat path to one peer.
//!
//! Started by the links' supervisor; owns the core's [`Link`] state machine. The lease actor drives its
//! ticks, so that all paths share one wake-up. A restart loses the statistics and the path's state, which the
//! next heartbeats restore.

use std::{collections::BTreeMap, sync::Arc};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    config::HeartbeatPath,
    ids::{NetworkName, ServerName},
    measure::HeartbeatDelay,
    membership::{
        heartbeat_rate::{HeartbeatRate, RateSwitch},
        jitter::{JitterTracker, JitterWarning},
        lease::Grant,
        link::{Link, LinkEvent},
        rtt::{RttWarning, RttWindow},
        view::{PathState, PathView, one_way_sentence},
    },
    registry::level::Level,
    time::Timestamp,
    timing::Timing,
};

use super::links::{Echo, LinkMessage, LinkMsg, Links, PathKey, stopped_before};
use crate::{context::Context, ohas::registry::raft_node::RaftNode};

fn path_of(context: &Context, name: &NetworkName) -> HeartbeatPath {
    let registry = context.state();
    let heartbeats = match &registry.settings {
        Some(settings) => &settings.value.heartbeats,
        None => &context.options.config.settings.heartbeats,
    };
    let known = heartbeats.iter().find(|path| path.name() == *name);
    known.cloned().unwrap_or_else(|| HeartbeatPath::Lan { network: name.clone() })
}

pub struct LinkActor;

pub struct State {
    context: Arc<Context>,
    links: Arc<Links>,
    key: PathKey,
    path: HeartbeatPath,
    link: Link,
    rate_switch: RateSwitch,
    delay: HeartbeatDelay,
    jitter: JitterTracker,
    jitter_warning: Option<JitterWarning>,
    one_way: bool,
    rtt: RttWindow,
    rtt_warning: Option<RttWarning>,
    /// The current tick number, and the tick of the last statistics update.
    current_tick: u64,
    last_stats_tick: u64,
    /// A per-peer offset that staggers the heartbeats.
    phase: u64,
    /// The leader, as last seen by this path.
    leader: Option<ServerName>,
    /// A heartbeat went out with a grant since the last tick.
    sent_with_grant: bool,
    /// While grants to or from the peer are on time: whether this path carries them.
    carries_grants: Option<bool>,
    /// The pace during the recent exchange of grants, on which the statistics are based.
    steady_rate: Option<HeartbeatRate>,
    last_seq: u64,
    sent: BTreeMap<u64, Timestamp>,
    last_received: Option<(u64, Timestamp)>,
}

impl Actor for LinkActor {
    type Msg = LinkMsg;
    type State = State;
    type Arguments = (Arc<Context>, Arc<Links>, PathKey);

    async fn pre_start(
        &self,
        me: ActorRef<LinkMsg>,
        (context, links, key): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        let now = context.ports.clock.now();
        let link = Link::new(now);
        links.set_path(&context, &key, link.view());
        links.slot(&key).set(me);
        let path = path_of(&context, &key.1);
        let phase = key.0.as_str().bytes().map(u64::from).sum();
        Ok(State {
            context,
            links,
            key,
            path,
            link,
            rate_switch: RateSwitch::default(),
            delay: HeartbeatDelay::default(),
            jitter: JitterTracker::default(),
            jitter_warning: None,
            one_way: false,
            rtt: RttWindow::default(),
            rtt_warning: None,
            current_tick: 0,
            last_stats_tick: 0,
            phase,
            leader: None,
            sent_with_grant: false,
            carries_grants: None,
            steady_rate: None,
            last_seq: 0,
            sent: BTreeMap::new(),
            last_received: None,
        })
    }

    async fn handle(
        &self,
        _me: ActorRef<LinkMsg>,
        message: LinkMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let now = state.context.ports.clock.now();
        match message {
            LinkMsg::Tick(beat) => state.tick(beat, now),
            LinkMsg::Renew(grant) => {
                state.send_heartbeat(Some(grant), now);
                state.sent_with_grant = state.carries_grants.is_none();
            }
            LinkMsg::Beat { seq, echo } => {
                state.last_received = Some((seq, now));
                let round_trip = echo.and_then(|echo| {
                    let sent = state.sent.get(&echo.seq)?;
                    now.since(*sent).checked_sub(std::time::Duration::from_nanos(echo.held))
                });
                let heard_us = echo.map(|echo| std::time::Duration::from_nanos(echo.held));
                let (timing, pace) = state.update_timing(now);
                // Answer a new or returning peer at once, instead of at the next slow heartbeat.
                if pace.every > 1 && heard_us.is_none_or(|ago| ago >= pace.late) {
                    state.send_heartbeat(None, now);
                }
                state.on_link_event(LinkEvent::Beat { seq, round_trip, heard_us }, &timing, &pace, now);
            }
        }
        Ok(())
    }
}

impl State {
    fn tick(&mut self, beat: u64, now: Timestamp) {
        let passed = beat - std::mem::replace(&mut self.current_tick, beat);
        let (timing, pace) = self.update_timing(now);
        let (since, has_beaten) =
            ((beat + self.phase) % pace.every, std::mem::take(&mut self.sent_with_grant));
        let its_turn = since < passed.max(1);
        let due = match self.carries_grants {
            Some(true) => self.links.request_for(&self.key.0).is_some(),
            Some(false) => its_turn,
            None => (its_turn || self.last_seq == 0) && !has_beaten,
        };
        if due {
            self.send_heartbeat(None, now);
        }
        self.on_link_event(LinkEvent::Tick, &timing, &pace, now);
        if self.rate_switch.is_slow() || self.carries_grants.is_some() {
            self.links.set_idle_until(&self.key, beat + pace.every - since, self.leader.as_ref());
        }
    }

    fn send_heartbeat(&mut self, grant: Option<Grant>, now: Timestamp) {
        self.last_seq += 1;
        self.sent.insert(self.last_seq, now);
        while self.sent.len() > 64 {
            self.sent.pop_first();
        }
        let held = |at: Timestamp| u64::try_from(now.since(at).as_nanos()).unwrap_or(u64::MAX);
        let echo = self.last_received.map(|(seq, at)| Echo { seq, held: held(at) });
        let seq = self.last_seq;
        let beat = if HeartbeatPath::is_evidence_only(&self.key.1) {
            LinkMessage::Aside { seq, echo, stopped_before: stopped_before(&self.context) }
        } else {
            let log_position =
                self.context.raft.borrow().as_ref().map(RaftNode::standing).unwrap_or_default();
            match grant {
                Some(grant) => LinkMessage::Renewed { seq, echo, standing: log_position, grant },
                None => {
                    // On a one-way path the request would be granted and the grant lost.
                    let may_request = self.carries_grants.unwrap_or(self.link.is_heard());
                    let ask = self.links.request_for(&self.key.0).filter(|_| may_request);
                    LinkMessage::Beat { seq, echo, ask, standing: log_position }
                }
            }
        };
        if let Ok(body) = postcard::to_stdvec(&beat) {
            self.context.ports.links.send(&self.key.0, &self.key.1, &body);
        }
    }

    fn update_timing(&mut self, now: Timestamp) -> (Timing, HeartbeatRate) {
        let timing = self.context.present_timing();
        let (quick, follow) = (HeartbeatRate::of(&self.path, &timing), self.other_followers());
        let pace = self.rate_switch.pace(quick, &timing, follow, now);
        let has_leases = !self.rate_switch.is_slow() && !HeartbeatPath::is_evidence_only(&self.key.1);
        let exchange = self.links.last_grant(&self.key.0).filter(|_| has_leases);
        self.steady_rate = exchange.as_ref().map(|last| last.steady(&self.key.1, &timing));
        self.carries_grants =
            exchange.as_ref().filter(|last| last.stands(&timing, now)).map(|last| last.over == self.key.1);
        let pace = exchange.map_or(pace, |last| last.pace(pace, self.link.silent_since(), &timing, now));
        (timing, pace)
    }

    /// For a path between two followers: the number of other followers, which slows its heartbeats. It
    /// depends on the feature level, because older members would take slow heartbeats for lost ones.
    fn other_followers(&mut self) -> Option<u64> {
        self.leader.clone_from(&self.context.raft_status.borrow().leader);
        self.links.set_leader(self.leader.as_ref());
        let leads = |leader: &ServerName| leader == self.context.me() || *leader == self.key.0;
        if self.leader.as_ref().is_none_or(leads) {
            return None;
        }
        let registry = self.context.registry.borrow();
        let level = registry.level();
        // Paths between voters stay faster: the election order depends on which voters are heard.
        let sparse =
            level >= Level::ADAPTIVE_DETECT && self.last_received.is_some() && !self.both_are_voters();
        let others = if sparse { registry.servers.len() } else { 0 };
        (level >= Level::CREDENTIALS).then(|| (others as u64).saturating_sub(2))
    }

    fn both_are_voters(&self) -> bool {
        let voters = &self.context.raft_status.borrow().voters;
        voters.contains(self.context.me()) && voters.contains(&self.key.0)
    }

    fn on_link_event(&mut self, event: LinkEvent, timing: &Timing, pace: &HeartbeatRate, now: Timestamp) {
        let steady = &self.steady_rate.unwrap_or(*pace);
        if let LinkEvent::Beat { round_trip, .. } = event {
            self.jitter.heard(timing, steady, now);
            let interval = timing.beat.saturating_mul(u32::try_from(steady.every).unwrap_or(u32::MAX));
            if let Some(delay) = self.delay.heard(interval, timing.detect, now) {
                self.context.measurements.record_heartbeat(&self.key, delay, now);
            }
            round_trip.into_iter().for_each(|round_trip| self.rtt.heard(round_trip, timing, now));
        }
        let change = self.link.on(event, pace, now);
        let one_way = self.link.is_one_way(steady);
        // Statistics are updated only periodically.
        let due =
            change.is_some() || one_way != self.one_way || self.current_tick - self.last_stats_tick >= 20;
        if due {
            self.last_stats_tick = self.current_tick;
            // With automatic `detect`, the operator needs no warning.
            let tight = self.jitter.judge(timing, pace, now).filter(|_| !timing.automatic);
            self.report_high_jitter(timing, tight);
            self.report_one_way(one_way);
            let far = self.rtt.judge(timing).filter(|_| self.is_voter_path());
            self.report_high_latency(timing, far);
            let jitter = self.jitter.jitter();
            let view = PathView { jitter, tight, one_way, far, ..self.link.view() };
            self.links.set_path(&self.context, &self.key, view);
        }
        let Some(change) = change.filter(|change| change.news) else { return };
        let (server, path) = &self.key;
        let (kind, text) = match change.to {
            PathState::Normal => ("path-normal", format!("{server} is heard on {path}")),
            PathState::Caution => {
                let (late, timeout) = (change.silent.as_millis(), pace.lost.as_millis());
                (
                    "path-late",
                    format!("{server} is late on {path}: silent for {late} ms, timeout {timeout} ms"),
                )
            }
            _ => ("path-lost", format!("{server} is not heard on {path}")),
        };
        self.context.tell(kind, format!("path/{server}/{path}"), text);
    }

    /// Reports when the path becomes one-way, and when it recovers.
    fn report_one_way(&mut self, one_way: bool) {
        let before = std::mem::replace(&mut self.one_way, one_way);
        let (server, path) = &self.key;
        let (kind, text) = match (before, one_way) {
            (false, true) => {
                let port = self.context.settings_and_servers().settings.heartbeat_port;
                ("path-one-way", one_way_sentence(server, path, port))
            }
            (true, false) => ("path-both-ways", format!("{server} hears this server on {path} again")),
            _ => return,
        };
        self.context.tell(kind, format!("path/{server}/{path}"), text);
    }

    /// Whether the peer is a voter and this path can carry votes.
    fn is_voter_path(&self) -> bool {
        let (server, path) = &self.key;
        !HeartbeatPath::is_evidence_only(path) && self.context.raft_status.borrow().voters.contains(server)
    }

    /// Reports when the round trip becomes too long for `detect`, and when it recovers.
    fn report_high_latency(&mut self, timing: &Timing, far: Option<RttWarning>) {
        let before = std::mem::replace(&mut self.rtt_warning, far);
        let (server, path) = &self.key;
        let (kind, text) = match (before, far) {
            (None, Some(far)) => ("path-far", far.sentence(server, path, timing.detect)),
            (Some(_), None) => ("path-near", format!("latency to {server} on {path} is acceptable again")),
            _ => return,
        };
        self.context.tell(kind, format!("path/{server}/{path}"), text);
    }

    /// Reports when the jitter becomes too high for `detect`, and when it recovers.
    fn report_high_jitter(&mut self, timing: &Timing, tight: Option<JitterWarning>) {
        let before = std::mem::replace(&mut self.jitter_warning, tight);
        let (server, path) = &self.key;
        let (kind, text) = match (before, tight) {
            (None, Some(tight)) => ("detect-too-tight", tight.sentence(server, path, timing.detect)),
            (Some(_), None) => {
                ("detect-fits", format!("heartbeats from {server} are on time again on {path}"))
            }
            _ => return,
        };
        self.context.tell(kind, format!("path/{server}/{path}"), text);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tasuki_core::{
        ids::{Incarnation, Revision},
        membership::lease::Request,
        registry::Item,
        time::WallTime,
    };

    use super::*;
    use crate::mock::{self, Machine};

    #[tokio::test(start_paused = true)]
    async fn r8_a_lease_is_asked_for_only_where_the_leader_is_heard() {
        let machine = Machine::new();
        let context = mock::node(mock::with_a_group(), &machine);
        let (links, key): (_, PathKey) = (Arc::new(Links::default()), ("lala".into(), "inter".into()));
        mock::start(LinkActor, (context.clone(), links.clone(), key.clone())).await;
        let request = Request { incarnation: Incarnation(1), seq: 1, applied: 1, healthy: true };
        let asked = async || {
            links.beat_all(Some(("lala".into(), request.clone())));
            mock::settle().await;
            let sent = std::mem::take(&mut machine.inner().sent);
            let last = sent.last().map(|(_, _, body)| postcard::from_bytes(body));
            match last {
                Some(Ok(LinkMessage::Beat { ask, .. })) => ask,
                other => panic!("no beat was sent: {other:?}"),
            }
        };
        assert_eq!(asked().await, None, "nothing was heard of it yet");
        links.beat(&key, 1, None);
        mock::settle().await;
        assert_eq!(asked().await, Some(request.clone()));
        let paths = context.view.borrow().peers[&key.0].paths.clone();
        assert_eq!(paths[&key.1].state, PathState::Normal);

        tokio::time::sleep(context.timing().path_lost + Duration::from_millis(1)).await;
        asked().await; // it checks the time when it receives a heartbeat
        assert_eq!(asked().await, None, "it is lost");
    }

    #[tokio::test(start_paused = true)]
    async fn a_path_between_followers_idles_until_the_leader_changes() {
        let machine = Machine::new();
        let context = mock::node(mock::with_a_group(), &machine);
        let level = Item {
            value: Level::ADAPTIVE_DETECT,
            created: Revision(1),
            modified: Revision(1),
            at: WallTime(0),
        };
        context.registry.send_modify(|state| Arc::make_mut(state).level = Some(level));
        let (links, key): (_, PathKey) = (Arc::new(Links::default()), ("lala".into(), "inter".into()));
        mock::start(LinkActor, (context.clone(), links.clone(), key.clone())).await;
        let leads = |who: &str| {
            context.raft_status.send_modify(|status| status.leader = Some(who.into()));
        };
        let beats = async |count: usize| {
            for _ in 0..count {
                links.beat_all(None);
                tokio::time::sleep(context.timing().beat).await;
            }
            std::mem::take(&mut machine.inner().sent).len()
        };
        leads("mimi");
        assert!((2..=11).contains(&beats(40).await), "the first, and one in four");
        links.beat(&key, 1, None);
        mock::settle().await;
        assert_eq!(
            std::mem::take(&mut machine.inner().sent).len(),
            1,
            "who hears nothing is answered at once"
        );
        leads("lala");
        // Another path, which is not idle, notices the change first.
        links.set_leader(Some(&"lala".into()));
        assert_eq!(beats(20).await, 21, "one at once, and one each time");
    }
}
