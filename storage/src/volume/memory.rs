//! An in-memory area for tests, which can fail, block, tear writes and lose power on demand.
//!
//! Writes are visible at once, as in the page cache. At a power loss the test decides, for each sector that
//! is not yet durable, whether it reached the disk.

mod bytes;

use std::{
    collections::VecDeque,
    fmt::{self, Debug},
    io,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use self::bytes::{Bytes, PAGE, WriteContent, WriteRecord};
use super::area::Area;

/// The smallest unit that a disk writes atomically.
pub const SECTOR: u64 = 512;

/// An operation on the area, with offset and length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Read(u64, u64),
    Write(u64, u64),
    Zero(u64, u64),
    Flush,
}

/// A sector that was written and not made durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unsynced {
    /// The write's index among those that are not durable, oldest first.
    pub write: usize,
    /// Which sector of the area.
    pub sector: u64,
}

type Watcher = Arc<dyn Fn(Operation) -> io::Result<()> + Send + Sync>;

/// An area in memory. Clones share it.
#[derive(Clone)]
pub struct MemoryArea {
    state: Arc<Mutex<MemoryAreaState>>,
}

struct MemoryAreaState {
    size: u64,
    visible: Bytes,
    durable: Bytes,
    /// Oldest first.
    unsynced: VecDeque<WriteRecord>,
    /// Counts the writes.
    writes: u64,
    watcher: Option<Watcher>,
    trims_cheaply: bool,
}

impl Debug for MemoryArea {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryArea").field("size", &self.size()).finish_non_exhaustive()
    }
}

impl MemoryArea {
    #[must_use]
    pub fn new(size: u64) -> Self {
        let kept = MemoryAreaState {
            size,
            visible: Bytes::default(),
            durable: Bytes::default(),
            unsynced: VecDeque::new(),
            writes: 0,
            watcher: None,
            trims_cheaply: true,
        };
        Self { state: Arc::new(Mutex::new(kept)) }
    }

    /// Calls `watcher` before each operation, without a lock. It may block, and an error fails the operation.
    pub fn watch(&self, watcher: impl Fn(Operation) -> io::Result<()> + Send + Sync + 'static) {
        self.lock_state().watcher = Some(Arc::new(watcher));
    }

    /// From now on it claims to be a drive without a command to write zeroes.
    pub fn make_trims_slow(&self) {
        self.lock_state().trims_cheaply = false;
    }

    /// Removes the watcher.
    pub fn unwatch(&self) {
        self.lock_state().watcher = None;
    }

    /// Simulates a power loss. `survives` is asked, in write order, for each sector that is not durable.
    pub fn power_loss(&self, mut survives: impl FnMut(Unsynced) -> bool) {
        let mut kept = self.lock_state();
        let mut left = std::mem::take(&mut kept.durable);
        let mut write = 0;
        for written in std::mem::take(&mut kept.unsynced) {
            if written.durable {
                left.apply(&written);
                continue;
            }
            for part in written.sectors() {
                if survives(Unsynced { write, sector: part.offset / SECTOR }) {
                    left.apply(&part);
                }
            }
            write += 1;
        }
        kept.visible = left.clone();
        kept.durable = left;
    }

    /// How many writes are not durable.
    #[must_use]
    pub fn unsynced(&self) -> usize {
        self.lock_state().unsynced.iter().filter(|written| !written.durable).count()
    }

    /// An independent copy, without the watcher.
    #[must_use]
    pub fn snapshot(&self) -> Self {
        let kept = self.lock_state();
        let copy = MemoryAreaState {
            size: kept.size,
            visible: kept.visible.clone(),
            durable: kept.durable.clone(),
            unsynced: kept.unsynced.clone(),
            writes: kept.writes,
            watcher: None,
            trims_cheaply: kept.trims_cheaply,
        };
        Self { state: Arc::new(Mutex::new(copy)) }
    }

    pub fn resize(&self, size: u64) {
        self.lock_state().size = size;
    }

    /// The offset of the first difference; `None` if both hold the same bytes.
    #[must_use]
    pub fn differs(&self, other: &Self) -> Option<u64> {
        let (own, theirs) = (self.lock_state().visible.clone(), other.lock_state().visible.clone());
        let mut pages: Vec<u64> = own.0.keys().chain(theirs.0.keys()).copied().collect();
        pages.sort_unstable();
        pages.dedup();
        pages.into_iter().find_map(|page| {
            let (own, theirs) = (own.page(page), theirs.page(page));
            let at = own.iter().zip(theirs.iter()).position(|(own, theirs)| own != theirs)?;
            Some(page * PAGE + at as u64)
        })
    }

