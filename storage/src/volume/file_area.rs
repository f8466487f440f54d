//! An area on a block device or a file.
//!
//! A data area uses direct I/O where its file system has that, so a read shows what the disk has, and nothing is
//! cached twice. Data is durable after `fdatasync` or a write with `RWF_DSYNC`. A failure of either is final: the
//! kernel reports it only once.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::{
        fd::{AsFd as _, AsRawFd as _, BorrowedFd},
        unix::fs::{FileExt as _, FileTypeExt as _, OpenOptionsExt as _},
    },
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

use rustix::{
    fs::{FallocateFlags, FlockOperation, OFlags, fallocate, fdatasync, flock},
    io::{Errno, ReadWriteFlags, pwritev2},
};

use super::{
    area::Area,
    direct::{ALIGNMENT, DirectIo, needs_no_copy},
    discard::{discard, is_thin_volume, lacks_write_zeroes},
    error::AreaError,
    isolated::Workers,
    layout::{MANAGEMENT_FILE, MANAGEMENT_LEAST},
    occupant::occupants,
};

/// The alignment that `fallocate` needs for zeroing.
const ZEROING_ALIGNMENT: u64 = 4096;
const READ_BACK_BYTES: u64 = 1024 * 1024;
/// As long as the smallest chunk of a thin pool.
static ZEROES: [u8; 64 * 1024] = [0; 64 * 1024];

/// A device or file that this process has opened exclusively.
#[derive(Debug)]
pub struct FileArea {
    workers: Workers,
    file: File,
    path: PathBuf,
    size: AtomicU64,
    direct: Option<DirectIo>,
    /// The kernel has said so, or a trim has found it out.
    cannot_punch_holes: AtomicBool,
    /// What is discarded there reads back without any I/O on the drive.
    is_thin_volume: bool,
}

impl Drop for FileArea {
    /// Closing would keep the lock while a child that another thread is starting has a copy of the descriptor.
    fn drop(&mut self) {
        let _closing_unlocks_too = flock(&self.file, FlockOperation::Unlock);
    }
}

impl FileArea {
    /// Opens a data area. `size` applies to a file, which is created and preallocated if it is missing.
    ///
    /// # Errors
    /// When it is in use, has another size, is not allowed, cannot be opened, or there is no space.
    pub fn data(path: &Path, size: Option<u64>) -> Result<Self, AreaError> {
        if let Some(size) = size {
            create_if_missing(path, size, |file| preallocate(file, 0, size))?;
        }
        let mut area = Self::open(path)?;
        area.direct = area.isolated(|| Ok(DirectIo::enable(&area.file))).unwrap_or_default();
        if area.direct.is_none() {
            let path = path.display();
            tracing::warn!(%path, "no direct I/O in 4 KiB blocks; a verification may read the page cache");
        }
        let found = area.size();
        match size {
            Some(size) if size != found && !area.is_device() => {
                let expected = format!("its size is configured as {size}");
                Err(AreaError::Size { path: path.to_owned(), found, expected })
            }
            _ if found < ZEROING_ALIGNMENT => {
                let expected = format!("a data area needs at least {ZEROING_ALIGNMENT}");
                Err(AreaError::Size { path: path.to_owned(), found, expected })
            }
            _ => Ok(area),
        }
    }

    /// Opens a management area, creating the file if it is missing.
    ///
    /// # Errors
    /// When it is in use, too small, not allowed, cannot be opened, or there is no space.
    pub fn management(path: &Path) -> Result<Self, AreaError> {
        create_if_missing(path, MANAGEMENT_FILE, |file| preallocate(file, 0, MANAGEMENT_FILE))?;
        let area = Self::open(path)?;
        if area.size() < MANAGEMENT_LEAST {
            let expected = format!("a management area needs at least {MANAGEMENT_LEAST}");
            return Err(AreaError::Size { path: path.to_owned(), found: area.size(), expected });
        }
        Ok(area)
    }

