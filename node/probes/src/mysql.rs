//! The `mysql` probe: checks that MySQL or MariaDB accepts a login and answers a query.
//!
//! Both block a host that has left in the middle of the handshake `max_connect_errors` times. So the probe goes
//! on until the server accepts or refuses a login, even if it knows that the login cannot succeed.

mod auth;

use mysql_common::{
    constants::CapabilityFlags,
    io::ParseBuf,
    packets::{AuthPlugin, AuthSwitchRequest, HandshakePacket, HandshakeResponse, SslRequest},
    proto::MySerialize,
};
use tasuki_core::monitor::ProbeError;

use self::auth::Exchange;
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
    rights: Rights::UNPRIVILEGED,
    run: |order, places| {
        Box::pin(async move { database::run_probe(&order, &places, PORTS, run_dialogue).await })
    },
};

const PORTS: Ports = (3306, 3306);

/// Protocol 4.1 with long passwords, transactions and authentication plugins.
const BASELINE: CapabilityFlags = CapabilityFlags::CLIENT_LONG_PASSWORD
    .union(CapabilityFlags::CLIENT_PROTOCOL_41)
    .union(CapabilityFlags::CLIENT_TRANSACTIONS)
    .union(CapabilityFlags::CLIENT_SECURE_CONNECTION)
    .union(CapabilityFlags::CLIENT_PLUGIN_AUTH);
const MAX_PACKET_BYTES: u32 = 1 << 24;
const UTF8MB4_GENERAL_CI: u8 = 45;
/// Selects that collation for the handshake response.
const ASSUMED_VERSION: (u16, u16, u16) = (5, 5, 3);

async fn run_dialogue(mut dialogue: Dialogue, login: Option<Login>) -> Result<(), ProbeError> {
    let login = login.as_ref();
    let at = dialogue.endpoint().to_owned();
    let greeted =
        dialogue.step(format!("the greeting of {at}"), |dialogue| read_greeting(dialogue, login)).await?;
    let Some(greeting) = greeted else { return Ok(()) };
    let mut capabilities = BASELINE;
    let has_database = login.is_some_and(|login| !login.database.is_empty());
    capabilities.set(CapabilityFlags::CLIENT_CONNECT_WITH_DB, has_database);
    let mut secured = Ok(());
    if dialogue.wants_tls() {
        let what = format!("the TLS request to {at}");
        if greeting.capabilities().contains(CapabilityFlags::CLIENT_SSL) {
            capabilities |= CapabilityFlags::CLIENT_SSL;
            let request = encode(1, &SslRequest::new(capabilities, MAX_PACKET_BYTES, UTF8MB4_GENERAL_CI));
            dialogue.step(what, |dialogue| dialogue.send_bytes(&request)).await?;
            (dialogue, secured) = dialogue.start_unverified_tls().await?;
        } else {
            secured = Err(ProbeError::Degraded(format!("{what}: the server does not support TLS")));
        }
    }
    // A server that is not trusted gets no credentials.
    let login = login.filter(|_| secured.is_ok());
    let what = format!("the login at {at}");
    let ready = dialogue.step(what, |dialogue| log_in(dialogue, capabilities, &greeting, login)).await;
    let ready = secured.and(ready)?;
    if let Some(login) = login.filter(|login| !login.query.is_empty()) {
        dialogue.step(format!("the query at {at}"), |dialogue| run_query(dialogue, &login.query)).await?;
    }
    if ready {
        dialogue.quit(packet(0, &[1]));
    }
    Ok(())
}

fn encode(number: u8, message: &impl MySerialize) -> Vec<u8> {
    let mut body = Vec::new();
    message.serialize(&mut body);
    packet(number, &body)
}

/// Encodes a packet with its sequence number.
fn packet(number: u8, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX).to_le_bytes();
    [&length[..3], &[number], body].concat()
}

/// The length of the next packet.
async fn peek_length(dialogue: &mut Dialogue) -> Result<usize, ProbeError> {
    let [a, b, c, _number] = dialogue.peek::<4>().await?;
    Ok(u32::from_le_bytes([a, b, c, 0]) as usize)
}

/// The sequence number and body of the next packet, at most [`MAX_RESULT_BYTES`] bytes.
async fn read_packet(dialogue: &mut Dialogue) -> Result<(u8, Vec<u8>), ProbeError> {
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
    /// The SQLSTATE, whose first two characters are its class. Empty before the handshake.
    state: String,
    /// Formatted as MySQL's clients show it.
    message: String,
}

impl Refusal {
    /// Out of memory, a Galera node that is not ready, and a shutdown.
    const SERVER_FAULTS: [u16; 5] = [1037, 1038, 1041, 1047, 1053];
    const TOO_MANY_CONNECTIONS: u16 = 1040;
    const HOST_NOT_ALLOWED: u16 = 1130;
    /// A full disk, lock conflicts and an expired password.
    const CLIENT_TROUBLE: [u16; 5] = [1021, 1114, 1205, 1213, 1820];

