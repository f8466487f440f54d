//! Allocates and releases loop devices.
//!
//! The `unsafe` here is the loop driver's ioctls, which none of our dependencies wraps. Each takes a number,
//! or a pointer to a value in the kernel's layout that outlives the call.

#![allow(unsafe_code)]

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::{
        fd::{AsFd, AsRawFd},
        unix::fs::OpenOptionsExt,
    },
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    libc,
    sys::stat::{Mode, SFlag, makedev, mknod},
};

use super::{fuse::descriptor, isolated::run_isolated};

/// Another program may claim a free device between our query and our claim.
const MAX_CLAIM_ATTEMPTS: usize = 32;
/// Bypass the backing file's page cache.
const DIRECT_IO: u32 = 16;
const READ_ONLY: u32 = 1;

nix::ioctl_write_ptr_bad!(configure, 0x4C0A, Config);
nix::ioctl_none_bad!(clear, 0x4C01);
nix::ioctl_read_bad!(status, 0x4C05, Info);
nix::ioctl_none_bad!(set_capacity, 0x4C07);
nix::ioctl_none_bad!(get_free, 0x4C82);

/// `struct loop_info64`.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct Info {
    device: u64,
    inode: u64,
    rdevice: u64,
    offset: u64,
    size_limit: u64,
    number: u32,
    encrypt_type: u32,
    encrypt_key_size: u32,
    flags: u32,
    file_name: [u8; 64],
    crypt_name: [u8; 64],
    encrypt_key: [u8; 32],
    init: [u64; 2],
}

/// `struct loop_config`.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct Config {
    descriptor: u32,
    block_size: u32,
    info: Info,
    reserved: [u64; 8],
}

const EMPTY_INFO: Info = Info {
    device: 0,
    inode: 0,
    rdevice: 0,
    offset: 0,
    size_limit: 0,
    number: 0,
    encrypt_type: 0,
    encrypt_key_size: 0,
    flags: 0,
    file_name: [0; 64],
    crypt_name: [0; 64],
    encrypt_key: [0; 32],
    init: [0; 2],
};

/// The name that identifies our loop device. The kernel keeps 63 bytes of it.
pub(super) fn name_of(volume: &str) -> String {
    let mut name = format!("tasuki:{volume}");
    name.truncate((0..=63).rev().find(|at| name.is_char_boundary(*at)).unwrap_or(0));
    name
}

