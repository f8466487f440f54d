//! The wait of a server that has left its peer behind, and the call by which it learns whether that peer has continued
//! alone too (R60); see [`tasuki_core::internal::survivor`].

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tasuki_core::{
    ids::{RaftId, ServerName},
    internal::survivor::{PeerWait, peer_wait, went_without},
    registry::State,
};
use tokio::sync::watch;

use super::raft_node::RaftNode;
use crate::{
    context::Context,
    ohas::sync::lease_call::written,
    ports::{PeerAddress, PeerError, PeerMethod},
};

/// The wire format. Like the lease calls, it uses the `Propose` method.
#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    /// The caller has continued alone, and asks whether the receiver has too.
    WentWithout(RaftId),
}

impl Call {
    /// `None` for any other call, such as a proposal.
    pub(crate) fn read(method: PeerMethod, body: &[u8]) -> Option<Self> {
        (method == PeerMethod::Propose).then(|| serde_json::from_slice(body).ok())?
    }

    pub(crate) fn answer(
        self,
        context: &Context,
        raft: &RaftNode,
        from: &ServerName,
    ) -> Result<Bytes, PeerError> {
        let Self::WentWithout(caller) = self;
        let own = raft.own_log(context.options.lineage.clone());
        let has_diverged = own.is_some_and(|own| went_without(&own, caller));
        if raft.gate.note_peer_went_alone() && has_diverged {
            report_divergence(context, from);
        }
        written(&has_diverged)
    }
}

/// Ends this server's wait once its peer cannot have continued without it. An operator may end it earlier.
pub(super) async fn await_peer(context: Arc<Context>, raft: RaftNode, state: watch::Receiver<Arc<State>>) {
    let Some(peer) = raft.peer_left_behind().and_then(|id| raft.member(id)) else { return };
    let mut has_reported = false;
    while raft.gate.awaits_peer() {
        let wait = peer_wait(&state.borrow(), context.me(), &context.boot);
        let has_diverged = if wait == PeerWait::None { Some(false) } else { ask(&context, &peer).await };
        match has_diverged {
            Some(false) => return raft.lift_hold(),
            Some(true) if raft.gate.note_peer_went_alone() => report_divergence(&context, &peer.server),
            None if wait == PeerWait::OneQuestion && !raft.peer_went_alone() => return raft.lift_hold(),
            None if !std::mem::replace(&mut has_reported, true) => {
                let (me, peer) = (context.me(), &peer.server);
                let text = format!(
                    "TSK-1715: {me} has booted without {peer}, which may have continued alone meanwhile: start {peer}, or make sure that it is off and run `tasuki fence confirm {peer} --yes`"
                );
                context.tell("tie-break-waits", "cluster", text);
            }
            Some(true) | None => {}
        }
        tokio::time::sleep(context.timing().beat).await;
    }
}

/// Whether the peer has continued alone; `None` if it does not answer.
async fn ask(context: &Context, peer: &PeerAddress) -> Option<bool> {
    let body = written(&Call::WentWithout(context.options.raft_id)).ok()?;
    let answer = context.ports.peers.call(peer, PeerMethod::Propose, body, context.timing().detect).await;
    serde_json::from_slice(&answer.ok()?).ok()
}

fn report_divergence(context: &Context, peer: &ServerName) {
    let me = context.me();
    let text = format!(
        "TSK-1775: {me} and {peer} have each continued without the other, so each may have changes that the other lacks. The server that booted last starts nothing and keeps its data, until you choose one of them"
    );
    tracing::error!("{text}");
    context.tell("servers-diverged", "cluster", text);
}
