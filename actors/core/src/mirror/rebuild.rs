//! Decides which replicas an operator's rebuild may give up or overwrite (R51, R52).

use super::{DiskState, report::IS_SLOW};

/// What a server's report on its replica means for a rebuild.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Condition {
    /// It works, perhaps slowly, or is still being opened.
    Usable,
    /// It cannot be opened, or its drive does not answer. An idle replica never counts as failed.
    Unusable,
    /// Its drive has failed.
    Failed,
    /// Its data area may have foreign data (TSK-1832).
    Protected,
}

impl Condition {
    #[must_use]
    pub fn of(disk: DiskState, problem: &str) -> Self {
        match disk {
            DiskState::Failed if problem.starts_with("TSK-1807") => Self::Failed,
            // Another problem may hide the reason.
            DiskState::Failed => Self::Protected,
            DiskState::Diskless if !problem.is_empty() => Self::Unusable,
            _ if problem.starts_with("TSK-1833") && !problem.starts_with(IS_SLOW) => Self::Unusable,
            _ => Self::Usable,
        }
    }

    /// Foreign data is overwritten only if the request can mean no other replica: it names the server, or there is
    /// one secondary. A failed drive is not examined, so a newcomer's may have such data too.
    #[must_use]
    pub fn may_overwrite(self, is_newcomer: bool, candidates: usize) -> bool {
        candidates == 1 || !(self == Self::Protected || self == Self::Failed && is_newcomer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r51_a_slow_or_opening_replica_is_not_given_up() {
        assert_eq!(Condition::of(DiskState::UpToDate, "TSK-1833: its disk is slow"), Condition::Usable);
        assert_eq!(Condition::of(DiskState::Diskless, ""), Condition::Usable);
        assert_eq!(Condition::of(DiskState::Diskless, "TSK-1820: no such device"), Condition::Unusable);
        assert_eq!(
            Condition::of(DiskState::UpToDate, "TSK-1833: its disk cannot be read"),
            Condition::Unusable
        );
    }

    #[test]
    fn r52_only_foreign_data_needs_a_request_with_one_candidate() {
        let allowed = |problem| {
            [1, 2].map(|count| Condition::of(DiskState::Failed, problem).may_overwrite(false, count))
        };
        assert_eq!(allowed("TSK-1832: /dev/sdb is not known to be blank"), [true, false]);
        assert_eq!(allowed("TSK-1807: its disk has failed"), [true, true]);
        assert_eq!([Condition::Failed, Condition::Usable].map(|it| it.may_overwrite(true, 2)), [false, true]);
    }
}
