//! This server's key sets: one normally, two during a key rotation. Listeners and clients fetch them for each
//! use, so that keys change without a restart.

use std::{fmt, sync::Arc};

use ring::hmac;
use tasuki_core::{ids::Fingerprint, registry::keys::MemberKeySets};
use tokio::sync::watch;
use tokio_rustls::rustls::{
    self, RootCertStore,
    crypto::ring::sign::any_supported_type,
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject as _},
    server::{
        ClientHello, ResolvesServerCert, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::CertifiedKey,
};

use super::{
    IdentityError, RevocationCheck,
    caller::{Caller, caller_and_lineage},
    dates::fixed_verification_time,
    directory::IdentityDirectory,
    member_verifier::MemberVerifier,
    pki::{self, Pki},
    renewal::PendingRenewal,
    tls::provider,
};

/// The current key sets, with the verifiers derived from them.
pub struct KeyRing {
    pub(super) key_sets: MemberKeySets<Arc<Pki>>,
    /// Verifies client certificates against the trusted CAs.
    pub(super) client_verifier: Arc<dyn ClientCertVerifier>,
    authorities: RootCertStore,
    /// The certificate and key that this server presents.
    pub certified_key: Arc<CertifiedKey>,
    hmac_keys: HmacKeys,
}

impl KeyRing {
    pub fn new(held: MemberKeySets<Arc<Pki>>) -> Result<Self, IdentityError> {
        let wrong = |error: &dyn fmt::Display| IdentityError::Crypto(error.to_string());
        let mut authorities = RootCertStore::empty();
        for pki in held.trusted() {
            for certificate in pki::certificates(&pki.ca_pem).map_err(IdentityError::Crypto)? {
                authorities.add(certificate).map_err(|error| wrong(&error))?;
            }
        }
        let signed =
            WebPkiClientVerifier::builder_with_provider(Arc::new(authorities.clone()), provider().into())
                .build();
        let used = held.used();
        let key = PrivateKeyDer::from_pem_slice(used.server_key.as_bytes()).map_err(|error| wrong(&error))?;
        let key = any_supported_type(&key).map_err(|error| wrong(&error))?;
        let chain = pki::certificates(&used.server_pem).map_err(IdentityError::Crypto)?;
        let link = |pki: &Arc<Pki>| hmac::Key::new(hmac::HMAC_SHA256, &pki.link_key);
        Ok(Self {
            client_verifier: signed.map_err(|error| wrong(&error))?,
            authorities,
            certified_key: Arc::new(CertifiedKey::new(chain, key)),
            hmac_keys: HmacKeys { active: link(used), other: held.trusted().get(1).map(|other| link(other)) },
            key_sets: held,
        })
    }

    /// Verifies a certificate against the trusted CAs. A member's validity dates are ignored.
    pub fn check(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let is_member = matches!(caller_and_lineage(certificate), Ok((Caller::Server(_), _)));
        self.client_verifier.verify_client_cert(
            certificate,
            chain,
            if is_member { fixed_verification_time() } else { now },
        )
    }

    /// The PEM certificates of all trusted CAs.
    pub fn authorities(&self) -> String {
        self.key_sets.trusted().into_iter().map(|pki| pki.ca_pem.as_str()).collect()
    }
}

/// The current keys, shared by all clones of the identity.
#[derive(Clone)]
pub(super) struct Keys {
    ring: Arc<watch::Sender<Arc<KeyRing>>>,
    /// The registry's view of other parties' keys.
    pub registered: RevocationCheck,
}

impl Keys {
    pub fn new(held: MemberKeySets<Arc<Pki>>) -> Result<Self, IdentityError> {
        let ring = Arc::new(watch::Sender::new(Arc::new(KeyRing::new(held)?)));
        Ok(Self { ring, registered: RevocationCheck::default() })
    }

    pub fn from_single(pki: Pki) -> Result<Self, IdentityError> {
        Self::new(MemberKeySets { first: Arc::new(pki), second: None })
    }

    pub fn current_ring(&self) -> Arc<KeyRing> {
        self.ring.borrow().clone()
    }

    pub fn changes(&self) -> watch::Receiver<Arc<KeyRing>> {
        self.ring.subscribe()
    }

    /// The server verifier for calls to other members.
    pub fn answering(&self) -> Result<MemberVerifier, IdentityError> {
        MemberVerifier::of(self.current_ring().authorities.clone(), self.registered.clone())
    }

