//! Shared by the database probes: their keys, the credentials and the query.

use tasuki_core::{
    config::TypedConfig,
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
    types::BuiltIn,
};

use crate::{
    dialogue::{self, ADDRESS, Dialogue, HOST, Ports, Server, TLS, port},
    password::PASSWORD_FILE,
    slots::BlockingSlots,
    table::{Fault, TEXT, key},
    tls::{CA, VERIFY},
};

/// The user name that is sent when no `user` is configured.
pub(crate) const DEFAULT_USER: &str = "tasuki";
/// Bytes of a query's result after which the probe succeeds without reading the rest.
pub(crate) const MAX_RESULT_BYTES: usize = 1 << 19;

pub(crate) const fn keys(ports: &'static str) -> [BuiltIn; 10] {
    [
        ADDRESS,
        port(ports),
        key(
            "user",
            TEXT,
            "The user to log in as. Without one, the server only has to respond; it may refuse and log the login.",
        ),
        PASSWORD_FILE,
        key("database", TEXT, "The database to log in to, if not the user's own."),
        key("query", TEXT, "A query that must complete without an error. Its result is not checked."),
        TLS,
        HOST,
        CA,
        VERIFY,
    ]
}

pub(crate) fn check(given: &TypedConfig, ports: Ports) -> Result<(), Fault> {
    Server::of(given, ports)?;
    for key in ["user", "password_file", "database", "query"] {
        let text = given.text(key);
        if text.contains('\0') {
            let why = "contains a NUL character".to_owned();
            return Err(Fault { key, why, expected: "text without `\\u0000`" });
        }
        if !text.is_empty() && given.text("user").is_empty() {
            let why = "is never used: there is no `user`".to_owned();
            return Err(Fault { key, why, expected: "`user = \"…\"` as well" });
        }
    }
    Ok(())
}

/// Connects, and runs the database's protocol in `run_protocol`.
pub(crate) async fn run_probe<T: Future<Output = Result<(), ProbeError>>>(
    request: &ProbeRequest,
    slots: &BlockingSlots,
    ports: Ports,
    run_protocol: impl FnOnce(Dialogue, Option<Login>) -> T,
) -> Result<ProbeOutput, ProbeError> {
    dialogue::run_dialogue(request, slots, ports, |dialogue| run_protocol(dialogue, Login::of(&request.what)))
        .await
}

/// Credentials and query. Holds the password: never print it.
pub(crate) struct Login {
    pub(crate) user: String,
    pub(crate) password: Vec<u8>,
    pub(crate) database: String,
    pub(crate) query: String,
}

impl Login {
    /// `None` if no user is configured.
    pub(crate) fn of(given: &TypedConfig) -> Option<Self> {
        let text = |key| given.text(key).to_owned();
        let password = text("password").into_bytes();
        let login = Self { user: text("user"), password, database: text("database"), query: text("query") };
        Some(login).filter(|login| !login.user.is_empty())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::dialogue::mock::{LIMIT, probe_request, text};

    #[test]
    fn settings_that_cannot_be_used_are_refused_before_anybody_looks() {
        let check = |own: &[(&str, &str)]| {
            let own: Vec<_> = own.iter().map(|(key, value)| (*key, text(value))).collect();
            let request = probe_request("postgresql", ([10, 1, 0, 1], 5432).into(), &own, LIMIT);
            check(&request.what, (1, 1)).map_err(|fault| fault.key)
        };
        assert_eq!(check(&[]), Ok(()));
        assert_eq!(check(&[("user", "watch"), ("query", "SELECT 1")]), Ok(()));
        assert_eq!(check(&[("query", "SELECT 1")]), Err("query"));
        assert_eq!(check(&[("password_file", "/etc/tasuki/db")]), Err("password_file"));
        assert_eq!(check(&[("user", "a\0b")]), Err("user"));
    }
}
