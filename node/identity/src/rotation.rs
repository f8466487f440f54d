//! Cluster key rotation: one server generates a new CA and link key, the members collect them, and all
//! activate them in stages.

use std::{net::IpAddr, path::Path, sync::Arc};

use rcgen::KeyPair;
use serde::{Deserialize, Serialize};
use tasuki_core::{
    config,
    format::Format,
    ids::{Fingerprint, Lineage, ServerName},
    registry::keys::{MemberKeySets, Stage},
    time::WallTime,
};

use super::{
    Credentials, Identity, IdentityError, Role,
    directory::IdentityDirectory,
    keys::KeyChanges,
    pki::{self, Pki, RawKey},
};

/// A key set as sent to a member, with a certificate for that member's own key.
#[derive(Clone, Serialize, Deserialize)]
pub struct KeyOffer {
    /// The CA certificate, PEM.
    pub ca_pem: String,
    /// The CA key, PEM; empty for a witness.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub ca_key: String,
    /// The HMAC key for heartbeats, 32 bytes.
    pub link_key: Vec<u8>,
    /// The member's certificate followed by the CA's, PEM.
    pub server_pem: String,
}

/// The next key set, for a server that joins during a rotation.
#[derive(Clone)]
pub struct NextKeys {
    /// The key set.
    pub keys: KeyOffer,
    /// The rotation stage on the answering server.
    pub stage: Stage,
}

impl KeyOffer {
    /// Restricts the keys to a member's role. A witness gets no CA key. A register witness sends no
    /// heartbeats, so it also gets a random, useless link key.
    ///
    /// # Errors
    /// If the system's random number generator fails.
    pub fn for_role(self, role: config::Role) -> Result<Self, IdentityError> {
        Ok(match role {
            config::Role::Server => self,
            config::Role::Voter { .. } => Self { ca_key: String::new(), ..self },
            config::Role::Register { .. } => {
                Self { ca_key: String::new(), link_key: pki::random::<32>()?.to_vec(), ..self }
            }
        })
    }

    pub(super) fn into_pki(self, server_key: &str) -> Result<Pki, String> {
        let authority = pki::certificates(&self.ca_pem)?.remove(0);
        let link_key = <[u8; 32]>::try_from(self.link_key.as_slice());
        Ok(Pki {
            fingerprint: pki::fingerprint(&authority),
            ca_pem: self.ca_pem,
            ca_key: self.ca_key,
            server_pem: self.server_pem,
            server_key: server_key.to_owned(),
            link_key: link_key.map_err(|_| "the link key is not 32 bytes long".to_owned())?,
        })
    }
}

impl Pki {
    /// This key set, with a certificate for another member.
    pub(super) fn offer(
        &self,
        cluster: &str,
        lineage: &Lineage,
        server: &ServerName,
        addresses: &[IpAddr],
        public_key: &[u8],
        ends: Option<WallTime>,
    ) -> Result<KeyOffer, IdentityError> {
        Ok(KeyOffer {
            ca_pem: self.ca_pem.clone(),
            ca_key: self.ca_key.clone(),
            link_key: self.link_key.to_vec(),
            server_pem: self.issue_server(cluster, lineage, server, addresses, public_key, ends)?,
        })
    }
}

/// The content of `second.json`.
#[derive(Serialize, Deserialize)]
pub(super) struct SecondKeySet {
    #[serde(default)]
    format: Format,
    pub stage: Stage,
    #[serde(flatten)]
    pub offer: KeyOffer,
}

impl SecondKeySet {
    pub fn new(pki: &Pki, stage: Stage) -> Self {
        let Pki { ca_pem, ca_key, server_pem, link_key, .. } = pki.clone();
        let offer = KeyOffer { ca_pem, ca_key, link_key: link_key.to_vec(), server_pem };
        Self { format: Format::default(), stage, offer }
    }
}

/// A newly generated key set that is not stored yet.
pub struct GeneratedKeys(Pki);

