//! The local PostgreSQL server. Everything here runs as the database's user.
//!
//! | in `directory` | holds |
//! |---|---|
//! | `data/` | the database, with the files of [`InData`] |
//! | `data.tasuki-new/` | an unfinished `initdb` or base backup |
//! | `data.tasuki-upgrade/`, `work.tasuki-upgrade/` | the result of `pg_upgrade` until it is installed, and its working directory |
//! | `kept/TIME-WHAT/` | whatever a rewind or a base backup replaced; never deleted by the agent |
//! | `unarchived/` | WAL that a former primary has yet to archive, and placeholders of skipped timelines |
//! | `log/`, `pgpass`, `kept-wal`, and the files of [`Marker`] | |

mod archive;
mod configuration;
mod evidence;
mod log;
mod mistakes;
mod permission;
mod process;
mod replace;
mod restore;
mod role;
mod slots;
mod space;
mod timeline_switch;
mod upgrade;
mod upstream;

use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;

pub(crate) use self::{
    archive::{archive_leftovers, check_archive_continues},
    evidence::Observation,
    replace::Method,
    restore::check_restore,
    slots::create_logical_slots,
    space::review_kept_wal,
    upgrade::check_upgrade,
};
use crate::{
    Error, Result,
    connection::{Connection, Rows, first, json},
    fail, files,
    parameters::Parameters,
    runtime::Runtime,
};

/// A file beside the data.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Marker {
    /// The operator's requests.
    ForcePromotion,
    ForceRebuild,
    /// It exists until a promotion has finished.
    Promoting,
    /// It exists while the data is inconsistent.
    Rewinding,
    /// It exists during a major upgrade, and holds the term once `pg_upgrade` has finished.
    Upgrading,
}

/// A file that goes with the data, into snapshots and backups too.
#[derive(Clone, Copy, Debug)]
pub(crate) enum InData {
    StandbySignal,
    RecoverySignal,
    Origin,
    Acknowledged,
    /// The term in which that position was noted.
    AcknowledgedIn,
    /// The position that a new copy must reach before its promotion.
    Inherited,
    /// It was the primary, and has followed no other since.
    Demoted,
    /// `create_standby` made it, and it has not streamed since.
    FromBackup,
    /// The declared slots that the agent has created.
    Slots,
}

pub(crate) struct Postgres<'a> {
    pub parameters: &'a Parameters,
    pub runtime: &'a Runtime,
    session: Option<Connection>,
    /// Found once for each start.
    hba_file: Option<PathBuf>,
    progress: evidence::Progress,
}

impl<'a> Postgres<'a> {
    pub fn new(parameters: &'a Parameters, runtime: &'a Runtime) -> Self {
        Self { parameters, runtime, session: None, hba_file: None, progress: evidence::Progress::default() }
    }

    pub fn marker(&self, marker: Marker) -> PathBuf {
        marker.path(self.parameters)
    }

    pub fn file(&self, file: InData) -> PathBuf {
        self.parameters.data.join(file.name())
    }

    pub fn has_data(&self) -> bool {
        self.parameters.data.join("PG_VERSION").exists()
            && ![Marker::Rewinding, Marker::Upgrading].into_iter().any(|marker| self.marker(marker).exists())
    }

    /// Whether Tasuki has never run this database. It stays as it is until it is promoted or replaced.
    pub fn is_foreign(&self) -> bool {
        // A disk that fails does not make it foreign.
        let is_missing = |file: PathBuf| file.try_exists().is_ok_and(|exists| !exists);
        is_missing(self.file(InData::Origin))
            && is_missing(self.parameters.config_directory.join(configuration::SETTINGS_FILE))
            && self.has_data()
            && self.runtime.started().is_none()
            && !self.has_own_options()
    }

    /// Whether its last start had the command line of this server's agent.
    fn has_own_options(&self) -> bool {
        let options = self.last_options();
        let name = format!("--cluster_name={}", self.parameters.server);
        self.parameters
            .locations()
            .iter()
            .chain([&name])
            .all(|option| options.contains(&format!("\"{option}\"")))
    }

    /// The command line of its last start.
    fn last_options(&self) -> String {
        files::read(&self.parameters.data.join("postmaster.opts")).ok().flatten().unwrap_or_default()
    }

    pub fn check_no_foreign_server(&self) -> Result<()> {
        if !self.is_foreign() || self.processes().is_empty() {
            return Ok(());
        }
        let data = self.parameters.data.display();
        fail(format!(
            "a PostgreSQL that Tasuki has not started runs in {data}; stop it, or use another directory (TSK-1966)"
        ))
    }

    /// Also if it has crashed.
    pub fn is_primary(&self) -> bool {
        self.starts_writable() && !self.is_foreign()
    }

    /// The signal is missing for a moment while the data is replaced, so it is checked twice.
    fn starts_writable(&self) -> bool {
        let is_standby = || self.file(InData::StandbySignal).exists();
        !is_standby() && self.has_data() && !is_standby()
    }

    /// Runs a query in a session that stays open.
    pub fn query(&mut self, sql: &str) -> Result<Rows> {
        self.in_session(|session| session.query(sql))
    }

    fn in_session(&mut self, query: impl Fn(&mut Connection) -> Result<Rows>) -> Result<Rows> {
        if let Some(mut session) = self.session.take() {
            match query(&mut session) {
                // The session has ended, but the server may be back.
                Err(Error::NotReady) => {}
                answer => return self.keep(session, answer),
            }
        }
        // Only a WAL sender tells a standby's timeline. On the primary it would appear among the standbys.
        let mut session = Connection::open(self.parameters, !self.is_primary())?;
        let answer = query(&mut session);
        self.keep(session, answer)
    }

    fn keep(&mut self, session: Connection, answer: Result<Rows>) -> Result<Rows> {
        self.session = matches!(answer, Ok(_) | Err(Error::Sql { .. })).then_some(session);
        answer
    }

    /// Runs a query for one JSON value.
    pub fn value<T: DeserializeOwned>(&mut self, sql: &str) -> Result<T> {
        json(first(&self.query(sql)?))
    }

    /// Like [`Postgres::value`], for the query of every round.
    pub fn sample<T: DeserializeOwned>(&mut self, sql: &'static str) -> Result<T> {
        json(first(&self.in_session(|session| session.query_prepared(sql))?))
    }

    pub fn disconnect(&mut self) {
        self.session = None;
    }
}

/// The major version of a data directory; 0 if it has no database.
fn version_of(data: &Path) -> Result<u32> {
    Ok(files::read(&data.join("PG_VERSION"))?.and_then(|text| text.trim().parse().ok()).unwrap_or(0))
}

impl Marker {
    pub fn path(self, parameters: &Parameters) -> PathBuf {
        parameters.directory.join(match self {
            Self::ForcePromotion => "force-promotion",
            Self::ForceRebuild => "force-rebuild",
            Self::Promoting => "promoting",
            Self::Rewinding => "rewinding",
            Self::Upgrading => "upgrading",
        })
    }
}

impl InData {
    fn name(self) -> &'static str {
        match self {
            Self::StandbySignal => "standby.signal",
            Self::RecoverySignal => "recovery.signal",
            Self::Origin => "tasuki.origin",
            Self::Acknowledged => "tasuki.acknowledged",
            Self::AcknowledgedIn => "tasuki.acknowledged-in",
            Self::Inherited => "tasuki.inherited",
            Self::Demoted => "tasuki.demoted",
            Self::FromBackup => "tasuki.from-backup",
            Self::Slots => "tasuki.slots",
        }
    }
}
