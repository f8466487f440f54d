//! Sends Raft heartbeats as datagrams while those are acknowledged, and by RPC otherwise. The messages are
//! the same on both transports. Entries never travel in datagrams.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use tasuki_core::{
    ids::ServerName,
    membership::heartbeat_transport::{self, HeartbeatOutcome, HeartbeatTransport},
    time::Timestamp,
};
use tokio::sync::oneshot;

use crate::{
    context::Context,
    ohas::sync::links::{LinkMessage, heard_on, send_over},
    ports::{PeerAddress, PeerError, PeerMethod, PeerTransport},
};

/// Heartbeats in flight, and the transport choice for each member.
#[derive(Default)]
pub struct RaftHeartbeats {
    state: Mutex<HeartbeatState>,
}

/// An unchanged heartbeat goes to a learner only once in this many leases, so that learners add little load
/// to the leader.
const LEARNER_INTERVAL_LEASES: u32 = 25;

#[derive(Default)]
struct HeartbeatState {
    transports: BTreeMap<ServerName, HeartbeatTransport>,
    /// The last heartbeat that each learner acknowledged, and when.
    learner_acks: BTreeMap<ServerName, (Bytes, Timestamp)>,
    last_seq: u64,
    pending_acks: BTreeMap<u64, oneshot::Sender<Bytes>>,
}

impl RaftHeartbeats {
    fn lock_state(&self) -> MutexGuard<'_, HeartbeatState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Delivers an acknowledgement.
    pub fn answered(&self, number: u64, answer: Vec<u8>) {
        let waiting = self.lock_state().pending_acks.remove(&number);
        if let Some(waiting) = waiting {
            let _ = waiting.send(Bytes::from(answer)); // the sender may have timed out
        }
    }
}

/// The heartbeat transport: datagrams, with RPC as the fallback.
pub struct DatagramTransport(pub Arc<Context>);

impl DatagramTransport {
    /// Sends one datagram and waits up to `timeout` for the acknowledgement.
    async fn send(&self, to: &ServerName, body: &Bytes, timeout: Duration) -> Option<Bytes> {
        let path = heard_on(&self.0, to)?;
        let (reply_tx, answer) = oneshot::channel();
        let number = {
            let mut known = self.0.signs.lock_state();
            known.last_seq += 1;
            let number = known.last_seq;
            known.pending_acks.insert(number, reply_tx);
            number
        };
        send_over(&self.0, to, &path, &LinkMessage::Sign { number, body: body.to_vec() });
        let answer = tokio::time::timeout(timeout, answer).await;
        self.0.signs.lock_state().pending_acks.remove(&number);
        answer.ok()?.ok()
    }

    /// A voter always gets a heartbeat; a learner only if its content has changed or the last one is old.
    fn is_due(&self, to: &ServerName, body: &Bytes, lease: Duration, now: Timestamp) -> bool {
        let same = |(acked_body, at): &(Bytes, Timestamp)| {
            acked_body == body && now.since(*at) < lease * LEARNER_INTERVAL_LEASES
        };
        self.is_voter(to) || !self.0.signs.lock_state().learner_acks.get(to).is_some_and(same)
    }

    fn has_entries_in_flight(&self) -> bool {
        let status = self.0.raft_status.borrow();
        status.applied < status.last_log
    }

    fn is_voter(&self, member: &ServerName) -> bool {
        self.0.raft_status.borrow().voters.contains(member)
    }

    /// Records a learner's acknowledgement.
    fn record_learner_ack(&self, to: &ServerName, body: Bytes, now: Timestamp) {
        if !self.is_voter(to) {
            self.0.signs.lock_state().learner_acks.insert(to.clone(), (body, now));
        }
    }

    fn record_transport_event(&self, to: &ServerName, event: HeartbeatOutcome, timeout: Duration) {
        let now = self.0.ports.clock.now();
        self.0.signs.lock_state().transports.entry(to.clone()).or_default().on(event, timeout, now);
    }
}

#[async_trait]
impl PeerTransport for DatagramTransport {
    async fn call(
        &self,
        to: &PeerAddress,
        method: PeerMethod,
        body: Bytes,
        ttl: Duration,
    ) -> Result<Bytes, PeerError> {
        let (timing, now) = (self.0.present_timing(), self.0.ports.clock.now());
        if !self.is_due(&to.server, &body, timing.lease, now) {
            return Err(PeerError::Refused("skipped a repeated heartbeat to a learner".to_owned()));
        }
        let transport = self.0.signs.lock_state().transports.get(&to.server).copied().unwrap_or_default();
        if transport.takes_datagrams(
            heartbeat_transport::between_calls(timing.lease, self.has_entries_in_flight()),
            now,
        ) {
            let answer = self.send(&to.server, &body, timing.beat / 2).await;
            let event =
                if answer.is_some() { HeartbeatOutcome::Answered } else { HeartbeatOutcome::Unanswered };
            self.record_transport_event(&to.server, event, timing.lease);
            if let Some(answer) = answer {
                self.record_learner_ack(&to.server, body, now);
                return Ok(answer);
            }
        }
        let answer = self.0.ports.peers.call(to, method, body.clone(), ttl).await;
        if answer.is_ok() {
            self.record_learner_ack(&to.server, body, now);
        }
        let event = if answer.is_ok() { HeartbeatOutcome::Called } else { HeartbeatOutcome::NotCalled };
        self.record_transport_event(&to.server, event, timing.lease);
        answer
    }
}

