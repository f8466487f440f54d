//! Mock servers for tests: each sends a greeting, then one reply to each request.
#![allow(clippy::unwrap_used)]

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use tasuki_core::{
    config::{TypedConfig, Value},
    monitor::{ProbeError, ProbeRequest},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpSocket},
    sync::watch,
    task::{JoinHandle, yield_now},
    time::{Instant, timeout},
};
use tokio_rustls::TlsAcceptor;

use super::Stream;
use crate::{slots::BlockingSlots, table};

/// The timeout when a reply is expected.
pub(crate) const LIMIT: Duration = Duration::from_secs(10);
/// The timeout when none is.
pub(crate) const SHORT: Duration = Duration::from_millis(300);
/// This byte in a reply closes the connection.
const END: u8 = 4;

/// Stops on drop.
pub(crate) struct Mock {
    pub(crate) at: SocketAddr,
    received: watch::Receiver<Vec<u8>>,
    task: JoinHandle<()>,
}

impl Drop for Mock {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Mock {
    /// All bytes received so far.
    pub(crate) fn received(&self) -> Vec<u8> {
        self.received.borrow().clone()
    }

    /// Waits until exactly `what` has been received in total.
    pub(crate) async fn expect_received(&self, what: impl AsRef<[u8]>) {
        let mut received = self.received.clone();
        let heard = timeout(LIMIT, received.wait_for(|received| received == what.as_ref())).await.is_ok();
        assert!(heard, "{}", String::from_utf8_lossy(&self.received.borrow()));
    }
}

pub(crate) async fn serve<A: Into<Vec<u8>>>(
    greeting: impl Into<Vec<u8>>,
    answer: impl Fn(&[u8]) -> A + Send + Sync + 'static,
) -> Mock {
    serve_over(None, greeting, answer).await
}

pub(crate) async fn serve_over<A: Into<Vec<u8>>>(
    tls: Option<TlsAcceptor>,
    greeting: impl Into<Vec<u8>>,
    answer: impl Fn(&[u8]) -> A + Send + Sync + 'static,
) -> Mock {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    let (tx, received) = watch::channel(Vec::new());
    let (greeting, answer) =
        (greeting.into(), Arc::new(move |asked: &[u8]| -> Vec<u8> { answer(asked).into() }));
    let task = tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            stream.set_nodelay(true).unwrap();
            let (tls, greeting) = (tls.clone(), greeting.clone());
            let (answer, tx) = (answer.clone(), tx.clone());
            tokio::spawn(async move {
                let mut stream: Box<dyn Stream> = match tls {
                    None => Box::new(stream),
                    Some(tls) => match tls.accept(stream).await {
                        Ok(stream) => Box::new(stream),
                        Err(_it_does_not_trust_us) => return,
                    },
                };
                let mut asked = [0; 4096];
                let mut is_open = write_in_pieces(&mut stream, &greeting).await;
                while is_open {
                    let length = stream.read(&mut asked).await.unwrap_or(0);
                    tx.send_modify(|received| received.extend_from_slice(&asked[..length]));
                    is_open = length > 0 && write_in_pieces(&mut stream, &answer(&asked[..length])).await;
                }
            });
        }
    });
    Mock { at, received, task }
}

/// Writes in small pieces, as a network may deliver them. Returns whether the connection is still open.
async fn write_in_pieces(stream: &mut Box<dyn Stream>, bytes: &[u8]) -> bool {
    let size = if bytes.len() > 4096 { 4096 } else { 5 };
    for piece in bytes.chunks(size) {
        let (bytes, ends) = match piece.strip_suffix(&[END]) {
            Some(bytes) => (bytes, true),
            None => (piece, false),
        };
        if stream.write_all(bytes).await.is_err() || stream.flush().await.is_err() || ends {
            return false;
        }
        yield_now().await;
    }
    true
}

pub(crate) fn text(text: &str) -> Value {
    Value::String(text.to_owned())
}

/// A request with the defaults that the configuration would add.
pub(crate) fn probe_request(
    kind: &str,
    at: SocketAddr,
    own: &[(&str, Value)],
    limit: Duration,
) -> ProbeRequest {
    let endpoint = [("address", text(&at.ip().to_string())), ("port", Value::Integer(at.port().into()))];
    settings(kind, &[&endpoint, own].concat(), limit)
}

