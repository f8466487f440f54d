//! Marks a secondary's writes as dirty for a diskless primary (R27) and for the other secondaries (R62). As on a primary,
//! the activity log covers each write until the dirty maps are stored (R29).

use std::sync::{Arc, atomic::Ordering};

use super::frames::{Session, SessionEnd};
use crate::path::{
    copy::{DiskError, EnterError, ReplicaStore},
    options::lacks,
    stream::StreamEnded,
};

/// A write whose regions are in the stored activity log.
pub(super) struct LoggedWrite {
    number: u64,
    regions: (u32, u32),
}

impl LoggedWrite {
    /// Each write awaits this by itself, so that all that have arrived share one write of the log.
    pub(super) async fn begin(copy: &Arc<ReplicaStore>, regions: (u32, u32)) -> Result<Self, DiskError> {
        loop {
            match copy.enter(regions.0, regions.1).await {
                Ok(()) => return Ok(Self { number: copy.journal().begin_as_secondary(regions), regions }),
                Err(EnterError::Disk(why)) => return Err(why),
                Err(EnterError::Full) => {
                    copy.flush().await?;
                    copy.keep_maps(true).await?;
                }
            }
        }
    }

    pub(super) fn end(self, copy: &ReplicaStore) {
        let mut journal = copy.journal();
        journal.local_done(self.number);
        journal.activity.leave(self.regions.0, self.regions.1);
    }
}

impl Session<'_> {
    /// Returns the regions that the write must log before it begins. `None` if it needs no mark, as in a pair whose primary
    /// has its disk.
    pub(super) async fn mark_write(
        &mut self,
        offset: u64,
        length: u64,
        is_primary_diskless: bool,
    ) -> Result<Option<(u32, u32)>, SessionEnd> {
        let primary_lacks_it = is_primary_diskless && !lacks!(self.gate.shared.options, R27NoRecord);
        let (extents, regions) = {
            let mut journal = self.copy().journal();
            let extents = journal.geometry.extents_of(offset, length);
            if !primary_lacks_it && journal.is_stored_for_secondaries(&self.primary, extents) {
                return Ok(None);
            }
            (extents, journal.geometry.regions_of(offset, length))
        };
        self.take_over_activity_log().await?;
        if primary_lacks_it {
            self.mark_in_map_for_primary(&[extents])?;
        }
        self.copy().journal().mark_for_secondaries(&self.primary, extents);
        Ok(Some(regions))
    }

    /// The primary has lost its disk, so these extents may be stale there.
    pub(super) async fn mark_for_primary(&mut self, spans: &[(u64, u64)]) -> Result<(), SessionEnd> {
        if lacks!(self.gate.shared.options, R27NoRecord) {
            return Ok(());
        }
        self.mark_in_map_for_primary(spans)?;
        self.copy().keep_maps(false).await?;
        self.take_over_activity_log().await
    }

    fn mark_in_map_for_primary(&self, spans: &[(u64, u64)]) -> Result<(), StreamEnded> {
        let mut journal = self.copy().journal();
        let leg = journal.legs.iter_mut().find(|leg| leg.server == self.primary);
        let leg =
            leg.ok_or_else(|| StreamEnded(format!("{} has no replica of this volume", self.primary)))?;
        for (first, end) in spans {
            leg.map.set(*first, *end);
        }
        Ok(())
    }

    /// The stored log may be that of a crashed process, whose regions must reach the stored dirty maps first.
    async fn take_over_activity_log(&mut self) -> Result<(), SessionEnd> {
        if !self.has_activity_log {
            // An earlier write may have begun a flush, which would never end while nothing polls that write.
            self.wait_for_writes().await?;
            self.gate.has_logged.store(true, Ordering::Release);
            self.copy().begin_primary(self.epoch).await?;
            self.has_activity_log = true;
        }
        Ok(())
    }
}
