//! `tasuki __demo-http`: a small HTTP service for demonstrations and tests. It answers every request with one
//! line of JSON that names the server, so that a client can tell which server held the address at any time.

use std::{
    io::{self, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    time::Duration,
};

use socket2::{Domain, Protocol, Socket, Type};
use tasuki_app::{AppError, wall_now};

use super::args::DemoHttpArgs;

/// Read and write timeout per client.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);
/// A request line and headers longer than this are cut off.
const MAX_REQUEST_BYTES: usize = 8 * 1024;

/// Serves until it is killed.
pub(super) fn serve(arguments: &DemoHttpArgs) -> Result<(), AppError> {
    let listen = arguments.listen;
    let listener =
        bind(listen).map_err(|error| AppError::Failed(format!("cannot listen on {listen}: {error}")))?;
    let body = format!("{}\n", instance_info());
    let answer = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    );
    for client in listener.incoming() {
        match client {
            // A thread per client, so that a silent one does not block the others.
            Ok(client) => {
                let answer = answer.clone();
                let spawned = std::thread::Builder::new().stack_size(64 * 1024).spawn(move || {
                    // An error only means that the client has disconnected.
                    let _ = reply(client, &answer);
                });
                if let Err(error) = spawned {
                    eprintln!("cannot start a thread for a client: {error}");
                }
            }
            Err(error) => eprintln!("accept: {error}"),
        }
    }
    Ok(())
}

/// Describes this instance from an exec resource's environment. The server's name takes precedence over the
/// host name, because the servers of a lab share one host.
fn instance_info() -> serde_json::Value {
    let variable = |name: &str| std::env::var(name).ok();
    serde_json::json!({
        "server": variable("TASUKI_SERVER").unwrap_or_else(host_name),
        "pid": std::process::id(),
        "epoch": variable("TASUKI_EPOCH").and_then(|epoch| epoch.parse::<u64>().ok()),
        "since": wall_now(),
    })
}

fn host_name() -> String {
    nix::unistd::gethostname().map_or_else(|_| "?".to_owned(), |name| name.to_string_lossy().into_owned())
}

fn bind(listen: std::net::SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(listen), Type::STREAM, Some(Protocol::TCP))?;
    // A restart must not wait for old connections in TIME_WAIT.
    socket.set_reuse_address(true)?;
    socket.bind(&listen.into())?;
    socket.listen(1024)?;
    Ok(socket.into())
}

fn reply(mut client: TcpStream, answer: &str) -> io::Result<()> {
    client.set_read_timeout(Some(CLIENT_TIMEOUT))?;
    client.set_write_timeout(Some(CLIENT_TIMEOUT))?;
    let mut seen = Vec::with_capacity(512);
    let mut buffer = [0; 512];
    while !seen.windows(4).any(|end| end == b"\r\n\r\n") && seen.len() < MAX_REQUEST_BYTES {
        match client.read(&mut buffer)? {
            0 => break,
            count => seen.extend_from_slice(&buffer[..count]),
        }
    }
    client.write_all(answer.as_bytes())
}
