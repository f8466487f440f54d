//! The block I/O interface between a volume and its exports and devices. Requests may complete in any order.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

/// A request. Offsets and lengths are in bytes and inside the volume; they need not be aligned.
#[derive(Debug)]
pub enum Request {
    Read {
        offset: u64,
        length: u32,
        answer: oneshot::Sender<Result<Bytes, BlockError>>,
    },
    /// With `durable` (FUA), the data is flushed before the write completes.
    Write {
        offset: u64,
        data: Bytes,
        durable: bool,
        answer: oneshot::Sender<Result<(), BlockError>>,
    },
    /// Makes all writes that completed earlier durable.
    Flush {
        answer: oneshot::Sender<Result<(), BlockError>>,
    },
    /// Discards a range, which then reads as zeroes. A mirror declines a long one with [`BlockError::Invalid`] if a
    /// drive would have to read it all. Any part of the range may keep its content then.
    Trim {
        offset: u64,
        length: u64,
        /// FUA.
        durable: bool,
        answer: oneshot::Sender<Result<(), BlockError>>,
    },
    /// Writes zeroes.
    Zero {
        offset: u64,
        length: u64,
        /// The range may be deallocated.
        may_trim: bool,
        /// FUA.
        durable: bool,
        answer: oneshot::Sender<Result<(), BlockError>>,
    },
}

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlockError {
    /// The disk failed, or the volume was frozen when its server self-fenced.
    #[error("input/output error")]
    Io,
    /// There is no space under the data area.
    #[error("no space left")]
    NoSpace,
    #[error("outside the volume")]
    Invalid,
    #[error("the volume is closing")]
    Closing,
    /// The export of a mounted volume refuses writes.
    #[error("read-only")]
    ReadOnly,
}

/// The size of a volume in bytes, shared so that every export and device sees a resize at once.
#[derive(Clone, Debug)]
pub struct Size(Arc<AtomicU64>);

impl Size {
    #[must_use]
    pub fn of(bytes: u64) -> Self {
        Self(Arc::new(AtomicU64::new(bytes)))
    }

    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub fn set(&self, bytes: u64) {
        self.0.store(bytes, Ordering::Relaxed);
    }
}

/// A handle to a volume, for any number of exports and devices. Cheap to clone. Sending waits while too many
/// bytes are in flight (backpressure).
#[derive(Clone, Debug)]
pub struct VolumeHandle {
    /// Size of the volume.
    pub size: Size,
    /// The atomic write unit in bytes, to which clients should align.
    pub block: u32,
    pub requests: mpsc::Sender<Request>,
}

// Former names.
#[doc(hidden)]
pub use self::VolumeHandle as Door;
