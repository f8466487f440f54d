//! The interface to a volume's backing storage.

use std::{fmt::Debug, io, os::fd::BorrowedFd, path::Path};

/// A range of bytes on a disk, or in memory for tests. Any call may come from any thread. The result of
/// concurrent overlapping writes is undefined: callers must prevent them.
pub trait Area: Debug + Send + Sync + 'static {
    /// Its path, for messages.
    fn place(&self) -> &Path;

    /// Its size in bytes, as last measured.
    fn size(&self) -> u64;

    /// Measures its current size.
    ///
    /// # Errors
    /// When the system call fails.
    fn measure(&self) -> io::Result<u64>;

    /// Fills `bytes` from `offset`.
    ///
    /// # Errors
    /// When the disk fails, or the range is beyond the end.
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()>;

    /// The first offset from `offset` on that may hold anything but zeroes; its size if there is none.
    fn next_data(&self, offset: u64) -> u64 {
        offset
    }

    /// Reads one block from the medium, to show that it responds. If the first is a bad sector, it reads the last (R57).
    ///
    /// # Errors
    /// When the disk fails.
    fn probe(&self) -> io::Result<()> {
        self.read_at(&mut [0; 512], 0)
            .or_else(|_| self.read_at(&mut [0; 512], self.size().saturating_sub(512)))
    }

    /// Its descriptor, if that is in direct mode. Callers may then read, write and sync it themselves.
    fn direct_file(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    #[doc(hidden)] // no longer called
    fn read_at_nowait(&self, bytes: &mut [u8], offset: u64) -> io::Result<bool> {
        let (_, _) = (bytes, offset);
        Ok(false)
    }

    /// Writes all of `bytes`. The data is visible to reads at once, and durable after a `flush` that begins
    /// after this returns.
    ///
    /// # Errors
    /// When the disk fails or is full. The range's content is then undefined.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    #[doc(hidden)] // no longer called
    fn start_writing(&self, offset: u64, length: u64) {
        let (_, _) = (offset, length);
    }

    /// As `write_at`, and durable when it returns. Other writes need not be.
    ///
    /// # Errors
    /// As `write_at` and `flush`.
    fn write_durable(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_at(bytes, offset)?;
        self.flush()
    }

    /// Makes all completed writes durable.
    ///
    /// # Errors
    /// When the disk fails. Unflushed writes may then be lost, even if a later flush succeeds: the replica
    /// has failed.
    fn flush(&self) -> io::Result<()>;

    /// Deallocates a range, which then reads as zeroes. Durable after a flush.
    ///
    /// # Errors
    /// As `write_at`.
    fn trim(&self, offset: u64, length: u64) -> io::Result<()>;

    /// False if [`Self::trim`] must read or write the range at the drive's own speed.
    fn trims_cheaply(&self) -> bool {
        true
    }

    /// Zeroes a range, keeping it allocated.
    ///
    /// # Errors
    /// As `write_at`.
    fn zero(&self, offset: u64, length: u64) -> io::Result<()>;

    /// Zeroes a range by writing it, so that later writes need no allocation or metadata update. On ext4 that
    /// makes them twice as fast.
    ///
    /// # Errors
    /// As `write_at`.
    fn write_zeroes(&self, offset: u64, length: u64) -> io::Result<()> {
        static ZEROES: [u8; 64 * 1024] = [0; 64 * 1024];
        let mut done = 0;
        while done < length {
            let part = (length - done).min(ZEROES.len() as u64);
            let bytes = usize::try_from(part).ok().and_then(|part| ZEROES.get(..part)).unwrap_or(&ZEROES);
            self.write_at(bytes, offset + done)?;
            done += bytes.len() as u64;
        }
        Ok(())
    }
}

/// The class of an I/O error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The underlying storage is full (ENOSPC, EDQUOT).
    NoSpace,
    /// The disk failed.
    Disk,
}

impl Fault {
    #[must_use]
    pub fn of(error: &io::Error) -> Self {
        if crate::error::is_disk_full(error) { Self::NoSpace } else { Self::Disk }
    }
}
