//! Executes one change of Raft's membership or of the tie-break record.

use std::sync::Arc;

use tasuki_core::{
    ids::{RaftId, Revision, ServerName, Term},
    membership::roster::{self, RecordReading},
    registry::{Author, Command, Key, Level},
    time::Timestamp,
};
use tasuki_storage::raft_types::Member;

use super::{
    raft_node::RaftNode,
    record::{self, Reading},
};
use crate::{context::Context, ports::RegisterLocation, propose::propose};

#[derive(Debug)]
pub enum Step {
    /// Adds a joined server as a learner.
    Listen(RaftId, Member),
    /// Changes the voters or the tie-break record: see [`roster`]. Carries the record's location and the
    /// preceding membership number.
    Roster(roster::Step, Option<(String, RegisterLocation)>, u64),
    /// Removes a Raft id that no longer belongs to a server.
    Forget(RaftId, ServerName),
    /// Raises the feature level, once all members support it.
    Raise(Level, Vec<(Key, Revision)>),
}

impl Step {
    /// The event text; `None` for routine steps.
    #[must_use]
    pub fn text(&self) -> Option<String> {
        match self {
            Self::Listen(_, member) => Some(format!("adding {} as a Raft learner", member.server)),
            Self::Roster(roster::Step::Vote { voters, number }, ..) => {
                let ids: Vec<String> = voters.iter().map(ToString::to_string).collect();
                Some(format!("the voters are {} (membership {number})", ids.join(", ")))
            }
            Self::Roster(roster::Step::HandOver(owner), ..) => {
                Some(format!("transferring leadership to Raft id {owner}, which the tie-break record names"))
            }
            Self::Roster(..) => None,
            Self::Raise(level, _) => Some(format!("all members support feature level {level}")),
            Self::Forget(id, server) => Some(format!("removing the old Raft id of {server} ({id})")),
        }
    }

    /// Executes the step as the leader of `term`.
    pub async fn perform(
        self,
        context: &Arc<Context>,
        raft: &RaftNode,
        reading: Option<(Reading, Timestamp)>,
        term: Term,
    ) -> StepResult {
        let mut fresh = None;
        let outcome = match self {
            Self::Listen(id, member) => raft.add_learner(id, member).await,
            Self::Forget(id, _) => raft.remove_learner(id).await,
            Self::Raise(level, read) => {
                let (author, command) = (Author::Leader(context.me().clone()), Command::RaiseLevel { level });
                let raised = propose(context, author, command, None, read).await;
                raised.map(|_| ()).map_err(|error| error.to_string())
            }
            Self::Roster(step, location, since) => match (step, location) {
                (roster::Step::Vote { voters, number }, _) => raft.set_voters(voters, number, since).await,
                (roster::Step::HandOver(owner), _) => raft.transfer_leadership(owner).await,
                (roster::Step::Read, Some(location)) => {
                    fresh = Some(record::read(context, location, term).await);
                    Ok(())
                }
                (roster::Step::Note { record, made }, location) => {
                    record::note(context, &record, made, location.as_ref().map_or("", |(name, _)| name)).await
                }
                (roster::Step::Write { to, .. }, Some((_, location))) => match reading {
                    Some((reading, _)) => {
                        let written = record::write(context, raft, &location, &reading, &to).await;
                        if written.is_ok() {
                            fresh = Some(Reading { found: RecordReading::Read(Some(to)), ..reading });
                        }
                        written
                    }
                    None => Err("the record was not read".into()),
                },
                (roster::Step::Read | roster::Step::Write { .. }, None) => {
                    Err("no tie-break store is configured".into())
                }
            },
        };
        StepResult { outcome, reading: fresh }
    }
}

/// The result of a step.
#[derive(Debug)]
pub struct StepResult {
    pub outcome: Result<(), String>,
    /// The tie-break record, if the step read or wrote it.
    pub reading: Option<Reading>,
}
