//! The built-in store of a snapshot: a sparse file with the old content of every chunk that has changed since.

use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::Path,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use tasuki_core::mirror::dirty_map::DirtyMap;
use tokio::{task::spawn_blocking, time::timeout};

use crate::path::{
    copy::{DiskError, ReplicaStore},
    resync::sums::is_zero,
};

const CHUNK: u64 = 64 * 1024;
const CHUNKS_PER_READ: u64 = 16;
/// Writes wait for the store, so one that hangs is given up.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Store {
    /// The volume's size at that moment.
    pub size: u64,
    pub limit: u64,
    pub used: AtomicU64,
    /// The file has no name, so it cannot outlive this process. The error says why the snapshot has ended.
    file: Mutex<Result<Arc<File>, String>>,
    saved: Mutex<DirtyMap>,
    /// Held while a chunk that is not saved is read from the data area, which keeps writes away from it.
    reading: tokio::sync::Mutex<()>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Store {
    /// Blocks. The default limit leaves most of the space to the node, which may share that file system.
    pub fn create(directory: &Path, size: u64, limit: Option<u64>) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        let file =
            options.read(true).write(true).mode(0o600).custom_flags(nix::libc::O_TMPFILE).open(directory)?;
        file.set_len(size)?;
        let space = rustix::fs::fstatvfs(&file)?;
        Ok(Self {
            size,
            limit: limit.unwrap_or(space.f_bavail * space.f_frsize / 4).min(size),
            used: AtomicU64::new(0),
            file: Mutex::new(Ok(Arc::new(file))),
            saved: Mutex::new(DirtyMap::new(size.div_ceil(CHUNK))),
            reading: tokio::sync::Mutex::default(),
        })
    }

    pub fn ended(&self) -> Option<String> {
        lock(&self.file).as_ref().err().cloned()
    }

    /// Frees the space. The first reason is kept.
    pub fn end(&self, why: &str) {
        let mut file = lock(&self.file);
        if file.is_ok() {
            let closed = std::mem::replace(&mut *file, Err(why.to_owned()));
            // Freeing a large file takes a while.
            let _closed_here_otherwise = std::thread::Builder::new().spawn(move || drop(closed));
        }
    }

    /// The chunks from `first` on, below `end`, that are all saved or all not: their end, and which it is.
    fn run(&self, first: u64, end: u64) -> (u64, bool) {
        let (saved, end) = (lock(&self.saved), end.min(first + CHUNKS_PER_READ));
        let is_saved = saved.contains(first);
        ((first..end).find(|chunk| saved.contains(*chunk) != is_saved).unwrap_or(end), is_saved)
    }

    async fn on_file<T: Send + 'static>(
        &self,
        call: impl FnOnce(&File) -> io::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let file = lock(&self.file).clone()?;
        match timeout(STORE_TIMEOUT, spawn_blocking(move || call(&file))).await {
            Ok(Ok(result)) => result.map_err(|error| format!("its store has failed: {error}")),
            _ => Err(format!("its store has not answered for {STORE_TIMEOUT:?}")),
        }
    }

    /// Saves the content of a range that is about to change. Only an error of the replica's own disk is returned.
    pub async fn preserve(&self, copy: &ReplicaStore, (offset, length): (u64, u64)) -> Result<(), DiskError> {
        let (mut first, end) = (offset / CHUNK, (offset + length).min(self.size).div_ceil(CHUNK));
        while first < end && self.ended().is_none() {
            if let (next, true) = self.run(first, end) {
                first = next;
                continue;
            }
            let _no_other_reader = self.reading.lock().await;
            let (next, is_saved) = self.run(first, end);
            if !is_saved && self.ended().is_none() {
                let (from, to) = (first * CHUNK, (next * CHUNK).min(self.size));
                match self.save(from, copy.read(from, (to - from) as u32).await?).await {
                    Ok(()) => drop(lock(&self.saved).set(first, next)),
                    Err(why) => {
                        tracing::warn!(volume = %copy.volume, "TSK-1867: a snapshot has ended: {why}");
                        self.end(&why);
                    }
                }
            }
            first = next;
        }
        Ok(())
    }

    async fn save(&self, offset: u64, old: Bytes) -> Result<(), String> {
        if is_zero(&old) {
            return Ok(());
        }
        if self.used.load(Ordering::Relaxed) + old.len() as u64 > self.limit {
            return Err("its store is full".to_owned());
        }
        self.used.fetch_add(old.len() as u64, Ordering::Relaxed);
        self.on_file(move |file| file.write_all_at(&old, offset)).await
    }

    /// Reads the volume as it was. The range must be inside it.
    pub async fn read(&self, copy: &ReplicaStore, offset: u64, length: u32) -> Result<Bytes, String> {
        let (mut bytes, stop) = (BytesMut::with_capacity(length as usize), offset + u64::from(length));
        while bytes.len() < length as usize {
            let (from, reading) = (offset + bytes.len() as u64, self.reading.lock().await);
            let (next, is_saved) = self.run(from / CHUNK, stop.div_ceil(CHUNK));
            let mut part = vec![0; ((next * CHUNK).min(stop) - from) as usize];
            if is_saved {
                drop(reading);
                let read = move |file: &File| file.read_exact_at(&mut part, from).map(|()| part);
                bytes.extend_from_slice(&self.on_file(read).await?);
            } else {
                bytes
                    .extend_from_slice(&copy.read(from, part.len() as u32).await.map_err(|error| error.why)?);
            }
        }
        // After the end, writes no longer save what they overwrite.
        self.ended().map_or(Ok(bytes.freeze()), Err)
    }
}
