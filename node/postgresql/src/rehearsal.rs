//! The action `rehearse`: what would stop the next start, or the next failover, although everything runs now. Running
//! servers keep their old settings and their open sessions, so only a fresh read and a new login show that.
//!
//! It changes nothing in the database or its directories. It prints `unstartable: TEXT` for a fault that would stop the
//! next start, `failed: TEXT` for another that lasts until an operator repairs it, `unknown: TEXT` if it cannot tell, and
//! nothing for a server that is starting or stopping.

mod logins;
mod slots;

use std::{
    fmt,
    io::{self, Write as _},
    thread,
    time::Duration,
};

use tasuki_core::postgresql::hba;

use self::{logins::Logins, slots::Waiting};
use crate::{
    Error, Result,
    connection::Connection,
    fail, files,
    parameters::{Environment, Parameters},
    postgres::Postgres,
    runtime::{Runtime, open_file},
    until,
};

const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
/// The error itself may quote a secret, such as an LDAP password. Before version 16, the view has no `file_name`.
const HBA_MISTAKE: &str = "SELECT coalesce(to_jsonb(rules) ->> 'file_name', current_setting('hba_file')), line_number \
     FROM pg_hba_file_rules rules WHERE type IS NULL LIMIT 1";
/// The classes of SQLSTATE that refuse a user or a database: authorization, no such database, privileges, and a database
/// that allows no connections.
const REFUSALS: [&str; 4] = ["28", "3D", "42", "55000"];
const CORRECT_DISABLED_LINE: &str =
    "correct that line, remove Tasuki's marks, and reload PostgreSQL (TSK-1962)";

struct Finding {
    has_failed: bool,
    stops_start: bool,
    what: String,
    remedy: &'static str,
}

impl Finding {
    fn failed(what: String, remedy: &'static str) -> Self {
        Self { has_failed: true, stops_start: false, what, remedy }
    }

    fn unstartable(why: &str, remedy: &'static str) -> Self {
        Self { stops_start: true, ..Self::failed(format!("PostgreSQL would not start: {why}"), remedy) }
    }

    fn unknown(what: String, remedy: &'static str) -> Self {
        Self { has_failed: false, stops_start: false, what, remedy }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome = match (self.stops_start, self.has_failed) {
            (true, _) => "unstartable",
            (_, true) => "failed",
            _ => "unknown",
        };
        write!(f, "{outcome}: {}; {}", self.what.replace([';', '\n'], ","), self.remedy)
    }
}

pub(crate) fn run(parameters: &Parameters, runtime: &Runtime, environment: &Environment) -> Result<()> {
    let (password, notes) = (parameters.password()?, open_file(environment, "rehearsal")?);
    // A rehearsal that waits for a hung disk cannot be killed, so later ones must not join it.
    if !until(LOCK_TIMEOUT, || notes.try_lock().is_ok()) {
        return fail("an earlier rehearsal has not ended");
    }
    let (earlier, mut waiting) = (Waiting::read(&notes), Waiting::default());
    let targets = environment.get("TASUKI_LOGIN_TARGETS").map_or("", String::as_str);
    let findings = parameters.as_user(|| {
        let postgres = Postgres::new(parameters, runtime);
        if !postgres.has_data() || postgres.is_foreign() {
            return Ok(Vec::new());
        }
        let (logins, session) = thread::scope(|scope| {
            let session = scope.spawn(|| Connection::open(parameters, false));
            (Logins::try_all(parameters, targets, &password), session.join().unwrap_or(Err(Error::NotReady)))
        });
        let mut findings = logins.findings();
        let hba_file = hba_file(&postgres).map_err(|mistake| findings.extend(mistake)).ok();
        findings.extend(postgres.disabled_line().map(|what| Finding::failed(what, CORRECT_DISABLED_LINE)));
        match session {
            Ok(mut session) => {
                // An answer also shows that the server has run throughout the logins.
                if let Ok(rows) = session.query(HBA_MISTAKE) {
                    findings
                        .extend(rows.iter().filter_map(|row| Some(hba_mistake(row.first()?, row.get(1)?))));
                    findings.extend(logins.closed_here(parameters));
                }
                waiting = earlier.update(&postgres, &mut session, logins.slots_of_primary.as_deref());
                findings.extend(waiting.findings());
            }
            Err(error) => {
                findings.extend(hba_file.as_deref().and_then(unloaded_hba_mistake));
                findings.extend(local_login(&error));
            }
        }
        Ok(findings)
    })?;
    waiting.write(&notes)?;
    Ok(findings.iter().try_for_each(|finding| writeln!(io::stdout(), "{finding}"))?)
}

/// Lets PostgreSQL read its settings as a start does, and returns the path of pg_hba.conf.
fn hba_file(postgres: &Postgres<'_>) -> Result<String, Option<Finding>> {
    let ask = || postgres.parameters.configured_value("hba_file");
    // A rewind or a base backup may be replacing the files.
    match ask().or_else(|_| ask()) {
        Ok(file) => Ok(file),
        Err(Error::Failed(why)) if postgres.has_data() => Err(why.strip_prefix("postgres: ").map(|why| {
            // The token may be a part of a password.
            let why = why.split(", near token").next().unwrap_or_default();
            Finding::unstartable(why, "correct its configuration file")
        })),
        // `validate-all` reports a missing program.
        Err(_) => Err(None),
    }
}

fn hba_mistake(file: &str, line: &str) -> Finding {
    Finding::unstartable(&format!("line {line} of {file} is invalid"), "correct that line")
}

/// Only a running server can parse the file. Without one, this finds the plain mistakes.
fn unloaded_hba_mistake(file: &str) -> Option<Finding> {
    let text = files::read(file.as_ref()).ok()??;
    hba::mistake(&text)?;
    let index = text.lines().position(|line| hba::mistake(line).is_some())?;
    Some(hba_mistake(file, &(index + 1).to_string()))
}

fn local_login(error: &Error) -> Option<Finding> {
    let what = format!("a new login over the local socket fails: {error}");
    let remedy = "let the superuser log in to the database postgres, by peer authentication";
    match error {
        Error::NotReady => None,
        Error::Failed(_) => Some(Finding::failed(what, remedy)),
        Error::Sql { code, .. } if REFUSALS.iter().any(|class| code.starts_with(class)) => {
            Some(Finding::failed(what, remedy))
        }
        _ => Some(Finding::unknown(what, "see PostgreSQL's log")),
    }
}
