//! The tasks that an operator gives to the agent of one PostgreSQL replica.
//!
//! A task is a per-server attribute, which the agent answers in another. Both end with the server's boot. A task names
//! the term in which it was given, so the operator's consent never applies to a later primary.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{json::to_json, major_upgrade::Upgrade, standby_cluster::Consent};
use crate::{
    config::rules::MAX_BYTES,
    ids::ServerName,
    postgresql::{
        Record, Replica,
        promotion::{Objection, up_to_date},
        rejoin::Upstream,
    },
    registry::State,
};

/// A value that is stored as JSON in one of a resource's attributes. An attribute may not have the characters that a shell
/// interprets, so `^` stands for a double quote, and `%XX` for the others.
pub trait Attribute: Serialize + DeserializeOwned {
    const SUFFIX: &'static str;

    #[must_use]
    fn name(resource: &str) -> String {
        format!("{resource}-{}", Self::SUFFIX)
    }

    /// The resource to which an attribute of this kind belongs.
    #[must_use]
    fn resource_of(name: &str) -> Option<&str> {
        name.strip_suffix(Self::SUFFIX)?.strip_suffix('-')
    }

    fn encode(&self) -> String {
        let escape = |c: char| match c {
            '"' => "^".to_owned(),
            _ if c.is_control() || "%^'`$\\".contains(c) => format!("%{:02X}", u32::from(c)),
            _ => c.to_string(),
        };
        to_json(self).chars().map(escape).collect()
    }

    #[must_use]
    fn decode(value: &str) -> Option<Self> {
        let value = value.replace('^', "\"");
        let mut parts = value.split('%');
        let mut json = parts.next()?.to_owned();
        for part in parts {
            let (code, rest) = part.split_at_checked(2)?;
            json.push(u8::from_str_radix(code, 16).ok()?.into());
            json.push_str(rest);
        }
        serde_json::from_str(&json).ok()
    }

    /// The value of a server, or of the cluster.
    #[must_use]
    fn read(state: &State, resource: &str, server: Option<&ServerName>) -> Option<Self> {
        let attribute = &state.notes.get(&Self::name(resource))?.value;
        Self::decode(match server {
            Some(server) => &attribute.servers.get(server)?.value,
            None => attribute.cluster.as_ref()?,
        })
    }
}

/// Where a restore ends, as PostgreSQL's setting `recovery_target_KIND`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    Time(String),
    Lsn(String),
    Name(String),
}