// Former names.
#[doc(hidden)]
pub use self::{DatagramTransport as ByDatagram, RaftHeartbeats as Signs};

#[cfg(test)]
mod tests {
    use tasuki_core::membership::view::{GossipState, PathState, PathView, PeerView, View};

    use super::*;
    use crate::{
        mock::{self, Machine},
        status::RaftStatus,
    };

    fn votes(context: &Context, voters: &[&str]) {
        let voters = voters.iter().map(|name| (*name).into()).collect();
        context.raft_status.send_replace(RaftStatus { voters, ..RaftStatus::default() });
    }

    #[tokio::test(start_paused = true)]
    async fn a_non_voter_gets_repeats_rarely_and_news_at_once() {
        let context = mock::node(mock::with_a_group(), &Machine::new());
        let (transport, lease, lala) =
            (DatagramTransport(context.clone()), context.timing().lease, "lala".into());
        votes(&context, &["kiki"]);
        let at = |beat: u32| Timestamp(0) + context.timing().beat * beat;
        let count_sent = |body: &'static [u8], beats: std::ops::Range<u32>, answers: bool| {
            let body = Bytes::from_static(body);
            let call = |beat: &u32| {
                let due = transport.is_due(&lala, &body, lease, at(*beat));
                if due && answers {
                    transport.record_learner_ack(&lala, body.clone(), at(*beat));
                }
                due
            };
            beats.filter(call).count()
        };
        assert_eq!(count_sent(b"so far", 0..10, false), 10, "it does not answer");
        assert_eq!(count_sent(b"so far", 10..811, true), 3, "at once, and once in 25 leases");
        assert_eq!(count_sent(b"further", 811..820, true), 1);
        votes(&context, &["kiki", "lala"]);
        assert_eq!(count_sent(b"further", 820..840, true), 20);
    }

    #[tokio::test(start_paused = true)]
    async fn a_heartbeat_is_a_datagram_where_acknowledged_and_a_call_otherwise() {
        let machine = Machine::new();
        let context = mock::node(mock::with_a_group(), &machine);
        let lala: ServerName = "lala".into();
        let path = PathView { state: PathState::Normal, ..PathView::default() };
        let peer = PeerView { gossip: GossipState::Alive, paths: [("inter".into(), path)].into() };
        context.view.send_replace(Arc::new(View { peers: [(lala.clone(), peer)].into() }));
        votes(&context, &["kiki", "lala"]);
        let transport = Arc::new(DatagramTransport(context.clone()));
        let lease = context.timing().lease;
        transport.record_transport_event(&lala, HeartbeatOutcome::Called, lease);

        let to = PeerAddress { server: lala.clone(), addresses: Vec::new(), port: 0 };
        let call = move |transport: Arc<DatagramTransport>, to: PeerAddress| async move {
            transport.call(&to, PeerMethod::Append, Bytes::from_static(b"are you there?"), lease).await
        };
        let calling = tokio::spawn(call(transport.clone(), to.clone()));
        mock::settle().await;
        let sent = std::mem::take(&mut machine.inner().sent);
        let [(server, _, datagram)] = &sent[..] else { panic!("one datagram: {sent:?}") };
        let Ok(LinkMessage::Sign { number, body }) = postcard::from_bytes(datagram) else {
            panic!("{sent:?}")
        };
        assert_eq!((server, &body[..]), (&lala, &b"are you there?"[..]));
        context.signs.answered(number, b"yes".to_vec());
        let answer = calling.await.expect("it ends").expect("it is answered");
        assert_eq!(answer, Bytes::from_static(b"yes"));

        // Without an acknowledgement it falls back to RPC, which fails here, and then uses RPC directly.
        assert!(call(transport.clone(), to.clone()).await.is_err());
        assert_eq!(std::mem::take(&mut machine.inner().sent).len(), 1);
        assert!(call(transport, to).await.is_err());
        assert!(machine.inner().sent.is_empty(), "a leader whose calls fail is not kept by datagrams");
    }
}
