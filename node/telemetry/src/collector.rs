//! One OTLP/HTTP request to the collector, with the operator's headers and CA.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    pin::pin,
    sync::Arc,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{
    HeaderMap, Request, Response, StatusCode, Uri,
    body::Incoming,
    client::conn::http1,
    header::{CONTENT_TYPE, HOST, HeaderName, HeaderValue, RETRY_AFTER},
};
use hyper_util::rt::TokioIo;
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceResponse,
};
use prost::Message as _;
use tasuki_core::secrets::SecretValues;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    task::spawn_blocking,
    time::timeout,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{
        ClientConfig, RootCertStore,
        pki_types::{CertificateDer, ServerName, pem::PemObject as _},
    },
};

/// The statuses after which OTLP allows a retry.
const RETRYABLE: [StatusCode; 4] = [
    StatusCode::TOO_MANY_REQUESTS,
    StatusCode::BAD_GATEWAY,
    StatusCode::SERVICE_UNAVAILABLE,
    StatusCode::GATEWAY_TIMEOUT,
];

const MAX_RESPONSE_BYTES: usize = 64 << 10;
/// A response whose body takes longer counts as a full success, because a retry would repeat the spans.
const BODY_TIMEOUT: Duration = Duration::from_secs(2);
/// The most characters of a collector's message that are logged.
const MAX_QUOTED: usize = 200;

/// Why a request has failed. The text quotes no header.
#[derive(Debug, PartialEq, Eq)]
pub struct Failure {
    pub why: String,
    /// The least pause before a retry; `None` if a retry would fail again.
    pub retry_after: Option<Duration>,
}

impl Failure {
    pub fn transient(why: impl ToString) -> Self {
        Self { why: why.to_string(), retry_after: Some(Duration::ZERO) }
    }

    fn permanent(why: impl ToString) -> Self {
        Self { why: why.to_string(), retry_after: None }
    }
}

/// The operator's files on this server. Each is optional, and is read again for every request.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// One `Name: value` on each line.
    pub headers: PathBuf,
    /// The certificates to trust instead of the system's.
    pub ca: PathBuf,
}

impl Credentials {
    pub fn from_environment() -> Self {
        let path =
            |variable, default: &str| env::var_os(variable).map_or_else(|| default.into(), PathBuf::from);
        Self {
            headers: path("TASUKI_TRACES_HEADERS", "/etc/tasuki/traces.headers"),
            ca: path("TASUKI_TRACES_CA", "/etc/tasuki/traces-ca.pem"),
        }
    }

    fn read_headers(&self) -> Result<HeaderMap, String> {
        let (text, mut headers) = (read_optional(&self.headers)?.unwrap_or_default(), HeaderMap::new());
        let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim));
        for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
            let parsed = line.split_once(':').and_then(|(name, value)| {
                Some((name.trim().parse::<HeaderName>().ok()?, value.trim().parse::<HeaderValue>().ok()?))
            });
            let invalid = || format!("line {number} of {} is not `Name: value`", self.headers.display());
            let (name, value) = parsed.ok_or_else(invalid)?;
            headers.append(name, value);
        }
        Ok(headers)
    }

    fn connector(&self) -> Result<TlsConnector, String> {
        let certificates = match read_optional(&self.ca)? {
            Some(pem) => CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect(),
            None => rustls_native_certs::load_native_certs().certs,
        };
        let mut roots = RootCertStore::empty();
        if roots.add_parsable_certificates(certificates).0 == 0 {
            return Err(format!(
                "no certificate is trusted; put the collector's CA in {}",
                self.ca.display()
            ));
        }
        let builder = ClientConfig::builder_with_provider(tasuki_probes::crypto_provider());
        let builder = builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
        Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()).into())
    }
}

fn read_optional(path: &Path) -> Result<Option<String>, String> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("{}: {error}", path.display())),
    }
}