    /// Switches to key sets that another process has stored.
    pub fn replace(&self, held: MemberKeySets<Arc<Pki>>) -> Result<(), IdentityError> {
        self.ring.send_replace(Arc::new(KeyRing::new(held)?));
        Ok(())
    }

    /// Stores new key sets and switches to them.
    pub fn change(
        &self,
        dir: &IdentityDirectory,
        held: MemberKeySets<Arc<Pki>>,
    ) -> Result<(), IdentityError> {
        let ring = KeyRing::new(held)?;
        dir.store_keys(&ring.key_sets)?;
        self.ring.send_replace(Arc::new(ring));
        Ok(())
    }

    /// Stores a new server key and its certificates, and switches to them.
    pub fn renew(
        &self,
        dir: &IdentityDirectory,
        renewed: &PendingRenewal,
        held: MemberKeySets<Arc<Pki>>,
    ) -> Result<(), IdentityError> {
        let ring = KeyRing::new(held)?;
        dir.store_renewed(renewed)?;
        self.ring.send_replace(Arc::new(ring));
        Ok(())
    }

    /// The CA fingerprint of each key set.
    pub fn ca_fingerprints(&self) -> MemberKeySets<Fingerprint> {
        let held = &self.current_ring().key_sets;
        let name = |pki: &Arc<Pki>| Fingerprint::new(pki.fingerprint.as_str());
        MemberKeySets {
            first: name(&held.first),
            second: held.second.as_ref().map(|(pki, stage)| (name(pki), *stage)),
        }
    }
}

/// Signals key changes, so that TLS configurations and connections can be rebuilt.
pub struct KeyChanges {
    ring: watch::Receiver<Arc<KeyRing>>,
    trusted: String,
}

impl KeyChanges {
    pub(super) fn of(keys: &Keys) -> Self {
        Self { ring: keys.changes(), trusted: keys.current_ring().authorities() }
    }

    /// Whether the keys have changed since the last call.
    pub fn have_changed(&mut self) -> bool {
        let changed = self.ring.has_changed().unwrap_or(false);
        self.ring.mark_unchanged();
        changed
    }

    /// Waits for the next change.
    pub async fn changed(&mut self) {
        if self.ring.changed().await.is_err() {
            std::future::pending().await // the keys can no longer change
        }
    }

    /// Waits until the list of trusted CAs, or its order, changes.
    pub async fn of_authorities(&mut self) {
        loop {
            self.changed().await;
            let trusted = self.ring.borrow_and_update().authorities();
            if trusted != self.trusted {
                self.trusted = trusted;
                return;
            }
        }
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.ca_fingerprints().fmt(f)
    }
}

impl ResolvesServerCert for Keys {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current_ring().certified_key.clone())
    }
}

/// The HMAC keys for heartbeats.
#[derive(Clone)]
struct HmacKeys {
    /// Signs outgoing heartbeats.
    active: hmac::Key,
    /// Also accepted, during a key rotation.
    other: Option<hmac::Key>,
}

/// A handle to the current HMAC keys for heartbeats.
#[derive(Clone)]
pub struct LinkKeys(Source);

#[derive(Clone)]
enum Source {
    Ring(watch::Receiver<Arc<KeyRing>>),
    Fixed(Box<HmacKeys>),
}

impl LinkKeys {
    pub(super) fn of(keys: &Keys) -> Self {
        Self(Source::Ring(keys.changes()))
    }

    #[doc(hidden)]
    #[must_use]
    pub fn fixed(key: &[u8; 32]) -> Self {
        Self(Source::Fixed(Box::new(HmacKeys {
            active: hmac::Key::new(hmac::HMAC_SHA256, key),
            other: None,
        })))
    }

    fn with<T>(&self, act: impl FnOnce(&HmacKeys) -> T) -> T {
        match &self.0 {
            Source::Ring(ring) => act(&ring.borrow().hmac_keys),
            Source::Fixed(links) => act(links),
        }
    }

    /// Computes the HMAC of an outgoing message.
    #[must_use]
    pub fn sign(&self, content: &[u8]) -> hmac::Tag {
        self.with(|links| hmac::sign(&links.active, content))
    }

    /// Whether the HMAC is valid under either key.
    #[must_use]
    pub fn have_signed(&self, content: &[u8], tag: &[u8]) -> bool {
        self.with(|links| {
            let mut keys = [Some(&links.active), links.other.as_ref()].into_iter().flatten();
            keys.any(|key| hmac::verify(key, content, tag).is_ok())
        })
    }
}
