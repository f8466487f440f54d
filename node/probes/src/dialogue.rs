//! Shared by the probes of network services: the server's address, TLS, and a dialogue with bounded replies.
//! Failure messages quote the server, even if its reply is incomplete.

use std::{
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tasuki_core::{
    config::{TypedConfig, ValueKind},
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
    types::{AttributeKind, BuiltIn, Preset},
};
use tasuki_system::running_timeout::within;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpStream, UnixStream},
};

use crate::{
    current_step::CurrentStep,
    slots::BlockingSlots,
    sockets,
    table::{Fault, TEXT, key},
    tls::{self, CA, Connector, Trust, VERIFY},
};

/// Maximum bytes received in one dialogue.
const MAX_RECEIVED_BYTES: usize = 1 << 20;
/// Maximum characters of a reply in a message.
const MAX_QUOTED: usize = 200;
/// How long to wait for text that is needed only for a message.
const QUOTE_WAIT: Duration = Duration::from_millis(500);
/// How long the server has to close the connection after our goodbye.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) const ADDRESS: BuiltIn = BuiltIn {
    required: true,
    ..key("address", TEXT, "The server: its address, its name, or the path of its socket.")
};
pub(crate) const REMOTE_ADDRESS: BuiltIn =
    BuiltIn { doc: "The server: its address, or its name.", ..ADDRESS };
pub(crate) const TLS: BuiltIn = BuiltIn {
    default: Preset::Flag(false),
    ..key("tls", AttributeKind::Value(ValueKind::Boolean), "Whether to connect with TLS.")
};
pub(crate) const HOST: BuiltIn =
    key("host", TEXT, "The name that the certificate must match, if it differs from `address`.");

pub(crate) const fn port(doc: &'static str) -> BuiltIn {
    BuiltIn { range: Some((1, 65535)), ..key("port", AttributeKind::Value(ValueKind::Integer), doc) }
}

/// The keys of a service with one default port for plain text and another for TLS.
pub(crate) const fn keys(ports: &'static str) -> [BuiltIn; 6] {
    [ADDRESS, port(ports), TLS, HOST, CA, VERIFY]
}

/// A protocol's default ports, without and with TLS. 0 means that `port` is required.
pub(crate) type Ports = (u16, u16);

/// A server's address and TLS settings.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    pub(crate) address: String,
    pub(crate) port: u16,
    tls: bool,
    /// The name that the certificate must match.
    name: String,
    trust: Trust,
}

impl Server {
    pub(crate) fn of(given: &TypedConfig, (plain, secure): Ports) -> Result<Self, Fault> {
        let text = |key| Some(given.text(key)).filter(|text| !text.is_empty()).map(ToOwned::to_owned);
        let address = given.text("address");
        if given.number("port").is_none() && plain == 0 && !address.starts_with('/') {
            let why = "is missing".to_owned();
            return Err(Fault { key: "port", why, expected: "a port, such as `port = 22`" });
        }
        if !is_host(address) && !address.starts_with('/') {
            return Err(Fault {
                key: "address",
                why: "is not an IP address, a host name or a socket path".to_owned(),
                expected: "`10.1.0.88` or `db.example.com`, and `port` for the port",
            });
        }
        let tls = given.flag("tls");
        if tls && address.starts_with('/') {
            let why = "is a Unix socket, which does not use TLS".to_owned();
            return Err(Fault { key: "address", why, expected: "an address or a name, or no `tls`" });
        }
        for key in ["host", "ca", "verify"] {
            if text(key).is_some() && !tls {
                let why = "is never used: there is no `tls = true`".to_owned();
                return Err(Fault { key, why, expected: "`tls = true` as well" });
            }
        }
        let host = text("host");
        if host.as_deref().is_some_and(|host| !is_host(host)) {
            let why = "is not a valid host name".to_owned();
            return Err(Fault { key: "host", why, expected: "a name such as `db.example.com`" });
        }
        let usual = if tls { secure } else { plain };
        Ok(Self {
            port: given.number("port").and_then(|port| u16::try_from(port).ok()).unwrap_or(usual),
            name: host.unwrap_or_else(|| address.to_owned()),
            address: address.to_owned(),
            tls,
            trust: Trust::of(given)?,
        })
    }

    /// Like [`Self::of`], but refuses a Unix socket.
    pub(crate) fn remote(given: &TypedConfig, ports: Ports) -> Result<Self, Fault> {
        let server = Self::of(given, ports)?;
        if server.address.starts_with('/') {
            let why = "is a path, but this protocol has no Unix socket".to_owned();
            return Err(Fault { key: "address", why, expected: "the address or the name of a server" });
        }
        Ok(server)
    }

