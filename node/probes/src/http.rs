//! The `http` probe: checks a web server's response. A failure message quotes the status and the start of the
//! body.

use std::{
    fmt::Write as _,
    pin::pin,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{
    HeaderMap, Request, Response, StatusCode, Uri,
    body::Incoming,
    client::conn::http1,
    header::{ACCEPT, CONNECTION, HOST, RETRY_AFTER, USER_AGENT},
    http::uri::Authority,
};
use hyper_util::rt::TokioIo;
use tasuki_core::{
    config::TypedConfig,
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
    types::{AttributeKind, BuiltIn, Preset},
};
use tasuki_system::running_timeout::within;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::{
    current_step::CurrentStep,
    rights::Rights,
    slots::BlockingSlots,
    sockets::{self, Connection},
    table::{Fault, ProbeType, TEXT, key},
    tls::{self, CA, Connector, Trust, VERIFY},
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "http",
    doc: "a web server responds as expected; a failure records the status and the start of the body",
    keys: &[
        BuiltIn { required: true, ..key("url", TEXT, "The URL to `GET`. Redirects are not followed.") },
        BuiltIn {
            default: Preset::Text("200-399"),
            ..key("status", AttributeKind::Names("status codes"), "The status codes that count as healthy.")
        },
        key("contains", TEXT, "Text that must occur in the first MiB of the response."),
        key(
            "host",
            TEXT,
            "The name for the `Host` header and the certificate check, if the URL contains an IP address.",
        ),
        CA,
        VERIFY,
    ],
    check: |given| Target::from_config(given).map(drop),
    rights: Rights::UNPRIVILEGED,
    run: |order, places| Box::pin(run_probe(order, places)),
};

/// Maximum bytes of a body that are read.
const MAX_BODY_BYTES: usize = 1 << 20;
/// Maximum characters of a body in a failure message.
const MAX_QUOTED: usize = 120;
/// How long to wait for the body of a response with an unexpected status.
const ERROR_BODY_TIMEOUT: Duration = Duration::from_secs(1);

/// The request, and the expected response.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) use_tls: bool,
    /// The host to connect to, without the brackets of an IPv6 address.
    pub(crate) server: String,
    pub(crate) port: u16,
    pub(crate) path: String,
    /// The `Host` header.
    pub(crate) host: String,
    /// The name that the certificate must match.
    tls_name: String,
    statuses: Vec<(u16, u16)>,
    contains: Option<String>,
    trust: Trust,
    /// Further headers, which replace the usual ones of the same name.
    pub(crate) headers: HeaderMap,
    /// The body of a POST; `None` for a GET.
    pub(crate) body: Option<String>,
}

impl Target {
    pub(crate) fn from_config(given: &TypedConfig) -> Result<Self, Fault> {
        let text = |key| Some(given.text(key)).filter(|text| !text.is_empty()).map(ToOwned::to_owned);
        let url = given.text("url");
        let wrong = |why: String| Fault {
            key: "url",
            why,
            expected: "an address such as `https://10.1.0.88/health`",
        };
        let uri: Uri = url.parse().map_err(|error| wrong(format!("is not a URL: {error}")))?;
        let secure = match uri.scheme_str() {
            Some("http") => false,
            Some("https") => true,
            _ => return Err(wrong("begins with neither `http://` nor `https://`".to_owned())),
        };
        let authority = uri.authority().ok_or_else(|| wrong("has no host".to_owned()))?;
        if authority.as_str().contains('@') {
            return Err(wrong(
                "contains credentials, which every reader of the configuration would see".to_owned(),
            ));
        }
        let bare = |host: &str| host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let server = bare(authority.host());
        if let Some(key) = ["ca", "verify"].into_iter().find(|key| !secure && text(*key).is_some()) {
            let why = "is never used: the URL begins with `http://`".to_owned();
            return Err(Fault { key, why, expected: "a URL that begins with `https://`" });
        }
        let site = text("host");
        if site.as_ref().is_some_and(|site| site.contains(':') || site.parse::<Authority>().is_err()) {
            let why = "is not a valid host name".to_owned();
            return Err(Fault { key: "host", why, expected: "a name such as `shop.example.com`" });
        }
        let statuses = given.names("status").map(parse_status_range).collect::<Option<Vec<_>>>();
        let statuses = statuses.filter(|all| !all.is_empty()).ok_or_else(|| Fault {
            key: "status",
            why: "is not a status code or a range of codes".to_owned(),
            expected: "codes from 100 to 599, such as `200` or `200-299`",
        })?;
        Ok(Self {
            use_tls: secure,
            port: authority.port_u16().unwrap_or(if secure { 443 } else { 80 }),
            path: uri
                .query()
                .map_or_else(|| uri.path().to_owned(), |query| format!("{}?{query}", uri.path())),
            host: match (&site, authority.port_u16()) {
                (Some(site), Some(port)) => format!("{site}:{port}"),
                (Some(site), None) => site.clone(),
                (None, _) => authority.as_str().to_owned(),
            },
            tls_name: site.unwrap_or_else(|| server.clone()),
            server,
            statuses,
            contains: text("contains"),
            trust: Trust::of(given)?,
            headers: HeaderMap::new(),
            body: None,
        })
    }

