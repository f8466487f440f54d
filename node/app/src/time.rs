//! Wall-clock times in the future.

use std::time::Duration;

use tasuki_core::time::WallTime;
use tasuki_system::clock::wall_now;

/// The wall-clock time after `span`.
pub(crate) fn wall_after(span: Duration) -> WallTime {
    WallTime(wall_now().0.saturating_add(u64::try_from(span.as_millis()).unwrap_or(u64::MAX)))
}