    /// Whether the connection uses TLS or a Unix socket.
    pub(crate) fn is_private(&self) -> bool {
        self.tls || self.address.starts_with('/')
    }

    /// `host:port` or the socket path, for messages.
    pub(crate) fn endpoint(&self) -> String {
        match &self.address {
            path if path.starts_with('/') => path.clone(),
            address if address.contains(':') => format!("[{address}]:{}", self.port),
            address => format!("{address}:{}", self.port),
        }
    }

    async fn connect(&self, limit: Duration) -> Result<Box<dyn Stream>, ProbeError> {
        let failed = |error| sockets::classify(&error);
        if self.address.starts_with('/') {
            return Ok(Box::new(UnixStream::connect(&self.address).await.map_err(failed)?));
        }
        let addresses = sockets::resolve(&self.address, self.port, limit).await?;
        Ok(Box::new(TcpStream::connect(&addresses[..]).await.map_err(failed)?))
    }
}

fn is_host(text: &str) -> bool {
    let letter = |char: char| char.is_ascii_alphanumeric() || "-_.".contains(char);
    text.parse::<IpAddr>().is_ok() || (!text.is_empty() && text.len() < 254 && text.chars().all(letter))
}

/// The error for a setting that was accepted into the configuration but is invalid here.
pub(crate) fn invalid_setting(fault: Fault) -> ProbeError {
    ProbeError::NotRun(format!("`{}` {}", fault.key, fault.why))
}

/// Bytes received and not yet parsed, which a timeout message quotes.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReceiveBuffer(Arc<Mutex<Vec<u8>>>);

impl ReceiveBuffer {
    pub(crate) fn lock_buffer(&self) -> MutexGuard<'_, Vec<u8>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a dialogue with a timeout.
    pub(crate) async fn with_timeout(
        &self,
        limit: Duration,
        doing: &CurrentStep,
        exchange: impl Future<Output = Result<(), ProbeError>>,
    ) -> Result<ProbeOutput, ProbeError> {
        let mut done = false;
        let result = doing.with_timeout(limit, async {
            let result = exchange.await;
            done = true;
            result
        });
        match result.await {
            Err(ProbeError::Failed(why)) if !done && !self.lock_buffer().is_empty() => {
                Err(ProbeError::Failed(format!("{why}, after {}", quote_reply(&self.lock_buffer()))))
            }
            result => result.map(|()| ProbeOutput::default()),
        }
    }
}

/// Quotes bytes for a message, on one line and truncated.
pub(crate) fn quote_reply(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(MAX_QUOTED * 4)]);
    let plain = text.replace(|char: char| char.is_control() || char == char::REPLACEMENT_CHARACTER, " ");
    let one_line = plain.split_whitespace().collect::<Vec<_>>().join(" ");
    format!("{:?}", one_line.chars().take(MAX_QUOTED).collect::<String>())
}

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// A connection to a server, with its receive buffer.
pub(crate) struct Dialogue {
    stream: Box<dyn Stream>,
    tls: Option<Connector>,
    endpoint: String,
    /// TLS is established with a verified server, or this is a Unix socket.
    private: bool,
    current_step: Arc<CurrentStep>,
    buffer: ReceiveBuffer,
    /// Total bytes received.
    bytes_received: usize,
}

/// Connects and runs `run_protocol`, within the request's timeout.
pub(crate) async fn run_dialogue<T: Future<Output = Result<(), ProbeError>>>(
    request: &ProbeRequest,
    slots: &BlockingSlots,
    ports: Ports,
    run_protocol: impl FnOnce(Dialogue) -> T,
) -> Result<ProbeOutput, ProbeError> {
    let server = Server::of(&request.what, ports).map_err(invalid_setting)?;
    let tls = match server.tls {
        true => Some(Connector::load(&server.trust, &server.name, slots, request.limit).await?),
        false => None,
    };
    let (doing, heard) = (Arc::new(CurrentStep::default()), ReceiveBuffer::default());
    let steps = async {
        let at = server.endpoint();
        let stream = doing.step(format!("connecting to {at}"), server.connect(request.limit)).await?;
        let private = server.address.starts_with('/');
        let (doing, heard) = (doing.clone(), heard.clone());
        run_protocol(Dialogue {
            stream,
            tls,
            endpoint: at,
            private,
            current_step: doing,
            buffer: heard,
            bytes_received: 0,
        })
        .await
    };
    heard.with_timeout(request.limit, &doing, steps).await
}

impl Dialogue {
    /// Starts TLS, if it is configured.
    pub(crate) async fn start_tls(self) -> Result<Self, ProbeError> {
        let (dialogue, verified) = self.start_unverified_tls().await?;
        verified.map(|()| dialogue)
    }

