//! Double buffering for the registry's state.
//!
//! A published state is immutable, so the next change needs another copy, and cloning takes time in proportion
//! to the number of groups. The state that was published before is usually free by then. It lacks only the last
//! batch, and `apply` is deterministic, so replaying that batch turns it into the copy.

use std::sync::Arc;

use tasuki_core::registry::{Command, Proposal, Reply, State};

use super::state_machine::apply;

/// Replaying more proposals costs as much as a clone.
const MAX_MISSED: usize = 64;

/// An earlier state. Applying `missed` to it gives the current one.
#[derive(Default)]
pub(super) struct Spare {
    state: Option<Arc<State>>,
    missed: Vec<Proposal>,
}

impl Spare {
    /// Applies a proposal to `current`, which nothing else may have changed since the last call.
    pub(super) fn apply(&mut self, current: &mut Arc<State>, proposal: &Proposal) -> Reply {
        if Arc::get_mut(current).is_none() {
            let spare = self.state.replace(current.clone());
            if let Some(mut spare) = spare
                && let Some(state) = Arc::get_mut(&mut spare)
            {
                for missed in &self.missed {
                    apply(state, missed);
                }
                *current = spare;
            }
            self.missed.clear();
        }
        if self.missed.len() < MAX_MISSED && !is_large(&proposal.command) {
            self.missed.push(proposal.clone());
        } else {
            *self = Self::default();
        }
        apply(Arc::make_mut(current), proposal)
    }
}

/// Whether a command may carry a whole configuration.
fn is_large(command: &Command) -> bool {
    matches!(
        command,
        Command::Initialise { .. }
            | Command::SetConfig { .. }
            | Command::PushConfig { .. }
            | Command::Restore { .. }
            | Command::RemoveServer { .. }
            | Command::Part { .. }
            | Command::Whole { .. }
    )
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tasuki_core::{ids::ProposalId, registry::Author, time::WallTime};

    use super::*;

    /// Of every seven, one is refused and one is large.
    fn proposal(number: u64) -> Proposal {
        let command = match number % 7 {
            5 => Command::ServerResume { server: "nobody".into() },
            6 => Command::Whole { of: ProposalId(0) },
            _ => {
                let (id, digest) = (number.to_string(), String::new());
                Command::IssueToken { id, digest, server: None, expires: WallTime(u64::MAX) }
            }
        };
        Proposal {
            id: Some(ProposalId(number.into())),
            author: Author::Operator("test".to_owned()),
            at: WallTime(number),
            lineage: None,
            read: Vec::new(),
            reason: None,
            command,
        }
    }

    #[test]
    fn a_state_that_nobody_reads_any_more_is_reused() {
        // A clone does not inherit spare capacity.
        const MARK: usize = 10_000;
        let (mut spare, mut current, mut clones) = (Spare::default(), Arc::<State>::default(), 0);
        Arc::make_mut(&mut current).history.reserve(MARK);
        for number in 0..50 {
            let _published = current.clone();
            spare.apply(&mut current, &proposal(number * 7));
            clones += usize::from(current.history.capacity() < MARK);
            Arc::make_mut(&mut current).history.reserve(MARK);
        }
        assert_eq!((clones, current.tokens.len()), (1, 50));
    }

    proptest! {
        #[test]
        fn replaying_gives_what_cloning_gives_and_changes_no_published_state(
            batches in prop::collection::vec((prop::collection::vec(0..100_u64, 0..4), any::<bool>()), 0..30),
        ) {
            let (mut spare, mut current) = (Spare::default(), Arc::<State>::default());
            let (mut expected, mut readers) = (State::default(), Vec::new());
            for (batch, is_still_read) in batches {
                let published = (current.clone(), expected.clone());
                for proposal in batch.into_iter().map(proposal) {
                    prop_assert_eq!(spare.apply(&mut current, &proposal), apply(&mut expected, &proposal));
                }
                prop_assert_eq!(&*current, &expected);
                readers.extend(is_still_read.then_some(published));
            }
            for (published, expected) in readers {
                prop_assert_eq!(&*published, &expected);
            }
        }
    }
}
