//! A session with the local server, over its socket and with peer authentication.

use std::{
    io::{self, ErrorKind, Read as _, Write as _},
    os::unix::net::UnixStream,
    time::Duration,
};

use bytes::BytesMut;
use postgres_protocol::message::frontend;
use serde::de::DeserializeOwned;
use socket2::{Domain, SockAddr, Socket, Type};

use crate::{Error, Result, Stopwatch, fail, parameters::Parameters};

pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// A wait is measured in steps, so that a freeze during a ride-through does not use up its timeout.
const LONGEST_READ: Duration = Duration::from_secs(1);
/// Overrides the defaults of the server, the role and the database that would break a query of the agent.
pub(crate) const SESSION_OPTIONS: &str = "-c default_transaction_isolation=read\\ committed \
     -c default_transaction_read_only=off -c statement_timeout=0 -c lock_timeout=0 -c search_path=pg_catalog \
     -c client_min_messages=warning -c standard_conforming_strings=on -c jit=off -c log_statement=none \
     -c log_duration=off -c log_min_duration_statement=-1 -c log_replication_commands=off -c role=none";
/// Older versions would refuse these as options.
const NEWER_TIMEOUTS: &str = "SELECT set_config(name, '0', false) \
     FROM unnest('{idle_session_timeout,transaction_timeout}'::text[]) name WHERE current_setting(name, true) <> '0'";
const TOO_MANY_CONNECTIONS: &str = "53300";
const CANNOT_CONNECT_NOW: &str = "57P03";

/// The columns of each row, as text. NULL is empty.
pub(crate) type Rows = Vec<Vec<String>>;

#[derive(Debug)]
pub(crate) struct Connection {
    stream: UnixStream,
    received: BytesMut,
    /// The process of this session.
    pub backend: i32,
    /// The statement that is prepared in it.
    prepared: Option<&'static str>,
    /// The answer so far.
    rows: Rows,
    error: Option<Error>,
}

impl Connection {
    /// A WAL sender takes SQL as well as replication commands, and does not count against `max_connections`. Each kind
    /// of session is the fallback of the other.
    pub fn open(parameters: &Parameters, as_sender: bool) -> Result<Self> {
        match Self::log_in(parameters, as_sender) {
            Err(Error::Sql { code, .. }) if code == TOO_MANY_CONNECTIONS => {
                Self::log_in(parameters, !as_sender)
            }
            result => result,
        }
    }

    /// A session that overrides only what keeps a superuser safe, so that it shows the server's own settings.
    pub fn open_with_server_settings(parameters: &Parameters) -> Result<Self> {
        Self::log_in_with(parameters, false, "-c search_path=pg_catalog -c role=none")
    }

    fn log_in(parameters: &Parameters, as_sender: bool) -> Result<Self> {
        let mut this = Self::log_in_with(parameters, as_sender, SESSION_OPTIONS)?;
        this.query(NEWER_TIMEOUTS)?;
        Ok(this)
    }

    fn log_in_with(parameters: &Parameters, as_sender: bool, options: &str) -> Result<Self> {
        let stream = connect(parameters)?;
        let mut this = Self {
            stream,
            received: BytesMut::new(),
            backend: 0,
            prepared: None,
            rows: Vec::new(),
            error: None,
        };
        let startup = [
            ("user", parameters.user.name.as_str()),
            ("database", "postgres"),
            ("application_name", "tasuki"),
            ("options", options),
            ("replication", if as_sender { "database" } else { "false" }),
        ];
        this.write(|to| frontend::startup_message(startup, to))?;
        this.poll(QUERY_TIMEOUT)?.ok_or(Error::NoResponse)?;
        Ok(this)
    }

    pub fn query(&mut self, sql: &str) -> Result<Rows> {
        self.send(sql)?;
        self.poll(QUERY_TIMEOUT)?.ok_or(Error::NoResponse)
    }

    /// Plans the query only once, as long as no other is run in this way.
    pub fn query_prepared(&mut self, sql: &'static str) -> Result<Rows> {
        if self.prepared != Some(sql) {
            self.prepared = None;
            self.query(&format!("DEALLOCATE ALL; PREPARE sample AS {sql}"))?;
            self.prepared = Some(sql);
        }
        self.query("EXECUTE sample")
    }

    /// Begins a query, whose answer [`Connection::poll`] returns.
    pub fn send(&mut self, sql: &str) -> Result<()> {
        self.write(|to| frontend::query(sql, to))
    }

