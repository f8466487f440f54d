//! Serves the kernel's FUSE requests for the single file.
//!
//! Runs on the volume's I/O thread, so a request never changes threads. The data of a write is passed on
//! without a copy, unless it is short.

use std::{
    io::{self, IoSlice},
    os::fd::{AsFd, OwnedFd},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use rustix::{buffer::spare_capacity, io::Errno};
use tasuki_storage::volume::direct::AlignedBuffer;
use tokio::{io::unix::AsyncFd, sync::watch};

use super::protocol::{self, FuseRequest, IN_HEADER_LEN, MAX_IO_BYTES, WRITE_HEADER_LEN};
use crate::{
    block::{BlockError, Size, VolumeHandle},
    device::{flusher, polled},
    export::submit::{BlockOp, submit_op},
    request_table::RequestTable,
};

/// Room for the longest request, with its data page-aligned.
const BUFFER_BYTES: usize = MAX_IO_BYTES + 4 * PAGE_BYTES;
/// Direct I/O works best with page-aligned data.
const PAGE_BYTES: usize = 4096;
/// Writes up to this size are copied. Longer ones keep their receive buffer.
const MAX_COPIED_WRITE_BYTES: usize = 32 * 1024;
/// Maximum buffers in the pool.
const MAX_POOLED_BUFFERS: usize = 16;
/// Requests after which the task yields.
const REQUESTS_PER_YIELD: usize = 32;

/// The state of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FileState {
    Serving,
    /// Its last descriptor was closed.
    Released,
    /// No longer served, for this reason.
    Ended(String),
}

/// The one file.
#[derive(Debug)]
pub(crate) struct OneFile {
    /// Its size: that of the volume.
    pub(crate) size: Size,
    opened: AtomicU64,
    released: AtomicU64,
}

impl OneFile {
    pub(crate) fn new(size: Size) -> Self {
        Self { size, opened: AtomicU64::new(0), released: AtomicU64::new(0) }
    }
}

/// Serves until the file system is gone or the future is dropped. `/dev/fuse` is closed then, and pending
/// requests fail.
pub(crate) async fn serve(
    kernel: OwnedFd,
    handle: VolumeHandle,
    file: Arc<OneFile>,
    stage: watch::Sender<FileState>,
) {
    flusher::set_io_flusher();
    let why = match polled::register(kernel) {
        Ok(kernel) => serve_requests(&kernel, &handle, &file, &stage).await,
        Err(error) => error.to_string(),
    };
    stage.send_replace(FileState::Ended(why));
}

async fn serve_requests(
    kernel: &AsyncFd<OwnedFd>,
    handle: &VolumeHandle,
    file: &OneFile,
    stage: &watch::Sender<FileState>,
) -> String {
    let buffers = Arc::new(Buffers::default());
    let mut buffer = buffers.take();
    let mut requests = RequestTable::new();
    loop {
        let mut ready = match requests.run_until(kernel.ready(polled::READABLE_OR_ERROR)).await {
            Ok(ready) => ready,
            Err(error) => return error.to_string(),
        };
        let mut is_drained = false;
        for _ in 0..REQUESTS_PER_YIELD {
            let start = align_buffer(&mut buffer);
            match rustix::io::read(kernel.get_ref(), spare_capacity(&mut buffer)) {
                Ok(_) => {}
                Err(Errno::AGAIN) => {
                    ready.clear_ready();
                    is_drained = true;
                    break;
                }
                // The request was interrupted before we read it.
                Err(Errno::INTR | Errno::NOENT) => continue,
                Err(Errno::NODEV) => return "its FUSE connection was closed".to_owned(),
                Err(error) => return io::Error::from(error).to_string(),
            }
            let Some((number, asked)) = protocol::parse_request(&buffer[start..]) else {
                return "malformed FUSE request".to_owned();
            };
            if let Some(ask) = translate(asked, &mut buffer, start, &buffers, file) {
                requests.start(perform(kernel, handle, number, asked, ask));
            } else {
                reply_inline(kernel.get_ref(), number, asked, file, stage);
            }
        }
        if !is_drained {
            tokio::task::yield_now().await;
        }
    }
}

/// Leaves only padding in the buffer, so that a write's data will be page-aligned. Returns the offset of the
/// request.
fn align_buffer(buffer: &mut Vec<u8>) -> usize {
    let head = IN_HEADER_LEN + WRITE_HEADER_LEN;
    let start = (PAGE_BYTES - (buffer.as_ptr() as usize + head) % PAGE_BYTES) % PAGE_BYTES;
    buffer.resize(start, 0);
    start
}

