//! The `postgresql` probe: checks that PostgreSQL accepts a login and answers a query.

mod scram;

use tasuki_core::monitor::ProbeError;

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
    rights: Rights::Few,
    run: |order, places| {
        Box::pin(async move { database::run_probe(&order, &places, PORTS, run_dialogue).await })
    },
};

const PORTS: Ports = (5432, 5432);

const VERSION_3: u32 = 3 << 16;
const SSL_REQUEST_CODE: u32 = 80_877_103;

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
        dialogue.quit(message(b'X', b""));
    }
    Ok(())
}

/// Encodes a message: type, length and body.
fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    [&[kind][..], &length(body), body].concat()
}

/// The length field, which counts itself.
fn length(body: &[u8]) -> [u8; 4] {
    u32::try_from(body.len() + 4).unwrap_or(u32::MAX).to_be_bytes()
}

async fn request_tls(dialogue: &mut Dialogue) -> Result<(), String> {
    let ssl_request = SSL_REQUEST_CODE.to_be_bytes();
    dialogue.send_bytes(&[length(&ssl_request), ssl_request].concat()).await?;
    match dialogue.peek::<1>().await? {
        [b'S'] => dialogue.read_bytes(1).await.map(drop),
        [b'N'] => Err("the server does not support TLS".to_owned()),
        [b'E'] => Err(Refusal::parse(&read_message(dialogue).await?.1).message),
        _ => Err(dialogue.wrong_protocol("PostgreSQL").await),
    }
}

/// The type and length of the next message.
async fn peek_header(dialogue: &mut Dialogue) -> Result<(u8, usize), String> {
    let [kind, length @ ..] = dialogue.peek::<5>().await?;
    let length = u32::from_be_bytes(length) as usize;
    // Only rows are long.
    if b"RESZKNTDCIAvGHWcd".contains(&kind) && length >= 4 && (kind == b'D' || length < MAX_RESULT_BYTES) {
        return Ok((kind, length));
    }
    Err(dialogue.wrong_protocol("PostgreSQL").await)
}

async fn read_message(dialogue: &mut Dialogue) -> Result<(u8, Vec<u8>), String> {
    let (kind, length) = peek_header(dialogue).await?;
    Ok((kind, dialogue.read_bytes(length + 1).await?.split_off(5)))
}

/// An `ErrorResponse`.
struct Refusal {
    code: String,
    /// Formatted as PostgreSQL's clients show it.
    message: String,
}

impl Refusal {
    fn parse(body: &[u8]) -> Self {
        let field = |kind: u8| {
            let mut fields = body.split(|byte| *byte == 0);
            let found = fields.find_map(|field| field.strip_prefix(&[kind]));
            String::from_utf8_lossy(found.unwrap_or_default()).into_owned()
        };
        let message = quote_reply(format!("{}: {}", field(b'S'), field(b'M')).as_bytes());
        Self { code: field(b'C'), message }
    }

    /// Whether the user or database was refused, which shows that the server is healthy. "Starting up" and
    /// "too many clients" do not.
    fn is_access_denied(&self) -> bool {
        ["28", "3D"].iter().any(|class| self.code.starts_with(class))
    }
}

/// Logs in. Returns `false` if there is no `user` and the server wants credentials, which counts as healthy.
async fn log_in(dialogue: &mut Dialogue, login: Option<&Login>) -> Result<bool, String> {
    let mut body = VERSION_3.to_be_bytes().to_vec();
    let mut pair = |key: &str, value: &str| {
        for text in [key, value] {
            body.extend(text.as_bytes());
            body.push(0);
        }
    };
    pair("user", login.map_or(DEFAULT_USER, |login| &login.user));
    if let Some(login) = login.filter(|login| !login.database.is_empty()) {
        pair("database", &login.database);
    }
    pair("application_name", "tasuki");
    body.push(0);
    dialogue.send_bytes(&[&length(&body)[..], &body].concat()).await?;
    loop {
        let (kind, body) = read_message(dialogue).await?;
        match (kind, login) {
            (b'R', login) => {
                let (method, more) =
                    body.split_first_chunk::<4>().ok_or("malformed authentication request")?;
                match (u32::from_be_bytes(*method), login) {
                    (0, _) => {}
                    (_, None) => return Ok(false), // it asks for credentials, so it is healthy
                    (method, Some(login)) => authenticate(dialogue, method, more, &login.password).await?,
                }
            }
            (b'E', login) => {
                let refusal = Refusal::parse(&body);
                if login.is_none() && refusal.is_access_denied() {
                    return Ok(false);
                }
                return Err(refusal.message);
            }
            (b'Z', _) => return Ok(true),
            _ => {} // parameters and notices
        }
    }
}

/// Authenticates with the method `method` that the server requested.
async fn authenticate(
    dialogue: &mut Dialogue,
    method: u32,
    more: &[u8],
    password: &[u8],
) -> Result<(), String> {
    let name = match method {
        _ if password.is_empty() => {
            return Err("a password is required: there is no `password_file`".to_owned());
        }
        3 if dialogue.is_private() => {
            return dialogue.send_bytes(&message(b'p', &[password, &[0]].concat())).await;
        }
        10 if more.split(|byte| *byte == 0).any(|name| name == scram::MECHANISM) => {
            return authenticate_scram(dialogue, password).await;
        }
        3 => "in clear text (which needs `tls = true`)",
        5 => "as an MD5 hash",
        _ => "by a method that is not supported",
    };
    Err(format!("the server requires the password {name}; use `scram-sha-256`"))
}

async fn authenticate_scram(dialogue: &mut Dialogue, password: &[u8]) -> Result<(), String> {
    let client = scram::Client::new()?;
    let first = client.first_message();
    let size = u32::try_from(first.len()).unwrap_or_default().to_be_bytes();
    dialogue.send_bytes(&message(b'p', &[scram::MECHANISM, &[0], &size, first.as_bytes()].concat())).await?;
    let asked = scram_step(dialogue, 11).await?;
    let (answer, expected) = client.final_message(asked, password.to_vec()).await?;
    dialogue.send_bytes(&message(b'p', answer.as_bytes())).await?;
    match scram_step(dialogue, 12).await? == expected {
        true => Ok(()),
        false => Err("invalid SCRAM server signature: the server does not know the password".to_owned()),
    }
}

async fn scram_step(dialogue: &mut Dialogue, step: u32) -> Result<String, String> {
    match read_message(dialogue).await? {
        (b'R', body) if body.starts_with(&step.to_be_bytes()) => {
            String::from_utf8(body[4..].to_vec()).map_err(|error| error.to_string())
        }
        (b'E', body) => Err(Refusal::parse(&body).message),
        (_, body) => Err(format!("unexpected message during login: {}", quote_reply(&body))),
    }
}

async fn run_query(dialogue: &mut Dialogue, query: &str) -> Result<(), String> {
    dialogue.send_bytes(&message(b'Q', &[query.as_bytes(), &[0]].concat())).await?;
    loop {
        let (kind, length) = peek_header(dialogue).await?;
        if kind == b'D' && dialogue.bytes_received() + length > MAX_RESULT_BYTES {
            return Ok(());
        }
        match read_message(dialogue).await? {
            (b'E', body) => return Err(Refusal::parse(&body).message),
            (b'G', _) => return Err("the server is waiting for COPY data".to_owned()),
            (b'Z', _) => return Ok(()),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