    fn write(&mut self, encode: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<()> {
        let mut message = BytesMut::new();
        encode(&mut message)?;
        self.stream.write_all(&message).map_err(|_| Error::NotReady)
    }

    /// `None` if the answer is not complete in time.
    pub fn poll(&mut self, limit: Duration) -> Result<Option<Rows>> {
        let mut waited = Stopwatch::default();
        loop {
            while let Some((kind, body)) = self.next_message() {
                match (kind, body.first_chunk::<4>()) {
                    (b'R', Some([0, 0, 0, 0])) => {}
                    (b'R', _) => {
                        return fail("pg_hba.conf does not let the superuser log in by peer authentication");
                    }
                    (b'K', Some(backend)) => self.backend = i32::from_be_bytes(*backend),
                    (b'D', _) => self.rows.push(columns(&body)),
                    (b'E', _) => self.error = Some(error(&body)),
                    // Only this warning tells of a commit whose wait for the standbys was cancelled.
                    (b'N', _) if field(&body, b'F') == "syncrep.c" => self.error = Some(error(&body)),
                    (b'Z', _) => {
                        let rows = std::mem::take(&mut self.rows);
                        return self.error.take().map_or(Ok(Some(rows)), Err);
                    }
                    _ => {}
                }
            }
            let left = limit.saturating_sub(waited.observe(true));
            self.stream.set_read_timeout(Some(left.clamp(Duration::from_millis(1), LONGEST_READ)))?;
            let mut buffer = [0; 4096];
            match self.stream.read(&mut buffer) {
                Ok(length @ 1..) => self.received.extend_from_slice(&buffer[..length]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock && left > LONGEST_READ => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
                // A session that is ended after its login has met a shutdown, a crash or an administrator.
                _ => return Err(self.error.take().filter(|_| self.backend == 0).unwrap_or(Error::NotReady)),
            }
        }
    }

    fn next_message(&mut self) -> Option<(u8, BytesMut)> {
        let [kind, length @ ..] = *self.received.first_chunk::<5>()?;
        let end = (u32::from_be_bytes(length) as usize + 1).max(5);
        (self.received.len() >= end).then(|| (kind, self.received.split_to(end).split_off(5)))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let _it_may_be_gone = self.write(|to| {
            frontend::terminate(to);
            Ok(())
        });
    }
}

/// Checks that the postmaster still takes connections, which an open session does not show.
pub(crate) fn ping(parameters: &Parameters) -> Result<()> {
    let (mut stream, mut request) = (connect(parameters)?, BytesMut::new());
    frontend::ssl_request(&mut request);
    stream.set_read_timeout(Some(QUERY_TIMEOUT))?;
    stream.write_all(&request).and_then(|()| stream.read_exact(&mut [0])).map_err(unreachable)
}

fn connect(parameters: &Parameters) -> Result<UnixStream> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    // This also limits the wait for a full backlog.
    socket.set_write_timeout(Some(QUERY_TIMEOUT))?;
    let path = parameters.socket_directory.join(format!(".s.PGSQL.{}", parameters.port));
    socket.connect(&SockAddr::unix(path)?).map_err(unreachable)?;
    Ok(socket.into())
}

fn unreachable(error: io::Error) -> Error {
    if error.kind() == ErrorKind::WouldBlock { Error::NoResponse } else { Error::NotReady }
}

fn columns(row: &[u8]) -> Vec<String> {
    let (mut rest, mut columns) = (row.get(2..).unwrap_or_default(), Vec::new());
    while let Some((length, after)) = rest.split_first_chunk::<4>() {
        let length = usize::try_from(i32::from_be_bytes(*length)).unwrap_or(0);
        let Some((value, after)) = after.split_at_checked(length) else { break };
        columns.push(String::from_utf8_lossy(value).into_owned());
        rest = after;
    }
    columns
}

fn field(body: &[u8], kind: u8) -> String {
    let found = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[kind]));
    String::from_utf8_lossy(found.unwrap_or_default()).into_owned()
}

fn error(body: &[u8]) -> Error {
    match field(body, b'C') {
        code if code == CANNOT_CONNECT_NOW => Error::NotReady,
        code => Error::Sql { code, message: field(body, b'M') },
    }
}

/// Parses the answer to a query for one JSON value.
pub(crate) fn json<T: DeserializeOwned>(text: &str) -> Result<T> {
    serde_json::from_str(text).or_else(|error| fail(format!("PostgreSQL gave an unexpected answer: {error}")))
}

/// The first column of the first row.
pub(crate) fn first(rows: &Rows) -> &str {
    rows.first().and_then(|row| row.first()).map_or("", String::as_str)
}