/// The request for the volume; `None` for one that is answered at once.
fn translate(
    asked: FuseRequest,
    buffer: &mut Vec<u8>,
    start: usize,
    buffers: &Arc<Buffers>,
    file: &OneFile,
) -> Option<BlockOp> {
    let inside =
        |offset: u64, length: u64| offset.checked_add(length).is_some_and(|end| end <= file.size.get());
    match asked {
        FuseRequest::Read { offset, length } => {
            (inside(offset, u64::from(length)) && length > 0).then_some(BlockOp::Read { offset, length })
        }
        FuseRequest::Write { offset, length } if inside(offset, u64::from(length)) && length > 0 => {
            let at = start + IN_HEADER_LEN + WRITE_HEADER_LEN;
            let data = if length as usize <= MAX_COPIED_WRITE_BYTES {
                Bytes::from_owner(AlignedBuffer::copy_of(&buffer[at..]))
            } else {
                let full = std::mem::replace(buffer, buffers.take());
                Bytes::from_owner(PooledBuffer { buffer: full, pool: buffers.clone() }).slice(at..)
            };
            Some(BlockOp::Write { offset, data, durable: false })
        }
        FuseRequest::Sync => Some(BlockOp::Flush),
        FuseRequest::Allocate { offset, length, mode } if inside(offset, length) && length > 0 => {
            match mode & !protocol::KEEP_SIZE {
                protocol::PUNCH_HOLE => Some(BlockOp::Trim { offset, length, durable: false }),
                protocol::ZERO_RANGE => {
                    Some(BlockOp::Zero { offset, length, may_trim: false, durable: false })
                }
                _ => None,
            }
        }
        _ => None,
    }
}

/// Forwards a request to the volume, and replies to the kernel.
async fn perform(
    kernel: &AsyncFd<OwnedFd>,
    handle: &VolumeHandle,
    number: u64,
    asked: FuseRequest,
    what: BlockOp,
) {
    match submit_op(handle, what).await {
        Ok(data) => {
            let behind = match asked {
                FuseRequest::Write { length, .. } => Bytes::from(protocol::write_reply(length)),
                _ => data,
            };
            reply(kernel.get_ref(), number, 0, &behind);
        }
        Err(error) => {
            let errno = match error {
                BlockError::NoSpace => Errno::NOSPC,
                // The loop driver may need zeroes there, so it must learn that a discard was declined.
                BlockError::Invalid if matches!(asked, FuseRequest::Allocate { .. }) => Errno::OPNOTSUPP,
                BlockError::Invalid => Errno::INVAL,
                BlockError::Io | BlockError::Closing | BlockError::ReadOnly => Errno::IO,
            };
            reply(kernel.get_ref(), number, errno.raw_os_error(), &[]);
        }
    }
}

fn reply_inline(
    kernel: &OwnedFd,
    number: u64,
    asked: FuseRequest,
    file: &OneFile,
    stage: &watch::Sender<FileState>,
) {
    let size = file.size.get();
    let good = |behind: &[u8]| reply(kernel, number, 0, behind);
    match asked {
        FuseRequest::Init { major: 7, minor, flags } if minor >= 31 => good(&protocol::init_reply(flags)),
        FuseRequest::Init { .. } => reply(kernel, number, Errno::PROTO.raw_os_error(), &[]),
        FuseRequest::Attributes => good(&protocol::attr_reply(size)),
        FuseRequest::Open => {
            file.opened.fetch_add(1, Ordering::Relaxed);
            good(&protocol::open_reply());
        }
        FuseRequest::FileSystem => good(&protocol::statfs_reply(size)),
        FuseRequest::Release => {
            good(&[]);
            let released = file.released.fetch_add(1, Ordering::Relaxed) + 1;
            // The first open is only a trial. The loop device's comes after it.
            if released > 1 && released == file.opened.load(Ordering::Relaxed) {
                stage.send_replace(FileState::Released);
            }
        }
        FuseRequest::Destroy => good(&[]),
        FuseRequest::Nothing => {}
        FuseRequest::Read { offset, .. } if offset >= size => good(&[]),
        FuseRequest::Read { .. } | FuseRequest::Write { .. } => {
            reply(kernel, number, Errno::INVAL.raw_os_error(), &[]);
        }
        FuseRequest::Allocate { .. } => reply(kernel, number, Errno::OPNOTSUPP.raw_os_error(), &[]),
        FuseRequest::Sync | FuseRequest::Unknown => reply(kernel, number, Errno::NOSYS.raw_os_error(), &[]),
    }
}

/// Never blocks: the kernel takes a reply whole.
fn reply(kernel: &OwnedFd, number: u64, error: i32, behind: &[u8]) {
    let head = protocol::reply_header(number, error, behind.len());
    match rustix::io::writev(kernel.as_fd(), &[IoSlice::new(&head), IoSlice::new(behind)]) {
        // The request was interrupted meanwhile, or the file system is gone.
        Ok(_) | Err(Errno::NOENT | Errno::NODEV | Errno::PERM) => {}
        Err(error) => tracing::warn!(%error, "the kernel rejected a FUSE reply"),
    }
}

/// A pool of request buffers, whose pages are faulted in already.
#[derive(Default)]
struct Buffers(Mutex<Vec<Vec<u8>>>);

impl Buffers {
    fn take(&self) -> Vec<u8> {
        let kept = self.0.lock().unwrap_or_else(PoisonError::into_inner).pop();
        kept.unwrap_or_else(|| Vec::with_capacity(BUFFER_BYTES))
    }

    fn give_back(&self, buffer: Vec<u8>) {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if kept.len() < MAX_POOLED_BUFFERS {
            kept.push(buffer);
        }
    }
}

/// A buffer that returns to its pool on drop.
struct PooledBuffer {
    buffer: Vec<u8>,
    pool: Arc<Buffers>,
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        self.pool.give_back(std::mem::take(&mut self.buffer));
    }
}
