//! The protocol between lab subcommands and the lab's main process: one line of JSON each way. If the main
//! process was killed, a subcommand performs the request itself.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    os::unix::net::UnixStream as StdStream,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tasuki_app::{AppError, wall_now};
use tasuki_core::time::WallTime;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader as AsyncReader},
    net::UnixStream,
    sync::mpsc,
};

use super::{
    directory::Lock,
    error::LabError,
    form, links, power,
    service::Service,
    state::{Lab, SERVERS, ServerPower, validate_network},
};

/// Timeout for the main process's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for reading a request and for writing the response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_REQUEST_BYTES: u64 = 4096;

/// A request to the main process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "verb", rename_all = "snake_case")]
pub(super) enum Request {
    /// Power a server off.
    Kill { server: String },
    /// Power a server on.
    Start { server: String },
    /// Cut a server's links, to one network or to all.
    Cut { server: String, network: Option<String> },
    /// Restore the links of one server, or of all.
    Heal { server: Option<String> },
    /// Get the demo service's status.
    Service,
}

/// The main process's response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Response {
    Done { event: Value, text: String },
    Service(Service),
    Failed { code: String, message: String, remedy: String, exit: u8 },
}

/// The result of a request, as JSON and as text.
pub(super) struct RequestOutcome {
    pub(super) event: Value,
    pub(super) text: String,
}

/// Performs a request. `ends` is notified when a guard started here exits.
pub(super) fn perform(
    lab: &mut Lab,
    request: &Request,
    ends: &mpsc::UnboundedSender<form::GuardEnded>,
) -> Result<RequestOutcome, LabError> {
    let done = |event: &str, server: &str, text: String| RequestOutcome {
        event: json!({ "at": wall_now(), "event": event, "server": server }),
        text,
    };
    match request {
        Request::Kill { server } => {
            let server = lab.validate_server(server)?;
            // A guard that exited by itself may have left processes behind.
            if lab.state.servers.get(&server).is_none_or(|power| power.guard.is_none()) {
                return Err(LabError::Already { server, is: "off" });
            }
            power::off(lab, &server)?;
            lab.state.servers.insert(server.clone(), ServerPower { guard: None, since: wall_now() });
            lab.save()?;
            Ok(done("killed", &server, format!("{server} has lost its power")))
        }
        Request::Start { server } => {
            let server = lab.validate_server(server)?;
            if !lab.is_on(&server) {
                // A crashed guard leaves its programs running, but a machine that boots has none.
                power::off(lab, &server)?;
            }
            form::start(lab, &server, ends)?;
            Ok(done("started", &server, format!("{server} starts")))
        }
        Request::Cut { server, network: name } => {
            let server = lab.validate_server(server)?;
            let name = name.as_deref().map(validate_network).transpose()?;
            links::cut(lab, &server, name.as_deref())?;
            let what =
                name.as_ref().map_or_else(|| "all networks".to_owned(), |name| format!("network {name}"));
            let mut cut = done("cut", &server, format!("{server} is cut off from {what}"));
            cut.event["network"] = json!(name);
            Ok(cut)
        }
        Request::Heal { server } => {
            let servers = match server {
                Some(server) => vec![lab.validate_server(server)?],
                None => SERVERS.map(str::to_owned).to_vec(),
            };
            let mut healed = Vec::new();
            for server in servers {
                if links::heal(lab, &server)? {
                    healed.push(server);
                }
            }
            let text = match &healed[..] {
                [] => "no link was cut".to_owned(),
                healed => format!("all links of {} are restored", healed.join(" and ")),
            };
            Ok(RequestOutcome {
                event: json!({ "at": wall_now(), "event": "healed", "servers": healed }),
                text,
            })
        }
        Request::Service => Ok(RequestOutcome { event: Value::Null, text: String::new() }),
    }
}

/// Main process: reads a request.
pub(super) async fn read_request(stream: &mut UnixStream) -> Option<Request> {
    let mut line = String::new();
    let mut reader = AsyncReader::new(stream.take(MAX_REQUEST_BYTES));
    tokio::time::timeout(REQUEST_TIMEOUT, reader.read_line(&mut line)).await.ok()?.ok()?;
    serde_json::from_str(&line).ok()
}

/// Main process: writes the response.
pub(super) async fn write_response(stream: &mut UnixStream, response: &Response) {
    let mut line = serde_json::to_vec(response).unwrap_or_default();
    line.push(b'\n');
    let _the_verb_was_interrupted = tokio::time::timeout(REQUEST_TIMEOUT, stream.write_all(&line)).await;
}

impl From<LabError> for Response {
    fn from(error: LabError) -> Self {
        let error = AppError::from(error);
        Self::Failed {
            code: error.code().to_owned(),
            message: error.to_string(),
            remedy: error.remedy().to_owned(),
            exit: error.exit() as u8,
        }
    }
}

/// Subcommand: sends the request to the main process, or performs it directly if there is none.
pub(super) fn request(lab: &mut Lab, request: &Request) -> Result<RequestOutcome, LabError> {
    if let Some(_held) = Lock::try_acquire(&lab.dir)? {
        let (ends, _nobody) = mpsc::unbounded_channel();
        return perform(lab, request, &ends);
    }
    match send_request(lab, request)? {
        Response::Done { event, text } => Ok(RequestOutcome { event, text }),
        Response::Service(_) => Ok(RequestOutcome { event: Value::Null, text: String::new() }),
        Response::Failed { code, message, remedy, exit } => {
            Err(LabError::Told { code, message, remedy, exit })
        }
    }
}

/// Fetches the demo service's status from the main process, which polls it continuously.
pub(super) fn fetch_service(lab: &Lab) -> Option<Service> {
    match send_request(lab, &Request::Service).ok()? {
        Response::Service(service) => Some(service),
        _ => None,
    }
}

fn send_request(lab: &Lab, request: &Request) -> Result<Response, LabError> {
    let pid = lab.state.process.pid;
    let silent = |why: String| LabError::Silent { pid, why };
    let exchange = || -> std::io::Result<String> {
        let mut stream = StdStream::connect(lab.socket_path())?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        stream.set_write_timeout(Some(RESPONSE_TIMEOUT))?;
        let mut line = serde_json::to_vec(request)?;
        line.push(b'\n');
        stream.write_all(&line)?;
        let mut answer = String::new();
        BufReader::new(stream).read_line(&mut answer)?;
        Ok(answer)
    };
    let answer = exchange().map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => silent("it is still starting the servers".to_owned()),
        std::io::ErrorKind::WouldBlock => {
            silent(format!("no response within {} s", RESPONSE_TIMEOUT.as_secs()))
        }
        _ => silent(error.to_string()),
    })?;
    serde_json::from_str(&answer).map_err(|error| silent(error.to_string()))
}

pub(super) fn elapsed_ms(at: WallTime) -> u64 {
    wall_now().0.saturating_sub(at.0)
}