    fn lock_state(&self) -> MutexGuard<'_, MemoryAreaState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn notify_watcher(&self, operation: Operation) -> io::Result<()> {
        let watcher = self.lock_state().watcher.clone();
        watcher.map_or(Ok(()), |watcher| watcher(operation))
    }

    /// Returns the write's number.
    fn write(&self, offset: u64, what: WriteContent) -> io::Result<u64> {
        let mut kept = self.lock_state();
        kept.writes += 1;
        let written = WriteRecord { number: kept.writes, offset, what, durable: false };
        if offset.saturating_add(written.length()) > kept.size {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "beyond the end of the area"));
        }
        kept.visible.apply(&written);
        kept.unsynced.push_back(written);
        Ok(kept.writes)
    }
}

impl MemoryAreaState {
    /// Marks these writes as durable. They are applied in order, so that an earlier unsynced write cannot
    /// overwrite them.
    fn mark_synced(&mut self, which: impl Fn(u64) -> bool) {
        for written in self.unsynced.iter_mut().filter(|written| which(written.number)) {
            written.durable = true;
        }
        while self.unsynced.front().is_some_and(|written| written.durable) {
            if let Some(written) = self.unsynced.pop_front() {
                self.durable.apply(&written);
            }
        }
    }
}

impl Area for MemoryArea {
    fn place(&self) -> &Path {
        Path::new("memory")
    }

    fn size(&self) -> u64 {
        self.lock_state().size
    }

    fn measure(&self) -> io::Result<u64> {
        Ok(self.size())
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.notify_watcher(Operation::Read(offset, bytes.len() as u64))?;
        let kept = self.lock_state();
        if offset.saturating_add(bytes.len() as u64) > kept.size {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        kept.visible.read(bytes, offset);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.notify_watcher(Operation::Write(offset, bytes.len() as u64))?;
        self.write(offset, WriteContent::Bytes(bytes.to_vec())).map(|_| ())
    }

    fn write_durable(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.notify_watcher(Operation::Write(offset, bytes.len() as u64))?;
        // A power loss can tear it until the flush completes.
        let number = self.write(offset, WriteContent::Bytes(bytes.to_vec()))?;
        self.notify_watcher(Operation::Flush)?;
        self.lock_state().mark_synced(|written| written == number);
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        let before = self.lock_state().writes;
        self.notify_watcher(Operation::Flush)?;
        self.lock_state().mark_synced(|written| written <= before);
        Ok(())
    }

    fn trim(&self, offset: u64, length: u64) -> io::Result<()> {
        self.zero(offset, length)
    }

    fn trims_cheaply(&self) -> bool {
        self.lock_state().trims_cheaply
    }

    fn zero(&self, offset: u64, length: u64) -> io::Result<()> {
        self.notify_watcher(Operation::Zero(offset, length))?;
        self.write(offset, WriteContent::Zeroes(length)).map(|_| ())
    }

    fn write_zeroes(&self, offset: u64, length: u64) -> io::Result<()> {
        self.zero(offset, length)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn byte(area: &MemoryArea, at: u64) -> u8 {
        let mut byte = [0];
        area.read_at(&mut byte, at).unwrap();
        byte[0]
    }

    #[test]
    fn unflushed_writes_are_visible_at_once_and_may_be_lost_by_sector() {
        let area = MemoryArea::new(1 << 20);
        area.write_at(&[1; 1024], 100).unwrap();
        area.flush().unwrap();
        area.write_at(&[2; 1024], 100).unwrap();
        area.write_at(&[3; 8192], 0).unwrap();
        assert_eq!((byte(&area, 100), byte(&area, 8191), area.unsynced()), (3, 3, 2));
        area.power_loss(|at| at.write == 0 && at.sector == 1);
        assert_eq!((byte(&area, 100), byte(&area, 600), byte(&area, 1100), byte(&area, 8000)), (1, 2, 1, 0));
    }

    #[test]
    fn a_durable_write_survives_and_what_was_written_under_it_does_not_come_back() {
        let area = MemoryArea::new(1 << 20);
        area.write_at(&[1; 512], 0).unwrap();
        area.write_durable(&[2; 512], 0).unwrap();
        area.write_at(&[3; 512], 512).unwrap();
        area.power_loss(|at| at.sector == 0);
        assert_eq!((byte(&area, 0), byte(&area, 512)), (2, 0));
    }

    #[test]
    fn a_watcher_can_refuse_and_a_snapshot_has_none() {
        let area = MemoryArea::new(1 << 20);
        area.watch(|operation| match operation {
            Operation::Flush => Err(io::Error::other("no")),
            _ => Ok(()),
        });
        assert!(area.write_durable(&[1], 0).is_err());
        let other = area.snapshot();
        other.flush().unwrap();
        area.power_loss(|_| false);
        assert_eq!((byte(&area, 0), byte(&other, 0)), (0, 1));
        assert_eq!(area.differs(&other), Some(0));
    }
}