    fn parse(body: &[u8]) -> Option<Self> {
        let (code, message) = body.strip_prefix(&[0xFF])?.split_first_chunk::<2>()?;
        let code = u16::from_le_bytes(*code);
        let split = message.strip_prefix(b"#").and_then(|rest| rest.split_at_checked(5));
        let (state, message) = split.unwrap_or((&[][..], message));
        let state = String::from_utf8_lossy(state).into_owned();
        let shown = if state.is_empty() { String::new() } else { format!(" ({state})") };
        let message = format!("ERROR {code}{shown}: {}", String::from_utf8_lossy(message));
        Some(Self { code, state, message: quote_reply(message.as_bytes()) })
    }

    /// Whether it is about the server's condition rather than this login. MySQL refuses an unknown user with
    /// various errors, depending on a plugin that it picks at random.
    fn is_about_server(&self) -> bool {
        self.code == Self::TOO_MANY_CONNECTIONS || Self::SERVER_FAULTS.contains(&self.code)
    }

    /// A server that refuses a login is running, as for `mysqladmin ping`.
    fn of_login(self) -> ProbeError {
        match Self::SERVER_FAULTS.contains(&self.code) {
            true => ProbeError::Failed(self.message),
            false => ProbeError::Degraded(self.message),
        }
    }

    fn of_query(self) -> ProbeError {
        // Authorization, no database, and an invalid or forbidden query.
        let is_refused = ["28", "3D", "42"].iter().any(|class| self.state.starts_with(class));
        match is_refused || Self::CLIENT_TROUBLE.contains(&self.code) {
            true => ProbeError::Degraded(self.message),
            false => ProbeError::Failed(self.message),
        }
    }
}

/// `None` if the server refuses this host and no `user` is configured.
async fn read_greeting(
    dialogue: &mut Dialogue,
    login: Option<&Login>,
) -> Result<Option<HandshakePacket<'static>>, ProbeError> {
    let (_, body) = read_packet(dialogue).await?;
    match (Refusal::parse(&body), ParseBuf(&body).parse::<HandshakePacket<'_>>(())) {
        (Some(refusal), _) if login.is_none() && refusal.code == Refusal::HOST_NOT_ALLOWED => Ok(None),
        (Some(refusal), _) => Err(refusal.of_login()),
        (None, Ok(greeting)) if greeting.protocol_version() == 10 => Ok(Some(greeting.into_owned())),
        (None, _) => Err(format!("the server does not speak MySQL: {}", quote_reply(&body)).into()),
    }
}

/// Logs in. Returns `false` if there is no `user` and the login was refused, which counts as healthy.
async fn log_in(
    dialogue: &mut Dialogue,
    capabilities: CapabilityFlags,
    greeting: &HandshakePacket<'static>,
    login: Option<&Login>,
) -> Result<bool, ProbeError> {
    let password: &[u8] = login.map_or(&[], |login| &login.password);
    let (is_private, is_tls) = (dialogue.is_private(), capabilities.contains(CapabilityFlags::CLIENT_SSL));
    // A guess: the server asks to switch if the user has another plugin.
    let plugin = match greeting.auth_plugin() {
        Some(AuthPlugin::CachingSha2Password) => AuthPlugin::CachingSha2Password,
        _ => AuthPlugin::MysqlNativePassword,
    };
    let nonce = greeting.nonce();
    let mut exchange = Exchange::new(&plugin, &nonce, password, is_private, is_tls);
    let database = login.map_or("", |login| &login.database);
    let response = HandshakeResponse::new(
        exchange.respond(&nonce),
        ASSUMED_VERSION,
        Some(login.map_or(DEFAULT_USER, |login| &login.user).as_bytes()),
        capabilities.contains(CapabilityFlags::CLIENT_CONNECT_WITH_DB).then_some(database.as_bytes()),
        Some(plugin),
        capabilities,
        None,
        MAX_PACKET_BYTES,
    );
    dialogue.send_bytes(&encode(if is_tls { 2 } else { 1 }, &response)).await?;
    loop {
        let (number, body) = read_packet(dialogue).await?;
        let answer = match (&body[..], Refusal::parse(&body)) {
            (_, Some(refusal)) if refusal.is_about_server() => return Err(refusal.of_login()),
            (_, Some(_)) if login.is_none() => return Ok(false),
            (_, Some(refusal)) => {
                return Err(exchange.obstacle().map_or_else(|| refusal.of_login(), ProbeError::NotRun));
            }
            ([0, ..], _) => return Ok(true),
            ([0xFE, ..], _) => {
                // A request without a name is for the plugin of MySQL 3.23.
                let request = ParseBuf(&body).parse::<AuthSwitchRequest<'_>>(());
                let request = request
                    .unwrap_or_else(|_| AuthSwitchRequest::new(&b"mysql_old_password"[..], Vec::<u8>::new()));
                let nonce = request.plugin_data();
                exchange = Exchange::new(&request.auth_plugin(), nonce, password, is_private, is_tls);
                exchange.respond(nonce)
            }
            ([1, challenge @ ..] | challenge, _) => exchange.respond(challenge),
        };
        if let Some(answer) = answer {
            dialogue.send_bytes(&packet(number.wrapping_add(1), &answer)).await?;
        }
    }
}

async fn run_query(dialogue: &mut Dialogue, query: &str) -> Result<(), ProbeError> {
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
                    Refusal::parse(&body).map_or_else(|| quote_reply(&body).into(), Refusal::of_query)
                );
            }
            0xFB if first => return Err(ProbeError::NotRun("the server requested a local file".to_owned())),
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