/// Creates the device node if it is missing, as in a container's own `/dev`.
fn make_node(node: &Path, number: i32) -> io::Result<()> {
    if node.exists() {
        return Ok(());
    }
    let numbers = fs::read_to_string(format!("/sys/block/loop{number}/dev"))?;
    let (major, minor) = numbers.trim().split_once(':').ok_or(io::ErrorKind::InvalidData)?;
    let part = |text: &str| text.parse::<u64>().map_err(|_| io::ErrorKind::InvalidData);
    let device = makedev(part(major)?, part(minor)?);
    match mknod(node, SFlag::S_IFBLK, Mode::S_IRUSR | Mode::S_IWUSR, device) {
        Ok(()) | Err(Errno::EEXIST) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// A loop device that we do not hold open. At its last close the kernel writes back and drops its cache, so
/// users of the device and clients of an export see each other's writes. We do not hold the backing file open
/// either: its release shows that another program has detached the device.
#[derive(Debug)]
pub(super) struct LoopDevice {
    node: PathBuf,
    name: String,
}

impl LoopDevice {
    /// Binds a free device to a file. `record` is called with its node first.
    pub(super) fn bind(
        file: &File,
        name: &str,
        block_size: u32,
        is_read_only: bool,
        record: impl Fn(&Path) -> io::Result<()>,
    ) -> io::Result<Self> {
        let control = OpenOptions::new().read(true).write(true).open("/dev/loop-control")?;
        let mut info = Info { flags: DIRECT_IO | if is_read_only { READ_ONLY } else { 0 }, ..EMPTY_INFO };
        info.file_name[..name.len()].copy_from_slice(name.as_bytes());
        let config = Config { descriptor: descriptor(file), block_size, info, reserved: [0; 8] };
        for _ in 0..MAX_CLAIM_ATTEMPTS {
            // SAFETY: takes nothing, answers a number.
            let number = unsafe { get_free(control.as_raw_fd()) }?;
            let node = PathBuf::from(format!("/dev/loop{number}"));
            record(&node)?;
            make_node(&node, number)?;
            let opened = open(&node)?;
            // The driver syncs the file, which this process serves.
            let (device, settings) = (opened.as_raw_fd(), config);
            let configured = run_isolated(&[opened.as_fd(), file.as_fd()], move || {
                // SAFETY: `settings` has the layout that the driver reads, and lives until the call
                // returns; `device` and the descriptor in it stay open until then.
                unsafe { configure(device, &raw const settings) }
            })?;
            match configured {
                Ok(_) => {
                    // An optimisation only: one request to the device becomes one request to the file.
                    let queue = format!("/sys/block/loop{number}/queue/max_sectors_kb");
                    if let Err(error) = fs::write(queue, "1024") {
                        tracing::debug!(%error, "cannot set the device's maximum request size");
                    }
                    return Ok(Self { node, name: name.to_owned() });
                }
                Err(Errno::EBUSY) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(io::Error::new(
            io::ErrorKind::ResourceBusy,
            "every free loop device was claimed by another program",
        ))
    }

    pub(super) fn node(&self) -> &Path {
        &self.node
    }

    /// Makes the device adopt the file's current size.
    pub(super) fn refresh_size(&self) -> io::Result<()> {
        let (node, name) = (self.node.clone(), self.name.clone());
        run_isolated(&[], move || {
            let device = open(&node)?;
            // This makes the driver stat the backing file, which refreshes its size.
            if !has_name(&info(&device)?, &name) {
                return Err(io::Error::new(io::ErrorKind::NotFound, "another program has detached it"));
            }
            // SAFETY: takes nothing.
            unsafe { set_capacity(device.as_raw_fd()) }?;
            Ok(())
        })?
    }

    /// Syncs and detaches the device. If it is in use, it goes with its last user.
    pub(super) fn sync_and_detach(&self) -> io::Result<()> {
        let node = self.node.clone();
        let written = run_isolated(&[], move || open(&node).and_then(|device| device.sync_all()))?;
        if let Err(error) = written {
            tracing::warn!(device = %self.node.display(), %error, "cannot sync the device; its cached writes are lost");
        }
        self.clear()
    }

    /// Detaches the device. If it is in use, it goes with its last user.
    pub(super) fn clear(&self) -> io::Result<()> {
        let (node, name) = (self.node.clone(), self.name.clone());
        // The driver stats the backing file.
        run_isolated(&[], move || detach_named(&node, &name).map(drop))?
    }
}

fn open(node: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).open(node)
}

fn info(device: &File) -> Result<Info, Errno> {
    let mut info = EMPTY_INFO;
    // SAFETY: the driver fills `info`, which has its layout and lives until the call returns.
    unsafe { status(device.as_raw_fd(), &raw mut info) }?;
    Ok(info)
}

fn has_name(info: &Info, name: &str) -> bool {
    let used = info.file_name.iter().position(|byte| *byte == 0).unwrap_or(64);
    info.file_name[..used] == *name.as_bytes()
}

fn detach(device: &File) -> io::Result<()> {
    // SAFETY: takes nothing.
    match unsafe { clear(device.as_raw_fd()) } {
        // It is detached already.
        Ok(_) | Err(Errno::ENXIO) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Detaches a device that an earlier process left, if it is still ours. Returns whether it was.
pub(super) fn detach_leftover(node: &Path, volume: &str) -> io::Result<bool> {
    detach_named(node, &name_of(volume))
}

/// Our backing file is the root of a mount that is attached nowhere, so its path is `/`.
fn has_backing_path(node: &Path) -> bool {
    let file = Path::new("/sys/block").join(node.file_name().unwrap_or_default()).join("loop/backing_file");
    fs::read(file).is_ok_and(|path| {
        String::from_utf8_lossy(&path).split_whitespace().next().is_some_and(|path| path != "/")
    })
}

/// Detaches a device only if it has this name: it may have been detached and reused.
fn detach_named(node: &Path, name: &str) -> io::Result<bool> {
    let device = match OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(node) {
        Ok(device) => device,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };
    match info(&device) {
        Ok(info) if has_name(&info, name) => {}
        // Nothing is attached, or something else.
        Ok(_) | Err(Errno::ENXIO) => return Ok(false),
        // The backing file's server is gone, so the name cannot be read. A killed process of ours leaves that.
        Err(Errno::ENOTCONN | Errno::ECONNABORTED) if has_backing_path(node) => return Ok(false),
        Err(Errno::ENOTCONN | Errno::ECONNABORTED) => {}
        Err(error) => return Err(error.into()),
    }
    detach(&device)?;
    Ok(true)
}
