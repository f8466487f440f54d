//! The course of a major upgrade of PostgreSQL. Its work on a replica is a [task](super::replica_tasks).

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::replica_tasks::Attribute;
use crate::postgresql::{Record, Replica};

/// A major upgrade that has begun. It is stored until the standbys have joined the new primary, or it is undone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upgrade {
    /// The origin of the database before the upgrade.
    pub origin: String,
    /// The old and the new `bindir`.
    pub from: String,
    pub to: String,
}

impl Attribute for Upgrade {
    const SUFFIX: &'static str = "upgrade";
}

/// The step with which an upgrade continues. Each can be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UpgradeStep {
    /// Stop the database, run `pg_upgrade`, and change `bindir`.
    Convert,
    Install,
    /// The promotion of the new version has begun, so the upgrade can no longer be undone.
    Start,
}

impl Upgrade {
    /// `bindir` is the configured one. `None` if something else has replaced the database or its programs since.
    #[must_use]
    pub fn next_step(&self, record: &Record, bindir: &str) -> Option<UpgradeStep> {
        match record.origin == self.origin {
            true if bindir == self.from => Some(UpgradeStep::Convert),
            true if bindir == self.to => Some(UpgradeStep::Install),
            false if bindir == self.to => Some(UpgradeStep::Start),
            _ => None,
        }
    }

    /// Whether the last primary's data is this upgrade's result, which has never accepted a commit, while `bindir` is the
    /// old one again. `is_newer` says that the data is from a later version than the programs.
    #[must_use]
    pub fn is_abandoned_in(&self, replica: &Replica, is_newer: bool, record: &Record, bindir: &Path) -> bool {
        record.origin == self.origin
            && bindir == Path::new(&self.from)
            && record.primary == replica.server
            && replica.origin.as_ref() != Some(&record.origin)
            && is_newer
    }
}

/// Whether the result of `pg_upgrade` can still be installed. Otherwise it is rolled back: the run has failed or was
/// interrupted, or a promotion since may have added commits.
#[must_use]
pub fn is_result_current(finished_in_term: Option<u64>, record: Option<&Record>) -> bool {
    record.is_some_and(|record| finished_in_term == Some(record.term))
}

/// The options of `tasuki postgresql upgrade`.
#[derive(Clone, Copy, Debug)]
pub enum Request<'a> {
    Check { bindir: &'a str },
    Upgrade { bindir: Option<&'a str> },
    Undo,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Course {
    /// Check first.
    Begin {
        bindir: String,
    },
    Continue(Upgrade, UpgradeStep),
    Undo(Upgrade, UpgradeStep),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    NoneUnderWay,
    /// With its new `bindir`.
    UnderWay(String),
    Promoted,
}

impl Request<'_> {
    /// `serves` says that the database has a primary.
    ///
    /// # Errors
    /// If the request does not fit the upgrade that is under way.
    pub fn course(self, under_way: Option<(Upgrade, UpgradeStep)>, serves: bool) -> Result<Course, Refusal> {
        let bindir = match self {
            Self::Check { bindir } => Some(bindir),
            Self::Upgrade { bindir } => bindir,
            Self::Undo => None,
        };
        let Some((upgrade, step)) = under_way else {
            return bindir.map(|it| Course::Begin { bindir: it.to_owned() }).ok_or(Refusal::NoneUnderWay);
        };
        match self {
            Self::Undo if step == UpgradeStep::Start => Err(Refusal::Promoted),
            Self::Undo => Ok(Course::Undo(upgrade, step)),
            // While the old version serves again, nothing of the earlier attempt is left, and its checks are out of date.
            _ if serves && step == UpgradeStep::Convert => {
                Ok(Course::Begin { bindir: bindir.map_or(upgrade.to, str::to_owned) })
            }
            Self::Upgrade { .. } if bindir.is_none_or(|it| it == upgrade.to) => {
                Ok(Course::Continue(upgrade, step))
            }
            _ => Err(Refusal::UnderWay(upgrade.to)),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn record() -> Record {
        Record::decode("pg-sync:3:9", "primary=kiki standbys= term=7 origin=kiki-1").unwrap().1
    }

    fn upgrade() -> Upgrade {
        Upgrade { origin: "kiki-1".into(), from: "/old".into(), to: "/new".into() }
    }

    #[test]
    fn an_upgrade_continues_where_the_record_and_the_configuration_show_it() {
        let upgrade = upgrade();
        let (before, after) = (record(), Record { origin: "kiki-9".into(), ..record() });
        assert_eq!(upgrade.next_step(&before, "/old"), Some(UpgradeStep::Convert));
        assert_eq!(upgrade.next_step(&before, "/new"), Some(UpgradeStep::Install));
        assert_eq!(upgrade.next_step(&after, "/new"), Some(UpgradeStep::Start));
        assert_eq!(upgrade.next_step(&after, "/old"), None, "the old version was restored meanwhile");
        assert_eq!(upgrade.next_step(&before, "/other"), None);
    }

    #[test]
    fn only_the_unpromoted_result_of_this_upgrade_is_given_up() {
        let installed = Replica { has_data: true, ..Replica::empty("kiki".into()) };
        assert!(upgrade().is_abandoned_in(&installed, true, &record(), "/old".as_ref()));
        assert!(!upgrade().is_abandoned_in(&installed, false, &record(), "/old".as_ref()));
        assert!(!upgrade().is_abandoned_in(&installed, true, &record(), "/older".as_ref()));
        let promoted = Record { origin: "kiki-9".into(), ..record() };
        assert!(!upgrade().is_abandoned_in(&installed, true, &promoted, "/old".as_ref()));
    }

    #[test]
    fn a_request_continues_undoes_or_begins_again() {
        let course = |request: Request<'_>, step, serves| request.course(Some((upgrade(), step)), serves);
        let (again, other) = (Request::Upgrade { bindir: None }, Request::Upgrade { bindir: Some("/other") });
        let (convert, start) = (UpgradeStep::Convert, UpgradeStep::Start);
        assert_eq!(course(again, convert, false), Ok(Course::Continue(upgrade(), convert)));
        assert_eq!(course(again, convert, true), Ok(Course::Begin { bindir: "/new".into() }));
        assert_eq!(course(other, convert, false), Err(Refusal::UnderWay("/new".into())));
        assert_eq!(
            course(Request::Check { bindir: "/new" }, start, true),
            Err(Refusal::UnderWay("/new".into()))
        );
        assert_eq!(course(Request::Undo, convert, true), Ok(Course::Undo(upgrade(), convert)));
        assert_eq!(course(Request::Undo, start, false), Err(Refusal::Promoted));
        assert_eq!(again.course(None, true), Err(Refusal::NoneUnderWay));
    }
}