/// Returns what the collector has rejected of a request that it accepted, which is usually nothing.
pub async fn post(
    url: &str,
    credentials: &Credentials,
    body: Bytes,
) -> Result<ExportTracePartialSuccess, Failure> {
    let uri: Uri = url.parse().map_err(Failure::permanent)?;
    let authority = uri.authority().ok_or_else(|| Failure::permanent("the URL has no host"))?;
    let (credentials, uses_tls) = (credentials.clone(), uri.scheme_str() == Some("https"));
    let read = move || {
        Ok::<_, String>((credentials.read_headers()?, uses_tls.then(|| credentials.connector()).transpose()?))
    };
    let (headers, tls) =
        spawn_blocking(read).await.map_err(Failure::permanent)?.map_err(Failure::permanent)?;
    let mut request = Request::post(if uri.path() == "/" { "/v1/traces" } else { uri.path() })
        .header(HOST, authority.as_str())
        .header(CONTENT_TYPE, "application/x-protobuf")
        .body(Full::new(body))
        .map_err(Failure::permanent)?;
    let values = headers.values().filter_map(|value| value.to_str().ok());
    let secrets: SecretValues = values.flat_map(str::split_whitespace).map(str::to_owned).collect();
    request.headers_mut().extend(headers);
    let host = authority.host().trim_matches(['[', ']']);
    let port = authority.port_u16().unwrap_or(if uses_tls { 443 } else { 80 });
    let stream = TcpStream::connect((host, port)).await.map_err(Failure::transient)?;
    let Some(tls) = tls else { return exchange(stream, request, &secrets).await };
    let name = ServerName::try_from(host.to_owned()).map_err(Failure::permanent)?;
    match tls.connect(name, stream).await {
        Ok(stream) => exchange(stream, request, &secrets).await,
        // rustls reports a refused certificate with this kind.
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(Failure::permanent(error)),
        Err(error) => Err(Failure::transient(error)),
    }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Full<Bytes>>,
    secrets: &SecretValues,
) -> Result<ExportTracePartialSuccess, Failure> {
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(Failure::transient)?;
    let mut answer =
        pin!(async { read_response(sender.send_request(request).await.map_err(Failure::transient)?).await });
    let mut partial = tokio::select! {
        answer = &mut answer => answer,
        // The response, or the error, is there by now.
        _ = connection => answer.await,
    }?;
    partial.error_message = secrets.mask(&partial.error_message).chars().take(MAX_QUOTED).collect();
    Ok(partial)
}

async fn read_response(response: Response<Incoming>) -> Result<ExportTracePartialSuccess, Failure> {
    let status = response.status();
    if status.is_success() {
        let body =
            timeout(BODY_TIMEOUT, Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect()).await;
        let Ok(Ok(body)) = body else { return Ok(ExportTracePartialSuccess::default()) };
        let decoded = ExportTraceServiceResponse::decode(body.to_bytes()).unwrap_or_default();
        return Ok(decoded.partial_success.unwrap_or_default());
    }
    let asked = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
    let asked = asked.and_then(|value| tasuki_probes::retry_after(value, SystemTime::now()));
    let retry_after = RETRYABLE.contains(&status).then(|| asked.unwrap_or_default());
    Err(Failure { why: format!("it answered {status}"), retry_after })
}

#[cfg(test)]
pub(crate) mod tests {
    #![allow(clippy::unwrap_used)]

    use tokio::{
        io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
        net::TcpListener,
    };
    use tokio_rustls::{
        TlsAcceptor,
        rustls::{ServerConfig, pki_types::PrivatePkcs8KeyDer},
    };

    use super::*;

