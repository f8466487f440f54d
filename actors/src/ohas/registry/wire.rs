//! The Raft messages whose format is Tasuki's own. Servers of different versions exchange them as JSON, so they must not
//! follow the changes of openraft's types.

use openraft::raft::{AppendError, AppendResult, VoteRequest};
use serde::{Deserialize, Serialize};
use tasuki_storage::raft_types::{LogId, Registry, Vote};

/// A follower's reply to `AppendEntries`.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum AppendReply {
    /// The follower has stored all entries of the request.
    Success,
    /// The follower's log lacks the entry that precedes those of the request.
    Conflict,
    /// The follower has voted in a later term.
    HigherVote(Vote),
}

impl From<AppendResult<Registry>> for AppendReply {
    fn from(result: AppendResult<Registry>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl AppendReply {
    /// What this reply says about a request whose entries follow `previous` and end with `last`. `None` if the reply
    /// is impossible: no log conflicts with a request that starts at the beginning.
    pub(super) fn into_result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<Registry>> {
        Some(match self {
            Self::Success => Ok(last),
            Self::Conflict => Err(AppendError::Conflict { log_id: previous?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

/// A candidate's request for a vote or a pre-vote.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct VoteCall {
    pub(super) vote: Vote,
    last_log_id: Option<LogId>,
    /// A leader has asked the candidate to succeed it, so voters need not wait for that leader's timeout.
    #[serde(default)]
    pub(super) leadership_transfer: bool,
    /// The vote of that leader. Version 0.2.0 does not send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    leadership_transfer_from: Option<Vote>,
}

impl From<VoteRequest<Registry>> for VoteCall {
    fn from(request: VoteRequest<Registry>) -> Self {
        let VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        let leadership_transfer = leadership_transfer_from.is_some();
        Self { vote, last_log_id, leadership_transfer, leadership_transfer_from }
    }
}

impl VoteCall {
    /// The request for a voter whose present vote is `own`. A transfer that names no leader counts as coming from the
    /// leader that this voter follows.
    pub(super) fn into_request(self, own: Vote) -> VoteRequest<Registry> {
        let Self { vote, last_log_id, leadership_transfer, leadership_transfer_from } = self;
        let leadership_transfer_from = leadership_transfer_from.or(leadership_transfer.then_some(own));
        VoteRequest { vote, last_log_id, leadership_transfer_from }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use openraft::vote::RaftLeaderId as _;
    use serde_json::{Value, from_value, json, to_value};

    use super::*;

    fn vote_as_json(term: u64, server: u64, committed: bool) -> Value {
        json!({ "leader_id": { "term": term, "voted_for": server }, "committed": committed })
    }

    fn log_id(index: u64) -> LogId {
        LogId::new(Vote::new(3, 1).leader_id().to_committed(), index)
    }

    #[test]
    fn replies_to_appends_keep_the_format_of_the_previous_release() {
        let (previous, last) = (Some(log_id(4)), Some(log_id(6)));
        let cases = [
            (Ok(last), json!("Success")),
            (Err(AppendError::Conflict { log_id: log_id(4), hint: None }), json!("Conflict")),
            (
                Err(AppendError::HigherVote(Vote::new(5, 2))),
                json!({ "HigherVote": vote_as_json(5, 2, false) }),
            ),
        ];
        for (result, sent) in cases {
            assert_eq!(to_value(AppendReply::from(result.clone())).unwrap(), sent);
            assert_eq!(from_value::<AppendReply>(sent).unwrap().into_result(previous, last), Some(result));
        }
        assert_eq!(AppendReply::Conflict.into_result(None, last), None);
    }

    #[test]
    fn a_leadership_transfer_is_understood_by_and_from_the_previous_release() {
        let (leader, candidate) = (Vote::new_committed(3, 1), Vote::new(4, 2));
        let request =
            VoteRequest { leadership_transfer_from: Some(leader), ..VoteRequest::new(candidate, None) };
        let sent = to_value(VoteCall::from(request.clone())).unwrap();
        assert_eq!(sent["leadership_transfer"], true);
        let later_leader = Vote::new_committed(9, 3);
        assert_eq!(from_value::<VoteCall>(sent).unwrap().into_request(later_leader), request);

        for (is_transfer, authorised_by) in [(true, Some(leader)), (false, None)] {
            let old = json!({ "vote": vote_as_json(4, 2, false), "last_log_id": null, "leadership_transfer": is_transfer });
            let received = from_value::<VoteCall>(old).unwrap().into_request(leader);
            assert_eq!((received.vote, received.leadership_transfer_from), (candidate, authorised_by));
        }
    }
}
