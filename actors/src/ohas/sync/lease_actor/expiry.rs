//! The leader's proposals after a lease has expired: revoke groups, declare the server dead, fence it, or admit its
//! new boot.

use std::{collections::BTreeMap, time::Duration};

use ractor::ActorRef;
use tasuki_core::{
    config::HeartbeatPath,
    ids::{BootId, Epoch, GroupName, Incarnation, Revision, ServerName},
    internal::fencing::{on_return, step_command},
    membership::{boot::NewBoot, fencing::is_guarded, view::PathState},
    reason::Reason,
    registry::{Author, Command, Key},
};

use super::{LeaseMsg, State};
use crate::{propose::propose, task};

impl State {
    /// Sets a timer, so that a takeover does not wait for the next tick.
    pub(super) fn schedule_expiry_check(&self, me: &ActorRef<LeaseMsg>) {
        let left = self.grantor.next_judgement().map(|due| due.since(self.context.ports.clock.now()));
        // A deadline that has passed waits for a quorum, and so for a tick.
        if let Some(left) = left.filter(|left| !left.is_zero() && *left < self.timing.beat) {
            me.send_after(left, || LeaseMsg::Due);
        }
    }

    /// How long a server has been silent, for the record. The grantor of a new leader has `counted` only from the
    /// election, but the paths know when its heartbeats stopped.
    fn silence_of(&self, server: &ServerName, counted: Duration) -> Duration {
        let now = self.context.ports.clock.now();
        let elected = self.context.leading.borrow().as_ref().map(|leading| leading.since);
        if elected.is_none_or(|elected| now.before(counted) > elected + self.timing.beat) {
            return counted;
        }
        let view = self.context.view.borrow().clone();
        let paths = view.peers.get(server).into_iter().flat_map(|peer| &peer.paths);
        let networks = paths
            .filter(|(name, path)| !HeartbeatPath::is_evidence_only(name) && path.state != PathState::Unused);
        let silences = networks.map(|(_, path)| match path.state {
            PathState::Error => now.since(path.since) + self.timing.path_lost,
            _ => Duration::ZERO,
        });
        silences.min().unwrap_or_default().max(counted)
    }

    /// R36: the server's groups fail over once a device or an operator has confirmed the fencing.
    pub(super) fn request_fence(
        &self,
        me: &ActorRef<LeaseMsg>,
        server: ServerName,
        incarnation: Incarnation,
        silent: Duration,
    ) {
        let silent = self.silence_of(&server, silent);
        let because = format!("no lease request for {} ms", silent.as_millis());
        let text = format!("{server} sent no lease request for {} ms: fencing it", silent.as_millis());
        self.context.tell("fence-requested", format!("server/{server}"), text);
        let command = Command::RequestFence { server: server.clone(), incarnation, because };
        self.propose_expiry(me, server, command, Reason::LeaseRanOut { silent });
    }

    /// R59: the fencing actor withdraws the fencing of a server that has returned.
    pub(super) fn report_returns(&self) {
        for server in self.grantor.returned(self.context.ports.clock.now()) {
            if let Some(step) = on_return(&self.registry, &server) {
                self.propose_and_forget(step_command(&server, step), None, Vec::new());
            }
        }
    }

    pub(super) fn declare_dead(
        &self,
        me: &ActorRef<LeaseMsg>,
        server: ServerName,
        incarnation: Incarnation,
        silent: Duration,
    ) {
        let silent = self.silence_of(&server, silent);
        let text = format!("{server} sent no lease request for {} ms: declared dead", silent.as_millis());
        self.context.tell("server-judged", format!("server/{server}"), text);
        // A server with fencing devices gets here only if it reported its own stop.
        let command = if is_guarded(&self.context.state(), &server) {
            Command::ServerStopped { server: server.clone(), incarnation }
        } else {
            Command::ServerGone { server: server.clone(), incarnation }
        };
        self.propose_expiry(me, server, command, Reason::LeaseRanOut { silent });
    }

    /// R45: takes the groups whose failover delay is over, from a server that may still return to the others.
    pub(super) fn revoke(
        &self,
        (server, incarnation): (ServerName, Incarnation),
        groups: BTreeMap<GroupName, Epoch>,
        presence: Revision,
        silent: Duration,
    ) {
        let silent = self.silence_of(&server, silent);
        let read = vec![(Key::Presence(server.clone()), presence)];
        let command = Command::RevokeGroups { server, incarnation, groups };
        self.propose_and_forget(command, Some(Reason::LeaseRanOut { silent }), read);
    }

    /// R5: the server has rebooted, and the lease of its `old` incarnation has expired. R45: or that one is back.
    pub(super) fn admit(&self, server: ServerName, old: Incarnation, NewBoot { incarnation, boot }: NewBoot) {
        let (registry, key) = (self.context.state(), Key::Presence(server.clone()));
        // The registry may be ahead of the grantor.
        if registry.presence(&server).is_some_and(|presence| presence.incarnation == old) {
            let read = vec![(key.clone(), registry.revision_of(&key))];
            self.propose_and_forget(Command::ServerStarted { server, incarnation, boot }, None, read);
        }
    }

    pub(super) fn report_clone(&self, server: &ServerName, boot: &BootId) {
        let text = format!(
            "TSK-1793: a clone of {server} was refused: the machine with boot id {boot} asks to replace it while \
             {server} still renews its lease"
        );
        self.context.tell("clone-refused", format!("server/{server}"), text);
    }

    /// For decisions that the grantor repeats until the registry shows them.
    pub(super) fn propose_and_forget(
        &self,
        command: Command,
        reason: Option<Reason>,
        read: Vec<(Key, Revision)>,
    ) {
        let context = self.context.clone();
        task::spawn(async move {
            let author = Author::Leader(context.me().clone());
            if let Err(error) = propose(&context, author, command, reason, read).await {
                tracing::debug!(%error, "a decision about leases was not committed");
            }
        });
    }

    fn propose_expiry(&self, me: &ActorRef<LeaseMsg>, server: ServerName, command: Command, reason: Reason) {
        let (context, me) = (self.context.clone(), me.clone());
        let key = Key::Presence(server.clone());
        let read = vec![(key.clone(), context.state().revision_of(&key))];
        task::spawn(async move {
            let author = Author::Leader(context.me().clone());
            let outcome = propose(&context, author, command, Some(reason), read).await.map(|_| ());
            let _ = me.cast(LeaseMsg::Judged(server, outcome));
        });
    }
}