    pub(crate) async fn collector() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        (listener, url)
    }

    pub(crate) fn credentials_in(directory: &Path) -> Credentials {
        Credentials { headers: directory.join("headers"), ca: directory.join("ca") }
    }

    /// Answers one request with a status and any headers after it, and returns the request's head.
    pub(crate) async fn answer(stream: impl AsyncRead + AsyncWrite + Unpin, status: &str) -> String {
        answer_with(stream, status, b"").await
    }

    pub(crate) async fn answer_with(
        stream: impl AsyncRead + AsyncWrite + Unpin,
        status: &str,
        body: &[u8],
    ) -> String {
        let (mut stream, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") {
            assert!(stream.read_line(&mut head).await.unwrap() > 0);
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
        stream.read_exact(&mut vec![0; length.parse().unwrap()]).await.unwrap();
        stream.write_all(format!("HTTP/1.1 {status}\r\nConnection: close\r\n\r\n").as_bytes()).await.unwrap();
        stream.write_all(body).await.unwrap();
        stream.flush().await.unwrap();
        head
    }

    #[tokio::test]
    async fn the_standard_path_is_the_default_and_the_status_decides_on_a_retry() {
        let ((listener, url), files) = (collector().await, tempfile::tempdir().unwrap());
        let credentials = credentials_in(files.path());
        let send = async |url: &str, status| {
            let answered = async { answer(listener.accept().await.unwrap().0, status).await };
            let (sent, head) = tokio::join!(post(url, &credentials, "x".into()), answered);
            (sent.map(drop).map_err(|failure| failure.retry_after), head.lines().next().unwrap().to_owned())
        };
        assert_eq!(send(&url, "200 OK").await, (Ok(()), "POST /v1/traces HTTP/1.1".to_owned()));
        let own = format!("{url}/otlp");
        assert_eq!(send(&own, "400 Bad").await, (Err(None), "POST /otlp HTTP/1.1".to_owned()));
        assert_eq!(send(&url, "429 Busy\r\nRetry-After: 7").await.0, Err(Some(Duration::from_secs(7))));
    }

    #[tokio::test]
    async fn a_partial_success_is_returned_without_the_login() {
        let ((listener, url), files) = (collector().await, tempfile::tempdir().unwrap());
        let credentials = credentials_in(files.path());
        fs::write(&credentials.headers, "X-Key: hunter2horse\n").unwrap();
        let body = b"\x0a\x15\x08\x05\x12\x11hunter2horse full";
        let answered = async { answer_with(listener.accept().await.unwrap().0, "200 OK", body).await };
        let partial = tokio::join!(post(&url, &credentials, "x".into()), answered).0.unwrap();
        assert_eq!((partial.rejected_spans, partial.error_message.as_str()), (5, "*** full"));
    }

    #[tokio::test]
    async fn headers_go_only_to_a_collector_whose_certificate_is_trusted() {
        let ((listener, url), files) = (collector().await, tempfile::tempdir().unwrap());
        let (url, credentials) = (url.replace("http:", "https:"), credentials_in(files.path()));
        let [own, other] =
            [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
        let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
        let config = ServerConfig::builder_with_provider(tasuki_probes::crypto_provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key.into());
        let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
        fs::write(&credentials.headers, "\u{feff}# login\r\nAuthorization: Bearer a:b\r\n\r\n").unwrap();
        for (trusted, is_sent) in [(&other, false), (&own, true)] {
            fs::write(&credentials.ca, trusted.cert.pem()).unwrap();
            let answered = async {
                Some(answer(acceptor.accept(listener.accept().await.unwrap().0).await.ok()?, "200 OK").await)
            };
            let (sent, head) = tokio::join!(post(&url, &credentials, "x".into()), answered);
            assert_eq!(
                sent.map(drop).map_err(|failure| failure.retry_after),
                if is_sent { Ok(()) } else { Err(None) }
            );
            assert_eq!(
                head.map(|head| head.contains("authorization: Bearer a:b\r\n")),
                is_sent.then_some(true)
            );
        }
        fs::write(&credentials.headers, "Bearer hunter2\n").unwrap();
        let why = post(&url, &credentials, "x".into()).await.unwrap_err().why;
        assert!(why.starts_with("line 1 of") && !why.contains("hunter2"), "{why}");
    }
}
