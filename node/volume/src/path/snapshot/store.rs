//! The built-in store of a snapshot: a sparse file with the old content of every chunk that has changed since.

use std::{
    collections::BTreeMap,
    fs::{File, OpenOptions},
    io,
    os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::Path,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use tasuki_core::mirror::dirty_map::DirtyMap;
use tasuki_storage::volume::binding::checksum;
use tokio::{task::spawn_blocking, time::timeout};

use crate::path::{copy::ReplicaStore, resync::sums::is_zero};

const CHUNK: u64 = 64 * 1024;
/// A window is read at once, and has one lock.
const CHUNKS_PER_WINDOW: u64 = 16;
/// Windows share locks. With far more of them than a drive has requests in flight, writes seldom wait for each other.
const WINDOW_LOCKS: usize = 1021;
/// Writes wait for the store, so one that hangs is given up.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_RESERVE: u64 = 1 << 30;

/// By the device number of the file system.
static BYTES_IN_FLIGHT: Mutex<BTreeMap<u64, Arc<AtomicU64>>> = Mutex::new(BTreeMap::new());

pub(super) struct Store {
    /// The volume's size at that moment.
    pub size: u64,
    pub limit: u64,
    pub used: AtomicU64,
    /// The bytes that stay free on its file system, which the limits of several stores could exceed together.
    reserve: u64,
    /// The bytes that all stores are writing to its file system, whose free space does not show them yet.
    bytes_in_flight: Arc<AtomicU64>,
    /// The file has no name, so it cannot outlive this process. The error says why the snapshot has ended.
    file: Mutex<Result<Arc<File>, String>>,
    saved: Mutex<DirtyMap>,
    /// Of each chunk in the file. That is never synced, so the kernel would not report a failed writeback.
    checksums: Mutex<BTreeMap<u64, u32>>,
    /// A window's is held while a chunk that is not saved is read from the data area, which keeps writes away from it.
    window_locks: Vec<tokio::sync::Mutex<()>>,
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
        let quarter = free_space(&file)?.unwrap_or_default() / 4;
        let device = file.metadata()?.dev();
        Ok(Self {
            size,
            limit: limit.unwrap_or(quarter).min(size),
            used: AtomicU64::new(0),
            reserve: quarter.min(MAX_RESERVE),
            bytes_in_flight: lock(&BYTES_IN_FLIGHT).entry(device).or_default().clone(),
            checksums: Mutex::default(),
            file: Mutex::new(Ok(Arc::new(file))),
            saved: Mutex::new(DirtyMap::new(size.div_ceil(CHUNK))),
            window_locks: (0..WINDOW_LOCKS).map(|_| tokio::sync::Mutex::default()).collect(),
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

    async fn lock_window(&self, chunk: u64) -> tokio::sync::MutexGuard<'_, ()> {
        self.window_locks[(chunk / CHUNKS_PER_WINDOW) as usize % WINDOW_LOCKS].lock().await
    }

    /// The offset and length of each run of saved chunks. All else is unchanged since the snapshot.
    pub fn changed(&self) -> Vec<(u64, u64)> {
        let saved = lock(&self.saved);
        let next = |from| saved.next_run(from, CHUNKS_PER_WINDOW);
        std::iter::successors(next(0), |run| next(run.1)).map(|(first, end)| self.span(first, end)).collect()
    }

    /// The chunks from `first` on, below `end` and in one window, that are all saved or all not: their end, and which
    /// it is.
    fn run(&self, first: u64, end: u64) -> (u64, bool) {
        let (saved, end) = (lock(&self.saved), end.min((first + 1).next_multiple_of(CHUNKS_PER_WINDOW)));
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

    fn give_up(&self, copy: &ReplicaStore, why: &str) {
        if self.ended().is_none() {
            tracing::warn!(volume = %copy.volume, "TSK-1867: a snapshot has ended: {why}");
            self.end(why);
        }
    }

    /// Saves the content of a range that is about to change. Ends the snapshot if it cannot, or not by `deadline`.
    pub async fn preserve(
        &self,
        copy: &ReplicaStore,
        (offset, length): (u64, u64),
        deadline: Option<Instant>,
    ) {
        let (mut first, end) = (offset / CHUNK, (offset + length).min(self.size).div_ceil(CHUNK));
        while first < end && self.ended().is_none() {
            if let (next, true) = self.run(first, end) {
                first = next;
                continue;
            }
            let _no_other_reader = self.lock_window(first).await;
            let (next, is_saved) = self.run(first, end);
            if !is_saved && deadline.is_some_and(|deadline| Instant::now() > deadline) {
                self.give_up(copy, "it has delayed a write for half of `peer_timeout`");
            }
            if !is_saved && self.ended().is_none() {
                match self.save(copy, first, next).await {
                    Ok(()) => drop(lock(&self.saved).set(first, next)),
                    Err(why) => self.give_up(copy, &why),
                }
            }
            first = next;
        }
    }

    /// The offset and length of the chunks from `first` to `end`.
    fn span(&self, first: u64, end: u64) -> (u64, u64) {
        (first * CHUNK, (end * CHUNK).min(self.size) - first * CHUNK)
    }

    async fn save(&self, copy: &ReplicaStore, first: u64, end: u64) -> Result<(), String> {
        let (offset, length) = self.span(first, end);
        let old = copy
            .read(offset, length as u32)
            .await
            .map_err(|why| format!("the replica cannot be read: {why}"))?;
        if is_zero(&old) {
            return Ok(());
        }
        let grow = |used: u64| Some(used + length).filter(|used| *used <= self.limit);
        self.used.try_update(Ordering::Relaxed, Ordering::Relaxed, grow).map_err(|_| "its store is full")?;
        lock(&self.checksums).extend((first..).zip(old.chunks(CHUNK as usize).map(checksum)));
        self.write_above_reserve(old, offset).await
    }

    /// Fails if less than the reserve would stay free.
    async fn write_above_reserve(&self, bytes: Bytes, offset: u64) -> Result<(), String> {
        let (length, reserve, in_flight) = (bytes.len() as u64, self.reserve, self.bytes_in_flight.clone());
        let write = move |file: &File| {
            let needed = reserve + in_flight.fetch_add(length, Ordering::SeqCst) + length;
            let written = free_space(file).and_then(|free| match free {
                Some(free) if free < needed => Err(io::Error::other("the file system is nearly full")),
                _ => file.write_all_at(&bytes, offset),
            });
            in_flight.fetch_sub(length, Ordering::SeqCst);
            written
        };
        self.on_file(write).await
    }

    async fn load(&self, copy: &ReplicaStore, first: u64, end: u64) -> Result<Vec<u8>, String> {
        let (offset, length) = self.span(first, end);
        let mut bytes = vec![0; length as usize];
        let bytes = self.on_file(move |file| file.read_exact_at(&mut bytes, offset).map(|()| bytes)).await?;
        let is_intact = |(number, chunk): (u64, &[u8])| {
            let expected = lock(&self.checksums).get(&number).copied();
            expected.map_or_else(|| is_zero(chunk), |expected| expected == checksum(chunk))
        };
        if !(first..).zip(bytes.chunks(CHUNK as usize)).all(is_intact) {
            self.give_up(copy, "its store has returned data with a wrong checksum");
        }
        self.ended().map_or(Ok(bytes), Err)
    }

    /// Reads the volume as it was. The range must be inside it.
    pub async fn read(&self, copy: &ReplicaStore, offset: u64, length: u32) -> Result<Bytes, String> {
        let (mut bytes, stop) = (BytesMut::with_capacity(length as usize), offset + u64::from(length));
        while bytes.len() < length as usize {
            let from = offset + bytes.len() as u64;
            let reading = self.lock_window(from / CHUNK).await;
            let (next, is_saved) = self.run(from / CHUNK, stop.div_ceil(CHUNK));
            let part = (next * CHUNK).min(stop) - from;
            if is_saved {
                drop(reading);
                let chunks = self.load(copy, from / CHUNK, next).await?;
                bytes.extend_from_slice(&chunks[(from % CHUNK) as usize..][..part as usize]);
            } else {
                bytes.extend_from_slice(&copy.read(from, part as u32).await.map_err(|error| error.why)?);
            }
        }
        // After the end, writes no longer save what they overwrite.
        self.ended().map_or(Ok(bytes.freeze()), Err)
    }
}

/// In bytes. `None` if the file system reports no size.
fn free_space(file: &File) -> io::Result<Option<u64>> {
    let space = rustix::fs::fstatvfs(file)?;
    Ok((space.f_blocks > 0).then(|| space.f_bavail * space.f_frsize))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[tokio::test]
    async fn only_writes_to_the_same_file_system_count_against_a_reserve() {
        let (memory, other) = (Path::new("/dev/shm"), std::env::temp_dir());
        let device = |path: &Path| path.metadata().map(|metadata| metadata.dev()).ok();
        if device(memory).is_none() || device(memory) == device(&other) {
            return println!("skipped, because it needs two file systems");
        }
        let [busy, neighbour, elsewhere] =
            [memory, memory, &other].map(|it| Store::create(it, CHUNK, None).unwrap());
        let write = async |store: &Store| store.write_above_reserve(Bytes::from_static(b"old"), 0).await;
        busy.bytes_in_flight.fetch_add(1 << 60, Ordering::SeqCst);
        let written = (write(&neighbour).await, write(&elsewhere).await);
        busy.bytes_in_flight.fetch_sub(1 << 60, Ordering::SeqCst);
        assert_eq!(written, (Err("its store has failed: the file system is nearly full".to_owned()), Ok(())));
        assert_eq!(write(&neighbour).await, Ok(()));
    }
}