    /// Opens an existing file or device exclusively.
    fn open(path: &Path) -> Result<Self, AreaError> {
        let error = |what| move |error| AreaError::io(what, path, error);
        let kind = fs::metadata(path).map_err(error("open"))?.file_type();
        if !kind.is_file() && !kind.is_block_device() {
            let why = "it is neither a file nor a block device".to_owned();
            return Err(AreaError::Refused { path: path.to_owned(), why });
        }
        let occupants = occupants(path);
        if let Some(user) = occupants.iter().find(|occupant| occupant.uses_it()) {
            return Err(AreaError::InUse { path: path.to_owned(), by: user.to_string() });
        }
        if let Some(rule) = occupants.first() {
            return Err(AreaError::Refused { path: path.to_owned(), why: rule.to_string() });
        }
        let in_use =
            || AreaError::InUse { path: path.to_owned(), by: "an unknown program has it open".to_owned() };
        let alone = if kind.is_block_device() { OFlags::EXCL } else { OFlags::empty() };
        let flags = i32::try_from((alone | OFlags::NONBLOCK).bits()).unwrap_or_default();
        let file = match OpenOptions::new().read(true).write(true).custom_flags(flags).open(path) {
            Err(busy) if busy.kind() == io::ErrorKind::ResourceBusy => return Err(in_use()),
            other => other.map_err(error("open"))?,
        };
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) => return Err(in_use()),
            other => other.map_err(|errno| AreaError::io("lock", path, errno.into()))?,
        }
        let area = Self {
            workers: Workers::default(),
            cannot_punch_holes: AtomicBool::new(lacks_write_zeroes(&file)),
            is_thin_volume: is_thin_volume(&file),
            file,
            path: path.to_owned(),
            size: AtomicU64::new(0),
            direct: None,
        };
        area.measure().map_err(error("measure"))?;
        Ok(area)
    }

    /// Extends and preallocates a file; a device is only measured. Never shrinks. Returns the size in bytes.
    ///
    /// # Errors
    /// When there is no space, or a system call fails.
    pub fn grow(&self, size: u64) -> Result<u64, AreaError> {
        let now = self.measure().map_err(|error| AreaError::io("measure", &self.path, error))?;
        if !self.is_device() && size > now {
            preallocate(&self.file, now, size - now)
                .and_then(|()| self.file.sync_all())
                .map_err(|error| AreaError::io("extend", &self.path, error))?;
        }
        self.measure().map_err(|error| AreaError::io("measure", &self.path, error))
    }

    /// Whether it is a block device.
    #[must_use]
    pub fn is_device(&self) -> bool {
        self.file.metadata().is_ok_and(|found| found.file_type().is_block_device())
    }

    /// Runs system calls that wait for the drive.
    fn isolated<T: Send + 'static>(&self, call: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        self.workers.run(self.file.as_fd(), call)
    }

    /// Zeroes the edges of a range, and its aligned middle with `fallocate`. Returns the middle if that is not supported.
    fn zero_range(&self, offset: u64, length: u64, flags: FallocateFlags) -> io::Result<Option<(u64, u64)>> {
        let end = offset.saturating_add(length);
        if end > self.size() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "beyond the end of the area"));
        }
        let (start, stop) =
            (offset.next_multiple_of(ZEROING_ALIGNMENT), end / ZEROING_ALIGNMENT * ZEROING_ALIGNMENT);
        if start >= stop {
            return self.write_zeroes(offset, length).map(|()| None);
        }
        self.write_zeroes(offset, start - offset)?;
        self.write_zeroes(stop, end - stop)?;
        match fallocate(&self.file, flags | FallocateFlags::KEEP_SIZE, start, stop - start) {
            Err(Errno::OPNOTSUPP | Errno::INVAL | Errno::NOSYS) => Ok(Some((start, stop - start))),
            other => other.map(|()| None).map_err(io::Error::from),
        }
    }

    /// Writes zeroes only where there is something else, which allocates nothing on a thin volume.
    fn overwrite_non_zero(&self, offset: u64, length: u64) -> io::Result<()> {
        let mut buffer = vec![0; length.min(READ_BACK_BYTES) as usize];
        for at in (offset..offset + length).step_by(READ_BACK_BYTES as usize) {
            let bytes = &mut buffer[..(offset + length - at).min(READ_BACK_BYTES) as usize];
            if self.read_at(bytes, at).is_err() {
                bytes.fill(1); // so all of it is written, which repairs a bad sector
            }
            let has_data: Vec<bool> =
                bytes.chunks(ZEROES.len()).map(|it| *it != ZEROES[..it.len()]).collect();
            bytes.fill(0);
            // One write for each run: a drive without a write cache takes a revolution for each.
            let mut start = 0;
            for run in has_data.chunk_by(bool::eq) {
                let end = bytes.len().min(start + run.len() * ZEROES.len());
                if run[0] {
                    self.write_at(&bytes[start..end], at + start as u64)?;
                }
                start = end;
            }
        }
        Ok(())
    }
}

