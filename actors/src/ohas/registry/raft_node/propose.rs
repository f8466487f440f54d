//! The leader's side of proposals and `ReadIndex` requests.

use std::{collections::HashMap, sync::PoisonError, time::Duration};

use openraft::{
    errors::{ClientWriteError, LinearizableReadError, RaftError},
    impls::ProgressResponder,
};
use serde::{Deserialize, Serialize};
use tasuki_core::{
    config::ClusterConfig,
    ids::{ProposalId, RaftId, Term},
    registry::{Command, Level, Proposal, Reply, level, parts},
};
use tasuki_storage::raft_types::Registry;
use tokio::sync::watch;

use super::RaftNode;
use crate::task;

/// A request to the leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ToLeader {
    Propose {
        /// Deduplicates the proposal: the transport resends it when in doubt (R21).
        id: u128,
        proposal: Box<Proposal>,
    },
    /// Asks for the index that a linearizable read must wait for.
    ReadIndex,
}

/// The leader's reply.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum FromLeader {
    /// The command was applied (or refused by the registry).
    Reply(Box<Reply>),
    /// Read at or after this entry.
    Index(u64),
    /// This server does not lead; carries the leader, if known.
    NotLeader(Option<RaftId>),
    /// Definitely not committed.
    Failed(String),
    /// The outcome is unknown.
    Unclear(String),
    /// A new leader truncated the entry from this log, but may still commit it.
    Discarded(Option<RaftId>),
}

/// Proposal timeout, after which the outcome is unknown.
pub const LIMIT: Duration = Duration::from_secs(5);
/// Extra time per group of a configuration, because every server reads, writes and applies them all.
const EXTRA_TIME_PER_GROUP: Duration = Duration::from_millis(10);

impl ToLeader {
    /// The timeout for this request.
    #[must_use]
    pub fn patience(&self) -> Duration {
        match self {
            Self::Propose { proposal, .. } => proposal_timeout(&proposal.command),
            Self::ReadIndex => LIMIT,
        }
    }
}

/// The configuration in a command.
fn config_of(command: &Command) -> Option<&ClusterConfig> {
    match command {
        Command::Initialise { config, .. }
        | Command::SetConfig { config }
        | Command::PushConfig { config, .. }
        | Command::Restore { config, .. }
        | Command::RemoveServer { config, .. } => Some(config),
        _ => None,
    }
}

fn proposal_timeout(command: &Command) -> Duration {
    let Some(config) = config_of(command) else { return LIMIT };
    let groups = config.groups.len() + config.resources.len();
    LIMIT + EXTRA_TIME_PER_GROUP * u32::try_from(groups).unwrap_or(u32::MAX)
}

/// The answer to a proposal, once there is one.
type Answer = watch::Receiver<Option<FromLeader>>;

/// Recent proposals by id.
pub(super) type RecentProposals = HashMap<u128, Answer>;

/// How long a proposal id is remembered: longer than any transport retries.
const PROPOSAL_ID_TTL: Duration = Duration::from_secs(30);

/// Classifies a write that Raft did not complete.
fn classify_write_error(error: &ClientWriteError<Registry>) -> FromLeader {
    match error {
        ClientWriteError::LogEntryDiscarded(to) => FromLeader::Discarded(to.leader_id.map(RaftId)),
        never_in_the_log => FromLeader::Failed(never_in_the_log.to_string()),
    }
}

