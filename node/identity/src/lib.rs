//! This server's identity and the cluster's PKI, for mutual TLS (mTLS).
//!
//! Everything is stored in `<data>/identity/`:
//!
//! | file | content | also held by |
//! |---|---|---|
//! | `identity.json` | server, Raft id, cluster ID (lineage), cluster name | – |
//! | `incarnation` | the number of node starts | – |
//! | `ca.pem`, `ca.key` | the cluster's certificate authority (CA) | every server, so that any can serve a join; a witness lacks the key |
//! | `server.pem`, `server.key` | this server's certificate chain and key | – |
//! | `link.key` | the 32-byte HMAC key for heartbeats | every server |
//! | `second.json` | during a key rotation: the next CA and its key set | every server |
//! | `renewed.json` | briefly: this server's next key and certificates, until they are installed | – |
//! | `web.json` | the web manager's certificate and key | – |
//! | `joining.key` | the key of a join in progress | – |
//! | `admin.pem`, `admin.key` | an administrator's certificate, on the founding server only | operators who copy it |
//!
//! A certificate encodes its holder and role (`kiki.server.tasuki`, `aoi.admin.operator.tasuki`) and its
//! cluster ID (`<lineage>.lineage.tasuki`) as DNS names, which every TLS library can check and display. The
//! organisation field repeats the cluster ID for people.
//!
//! Other operators get expiring certificates from `tasuki cluster certificate`, each in its own directory.
//!
//! Server certificates expire after a year, and each server renews its own, with a new key, well before that.
//! The expiry is for third-party clients. Members ignore each other's dates, so that a forgotten
//! expiry cannot stop the cluster. Instead, the registry records which keys are valid, by fingerprint, and
//! removing a server revokes its key. The CA certificate does not expire, because clients install it
//! manually.

mod authority;
mod caller;
mod client_verifier;
mod dates;
mod directory;
mod error;
mod handover;
mod join;
mod keys;
mod member_verifier;
mod operator_certificate;
mod password;
mod pki;
mod renewal;
mod revocation;
mod rotation;
mod serve_error;
mod signed_token;
mod signing;
mod tls;
mod token;
mod web_certificate;

use std::{fmt, net::IpAddr, path::Path, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use tasuki_core::{
    format::Format,
    ids::{Fingerprint, Incarnation, Lineage, RaftId, ServerName},
    registry::State,
    time::WallTime,
};
use tokio::sync::watch;

pub use self::{
    authority::{Authority, verify_authority},
    caller::{Caller, Role, caller_from_certificates, caller_of, certificate_holder, key_of},
    directory::{identity_folder, next_incarnation},
    error::IdentityError,
    handover::KeyHandover,
    join::{AdmittedIdentity, JoinGrant, KeyRequest},
    keys::{KeyChanges, LinkKeys},
    operator_certificate::replace,
    password::{digest_of, verify_password},
    pki::{Credentials, key_sent},
    renewal::{NextKey, expiry_of},
    revocation::{RevocationCheck, check_certificate},
    rotation::{GeneratedKeys, KeyOffer, NextKeys},
    serve_error::ServeError,
    signed_token::TokenSigner,
    tls::{explain_tls, server_domain},
    token::Token,
    web_certificate::{CertificateFiles, WebCertificate},
};
use self::{directory::IdentityDirectory, keys::Keys, pki::Pki};

/// The Raft id of the server that founds a cluster.
pub const FOUNDER: RaftId = RaftId(1);

/// Validates an operator's name, for use in certificates and the history.
///
/// # Errors
/// If it is not a valid DNS label.
pub fn check_name(name: &str) -> Result<(), IdentityError> {
    pki::check_label("operator", name)
}

/// A server's identifying data, apart from its keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct IdentityRecord {
    /// The format version of the identity directory.
    #[serde(default)]
    format: Format,
    server: ServerName,
    raft_id: RaftId,
    lineage: Lineage,
    cluster: String,
}

/// This server's identity and keys. `Debug` omits the keys.
#[derive(Clone)]
pub struct Identity {
    record: IdentityRecord,
    /// Shared by all clones, so that a change reaches every part of the node.
    keys: Keys,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("facts", &self.record).finish_non_exhaustive()
    }
}