    /// `host:port`, for messages.
    pub(crate) fn host_and_port(&self) -> String {
        if self.server.contains(':') {
            return format!("[{}]:{}", self.server, self.port);
        }
        format!("{}:{}", self.server, self.port)
    }

    /// Prepares TLS, if the URL asks for it.
    pub(crate) async fn connector(
        &self,
        slots: &BlockingSlots,
        limit: Duration,
    ) -> Result<Option<Connector>, ProbeError> {
        match self.use_tls {
            true => Connector::load(&self.trust, &self.tls_name, slots, limit).await.map(Some),
            false => Ok(None),
        }
    }

    fn expects(&self, status: StatusCode) -> bool {
        self.statuses.iter().any(|(low, high)| (*low..=*high).contains(&status.as_u16()))
    }

    /// Checks the status and the body.
    pub(crate) fn check_response(&self, status: StatusCode, body: &[u8]) -> Result<(), ProbeError> {
        let missing = self.contains.as_deref().filter(|text| !contains(body, text.as_bytes()));
        let mut why = status.to_string();
        match missing {
            _ if !self.expects(status) => {}
            Some(text) => write!(why, " without {text:?}").unwrap_or_default(),
            None => return Ok(()),
        }
        let summary = summarise_body(body);
        if !summary.is_empty() {
            write!(why, ", {summary:?}").unwrap_or_default();
        }
        // The server works, but turns this client away.
        let refused = matches!(status.as_u16(), 401 | 403 | 407 | 429) && !self.expects(status);
        Err(if refused { ProbeError::Degraded(why) } else { ProbeError::Failed(why) })
    }
}

/// `200` or `200-299`.
fn parse_status_range(text: &str) -> Option<(u16, u16)> {
    let (low, high) = text.split_once('-').unwrap_or((text, text));
    let code = |text: &str| text.trim().parse().ok().filter(|code| (100..600).contains(code));
    Some((code(low)?, code(high)?)).filter(|(low, high)| low <= high)
}

fn contains(body: &[u8], text: &[u8]) -> bool {
    text.is_empty() || body.windows(text.len()).any(|part| part == text)
}

/// Summarises a body for a message: the HTML title, or the first line of text.
fn summarise_body(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(&body[..body.len().min(1 << 16)]);
    let title = text.split_once("<title>").and_then(|(_, rest)| rest.split_once("</title>"));
    let plain = |line: &str| {
        let mut inside = false;
        let visible = line.chars().filter(|char| {
            let was = inside;
            inside = (inside || *char == '<') && *char != '>';
            !was && !inside && !char.is_control()
        });
        visible.collect::<String>().trim().to_owned()
    };
    let line = match title {
        Some((title, _)) => plain(title),
        None => text.lines().map(plain).find(|line| !line.is_empty()).unwrap_or_default(),
    };
    line.chars().take(MAX_QUOTED).collect()
}

async fn run_probe(request: ProbeRequest, slots: BlockingSlots) -> Result<ProbeOutput, ProbeError> {
    let target = Target::from_config(&request.what)
        .map_err(|fault| ProbeError::NotRun(format!("{} {}", fault.key, fault.why)))?;
    let tls = target.connector(&slots, request.limit).await?;
    let doing = CurrentStep::default();
    // The future is large: pin it here instead of moving it.
    let answer = pin!(fetch(&target, tls, &doing, request.limit));
    let Reply { status, body, .. } = doing.with_timeout(request.limit, answer).await?;
    target.check_response(status, &body).map(|()| ProbeOutput::default())
}