/// The same, for probes without a server address.
pub(crate) fn settings(kind: &str, own: &[(&str, Value)], limit: Duration) -> ProbeRequest {
    let usual = table::probe_type(kind).unwrap().keys.iter();
    let usual = usual.filter_map(|key| Some((key.name.to_owned(), key.default.value()?)));
    let own = own.iter().map(|(key, value)| ((*key).to_owned(), value.clone()));
    let values = usual.chain(own).collect();
    let what = TypedConfig { name: kind.into(), values, per_server: BTreeMap::new() };
    ProbeRequest { what, program: None, limit, for_lease: false }
}

/// Runs one probe.
pub(crate) async fn seen(
    kind: &str,
    at: SocketAddr,
    own: &[(&str, Value)],
    limit: Duration,
) -> Result<(), String> {
    let seen = table::probe_in_process(probe_request(kind, at, own, limit), BlockingSlots::default()).await;
    seen.map(drop).map_err(|error| error.to_string())
}

/// Runs one probe, and names the class of its result.
pub(crate) async fn outcome(kind: &str, at: SocketAddr, own: &[(&str, Value)]) -> &'static str {
    match table::probe_in_process(probe_request(kind, at, own, LIMIT), BlockingSlots::default()).await {
        Ok(_) => "healthy",
        Err(ProbeError::Failed(_)) => "failed",
        Err(ProbeError::Degraded(_)) => "degraded",
        Err(ProbeError::NotRun(_)) => "not run",
        Err(ProbeError::Late(_)) => "late",
    }
}

/// A port that refuses connections while the socket lives. A dropped listener would not do: a child that another
/// test is starting may still have its descriptor.
pub(crate) fn closed_port() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let at = socket.local_addr().unwrap();
    (socket, at)
}

/// Checks the failures that every probe type must report: silence, a partial reply, another protocol, an
/// endless reply, a closed port.
pub(crate) async fn sick(kind: &str, own: &[(&str, Value)]) {
    let silent = serve("", |_| "").await;
    let why = seen(kind, silent.at, own, SHORT).await.unwrap_err();
    assert!(why.ends_with(&format!(" took longer than {SHORT:?}")), "{why}");

    let half = serve("2", |_| "").await;
    let why = seen(kind, half.at, own, SHORT).await.unwrap_err();
    assert!(why.ends_with(&format!(" took longer than {SHORT:?}, after \"2\"")), "{why}");
    let cut = serve("2\u{4}", |_| "").await;
    let why = seen(kind, cut.at, own, LIMIT).await.unwrap_err();
    assert!(why.contains("\"2\""), "{why}");

    let strange = serve("HTTP/1.1 400 Bad Request\r\n\r\n\u{4}", |_| "").await;
    let why = seen(kind, strange.at, own, LIMIT).await.unwrap_err();
    assert!(why.contains("HTTP/1.1 400 Bad Request"), "{why}");

    // Every line announces a continuation.
    let endless = serve("220-more\r\n".repeat(1 << 18), |_| "").await;
    let began = Instant::now();
    let why = seen(kind, endless.at, own, LIMIT).await.unwrap_err();
    assert!(why.contains("220-more") && why.len() < 400 && began.elapsed() < LIMIT, "{why}");

    let (_reserved, at) = closed_port();
    let why = seen(kind, at, own, LIMIT).await.unwrap_err();
    assert!(why.starts_with(&format!("connecting to {at}: ")) && why.contains("refused"), "{why}");
    for broken in [at, cut.at, strange.at] {
        assert_eq!(outcome(kind, broken, own).await, "failed");
    }
}

/// A TLS server side for the name `mock.example`, and the file of its self-signed certificate.
pub(crate) fn tls_identity() -> (TlsAcceptor, tempfile::NamedTempFile) {
    use tokio_rustls::rustls::{ServerConfig, pki_types::PrivatePkcs8KeyDer};
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate =
        rcgen::CertificateParams::new(["mock.example".to_owned()]).unwrap().self_signed(&key).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, certificate.pem()).unwrap();
    let config = ServerConfig::builder_with_provider(crate::crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.der().clone()],
            PrivatePkcs8KeyDer::from(key.serialize_der()).into(),
        )
        .unwrap();
    (TlsAcceptor::from(Arc::new(config)), file)
}