    /// Like [`Self::start_tls`], but keeps the connection if the certificate is refused, and returns that error
    /// beside it. The connection is then not [private](Self::is_private).
    pub(crate) async fn start_unverified_tls(mut self) -> Result<(Self, Result<(), ProbeError>), ProbeError> {
        let Some(tls) = self.tls.take() else { return Ok((self, Ok(()))) };
        let what = format!("TLS with {}", self.endpoint);
        if !self.received().is_empty() {
            let early = quote_reply(&self.received());
            return Err(format!("{what}: unencrypted data arrived before the handshake: {early}").into());
        }
        let handshake = tls.unverified_handshake(self.stream);
        let (stream, verified) = self.current_step.step(what.clone(), handshake).await?;
        self.stream = Box::new(stream);
        self.private = verified.is_ok();
        Ok((self, verified.map_err(|error| error.in_step(&what))))
    }

    /// Whether TLS is configured and not yet started.
    pub(crate) fn wants_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Whether a password may be sent as it is: over TLS or a Unix socket.
    pub(crate) fn is_private(&self) -> bool {
        self.private
    }

    /// Total bytes received.
    pub(crate) fn bytes_received(&self) -> usize {
        self.bytes_received
    }

    /// The server's address, for messages.
    pub(crate) fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Runs one step, and prefixes its error with `what`.
    pub(crate) async fn step<'a, T, S: Future<Output = Result<T, ProbeError>>>(
        &'a mut self,
        what: String,
        step: impl FnOnce(&'a mut Self) -> S,
    ) -> Result<T, ProbeError> {
        let doing = self.current_step.clone();
        doing.step(what, step(self)).await
    }

    pub(crate) async fn send_bytes(&mut self, bytes: &[u8]) -> Result<(), ProbeError> {
        let write = async {
            self.stream.write_all(bytes).await?;
            self.stream.flush().await
        };
        write.await.map_err(|error| tls::classify(&error))
    }

    /// Receives more bytes. Returns `false` at EOF.
    pub(crate) async fn receive_more(&mut self) -> Result<bool, ProbeError> {
        let mut some = [0; 4096];
        if self.bytes_received > MAX_RECEIVED_BYTES {
            return Err(format!("the response is too long: {}", quote_reply(&self.received())).into());
        }
        let length = self.stream.read(&mut some).await.map_err(|error| match tls::classify(&error) {
            ProbeError::Failed(why) => self.error_with_reply(&why),
            other => other,
        })?;
        self.bytes_received += length;
        self.buffer.lock_buffer().extend_from_slice(&some[..length]);
        Ok(length > 0)
    }

    fn error_with_reply(&self, why: &str) -> ProbeError {
        let heard = self.buffer.lock_buffer();
        let after = if heard.is_empty() { String::new() } else { format!(", after {}", quote_reply(&heard)) };
        ProbeError::Failed(format!("{why}{after}"))
    }

