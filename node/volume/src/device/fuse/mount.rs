//! A detached FUSE mount, made with the mount API of Linux 5.2. No program can see it, no namespace can hold
//! a copy, and it disappears with its last descriptor, even after a kill.

use std::{
    fs::{File, OpenOptions},
    io,
    os::fd::{AsRawFd, BorrowedFd, OwnedFd},
};

use rustix::{
    fs::{Mode, OFlags},
    mount::{
        FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsconfig_set_string, fsmount, fsopen,
    },
};

use super::protocol::MAX_IO_BYTES;

/// Opens `/dev/fuse`, non-blocking.
pub(crate) fn open_dev_fuse() -> io::Result<OwnedFd> {
    let flags = OFlags::RDWR | OFlags::CLOEXEC | OFlags::NONBLOCK;
    Ok(rustix::fs::open("/dev/fuse", flags, Mode::empty())?)
}

/// Mounts a file system whose root is one file. Does not wait for its server: `/dev/fuse` can be polled only
/// after this.
pub(super) fn mount(kernel: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    let context = fsopen("fuse", FsOpenFlags::FSOPEN_CLOEXEC)?;
    let descriptor = kernel.as_raw_fd().to_string();
    let longest = MAX_IO_BYTES.to_string();
    let options = [
        ("source", "tasuki"),
        ("fd", descriptor.as_str()),
        ("rootmode", "100600"),
        ("user_id", "0"),
        ("group_id", "0"),
        ("max_read", longest.as_str()),
    ];
    for (key, value) in options {
        fsconfig_set_string(&context, key, value)?;
    }
    fsconfig_create(&context)?;
    let none = MountAttrFlags::MOUNT_ATTR_NOSUID
        | MountAttrFlags::MOUNT_ATTR_NODEV
        | MountAttrFlags::MOUNT_ATTR_NOEXEC;
    Ok(fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, none)?)
}

/// Opens the file. Blocks until the server has answered, so it must run on another thread.
pub(super) fn open_file(mount: BorrowedFd<'_>) -> io::Result<File> {
    let path = format!("/proc/self/fd/{}", mount.as_raw_fd());
    let open = || OpenOptions::new().read(true).write(true).open(&path);
    // Kernels before 5.16 send FLUSH at every close, until it is answered as unsupported.
    drop(open()?);
    let file = open()?;
    // Makes the kernel fetch the size.
    file.metadata()?;
    Ok(file)
}
