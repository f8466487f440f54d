//! Polls a kernel descriptor on the async runtime.
//!
//! The `unsafe` here is the promise that `AsyncFd` requires.

#![allow(unsafe_code)]

use std::{io, os::fd::OwnedFd};

use tokio::io::{Interest, unix::AsyncFd};

/// Readable, or closed at the other end.
pub(crate) const READABLE_OR_ERROR: Interest = Interest::READABLE.add(Interest::ERROR);

/// Registers a descriptor for [`READABLE_OR_ERROR`].
pub(crate) fn register(descriptor: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: an `OwnedFd` names the same open descriptor for as long as it lives, and `AsyncFd` owns it.
    unsafe { AsyncFd::register_with_interest(descriptor, READABLE_OR_ERROR) }.map_err(io::Error::from)
}
