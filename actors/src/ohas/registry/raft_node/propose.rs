//! What only a leader can do: commit a proposal, and say up to where to read.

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

/// A proposal or a question, sent to whoever leads.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ToLeader {
    /// Commit this.
    Propose {
        /// Names this proposal: a transport that is not sure sends it again (R21), and the leader
        /// does it once.
        id: u128,
        /// What.
        proposal: Box<Proposal>,
    },
    /// Up to where must I have applied to read what is committed now?
    ReadIndex,
}

/// What the leader answers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum FromLeader {
    /// The command was applied (or refused by the registry).
    Reply(Box<Reply>),
    /// Read at or after this entry.
    Index(u64),
    /// Somebody else leads, or nobody.
    NotLeader(Option<RaftId>),
    /// It was not done, and will not be.
    Failed(String),
    /// It is not known whether it will be done.
    Unclear(String),
    /// Another leader took it out of this one's log: it may be committed through that one all the same.
    Discarded(Option<RaftId>),
}

/// How long a proposal may take before its outcome is called unclear.
pub const LIMIT: Duration = Duration::from_secs(5);
/// What each group of a configuration adds to that: every server reads, writes and applies all of them.
const FOR_A_GROUP: Duration = Duration::from_millis(10);

impl ToLeader {
    /// How long its answer may take.
    #[must_use]
    pub fn patience(&self) -> Duration {
        match self {
            Self::Propose { proposal, .. } => patience(&proposal.command),
            Self::ReadIndex => LIMIT,
        }
    }
}

/// What makes a command large.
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

fn patience(command: &Command) -> Duration {
    let Some(config) = config_of(command) else { return LIMIT };
    let groups = config.groups.len() + config.resources.len();
    LIMIT + FOR_A_GROUP * u32::try_from(groups).unwrap_or(u32::MAX)
}

/// The answer to a proposal, once there is one.
type Answer = watch::Receiver<Option<FromLeader>>;

/// The proposals of the last while, by their names.
pub(super) type Remembered = HashMap<u128, Answer>;

/// How long a proposal is remembered: longer than any transport repeats it.
const REMEMBERED: Duration = Duration::from_secs(30);

/// What has become of an entry that this server's Raft gives no answer for.
fn not_written(error: &ClientWriteError<Registry>) -> FromLeader {
    match error {
        ClientWriteError::LogEntryDiscarded(to) => FromLeader::Discarded(to.leader_id.map(RaftId)),
        never_in_the_log => FromLeader::Failed(never_in_the_log.to_string()),
    }
}