impl Target {
    #[must_use]
    pub fn kind_and_value(&self) -> (&'static str, &str) {
        match self {
            Self::Time(time) => ("time", time),
            Self::Lsn(lsn) => ("lsn", lsn),
            Self::Name(name) => ("name", name),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Work {
    /// Delete a standby's data, and then copy the primary's.
    Discard,
    /// Find what would make [`Work::Restore`] fail, and change nothing.
    CheckRestore {
        target: Option<Target>,
        /// The restore will be on another server, so this one's disk does not matter.
        #[serde(default)]
        is_stand_in: bool,
    },
    /// Replace the data with a backup, and recover to the target or to the end of the archive.
    Restore {
        target: Option<Target>,
        timeline: Option<u32>,
    },
    /// Wait until that recovery has ended, and permit the promotion of its result.
    AcceptRestore,
    /// Run `pg_upgrade --check` against the running primary.
    CheckUpgrade {
        bindir: String,
    },
    /// Run `pg_upgrade`, and leave its result beside the old data.
    Upgrade {
        bindir: String,
    },
    /// Put that result in the place of the old data, and permit its promotion.
    InstallUpgrade,
    UndoUpgrade,
    /// Stop following the upstream of a standby cluster, and commit the first record. A dry run only waits until that
    /// would be allowed.
    PromoteCluster {
        consent: Consent,
        is_dry_run: bool,
    },
}

impl Work {
    /// A check runs beside the agent's rounds, in any role.
    #[must_use]
    pub fn is_check(&self) -> bool {
        matches!(self, Self::CheckRestore { .. } | Self::CheckUpgrade { .. })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    pub id: u64,
    /// The term of the newest record when the task was given.
    pub term: Option<u64>,
    pub work: Work,
}

/// Whether only an administrator may write this attribute. An upgrade runs the programs of a directory that it names.
#[must_use]
pub fn needs_admin(state: &State, name: &str, value: Option<&str>) -> bool {
    let is_of_upgrade = |task: Task| {
        matches!(
            task.work,
            Work::CheckUpgrade { .. } | Work::Upgrade { .. } | Work::InstallUpgrade | Work::UndoUpgrade
        )
    };
    let of_task = Task::resource_of(name).filter(|_| value.and_then(Task::decode).is_some_and(is_of_upgrade));
    of_task.or(Upgrade::resource_of(name)).is_some_and(|resource| state.is_postgresql(resource))
}

impl Attribute for Task {
    const SUFFIX: &'static str = "task";
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The task's.
    pub id: u64,
    pub error: Option<String>,
}

impl Outcome {
    /// Shortens the error until the outcome fits in an attribute.
    #[must_use]
    pub fn new(id: u64, error: Option<&str>) -> Self {
        let mut outcome = Self { id, error: error.map(|error| error.chars().take(MAX_BYTES).collect()) };
        while outcome.encode().len() > MAX_BYTES && outcome.error.as_mut().and_then(String::pop).is_some() {}
        outcome
    }
}

impl Attribute for Outcome {
    const SUFFIX: &'static str = "outcome";
}

/// Why an agent does not carry out a task.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("a server has been promoted since the request")]
    OtherTerm,
    #[error("it is the primary")]
    IsPrimary,
    #[error("it is not the primary")]
    NotPrimary,
    #[error("it is not the last primary")]
    NotLastPrimary,
    #[error("it is the last primary, so no other server is known to have its commits")]
    IsLastPrimary,
    #[error("it has no synchronous standby, which would keep the old version's data for an undo")]
    NoStandby,
    #[error("the database has had a primary, so it is not a standby cluster")]
    NoStandbyCluster,
    #[error("{0}")]
    LacksCommits(Objection),
}

impl Task {
    /// # Errors
    /// If `server` must not carry it out under the newest record.
    pub fn check(
        &self,
        record: Option<&Record>,
        server: &ServerName,
        is_primary: bool,
    ) -> Result<(), Refusal> {
        if record.map(|record| record.term) != self.term {
            return Err(Refusal::OtherTerm);
        }
        let is_last_primary = record.map(|record| record.primary == *server);
        match self.work {
            _ if is_primary && !self.work.is_check() => Err(Refusal::IsPrimary),
            Work::PromoteCluster { .. } if record.is_some() => Err(Refusal::NoStandbyCluster),
            Work::Discard if is_last_primary != Some(false) => Err(Refusal::IsLastPrimary),
            Work::CheckUpgrade { .. } if !is_primary => Err(Refusal::NotPrimary),
            Work::Upgrade { .. } | Work::InstallUpgrade if is_last_primary != Some(true) => {
                Err(Refusal::NotLastPrimary)
            }
            _ => Ok(()),
        }
    }
}

/// Whether the last primary's replica has finished its replay, so that it can be upgraded (R54). The new version begins
/// another history, which makes the other servers give up theirs.
///
/// # Errors
/// If it may lack an acknowledged commit, or is the only replica that has them all.
pub fn is_ready_for_upgrade(record: &Record, replica: &Replica) -> Result<bool, Refusal> {
    if record.standbys.is_empty() {
        return Err(Refusal::NoStandby);
    }
    match up_to_date(record, replica) {
        Ok(()) => Ok(!replica.is_replaying),
        Err(Objection::Recovering) => Ok(false),
        Err(objection) => Err(Refusal::LacksCommits(objection)),
    }
}

/// Whether a stopped standby may delete its data (R54): the primary has just shown that it has the recorded commits, and
/// the record no longer counts on this standby. With `require_standby` the record keeps the last one, and commits wait for
/// its new copy.
#[must_use]
pub fn may_discard(record: &Record, server: &ServerName, require_standby: bool, primary: &Upstream) -> bool {
    let (history, is_last) = (&primary.history, record.standbys.iter().eq([server]));
    (!record.names(server) || require_standby && is_last)
        && record.timeline == Some(history.end.timeline)
        && record.position.is_some_and(|position| history.contains(position))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::postgresql::wal::{History, Lsn, Position};

    /// kiki is the primary on timeline 2, and has acknowledged commits up to 200.
    fn record(standbys: &str) -> Record {
        let value =
            format!("primary=kiki standbys={standbys} term=7 origin=kiki-1 timeline=2 position=2:0/C8");
        Record::decode("pg-sync:3:9", &value).unwrap().1
    }

    fn history(timeline: u32, lsn: u64) -> History {
        History::new(Position { timeline, lsn: Lsn(lsn) }, "")
    }

    proptest::proptest! {
        #[test]
        fn any_error_fits_in_an_attribute_and_is_read_back(error in "[%^'\"`$\\\\ a\\n\u{85}é]{0,700}") {
            let (outcome, is_forbidden) = (Outcome::new(u64::MAX, Some(&error)), |c: char| c.is_control() || "\"'`$\\".contains(c));
            let value = outcome.encode();
            assert!(value.len() <= MAX_BYTES && !value.contains(is_forbidden), "{value}");
            assert!(error.chars().count() > 50 || outcome.error.as_ref() == Some(&error));
            assert_eq!(Outcome::decode(&value), Some(outcome));
        }
    }

    #[test]
    fn a_task_holds_only_for_its_term_and_its_role() {
        let check = |work, term, server: &str, is_primary| {
            Task { id: 1, term: Some(term), work }.check(Some(&record("lala")), &server.into(), is_primary)
        };
        let (restore, bindir) = (Work::Restore { target: None, timeline: None }, "/new".to_owned());
        assert_eq!(check(Work::Discard, 7, "lala", false), Ok(()));
        assert_eq!(check(Work::Discard, 6, "lala", false), Err(Refusal::OtherTerm));
        assert_eq!(check(Work::Discard, 7, "kiki", false), Err(Refusal::IsLastPrimary));
        assert_eq!(check(restore.clone(), 7, "kiki", true), Err(Refusal::IsPrimary));
        assert_eq!(check(restore, 7, "kiki", false), Ok(()));
        assert_eq!(check(Work::CheckUpgrade { bindir: bindir.clone() }, 7, "kiki", true), Ok(()));
        assert_eq!(check(Work::Upgrade { bindir }, 7, "lala", false), Err(Refusal::NotLastPrimary));
    }

    #[test]
    fn r54_data_is_discarded_only_when_the_record_does_not_need_it_and_the_primary_has_every_commit() {
        let may = |standbys, require_standby, history| {
            let primary = Upstream { history, oldest: Lsn(0), checkpoint_timeline: 2 };
            may_discard(&record(standbys), &"lala".into(), require_standby, &primary)
        };
        assert!(may("", false, history(2, 200)));
        assert!(!may("lala", false, history(2, 200)));
        assert!(may("lala", true, history(2, 200)));
        assert!(!may("lala,mimi", true, history(2, 200)));
        assert!(!may("", false, history(2, 199)));
        assert!(!may("", false, history(3, 300)));
    }

    #[test]
    fn r54_only_a_replica_with_every_commit_is_upgraded() {
        let ready = |lsn, is_replaying| {
            let (origin, history) = (Some("kiki-1".to_owned()), Some(history(2, lsn)));
            let replica =
                Replica { has_data: true, origin, history, is_replaying, ..Replica::empty("kiki".into()) };
            is_ready_for_upgrade(&record("lala"), &replica)
        };
        assert_eq!([ready(200, false), ready(200, true), ready(100, true)], [Ok(true), Ok(false), Ok(false)]);
        assert!(matches!(ready(100, false), Err(Refusal::LacksCommits(Objection::Outdated { .. }))));
        assert_eq!(
            is_ready_for_upgrade(&record(""), &Replica::empty("kiki".into())),
            Err(Refusal::NoStandby)
        );
    }
}
