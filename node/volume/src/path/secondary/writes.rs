//! The writes that a secondary's disk is working on. They run concurrently, and complete in frame order.

use std::{
    collections::VecDeque,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use futures::{StreamExt as _, future::BoxFuture, stream::FuturesOrdered};

use crate::path::copy::DiskError;

/// No more frames are read while this many writes run. The primary bounds their bytes.
const MAX_WRITES: usize = 128;

#[derive(Default)]
pub(super) struct Writes {
    running: FuturesOrdered<BoxFuture<'static, Result<(), DiskError>>>,
    /// The frame number and the bytes of each.
    frames: VecDeque<(u64, Range<u64>)>,
    flush_follows: Arc<AtomicBool>,
}

impl Writes {
    /// `write` starts at the next call of [`Self::next`]. Its argument says whether a flush follows it alone.
    pub(super) fn push<F: Future<Output = Result<(), DiskError>> + Send>(
        &mut self,
        number: u64,
        range: Range<u64>,
        write: impl FnOnce(bool) -> F + Send + 'static,
    ) {
        let flush_follows = self.flush_follows.clone();
        flush_follows.store(false, Ordering::Relaxed);
        self.frames.push_back((number, range));
        self.running.push_back(Box::pin(async move { write(flush_follows.load(Ordering::Relaxed)).await }));
    }

    pub(super) fn expect_flush(&self) {
        self.flush_follows.store(self.frames.len() == 1, Ordering::Relaxed);
    }

    /// Waits for the oldest write, and returns its frame number; `None` if there is none. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<Result<u64, DiskError>> {
        let result = self.running.next().await?;
        let (number, _) = self.frames.pop_front()?;
        Some(result.map(|()| number))
    }

    pub(super) fn is_full(&self) -> bool {
        self.frames.len() >= MAX_WRITES
    }

    pub(super) fn overlap(&self, range: &Range<u64>) -> bool {
        self.frames.iter().any(|(_, running)| running.start < range.end && range.start < running.end)
    }

    /// Whether every write before this frame has completed.
    pub(super) fn have_passed(&self, number: u64) -> bool {
        self.frames.front().is_none_or(|(oldest, _)| *oldest > number)
    }
}
