//! The key exchange of a join.
//!
//! The joining server generates its own key and sends only the public half. The response travels over a
//! connection whose CA was verified against the token.

use std::{path::Path, sync::Arc};

use rcgen::KeyPair;
use tasuki_core::{
    config::Role,
    format::Format,
    ids::{Incarnation, Lineage, RaftId, ServerName},
    registry::keys::MemberKeySets,
};

use super::{
    Identity, IdentityError, IdentityRecord, KeyOffer, NextKeys, Token,
    directory::{IdentityDirectory, check_server_name},
    keys::Keys,
    pki,
};

/// The key of a server that is about to join.
pub struct KeyRequest {
    server: ServerName,
    key: KeyPair,
    dir: IdentityDirectory,
}

/// The response to a join: the new member's identity and keys.
#[derive(Clone)]
pub struct JoinGrant {
    /// The server that joins.
    pub server: ServerName,
    /// The Raft id it was given.
    pub raft_id: RaftId,
    /// The cluster ID.
    pub lineage: Lineage,
    /// The cluster's name.
    pub cluster: String,
    /// The CA certificate, PEM.
    pub ca_pem: String,
    /// The CA key, PEM, so that every server can admit others.
    pub ca_key: String,
    /// The key that authenticates heartbeats, 32 bytes.
    pub link_key: Vec<u8>,
    /// The server's new certificate followed by the CA's, PEM.
    pub server_pem: String,
    /// The highest incarnation known for this server name; the next start continues from it.
    pub last_incarnation: Incarnation,
    /// The next key set, during a key rotation.
    pub second: Option<NextKeys>,
}

impl JoinGrant {
    /// Restricts the keys to a member's role: see [`KeyOffer::for_role`].
    ///
    /// # Errors
    /// If the system's random number generator fails.
    pub fn for_role(self, role: Role) -> Result<Self, IdentityError> {
        let Self { ca_pem, ca_key, link_key, server_pem, second, .. } = self;
        let KeyOffer { ca_pem, ca_key, link_key, server_pem } =
            KeyOffer { ca_pem, ca_key, link_key, server_pem }.for_role(role)?;
        let second = match second {
            Some(next) => Some(NextKeys { keys: next.keys.for_role(role)?, ..next }),
            None => None,
        };
        Ok(Self { ca_pem, ca_key, link_key, server_pem, second, ..self })
    }
}

impl KeyRequest {
    /// Prepares `data` for the identity of `server` and generates its key.
    ///
    /// # Errors
    /// If `data` already holds an identity or cannot be written, or the name is invalid in a certificate.
    pub fn new(data: &Path, server: &ServerName) -> Result<Self, IdentityError> {
        check_server_name(server)?;
        let dir = IdentityDirectory::create(data)?;
        let key = pki::generate_key()?;
        Ok(Self { server: server.clone(), key, dir })
    }

    /// Like [`KeyRequest::new`], but reuses the key of an earlier attempt with this token. The cluster
    /// recognises that key and repeats a lost response.
    ///
    /// # Errors
    /// As [`KeyRequest::new`].
    pub fn again(data: &Path, server: &ServerName, token: &Token) -> Result<Self, IdentityError> {
        let request = Self::new(data, server)?;
        if let Some(key) = request.dir.begun_with(&token.id) {
            return Ok(Self { key, ..request });
        }
        request.dir.begin_with(&token.id, &request.key)?;
        Ok(request)
    }

    /// The public half, to be sent with the token's secret.
    #[must_use]
    pub fn public_key(&self) -> Vec<u8> {
        self.key.public_key_raw().to_vec()
    }

    /// Checks the answer against the token and keeps it.
    ///
    /// # Errors
    /// As [`KeyRequest::check`] and [`AdmittedIdentity::keep`].
    pub fn store(self, grant: JoinGrant, token: &Token) -> Result<Identity, IdentityError> {
        self.check(grant, token)?.keep()
    }

    /// Checks the answer against the token.
    ///
    /// # Errors
    /// When the answer is not for this server or not from the token's cluster.
    pub fn check(self, grant: JoinGrant, token: &Token) -> Result<AdmittedIdentity, IdentityError> {
        let wrong = |why: String| IdentityError::WrongCluster { address: "the other end".into(), why };
        if grant.server != self.server {
            return Err(wrong(format!("it answered for server {}", grant.server)));
        }
        let server_key = self.key.serialize_pem();
        let JoinGrant { ca_pem, ca_key, link_key, server_pem, .. } = grant;
        let first = KeyOffer { ca_pem, ca_key, link_key, server_pem }.into_pki(&server_key).map_err(wrong)?;
        let second = match grant.second {
            Some(NextKeys { keys, stage }) => {
                Some((Arc::new(keys.into_pki(&server_key).map_err(wrong)?), stage))
            }
            None => None,
        };
        let held = MemberKeySets { first: Arc::new(first), second };
        if !held.trusted().iter().any(|pki| token.is_of(&pki.fingerprint)) {
            return Err(wrong("it sent a certificate authority that does not match the token".into()));
        }
        let facts = IdentityRecord {
            format: Format::default(),
            server: grant.server,
            raft_id: grant.raft_id,
            lineage: grant.lineage,
            cluster: grant.cluster,
        };
        held.trusted().iter().try_for_each(|pki| self.dir.check_parts(&facts, pki))?;
        let identity = Identity { record: facts, keys: Keys::new(held)? };
        Ok(AdmittedIdentity { identity, last_incarnation: grant.last_incarnation, dir: self.dir })
    }
}

/// The identity of an admitted server. The join completes when it is stored, and can be retried until then.
pub struct AdmittedIdentity {
    /// The new identity.
    pub identity: Identity,
    last_incarnation: Incarnation,
    dir: IdentityDirectory,
}

impl AdmittedIdentity {
    /// Writes the identity.
    ///
    /// # Errors
    /// When it cannot be written. Nothing counts as joined then.
    pub fn keep(self) -> Result<Identity, IdentityError> {
        self.dir.store(&self.identity, self.last_incarnation)?;
        Ok(self.identity)
    }
}
