//! Resolves peer addresses from the current configuration, not from Raft's membership entries. A server's new
//! address is used as soon as its configuration is applied locally; the transport keeps the old one as a
//! fallback.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use tasuki_core::{
    config::{ClusterConfig, profile::Profile},
    ids::{Fingerprint, Revision, ServerName},
    registry::State,
};
use tokio::sync::watch;

use crate::{
    ohas::registry::{network::address_of, raft_actor::member_of},
    ports::{PeerAddress, PeerError, PeerMethod, PeerTransport},
};

/// A transport that resolves the peer's address before each call.
pub struct Directory {
    inner: Arc<dyn PeerTransport>,
    registry: watch::Receiver<Arc<State>>,
    adopted: Option<Arc<Profile>>,
    known: Mutex<AddressCache>,
}

/// Cached addresses.
struct AddressCache {
    /// Sequence number of the profile they came from; `None` for the start-up configuration.
    sequence: Option<Revision>,
    addresses: BTreeMap<ServerName, PeerAddress>,
}

impl Directory {
    /// Starts from the start-up configuration, already updated from the adopted profile.
    #[must_use]
    pub fn new(
        inner: Arc<dyn PeerTransport>,
        registry: watch::Receiver<Arc<State>>,
        adopted: Option<Arc<Profile>>,
        started_with: &ClusterConfig,
    ) -> Self {
        let known = AddressCache { sequence: None, addresses: peer_addresses(started_with) };
        Self { inner, registry, adopted, known: Mutex::new(known) }
    }

    /// Falls back to the caller's address for a server that is not configured.
    fn look_up(&self, to: &PeerAddress) -> PeerAddress {
        let registry = self.registry.borrow().clone();
        let sequence = Profile::sequence_of(&registry);
        let newer = self.adopted.as_ref().is_some_and(|adopted| adopted.sequence > sequence);
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if !newer
            && known.sequence != Some(sequence)
            && let Some(config) = registry.config()
        {
            *known = AddressCache { sequence: Some(sequence), addresses: peer_addresses(&config) };
        }
        known.addresses.get(&to.server).cloned().unwrap_or_else(|| to.clone())
    }
}

fn peer_addresses(config: &ClusterConfig) -> BTreeMap<ServerName, PeerAddress> {
    config.servers.keys().map(|name| (name.clone(), address_of(&member_of(config, name)))).collect()
}

#[async_trait]
impl PeerTransport for Directory {
    async fn call(
        &self,
        to: &PeerAddress,
        method: PeerMethod,
        body: Bytes,
        ttl: Duration,
    ) -> Result<Bytes, PeerError> {
        self.inner.call(&self.look_up(to), method, body, ttl).await
    }

    fn key(&self) -> Option<Fingerprint> {
        self.inner.key()
    }
}
