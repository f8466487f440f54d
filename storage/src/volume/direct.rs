//! Direct I/O (`O_DIRECT`), which needs aligned offsets, lengths and memory.

use std::{
    fs::File,
    io,
    ops::{Deref, DerefMut},
    os::unix::fs::FileExt as _,
    sync::{Mutex, PoisonError},
};

use rustix::fs::{OFlags, fcntl_setfl};

/// The alignment that suits every disk, in bytes.
pub const ALIGNMENT: usize = 4096;

/// Whether a range consists of whole blocks.
#[must_use]
pub fn is_aligned(offset: u64, length: usize) -> bool {
    offset.is_multiple_of(ALIGNMENT as u64) && length.is_multiple_of(ALIGNMENT)
}

/// Whether the kernel can transfer these bytes where they are.
pub(super) fn needs_no_copy(bytes: &[u8], offset: u64) -> bool {
    is_aligned(offset, bytes.len()) && bytes.as_ptr().addr().is_multiple_of(ALIGNMENT)
}

/// Bytes at an aligned address.
#[derive(Debug)]
pub struct AlignedBuffer {
    memory: Vec<u8>,
    start: usize,
}

impl AlignedBuffer {
    #[must_use]
    pub fn zeroed(length: usize) -> Self {
        let mut memory = vec![0; length + ALIGNMENT];
        let start = memory.as_ptr().addr().wrapping_neg() % ALIGNMENT;
        memory.truncate(start + length);
        Self { memory, start }
    }

    #[must_use]
    pub fn copy_of(bytes: &[u8]) -> Self {
        let mut memory = Vec::<u8>::with_capacity(bytes.len() + ALIGNMENT);
        let start = memory.as_ptr().addr().wrapping_neg() % ALIGNMENT;
        // `resize` writes byte by byte in a build that is optimised for size.
        memory.extend_from_slice([0; ALIGNMENT].split_at(start).0);
        memory.extend_from_slice(bytes);
        Self { memory, start }
    }
}

impl Deref for AlignedBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.memory[self.start..]
    }
}

impl DerefMut for AlignedBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..]
    }
}

impl AsRef<[u8]> for AlignedBuffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

/// Reads and writes any range of a file that is in direct mode.
#[derive(Debug, Default)]
pub(super) struct DirectIo {
    /// Held while a partial block is read, changed and written back: another write may change the rest of it. A block's
    /// number selects its lock.
    partial_blocks: [Mutex<()>; 32],
}

impl DirectIo {
    /// `None` if the file system has no direct I/O, or the disk needs a larger alignment.
    pub(super) fn enable(file: &File) -> Option<Self> {
        fcntl_setfl(file, OFlags::DIRECT).ok()?;
        let trial = file.read_at(&mut AlignedBuffer::zeroed(ALIGNMENT), 0);
        let is_refused = trial.is_err_and(|error| error.kind() == io::ErrorKind::InvalidInput);
        (!is_refused || fcntl_setfl(file, OFlags::empty()).is_err()).then(Self::default)
    }

    pub(super) fn read(file: &File, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        if needs_no_copy(bytes, offset) {
            return file.read_exact_at(bytes, offset);
        }
        let (blocks, skip) = read_blocks(file, offset, bytes.len())?;
        bytes.copy_from_slice(&blocks[skip..skip + bytes.len()]);
        Ok(())
    }

    pub(super) fn write(&self, file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
        if needs_no_copy(bytes, offset) {
            return file.write_all_at(bytes, offset);
        }
        if is_aligned(offset, bytes.len()) {
            return file.write_all_at(&AlignedBuffer::copy_of(bytes), offset);
        }
        let slot = |at: u64| (at / ALIGNMENT as u64) as usize % self.partial_blocks.len();
        let (first, last) = (slot(offset), slot((offset + bytes.len() as u64).saturating_sub(1)));
        let lock = |slot: usize| self.partial_blocks[slot].lock().unwrap_or_else(PoisonError::into_inner);
        let _edges = (lock(first.min(last)), (first != last).then(|| lock(first.max(last))));
        let (mut blocks, skip) = read_blocks(file, offset, bytes.len())?;
        blocks[skip..skip + bytes.len()].copy_from_slice(bytes);
        file.write_all_at(&blocks, offset - skip as u64)
    }
}

/// The whole blocks around a range, and the range's offset in them.
fn read_blocks(file: &File, offset: u64, length: usize) -> io::Result<(AlignedBuffer, usize)> {
    let skip = (offset % ALIGNMENT as u64) as usize;
    let mut blocks = AlignedBuffer::zeroed((skip + length).next_multiple_of(ALIGNMENT));
    let mut done = 0;
    while done < skip + length {
        match file.read_at(&mut blocks[done..], offset - skip as u64 + done as u64) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(read) => done += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok((blocks, skip))
}
