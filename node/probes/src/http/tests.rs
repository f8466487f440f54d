//! Tests of the `http` probe against loopback servers that send a fixed response.
#![allow(clippy::unwrap_used)]

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use rcgen::{CertificateParams, Issuer, KeyPair};
use tasuki_core::config::Value;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
    task::JoinHandle,
};
use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        ServerConfig,
        pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer},
    },
};

use super::*;

const LIMIT: Duration = Duration::from_secs(5);

/// Stops on drop.
struct Server {
    at: SocketAddr,
    asked: Arc<std::sync::Mutex<String>>,
    task: JoinHandle<()>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(answer: &'static str, tls: Option<TlsAcceptor>) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    let asked = Arc::new(std::sync::Mutex::new(String::new()));
    let noted = asked.clone();
    let task = tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            match &tls {
                None => reply(stream, answer, &noted).await,
                Some(tls) => {
                    // A client that rejects the certificate disconnects.
                    if let Ok(stream) = tls.accept(stream).await {
                        reply(stream, answer, &noted).await;
                    }
                }
            }
        }
    });
    Server { at, asked, task }
}

async fn reply(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    answer: &str,
    noted: &std::sync::Mutex<String>,
) {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        request.push(stream.read_u8().await.unwrap());
    }
    *noted.lock().unwrap() = String::from_utf8(request).unwrap();
    if answer.is_empty() {
        std::future::pending::<()>().await;
    }
    stream.write_all(answer.as_bytes()).await.unwrap();
    let _the_client_may_have_gone = stream.shutdown().await;
}

fn given(values: &[(&str, &str)]) -> TypedConfig {
    let usual = PROBE.keys.iter().filter_map(|key| Some((key.name.to_owned(), key.default.value()?)));
    let own = values.iter().map(|(key, text)| ((*key).to_owned(), Value::String((*text).to_owned())));
    TypedConfig { name: "http".into(), values: usual.chain(own).collect(), per_server: BTreeMap::new() }
}

fn probe_request(values: &[(&str, &str)]) -> ProbeRequest {
    ProbeRequest { what: given(values), program: None, limit: LIMIT, for_lease: false }
}

async fn seen(settings: &[(&str, &str)]) -> Result<(), String> {
    run_probe(probe_request(settings), BlockingSlots::default())
        .await
        .map(drop)
        .map_err(|error| error.to_string())
}

#[tokio::test]
async fn the_http_response_is_shown_to_the_operator() {
    let sick =
        serve("HTTP/1.1 503 Service Unavailable\r\nContent-Length: 12\r\n\r\nmaintenance\n", None).await;
    let url = format!("http://{}/health?deep=1", sick.at);
    assert_eq!(seen(&[("url", &url)]).await.unwrap_err(), "503 Service Unavailable, \"maintenance\"");
    assert_eq!(seen(&[("url", &url), ("status", "200 500-599")]).await, Ok(()));
    let asked = sick.asked.lock().unwrap().clone();
    assert!(asked.starts_with("GET /health?deep=1 HTTP/1.1\r\n"), "{asked}");
    assert!(asked.contains(&format!("host: {}\r\n", sick.at)), "{asked}");
    assert_eq!(seen(&[("url", &url), ("status", "503"), ("host", "shop.example")]).await, Ok(()));
    assert!(sick.asked.lock().unwrap().contains(&format!("host: shop.example:{}\r\n", sick.at.port())));
}

#[tokio::test]
async fn a_url_may_have_a_query_without_a_path() {
    let well = serve("HTTP/1.1 200 OK\r\n\r\n", None).await;
    assert_eq!(seen(&[("url", &format!("http://{}?x=1", well.at))]).await, Ok(()));
    assert!(well.asked.lock().unwrap().starts_with("GET /?x=1 HTTP/1.1\r\n"));
}

#[test]
fn a_refused_client_is_degraded_and_a_server_error_is_a_failure() {
    let target = Target::from_config(&given(&[("url", "http://127.0.0.1/")])).unwrap();
    let failed = |code| {
        matches!(target.check_response(StatusCode::from_u16(code).unwrap(), b""), Err(ProbeError::Failed(_)))
    };
    assert_eq!([401, 403, 429].map(failed), [false; 3]);
    assert_eq!([404, 500, 503].map(failed), [true; 3]);
}

#[tokio::test]
async fn no_more_is_waited_for_than_is_needed() {
    let cut =
        serve("HTTP/1.1 503 Service Unavailable\r\nContent-Length: 99\r\n\r\nmaintenance\n", None).await;
    let url = format!("http://{}/", cut.at);
    assert_eq!(seen(&[("url", &url)]).await.unwrap_err(), "503 Service Unavailable, \"maintenance\"");
    let endless = serve("HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\ndata: 1\n", None).await;
    assert_eq!(seen(&[("url", &format!("http://{}/", endless.at))]).await, Ok(()));
}

