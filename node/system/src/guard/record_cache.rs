//! A copy in memory of the records that the guard needs at lease expiry.
//!
//! A cleanup job may delete the run directory. Processes can still be found by their cgroups then, but an address,
//! an agent, a promoted role, an escaped process, a stop command, a shared disk or a systemd unit is known by its
//! record alone.

use std::{collections::BTreeMap, fs, io, os::unix::fs::DirEntryExt as _, path::PathBuf, time::SystemTime};

use tasuki_core::types::{DISK, OCF, PROMOTED};

use crate::layout::Layout;

#[derive(Debug)]
pub(super) struct RecordCache([Directory; 8]);

#[derive(Debug)]
struct Directory {
    path: PathBuf,
    /// Its modification time at the last two refreshes. A change within one tick of the file system's clock
    /// leaves that time as it is, so the directory is read until both agree with it.
    modified: [Option<SystemTime>; 2],
    /// Inode and content. A record is replaced by a rename, which changes the inode.
    files: BTreeMap<PathBuf, (u64, Vec<u8>)>,
    /// Records that the last refresh found deleted: that may have been the start of an `rm -r`. Restoring a
    /// record whose resource has stopped is harmless.
    deleted: BTreeMap<PathBuf, (u64, Vec<u8>)>,
}

impl RecordCache {
    pub(super) fn new(layout: &Layout) -> Self {
        Self(
            [
                layout.address_records(),
                layout.unit_records(),
                layout.unit_stop_records(),
                layout.records_of(OCF),
                layout.records_of(PROMOTED),
                layout.records_of(DISK),
                layout.stop_records(),
                layout.escape_records(),
            ]
            .map(|path| Directory {
                path,
                modified: [None; 2],
                files: BTreeMap::new(),
                deleted: BTreeMap::new(),
            }),
        )
    }

    pub(super) fn is_intact(&self) -> bool {
        self.0.iter().all(|directory| directory.path.is_dir())
    }

    /// Costs one `stat` for each directory that has not changed.
    pub(super) fn refresh(&mut self) {
        for directory in &mut self.0 {
            let _the_old_copy_stays = directory.refresh();
        }
    }

    /// Writes the records that are missing. Their directories must exist.
    pub(super) fn restore(&self) -> io::Result<()> {
        let all = self.0.iter().flat_map(|directory| directory.files.iter().chain(&directory.deleted));
        all.filter(|(path, _)| !path.exists()).try_for_each(|(path, (_, content))| fs::write(path, content))
    }
}

impl Directory {
    fn refresh(&mut self) -> io::Result<()> {
        let modified = Some(fs::metadata(&self.path)?.modified()?);
        if self.modified == [modified; 2] {
            return Ok(());
        }
        let entries = fs::read_dir(&self.path)?.collect::<io::Result<Vec<_>>>()?;
        self.deleted = std::mem::take(&mut self.files);
        for entry in entries {
            let path = entry.path();
            if path.extension().is_some_and(|extension| extension == "json") {
                let known = self.deleted.remove(&path).filter(|(inode, _)| *inode == entry.ino());
                let file = known.or_else(|| Some((entry.ino(), fs::read(&path).ok()?)));
                self.files.extend(file.map(|file| (path, file)));
            }
        }
        self.modified = [modified, self.modified[0]];
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn roles_and_escapes_are_restored_unless_they_have_ended() {
        let root = tempfile::tempdir().unwrap();
        let layout = Layout::open(&root.path().join("data"), &root.path().join("run")).unwrap();
        for directory in [layout.records_of(PROMOTED), layout.escape_records()] {
            let [current, ended] = ["current.json", "ended.json"].map(|name| directory.join(name));
            fs::write(&current, "{}").and(fs::write(&ended, "{}")).unwrap();
            let mut cache = RecordCache::new(&layout);
            cache.refresh();
            fs::remove_file(&ended).unwrap();
            fs::File::open(&directory).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
            cache.refresh();
            cache.refresh();

            fs::remove_file(&current).unwrap();
            cache.restore().unwrap();
            assert_eq!([current.exists(), ended.exists()], [true, false], "{}", directory.display());
        }
    }
}
