//! Implements the `Clock` port with the system's clocks.

use std::io;

use tasuki_actors::ports::Clock;
use tasuki_core::{
    ids::BootId,
    time::{Timestamp, WallTime},
};
use tasuki_system::clock;

#[derive(Clone, Debug)]
pub struct SystemClock {
    boot: BootId,
}

impl SystemClock {
    /// Reads the boot id once, since it cannot change.
    ///
    /// # Errors
    /// When `/proc` is not mounted.
    pub fn new() -> io::Result<Self> {
        Ok(Self { boot: clock::boot_id()? })
    }
}

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        clock::now()
    }

    fn wall(&self) -> WallTime {
        clock::wall()
    }

    fn boot_id(&self) -> BootId {
        self.boot.clone()
    }
}
