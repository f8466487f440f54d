//! The lease expiry in the run directory. The guard writes it, for its successor and for the mirror process.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::PathBuf,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use tasuki_core::{ids::BootId, time::Timestamp};

use crate::{
    clock,
    isolation::{BootScoped, parse_boot_scoped},
    layout::Layout,
};

/// The file has a fixed length, so that one write replaces it.
const LENGTH: usize = 128;
/// A reader notices within this time that the guard has shortened the lease (R38).
const MAX_AGE: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(super) struct LeaseFile {
    file: File,
    boot: BootId,
}

impl LeaseFile {
    pub(super) fn open(layout: &Layout, boot: BootId) -> io::Result<Self> {
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(layout.lease())?;
        Ok(Self { file, boot })
    }

    /// The expiry that was recorded in this boot.
    pub(super) fn read(&self) -> Option<Timestamp> {
        let mut text = [0; LENGTH];
        self.file.read_exact_at(&mut text, 0).ok()?;
        parse_boot_scoped(&text, &self.boot)?
    }

    pub(super) fn write(&self, end: Option<Timestamp>) -> io::Result<()> {
        let mut text = serde_json::to_vec(&BootScoped { boot: self.boot.clone(), content: end })?;
        text.resize(LENGTH, b' ');
        self.file.write_all_at(&text, 0)
    }

    pub(super) fn is_deleted(&self) -> bool {
        !self.file.metadata().is_ok_and(|file| file.nlink() > 0)
    }
}

/// Tells another process whether the guard holds a lease, without help from the node or the guard (R46).
#[derive(Debug)]
pub struct LeaseReader {
    path: PathBuf,
    boot: BootId,
    /// The file need not be read before this time, in nanoseconds of the boot clock.
    valid_until: AtomicU64,
}

impl LeaseReader {
    #[must_use]
    pub fn new(layout: &Layout, boot: BootId) -> Self {
        Self::at(layout.lease(), boot)
    }

    /// For a process that must not touch the data directory, whose disk may be stalled.
    #[must_use]
    pub fn at(path: PathBuf, boot: BootId) -> Self {
        Self { path, boot, valid_until: AtomicU64::new(0) }
    }

    /// False during an isolation, and while the file cannot be read. Cheap enough for every I/O request.
    pub fn is_valid(&self) -> bool {
        let now = clock::now();
        if now.0 < self.valid_until.load(Ordering::Relaxed) {
            return true;
        }
        // A read may be torn by a renewal, but not two in a row.
        let read = || parse_boot_scoped::<Option<Timestamp>>(&fs::read(&self.path).ok()?, &self.boot)?;
        let until = read().min(read()).unwrap_or_default().min(now + MAX_AGE);
        self.valid_until.store(until.0, Ordering::Relaxed);
        now < until
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn r46_only_an_unexpired_lease_of_this_boot_is_valid() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::open(dir.path(), &dir.path().join("run")).unwrap();
        let is_valid = |boot: &str| LeaseReader::new(&layout, BootId::new(boot)).is_valid();
        assert!(!is_valid("one"), "there is no file");
        let file = LeaseFile::open(&layout, BootId::new("one")).unwrap();
        file.write(Some(clock::now() + Duration::from_secs(600))).unwrap();
        assert!(is_valid("one") && !is_valid("two"));
        for end in [Some(clock::now()), None] {
            file.write(end).unwrap();
            assert!(!is_valid("one"), "{end:?}");
        }
    }
}
