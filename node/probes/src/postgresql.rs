//! The `postgresql` probe: checks that PostgreSQL or PgBouncer accepts a login and answers a query.

use std::io;

use bytes::BytesMut;
use postgres_protocol::{
    authentication::{
        md5_hash,
        sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256},
    },
    message::frontend,
};
use tasuki_core::monitor::ProbeError;
use tokio::task::spawn_blocking;

use crate::{
    database::{self, DEFAULT_USER, Login, MAX_RESULT_BYTES},
    dialogue::{Dialogue, Ports, quote_reply},
    rights::Rights,
    table::ProbeType,
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "postgresql",
    doc: "PostgreSQL answers a login and a query",
    keys: &database::keys("Its port; by default 5432."),
    check: |given| database::check(given, PORTS),
    rights: Rights::UNPRIVILEGED,
    run: |order, places| {
        Box::pin(async move { database::run_probe(&order, &places, PORTS, run_dialogue).await })
    },
};

const PORTS: Ports = (5432, 5432);

/// The codes of authentication requests.
mod auth {
    pub(super) const OK: u32 = 0;
    pub(super) const CLEARTEXT: u32 = 3;
    pub(super) const MD5: u32 = 5;
    pub(super) const SASL: u32 = 10;
    pub(super) const SASL_CONTINUE: u32 = 11;
    pub(super) const SASL_FINAL: u32 = 12;
}

async fn run_dialogue(mut dialogue: Dialogue, login: Option<Login>) -> Result<(), ProbeError> {
    let login = login.as_ref();
    let at = dialogue.endpoint().to_owned();
    if dialogue.wants_tls() {
        dialogue.step(format!("the TLS request to {at}"), request_tls).await?;
        dialogue = dialogue.start_tls().await?;
    }
    let ready = dialogue.step(format!("the login at {at}"), |dialogue| log_in(dialogue, login)).await?;
    if let Some(login) = login.filter(|login| !login.query.is_empty()) {
        dialogue.step(format!("the query at {at}"), |dialogue| run_query(dialogue, &login.query)).await?;
    }
    if ready {
        let mut terminate = BytesMut::new();
        frontend::terminate(&mut terminate);
        dialogue.quit(terminate.to_vec());
    }
    Ok(())
}

async fn send(
    dialogue: &mut Dialogue,
    encode: impl FnOnce(&mut BytesMut) -> io::Result<()>,
) -> Result<(), ProbeError> {
    let mut message = BytesMut::new();
    encode(&mut message).map_err(|error| ProbeError::NotRun(error.to_string()))?;
    dialogue.send_bytes(&message).await
}

async fn request_tls(dialogue: &mut Dialogue) -> Result<(), ProbeError> {
    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    dialogue.send_bytes(&request).await?;
    match dialogue.peek::<1>().await? {
        [b'S'] => dialogue.read_bytes(1).await.map(drop),
        [b'N'] => Err(ProbeError::Degraded("the server does not support TLS".to_owned())),
        [b'E'] => Err(Refusal::parse(&read_message(dialogue).await?.1).of_login()),
        _ => Err(dialogue.wrong_protocol("PostgreSQL").await),
    }
}

/// The type and length of the next message.
async fn peek_header(dialogue: &mut Dialogue) -> Result<(u8, usize), ProbeError> {
    let [kind, length @ ..] = dialogue.peek::<5>().await?;
    let length = u32::from_be_bytes(length) as usize;
    // Only rows are long.
    if b"RESZKNTDCIAvGHWcd".contains(&kind) && length >= 4 && (kind == b'D' || length < MAX_RESULT_BYTES) {
        return Ok((kind, length));
    }
    Err(dialogue.wrong_protocol("PostgreSQL").await)
}

async fn read_message(dialogue: &mut Dialogue) -> Result<(u8, Vec<u8>), ProbeError> {
    let (kind, length) = peek_header(dialogue).await?;
    Ok((kind, dialogue.read_bytes(length + 1).await?.split_off(5)))
}

/// An `ErrorResponse`.
struct Refusal {
    /// The SQLSTATE, whose first two characters are its class.
    code: String,
    /// Formatted as PostgreSQL's clients show it.
    message: String,
}

impl Refusal {
    /// Operator intervention (starting, stopping, recovering), system errors and internal errors.
    const SERVER_FAULTS: &'static [&'static str] = &["57", "58", "XX"];
    /// Insufficient resources, such as `max_connections`.
    const LIMITS: &'static [&'static str] = &["53"];
    /// Authorization, an unknown database or schema, an invalid or forbidden query, and lock conflicts.
    const CLIENT_TROUBLE: &'static [&'static str] = &["28", "3D", "3F", "42", "40", "55P03"];

    fn parse(body: &[u8]) -> Self {
        let field = |kind: u8| {
            let mut fields = body.split(|byte| *byte == 0);
            let found = fields.find_map(|field| field.strip_prefix(&[kind]));
            String::from_utf8_lossy(found.unwrap_or_default()).into_owned()
        };
        let message = quote_reply(format!("{}: {}", field(b'S'), field(b'M')).as_bytes());
        let code = field(b'C');
        // A read-only or inaccessible data file has the code of a missing grant. Treat it as an I/O error.
        let is_storage = matches!(field(b'F').as_str(), "md.c" | "relmapper.c" | "slru.c");
        Self { code: if is_storage && code == "42501" { "58030".to_owned() } else { code }, message }
    }

    fn is_in(&self, classes: &[&str]) -> bool {
        classes.iter().any(|class| self.code.starts_with(class))
    }

    /// A server that refuses a login is running, as for `pg_isready`.
    fn of_login(self) -> ProbeError {
        match self.is_in(Self::SERVER_FAULTS) {
            true => ProbeError::Failed(self.message),
            false => ProbeError::Degraded(self.message),
        }
    }

    /// A query may fail on purpose, for example by dividing by zero on a standby.
    fn of_query(self) -> ProbeError {
        match self.is_in(Self::LIMITS) || self.is_in(Self::CLIENT_TROUBLE) {
            true => ProbeError::Degraded(self.message),
            false => ProbeError::Failed(self.message),
        }
    }
}

