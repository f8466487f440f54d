//! Marks a thread as part of the kernel's writeback path.
//!
//! The `unsafe` here is one `prctl`, which none of our dependencies wraps.

#![allow(unsafe_code)]

/// From `linux/prctl.h`.
const PR_SET_IO_FLUSHER: i32 = 57;

/// Sets `PR_SET_IO_FLUSHER` (Linux 5.6), so that this thread's allocations do not wait for the writeback that
/// it serves. Needs CAP_SYS_RESOURCE. Without it, a server whose memory is full of dirty pages can stall.
pub(crate) fn set_io_flusher() {
    if let Err(error) = mark_process_as_io_flusher() {
        tracing::debug!(%error, "cannot set PR_SET_IO_FLUSHER");
    }
}

/// The same for this thread and all that it starts later, the kernel's io_uring workers too.
///
/// # Errors
/// Without the capability.
pub fn mark_process_as_io_flusher() -> std::io::Result<()> {
    // SAFETY: this option takes one number and touches no memory of ours.
    let result = unsafe { nix::libc::prctl(PR_SET_IO_FLUSHER, 1_u64, 0_u64, 0_u64, 0_u64) };
    if result == 0 { Ok(()) } else { Err(std::io::Error::last_os_error()) }
}