impl RaftNode {
    /// Serves a request that needs the leader.
    pub async fn serve(&self, request: ToLeader, limit: Duration) -> FromLeader {
        let limit = limit.max(request.patience());
        match request {
            ToLeader::Propose { id, proposal } => self.propose_once(id, proposal, limit).await,
            ToLeader::ReadIndex => {
                let read = self.raft.get_read_log_id(self.read_index());
                match tokio::time::timeout(limit, read).await {
                    Ok(Ok((read, _))) => FromLeader::Index(read.index()),
                    Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to)))) => {
                        FromLeader::NotLeader(to.leader_id.map(RaftId))
                    }
                    // openraft's own text is a dump of the membership.
                    Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) => {
                        FromLeader::Failed("too few of the voters answered".into())
                    }
                    Ok(Err(error)) => FromLeader::Failed(error.to_string()),
                    Err(_) => FromLeader::Failed("no quorum answered in time".into()),
                }
            }
        }
    }

    /// A duplicate waits for the result of the first proposal. That one continues if its caller goes away,
    /// because it may be in the log already.
    async fn propose_once(&self, id: u128, proposal: Box<Proposal>, limit: Duration) -> FromLeader {
        let mut answer = {
            let mut proposals = self.proposals.lock().unwrap_or_else(PoisonError::into_inner);
            match proposals.get(&id) {
                Some(answer) => answer.clone(),
                None => {
                    let (reply_tx, answer) = watch::channel(None);
                    proposals.insert(id, answer.clone());
                    let raft = self.clone();
                    task::spawn(async move {
                        // This future has many kilobytes, and the task outlives it by the lifetime of the id.
                        let proposing = Box::pin(raft.propose(*proposal, limit));
                        let result = proposing.await;
                        // A definite failure may be retried, since this server may lead by then. So may a
                        // truncated entry, since the registry deduplicates it.
                        let repeatable = matches!(
                            result,
                            FromLeader::NotLeader(_) | FromLeader::Failed(_) | FromLeader::Discarded(_)
                        );
                        let proposals = raft.proposals.clone();
                        drop(raft); // a cached result must not keep the store open
                        reply_tx.send_replace(Some(result));
                        if !repeatable {
                            tokio::time::sleep(PROPOSAL_ID_TTL).await;
                        }
                        proposals.lock().unwrap_or_else(PoisonError::into_inner).remove(&id);
                    });
                    answer
                }
            }
        };
        match answer.wait_for(Option::is_some).await {
            Ok(answer) => answer.clone().unwrap_or_else(|| FromLeader::Unclear("no answer".into())),
            Err(_) => FromLeader::Unclear("the leader is stopping".into()),
        }
    }

    async fn propose(&self, proposal: Proposal, limit: Duration) -> FromLeader {
        if let Some(refused) = self.refuse_above_level(&proposal) {
            return refused;
        }
        let Some((parts, last)) = self.split_proposal(&proposal) else {
            return self.write(proposal, limit).await;
        };
        for part in parts {
            match self.write(part, limit).await {
                FromLeader::Reply(reply) if matches!(*reply, Reply::Applied { .. }) => {}
                // Nothing takes effect without the last part, whatever became of this one.
                FromLeader::Unclear(why) => return FromLeader::Failed(why),
                FromLeader::Discarded(to) => return FromLeader::NotLeader(to),
                other => return other,
            }
        }
        self.write(last, limit).await
    }

    /// Splits a command that is too large for one log entry.
    fn split_proposal(&self, proposal: &Proposal) -> Option<(Vec<Proposal>, Proposal)> {
        // A note may carry the incidents of thousands of groups.
        let may_be_large =
            config_of(&proposal.command).is_some() || matches!(proposal.command, Command::Note { .. });
        if !may_be_large || self.registry.borrow().level() < Level::ACCESS {
            return None;
        }
        let attempt = ProposalId(rand::random());
        parts::split(proposal, &serde_json::to_string(&proposal.command).ok()?, attempt)
    }

    async fn write(&self, proposal: Proposal, limit: Duration) -> FromLeader {
        self.refresh_quorum_ack().await;
        // `client_write` waits for ever when there is no quorum.
        match tokio::time::timeout(limit, self.raft.client_write(proposal)).await {
            Ok(Ok(written)) => FromLeader::Reply(Box::new(written.data)),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))) => {
                FromLeader::NotLeader(to.leader_id.map(RaftId))
            }
            Ok(Err(RaftError::APIError(error))) => classify_write_error(&error),
            Ok(Err(RaftError::Fatal(error))) => FromLeader::Unclear(error.to_string()),
            Err(_) => FromLeader::Unclear(format!("not committed within {limit:?}")),
        }
    }

    /// Refuses a command above the cluster's feature level, which some member could not read. The level only
    /// rises, so checking the locally applied one is safe.
    fn refuse_above_level(&self, proposal: &Proposal) -> Option<FromLeader> {
        let needs = level::needs(&proposal.command, proposal.reason.as_ref());
        let state = self.registry.borrow().clone();
        let refused = || FromLeader::Reply(Box::new(Reply::Refused(state.not_yet(needs))));
        (needs > state.level()).then(refused)
    }

    /// Commits a leader's decision only locally and only in the term in which it was made. A deposed leader's
    /// verdict must not reach its successor, which grants its own leases (R3, R4).
    pub async fn propose_in_term(&self, term: Term, proposal: Proposal, limit: Duration) -> FromLeader {
        if let Some(refused) = self.refuse_above_level(&proposal) {
            return refused;
        }
        let (responder, answer) = ProgressResponder::complete_only();
        let written = async {
            self.refresh_quorum_ack().await;
            let write = self.raft.write(proposal).with_leader(term.0).responder(responder);
            write.await.map_err(|error| error.to_string())?;
            answer.await.map_err(|_| "Raft has stopped".to_owned())
        };
        match tokio::time::timeout(limit, written).await {
            Ok(Ok(Ok(written))) => FromLeader::Reply(Box::new(written.data)),
            Ok(Ok(Err(error))) => match classify_write_error(&error) {
                // The decision must not be forwarded to the next leader.
                FromLeader::Discarded(_) => FromLeader::Unclear(error.to_string()),
                other => other,
            },
            Ok(Err(error)) => FromLeader::Unclear(error),
            Err(_) => FromLeader::Unclear(format!("not committed within {limit:?}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::errors::ForwardToLeader;

    use super::*;
    use crate::mock::with_a_group;

    #[test]
    fn an_entry_truncated_by_another_leader_is_never_reported_as_not_applied() {
        let to = || ForwardToLeader { leader_id: Some(2), ..ForwardToLeader::empty() };
        let discarded = classify_write_error(&ClientWriteError::LogEntryDiscarded(to()));
        assert!(matches!(discarded, FromLeader::Discarded(Some(RaftId(2)))), "{discarded:?}");
        let never = classify_write_error(&ClientWriteError::ForwardToLeader(to()));
        assert!(matches!(never, FromLeader::Failed(_)), "{never:?}");
    }

    #[test]
    fn many_groups_take_their_time() {
        let mut config = with_a_group();
        let group = config.groups.pop_first().map(|(_, group)| group).unwrap_or_default();
        assert_eq!(proposal_timeout(&Command::SetConfig { config: config.clone() }), LIMIT);
        for number in 0..5000 {
            config.groups.insert(format!("group{number}").as_str().into(), group.clone());
        }
        assert_eq!(proposal_timeout(&Command::SetConfig { config }), LIMIT + Duration::from_secs(50));
    }
}