/// Logs in. Returns `false` if there is no `user` and the server wants credentials, which counts as healthy.
async fn log_in(dialogue: &mut Dialogue, login: Option<&Login>) -> Result<bool, ProbeError> {
    let mut parameters = vec![("user", login.map_or(DEFAULT_USER, |login| &login.user))];
    if let Some(login) = login.filter(|login| !login.database.is_empty()) {
        parameters.push(("database", login.database.as_str()));
    }
    parameters.push(("application_name", "tasuki"));
    let mut startup = BytesMut::new();
    frontend::startup_message(parameters, &mut startup)
        .map_err(|error| ProbeError::NotRun(error.to_string()))?;
    dialogue.send_bytes(&startup).await?;
    loop {
        let (kind, body) = read_message(dialogue).await?;
        match kind {
            b'R' => {
                let malformed = || ProbeError::Failed("malformed authentication request".to_owned());
                let (method, more) = body.split_first_chunk::<4>().ok_or_else(malformed)?;
                match (u32::from_be_bytes(*method), login) {
                    (auth::OK, _) => {}
                    (_, None) => return Ok(false), // it asks for credentials, so it is healthy
                    (method, Some(login)) => authenticate(dialogue, method, more, login).await?,
                }
            }
            b'E' => {
                let refusal = Refusal::parse(&body);
                if login.is_none()
                    && !refusal.is_in(Refusal::SERVER_FAULTS)
                    && !refusal.is_in(Refusal::LIMITS)
                {
                    return Ok(false);
                }
                return Err(refusal.of_login());
            }
            b'Z' => return Ok(true),
            _ => {} // parameters and notices
        }
    }
}

/// Authenticates with the method that the server requested.
async fn authenticate(
    dialogue: &mut Dialogue,
    method: u32,
    more: &[u8],
    login: &Login,
) -> Result<(), ProbeError> {
    let password = &login.password[..];
    let why = match (method, <[u8; 4]>::try_from(more)) {
        _ if password.is_empty() => "a password is required: there is no `password_file`",
        (auth::CLEARTEXT, _) if dialogue.is_private() => {
            return send(dialogue, |to| frontend::password_message(password, to)).await;
        }
        (auth::MD5, Ok(salt)) => {
            let hash = md5_hash(login.user.as_bytes(), password, salt);
            return send(dialogue, |to| frontend::password_message(hash.as_bytes(), to)).await;
        }
        (auth::SASL, _) if more.split(|byte| *byte == 0).any(|name| name == SCRAM_SHA_256.as_bytes()) => {
            return authenticate_scram(dialogue, password).await;
        }
        (auth::CLEARTEXT, _) => "the server requires the password in clear text, which needs `tls = true`",
        _ => "the server's authentication method is not supported; use `scram-sha-256` or `md5`",
    };
    Err(ProbeError::NotRun(why.to_owned()))
}

async fn authenticate_scram(dialogue: &mut Dialogue, password: &[u8]) -> Result<(), ProbeError> {
    let refused = |error: io::Error| ProbeError::Degraded(error.to_string());
    let mut scram = ScramSha256::new(password, ChannelBinding::unsupported());
    send(dialogue, |to| frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), to)).await?;
    let challenge = read_sasl(dialogue, auth::SASL_CONTINUE).await?;
    // Key derivation is slow by design.
    let derived = spawn_blocking(move || scram.update(&challenge).map(|()| scram)).await;
    let mut scram = derived.map_err(|error| ProbeError::NotRun(error.to_string()))?.map_err(refused)?;
    send(dialogue, |to| frontend::sasl_response(scram.message(), to)).await?;
    let signature = read_sasl(dialogue, auth::SASL_FINAL).await?;
    scram.finish(&signature).map_err(refused)
}

async fn read_sasl(dialogue: &mut Dialogue, step: u32) -> Result<Vec<u8>, ProbeError> {
    match read_message(dialogue).await? {
        (b'R', body) if body.starts_with(&step.to_be_bytes()) => Ok(body[4..].to_vec()),
        (b'E', body) => Err(Refusal::parse(&body).of_login()),
        (_, body) => Err(format!("unexpected message during login: {}", quote_reply(&body)).into()),
    }
}

async fn run_query(dialogue: &mut Dialogue, query: &str) -> Result<(), ProbeError> {
    send(dialogue, |to| frontend::query(query, to)).await?;
    loop {
        let (kind, length) = peek_header(dialogue).await?;
        if kind == b'D' && dialogue.bytes_received() + length > MAX_RESULT_BYTES {
            return Ok(());
        }
        match read_message(dialogue).await? {
            (b'E', body) => return Err(Refusal::parse(&body).of_query()),
            (b'G', _) => return Err(ProbeError::NotRun("the server is waiting for COPY data".to_owned())),
            (b'Z', _) => return Ok(()),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
