//! Starts writeback of a range of a file.
//!
//! The only `unsafe` here is one `sync_file_range`: none of our dependencies wraps it.

#![allow(unsafe_code)]

use std::{fs::File, os::fd::AsRawFd as _};

/// Starts writeback without waiting. It makes nothing durable and reports no error: the following flush does
/// both. If the kernel does not support it, that flush has more to do.
pub(super) fn start_writeback(file: &File, offset: u64, length: u64) {
    let (Ok(offset), Ok(length)) = (i64::try_from(offset), i64::try_from(length)) else { return };
    // SAFETY: the descriptor is open as long as the file is, and the call takes numbers only.
    unsafe {
        libc::sync_file_range(file.as_raw_fd(), offset, length, libc::SYNC_FILE_RANGE_WRITE);
    }
}
