//! `post`: sends a notification, or a ping, by HTTP. It runs like a probe, but is not a monitor type. The
//! result is a [`Receipt`], a [`DeliveryFailure`] or a [`Rejection`].

mod formats;
pub(crate) mod template;

use std::{future::ready, io};

use hyper::{
    HeaderMap, StatusCode, Uri,
    header::{
        CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue, PROXY_AUTHORIZATION,
        TRANSFER_ENCODING,
    },
};
use hyper_util::{client::legacy::connect::proxy::Tunnel, rt::TokioIo};
use serde::Serialize;
use tasuki_core::{
    alerts::requests::{DeliveryFailure, Receipt},
    config::{HttpFormat, TypedConfig, Value},
    internal::delivery::rejection::{Blame, Rejection},
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
    secrets::tokens_in,
};
use tokio::net::TcpStream;
use tower::{ServiceExt as _, service_fn};

use self::formats::Payload;
use crate::{
    addresses::{self, Attempt},
    current_step::CurrentStep,
    dialogue::invalid_setting,
    http::{self, Reply, Target},
    password::{HEADERS, hide},
    rights::Rights,
    slots::BlockingSlots,
    table::ProbeType,
    tls::Connector,
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "post",
    doc: "a web server accepts a notification",
    keys: &[],
    check: |_| Ok(()),
    rights: Rights::UNPRIVILEGED,
    run: |request, slots| Box::pin(send(request, slots)),
};

/// A [`Receipt`], a [`DeliveryFailure`] or a [`Rejection`] as a probe's result.
pub(crate) fn output(result: &impl Serialize) -> Result<ProbeOutput, ProbeError> {
    let first_line = serde_json::to_string(result).map_err(|error| ProbeError::NotRun(error.to_string()))?;
    Ok(ProbeOutput { code: 0, first_line })
}

/// Everything before the connection: checks the URL and the headers, and reads the certificates.
pub(crate) async fn prepare(
    request: &ProbeRequest,
    slots: &BlockingSlots,
) -> Result<(Target, Option<Connector>), ProbeError> {
    let mut given = request.what.clone();
    given.values.insert("status".to_owned(), Value::String("200-299".to_owned()));
    let mut target = Target::from_config(&given).map_err(invalid_setting)?;
    target.headers = parse_headers(&given).map_err(ProbeError::NotRun)?;
    let tls = target.connector(slots, request.limit).await?;
    Ok((target, tls))
}

async fn send(request: ProbeRequest, slots: BlockingSlots) -> Result<ProbeOutput, ProbeError> {
    let given = &request.what;
    let format = HttpFormat::ALL.into_iter().find(|format| format.word() == given.text("format"));
    let payloads = match (format, given.text("template").to_owned(), given.text("body").to_owned()) {
        (None, ..) => vec![None],
        (Some(format), template, body) if template.is_empty() => {
            let payloads = formats::payloads(format, &body, given);
            payloads.map_err(|error| ProbeError::NotRun(error.to_string()))?.into_iter().map(Some).collect()
        }
        (Some(_), template, body) => {
            let secret = given.text("routing_key").to_owned();
            let render =
                move || template::render(&template, &body, Some(secret.as_str()).filter(|it| !it.is_empty()));
            match slots.prepare("rendering the template", request.limit, render).await? {
                Ok(body) => vec![Some(Payload::json(body))],
                // A retry would fail again, and hold up all later notifications.
                Err(why) => {
                    return output(&Receipt {
                        refused: vec![format!("the template {why}")],
                        ..Receipt::default()
                    });
                }
            }
        }
    };
    let doing = CurrentStep::default();
    let steps = async {
        let mut receipt = Receipt::default();
        for payload in payloads {
            match exchange(&request, payload, &slots, &doing).await? {
                Answer::Accepted(status) => receipt.response = status.to_string(),
                Answer::Refused(why) => receipt.refused.push(why),
                Answer::Postponed(failure) => return output(&failure),
                Answer::Rejected(answer) => return output(&Rejection { answer }),
            }
        }
        output(&receipt)
    };
    doing.with_timeout(request.limit, steps).await
}

/// A response that ends a delivery.
enum Answer {
    Accepted(StatusCode),
    Refused(String),
    Postponed(DeliveryFailure),
    Rejected(String),
}