async fn fetch(
    target: &Target,
    tls: Option<Connector>,
    doing: &CurrentStep,
    limit: Duration,
) -> Result<Reply, ProbeError> {
    let at = target.host_and_port();
    let connected = doing.step(format!("connecting to {at}"), connect(target, limit)).await?;
    let asking = format!("the response from {at}");
    let Some(tls) = tls else {
        let mut connected = connected;
        let answered = doing.step(asking, send_request(target, &mut connected.stream, false)).await;
        connected.hang_up().await;
        return answered;
    };
    // Boxed: the TLS future is large, and would enlarge every plain HTTP probe.
    let secured = async {
        let secured = tls.handshake(connected.stream);
        let secured = doing.step(format!("TLS with {at}"), secured).await?;
        doing.step(asking, send_request(target, secured, true)).await
    };
    Box::pin(secured).await
}

pub(crate) struct Reply {
    pub status: StatusCode,
    /// As much as the probe needs.
    pub body: Vec<u8>,
    pub retry_after: Option<Duration>,
}

/// The wait that a `Retry-After` header asks for, in seconds or by a date.
#[must_use]
pub fn retry_after(value: &str, now: SystemTime) -> Option<Duration> {
    let until_date = || Some(httpdate::parse_http_date(value).ok()?.duration_since(now).unwrap_or_default());
    value.parse().ok().map(Duration::from_secs).or_else(until_date)
}

async fn connect(target: &Target, limit: Duration) -> Result<Connection, ProbeError> {
    let mut why = ProbeError::NotRun("the name has no address".to_owned());
    for at in sockets::resolve(&target.server, target.port, limit).await? {
        match Connection::connect(at).await {
            Ok(connected) => return Ok(connected),
            Err(error) => why = sockets::classify(&error),
        }
    }
    Err(why)
}

/// Sends the request and reads the response. `shut_down` shuts the stream down, which TLS needs.
pub(crate) async fn send_request(
    target: &Target,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send,
    shut_down: bool,
) -> Result<Reply, ProbeError> {
    let failed = |error: hyper::Error| classify(&error);
    let (mut client, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(failed)?;
    let method = if target.body.is_some() { Request::post(&target.path) } else { Request::get(&target.path) };
    let mut request = method
        .header(HOST, &target.host)
        .header(USER_AGENT, "tasuki")
        .header(ACCEPT, "*/*")
        .header(CONNECTION, "close")
        .body(Full::new(Bytes::from(target.body.clone().unwrap_or_default())))
        .map_err(|error| ProbeError::NotRun(error.to_string()))?;
    request.headers_mut().extend(target.headers.clone());
    let answered = async {
        let answer = client.send_request(request).await.map_err(failed)?;
        let (status, mut body) = (answer.status(), Vec::new());
        let asked = answer.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let retry_after = asked.and_then(|value| retry_after(value, SystemTime::now()));
        if !target.expects(status) {
            // The body is only for the message, so wait briefly.
            let _as_far_as_it_came =
                within(ERROR_BODY_TIMEOUT, read_body(answer, &mut body, |_| false)).await;
        } else if let Some(text) = &target.contains {
            let mut searched = 0; // bytes already searched
            let found = |body: &[u8]| {
                let found = contains(&body[searched..], text.as_bytes());
                searched = body.len().saturating_sub(text.len());
                found
            };
            read_body(answer, &mut body, found).await.map_err(failed)?;
        }
        Ok::<_, ProbeError>(Reply { status, body, retry_after })
    };
    // The connection moves only while it is polled, and may end before the answer has been read.
    let moving = async {
        let _the_answer_says_it = match shut_down {
            true => connection.await,
            false => connection.without_shutdown().await.map(drop),
        };
        std::future::pending::<()>().await;
    };
    tokio::select! {
        answered = answered => answered,
        () = moving => Err(ProbeError::Failed("the connection was closed".to_owned())),
    }
}

/// Reads into `body` until `enough`, or [`MAX_BODY_BYTES`] bytes.
async fn read_body(
    mut answer: Response<Incoming>,
    body: &mut Vec<u8>,
    mut enough: impl FnMut(&[u8]) -> bool,
) -> hyper::Result<()> {
    while body.len() < MAX_BODY_BYTES && !enough(body) {
        let Some(frame) = answer.body_mut().frame().await else { break };
        if let Ok(data) = frame?.into_data() {
            body.extend_from_slice(&data);
        }
    }
    Ok(())
}

/// A failure whose message has the error's sources, which hyper's `Display` omits, unless TLS was refused.
pub(crate) fn classify(error: &dyn std::error::Error) -> ProbeError {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let classified = cause.downcast_ref::<std::io::Error>().map(tls::classify);
        if let Some(refused @ ProbeError::Degraded(_)) = classified {
            return refused;
        }
        write!(text, ": {cause}").unwrap_or_default();
        next = cause.source();
    }
    ProbeError::Failed(text)
}

#[cfg(test)]
mod tests;
