//! Resync and verification of a peer's replica (R30).
//!
//! ```text
//!  SyncBegin ──► the target is Inconsistent and reports its dirty extents ──► writes go there too
//!     ──► each dirty run that is no hole: lock it, skip equal or zero data, send, wait ──► flush ──► clear
//!     ──► nothing is left: SyncEnd ──► the target is consistent, its maps are empty ──► Synced
//! ```

mod repair;
mod samples;
mod source;
pub mod sums;
mod verify;

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Instant,
};

use tasuki_core::mirror::{
    LinkState,
    resync::{Pace, Sample},
};

use super::{events::Progress, primary::Engine};

/// Runs in flight at a time.
const MAX_RUNS_IN_FLIGHT: usize = 8;
/// Sampling interval of the rate control.
const SAMPLE_INTERVAL: std::time::Duration = std::time::Duration::from_millis(100);

/// The progress and rate control of a resync or verification.
struct ResyncProgress {
    slot: usize,
    link: LinkState,
    pace: RefCell<Pace>,
    total: Cell<u64>,
    done: Cell<u64>,
    sent: Cell<u64>,
    last_sample: Cell<(Instant, u64, u64, u64)>,
    /// A run stays dirty, because the target is too old to mark a block as lost, or has no room for another.
    has_left_bad_blocks: Cell<bool>,
}

impl ResyncProgress {
    fn new(engine: &Engine, slot: usize, link: LinkState, total: u64) -> Rc<Self> {
        let limits = *engine.shared.limits();
        let pace = Pace::new(limits.resync_floor, limits.resync_ceiling, None);
        let (writes, nanos) = engine.timed();
        Rc::new(Self {
            slot,
            link,
            pace: RefCell::new(pace),
            total: Cell::new(total),
            done: Cell::new(0),
            sent: Cell::new(0),
            last_sample: Cell::new((Instant::now(), 0, writes, nanos)),
            has_left_bad_blocks: Cell::new(false),
        })
    }

    /// Counts `done` bytes as processed, of which `sent` were transferred.
    fn advance(&self, engine: &Engine, done: u64, sent: u64) {
        self.done.set(self.done.get() + done);
        self.sent.set(self.sent.get() + sent);
        let (since, copied, writes, nanos) = self.last_sample.get();
        let span = since.elapsed();
        if span < SAMPLE_INTERVAL {
            return;
        }
        let (now_writes, now_nanos) = engine.timed();
        let count = now_writes - writes;
        self.pace.borrow_mut().on(&Sample {
            span,
            copied: self.done.get() - copied,
            writes: count,
            latency: std::time::Duration::from_nanos(
                (now_nanos - nanos).checked_div(count).unwrap_or_default(),
            ),
        });
        self.last_sample.set((Instant::now(), self.done.get(), now_writes, now_nanos));
        self.publish(engine);
    }

    /// Takes bytes out of the total, so that they do not count towards the rate.
    fn skip(&self, bytes: u64) {
        self.total.set(self.total.get().saturating_sub(bytes));
    }

    fn publish(&self, engine: &Engine) {
        let (done, pace) = (self.done.get(), self.pace.borrow());
        let total = self.total.get().max(done);
        let progress = Progress {
            total,
            done,
            sent: self.sent.get(),
            rate: pace.rate(),
            remaining: pace.remaining(total - done),
        };
        engine.set_progress(self.slot, Some(self.link), Some(progress));
    }

    /// The pause that the rate control requires after `bytes`, whose transfer started at `began`.
    fn pause(&self, engine: &Engine, bytes: u64, began: Instant) -> std::time::Duration {
        let (limits, mut pace) = (*engine.shared.limits(), self.pace.borrow_mut());
        pace.set_bounds(limits.resync_floor, limits.resync_ceiling);
        pace.wait(bytes, began.elapsed())
    }

    /// Sleeps for that pause, which a change of the limits may shorten. The caller must hold no range.
    async fn throttle(&self, engine: &Engine, bytes: u64, began: Instant) {
        while let Some(pause) = Some(self.pause(engine, bytes, began)).filter(|pause| !pause.is_zero()) {
            tokio::time::sleep(pause.min(SAMPLE_INTERVAL)).await;
        }
    }
}
