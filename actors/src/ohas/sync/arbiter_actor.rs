//! Re-evaluates the core's quorum verdict whenever the view changes, and reports changes.
//!
//! Started by the sync supervisor; owns the last verdict. The guard enforces lease expiry independently: this
//! actor warns operators beforehand and gives the reason.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::membership::verdict::{Input, Verdict, decide, is_deaf, keeps_still, renewed_lately};

use crate::{context::Context, follow::TaskGuard};

/// The view, the voters, the lease or the tie-break has changed.
#[derive(Debug)]
pub struct Reevaluate;

pub struct ArbiterActor;

pub struct State {
    context: Arc<Context>,
    last_verdict: Option<std::mem::Discriminant<Verdict>>,
    heartbeats_blocked: bool,
    _follow: [TaskGuard; 4],
}

impl Actor for ArbiterActor {
    type Msg = Reevaluate;
    type State = State;
    type Arguments = Arc<Context>;

    async fn pre_start(
        &self,
        me: ActorRef<Reevaluate>,
        context: Arc<Context>,
    ) -> Result<State, ActorProcessingErr> {
        let follow = [
            TaskGuard::changes(context.view.subscribe(), me.clone(), || Reevaluate),
            TaskGuard::changes(context.raft_status.subscribe(), me.clone(), || Reevaluate),
            TaskGuard::changes(context.lease.subscribe(), me.clone(), || Reevaluate),
            TaskGuard::changes(context.tie_break.waits.subscribe(), me, || Reevaluate),
        ];
        Ok(State { context, last_verdict: None, heartbeats_blocked: false, _follow: follow })
    }

    async fn handle(
        &self,
        _me: ActorRef<Reevaluate>,
        Reevaluate: Reevaluate,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let context = &state.context;
        let voters: BTreeSet<_> = context.raft_status.borrow().voters.iter().cloned().collect();
        let lease_end = *context.lease.borrow();
        if voters.is_empty() || lease_end.is_none() {
            return Ok(()); // not a member yet, or not any more
        }
        let (view, now) = (context.view.borrow().clone(), context.ports.clock.now());
        let waits = context.tie_break.waits.borrow().clone();
        let tie_break = waits.as_deref();
        let renewed = renewed_lately(lease_end, now, &context.present_timing());
        let input =
            Input { me: context.me(), voters: &voters, view: &view, lease_end, renewed, now, tie_break };
        let (verdict, heartbeats_blocked) = (decide(&input), is_deaf(&input));
        if std::mem::replace(&mut state.heartbeats_blocked, heartbeats_blocked) != heartbeats_blocked {
            report_heartbeats_blocked(context, heartbeats_blocked);
        }
        let still = keeps_still(&input);
        context.still.store(still, Ordering::Relaxed);
        if let Some(raft) = &*context.raft.borrow() {
            raft.speak(!still);
        }
        let kind = std::mem::discriminant(&verdict);
        if state.last_verdict.replace(kind) == Some(kind) {
            return Ok(());
        }
        let object = format!("server/{}", context.me());
        match verdict {
            Verdict::Stay => context.tell("verdict-stay", object, "this side has a quorum"),
            Verdict::Wait { until, because } => {
                let left = until.since(now).as_millis();
                let acts =
                    if context.isolation.borrow().enabled { "isolates its groups" } else { "self-fences" };
                context.tell("verdict-wait", object, format!("{because}; this server {acts} in {left} ms"));
            }
            Verdict::StandDown { because } => {
                context.tell("verdict-stand-down", object, format!("{because}: nothing may run here"));
            }
        }
        Ok(())
    }
}

/// Reports that heartbeats are blocked while RPCs still renew the lease, and the end of that.
fn report_heartbeats_blocked(context: &Context, blocked: bool) {
    let (me, port) = (context.me(), context.settings_and_servers().settings.heartbeat_port);
    let (kind, text) = if blocked {
        let text = format!(
            "TSK-1791: {me} receives RPCs but no heartbeats: check whether a firewall blocks UDP port {port} here or on all other servers. The lease is renewed by RPC"
        );
        ("heartbeats-blocked", text)
    } else {
        ("heartbeats-back", format!("{me} receives heartbeats again"))
    };
    context.tell(kind, format!("server/{me}"), text);
}

// Former names.
#[doc(hidden)]
pub use self::Reevaluate as Look;

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, time::Duration};

    use tasuki_core::membership::view::{GossipState, PathState, PathView, PeerView, View};

    use super::*;
    use crate::{
        mock::{self, Machine},
        status::RaftStatus,
    };

    #[tokio::test(start_paused = true)]
    async fn a_verdict_is_sent_on_change_and_a_leader_that_hears_too_few_keeps_still() {
        let context = mock::node(mock::with_a_group(), &Machine::new());
        let mut events = context.events.subscribe();
        let voters = ["kiki", "lala", "mimi"].map(Into::into).to_vec();
        context.raft_status.send_replace(RaftStatus { voters, ..RaftStatus::default() });
        mock::start(ArbiterActor, context.clone()).await;
        let mut observe = async |heard: &[&str], left: Duration| {
            let peer = |server: &&str| {
                let path = PathView { state: PathState::Normal, ..PathView::default() };
                let paths = BTreeMap::from([("inter".into(), path)]);
                ((*server).into(), PeerView { gossip: GossipState::Alive, paths })
            };
            context.lease.send_replace(Some(context.ports.clock.now() + left));
            context.view.send_replace(Arc::new(View { peers: heard.iter().map(peer).collect() }));
            mock::settle().await;
            let kinds: Vec<String> =
                std::iter::from_fn(|| events.try_recv().ok()).map(|event| event.kind).collect();
            (kinds.join(" "), context.still.load(Ordering::Relaxed))
        };
        let (whole, short) = (context.timing().lease, context.timing().lease / 4);
        assert_eq!(observe(&["lala"], whole).await, ("verdict-stay".into(), false));
        assert_eq!(observe(&["lala", "mimi"], whole).await, (String::new(), false));
        assert_eq!(observe(&[], short).await, ("verdict-wait".into(), true));
        assert_eq!(observe(&["mimi"], short).await, ("verdict-stay".into(), false));
    }

    /// The tie-break may end before Raft's status shows the new voters. A leader that stayed quiet then would hold
    /// back the round that renews its own lease.
    #[tokio::test(start_paused = true)]
    async fn r16_the_winner_of_a_tie_break_resumes_its_rounds_as_the_only_voter() {
        let context = mock::node(mock::with_a_group(), &Machine::new());
        mock::start(ArbiterActor, context.clone()).await;
        let is_quiet_with = async |voters: &[&str]| {
            let voters = voters.iter().map(|voter| (*voter).into()).collect();
            context.raft_status.send_replace(RaftStatus { voters, ..RaftStatus::default() });
            mock::settle().await;
            context.still.load(Ordering::Relaxed)
        };
        context.lease.send_replace(Some(context.ports.clock.now() + context.timing().lease / 4));
        assert!(is_quiet_with(&["kiki", "lala"]).await);
        assert!(!is_quiet_with(&["kiki"]).await);
    }
}