impl RaftNode {
    /// Does what only a leader can.
    pub async fn serve(&self, request: ToLeader, limit: Duration) -> FromLeader {
        let limit = limit.max(request.patience());
        match request {
            ToLeader::Propose { id, proposal } => self.propose_once(id, *proposal, limit).await,
            ToLeader::ReadIndex => {
                let read = self.raft.get_read_log_id(self.read_index());
                match tokio::time::timeout(limit, read).await {
                    Ok(Ok((read, _))) => FromLeader::Index(read.index()),
                    Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to)))) => {
                        FromLeader::NotLeader(to.leader_id.map(RaftId))
                    }
                    // Its own text is a picture of Raft's members.
                    Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) => {
                        FromLeader::Failed("too few of the voters answered".into())
                    }
                    Ok(Err(error)) => FromLeader::Failed(error.to_string()),
                    Err(_) => FromLeader::Failed("no quorum answered in time".into()),
                }
            }
        }
    }

    /// A repeated proposal waits for the answer to the first. The work goes on when its caller has
    /// gone: it may be in the log already.
    async fn propose_once(&self, id: u128, proposal: Proposal, limit: Duration) -> FromLeader {
        let mut answer = {
            let mut proposals = self.proposals.lock().unwrap_or_else(PoisonError::into_inner);
            match proposals.get(&id) {
                Some(answer) => answer.clone(),
                None => {
                    let (tell, answer) = watch::channel(None);
                    proposals.insert(id, answer.clone());
                    let raft = self.clone();
                    tokio::spawn(async move {
                        let result = raft.propose(proposal, limit).await;
                        // What was certainly not done may be asked again: by then this server may lead.
                        // So may what was taken out of this log: the registry does it once.
                        let repeatable = matches!(
                            result,
                            FromLeader::NotLeader(_) | FromLeader::Failed(_) | FromLeader::Discarded(_)
                        );
                        let proposals = raft.proposals.clone();
                        drop(raft); // what is only remembered must not keep the store open
                        tell.send_replace(Some(result));
                        if !repeatable {
                            tokio::time::sleep(REMEMBERED).await;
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
        if let Some(refused) = self.not_yet(&proposal) {
            return refused;
        }
        let Some((parts, last)) = self.in_parts(&proposal) else { return self.write(proposal, limit).await };
        for part in parts {
            match self.write(part, limit).await {
                FromLeader::Reply(reply) if matches!(*reply, Reply::Applied { .. }) => {}
                // Without its last part nothing is done, whatever became of this one.
                FromLeader::Unclear(why) => return FromLeader::Failed(why),
                FromLeader::Discarded(to) => return FromLeader::NotLeader(to),
                other => return other,
            }
        }
        self.write(last, limit).await
    }

    /// A command that is too large for one entry of the log.
    fn in_parts(&self, proposal: &Proposal) -> Option<(Vec<Proposal>, Proposal)> {
        config_of(&proposal.command)?;
        if self.registry.borrow().level() < Level::ACCESS {
            return None;
        }
        let attempt = ProposalId(rand::random());
        parts::split(proposal, &serde_json::to_string(&proposal.command).ok()?, attempt)
    }

    async fn write(&self, proposal: Proposal, limit: Duration) -> FromLeader {
        self.be_answered().await;
        // `client_write` waits for ever when there is no quorum.
        match tokio::time::timeout(limit, self.raft.client_write(proposal)).await {
            Ok(Ok(written)) => FromLeader::Reply(Box::new(written.data)),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))) => {
                FromLeader::NotLeader(to.leader_id.map(RaftId))
            }
            Ok(Err(RaftError::APIError(error))) => not_written(&error),
            Ok(Err(RaftError::Fatal(error))) => FromLeader::Unclear(error.to_string()),
            Err(_) => FromLeader::Unclear(format!("not committed within {limit:?}")),
        }
    }

    /// What some member could not read never gets into the log. The level only rises: if it is high
    /// enough in the registry as applied here, then the entry that raised it is committed.
    fn not_yet(&self, proposal: &Proposal) -> Option<FromLeader> {
        let needs = level::needs(&proposal.command, proposal.reason.as_ref());
        let state = self.registry.borrow().clone();
        let refused = || FromLeader::Reply(Box::new(Reply::Refused(state.not_yet(needs))));
        (needs > state.level()).then(refused)
    }

    /// Commits what a leader has decided: here only, and only in the term in which it was decided. A
    /// deposed leader's judgement must not reach the next one, which grants leases of its own (R3, R4).
    pub async fn propose_in_term(&self, term: Term, proposal: Proposal, limit: Duration) -> FromLeader {
        if let Some(refused) = self.not_yet(&proposal) {
            return refused;
        }
        let (responder, answer) = ProgressResponder::complete_only();
        let written = async {
            self.be_answered().await;
            let write = self.raft.write(proposal).with_leader(term.0).responder(responder);
            write.await.map_err(|error| error.to_string())?;
            answer.await.map_err(|_| "Raft has stopped".to_owned())
        };
        match tokio::time::timeout(limit, written).await {
            Ok(Ok(Ok(written))) => FromLeader::Reply(Box::new(written.data)),
            Ok(Ok(Err(error))) => match not_written(&error) {
                // The next leader must not be asked for what this one decided.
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
    fn what_another_leader_took_out_of_the_log_is_never_said_to_be_undone() {
        let to = || ForwardToLeader { leader_id: Some(2), ..ForwardToLeader::empty() };
        let discarded = not_written(&ClientWriteError::LogEntryDiscarded(to()));
        assert!(matches!(discarded, FromLeader::Discarded(Some(RaftId(2)))), "{discarded:?}");
        let never = not_written(&ClientWriteError::ForwardToLeader(to()));
        assert!(matches!(never, FromLeader::Failed(_)), "{never:?}");
    }

    #[test]
    fn many_groups_take_their_time() {
        let mut config = with_a_group();
        let group = config.groups.pop_first().map(|(_, group)| group).unwrap_or_default();
        assert_eq!(patience(&Command::SetConfig { config: config.clone() }), LIMIT);
        for number in 0..5000 {
            config.groups.insert(format!("group{number}").as_str().into(), group.clone());
        }
        assert_eq!(patience(&Command::SetConfig { config }), LIMIT + Duration::from_secs(50));
    }
}
