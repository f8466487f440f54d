//! The `postgresql` probe: checks that PostgreSQL accepts a login and answers a query.

mod scram;

use tasuki_core::monitor::ProbeError;

use crate::{
    database::{self, ENOUGH, Login, NOBODY},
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
    run: |order, places| Box::pin(async move { database::run_probe(&order, &places, PORTS, converse).await }),
};

const PORTS: Ports = (5432, 5432);

const VERSION_3: u32 = 3 << 16;
const TLS_PLEASE: u32 = 80_877_103;

async fn converse(mut talk: Dialogue, login: Option<Login>) -> Result<(), ProbeError> {
    let login = login.as_ref();
    let at = talk.at().to_owned();
    if talk.wants_tls() {
        talk.step(format!("the TLS request to {at}"), wish_for_tls).await?;
        talk = talk.secured().await?;
    }
    let ready = talk.step(format!("the login at {at}"), |talk| log_in(talk, login)).await?;
    if let Some(login) = login.filter(|login| !login.query.is_empty()) {
        talk.step(format!("the query at {at}"), |talk| ask(talk, &login.query)).await?;
    }
    if ready {
        talk.leave(message(b'X', b""));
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

async fn wish_for_tls(talk: &mut Dialogue) -> Result<(), String> {
    let wish = TLS_PLEASE.to_be_bytes();
    talk.send_bytes(&[length(&wish), wish].concat()).await?;
    match talk.peek::<1>().await? {
        [b'S'] => talk.read_bytes(1).await.map(drop),
        [b'N'] => Err("the server does not support TLS".to_owned()),
        [b'E'] => Err(Refusal::read(&next(talk).await?.1).words),
        _ => Err(talk.strange("PostgreSQL").await),
    }
}

/// The type and length of the next message.
async fn head(talk: &mut Dialogue) -> Result<(u8, usize), String> {
    let [kind, length @ ..] = talk.peek::<5>().await?;
    let length = u32::from_be_bytes(length) as usize;
    // Only rows are long.
    if b"RESZKNTDCIAvGHWcd".contains(&kind) && length >= 4 && (kind == b'D' || length < ENOUGH) {
        return Ok((kind, length));
    }
    Err(talk.strange("PostgreSQL").await)
}

async fn next(talk: &mut Dialogue) -> Result<(u8, Vec<u8>), String> {
    let (kind, length) = head(talk).await?;
    Ok((kind, talk.read_bytes(length + 1).await?.split_off(5)))
}

/// An `ErrorResponse`.
struct Refusal {
    code: String,
    /// Formatted as PostgreSQL's clients show it.
    words: String,
}

impl Refusal {
    fn read(body: &[u8]) -> Self {
        let field = |kind: u8| {
            let mut fields = body.split(|byte| *byte == 0);
            let found = fields.find_map(|field| field.strip_prefix(&[kind]));
            String::from_utf8_lossy(found.unwrap_or_default()).into_owned()
        };
        let words = quote_reply(format!("{}: {}", field(b'S'), field(b'M')).as_bytes());
        Self { code: field(b'C'), words }
    }

    /// Whether the user or database was refused, which shows that the server is healthy. "Starting up" and
    /// "too many clients" do not.
    fn is_personal(&self) -> bool {
        ["28", "3D"].iter().any(|class| self.code.starts_with(class))
    }
}

/// Logs in. Returns `false` if there is no `user` and the server wants credentials, which counts as healthy.
async fn log_in(talk: &mut Dialogue, login: Option<&Login>) -> Result<bool, String> {
    let mut body = VERSION_3.to_be_bytes().to_vec();
    let mut pair = |key: &str, value: &str| {
        for text in [key, value] {
            body.extend(text.as_bytes());
            body.push(0);
        }
    };
    pair("user", login.map_or(NOBODY, |login| &login.user));
    if let Some(login) = login.filter(|login| !login.database.is_empty()) {
        pair("database", &login.database);
    }
    pair("application_name", "tasuki");
    body.push(0);
    talk.send_bytes(&[&length(&body)[..], &body].concat()).await?;
    loop {
        let (kind, body) = next(talk).await?;
        match (kind, login) {
            (b'R', login) => {
                let (way, more) = body.split_first_chunk::<4>().ok_or("malformed authentication request")?;
                match (u32::from_be_bytes(*way), login) {
                    (0, _) => {}
                    (_, None) => return Ok(false), // it asks for credentials, so it is healthy
                    (way, Some(login)) => prove(talk, way, more, &login.password).await?,
                }
            }
            (b'E', login) => {
                let refusal = Refusal::read(&body);
                if login.is_none() && refusal.is_personal() {
                    return Ok(false);
                }
                return Err(refusal.words);
            }
            (b'Z', _) => return Ok(true),
            _ => {} // parameters and notices
        }
    }
}

/// Authenticates with the method `way` that the server requested.
async fn prove(talk: &mut Dialogue, way: u32, more: &[u8], password: &[u8]) -> Result<(), String> {
    let name = match way {
        _ if password.is_empty() => {
            return Err("a password is required: there is no `password_file`".to_owned());
        }
        3 if talk.is_private() => return talk.send_bytes(&message(b'p', &[password, &[0]].concat())).await,
        10 if more.split(|byte| *byte == 0).any(|name| name == scram::NAME) => {
            return prove_by_scram(talk, password).await;
        }
        3 => "in clear text (which needs `tls = true`)",
        5 => "as an MD5 hash",
        _ => "by a method that is not supported",
    };
    Err(format!("the server requires the password {name}; use `scram-sha-256`"))
}

async fn prove_by_scram(talk: &mut Dialogue, password: &[u8]) -> Result<(), String> {
    let client = scram::Client::new()?;
    let first = client.first();
    let size = u32::try_from(first.len()).unwrap_or_default().to_be_bytes();
    talk.send_bytes(&message(b'p', &[scram::NAME, &[0], &size, first.as_bytes()].concat())).await?;
    let asked = scram_step(talk, 11).await?;
    let (answer, expected) = client.answer(asked, password.to_vec()).await?;
    talk.send_bytes(&message(b'p', answer.as_bytes())).await?;
    match scram_step(talk, 12).await? == expected {
        true => Ok(()),
        false => Err("invalid SCRAM server signature: the server does not know the password".to_owned()),
    }
}

async fn scram_step(talk: &mut Dialogue, step: u32) -> Result<String, String> {
    match next(talk).await? {
        (b'R', body) if body.starts_with(&step.to_be_bytes()) => {
            String::from_utf8(body[4..].to_vec()).map_err(|error| error.to_string())
        }
        (b'E', body) => Err(Refusal::read(&body).words),
        (_, body) => Err(format!("unexpected message during login: {}", quote_reply(&body))),
    }
}

async fn ask(talk: &mut Dialogue, query: &str) -> Result<(), String> {
    talk.send_bytes(&message(b'Q', &[query.as_bytes(), &[0]].concat())).await?;
    loop {
        let (kind, length) = head(talk).await?;
        if kind == b'D' && talk.length() + length > ENOUGH {
            return Ok(());
        }
        match next(talk).await? {
            (b'E', body) => return Err(Refusal::read(&body).words),
            (b'G', _) => return Err("the server is waiting for COPY data".to_owned()),
            (b'Z', _) => return Ok(()),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
