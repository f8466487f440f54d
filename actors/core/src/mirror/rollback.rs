//! Tells which of two replicas was restored together with its metadata (R50).
//!
//! Each replica's metadata has a *write counter* for the other. It rises only while both get the writes: after writes, by
//! one at a time, first on the secondary and then on the primary. No crash leaves the counters more than one apart, so a
//! larger difference proves that the lower one has gone back.

use super::handshake::Welcome;
use crate::ids::Generation;

/// The increments that follow a write. A snapshot from before it may be one ahead, and must end up two behind.
pub const INCREMENTS: u32 = 3;

/// The replica that has gone back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rollback {
    Primary,
    Secondary,
}

impl Rollback {
    /// A primary without a counter proves nothing. A secondary without one has lost it, because it is stored there first.
    #[must_use]
    pub fn find(primary: Option<u64>, secondary: Option<u64>) -> Option<Self> {
        let (primary, Some(secondary)) = (primary?, secondary) else { return Some(Self::Secondary) };
        (primary.abs_diff(secondary) > 1).then_some(if primary < secondary {
            Self::Primary
        } else {
            Self::Secondary
        })
    }

    /// Expresses it in the handshake, in terms that the state machine of every version understands: any extent may
    /// differ, and the peer of a restored primary has a generation which that lacks.
    pub fn amend(self, welcome: &mut Welcome) {
        welcome.differing = welcome.copy.geometry.extents();
        if self == Self::Primary {
            welcome.copy.history.step(Generation(u64::MAX), &welcome.server);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r50_only_a_difference_of_two_proves_a_rollback() {
        let found =
            [Some(5), Some(6), Some(7), Some(8), Some(9), None].map(|peer| Rollback::find(Some(7), peer));
        assert_eq!(
            found,
            [Some(Rollback::Secondary), None, None, None, Some(Rollback::Primary), Some(Rollback::Secondary)]
        );
        assert_eq!(Rollback::find(None, Some(7)), None);
    }
}
