//! Verifies the client certificates of operators, programs and other members.

use tasuki_core::ids::Lineage;
use tokio_rustls::rustls::{
    self, CertificateError, DigitallySignedStruct, DistinguishedName, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    pki_types::{CertificateDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};

use super::{
    RevocationCheck,
    caller::{Caller, Role, caller_and_lineage},
    keys::Keys,
    pki::key_fingerprint,
};

/// Accepts certificates signed by a CA that the cluster trusts at the time of the handshake.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub keys: Keys,
    /// The CA names in the certificate request. Some TLS libraries select a certificate by them.
    pub hints: Vec<DistinguishedName>,
    /// Set for volume exports, which require a certificate. Other ports authorise each call, and some calls
    /// need none.
    pub exports: Option<ExportAccess>,
}

/// Access control for volume exports over TCP. They bypass the file system, so only servers and
/// administrators may use them.
#[derive(Debug)]
pub(super) struct ExportAccess {
    /// The cluster ID that certificates must name (R24).
    pub lineage: Lineage,
    pub registered: RevocationCheck,
}

impl ExportAccess {
    fn allows(&self, certificate: &CertificateDer<'_>) -> bool {
        match caller_and_lineage(certificate) {
            Ok((caller @ (Caller::Server(_) | Caller::Operator { role: Role::Admin, .. }), lineage)) => {
                let is_good = |key| self.registered.judge(&caller, &key).is_ok();
                lineage == self.lineage && key_fingerprint(certificate).is_some_and(is_good)
            }
            _ => false,
        }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.exports.is_some()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = self.keys.current_ring().check(certificate, chain, now)?;
        let may = self.exports.as_ref().is_none_or(|exports| exports.allows(certificate));
        may.then_some(verified).ok_or_else(|| CertificateError::ApplicationVerificationFailure.into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.keys.current_ring().client_verifier.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.keys.current_ring().client_verifier.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.keys.current_ring().client_verifier.supported_verify_schemes()
    }
}
