//! One attempt to win the tie-break of a two-node cluster: first the record or the fencing, then the forced
//! reconfiguration (R14, R16, R19).

use std::sync::Arc;

use tasuki_core::{
    config::TieBreak,
    ids::{FenceName, ServerName},
    internal::survivor::{peer_is_confirmable, waits_out_pause},
    membership::{
        fencing::may_break_tie,
        tie_break::{Mode, OwnLog, Refusal, claim},
        two_node::other_of_two,
    },
    monitor::ProbeRequest,
    planted::{self, Planted},
    registry::{Author, Command},
};
use tokio::sync::MutexGuard;

use super::{fencing_actor::fence_now, lease_actor::LeaseMsg};
use crate::{
    context::Context,
    ohas::registry::{forced_reconfiguration::LogEnd, raft_node::RaftNode, register},
    ports::Swap,
    propose::propose,
    supervise::Slot,
    task,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// This server is the only voter.
    Alone,
    /// Not won yet, with the reason.
    Waits(String),
}

/// The inputs of one attempt.
pub struct Claim {
    pub context: Arc<Context>,
    /// The lease actor, which knows until when the other server may hold a lease.
    pub lease: Slot<LeaseMsg>,
    pub raft: RaftNode,
    /// The last voters in this server's log.
    pub own: OwnLog,
    pub other: ServerName,
    /// The two have exchanged entries under exactly these voters since this node started.
    pub replicated: bool,
}

impl Claim {
    /// Tries to continue as the only voter.
    pub async fn attempt(self, kind: &TieBreak) -> Outcome {
        let outcome = match kind {
            TieBreak::None => Err("there is no tie-break".into()),
            TieBreak::Witness { .. } | TieBreak::VotingFiles => self.win_by_record().await,
            TieBreak::Fence => self.win_by_fencing().await,
            TieBreak::UnsafePing { addresses } => self.win_by_ping(addresses).await,
        };
        match outcome {
            Ok(()) => Outcome::Alone,
            Err(why) => Outcome::Waits(why),
        }
    }

    async fn win_by_record(&self) -> Result<(), String> {
        let (name, location) = register::place(&self.context, &self.context.state())
            .ok_or("the witness of the tie-break is not configured")?;
        let mut turn = self.context.tie_break.turn.lock().await;
        *turn += 1;
        // Read again: the log may have changed while waiting for the lock.
        let own = self.raft.own_log(self.own.lineage.clone()).ok_or("the log has no voters")?;
        if other_of_two(&own).is_none() {
            return Err("the voters have changed meanwhile".into());
        }
        let too_early = match planted::is(Planted::NoFreeze) {
            true => Some(self.raft.log_end().await?),
            false => None,
        };
        let record = register::read(&self.context, &location).await.map_err(|error| error.to_string())?;
        let next = match claim(record.as_ref(), &own) {
            Ok(next) => next,
            Err(refusal) => return Err(self.on_refusal(&refusal)),
        };
        if record.as_ref() != Some(&next) {
            match register::swap(&self.context, &location, record.as_ref(), &next).await {
                Ok(Swap::Done) => {}
                Ok(Swap::Other(found)) => {
                    return Err(match claim(found.as_ref(), &own) {
                        Ok(_) => "the record was changed concurrently; retrying".into(),
                        Err(refusal) => self.on_refusal(&refusal),
                    });
                }
                Err(error) => return Err(error.to_string()),
            }
        }
        let why = format!("it holds the record at {name} ({next})");
        self.continue_alone(next.number, true, too_early, &why).await
    }

    /// Wins the tie-break by fencing the other server (R19).
    async fn win_by_fencing(&self) -> Result<(), String> {
        self.check_allowed_without_record()?;
        let now = self.context.ports.clock.wall();
        if waits_out_pause(&self.context.state(), self.context.me(), &self.other, now) {
            return Err(format!("{} has announced a pause, and is not fenced before its end", self.other));
        }
        // Send nothing more to the other server: entries that it accepted after its fencing would let it
        // break the tie too.
        drop(self.hold_as_pair().await?);
        let by = tokio::select! {
            biased;
            by = fence_now(&self.context, &self.lease, &self.other) => by?,
            () = self.next_exchange() => return Err("the other server is reachable again".into()),
        };
        let _turn = self.context.tie_break.turn.lock().await;
        let devices = by.iter().map(FenceName::as_str).collect::<Vec<_>>().join(" and ");
        self.check_voters_unchanged()?;
        let why = format!("{} is off: {devices} confirmed it", self.other);
        self.continue_alone(self.own.number + 1, false, None, &why).await?;
        // Record the fencing afterwards, so that the takeover need not wait for lease expiry (R13).
        let (context, server) = (self.context.clone(), self.other.clone());
        task::spawn(async move { record_fence(&context, server, by).await });
        Ok(())
    }

