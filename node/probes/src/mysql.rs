//! The `mysql` probe: checks that MySQL or MariaDB accepts a login and answers a query.

use ring::digest::{Algorithm, SHA1_FOR_LEGACY_USE_ONLY as SHA1, SHA256, digest};
use tasuki_core::monitor::ProbeError;

use crate::{
    database::{self, DEFAULT_USER, Login, MAX_RESULT_BYTES},
    dialogue::{Dialogue, Ports, quote_reply},
    rights::Rights,
    table::ProbeType,
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "mysql",
    doc: "MySQL or MariaDB answers a login and a query",
    keys: &database::keys("Its port; by default 3306."),
    check: |given| database::check(given, PORTS),
    rights: Rights::Few,
    run: |order, places| {
        Box::pin(async move { database::run_probe(&order, &places, PORTS, run_dialogue).await })
    },
};

const PORTS: Ports = (3306, 3306);

/// Authentication plugins.
const NATIVE_PASSWORD: &str = "mysql_native_password";
const CACHING_SHA2_PASSWORD: &str = "caching_sha2_password";
const CLEAR_PASSWORD: &str = "mysql_clear_password";

/// Capability flags.
mod can {
    pub(super) const CONNECT_WITH_DB: u32 = 1 << 3;
    pub(super) const TLS: u32 = 1 << 11;
    /// Protocol 4.1 with long passwords, transactions and authentication plugins.
    pub(super) const BASELINE: u32 = 1 | 1 << 9 | 1 << 13 | 1 << 15 | 1 << 19;
}

async fn run_dialogue(mut dialogue: Dialogue, login: Option<Login>) -> Result<(), ProbeError> {
    let login = login.as_ref();
    let at = dialogue.endpoint().to_owned();
    let greeted =
        dialogue.step(format!("the greeting of {at}"), |dialogue| read_greeting(dialogue, login)).await?;
    let Some(greeting) = greeted else { return Ok(()) };
    let mut capabilities = can::BASELINE;
    if login.is_some_and(|login| !login.database.is_empty()) {
        capabilities |= can::CONNECT_WITH_DB;
    }
    let mut number = 1;
    if dialogue.wants_tls() {
        capabilities |= can::TLS;
        let what = format!("the TLS request to {at}");
        dialogue.step(what, |dialogue| request_tls(dialogue, &greeting, capabilities)).await?;
        dialogue = dialogue.start_tls().await?;
        number = 2;
    }
    // Attempt a login even without a `user`: servers block hosts that often abort the handshake.
    let what = format!("the login at {at}");
    let ready =
        dialogue.step(what, |dialogue| log_in(dialogue, number, capabilities, &greeting, login)).await?;
    if let Some(login) = login.filter(|login| !login.query.is_empty()) {
        dialogue.step(format!("the query at {at}"), |dialogue| run_query(dialogue, &login.query)).await?;
    }
    if ready {
        dialogue.quit(packet(0, &[1]));
    }
    Ok(())
}

async fn request_tls(dialogue: &mut Dialogue, greeting: &Greeting, capabilities: u32) -> Result<(), String> {
    if greeting.capabilities & can::TLS == 0 {
        return Err("the server does not support TLS".to_owned());
    }
    dialogue.send_bytes(&packet(1, &handshake_prefix(capabilities))).await
}

/// Encodes a packet with its sequence number.
fn packet(number: u8, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX).to_le_bytes();
    [&length[..3], &[number], body].concat()
}

/// The length of the next packet.
async fn peek_length(dialogue: &mut Dialogue) -> Result<usize, String> {
    let [a, b, c, _number] = dialogue.peek::<4>().await?;
    Ok(u32::from_le_bytes([a, b, c, 0]) as usize)
}

/// The sequence number and body of the next packet, at most [`MAX_RESULT_BYTES`] bytes.
async fn read_packet(dialogue: &mut Dialogue) -> Result<(u8, Vec<u8>), String> {
    let length = peek_length(dialogue).await?;
    if length == 0 || length > MAX_RESULT_BYTES {
        return Err(dialogue.wrong_protocol("MySQL").await);
    }
    let mut packet = dialogue.read_bytes(4 + length).await?;
    let body = packet.split_off(4);
    Ok((packet[3], body))
}

