//! Keeps `fsck` and the journal's replay away from a data area whose thin pool or file system is full. Their own writes
//! would fail halfway, which damages what they repair.

use std::{
    fs::{self, OpenOptions},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    time::Duration,
};

use nix::{
    errno::Errno,
    fcntl::{FallocateFlags, fallocate},
    libc,
};
use tasuki_storage::volume::full_thin_pool_under;
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

/// What a check and a replay may allocate, in bytes.
const NEEDED: u64 = 8 << 20;
/// A start waits this long for space, and then leaves the group to another server.
const MAX_WAIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The error says what is full.
pub(super) async fn await_space(data: PathBuf) -> Result<(), String> {
    let (deadline, mut has_warned) = (Instant::now() + MAX_WAIT, false);
    loop {
        let path = data.clone();
        let Ok(Some(why)) = spawn_blocking(move || what_is_full(&path)).await else { return Ok(()) };
        if Instant::now() >= deadline {
            return Err(format!("{why}; free at least {} MiB there", NEEDED >> 20));
        }
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!("TSK-1828: the start waits, because {why}");
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Blocks.
fn what_is_full(data: &Path) -> Option<String> {
    let path = data.display();
    match full_thin_pool_under(data) {
        Some(pool) => Some(format!("the thin pool {pool}, which holds the data area {path}, is full")),
        None => is_out_of_space(data)
            .then(|| format!("the file system that holds the sparse data area {path} is full")),
    }
}

/// Blocks. Only a refused allocation counts: the free space that a file system reports ignores quotas, and what root
/// may use.
fn is_out_of_space(data: &Path) -> bool {
    let allocate = || {
        let data = fs::canonicalize(data).ok()?;
        let area = fs::metadata(&data).ok().filter(fs::Metadata::is_file)?;
        let holes = area.len().checked_sub(area.blocks() * 512).filter(|holes| *holes > 0)?;
        Some(match OpenOptions::new().write(true).custom_flags(libc::O_TMPFILE).open(data.parent()?) {
            Ok(trial) => fallocate(&trial, FallocateFlags::empty(), 0, holes.min(NEEDED).cast_signed()),
            Err(_) => Ok(()),
        })
    };
    matches!(allocate(), Some(Err(Errno::ENOSPC | Errno::EDQUOT)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use nix::mount::{MntFlags, MsFlags, mount, umount2};

    use super::*;

    #[test]
    fn only_a_sparse_file_on_a_full_file_system_is_out_of_space() {
        let dir = tempfile::tempdir().unwrap();
        if let Err(why) = mount(Some("none"), dir.path(), Some("tmpfs"), MsFlags::empty(), Some("size=12m")) {
            return println!("skipped, because no file system can be mounted: {why}");
        }
        let (sparse, allocated) = (dir.path().join("sparse"), dir.path().join("allocated"));
        fs::File::create(&sparse).unwrap().set_len(1 << 30).unwrap();
        let with_room = is_out_of_space(&sparse);
        fs::write(&allocated, vec![1; 11 << 20]).unwrap();
        let when_full = [is_out_of_space(&sparse), is_out_of_space(&allocated)];
        umount2(dir.path(), MntFlags::MNT_DETACH).unwrap();
        assert_eq!((with_room, when_full), (false, [true, false]));
    }
}
