//! Slews the wall clock with `adjtimex`, so that it never jumps or goes back.

use std::io;

/// `ADJ_OFFSET_SINGLESHOT`: `offset` replaces any adjustment that is still pending.
const ADJ_OFFSET_SINGLESHOT: u32 = 0x8001;
/// `STA_UNSYNC`: the clock is not synchronised.
const STA_UNSYNC: i32 = 0x40;

/// Whether a time service has marked the clock as synchronised.
///
/// # Errors
/// If `adjtimex` fails.
pub fn is_synchronised() -> io::Result<bool> {
    kernel::adjust(0, 0).map(|now| now.status & STA_UNSYNC == 0)
}

/// Slews the clock by `by_us`, which may be negative, at half a millisecond per second. Zero cancels a
/// pending adjustment.
///
/// # Errors
/// If that is not permitted, as in a container.
pub fn slew_clock(by_us: i64) -> io::Result<()> {
    kernel::adjust(ADJ_OFFSET_SINGLESHOT, by_us).map(drop)
}

/// A system call without a safe binding.
#[allow(unsafe_code)]
mod kernel {
    use std::{io, mem::zeroed};

    use nix::{errno::Errno, libc};

    pub(super) fn adjust(modes: u32, offset: i64) -> io::Result<libc::timex> {
        // SAFETY: it is made of numbers, which may all be zero.
        let mut timex: libc::timex = unsafe { zeroed() };
        timex.modes = modes;
        timex.offset = offset as _;
        // SAFETY: the pointer is valid for the call, which keeps nothing of it.
        Errno::result(unsafe { libc::adjtimex(&raw mut timex) })?;
        Ok(timex)
    }
}

// Former names.
#[doc(hidden)]
pub use self::{is_synchronised as is_kept, slew_clock as lead};

#[cfg(test)]
mod tests {
    use super::*;

    /// Read-only: this is the test machine's clock.
    #[test]
    fn the_kernel_reports_whether_the_clock_is_synchronised() {
        assert!(is_synchronised().is_ok());
    }
}
