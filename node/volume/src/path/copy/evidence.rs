//! Keeps the checksums in the metadata true, and renews them after writes; stores the write counters (R50).

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tasuki_core::{
    ids::ServerName,
    mirror::evidence::{SAMPLE_SIZE, Sampler},
};
use tasuki_storage::volume::{
    AreaError, Management,
    binding::{Binding, checksum},
};

use super::{DiskError, ReplicaStore};
use crate::path::frame::Provenance;

/// After a crash, a rollback of only the blocks that were written in this time is noticed only by comparing with the peer.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);

/// The samples of a replica whose metadata is bound to its data area.
#[derive(Debug)]
pub(super) struct Evidence {
    sampler: Mutex<Sampler>,
    storing: Mutex<()>,
    renewing: tokio::sync::Mutex<()>,
}

impl Evidence {
    /// A failed replica is not written, and its disk is left alone.
    pub(super) fn of(management: &Management) -> Option<Arc<Self>> {
        let superblock = Some(management.superblock()).filter(|superblock| superblock.failed.is_none())?;
        let sampler = Mutex::new(Sampler::new(&superblock.binding()?.samples));
        Some(Arc::new(Self { sampler, storing: Mutex::default(), renewing: tokio::sync::Mutex::default() }))
    }

    fn sampler(&self) -> MutexGuard<'_, Sampler> {
        self.sampler.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Blocks. It takes the samples only when its turn has come, so an abandoned call stores nothing stale.
    fn store(&self, management: &Management) -> Result<(), AreaError> {
        let _one_at_a_time = self.storing.lock().unwrap_or_else(PoisonError::into_inner);
        let samples = self.sampler().valid();
        management.store(|superblock| superblock.bind().samples.clone_from(&samples))?;
        self.sampler().on_stored(&samples);
        Ok(())
    }
}

impl ReplicaStore {
    /// Runs a write once the metadata has no checksum of its range. Every change of the data area goes through here.
    /// When `write` returns, the next flush must cover it.
    pub(super) async fn unsampled<F: Future<Output = Result<(), DiskError>>>(
        &self,
        (offset, length): (u64, u64),
        // A future as an argument would be stored twice in every write's task.
        write: impl FnOnce() -> F,
    ) -> Result<(), DiskError> {
        let Some(evidence) = &self.evidence else { return write().await };
        let must_store = evidence.sampler().begin_write(offset, length);
        if must_store {
            Box::pin(self.store_samples(evidence)).await?;
        }
        write().await.inspect(|()| evidence.sampler().end_write(offset, length))
    }

    /// The blocking form of [`Self::unsampled`].
    pub(super) fn unsampled_now(
        &self,
        (offset, length): (u64, u64),
        write: impl FnOnce() -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        let Some(evidence) = &self.evidence else { return write() };
        let must_store = evidence.sampler().begin_write(offset, length);
        if must_store {
            evidence.store(&self.management)?;
        }
        write().inspect(|()| evidence.sampler().end_write(offset, length))
    }

    async fn store_samples(&self, evidence: &Arc<Evidence>) -> Result<(), DiskError> {
        let evidence = evidence.clone();
        self.with_management(move |management| evidence.store(management)).await
    }

    /// Samples the blocks that were written last. After a failure the older samples still hold.
    pub(in crate::path) async fn renew_samples(&self) {
        let Some(evidence) = &self.evidence else { return };
        let _one_at_a_time = evidence.renewing.lock().await;
        let size = self.geometry().size;
        let Some(blocks) = evidence.sampler().begin_renewal(size) else { return };
        let renewal = async {
            self.flush().await?;
            for block in blocks {
                let bytes = self.read(block * SAMPLE_SIZE, SAMPLE_SIZE as u32).await?;
                evidence.sampler().on_read(block, checksum(&bytes));
            }
            self.store_samples(evidence).await
        };
        if let Err(error) = renewal.await {
            tracing::warn!(volume = %self.volume, %error, "cannot sample the data area");
        }
    }

    pub(in crate::path) async fn keep_samples_current(self: Arc<Self>) {
        while self.evidence.is_some() {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
            self.renew_samples().await;
            self.update_checkpoint().await;
        }
    }

    /// It has no `disk_timeout`: the file is on another drive, whose faults are not the replica's.
    pub(in crate::path) async fn update_checkpoint(&self) {
        let management = self.management.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || management.update_checkpoint()).await {
            tracing::warn!(volume = %self.volume, %error, "cannot write the replica's checkpoint");
        }
    }

    /// `None` unless the metadata is bound to the data area.
    pub(in crate::path) fn provenance(&self, peer: &ServerName) -> Option<Provenance> {
        let superblock = self.evidence.as_ref().map(|_| self.management.superblock())?;
        let binding = superblock.binding()?;
        Some(Provenance {
            counter: binding.counters.get(peer).copied(),
            is_unverified: binding.is_unverified,
        })
    }

    pub(in crate::path) fn is_on_changed_device(&self) -> bool {
        self.evidence.is_some() && self.management.superblock().binding().is_some_and(|it| it.is_unverified)
    }

    /// A counter never falls, so a call of an earlier session that completes late does no harm.
    pub(in crate::path) async fn raise_counter(&self, peer: ServerName, to: u64) -> Result<(), DiskError> {
        let peers = self.journal().peers();
        self.change_binding(move |binding| {
            binding.counters.retain(|server, _| peers.contains(server));
            let counter = binding.counters.entry(peer).or_default();
            *counter = to.max(*counter);
        })
        .await
    }

    pub(in crate::path) async fn mark_verified(&self) -> Result<(), DiskError> {
        self.change_binding(|binding| binding.is_unverified = false).await
    }

    pub(super) async fn change_binding(
        &self,
        change: impl FnOnce(&mut Binding) + Send + 'static,
    ) -> Result<(), DiskError> {
        if self.evidence.is_none() {
            return Ok(());
        }
        self.with_management(|management| management.store(|superblock| change(superblock.bind()))).await
    }

    /// The blocks that are worth comparing with a peer.
    pub(in crate::path) fn sampled_blocks(&self) -> Vec<u64> {
        self.evidence.as_ref().map(|evidence| evidence.sampler().blocks()).unwrap_or_default()
    }
}