    /// The bytes received and not yet consumed.
    pub(crate) fn received(&self) -> MutexGuard<'_, Vec<u8>> {
        self.buffer.lock_buffer()
    }

    /// Receives until `enough`. Returns `false` if EOF comes first.
    pub(crate) async fn receive_until(
        &mut self,
        mut enough: impl FnMut(&[u8]) -> bool,
    ) -> Result<bool, ProbeError> {
        while !enough(&self.buffer.lock_buffer()) {
            if !self.receive_more().await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The next `N` bytes, without consuming them.
    pub(crate) async fn peek<const N: usize>(&mut self) -> Result<[u8; N], ProbeError> {
        let mut begin = [0; N];
        let enough = |heard: &[u8]| heard.get(..N).map(|heard| begin.copy_from_slice(heard)).is_some();
        if self.receive_until(enough).await? {
            Ok(begin)
        } else {
            Err(self.error_with_reply("the connection was closed"))
        }
    }

    /// The error for a reply in another protocol. Waits briefly for more of it to quote.
    pub(crate) async fn wrong_protocol(&mut self, protocol: &str) -> ProbeError {
        let _as_far_as_it_came =
            within(QUOTE_WAIT, self.receive_until(|heard| heard.len() >= MAX_QUOTED)).await;
        ProbeError::Failed(format!("the server does not speak {protocol}: {}", quote_reply(&self.received())))
    }

    /// Consumes the next `length` bytes.
    pub(crate) async fn read_bytes(&mut self, length: usize) -> Result<Vec<u8>, ProbeError> {
        if !self.receive_until(|heard| heard.len() >= length).await? {
            return Err(self.error_with_reply("the connection was closed"));
        }
        Ok(self.buffer.lock_buffer().drain(..length).collect())
    }

    /// Reads and checks the greeting.
    pub(crate) async fn read_greeting(&mut self, syntax: ReplySyntax) -> Result<(), ProbeError> {
        self.step(format!("the greeting of {}", self.endpoint), |dialogue| dialogue.read_reply(syntax))
            .await
            .map(drop)
    }

    /// Sends a command and checks the reply. Messages show only the command's first word, so no password.
    pub(crate) async fn check_command(
        &mut self,
        command: &str,
        syntax: ReplySyntax,
    ) -> Result<(), ProbeError> {
        let verb = command.split(' ').next().unwrap_or_default();
        let line = format!("{}{command}\r\n", syntax.tag);
        self.send_command(verb, line.as_bytes(), syntax).await.map(drop)
    }

    /// Sends `payload`, and returns the last line of the reply. Messages call the request `label`.
    pub(crate) async fn send_command(
        &mut self,
        label: &str,
        payload: &[u8],
        syntax: ReplySyntax,
    ) -> Result<String, ProbeError> {
        let what = format!("the response from {} to {label}", self.endpoint);
        self.step(what, |dialogue| async move {
            dialogue.send_bytes(payload).await?;
            dialogue.read_reply(syntax).await
        })
        .await
    }

    async fn read_reply(&mut self, syntax: ReplySyntax) -> Result<String, ProbeError> {
        let (mut first, mut last) = (None::<String>, String::new());
        let (mut begin, mut scanned) = (0, 0); // start of the current line; bytes searched for its end
        let whole = |heard: &[u8]| loop {
            let Some(end) = heard[scanned..].iter().position(|byte| *byte == b'\n') else {
                scanned = heard.len();
                return false;
            };
            last = String::from_utf8_lossy(&heard[begin..scanned + end]).trim_end().to_owned();
            begin = scanned + end + 1;
            scanned = begin;
            if (syntax.is_complete)(first.get_or_insert_with(|| last.clone()), &last) {
                return true;
            }
        };
        if !self.receive_until(whole).await? {
            return Err(self.error_with_reply("the connection was closed"));
        }
        let all: Vec<u8> = self.buffer.lock_buffer().drain(..begin).collect();
        match () {
            () if (syntax.is_success)(&last) => Ok(last),
            () if (syntax.is_refusal)(&last) => Err(ProbeError::Degraded(quote_reply(&all))),
            () => Err(ProbeError::Failed(quote_reply(&all))),
        }
    }

    /// The SMTP and FTP check: greeting, `NOOP`, `QUIT`. `is_success` accepts the reply to `NOOP`.
    pub(crate) async fn check_noop(self, is_success: fn(&str) -> bool) -> Result<(), ProbeError> {
        let mut dialogue = self.start_tls().await?;
        dialogue.read_greeting(numeric_replies(|line| line.starts_with("220"))).await?;
        dialogue.check_command("NOOP", numeric_replies(is_success)).await?;
        dialogue.quit("QUIT\r\n");
        Ok(())
    }

    /// Sends `quit_message` in the background, so that the server does not log a lost connection.
    pub(crate) fn quit(mut self, quit_message: impl Into<Vec<u8>>) {
        let quit_message = quit_message.into();
        tokio::spawn(within(CLOSE_TIMEOUT, async move {
            if self.send_bytes(&quit_message).await.is_ok() {
                while self.receive_more().await.unwrap_or(false) {}
            }
        }));
    }
}

/// The syntax of a line-based protocol's replies.
#[derive(Clone, Copy)]
pub(crate) struct ReplySyntax {
    /// The prefix of each command.
    pub(crate) tag: &'static str,
    /// Given a reply's first line and its latest, whether it is complete.
    pub(crate) is_complete: fn(&str, &str) -> bool,
    /// Given a reply's last line, whether it means success.
    pub(crate) is_success: fn(&str) -> bool,
    /// Given a reply's last line, whether a working server turns this client away.
    pub(crate) is_refusal: fn(&str) -> bool,
}

/// SMTP and FTP replies: `250 text`, or `250-text` and further lines up to such a one.
pub(crate) const fn numeric_replies(is_success: fn(&str) -> bool) -> ReplySyntax {
    let ends = |first: &str, last: &str| {
        let is_continuation =
            |begin: &&str| begin.ends_with('-') && begin[..3].bytes().all(|byte| byte.is_ascii_digit());
        let Some(begin) = first.get(..4).filter(is_continuation) else { return true };
        last.strip_prefix(&begin[..3]).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    // 421 is the reply at the connection limit; the others deny access.
    let is_refusal = |line: &str| ["421", "530", "550", "554"].iter().any(|code| line.starts_with(code));
    ReplySyntax { tag: "", is_complete: ends, is_success, is_refusal }
}

#[cfg(test)]
pub(crate) mod mock;
#[cfg(test)]
mod tests;
