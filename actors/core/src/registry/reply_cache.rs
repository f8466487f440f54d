//! Deduplicates proposals, so that one that is in the log twice takes effect once.
//!
//! A proposal whose connection broke is resent over another path, perhaps to another leader, although the
//! first entry may be committed. The second entry would then be refused as stale, and the proposer told that
//! a completed change had failed; or the first is refused and the second accepted. So the first reply is
//! cached, and returned again.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::Reply;
use crate::ids::ProposalId;

/// The most replies cached. Retries last seconds, and only proposals with an id count. This bounds the
/// registry's size; a much later repetition may go unnoticed.
pub const ANSWERS_LIMIT: usize = 512;

/// The latest replies, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
#[serde(rename = "Answered")]
pub struct ReplyCache(VecDeque<(ProposalId, Reply)>);

impl ReplyCache {
    /// The cached reply to this proposal.
    #[must_use]
    pub fn to(&self, id: ProposalId) -> Option<&Reply> {
        self.0.iter().rev().find(|(answered, _)| *answered == id).map(|(_, reply)| reply)
    }

    pub(super) fn remember(&mut self, id: ProposalId, reply: Reply) {
        if self.0.len() >= ANSWERS_LIMIT {
            self.0.pop_front();
        }
        self.0.push_back((id, reply));
    }
}

// Former names.
#[doc(hidden)]
pub use self::ReplyCache as Answered;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Revision;

    fn applied(revision: u64) -> Reply {
        Reply::Applied { revision: Revision(revision), raft_id: None }
    }

    #[test]
    fn the_oldest_answers_make_room() {
        let mut answered = ReplyCache::default();
        for id in 0..=ANSWERS_LIMIT as u128 {
            answered.remember(ProposalId(id), applied(1));
        }
        assert_eq!(answered.to(ProposalId(0)), None);
        assert_eq!(answered.to(ProposalId(1)), Some(&applied(1)));
        assert_eq!(answered.0.len(), ANSWERS_LIMIT);
    }

    #[test]
    fn ids_of_full_length_come_back_from_text() {
        for id in [0, 7, u128::from(u64::MAX) + 1, u128::MAX] {
            let text = String::from(ProposalId(id));
            assert_eq!(ProposalId::try_from(text), Ok(ProposalId(id)));
        }
        assert!(ProposalId::try_from("kiki".to_owned()).is_err());
    }
}