/// Sends one request, which is a `GET` if it has no payload.
async fn exchange(
    request: &ProbeRequest,
    payload: Option<Payload>,
    slots: &BlockingSlots,
    doing: &CurrentStep,
) -> Result<Answer, ProbeError> {
    let given = &request.what;
    let (mut target, tls) = prepare(request, slots).await?;
    let path = target.path.clone();
    if let Some(Payload { query, content_type, body }) = payload {
        target.headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static(content_type));
        if !query.is_empty() {
            target.path = format!("{path}{}{query}", if path.contains('?') { '&' } else { '?' });
        }
        target.body = Some(body);
    }
    let (Reply { status, body, retry_after }, attempt) = fetch(request, &mut target, tls, doing).await?;
    let mut secrets = vec![path.as_str(), given.text("routing_key")];
    secrets.extend(given.text(HEADERS).lines().filter_map(|line| Some(line.split_once(':')?.1.trim())));
    secrets.extend(tokens_in(given.text("template")));
    let body = hide(&String::from_utf8_lossy(&body), &secrets);
    let Err(error) = target.check_response(status, body.as_bytes()) else {
        attempt.succeed();
        return Ok(Answer::Accepted(status));
    };
    let why = error.to_string();
    match (retry_after, Blame::of_status(status.as_u16())) {
        (Some(retry_after), _) => Ok(Answer::Postponed(DeliveryFailure { why, retry_after })),
        (None, Blame::Message) if target.body.is_some() => Ok(Answer::Refused(why)),
        (None, Blame::Unknown) if target.body.is_some() => Ok(Answer::Rejected(why)),
        (None, _) => Err(error),
    }
}

/// Connects to the target or to its proxy, sends the request, and reads the response.
async fn fetch(
    request: &ProbeRequest,
    target: &mut Target,
    tls: Option<Connector>,
    doing: &CurrentStep,
) -> Result<(Reply, Attempt), ProbeError> {
    let (at, proxy) = (target.host_and_port(), request.what.text("proxy"));
    // This header is for the proxy alone.
    let proxy_login = target.headers.remove(PROXY_AUTHORIZATION);
    let through = if proxy.is_empty() { String::new() } else { format!(" through {proxy}") };
    let proxy = (!proxy.is_empty()).then(|| parse_uri(proxy)).transpose()?;
    let (host, port) = match &proxy {
        Some(proxy) => {
            (proxy.host().unwrap_or_default().trim_matches(['[', ']']), proxy.port_u16().unwrap_or(80))
        }
        None => (target.server.as_str(), target.port),
    };
    let (connecting, asking) = (format!("connecting to {at}{through}"), format!("the response from {at}"));
    let (mut stream, attempt) =
        doing.step(connecting.clone(), addresses::connect(host, port, request.limit)).await?;
    let Some(tls) = tls else {
        // Proxies commonly allow `CONNECT` only for TLS, and forward a plain request by its absolute URL.
        if proxy.is_some() {
            target.path = format!("http://{}{}", target.host, target.path);
            target.headers.extend(proxy_login.map(|login| (PROXY_AUTHORIZATION, login)));
        }
        return Ok((doing.step(asking, http::send_request(target, stream, false)).await?, attempt));
    };
    if let Some(proxy) = proxy {
        stream = doing.step(connecting, open_tunnel(stream, proxy, proxy_login, &at)).await?;
    }
    let secured = doing.step(format!("TLS with {at}"), tls.handshake(stream)).await?;
    Ok((doing.step(asking, http::send_request(target, secured, true)).await?, attempt))
}

/// Asks the proxy at the other end of `stream` for a connection to `destination`, which is `host:port`.
async fn open_tunnel(
    stream: TcpStream,
    proxy: Uri,
    login: Option<HeaderValue>,
    destination: &str,
) -> Result<TcpStream, ProbeError> {
    let mut stream = Some(TokioIo::new(stream));
    let connected =
        move |_: Uri| ready(stream.take().ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)));
    let mut tunnel = Tunnel::new(proxy, service_fn(connected));
    if let Some(login) = login {
        tunnel = tunnel.with_auth(login);
    }
    let opened = tunnel.oneshot(parse_uri(&format!("https://{destination}"))?).await;
    opened.map(TokioIo::into_inner).map_err(|error| http::classify(&error))
}

fn parse_uri(text: &str) -> Result<Uri, ProbeError> {
    text.parse().map_err(|error| ProbeError::NotRun(format!("{text} is not a URL: {error}")))
}

/// The content of `headers_file`. An error never quotes it.
fn parse_headers(given: &TypedConfig) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (index, line) in given.text(HEADERS).lines().enumerate() {
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        let wrong = |why: &str| format!("line {} of {} {why}", index + 1, given.text("headers_file"));
        let header = line.split_once(':').and_then(|(name, value)| {
            Some((name.parse::<HeaderName>().ok()?, value.trim().parse::<HeaderValue>().ok()?))
        });
        let (name, value) = header.ok_or_else(|| wrong("is not a header; write `Name: value`"))?;
        if [CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING].contains(&name) {
            return Err(wrong(&format!("sets {name}, which Tasuki sets itself; remove it")));
        }
        headers.append(name, value);
    }
    Ok(headers)
}

#[cfg(test)]
mod tests;
