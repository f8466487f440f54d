//! A decision is accepted only if the keys that it read have not changed since. Rule R12.

use std::collections::{BTreeMap, BTreeSet};

use tasuki_core::registry::Key;

use super::Invariant;
use crate::{
    client::Outcome,
    fact::{Fact, FactKind},
    world::State,
};

#[derive(Default)]
pub struct FreshReads {
    /// Accepted decisions: the key, the revision read, and the revision of acceptance.
    decisions: Vec<(Key, u64, u64)>,
    /// The revisions at which those keys changed, as reported by nodes.
    changes: BTreeMap<Key, BTreeSet<u64>>,
}

impl FreshReads {
    fn between(&self, key: &Key, read: u64, accepted: u64) -> Option<u64> {
        self.changes.get(key)?.range(read + 1..accepted).next().copied()
    }
}

impl Invariant for FreshReads {
    fn name(&self) -> &'static str {
        "no decision on stale reads"
    }

    fn rules(&self) -> &'static str {
        "R12"
    }

    fn look(&mut self, fact: &Fact, _: &State) -> Result<(), String> {
        match &fact.what {
            FactKind::Client(op) => {
                let Some((key, read)) = &op.named else { return Ok(()) };
                self.changes.entry(key.clone()).or_default();
                // A key that was absent when read has no revision; a value from before its server's removal
                // is unrelated.
                if let Some(Outcome::Written(accepted)) = &op.outcome
                    && *read > 0
                {
                    self.decisions.push((key.clone(), *read, *accepted));
                }
            }
            FactKind::Applied(state) => {
                for (key, changes) in &mut self.changes {
                    changes.insert(state.revision_of(key).0);
                }
            }
            _ => return Ok(()),
        }
        for (key, read, accepted) in &self.decisions {
            if let Some(moved) = self.between(key, *read, *accepted) {
                return Err(format!(
                    "{key} was read at revision {read}, changed at {moved}, and a decision by it was accepted \
                     as {accepted}"
                ));
            }
        }
        // Nodes report earlier changes promptly, so old decisions can be dropped.
        let excess = self.decisions.len().saturating_sub(50);
        self.decisions.drain(..excess);
        Ok(())
    }
}
