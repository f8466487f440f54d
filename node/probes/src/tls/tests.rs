//! Tests of which certificates a probe accepts. X.509 version 1 is tested in `tests/real`.
#![allow(clippy::unwrap_used)]

use rcgen::{BasicConstraints, Certificate, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
use tasuki_core::config::Value;
use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        ServerConfig,
        pki_types::PrivatePkcs8KeyDer,
        sign::{CertifiedKey, SingleCertAndKey},
        version::{TLS12, TLS13},
    },
};

use super::*;
use crate::{
    dialogue::mock::{LIMIT, probe_request, serve_over, text},
    table::probe_in_process,
};

/// As `openssl req -x509` makes them: a CA certificate without names.
fn authority() -> CertificateParams {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

/// Probes a server that shows `shown` and signs with `key`, over TLS 1.2 and 1.3.
async fn probe(shown: &Certificate, key: &KeyPair, ca: &Certificate, verify: &str) -> Result<(), ProbeError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, ca.pem()).unwrap();
    let ca = text(file.path().to_str().unwrap());
    let own = [("tls", Value::Boolean(true)), ("ca", ca), ("verify", text(verify))];
    let mut results = Vec::new();
    for version in [&TLS12, &TLS13] {
        let key =
            ring::sign::any_supported_type(&PrivatePkcs8KeyDer::from(key.serialize_der()).into()).unwrap();
        let certified = SingleCertAndKey::from(CertifiedKey::new(vec![shown.der().clone()], key));
        let config = ServerConfig::builder_with_provider(crypto_provider())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(certified));
        let server = serve_over(Some(TlsAcceptor::from(Arc::new(config))), "", |_| "").await;
        let request = probe_request("tcp", server.at, &own, LIMIT);
        results.push(probe_in_process(request, BlockingSlots::default()).await.map(drop));
    }
    assert_eq!(results[0].is_ok(), results[1].is_ok(), "{results:?}");
    results.remove(0)
}

#[track_caller]
fn assert_degraded(result: Result<(), ProbeError>, expected: &str) {
    assert!(matches!(&result, Err(ProbeError::Degraded(why)) if why.contains(expected)), "{result:?}");
}

#[tokio::test]
async fn a_self_signed_certificate_counts_if_it_is_named_and_the_server_has_its_key() {
    let (key, other_key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let (own, other) = (authority().self_signed(&key).unwrap(), authority().self_signed(&other_key).unwrap());
    assert_eq!(probe(&own, &key, &own, "full").await, Ok(()));
    assert_degraded(probe(&other, &other_key, &own, "ca").await, "name the certificate itself as `ca`");
    assert_degraded(probe(&own, &other_key, &own, "full").await, "BadSignature");
}

#[tokio::test]
async fn an_expired_certificate_is_degraded_even_if_it_is_named() {
    let (key, mut params) = (KeyPair::generate().unwrap(), authority());
    params.not_after = date_time_ymd(2001, 1, 1);
    let expired = params.self_signed(&key).unwrap();
    assert_degraded(probe(&expired, &key, &expired, "full").await, "has expired");
}

#[tokio::test]
async fn verify_ca_checks_the_issuer_but_not_the_name() {
    let [key, ca_key, other_key] = [(); 3].map(|()| KeyPair::generate().unwrap());
    let (ca, other) =
        (authority().self_signed(&ca_key).unwrap(), authority().self_signed(&other_key).unwrap());
    let nameless = CertificateParams::new(Vec::new()).unwrap();
    let own = nameless.signed_by(&key, &Issuer::new(authority(), ca_key)).unwrap();
    assert_eq!(probe(&own, &key, &ca, "ca").await, Ok(()));
    assert_degraded(probe(&own, &key, &ca, "full").await, "is not valid for 127.0.0.1");
    assert_degraded(probe(&own, &key, &other, "ca").await, "is not from a trusted CA");
}