/// An error packet.
struct Refusal {
    code: u16,
    /// Formatted as MySQL's clients show it.
    message: String,
}

impl Refusal {
    fn parse(body: &[u8]) -> Option<Self> {
        let (code, message) = body.strip_prefix(&[0xFF])?.split_first_chunk::<2>()?;
        let code = u16::from_le_bytes(*code);
        let (state, message) = match message.strip_prefix(b"#").and_then(|rest| rest.split_at_checked(5)) {
            Some((state, message)) => (format!(" ({})", String::from_utf8_lossy(state)), message),
            None => (String::new(), message),
        };
        let message = format!("ERROR {code}{state}: {}", String::from_utf8_lossy(message));
        Some(Self { code, message: quote_reply(message.as_bytes()) })
    }

    /// Whether the user or the client's host was refused, which shows that the server is healthy.
    fn is_access_denied(&self) -> bool {
        [1044, 1045, 1130, 1698].contains(&self.code)
    }
}

/// The server's handshake packet.
struct Greeting {
    capabilities: u32,
    /// The nonce for the password proof.
    nonce: Vec<u8>,
}

/// `None` if the server refuses this host and no `user` is configured.
async fn read_greeting(dialogue: &mut Dialogue, login: Option<&Login>) -> Result<Option<Greeting>, String> {
    let (_, body) = read_packet(dialogue).await?;
    match Refusal::parse(&body) {
        Some(refusal) if login.is_none() && refusal.is_access_denied() => Ok(None),
        Some(refusal) => Err(refusal.message),
        None => match parse_greeting(&body) {
            Some(greeting) => Ok(Some(greeting)),
            None => Err(format!("the server does not speak MySQL: {}", quote_reply(&body))),
        },
    }
}

fn parse_greeting(body: &[u8]) -> Option<Greeting> {
    let rest = body.strip_prefix(&[10])?; // the version of the protocol
    let end = rest.iter().position(|byte| *byte == 0)?;
    let (_thread, rest) = rest[end + 1..].split_at_checked(4)?;
    let (begin, rest) = rest.split_at_checked(8)?;
    let (facts, rest) = rest.split_at_checked(19)?;
    let can = u32::from_le_bytes([facts[1], facts[2], facts[6], facts[7]]);
    Some(Greeting { capabilities: can, nonce: [begin, rest.get(..12)?].concat() })
}

/// The fixed start of the handshake response. On its own, it is the TLS request.
fn handshake_prefix(capabilities: u32) -> Vec<u8> {
    let most: u32 = 1 << 24;
    let utf8 = 45;
    [&capabilities.to_le_bytes()[..], &most.to_le_bytes(), &[utf8], &[0; 23]].concat()
}