/// Founds a cluster: generates its cluster ID, CA and link key, and certificates for this server and an
/// administrator, in `<data>/identity`.
///
/// # Errors
/// If `data` already holds an identity or cannot be written, or a name is invalid in a certificate.
pub fn create_cluster(
    data: &Path,
    cluster: &str,
    server: &ServerName,
    addresses: &[IpAddr],
) -> Result<Identity, IdentityError> {
    let dir = IdentityDirectory::create(data)?;
    let lineage = Lineage::new(pki::hex(&pki::random::<16>()?));
    let (pki, admin) = Pki::create(cluster, &lineage, server, addresses)?;
    let identity = Identity {
        record: IdentityRecord {
            format: Format::default(),
            server: server.clone(),
            raft_id: FOUNDER,
            lineage,
            cluster: cluster.to_owned(),
        },
        keys: Keys::from_single(pki)?,
    };
    dir.write_credentials("admin", &admin)?;
    dir.store(&identity, Incarnation(0))?;
    Ok(identity)
}

/// Separates the recovery count at the end of a cluster ID.
const RECOVERY_SEPARATOR: char = '-';

/// The number of forced recoveries, as encoded in a cluster ID.
fn recovery_count(lineage: &Lineage) -> u32 {
    lineage.as_str().rsplit_once(RECOVERY_SEPARATOR).and_then(|(_, number)| number.parse().ok()).unwrap_or(0)
}

impl Identity {
    /// Creates this server's identity after a forced recovery, in the data directory `to`. It keeps the
    /// server name and CA, but has a new cluster ID, link key and Raft id, so that nothing from the old
    /// registry is accepted by the new one (R23, R24).
    ///
    /// # Errors
    /// If this member is a witness, which cannot sign, or `to` cannot be written.
    pub fn begin_anew(
        &self,
        to: &Path,
        lineage: Lineage,
        raft_id: RaftId,
        addresses: &[IpAddr],
        last: Incarnation,
    ) -> Result<Self, IdentityError> {
        let IdentityRecord { server, cluster, .. } = &self.record;
        let (pki, admin) = self.active_pki().renew(cluster, &lineage, server, addresses)?;
        let facts = IdentityRecord { raft_id, lineage, ..self.record.clone() };
        let identity = Self { record: facts, keys: Keys::from_single(pki)? };
        let dir = IdentityDirectory::create(to)?;
        dir.write_credentials("admin", &admin)?;
        dir.store(&identity, last)?;
        Ok(identity)
    }

    /// Verifies `other` as a caller.
    #[doc(hidden)]
    pub fn judges(&self, other: &Self) -> Result<Caller, IdentityError> {
        let chain = pki::certificates(&other.active_pki().server_pem).map_err(IdentityError::Crypto)?;
        let now = tokio_rustls::rustls::pki_types::UnixTime::now();
        let checked = self.keys.current_ring().check(&chain[0], &chain[1..], now);
        checked.map_err(|error| IdentityError::Crypto(error.to_string()))?;
        caller_from_certificates(&chain, self.lineage())
    }

    /// Generates the cluster ID for a forced recovery.
    ///
    /// # Errors
    /// If the system's random number generator fails.
    pub fn next_lineage(&self) -> Result<Lineage, IdentityError> {
        let number = recovery_count(&self.record.lineage) + 1;
        Ok(Lineage::new(format!("{}{RECOVERY_SEPARATOR}{number}", pki::hex(&pki::random::<16>()?))))
    }

    /// Loads and validates the identity in a data directory.
    ///
    /// # Errors
    /// If there is none, its keys have insecure permissions, or its files do not match.
    pub fn load(data: &Path) -> Result<Self, IdentityError> {
        IdentityDirectory::open(data)?.load()
    }

    /// Checks that this identity has the expected server and cluster names.
    ///
    /// # Errors
    /// If it does not.
    pub fn expect(
        &self,
        data: &Path,
        cluster: Option<&str>,
        server: Option<&ServerName>,
    ) -> Result<(), IdentityError> {
        let same = cluster.is_none_or(|c| c == self.record.cluster)
            && server.is_none_or(|s| *s == self.record.server);
        if same {
            return Ok(());
        }
        Err(IdentityError::Another {
            place: identity_folder(data),
            holds: format!("server {} of cluster {}", self.record.server, self.record.cluster),
            wanted: format!(
                "server {} of cluster {}",
                server.unwrap_or(&self.record.server),
                cluster.unwrap_or(&self.record.cluster)
            ),
        })
    }

