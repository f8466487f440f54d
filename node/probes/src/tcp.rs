//! The `tcp` probe: checks that a server accepts a connection and, optionally, sends an expected text.

use tasuki_core::monitor::{ProbeError, ProbeOutput, ProbeRequest};

use crate::{
    dialogue::{self, ADDRESS, Dialogue, HOST, Ports, Server, TLS, port, quote_reply},
    rights::Rights,
    slots::BlockingSlots,
    table::{ProbeType, TEXT, key},
    tls::{CA, VERIFY},
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "tcp",
    doc: "a server accepts a connection and sends the expected text",
    keys: &[
        ADDRESS,
        port("Its port. Required unless `address` is a socket path."),
        key("send", TEXT, "Text to send; `\\r\\n` ends a line in most protocols."),
        key("contains", TEXT, "Text that must occur in the first MiB of the response."),
        TLS,
        HOST,
        CA,
        VERIFY,
    ],
    check: |given| Server::of(given, DEFAULT_PORTS).map(drop),
    rights: Rights::UNPRIVILEGED,
    run: |order, places| Box::pin(run_probe(order, places)),
};

/// There is no default port.
const DEFAULT_PORTS: Ports = (0, 0);

async fn run_probe(request: ProbeRequest, slots: BlockingSlots) -> Result<ProbeOutput, ProbeError> {
    let (send, contains) = (request.what.text("send"), request.what.text("contains"));
    let exchange = |conn: Dialogue| async move {
        let mut conn = conn.start_tls().await?;
        let what = format!("the response from {}", conn.endpoint());
        conn.step(what, |conn| send_and_expect(conn, send, contains)).await
    };
    dialogue::run_dialogue(&request, &slots, DEFAULT_PORTS, exchange).await
}

async fn send_and_expect(conn: &mut Dialogue, send: &str, contains: &str) -> Result<(), ProbeError> {
    if !send.is_empty() {
        conn.send_bytes(send.as_bytes()).await?;
    }
    let text = contains.as_bytes();
    let mut searched = 0; // bytes already searched
    let found = |heard: &[u8]| {
        let found = text.is_empty() || heard[searched..].windows(text.len()).any(|part| part == text);
        searched = heard.len().saturating_sub(text.len());
        found
    };
    if conn.receive_until(found).await? {
        return Ok(());
    }
    Err(format!("{} without {contains:?}", quote_reply(&conn.received())).into())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use crate::dialogue::mock::{self, LIMIT, SHORT, seen, serve, text};

    #[tokio::test]
    async fn the_tcp_response_is_shown_to_the_operator() {
        let redis = serve("", |asked| match asked {
            b"PING\r\n" => "+PONG\r\n",
            _ => "-ERR unknown command\r\n",
        })
        .await;
        assert_eq!(seen("tcp", redis.at, &[], LIMIT).await, Ok(()));
        let ask = |send: &str| [("send", text(send)), ("contains", text("PONG"))];
        assert_eq!(seen("tcp", redis.at, &ask("PING\r\n"), LIMIT).await, Ok(()));
        let why = seen("tcp", redis.at, &ask("PNIG\r\n"), SHORT).await.unwrap_err();
        let late = format!("the response from {} took longer than {SHORT:?}", redis.at);
        assert_eq!(why, format!("{late}, after \"-ERR unknown command\""));
    }

    #[tokio::test]
    async fn text_may_come_in_pieces_and_has_to_be_there_before_the_end() {
        let server = serve("SSH-2.0-OpenSSH_9.2p1\r\n\u{4}", |_| "").await;
        assert_eq!(seen("tcp", server.at, &[("contains", text("2.0-OpenSSH"))], LIMIT).await, Ok(()));
        let why = seen("tcp", server.at, &[("contains", text("dropbear"))], LIMIT).await.unwrap_err();
        let quoted = "\"SSH-2.0-OpenSSH_9.2p1\" without \"dropbear\"";
        assert_eq!(why, format!("the response from {}: {quoted}", server.at));
    }

    #[tokio::test]
    async fn who_is_absent_silent_or_endless_is_told() {
        mock::sick("tcp", &[("contains", text("ready"))]).await;
    }
}
