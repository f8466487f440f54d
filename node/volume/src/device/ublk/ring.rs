//! io_uring for ublk: control and I/O commands, and the shared page of request descriptors.
//!
//! The `unsafe` here pushes entries onto a ring (their buffers must live until completion), and maps and
//! reads a kernel page.

#![allow(unsafe_code)]

use std::{
    fs::File,
    io,
    os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
    ptr,
};

use io_uring::{IoUring, cqueue, opcode::UringCmd80, squeue::Entry128, types::Fd};
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

use super::abi::{Control, DESCRIPTOR_LEN, IoDescriptor};

/// A ring for commands of 80 bytes.
pub(super) struct Ring(IoUring<Entry128, cqueue::Entry>);

impl Ring {
    pub(super) fn new(entries: u32) -> io::Result<Self> {
        IoUring::builder().build(entries).map(Self)
    }

    /// A descriptor to poll for completions.
    pub(super) fn poll_fd(&self) -> io::Result<OwnedFd> {
        // SAFETY: the ring is open for as long as this borrow lives.
        unsafe { BorrowedFd::borrow_raw(self.0.as_raw_fd()) }.try_clone_to_owned()
    }

    /// Queues an I/O command, whose payload is inline in the entry.
    pub(super) fn push(
        &mut self,
        file: &File,
        command: u32,
        payload: [u8; 16],
        number: u64,
    ) -> io::Result<()> {
        let mut all = [0; 80];
        all[..16].copy_from_slice(&payload);
        self.push_cmd80(file, command, all, number)
    }

    fn push_cmd80(&mut self, file: &File, command: u32, payload: [u8; 80], number: u64) -> io::Result<()> {
        let entry = UringCmd80::new(Fd(file.as_raw_fd()), command).cmd(payload).build().user_data(number);
        // SAFETY: a command's bytes are copied with its entry. The memory that a control command points to
        // outlives it: `control` waits for its completion. I/O commands point to nothing.
        let pushed = unsafe { self.0.submission().push(&entry) };
        pushed.map_err(|_| io::Error::other("the ring is full"))
    }

    /// Submits the queued entries.
    pub(super) fn submit(&mut self) -> io::Result<()> {
        match self.0.submit() {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => Err(error),
            _ => Ok(()),
        }
    }

    /// The completions: user data and result.
    pub(super) fn completions(&mut self) -> Vec<(u64, i32)> {
        self.0.completion().map(|entry| (entry.user_data(), entry.result())).collect()
    }
}

/// One control command, with a buffer that the kernel reads or writes.
pub(super) fn control(file: &File, command: u32, mut ctrl_cmd: Control, buffer: &mut [u8]) -> io::Result<()> {
    let mut ring = Ring::new(4)?;
    ctrl_cmd.length = u16::try_from(buffer.len()).map_err(io::Error::other)?;
    ctrl_cmd.address = if buffer.is_empty() { 0 } else { buffer.as_mut_ptr() as u64 };
    let mut all = [0; 80];
    all[..32].copy_from_slice(&ctrl_cmd.bytes());
    ring.push_cmd80(file, command, all, 0)?;
    // `buffer` is borrowed until the kernel has answered.
    loop {
        match ring.0.submit_and_wait(1) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            other => break other.map(drop)?,
        }
    }
    match ring.completions().first() {
        Some((_, result)) if *result < 0 => Err(io::Error::from_raw_os_error(-result)),
        Some(_) => Ok(()),
        None => Err(io::Error::other("the ublk command returned no completion")),
    }
}

/// The shared page of request descriptors, one per tag.
pub(super) struct Descriptors {
    base: *mut u8,
    length: usize,
    tags: u16,
}

// SAFETY: the pages are only read, and belong to the owner of this value.
unsafe impl Send for Descriptors {}

impl Descriptors {
    pub(super) fn map(file: &File, tags: u16) -> io::Result<Self> {
        let length = (usize::from(tags) * DESCRIPTOR_LEN).next_multiple_of(4096);
        // SAFETY: a new mapping at an address that the kernel chooses, so nothing else refers to it.
        let at = unsafe {
            mmap(
                ptr::null_mut(),
                length,
                ProtFlags::READ,
                MapFlags::SHARED | MapFlags::POPULATE,
                file.as_fd(),
                0,
            )
        }?;
        Ok(Self { base: at.cast(), length, tags })
    }

    /// The request under a tag. Read it only after the kernel has completed the fetch.
    pub(super) fn read(&self, tag: u16) -> Option<IoDescriptor> {
        if tag >= self.tags {
            return None;
        }
        let mut bytes = [0_u8; DESCRIPTOR_LEN];
        // SAFETY: the descriptor lies inside the mapping; the kernel does not write it between announcing the
        // request and our reply.
        unsafe {
            ptr::copy_nonoverlapping(
                self.base.add(usize::from(tag) * DESCRIPTOR_LEN),
                bytes.as_mut_ptr(),
                DESCRIPTOR_LEN,
            )
        };
        Some(IoDescriptor::read(&bytes))
    }
}

impl Drop for Descriptors {
    fn drop(&mut self) {
        // SAFETY: mapped by us with this length, and no longer read.
        if let Err(error) = unsafe { munmap(self.base.cast(), self.length) } {
            tracing::warn!(%error, "cannot unmap the ublk descriptors");
        }
    }
}
