//! Answers a load balancer's probes: one request for each connection.

use std::{collections::VecDeque, io, time::Duration};

use tasuki_core::{internal::patroni_paths::Member, types::HealthPortConfig};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

/// One more connection closes the oldest, so that idle clients cannot keep a probe out.
const MAX_CONNECTIONS: usize = 64;
const BACKLOG: u32 = 1024;
/// The rest of a longer request is not read.
const MAX_REQUEST_BYTES: usize = 8192;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The answer to one request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Answer {
    is_ok: bool,
    is_active: bool,
}

impl Answer {
    /// The same for every path.
    pub(super) fn plain(is_active: bool) -> Self {
        Self { is_ok: is_active, is_active }
    }

    pub(super) fn of_patroni(member: Member, target: &str) -> Self {
        Self {
            is_ok: member.is_wanted_by(target),
            is_active: matches!(member, Member::Primary | Member::StandbyLeader),
        }
    }
}

pub(super) fn listen(port: HealthPortConfig) -> io::Result<TcpListener> {
    super::bind(port)?.listen(BACKLOG)
}

/// Calls `decide` with the target of each request, just before the response. Dropping the future closes the port and its connections.
pub(super) async fn serve(
    listener: TcpListener,
    decide: impl Fn(&str) -> Answer + Clone + Send + 'static,
) -> ! {
    let mut connections: VecDeque<AbortOnDropHandle<()>> = VecDeque::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        connections.retain(|connection| !connection.is_finished());
        if connections.len() >= MAX_CONNECTIONS {
            connections.pop_front();
        }
        let answered = timeout(CONNECTION_TIMEOUT, answer(stream, decide.clone()));
        connections.push_back(AbortOnDropHandle::new(tokio::spawn(async move {
            let _the_client_may_be_gone = answered.await;
        })));
    }
}

async fn answer(mut stream: TcpStream, decide: impl Fn(&str) -> Answer) -> io::Result<()> {
    let mut request = Vec::new();
    let mut buffer = [0; 1024];
    while !is_complete(&request) && request.len() < MAX_REQUEST_BYTES {
        match stream.read(&mut buffer).await? {
            0 => return Ok(()), // a TCP probe
            count => request.extend_from_slice(&buffer[..count]),
        }
    }
    let response = response(&request, decide);
    stream.write_all(response.as_bytes()).await
}

fn is_complete(request: &[u8]) -> bool {
    request.windows(3).any(|end| end == b"\n\r\n") || request.windows(2).any(|end| end == b"\n\n")
}

fn response(request: &[u8], decide: impl Fn(&str) -> Answer) -> String {
    let mut words = request.split(u8::is_ascii_whitespace);
    let method = words.next().unwrap_or_default();
    let Answer { is_ok, is_active } = decide(&String::from_utf8_lossy(words.next().unwrap_or_default()));
    let body = if is_active { "active\n" } else { "standby\n" };
    let (status, body) = match method {
        b"GET" | b"HEAD" | b"OPTIONS" if is_ok => ("200 OK", body),
        b"GET" | b"HEAD" | b"OPTIONS" => ("503 Service Unavailable", body),
        _ => ("405 Method Not Allowed", ""),
    };
    format!(
        "HTTP/1.1 {status}\r\nAllow: GET, HEAD, OPTIONS\r\nCache-Control: no-store\r\nConnection: close\r\n\
         Content-Type: text/plain\r\nContent-Length: {}\r\n\r\n{}",
        body.len(),
        if method == b"HEAD" { "" } else { body }
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_owner_answers_200_and_head_gets_no_body() {
        for (request, is_owner, status, body) in [
            ("GET /primary HTTP/1.1", true, "200", "active\n"),
            ("OPTIONS / HTTP/1.0", true, "200", "active\n"),
            ("HEAD / HTTP/1.1", true, "200", ""),
            ("GET / HTTP/1.1", false, "503", "standby\n"),
            ("HEAD / HTTP/1.1", false, "503", ""),
            ("POST / HTTP/1.1", true, "405", ""),
            ("", true, "405", ""),
        ] {
            let response = response(request.as_bytes(), |_| Answer::plain(is_owner));
            assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{request}: {response}");
            assert!(response.ends_with(&format!("\r\n\r\n{body}")), "{request}: {response}");
        }
    }

    #[tokio::test]
    async fn idle_connections_give_way_to_a_probe() -> io::Result<()> {
        let listener = listen(HealthPortConfig::new(0, Some([127, 0, 0, 1].into()), true))?;
        let address = listener.local_addr()?;
        let _serving = AbortOnDropHandle::new(tokio::spawn(serve(listener, |_| Answer::plain(true))));
        let mut idle = Vec::new();
        for _ in 0..MAX_CONNECTIONS {
            idle.push(TcpStream::connect(address).await?);
        }
        let mut probe = TcpStream::connect(address).await?;
        probe.write_all(b"GET / HTTP/1.0\r\n").await?;
        assert_eq!(idle[0].read(&mut [0]).await?, 0);
        probe.write_all(b"\r\n").await?;
        let mut response = String::new();
        probe.read_to_string(&mut response).await?;
        assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
        Ok(())
    }
}