    /// This server's name.
    #[must_use]
    pub fn server(&self) -> &ServerName {
        &self.record.server
    }

    /// The Raft id under which its store votes (R23).
    #[must_use]
    pub fn raft_id(&self) -> RaftId {
        self.record.raft_id
    }

    /// The cluster ID (R24).
    #[must_use]
    pub fn lineage(&self) -> &Lineage {
        &self.record.lineage
    }

    /// The cluster's name.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.record.cluster
    }

    /// From now on, checks other members' keys against this registry.
    pub fn follow(&self, registry: watch::Receiver<Arc<State>>) {
        self.keys.registered.follow(registry);
    }

    /// The active key set.
    fn active_pki(&self) -> Arc<Pki> {
        self.keys.current_ring().key_sets.used().clone()
    }

    /// The HMAC keys for heartbeats.
    #[must_use]
    pub fn link_keys(&self) -> LinkKeys {
        LinkKeys::of(&self.keys)
    }

    /// The fingerprint of this server's key.
    #[must_use]
    pub fn key(&self) -> Option<Fingerprint> {
        pki::key_fingerprint(pki::certificates(&self.active_pki().server_pem).ok()?.first()?)
    }

    /// The CA certificate in PEM; both CAs during a key rotation.
    #[must_use]
    pub fn ca_pem(&self) -> String {
        self.keys.current_ring().authorities()
    }

    /// SHA-256 of the authority's certificate, in hexadecimal.
    #[must_use]
    pub fn ca_fingerprint(&self) -> String {
        self.active_pki().fingerprint.clone()
    }

    /// Generates a join token. The registry stores its id and digest; the operator sees its text once.
    ///
    /// # Errors
    /// If the system's random number generator fails.
    pub fn new_token(&self) -> Result<Token, IdentityError> {
        Token::create(&self.active_pki().fingerprint)
    }

    /// Issues a certificate with a role, for an operator or an external program, and returns its expiry. It
    /// is valid for ten years at most.
    ///
    /// # Errors
    /// If the name is invalid in a certificate, or this member is a witness, which cannot sign.
    pub fn issue_operator(
        &self,
        name: &str,
        role: Role,
        valid: Duration,
    ) -> Result<(Credentials, WallTime), IdentityError> {
        let end = pki::expiry_after(valid);
        let pki = self.keys.current_ring().key_sets.for_people().clone();
        let issued = pki.issue_operator(&self.record.cluster, &self.record.lineage, name, role, end)?;
        Ok((issued, end))
    }

    /// Builds the response to a join: a certificate for the server's public key, and the shared keys. `last`
    /// is the highest incarnation that the registry knows for that server name, so that new heartbeats are
    /// not mistaken for old ones.
    ///
    /// # Errors
    /// If the name or the key is invalid in a certificate.
    pub fn issue_server(
        &self,
        server: &ServerName,
        raft_id: RaftId,
        addresses: &[IpAddr],
        public_key: &[u8],
        last: Incarnation,
    ) -> Result<JoinGrant, IdentityError> {
        let IdentityRecord { cluster, lineage, .. } = &self.record;
        let (held, ends) = (self.keys.current_ring().key_sets.clone(), self.keys.registered.end());
        let offer = |pki: &Pki| pki.offer(cluster, lineage, server, addresses, public_key, ends);
        let second = match &held.second {
            Some((second, stage)) => Some(NextKeys { keys: offer(second)?, stage: *stage }),
            None => None,
        };
        let KeyOffer { ca_pem, ca_key, link_key, server_pem } = offer(&held.first)?;
        Ok(JoinGrant {
            server: server.clone(),
            raft_id,
            lineage: lineage.clone(),
            cluster: cluster.clone(),
            ca_pem,
            ca_key,
            link_key,
            server_pem,
            last_incarnation: last,
            second,
        })
    }
}

// Former names.
#[doc(hidden)]
pub use self::{
    AdmittedIdentity as Admitted, GeneratedKeys as Made, JoinGrant as Welcome, KeyOffer as Offer,
    RevocationCheck as Registered, TokenSigner as Voucher, certificate_holder as vouched_for,
    check_certificate as is_good, expiry_of as end_of, verify_password as is_known_by,
};

#[cfg(test)]
mod tests;
