//! `tasuki.v1.Access`: operators' certificates.

use tasuki_actors::handle::Accepted;
use tasuki_app::access::{Certificate, CertificateStatus, RenewedCertificate};
use tasuki_core::{ids::Fingerprint, time::WallTime};

calls! {
    /// Lists the known certificates.
    fn access_list() -> Vec<Certificate> = ListAccessRequest, |app, by| app.access_list(&by).await;
    /// Records an issued certificate.
    fn access_note(fingerprint: Fingerprint, name: String, role: String, until_ms: WallTime) -> Accepted
        = NoteAccessRequest, |app, by| app.access_note(&by, fingerprint, name, role, until_ms).await;
    /// Revokes operators' certificates.
    fn access_revoke(
        fingerprint: Option<Fingerprint>, name: Option<String>, unlisted: bool, acknowledged: bool
    ) -> Accepted = RevokeAccessRequest,
        |app, by| app.access_revoke(&by, fingerprint, name, unlisted, acknowledged).await;
    /// Renews a listed certificate, for the same key.
    fn access_renew(public_key: Vec<u8>) -> RenewedCertificate = RenewAccessRequest,
        |app, by| app.access_renew(&by, &public_key).await;
}

messages! {
    Certificate = Certificate {
        name, role, standing, by, fingerprint, password; since = since_ms, until = until_ms, revoked = revoked_ms
    }
    RenewedCertificate = RenewAccessResponse {
        ; certificate = certificate_pem, authorities = ca_pem, until = until_ms
    }
}
wrapped! { Vec<Certificate> = ListAccessResponse { certificates } }
spelled!(CertificateStatus);
