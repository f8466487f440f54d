//! TLS for probes. A certificate is verified against the system's certificate authorities, or against a
//! configured file. One that is itself in that file is accepted under any name, so it may be self-signed.
//!
//! The handshake only proves that the server has the key of its certificate. The certificate is verified
//! right after it, so that a probe can still end its protocol properly with a server that it does not trust.

use std::{io, sync::Arc, time::Duration};

use tasuki_core::{
    config::TypedConfig,
    monitor::ProbeError,
    types::{AttributeKind, BuiltIn},
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore,
        SignatureScheme,
        client::{
            danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
            verify_server_cert_signed_by_trust_anchor, verify_server_name,
        },
        crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring, verify_tls13_signature_with_raw_key},
        pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime, pem::PemObject as _},
        server::ParsedCertificate,
    },
};

use crate::{
    slots::BlockingSlots,
    table::{Fault, key},
};

/// The algorithms of TLS connections to other programs.
#[must_use]
#[expect(deprecated, reason = "ring has no post-quantum key exchange; decision 002 says why it stays")]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

pub(crate) const CA: BuiltIn = key(
    "ca",
    AttributeKind::Path,
    "A world-readable file of CA certificates to trust instead of those of the system, or the server's own certificate.",
);
pub(crate) const VERIFY: BuiltIn = key(
    "verify",
    AttributeKind::Word(&["full", "ca"]),
    "Whether to verify the certificate's issuer and name, as by default, or only that `ca` has issued it",
);

/// Which certificates a probe accepts.
#[derive(Clone, Debug)]
pub(crate) struct Trust {
    ca: Option<String>,
    any_name: bool,
}

impl Trust {
    pub(crate) fn of(given: &TypedConfig) -> Result<Self, Fault> {
        let ca = Some(given.text(CA.name)).filter(|file| !file.is_empty()).map(ToOwned::to_owned);
        let any_name = given.text(VERIFY.name) == "ca";
        if any_name && ca.is_none() {
            let why = "would accept any certificate of any public CA: there is no `ca`".to_owned();
            return Err(Fault { key: VERIFY.name, why, expected: "`ca = \"…\"` as well" });
        }
        Ok(Self { ca, any_name })
    }
}

/// Starts TLS with one server.
pub(crate) struct Connector {
    connector: TlsConnector,
    algorithms: WebPkiSupportedAlgorithms,
    roots: RootCertStore,
    /// The certificates in `ca`.
    pinned: Vec<CertificateDer<'static>>,
    name: ServerName<'static>,
    any_name: bool,
}

impl Connector {
    /// Reads the CA certificates again for each probe, since they can be replaced while Tasuki runs.
    pub(crate) async fn load(
        trust: &Trust,
        name: &str,
        slots: &BlockingSlots,
        limit: Duration,
    ) -> Result<Self, ProbeError> {
        let name = ServerName::try_from(name.to_owned());
        let name = name.map_err(|error| ProbeError::NotRun(error.to_string()))?;
        let ca = trust.ca.clone();
        let what = format!("reading {}", ca.as_deref().unwrap_or("the system's certificates"));
        let loaded = slots.prepare(&what, limit, move || load_certificates(ca.as_deref())).await?;
        let (roots, pinned) = loaded.map_err(ProbeError::NotRun)?;
        let provider = crypto_provider();
        let algorithms = provider.signature_verification_algorithms;
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| ProbeError::NotRun(error.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(KeyProof(algorithms)))
            .with_no_client_auth();
        let connector = TlsConnector::from(Arc::new(config));
        Ok(Self { connector, algorithms, roots, pinned, name, any_name: trust.any_name })
    }

    pub(crate) async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> Result<TlsStream<S>, ProbeError> {
        let (stream, verified) = self.unverified_handshake(stream).await?;
        verified.map(|()| stream)
    }

    /// Returns the stream with the verdict on its certificate. Unless that is `Ok`, nothing secret may be sent.
    pub(crate) async fn unverified_handshake<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> Result<(TlsStream<S>, Result<(), ProbeError>), ProbeError> {
        let stream =
            self.connector.connect(self.name.clone(), stream).await.map_err(|error| classify(&error))?;
        let verified = self.verify(stream.get_ref().1.peer_certificates().unwrap_or_default());
        Ok((stream, verified.map_err(|error| ProbeError::Degraded(self.explain(&error)))))
    }

