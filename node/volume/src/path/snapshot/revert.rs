//! Returns a half-copied replica to the snapshot from before its resync.

use std::sync::Arc;

use tasuki_core::mirror::{DiskState, report::BEFORE_RESYNC};

use super::store::Store;
use crate::path::copy::{Change, DiskError, ReplicaStore};

impl ReplicaStore {
    /// The caller keeps primaries away meanwhile. The replica stays inconsistent until the end, and a repetition does no
    /// harm.
    pub(in crate::path) async fn revert_resync(self: &Arc<Self>) -> Result<(), String> {
        let snapshot = self.snapshots.find(BEFORE_RESYNC).ok_or("there is no such snapshot")?;
        let store =
            snapshot.store().ok_or("`snapshot_command` has taken it, so only your storage's tools can")?;
        if snapshot.history != self.local().history {
            return Err("its resync has finished".to_owned());
        }
        if let Some(why) = store.ended() {
            return Err(format!("TSK-1867: it has ended, because {why}"));
        }
        if self.local().disk != DiskState::Inconsistent {
            return Ok(());
        }
        self.write_back(store).await.map_err(|error| error.why)
    }

    async fn write_back(self: &Arc<Self>, store: &Store) -> Result<(), DiskError> {
        let (changed, geometry) = (store.changed(), self.geometry());
        // The primary has cleared its dirty bits for what it had copied. If it returns, it must copy that again (R30).
        for leg in &mut self.journal().legs {
            for (first, end) in changed.iter().map(|(offset, length)| geometry.extents_of(*offset, *length)) {
                leg.map.set(first, end);
            }
        }
        self.keep_maps(false).await?;
        for (offset, length) in changed {
            let old = store
                .read(self, offset, length as u32)
                .await
                .map_err(|why| DiskError { why, full: false })?;
            self.change(offset, Change::Bytes(old)).await?;
        }
        self.flush().await?;
        self.store_state(DiskState::Consistent, None).await
    }
}
