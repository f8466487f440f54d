//! Opens sled with an exclusive lock, a space reserve and durable syncs.
//!
//! On Linux sled's flush ends in `sync_file_range`, which is not durable. Background flushes are therefore
//! disabled (`flush_every_ms(None)`), and each explicit flush is followed by `sync_data` on our own
//! descriptor for sled's file.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::watch;

use super::{OpenOptions, keys};
use crate::{
    StoreError,
    error::{from_sled, is_disk_full},
};

/// The polling interval for a lock that another opener holds.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(5);

// Fields are dropped in this order: sled, then our lock, then the channel that signals closing.
pub(crate) struct Engine {
    pub(crate) log: sled::Tree,
    pub(crate) meta: sled::Tree,
    pub(crate) db: sled::Db,
    file: File,
    dir: PathBuf,
    reserve: u64,
    _lock: File,
    drop_tx: watch::Sender<()>,
}

impl Engine {
    pub(crate) fn open(dir: &Path, options: &OpenOptions) -> Result<Self, StoreError> {
        fs::create_dir_all(dir).map_err(|e| StoreError::io("create", dir, e))?;
        let until = Instant::now() + options.patience;
        let lock = lock_directory(dir, until)?;
        let directory = dir.join("registry.sled");
        check_space(dir, options.reserve / 2).map_err(|e| StoreError::io("open", dir, e))?;
        remove_unfinished(&directory).map_err(|e| StoreError::io("clean", &directory, e))?;
        let db = open_sled(dir, &directory, options.cache, until)?;
        let tree =
            |name: &str| db.open_tree(name).map_err(|e| StoreError::io("open", &directory, from_sled(e)));
        let (log, meta) = (tree(keys::LOG_TREE)?, tree(keys::META_TREE)?);
        let data = directory.join("db");
        let file = File::options()
            .read(true)
            .write(true)
            .open(&data)
            .map_err(|e| StoreError::io("open", &data, e))?;
        // sled syncs neither the files that it creates once nor its directory entries, and its start-up
        // snapshot has a new name at every opening.
        for path in [&directory.join("conf"), &directory.join("blobs"), &directory, dir, parent(dir)] {
            sync_path(path).map_err(|e| StoreError::io("sync", path, e))?;
        }
        let (held, _) = watch::channel(());
        Ok(Self {
            log,
            meta,
            db,
            file,
            dir: dir.to_owned(),
            reserve: options.reserve,
            _lock: lock,
            drop_tx: held,
        })
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// A channel that closes when the engine is dropped.
    pub(crate) fn drop_signal(&self) -> watch::Receiver<()> {
        self.drop_tx.subscribe()
    }

    /// Everything written so far is on the disk when this returns.
    pub(crate) fn sync(&self) -> Result<(), StoreError> {
        let synced = self.db.flush().map_err(from_sled).and_then(|_| self.file.sync_data());
        synced.map_err(|e| StoreError::io("sync", &self.dir, e))
    }

    /// Wraps a sled error with the directory and an error code.
    pub(crate) fn sled_error(&self, what: &'static str, error: sled::Error) -> StoreError {
        StoreError::io(what, &self.dir, from_sled(error))
    }

    /// Fails while free space is below the reserve: sled must never hit a full disk in mid-write, and half of
    /// the reserve is for reopening.
    pub(crate) fn check_space(&self) -> io::Result<()> {
        check_space(&self.dir, self.reserve)
    }

    pub(crate) fn read<T: DeserializeOwned>(&self, key: &str) -> io::Result<Option<T>> {
        let Some(json) = self.meta.get(key).map_err(|e| self.sled_error("read", e))? else { return Ok(None) };
        Ok(Some(serde_json::from_slice(&json)?))
    }

    /// Not on the disk before the next [`Engine::sync`].
    pub(crate) fn write<T: Serialize>(&self, key: &str, value: &T) -> io::Result<()> {
        self.meta.insert(key, serde_json::to_vec(value)?).map_err(|e| self.sled_error("write", e))?;
        Ok(())
    }
}

/// Waits briefly for an opener that is closing: its flusher and sled's background tasks end shortly after its
/// last user.
fn lock_directory(dir: &Path, until: Instant) -> Result<File, StoreError> {
    let path = dir.join("lock");
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .map_err(|e| StoreError::io("open", &path, e))?;
    loop {
        match rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => return Ok(file),
            Err(rustix::io::Errno::WOULDBLOCK) if Instant::now() < until => thread::sleep(LOCK_POLL_INTERVAL),
            Err(rustix::io::Errno::WOULDBLOCK) => return Err(StoreError::InUse { dir: dir.to_owned() }),
            Err(e) => return Err(StoreError::io("lock", &path, e.into())),
        }
    }
}

fn check_space(dir: &Path, reserve: u64) -> io::Result<()> {
    let disk = rustix::fs::statvfs(dir)?;
    if disk.f_bavail.saturating_mul(disk.f_frsize) < reserve {
        return Err(StoreError::DiskFull { dir: dir.to_owned() }.into());
    }
    Ok(())
}

/// sled writes a start-up snapshot when it is opened. If a kill, a power loss or a full disk leaves that
/// half-written, sled takes it for the newest and reports the store as permanently corrupt. It is only a
/// cache of sled's log, so it can be removed.
fn remove_unfinished(dir: &Path) -> io::Result<()> {
    if !dir.exists() {
        return Ok(());
    }
    for file in fs::read_dir(dir)? {
        let path = file?.path();
        if path.extension().is_some_and(|ending| ending == "generating") {
            tracing::warn!(path = %path.display(), "removing a start-up snapshot that was not finished");
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

fn open_sled(dir: &Path, directory: &Path, cache: u64, until: Instant) -> Result<sled::Db, StoreError> {
    let config = sled::Config::new()
        .path(directory)
        .flush_every_ms(None)
        .cache_capacity(cache)
        .mode(sled::Mode::HighThroughput);
    loop {
        let error = match config.open() {
            Ok(db) => return Ok(db),
            Err(sled::Error::Io(e)) => e,
            Err(e) => return Err(StoreError::damaged(dir, e)),
        };
        if !error.to_string().contains("could not acquire lock") {
            return Err(match is_disk_full(&error) {
                true => StoreError::DiskFull { dir: dir.to_owned() },
                false => StoreError::io("open", directory, error),
            });
        }
        if Instant::now() >= until {
            return Err(StoreError::InUse { dir: dir.to_owned() });
        }
        thread::sleep(LOCK_POLL_INTERVAL);
    }
}

fn parent(dir: &Path) -> &Path {
    match dir.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// Syncs a file or a directory.
fn sync_path(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
