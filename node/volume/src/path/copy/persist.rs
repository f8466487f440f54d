//! Persists the activity log and the dirty maps, before writes and when the replica's role changes.

use std::{collections::BTreeSet, sync::Arc};

use tasuki_core::{
    ids::{Epoch, ServerName},
    mirror::{DiskState, activity::Entry, history::History},
};
use tasuki_storage::volume::MapPage;

use super::{DiskError, ReplicaStore};

/// Why a write may not begin yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EnterError {
    /// The activity log is full. Flush both legs and persist the dirty maps so that regions settle, then
    /// retry.
    Full,
    /// The management area failed.
    Disk(DiskError),
}

impl From<DiskError> for EnterError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

impl ReplicaStore {
    /// Prepares to log writes under `epoch`, as a primary or as a secondary that marks them. Flushes the data before any is
    /// read, makes the old activity log's regions durable in the dirty maps, and then replaces the log.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn begin_primary(self: &Arc<Self>, epoch: Epoch) -> Result<(), DiskError> {
        self.flush().await?;
        self.keep_maps(false).await?;
        let _one_at_a_time = self.log_lock.lock().await;
        let table = {
            let mut journal = self.journal();
            // A growth may have lowered the number of slots.
            if journal.activity.len() > journal.geometry.log_slots() {
                journal.settle();
            }
            journal.activity.table()
        };
        let logged = table.clone();
        self.with_management(move |it| {
            it.log(&table)?;
            it.store(|superblock| superblock.primary = Some(epoch))
        })
        .await?;
        self.journal().activity.logged(&logged);
        Ok(())
    }

    /// After the last write: flushes, persists the dirty maps, and removes the settled regions from the
    /// activity log. The replica counts as cleanly closed only if the log is then empty.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn end_primary(self: &Arc<Self>) -> Result<(), DiskError> {
        self.flush().await?;
        self.keep_maps(true).await?;
        let _one_at_a_time = self.log_lock.lock().await;
        let (empty, table) = {
            let mut journal = self.journal();
            (journal.settle(), journal.activity.table())
        };
        self.with_management(move |it| {
            it.log(&table)?;
            if empty { it.store(|superblock| superblock.primary = None) } else { Ok(()) }
        })
        .await
    }

    /// Completes a resync from `peer`. Makes durable, in this order: the data, the consistent state with
    /// `history`, the empty dirty map for the peer, and the settled activity log.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn in_step(self: &Arc<Self>, peer: &ServerName, history: History) -> Result<(), DiskError> {
        self.flush().await?;
        self.renew_samples().await;
        {
            let mut journal = self.journal();
            let extents = journal.geometry.extents();
            if let Some(leg) = journal.slot(peer).and_then(|slot| journal.legs.get_mut(slot)) {
                leg.map.clear(0, extents);
            }
        }
        self.with_management(move |it| {
            it.store(|superblock| {
                superblock.disk = DiskState::Consistent;
                superblock.history = history;
            })
        })
        .await?;
        self.keep_maps(true).await?;
        let _one_at_a_time = self.log_lock.lock().await;
        let table = {
            let mut journal = self.journal();
            journal.settle();
            journal.activity.table()
        };
        self.with_management(move |it| {
            it.log(&table)?;
            if table.is_empty() { it.store(|superblock| superblock.primary = None) } else { Ok(()) }
        })
        .await
    }

    /// Pins these regions, and returns once the activity log on disk has them, so that a write may begin
    /// (R29). [`Journal::begin`](super::Journal::begin) and `leave` follow.
    ///
    /// # Errors
    /// If the log is full, or the disk fails.
    pub async fn enter(&self, first: u32, end: u32) -> Result<(), EnterError> {
        loop {
            let entry = self.journal().enter(first, end);
            match entry {
                Entry::In => return Ok(()),
                Entry::Log => self.write_activity_log(first, end).await?,
                Entry::Full => return Err(EnterError::Full),
            }
        }
    }

    async fn write_activity_log(&self, first: u32, end: u32) -> Result<(), DiskError> {
        let _one_at_a_time = self.log_lock.lock().await;
        let table = {
            let mut journal = self.journal();
            match journal.enter(first, end) {
                Entry::In => {
                    // Another writer's log included them meanwhile. The caller enters again.
                    journal.activity.leave(first, end);
                    return Ok(());
                }
                Entry::Log | Entry::Full => journal.activity.table(),
            }
        };
        let logged = table.clone();
        self.with_management(move |it| {
            it.log(&table)?;
            // A secondary's log may have been closed meanwhile, by the end of a resync. A closed log is never read.
            match it.copy() {
                copy if copy.crashed => Ok(()),
                copy => it.store(|superblock| superblock.primary = Some(copy.epoch)),
            }
        })
        .await?;
        self.journal().activity.logged(&logged);
        Ok(())
    }

    /// Writes the dirty map pages with newly set bits. With `all`, also those whose bits were only cleared.
    ///
    /// # Errors
    /// If the management area fails.
    pub async fn keep_maps(self: &Arc<Self>, all: bool) -> Result<(), DiskError> {
        // In its own task: even if the caller is cancelled, a write that has begun must finish before the
        // next starts.
        let copy = self.clone();
        tokio::spawn(async move { copy.persist_maps(all).await }).await?
    }

    /// Gives each peer a slot in the metadata. The caller holds the lock of the dirty maps.
    pub(super) async fn persist_peers(&self) -> Result<BTreeSet<ServerName>, DiskError> {
        let peers = self.journal().peers();
        if peers != self.management.peers() {
            let peers = peers.clone();
            self.with_management(move |it| it.set_peers(&peers)).await?;
        }
        Ok(peers)
    }

    async fn persist_maps(&self, all: bool) -> Result<(), DiskError> {
        let _one_at_a_time = self.map_lock.lock().await;
        let peers = self.persist_peers().await?;
        let legs = self.journal().legs.len();
        for slot in 0..legs {
            let (peer, pages) = {
                let mut journal = self.journal();
                let Some(leg) = journal.legs.get_mut(slot).filter(|leg| peers.contains(&leg.server)) else {
                    continue;
                };
                let wanted = if all { leg.map.pages_changed() } else { leg.map.pages_set() };
                let pages: Vec<(u32, Vec<u64>)> =
                    wanted.into_iter().map(|page| (page, leg.map.page(page).to_vec())).collect();
                for (page, _) in &pages {
                    leg.map.keep(*page);
                }
                (leg.server.clone(), pages)
            };
            if pages.is_empty() {
                continue;
            }
            let numbers: Vec<u32> = pages.iter().map(|(page, _)| *page).collect();
            let written = self.write_pages(peer, pages).await;
            let mut journal = self.journal();
            if let Some(leg) = journal.legs.get_mut(slot) {
                for page in numbers {
                    if written.is_ok() { leg.map.kept(page) } else { leg.map.not_kept(page) }
                }
            }
            written?;
        }
        Ok(())
    }

    async fn write_pages(&self, peer: ServerName, pages: Vec<(u32, Vec<u64>)>) -> Result<(), DiskError> {
        self.with_management(move |it| {
            let pages: Vec<MapPage<'_>> =
                pages.iter().map(|(page, words)| MapPage { page: *page, words }).collect();
            it.write_map_pages(&peer, &pages)
        })
        .await
    }
}