    fn verify(&self, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
        let (own, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        let verified = ParsedCertificate::try_from(own).and_then(|parsed| {
            let (now, algorithms) = (UnixTime::now(), self.algorithms.all);
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, algorithms)?;
            if self.any_name { Ok(()) } else { verify_server_name(&parsed, &self.name) }
        });
        match verified {
            // The dates are checked first, and apply to a pinned certificate too.
            Err(Error::InvalidCertificate(
                CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. },
            )) => verified,
            _ if self.pinned.iter().any(|pinned| pinned.as_ref() == own.as_ref()) => Ok(()),
            _ => verified,
        }
    }

    /// Why a certificate was refused, and what to do. The text does not change from one probe to the next.
    fn explain(&self, error: &Error) -> String {
        let Error::InvalidCertificate(refusal) = error else { return error.to_string() };
        let cause = match refusal {
            CertificateError::Other(other) => other.0.downcast_ref::<webpki::Error>(),
            _ => None,
        };
        let why = match (refusal, cause) {
            (CertificateError::ExpiredContext { .. }, _) => "has expired; renew it",
            (CertificateError::NotValidYetContext { .. }, _) => "is not valid yet; check the clocks",
            (CertificateError::UnknownIssuer | CertificateError::BadSignature, _) => {
                "is not from a trusted CA; name its CA, or the certificate itself, as `ca`"
            }
            (CertificateError::NotValidForNameContext { .. }, _) => &format!(
                "is not valid for {}; set `host` to one of its names, or `verify = \"ca\"`",
                self.name.to_str()
            ),
            (_, Some(webpki::Error::CaUsedAsEndEntity)) => {
                "is a CA certificate, as self-signed ones often are; name the certificate itself as `ca`"
            }
            (_, Some(webpki::Error::UnsupportedCertVersion)) => {
                "has X.509 version 1; name the certificate itself as `ca`, or issue one of version 3"
            }
            _ => return error.to_string(),
        };
        format!("the server's certificate {why}")
    }
}

/// A server that speaks TLS, but not with this client, is degraded. Any other error is a failure.
pub(crate) fn classify(error: &io::Error) -> ProbeError {
    let why = error.to_string();
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(Error::AlertReceived(AlertDescription::InternalError)) => ProbeError::Failed(why),
        Some(Error::AlertReceived(_) | Error::PeerIncompatible(_) | Error::InvalidCertificate(_)) => {
            ProbeError::Degraded(why)
        }
        _ => ProbeError::Failed(why),
    }
}

/// The trust anchors, and the certificates in `ca`.
fn load_certificates(ca: Option<&str>) -> Result<(RootCertStore, Vec<CertificateDer<'static>>), String> {
    let (mut roots, mut pinned) = (RootCertStore::empty(), Vec::new());
    let Some(ca) = ca else {
        let found = rustls_native_certs::load_native_certs();
        // Skip certificates of unsupported kinds.
        roots.add_parsable_certificates(found.certs);
        if roots.is_empty() {
            let why = found.errors.first().map_or_else(String::new, |error| format!(": {error}"));
            return Err(format!("this server has no CA certificates{why}"));
        }
        return Ok((roots, pinned));
    };
    let wrong = |error: &dyn std::fmt::Display| format!("{ca} cannot be used: {error}");
    for certificate in CertificateDer::pem_file_iter(ca).map_err(|error| wrong(&error))? {
        let certificate = certificate.map_err(|error| wrong(&error))?;
        roots.add(certificate.clone()).map_err(|error| wrong(&error))?;
        pinned.push(certificate);
    }
    if roots.is_empty() { Err(wrong(&"it contains no certificate")) } else { Ok((roots, pinned)) }
}

/// Checks the handshake's signature, and leaves the certificate to [`Connector::verify`].
#[derive(Debug)]
struct KeyProof(WebPkiSupportedAlgorithms);

/// A certificate's public key. Only the parser for trust anchors reads X.509 version 1.
fn public_key(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    let anchor = webpki::anchor_from_trusted_cert(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let content: &[u8] = anchor.subject_public_key_info.as_ref();
    // It returns the content without the header of the DER sequence.
    let header = match u16::try_from(content.len()).map_err(|_| CertificateError::BadEncoding)?.to_be_bytes()
    {
        [0, length @ ..0x80] => vec![0x30, length],
        [0, length] => vec![0x30, 0x81, length],
        [high, low] => vec![0x30, 0x82, high, low],
    };
    Ok([&header[..], content].concat().into())
}

impl ServerCertVerifier for KeyProof {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?;
        let key = webpki::RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        let schemes = self.0.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| algorithms.iter());
        match algorithms
            .any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok())
        {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &public_key(certificate)?, signed, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

#[cfg(test)]
mod tests;