impl Area for FileArea {
    fn place(&self) -> &Path {
        &self.path
    }

    fn size(&self) -> u64 {
        self.size.load(Ordering::Acquire)
    }

    fn measure(&self) -> io::Result<u64> {
        use std::io::{Seek as _, SeekFrom};
        let size = (&self.file).seek(SeekFrom::End(0))?;
        self.size.store(size, Ordering::Release);
        Ok(size)
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.isolated(|| match self.direct {
            Some(_) => DirectIo::read(&self.file, bytes, offset),
            None => self.file.read_exact_at(bytes, offset),
        })
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.isolated(|| {
            self.check_bounds(bytes.len(), offset)?;
            match &self.direct {
                Some(direct) => direct.write(&self.file, bytes, offset),
                None => self.file.write_all_at(bytes, offset),
            }
        })
    }

    fn next_data(&self, offset: u64) -> u64 {
        let seek = || match rustix::fs::seek(&self.file, rustix::fs::SeekFrom::Data(offset)) {
            Err(Errno::NXIO) => Ok(self.size().max(offset)),
            found => Ok(found?),
        };
        self.isolated(seek).unwrap_or(offset)
    }

    fn probe(&self) -> io::Result<()> {
        let read = |offset: u64| {
            if self.direct.is_some() {
                return self.read_at(&mut [0], offset);
            }
            // A second descriptor bypasses the page cache.
            let file = File::open(format!("/proc/self/fd/{}", self.file.as_raw_fd()));
            match file.ok().filter(|file| DirectIo::enable(file).is_some()) {
                Some(file) => DirectIo::read(&file, &mut [0], offset),
                None => self.read_at(&mut [0], offset),
            }
        };
        let last_block = (self.size() / ALIGNMENT as u64).saturating_sub(1) * ALIGNMENT as u64;
        self.isolated(|| read(0).or_else(|_| read(last_block)))
    }

