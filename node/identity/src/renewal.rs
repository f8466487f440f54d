//! Renews a member's certificate. The member generates a key, a server that holds the CA key signs it, and
//! the result is used without a restart.

use std::{net::IpAddr, path::Path, sync::Arc};

use rcgen::KeyPair;
use serde::{Deserialize, Serialize};
use tasuki_core::{format::Format, ids::ServerName, registry::keys::MemberKeySets, time::WallTime};

use super::{
    Identity, IdentityError, dates,
    directory::IdentityDirectory,
    pki::{self, Pki, key_fingerprint},
};

/// A member's candidate for its next key.
pub struct NextKey(KeyPair);

impl NextKey {
    /// Generates a key.
    ///
    /// # Errors
    /// If the system's random number generator fails.
    pub fn new() -> Result<Self, IdentityError> {
        Ok(Self(pki::generate_key()?))
    }

    /// The raw public key.
    #[must_use]
    pub fn public_key(&self) -> Vec<u8> {
        self.0.public_key_raw().to_vec()
    }
}

/// The content of `renewed.json`: a member's key, with a certificate from each trusted CA.
#[derive(Serialize, Deserialize)]
pub(super) struct PendingRenewal {
    #[serde(default)]
    format: Format,
    pub server_key: String,
    /// PEM, each followed by its CA's certificate.
    certificates: Vec<String>,
}

impl PendingRenewal {
    /// The certificate that this CA issued.
    pub fn by(&self, ca_pem: &str) -> Result<&str, String> {
        let authority = pki::certificates(ca_pem)?.remove(0);
        let is_by = |pem: &&String| {
            pki::certificates(pem).is_ok_and(|chain| chain.get(1).is_some_and(|by| *by == authority))
        };
        let found = self.certificates.iter().find(is_by).map(String::as_str);
        found.ok_or_else(|| "it has no certificate from a trusted certificate authority".to_owned())
    }

    fn apply_to(&self, held: &MemberKeySets<Arc<Pki>>) -> Result<MemberKeySets<Arc<Pki>>, String> {
        let renewed = |pki: &Arc<Pki>| -> Result<Arc<Pki>, String> {
            let (server_pem, server_key) = (self.by(&pki.ca_pem)?.to_owned(), self.server_key.clone());
            Ok(Arc::new(Pki { server_pem, server_key, ..Pki::clone(pki) }))
        };
        let second = match &held.second {
            Some((second, stage)) => Some((renewed(second)?, *stage)),
            None => None,
        };
        Ok(MemberKeySets { first: renewed(&held.first)?, second })
    }
}

/// The expiry of a PEM certificate.
///
/// # Errors
/// If it cannot be parsed.
pub fn expiry_of(pem: &str) -> Result<WallTime, IdentityError> {
    let chain = pki::certificates(pem).map_err(IdentityError::Crypto)?;
    let end = chain.first().and_then(dates::not_after);
    end.ok_or_else(|| IdentityError::Crypto("the certificate has no readable expiry date".to_owned()))
}

impl Identity {
    /// The expiry of the certificate that this server presents.
    ///
    /// # Errors
    /// If it cannot be parsed.
    pub fn ends(&self) -> Result<WallTime, IdentityError> {
        expiry_of(&self.active_pki().server_pem)
    }

    /// Issues a certificate for a member's key from each trusted CA.
    ///
    /// # Errors
    /// If the name or the key is invalid in a certificate, or this member is a witness.
    pub fn certify(
        &self,
        server: &ServerName,
        addresses: &[IpAddr],
        public_key: &[u8],
    ) -> Result<Vec<String>, IdentityError> {
        let (held, ends) = (self.keys.current_ring().key_sets.clone(), self.keys.registered.end());
        let issue = |pki: &Arc<Pki>| {
            pki.issue_server(self.cluster(), self.lineage(), server, addresses, public_key, ends)
        };
        held.trusted().into_iter().map(issue).collect()
    }

    /// Installs certificates that were issued for `next` or for this server's current key.
    ///
    /// # Errors
    /// If they are not this server's, or cannot be written. The current ones then stay in use.
    pub fn take_certificates(
        &self,
        data: &Path,
        next: &NextKey,
        certificates: Vec<String>,
    ) -> Result<(), IdentityError> {
        let chain = certificates.first().map_or(Ok(Vec::new()), |first| pki::certificates(first));
        let key = chain.map_err(IdentityError::Crypto)?.first().and_then(key_fingerprint);
        let is_next = key == Some(pki::key_sent(&next.public_key()));
        let server_key = if is_next { next.0.serialize_pem() } else { self.active_pki().server_key.clone() };
        let renewed = PendingRenewal { format: Format::default(), server_key, certificates };
        let held = renewed.apply_to(&self.keys.current_ring().key_sets).map_err(IdentityError::Crypto)?;
        let dir = IdentityDirectory::open(data)?;
        held.trusted().into_iter().try_for_each(|pki| dir.check_parts(&self.record, pki))?;
        self.keys.renew(&dir, &renewed, held)
    }
}
