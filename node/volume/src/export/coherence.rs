//! Keeps an export coherent with the volume's block device, whose page cache does not see the export's writes.

use std::{
    fs::File,
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use rustix::fs::{Advice, fadvise};
use tokio::{
    sync::{Mutex, mpsc, oneshot},
    task::spawn_blocking,
};

use crate::{
    block::{BlockError, Request, VolumeHandle},
    device::isolated::run_isolated,
};

/// A handle that refuses changes, for a volume with a mounted file system: that caches far more than blocks.
pub(super) fn read_only(handle: VolumeHandle) -> VolumeHandle {
    intercept(handle, |mut request| {
        let is_flush = matches!(request, Request::Flush { .. });
        let Some(answer) = answer_of(&mut request).filter(|_| !is_flush) else { return Some(request) };
        let _the_client_is_gone =
            std::mem::replace(answer, oneshot::channel().0).send(Err(BlockError::ReadOnly));
        None
    })
}

/// A handle that drops the device's cached pages before it answers a change. It does so after a flush too, for a page
/// that was being read during the write.
#[must_use]
pub fn invalidating(handle: VolumeHandle, device: PathBuf) -> VolumeHandle {
    let cache = Arc::new(DeviceCache { device, requested: AtomicU64::new(0), completed: Mutex::new(0) });
    intercept(handle, move |mut request| {
        if let Some(answer) = answer_of(&mut request) {
            let (inner, result) = oneshot::channel();
            let (client, cache) = (std::mem::replace(answer, inner), cache.clone());
            tokio::spawn(async move {
                let result = result.await.unwrap_or(Err(BlockError::Closing));
                let _the_client_is_gone = client.send(result.and(cache.drop_pages().await));
            });
        }
        Some(request)
    })
}

/// A handle whose requests go on to `handle` if `filter` returns them.
fn intercept(
    handle: VolumeHandle,
    filter: impl Fn(Request) -> Option<Request> + Send + 'static,
) -> VolumeHandle {
    let (requests, mut incoming) = mpsc::channel(handle.requests.max_capacity());
    let volume = handle.requests.clone();
    tokio::spawn(async move {
        while let Some(request) = incoming.recv().await {
            let Some(request) = filter(request) else { continue };
            if volume.send(request).await.is_err() {
                return;
            }
        }
    });
    VolumeHandle { requests, ..handle }
}

/// The reply channel of anything but a read.
fn answer_of(request: &mut Request) -> Option<&mut oneshot::Sender<Result<(), BlockError>>> {
    match request {
        Request::Read { .. } => None,
        Request::Write { answer, .. }
        | Request::Flush { answer }
        | Request::Trim { answer, .. }
        | Request::Zero { answer, .. } => Some(answer),
    }
}

struct DeviceCache {
    device: PathBuf,
    requested: AtomicU64,
    /// The requests that the last drop has served.
    completed: Mutex<u64>,
}

impl DeviceCache {
    /// Concurrent callers share one call.
    async fn drop_pages(&self) -> Result<(), BlockError> {
        let ticket = self.requested.fetch_add(1, Ordering::SeqCst) + 1;
        let mut completed = self.completed.lock().await;
        if *completed >= ticket {
            return Ok(());
        }
        let (covers, device) = (self.requested.load(Ordering::SeqCst), self.device.clone());
        // All pages: the kernel keeps a large folio that a range covers only in part.
        let drop_all = move || io::Result::Ok(fadvise(File::open(device)?, 0, None, Advice::DontNeed)?);
        match spawn_blocking(move || run_isolated(&[], drop_all)?).await.map_err(|_| BlockError::Closing)? {
            // Without a device, nothing is cached.
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::error!(%error, "cannot drop the device's cache after a write through the export");
                Err(BlockError::Io)
            }
            _ => {
                *completed = covers;
                Ok(())
            }
        }
    }
}
