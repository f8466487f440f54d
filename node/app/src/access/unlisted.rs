//! The clients whose certificates this server has seen, although the registry does not list them.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use tasuki_core::{ids::Fingerprint, registry::access::Role as Holds};

/// Bounds the unlisted certificates that are remembered, since any number of them can be issued.
const MAX_UNLISTED_CERTIFICATES: usize = 500;

/// The name and role, by key, of clients that have called with an unlisted certificate since the node
/// started.
#[derive(Default)]
pub struct UnlistedClients(Mutex<BTreeMap<Fingerprint, (String, Holds)>>);

impl UnlistedClients {
    pub(super) fn snapshot(&self) -> BTreeMap<Fingerprint, (String, Holds)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn record(&self, key: Fingerprint, name: &str, role: Holds) {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if seen.len() < MAX_UNLISTED_CERTIFICATES {
            seen.entry(key).or_insert_with(|| (name.to_owned(), role));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_more_than_some_are_remembered() {
        let unlisted = UnlistedClients::default();
        for number in 0..MAX_UNLISTED_CERTIFICATES * 2 {
            unlisted.record(Fingerprint::new(format!("{number:064}")), "x", Holds::Viewer);
        }
        assert_eq!(unlisted.snapshot().len(), MAX_UNLISTED_CERTIFICATES);
    }
}