#[tokio::test]
async fn required_text_is_searched_in_the_whole_response() {
    // Without a length, the body ends when the connection closes.
    let well = serve("HTTP/1.1 200 OK\r\n\r\n<html><title>Shop</title>\n<p>all is ready</p>", None).await;
    let url = format!("http://{}", well.at);
    assert_eq!(seen(&[("url", &url), ("contains", "is ready")]).await, Ok(()));
    let other = seen(&[("url", &url), ("contains", "is open")]).await.unwrap_err();
    assert_eq!(other, "200 OK without \"is open\", \"Shop\"");
}

#[tokio::test]
async fn a_silent_absent_or_non_http_server_is_named() {
    let silent = serve("", None).await;
    let url = format!("http://{}/", silent.at);
    let short = ProbeRequest { limit: Duration::from_millis(200), ..probe_request(&[("url", &url)]) };
    let why = run_probe(short, BlockingSlots::default()).await.unwrap_err().to_string();
    assert_eq!(why, format!("the response from {} took longer than 200ms", silent.at));
    let strange = serve("220 mail.example ESMTP\r\n", None).await;
    let why = seen(&[("url", &format!("http://{}/", strange.at))]).await.unwrap_err();
    assert!(why.starts_with(&format!("the response from {}: ", strange.at)), "{why}");
    let (_reserved, gone) = crate::dialogue::mock::closed_port();
    let why = seen(&[("url", &format!("http://{gone}/"))]).await.unwrap_err();
    assert!(why.contains("refused"), "{why}");
}

#[tokio::test]
async fn a_certificate_counts_by_its_authority_and_its_name() {
    let authority_key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let authority = params.self_signed(&authority_key).unwrap();
    let issuer = Issuer::new(params, authority_key);
    let key = KeyPair::generate().unwrap();
    let own =
        CertificateParams::new(vec!["shop.example".to_owned()]).unwrap().signed_by(&key, &issuer).unwrap();
    let config = ServerConfig::builder_with_provider(crate::crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![own.der().clone()],
            PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der())),
        )
        .unwrap();
    let server = serve("HTTP/1.1 204 No Content\r\n\r\n", Some(TlsAcceptor::from(Arc::new(config)))).await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("ca.pem");
    std::fs::write(&file, authority.pem()).unwrap();
    let (url, ca) = (format!("https://{}/", server.at), file.display().to_string());

    assert_eq!(seen(&[("url", &url), ("ca", &ca), ("host", "shop.example")]).await, Ok(()));
    let other = seen(&[("url", &url), ("ca", &ca)]).await.unwrap_err();
    assert!(other.starts_with("TLS with ") && other.contains("not valid for 127.0.0.1"), "{other}");
    let missing_ca = seen(&[("url", &url), ("ca", "/nowhere.pem")]).await.unwrap_err();
    assert!(missing_ca.starts_with("/nowhere.pem cannot be used"), "{missing_ca}");
}

#[test]
fn settings_that_cannot_be_used_are_refused_before_anybody_looks() {
    let fault = |settings: &[(&str, &str)]| Target::from_config(&given(settings)).unwrap_err().key;
    for url in ["", "10.1.0.88", "ftp://10.1.0.88/", "https:///x", "http://me:secret@10.1.0.88/"] {
        assert_eq!(fault(&[("url", url)]), "url", "{url}");
    }
    let url = ("url", "http://[::1]:8080/x");
    for status in ["99", "600", "300-200", "2xx", "200-"] {
        assert_eq!(fault(&[url, ("status", status)]), "status", "{status}");
    }
    assert_eq!(fault(&[url, ("ca", "/ca.pem")]), "ca");
    assert_eq!(fault(&[url, ("host", "a b")]), "host");
    let target = Target::from_config(&given(&[url])).unwrap();
    assert_eq!((target.server.as_str(), target.port, target.host.as_str()), ("::1", 8080, "[::1]:8080"));
    assert_eq!(target.host_and_port(), "[::1]:8080");
}

#[test]
fn pages_are_summarised_by_title_and_texts_by_first_line() {
    assert_eq!(
        summarise_body(b"<!DOCTYPE html><html>\n<title>502 Bad <b>Gateway</b></title>"),
        "502 Bad Gateway"
    );
    assert_eq!(summarise_body(b"<html>\n<body>\n<h1>Down</h1> for now\n"), "Down for now");
    assert_eq!(summarise_body(b"\n{\"state\":\"down\"}"), "{\"state\":\"down\"}");
    assert_eq!(summarise_body("é".repeat(500).as_bytes()).chars().count(), MAX_QUOTED);
    assert_eq!(summarise_body(b""), "");
}

#[test]
fn retry_after_is_a_number_of_seconds_or_a_date() {
    let now = SystemTime::UNIX_EPOCH + Duration::from_secs(30);
    let values = ["7", "Thu, 01 Jan 1970 00:02:00 GMT", "Thu, 01 Jan 1970 00:00:01 GMT", "soon"];
    let waits = values.map(|value| retry_after(value, now).map(|wait| wait.as_secs()));
    assert_eq!(waits, [Some(7), Some(90), Some(0), None]);
}
