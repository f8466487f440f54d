//! Splits a command that is too large for one log entry.
//!
//! A large entry delays all entries behind it, and a lease granted meanwhile takes effect only once that
//! entry is applied (R4). A configuration with thousands of groups would let every lease expire. Its text is
//! therefore sent first, in entries that change nothing, and a last entry refers to it.

use std::{collections::VecDeque, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{Command, Proposal};
use crate::ids::ProposalId;

/// The most bytes in one entry: a slow disk and a slow link handle this well within the shortest lease.
pub const PART: usize = 128 * 1024;

/// The most incomplete commands. A further one evicts the oldest, whose proposer has probably gone.
const MAX_INCOMPLETE_COMMANDS: usize = 4;

/// The parts received so far, oldest command first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Parts(VecDeque<(ProposalId, Vec<Arc<str>>)>);

impl Parts {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a part, ignoring a duplicate. Returns false if an earlier part is missing.
    pub(super) fn add(&mut self, of: ProposalId, number: u32, text: &str) -> bool {
        let number = number as usize;
        if let Some((_, parts)) = self.0.iter_mut().find(|(id, _)| *id == of) {
            if number == parts.len() {
                parts.push(text.into());
            }
            return number < parts.len();
        }
        if number > 0 {
            return false;
        }
        if self.0.len() >= MAX_INCOMPLETE_COMMANDS {
            self.0.pop_front();
        }
        self.0.push_back((of, vec![text.into()]));
        true
    }

    /// Removes and returns the reassembled text.
    pub fn take(&mut self, of: ProposalId) -> Option<String> {
        let at = self.0.iter().position(|(id, _)| *id == of)?;
        self.0.remove(at).map(|(_, parts)| parts.concat())
    }
}

/// Splits `text`, the serialised command of `whole`, into parts and a last proposal that applies it. `None`
/// if it fits in one entry. `of` must be unique to this attempt: another leader may serialise the same
/// command differently, and parts of two texts must not mix.
#[must_use]
pub fn split(whole: &Proposal, text: &str, of: ProposalId) -> Option<(Vec<Proposal>, Proposal)> {
    if text.len() <= PART {
        return None;
    }
    let with = |command| Proposal {
        id: None, // the same part twice changes nothing
        author: whole.author.clone(),
        at: whole.at,
        lineage: whole.lineage.clone(),
        read: Vec::new(),
        reason: None,
        command,
    };
    let mut parts = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        let mut end = PART.min(rest.len());
        while !rest.is_char_boundary(end) {
            end -= 1;
        }
        let (part, more) = rest.split_at(end);
        let number = u32::try_from(parts.len()).ok()?;
        parts.push(with(Command::Part { of, number, text: part.to_owned() }));
        rest = more;
    }
    let last = Proposal {
        id: whole.id,
        read: whole.read.clone(),
        reason: whole.reason.clone(),
        ..with(Command::Whole { of })
    };
    Some((parts, last))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{registry::Author, time::WallTime};

    const OF: ProposalId = ProposalId(7);

    fn whole() -> Proposal {
        let command = Command::Whole { of: OF };
        let (author, at) = (Author::Operator("hana".into()), WallTime::default());
        Proposal { id: Some(OF), author, at, lineage: None, read: Vec::new(), reason: None, command }
    }

    fn bring(parts: &mut Parts, proposal: &Proposal) -> bool {
        let Command::Part { of, number, text } = &proposal.command else { panic!("{proposal}") };
        parts.add(*of, *number, text)
    }

    #[test]
    fn a_text_of_any_letters_arrives_whole_also_when_parts_come_twice() {
        // Three-byte characters, so that parts cannot end at the size limit.
        let text = "襷".repeat(PART);
        let (brought, last) = split(&whole(), &text, OF).unwrap();
        assert_eq!(last.command, Command::Whole { of: OF });
        let mut parts = Parts::default();
        for part in &brought {
            assert!(bring(&mut parts, part) && bring(&mut parts, part));
        }
        assert!(bring(&mut parts, &brought[0]), "a late repetition");
        assert!(parts.take(OF).unwrap() == text);
        assert!(parts.is_empty() && parts.take(OF).is_none());
    }

    #[test]
    fn a_small_command_stays_in_one_entry() {
        assert_eq!(split(&whole(), &"x".repeat(PART), OF), None);
        assert!(split(&whole(), &"x".repeat(PART + 1), OF).is_some());
    }

    #[test]
    fn a_part_without_those_before_it_is_refused_and_few_are_on_their_way_at_once() {
        let mut parts = Parts::default();
        assert!(!parts.add(OF, 1, "b"));
        for of in 0..=MAX_INCOMPLETE_COMMANDS as u128 {
            assert!(parts.add(ProposalId(of), 0, "a"));
        }
        assert_eq!(parts.take(ProposalId(0)), None, "the oldest has made room");
        assert!(!parts.add(ProposalId(1), 2, "c"), "one is missing");
        assert!(parts.add(ProposalId(1), 1, "b"));
        assert_eq!(parts.take(ProposalId(1)).unwrap(), "ab");
    }
}
