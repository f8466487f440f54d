//! Renews a member's certificate before it expires, and records the member's key in the registry.

use tasuki_core::{
    registry::{Author, Command, keys::KeysCommand, member_certificates::CertificateStep},
    time::WallTime,
};
use tasuki_identity::{expiry_of, key_sent};

use super::{App, AppError, Caller, joins::addresses_of, keys::calling_member, wall_now};

/// The reply to a member's renewal request.
pub struct Certificates {
    /// One from each trusted certificate authority, PEM. Empty if renewal is not due.
    pub certificates: Vec<String>,
}

impl App {
    /// Issues the next certificates of the calling member, whose current one expires at `until`. Issues none
    /// unless renewal is due by this server's clock too.
    ///
    /// # Errors
    /// Not a member, not its key, no quorum.
    pub async fn keys_certify(
        &self,
        by: &Caller,
        public_key: &[u8],
        until: WallTime,
        next_key: &[u8],
    ) -> Result<Certificates, AppError> {
        let state = self.node.read().await?;
        let (server, key) = (calling_member(by, public_key, &state)?, key_sent(public_key));
        let propose = async |command| {
            let author = Author::Server(server.clone());
            self.propose_as(author, Command::Keys { command }, None, Vec::new()).await
        };
        let certify = |key| {
            Ok::<_, AppError>(self.identity()?.certify(&server, &addresses_of(&state, &server), key)?)
        };
        let certificates = match state.certificate_due(&server, &key, until, wall_now()) {
            CertificateStep::Nothing => Vec::new(),
            CertificateStep::Say => {
                for command in state.words_of(&server, &key, until) {
                    propose(command).await?;
                }
                Vec::new()
            }
            CertificateStep::Prolong => certify(public_key)?,
            CertificateStep::Renew => {
                let certificates = certify(next_key)?;
                let until = certificates.first().map_or(Ok(until), |first| expiry_of(first))?;
                propose(KeysCommand::Certify { server: server.clone(), key: key_sent(next_key), until })
                    .await?;
                certificates
            }
        };
        Ok(Certificates { certificates })
    }
}
