//! Verifies the server certificate of the member that is being called, independently of either clock.

use std::sync::Arc;

use tasuki_core::ids::ServerName;
use tokio_rustls::rustls::{
    self, CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName as TlsName, UnixTime},
};
use tonic::transport::{self, ClientTlsConfig, Endpoint};

use super::{
    IdentityError, RevocationCheck,
    dates::fixed_verification_time,
    pki::key_fingerprint,
    tls::{install_provider, provider, server_domain},
};

/// Accepts the certificate of the expected server, ignoring its validity dates, unless the registry has
/// revoked its key.
#[derive(Debug)]
pub(super) struct MemberVerifier {
    chain_verifier: Arc<WebPkiServerVerifier>,
    revocation: RevocationCheck,
}

impl MemberVerifier {
    pub fn of(authorities: RootCertStore, registered: RevocationCheck) -> Result<Self, IdentityError> {
        install_provider();
        let signed =
            WebPkiServerVerifier::builder_with_provider(Arc::new(authorities), provider().into()).build();
        let signed = signed.map_err(|error| IdentityError::Crypto(error.to_string()))?;
        Ok(Self { chain_verifier: signed, revocation: registered })
    }

    /// Configures `endpoint` to verify the server `to`, and to present the client identity in `shown`.
    pub fn configure_endpoint(
        self,
        endpoint: Endpoint,
        to: &ServerName,
        shown: ClientTlsConfig,
    ) -> Result<Endpoint, transport::Error> {
        endpoint.tls_config_with_verifier(shown.domain_name(server_domain(to)), Arc::new(self))
    }
}

impl ServerCertVerifier for MemberVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &TlsName<'_>,
        ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verified = self.chain_verifier.verify_server_cert(
            certificate,
            chain,
            name,
            ocsp,
            fixed_verification_time(),
        )?;
        match key_fingerprint(certificate) {
            Some(key) if !self.revocation.has_given_up(&key) => Ok(verified),
            _ => Err(CertificateError::Revoked.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chain_verifier.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chain_verifier.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain_verifier.supported_verify_schemes()
    }
}
