//! New logins with the replication role. A server also logs in to itself: if it refuses everybody, it must not be the
//! only one without a finding.

use std::{
    collections::BTreeMap,
    io::ErrorKind,
    net::{SocketAddr, TcpStream},
    thread,
    time::Duration,
};

use tasuki_core::{ids::ServerName, postgresql::hba::ROLE};

use super::Finding;
use crate::{parameters::Parameters, peers};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Parts of the errors of a server that is starting or stopping.
const TRANSIENT: [&str; 7] = [
    "the database system is",
    "terminating connection",
    "closed the connection",
    "Connection refused",
    "Connection reset",
    "EOF detected",
    "unexpected eof",
];
/// Parts of the errors that last, with their remedies; the first match counts. `psql` shows no SQLSTATE for a login, so
/// these are names where possible, which a server does not translate.
const LASTING: [(&[&str], &str); 6] = [
    (
        &["certificate", "does not support SSL"],
        "correct `sslmode`, `sslrootcert` or that server's TLS settings",
    ),
    (&["pg_hba.conf"], "give all instances the same `sslmode`, and reload pg_hba.conf there"),
    (
        &["pg_read_binary_file", "pg_ls_dir", "pg_control_"],
        "on the primary, grant EXECUTE on that function to tasuki_replication",
    ),
    (&["walsender", "WAL sender"], "on the primary, run ALTER ROLE tasuki_replication REPLICATION"),
    (&["\"postgres\""], "on the primary, run GRANT CONNECT ON DATABASE postgres TO tasuki_replication"),
    (&[ROLE], "let the role tasuki_replication log in with the password in `password_file`"),
];

enum Login {
    /// With the server's valid logical slots.
    Accepted(Vec<String>),
    /// Nothing listens on any of its addresses.
    Closed,
    Error(String),
}

#[derive(Default)]
pub(super) struct Logins {
    /// The servers that gave each error.
    errors: BTreeMap<String, Vec<String>>,
    is_closed_here: bool,
    /// `None` unless a primary has answered.
    pub slots_of_primary: Option<Vec<String>>,
}

impl Logins {
    /// Each line of `targets` is `SERVER ROLE ADDRESS…`.
    pub fn try_all(parameters: &Parameters, targets: &str, password: &str) -> Self {
        let mut all = Self::default();
        thread::scope(|scope| {
            let begun = targets.lines().filter_map(|line| {
                let mut words = line.split(' ');
                let (server, is_primary) = (ServerName::new(words.next()?), words.next()? == "primary");
                // A server that is never promoted need not accept a login.
                let is_needed = is_primary || !parameters.policy.asynchronous.contains(&server);
                is_needed.then(|| (server, is_primary, scope.spawn(|| log_in(parameters, words, password))))
            });
            for (server, is_primary, login) in begun.collect::<Vec<_>>() {
                match login.join() {
                    Ok(Login::Accepted(slots)) if is_primary => all.slots_of_primary = Some(slots),
                    // Another server may have stopped a moment ago. It can tell that itself.
                    Ok(Login::Closed) => all.is_closed_here |= server == parameters.server,
                    Ok(Login::Error(why)) => all.errors.entry(why).or_default().push(server.to_string()),
                    Ok(Login::Accepted(_)) | Err(_) => {}
                }
            }
        });
        all
    }

    pub fn findings(&self) -> Vec<Finding> {
        self.errors.iter().filter_map(|(why, servers)| classify(why, &servers.join(", "))).collect()
    }

    /// It counts only if the local server has been running.
    pub fn closed_here(&self, parameters: &Parameters) -> Option<Finding> {
        self.is_closed_here.then(|| {
            let what = format!("PostgreSQL takes no connections on port {}", parameters.port);
            Finding::failed(what, "correct `listen_addresses` and restart it, or open the firewall")
        })
    }
}

/// Like a failover, it uses the first address that answers.
fn log_in<'a>(parameters: &Parameters, addresses: impl Iterator<Item = &'a str>, password: &str) -> Login {
    let mut login = Login::Closed;
    for address in addresses.filter_map(|address| address.parse().ok()) {
        match TcpStream::connect_timeout(&SocketAddr::new(address, parameters.port), CONNECT_TIMEOUT)
            .map(drop)
        {
            Ok(()) => {
                return peers::try_logins(parameters, address, password).map_or_else(
                    |error| Login::Error(cause(&error.to_string()).to_owned()),
                    Login::Accepted,
                );
            }
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => {}
            Err(_) => login = Login::Error(format!("port {} cannot be reached", parameters.port)),
        }
    }
    login
}

/// An error of `psql` without the address, so that equal errors of several servers make one finding.
fn cause(error: &str) -> &str {
    let error = error.trim_start_matches("psql: ");
    let after_address =
        error.strip_prefix("connection to server at ").and_then(|rest| rest.split_once(" failed: "));
    after_address.map_or(error, |(_, why)| why).trim_start_matches("FATAL:").trim()
}

fn classify(why: &str, servers: &str) -> Option<Finding> {
    let has_any = |parts: &[&str]| parts.iter().any(|part| why.contains(part));
    let what = format!("a new login to {servers} fails: {why}");
    // The error of a connection limit names the role too.
    let lasting = LASTING.iter().find(|(parts, _)| has_any(parts) && !why.contains("too many"));
    (!has_any(&TRANSIENT)).then(|| match lasting {
        Some((_, remedy)) => Finding::failed(what, remedy),
        None => Finding::unknown(what, "if this lasts, check the firewall and PostgreSQL's log there"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_error_that_lasts_is_a_failure() {
        for (error, has_failed) in [
            ("FATAL:  the database system is shutting down", None),
            ("SSL error: unexpected eof while reading", None),
            ("FATAL:  too many connections for role \"tasuki_replication\"", Some(false)),
            (
                "FATAL:  number of requested standby connections exceeds max_wal_senders (currently 4)",
                Some(false),
            ),
            ("timeout expired", Some(false)),
            ("SSL error: certificate verify failed", Some(true)),
            ("FATAL:  permission denied to start WAL sender", Some(true)),
            ("FATAL:  ユーザー\"tasuki_replication\"のパスワード認証に失敗しました", Some(true)),
        ] {
            let error = format!("psql: connection to server at \"10.0.0.1\", port 5432 failed: {error}");
            assert_eq!(classify(cause(&error), "kiki").map(|it| it.has_failed), has_failed, "{error}");
        }
    }
}