    fn direct_file(&self) -> Option<BorrowedFd<'_>> {
        self.direct.as_ref().map(|_| self.file.as_fd())
    }

    fn write_durable(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.isolated(|| {
            if self.direct.is_some() && !needs_no_copy(bytes, offset) {
                return self.write_at(bytes, offset).and_then(|()| self.flush());
            }
            self.check_bounds(bytes.len(), offset)?;
            let mut done = 0;
            while let Some(rest) = bytes.get(done..).filter(|rest| !rest.is_empty()) {
                let at = offset + done as u64;
                match pwritev2(&self.file, &[io::IoSlice::new(rest)], at, ReadWriteFlags::DSYNC) {
                    Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                    Ok(written) => done += written,
                    Err(Errno::INTR) => {}
                    Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
                        self.file.write_all_at(rest, at)?;
                        return self.flush();
                    }
                    Err(errno) => return Err(errno.into()),
                }
            }
            Ok(())
        })
    }

    fn flush(&self) -> io::Result<()> {
        self.isolated(|| {
            loop {
                match fdatasync(&self.file) {
                    Err(Errno::INTR) => {}
                    other => return other.map_err(io::Error::from),
                }
            }
        })
    }

    fn trim(&self, offset: u64, length: u64) -> io::Result<()> {
        self.isolated(|| {
            let Some((offset, length)) = self.zero_range(offset, length, FallocateFlags::PUNCH_HOLE)? else {
                return Ok(());
            };
            self.cannot_punch_holes.store(true, Ordering::Relaxed);
            if self.is_device() {
                discard(&self.file, offset, length);
            }
            self.overwrite_non_zero(offset, length)
        })
    }

    fn trims_cheaply(&self) -> bool {
        self.is_thin_volume || !self.cannot_punch_holes.load(Ordering::Relaxed)
    }

    fn zero(&self, offset: u64, length: u64) -> io::Result<()> {
        self.isolated(|| {
            let rest = self.zero_range(offset, length, FallocateFlags::ZERO_RANGE)?;
            rest.map_or(Ok(()), |(offset, length)| self.write_zeroes(offset, length))
        })
    }
}

impl FileArea {
    /// Rejects a write beyond the end, which would extend a file.
    fn check_bounds(&self, length: usize, offset: u64) -> io::Result<()> {
        if offset.saturating_add(length as u64) <= self.size() {
            return Ok(());
        }
        Err(io::Error::new(io::ErrorKind::InvalidInput, "beyond the end of the area"))
    }
}

/// Preallocates a range of a file.
fn preallocate(file: &File, from: u64, length: u64) -> io::Result<()> {
    fallocate(file, FallocateFlags::empty(), from, length).map_err(io::Error::from)
}

/// Creates a file if the path does not exist. It gets its name only once it is complete.
fn create_if_missing(
    path: &Path,
    size: u64,
    fill: impl FnOnce(&File) -> io::Result<()>,
) -> Result<(), AreaError> {
    let error = |error| AreaError::io("create", path, error);
    match fs::metadata(path) {
        Err(missing) if missing.kind() == io::ErrorKind::NotFound => {}
        Err(other) => return Err(error(other)),
        Ok(_) => return Ok(()),
    }
    if path.starts_with("/dev") && !path.starts_with("/dev/shm") {
        return Err(error(io::Error::new(io::ErrorKind::NotFound, "there is no such device")));
    }
    let mut name = path.as_os_str().to_owned();
    name.push(".making");
    let half = PathBuf::from(name);
    let made = (|| {
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&half)?;
        fill(&file)?;
        file.set_len(size)?;
        file.sync_all()?;
        fs::rename(&half, path)?;
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
        File::open(dir.unwrap_or(Path::new(".")))?.sync_all()
    })();
    made.map_err(|failure| {
        let _it_may_be_gone = fs::remove_file(&half);
        error(failure)
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn an_area_can_be_reopened_while_a_copy_of_its_descriptor_lives() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data");
        let area = FileArea::data(&path, Some(1 << 20)).unwrap();
        let _inherited = area.file.try_clone().unwrap();
        assert_eq!(FileArea::data(&path, None).unwrap_err().code(), "TSK-1821");
        drop(area);
        FileArea::data(&path, None).unwrap();
    }

    #[test]
    fn overwriting_zeroes_every_run_of_data_in_its_range_and_nothing_else() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut content = vec![7; 3 << 20];
        content[300_000..900_000].fill(0);
        std::fs::write(&file, &content).unwrap();
        let (offset, length) = (4096, (2 << 20) + 8192);
        FileArea::data(file.path(), None).unwrap().overwrite_non_zero(offset, length).unwrap();
        content[offset as usize..][..length as usize].fill(0);
        assert!(std::fs::read(&file).unwrap() == content);
    }
}
