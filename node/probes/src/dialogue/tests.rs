//! Tests of the dialogue with a server, against mock servers.

#![allow(clippy::unwrap_used)]

use rcgen::{CertificateParams, Issuer, KeyPair};
use tasuki_core::config::Value;
use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        ServerConfig,
        pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer},
    },
};

use super::{
    mock::{LIMIT, outcome, probe_request, seen, serve, serve_over, text},
    *,
};

/// A server certificate for `shop.example`, and its CA certificate.
pub(crate) fn certified() -> (TlsAcceptor, String) {
    let authority_key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let authority = params.self_signed(&authority_key).unwrap();
    let key = KeyPair::generate().unwrap();
    let own = CertificateParams::new(vec!["shop.example".to_owned()]).unwrap();
    let own = own.signed_by(&key, &Issuer::new(params, authority_key)).unwrap();
    let builder = ServerConfig::builder_with_provider(crate::crypto_provider());
    let config = builder
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![own.der().clone()],
            PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der())),
        )
        .unwrap();
    (TlsAcceptor::from(Arc::new(config)), authority.pem())
}

#[tokio::test]
async fn a_certificate_counts_by_its_authority_and_its_name() {
    let (acceptor, authority) = certified();
    let server = serve_over(Some(acceptor), "220 ready\r\n", |_| "250 Ok\r\n").await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("ca.pem");
    std::fs::write(&file, authority).unwrap();
    let ca = ("ca", text(&file.display().to_string()));
    let tls = ("tls", Value::Boolean(true));
    let named = [tls.clone(), ca.clone(), ("host", text("shop.example"))];
    assert_eq!(seen("smtp", server.at, &named, LIMIT).await, Ok(()));
    let why = seen("smtp", server.at, &[tls, ca], LIMIT).await.unwrap_err();
    assert!(why.starts_with("TLS with ") && why.contains("not valid for 127.0.0.1"), "{why}");
    let plain = serve("220 ready\r\n", |_| "250 Ok\r\n").await;
    let why = seen("smtp", plain.at, &named, LIMIT).await.unwrap_err();
    assert!(why.starts_with("TLS with "), "{why}");
}

#[test]
fn settings_that_cannot_be_used_are_refused_before_anybody_looks() {
    let of = |own: &[(&str, Value)]| {
        Server::of(&probe_request("smtp", ([10, 1, 0, 1], 25).into(), own, LIMIT).what, (25, 465))
    };
    let fault = |own: &[(&str, Value)]| of(own).unwrap_err().key;
    for address in ["", "10.1.0.88:25", "[::1]", "smtp://mail", "mail server", "bücher.example"] {
        assert_eq!(fault(&[("address", text(address))]), "address", "{address}");
    }
    assert_eq!(fault(&[("ca", text("/ca.pem"))]), "ca");
    assert_eq!(fault(&[("host", text("mail.example"))]), "host");
    let tls = ("tls", Value::Boolean(true));
    assert_eq!(fault(&[tls.clone(), ("host", text("mail:25"))]), "host");
    assert_eq!(fault(&[tls.clone(), ("verify", text("ca"))]), "verify");
    assert_eq!(of(&[("address", text("::1"))]).unwrap().endpoint(), "[::1]:25");
    let mut what = probe_request("smtp", ([10, 1, 0, 1], 25).into(), &[tls], LIMIT).what;
    what.values.remove("port");
    assert_eq!(Server::of(&what, (25, 465)).unwrap().port, 465);
    assert_eq!(Server::of(&what, (0, 0)).unwrap_err().key, "port");
    let local = [("address".to_owned(), text("/run/redis.sock")), ("tls".to_owned(), Value::Boolean(false))];
    what.values.extend(local);
    assert_eq!(Server::of(&what, (0, 0)).unwrap().endpoint(), "/run/redis.sock");
}

#[test]
fn responses_are_reported_in_one_bounded_line() {
    assert_eq!(quote_reply(b"421 a\r\n\t\"b\"\x00\x07\xFF c\r\n"), r#""421 a \"b\" c""#);
    assert_eq!(quote_reply("é".repeat(5000).as_bytes()).chars().count(), MAX_QUOTED + 2);
}

#[tokio::test]
async fn a_server_that_turns_clients_away_is_degraded_and_a_broken_one_has_failed() {
    for (kind, greeting, expected) in [
        ("smtp", "421 Too many concurrent SMTP connections\r\n", "degraded"),
        ("smtp", "451 Temporary local problem\r\n", "failed"),
        ("ftp", "421 There are too many connected users\r\n", "degraded"),
        ("ftp", "500 OOPS: child died\r\n", "failed"),
        ("pop3", "-ERR Too many connections\r\n", "degraded"),
        ("imap4", "* BYE Too many connections\r\n", "degraded"),
        ("imap4", "nonsense\r\n", "failed"),
    ] {
        let server = serve(greeting, |_| "").await;
        assert_eq!(outcome(kind, server.at, &[]).await, expected, "{kind}: {greeting}");
    }
}
