//! Hands a server's keys to another of its processes. That must not read the files, which the node may be replacing.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tasuki_core::registry::keys::{MemberKeySets, Stage};

use super::{Identity, IdentityError, IdentityRecord, KeyOffer, keys::Keys, pki::Pki};

/// What a process needs for mTLS as this server. It cannot issue certificates.
#[derive(Clone, Serialize, Deserialize)]
pub struct KeyHandover {
    record: IdentityRecord,
    server_key: String,
    first: KeyOffer,
    second: Option<(KeyOffer, Stage)>,
}

impl KeyHandover {
    fn key_sets(&self) -> Result<MemberKeySets<Arc<Pki>>, IdentityError> {
        let pki = |offer: &KeyOffer| {
            offer.clone().into_pki(&self.server_key).map(Arc::new).map_err(IdentityError::Crypto)
        };
        let second = self.second.as_ref().map(|(offer, stage)| pki(offer).map(|pki| (pki, *stage)));
        Ok(MemberKeySets { first: pki(&self.first)?, second: second.transpose()? })
    }
}

impl Identity {
    #[must_use]
    pub fn hand_over(&self) -> KeyHandover {
        let ring = self.keys.current_ring();
        let offer = |pki: &Pki| KeyOffer {
            ca_pem: pki.ca_pem.clone(),
            ca_key: String::new(),
            link_key: pki.link_key.to_vec(),
            server_pem: pki.server_pem.clone(),
        };
        KeyHandover {
            record: self.record.clone(),
            server_key: ring.key_sets.first.server_key.clone(),
            first: offer(&ring.key_sets.first),
            second: ring.key_sets.second.as_ref().map(|(pki, stage)| (offer(pki), *stage)),
        }
    }

    /// An identity that exists in memory only.
    ///
    /// # Errors
    /// If the keys are invalid.
    pub fn from_handover(handover: &KeyHandover) -> Result<Self, IdentityError> {
        Ok(Self { record: handover.record.clone(), keys: Keys::new(handover.key_sets()?)? })
    }

    /// Switches all clones to newer keys.
    ///
    /// # Errors
    /// If the keys are invalid.
    pub fn take_over(&self, handover: &KeyHandover) -> Result<(), IdentityError> {
        self.keys.replace(handover.key_sets()?)
    }
}
