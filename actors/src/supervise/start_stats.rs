//! Start statistics of an actor, for status output.

use std::time::Duration;

use tasuki_core::time::{Timestamp, WallTime};

use crate::ports::Clock;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StartStats {
    /// When it last started or stopped.
    pub since: WallTime,
    /// Duration of its last start, including its children's.
    pub took: Duration,
    pub starts: u32,
}

impl StartStats {
    /// Records a completed start that began at `began`.
    pub(super) fn record_start(&mut self, began: Timestamp, clock: &dyn Clock) {
        *self = Self {
            since: clock.wall(),
            took: clock.now().since(began),
            starts: self.starts.saturating_add(1),
        };
    }

    pub(super) fn record_stop(&mut self, clock: &dyn Clock) {
        self.since = clock.wall();
    }

    #[must_use]
    pub fn restarts(&self) -> u32 {
        self.starts.saturating_sub(1)
    }
}