impl GeneratedKeys {
    /// The fingerprint of its CA certificate.
    #[must_use]
    pub fn authority(&self) -> Fingerprint {
        Fingerprint::new(self.0.fingerprint.as_str())
    }
}

impl Identity {
    /// Generates a new key set. The caller stores it once the registry has recorded it.
    ///
    /// # Errors
    /// On a witness, which cannot sign, or if key generation fails.
    pub fn make_keys(&self, addresses: &[IpAddr]) -> Result<GeneratedKeys, IdentityError> {
        let used = self.active_pki();
        if used.ca_key.is_empty() {
            return Err(IdentityError::NoAuthority);
        }
        let key = KeyPair::from_pem(&used.server_key).map_err(pki::crypto_error)?;
        let made = Pki::create_for(&key, self.cluster(), self.lineage(), self.server(), addresses)?;
        Ok(GeneratedKeys(made))
    }

    /// Stores a generated key set, and trusts it from now on.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn keep_keys(&self, data: &Path, made: GeneratedKeys) -> Result<(), IdentityError> {
        let held = self.keys.current_ring().key_sets.take(Arc::new(made.0));
        self.keys.change(&IdentityDirectory::open(data)?, held)
    }

    /// Stores a key set from another member, and trusts it from now on.
    ///
    /// # Errors
    /// If its parts do not match, or it cannot be written.
    pub fn take_keys(&self, data: &Path, offer: KeyOffer) -> Result<(), IdentityError> {
        let dir = IdentityDirectory::open(data)?;
        let new = offer.into_pki(&self.active_pki().server_key).map_err(IdentityError::Crypto)?;
        dir.check_parts(&self.record, &new)?;
        self.keys.change(&dir, self.keys.current_ring().key_sets.take(Arc::new(new)))
    }

    /// Advances the rotation to `stage`.
    ///
    /// # Errors
    /// If the change cannot be written.
    pub fn go_on_with_keys(&self, data: &Path, stage: Stage) -> Result<(), IdentityError> {
        self.keys.change(&IdentityDirectory::open(data)?, self.keys.current_ring().key_sets.go(stage))
    }

    /// The CA fingerprint of each key set.
    #[must_use]
    pub fn known_keys(&self) -> MemberKeySets<Fingerprint> {
        self.keys.ca_fingerprints()
    }

    /// Subscribes to changes of this server's certificates and trusted CAs.
    #[must_use]
    pub fn key_changes(&self) -> KeyChanges {
        KeyChanges::of(&self.keys)
    }

    /// The public half of this server's key.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn public_key(&self) -> Result<Vec<u8>, IdentityError> {
        let used = self.active_pki();
        Credentials { certificate: used.server_pem.clone(), key: used.server_key.clone() }.public_key()
    }

    /// The key set of this CA, for a member that lacks it; `None` if this server lacks it too.
    ///
    /// # Errors
    /// If the name or the key is invalid in a certificate.
    pub fn offer_keys(
        &self,
        authority: &Fingerprint,
        server: &ServerName,
        addresses: &[IpAddr],
        public_key: &[u8],
    ) -> Result<Option<KeyOffer>, IdentityError> {
        let ring = self.keys.current_ring();
        let Some(pki) = ring.key_sets.trusted().into_iter().find(|pki| pki.fingerprint == authority.as_str())
        else {
            return Ok(None);
        };
        let ends = self.keys.registered.end();
        pki.offer(self.cluster(), self.lineage(), server, addresses, public_key, ends).map(Some)
    }

    /// Reissues an operator's certificate for the same key, valid until `end`. Also returns the trusted CAs.
    ///
    /// # Errors
    /// If the name or the key is invalid in a certificate.
    pub fn renew_operator(
        &self,
        name: &str,
        role: Role,
        end: WallTime,
        public_key: &[u8],
    ) -> Result<(String, String), IdentityError> {
        let ring = self.keys.current_ring();
        let key = RawKey::checked(public_key)?;
        let pem =
            ring.key_sets.for_people().certify(self.cluster(), self.lineage(), name, role, end, &key)?;
        Ok((pem, ring.authorities()))
    }
}