/// Logs in. Returns `false` if there is no `user` and access was denied, which counts as healthy.
async fn log_in(
    dialogue: &mut Dialogue,
    number: u8,
    capabilities: u32,
    greeting: &Greeting,
    login: Option<&Login>,
) -> Result<bool, String> {
    let password: &[u8] = login.map_or(&[], |login| &login.password);
    // A guess: the server asks to switch if the user has another plugin.
    let proof = auth_response(dialogue, NATIVE_PASSWORD, &greeting.nonce, password)?;
    let mut body = handshake_prefix(capabilities);
    let text = |body: &mut Vec<u8>, text: &str| {
        body.extend(text.as_bytes());
        body.push(0);
    };
    text(&mut body, login.map_or(DEFAULT_USER, |login| &login.user));
    body.push(u8::try_from(proof.len()).unwrap_or_default());
    body.extend(proof);
    if capabilities & can::CONNECT_WITH_DB != 0 {
        text(&mut body, login.map_or("", |login| &login.database));
    }
    text(&mut body, NATIVE_PASSWORD);
    dialogue.send_bytes(&packet(number, &body)).await?;
    loop {
        let (number, body) = read_packet(dialogue).await?;
        let answer = match (&body[..], Refusal::parse(&body)) {
            (_, Some(refusal)) if login.is_none() && refusal.is_access_denied() => return Ok(false),
            (_, Some(refusal)) => return Err(refusal.message),
            ([0, ..], _) => return Ok(true),
            ([1, 3], _) => continue, // fast authentication succeeded
            // Not in the server's cache, as after a restart: it needs the password itself.
            ([1, 4], _) => auth_response(dialogue, CLEAR_PASSWORD, &[], password)?,
            ([0xFE, rest @ ..], _) => {
                let mut parts = rest.splitn(2, |byte| *byte == 0);
                let plugin = String::from_utf8_lossy(parts.next().unwrap_or_default()).into_owned();
                let given = parts.next().unwrap_or_default();
                auth_response(dialogue, &plugin, given.strip_suffix(&[0]).unwrap_or(given), password)?
            }
            _ => return Err(format!("unexpected message during login: {}", quote_reply(&body))),
        };
        dialogue.send_bytes(&packet(number.wrapping_add(1), &answer)).await?;
    }
}

fn insecure_plugin_message(plugin: &str) -> String {
    format!(
        "the server requires {plugin}, which would expose the password: use `tls = true`, or its socket path as `address`"
    )
}

/// The authentication data for the plugin `plugin`.
fn auth_response(
    dialogue: &Dialogue,
    plugin: &str,
    number: &[u8],
    password: &[u8],
) -> Result<Vec<u8>, String> {
    let known = |one: &'static Algorithm, parts: &[&[u8]]| digest(one, &parts.concat());
    let mixed = |one: &[u8], other: &[u8]| -> Vec<u8> {
        one.iter().zip(other).map(|(one, other)| one ^ other).collect()
    };
    match plugin {
        _ if password.is_empty() => Ok(Vec::new()),
        NATIVE_PASSWORD => {
            let once = known(&SHA1, &[password]);
            let twice = known(&SHA1, &[once.as_ref()]);
            Ok(mixed(once.as_ref(), known(&SHA1, &[number, twice.as_ref()]).as_ref()))
        }
        // On an unencrypted connection, `CACHING_SHA2_PASSWORD` would work only until the server restarts.
        CACHING_SHA2_PASSWORD | CLEAR_PASSWORD if !dialogue.is_private() => {
            Err(insecure_plugin_message(plugin))
        }
        CACHING_SHA2_PASSWORD => {
            let once = known(&SHA256, &[password]);
            let twice = known(&SHA256, &[once.as_ref()]);
            Ok(mixed(once.as_ref(), known(&SHA256, &[twice.as_ref(), number]).as_ref()))
        }
        CLEAR_PASSWORD => Ok([password, &[0]].concat()),
        _ => Err(format!(
            "the authentication plugin {plugin:?} is not supported; use {NATIVE_PASSWORD} or {CACHING_SHA2_PASSWORD}"
        )),
    }
}

async fn run_query(dialogue: &mut Dialogue, query: &str) -> Result<(), String> {
    dialogue.send_bytes(&packet(0, &[&[3][..], query.as_bytes()].concat())).await?;
    let mut ends = 0; // of the columns, and of the rows
    let mut first = true;
    while ends < 2 {
        if dialogue.bytes_received() + peek_length(dialogue).await? > MAX_RESULT_BYTES && !first {
            return Ok(());
        }
        let (_, body) = read_packet(dialogue).await?;
        match body[0] {
            0xFF => {
                return Err(
                    Refusal::parse(&body).map_or_else(|| quote_reply(&body), |refusal| refusal.message)
                );
            }
            0xFB if first => return Err("the server requested a local file".to_owned()),
            0 if first => return Ok(()), // nothing to read
            0xFE if body.len() < 9 => ends += 1,
            _ => {}
        }
        first = false;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