    /// Wins the tie-break because an operator has confirmed that the other server is off (R60).
    pub(super) async fn win_by_confirmation(&self) -> Result<(), String> {
        self.check_no_record_is_claimable()?;
        let _turn = self.hold_as_pair().await?;
        let why = format!("an operator has confirmed that {} is off", self.other);
        self.continue_alone(self.own.number + 1, false, None, &why).await
    }

    /// Resolves when the two replicate again. A fencing would then win nothing, and only power off a healthy server.
    async fn next_exchange(&self) {
        let count = || other_of_two(&self.own).map(|other| self.raft.exchanges(other));
        let before = count();
        while count() == before || self.raft.on_hold() {
            tokio::time::sleep(self.context.timing().beat).await;
        }
    }

    /// Puts this server on hold, unless a confirmation or a fencing has just made it the only voter.
    async fn hold_as_pair(&self) -> Result<MutexGuard<'_, u64>, String> {
        let turn = self.context.tie_break.turn.lock().await;
        self.check_voters_unchanged()?;
        self.raft.hold();
        Ok(turn)
    }

    async fn win_by_ping(&self, addresses: &[std::net::IpAddr]) -> Result<(), String> {
        self.check_allowed_without_record()?;
        self.raft.hold();
        let limit = self.context.timing().beat * 3;
        for address in addresses {
            let echo = ProbeRequest { for_lease: true, ..ProbeRequest::ip(&[*address], false, limit) };
            self.context.ports.prober.look(&echo).await.map_err(|why| why.to_string())?;
        }
        if addresses.is_empty() {
            return Err("no address to ping is configured".into());
        }
        self.check_voters_unchanged()?;
        let text = "all tie-break addresses respond. The other server may continue too: this tie-break cannot prevent split brain";
        self.continue_alone(self.own.number + 1, false, None, text).await
    }

    /// R19: a tie-break without a record requires that this node has exchanged entries with the other since
    /// it started, and that no record lets the other claim.
    fn check_allowed_without_record(&self) -> Result<(), String> {
        let other = other_of_two(&self.own).ok_or("the voters have changed meanwhile")?;
        may_break_tie(&self.own, other, self.replicated).map_err(|unfit| unfit.to_string())?;
        self.check_no_record_is_claimable()
    }

    fn check_no_record_is_claimable(&self) -> Result<(), String> {
        let state = self.context.state();
        let note = state.tie_break.as_ref().map(|note| &note.value.record);
        let claimable = |record: &&tasuki_core::membership::tie_break::Record| {
            matches!(record.mode, Mode::Pair(..)) && record.number >= self.own.number
        };
        match note.filter(claimable) {
            Some(_) => Err("the other server may still claim by a tie-break record".into()),
            None => Ok(()),
        }
    }

    fn check_voters_unchanged(&self) -> Result<(), String> {
        let now = self.raft.own_log(self.own.lineage.clone());
        let same = now.is_some_and(|now| now == self.own);
        same.then_some(()).ok_or_else(|| "the voters have changed meanwhile".into())
    }

    fn on_refusal(&self, refusal: &Refusal) -> String {
        if let Refusal::Taken(_) = refusal {
            self.raft.hold(); // the other server has won
        }
        format!("TSK-1780: {refusal}")
    }

    async fn continue_alone(
        &self,
        number: u64,
        has_record: bool,
        too_early: Option<LogEnd>,
        why: &str,
    ) -> Result<(), String> {
        let marks_peer = !has_record && peer_is_confirmable(&self.context.state());
        let number = self.raft.become_only_voter(number, has_record, too_early, marks_peer).await?;
        let me = self.context.me();
        let text = format!("{me} continues without {} (membership {number}): {why}", self.other);
        self.context.tell("tie-break-won", "cluster", text);
        Ok(())
    }
}

async fn record_fence(context: &Arc<Context>, server: ServerName, by: Vec<FenceName>) {
    let Some(presence) = context.state().presence(&server).cloned() else { return };
    let incarnation = presence.incarnation;
    let author = Author::Server(context.me().clone());
    let command = Command::ServerFenced { server: server.clone(), incarnation, by };
    if let Err(error) = propose(context, author, command, None, Vec::new()).await {
        tracing::warn!(%error, "cannot record the fencing of {server}: waiting for its lease to expire");
    }
}
