//! The watchdog device, which resets the machine unless it is petted. Opening starts it, so every exit path
//! here closes it properly.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write},
    os::fd::AsRawFd,
    path::Path,
    time::Duration,
};

/// The longest timeout that is tried, in seconds.
const MAX_TIMEOUT_SECS: i32 = 600;

/// An open, and so running, watchdog.
#[derive(Debug)]
pub(super) struct Watchdog {
    device: File,
    timeout: Duration,
    /// It supports magic close: it keeps running if the guard is killed.
    has_magic_close: bool,
}

impl Watchdog {
    /// Opens the device and requests a timeout. A longer one is used if the device accepts no shorter.
    pub(super) fn open(path: &Path, wanted: Duration) -> io::Result<Self> {
        let mut device = OpenOptions::new().write(true).open(path)?;
        let fd = device.as_raw_fd();
        let asked = i32::try_from(wanted.as_millis().div_ceil(1000)).unwrap_or(i32::MAX).max(1);
        match set_nearest_timeout(asked, |seconds| kernel::set_timeout(fd, seconds)) {
            Ok(seconds) => {
                let timeout = Duration::from_secs(u64::try_from(seconds).unwrap_or(u64::MAX));
                // Assume magic close if the device does not report its options: most have it.
                let outlives_its_guard = kernel::supports_magic_close(fd).unwrap_or(true);
                Ok(Self { device, timeout, has_magic_close: outlives_its_guard })
            }
            Err(error) => {
                close(&mut device)?;
                Err(error)
            }
        }
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The timeout, if the machine is certain to be reset when the guard dies.
    pub(super) fn guaranteed_timeout(&self) -> Option<Duration> {
        self.has_magic_close.then_some(self.timeout)
    }

    pub(super) fn pet(&mut self) -> io::Result<()> {
        self.device.write_all(b"\0")
    }

    pub(super) fn close(mut self) -> io::Result<()> {
        close(&mut self.device)
    }
}

/// Magic close: writing `V` stops the watchdog when the device is closed.
fn close(device: &mut File) -> io::Result<()> {
    device.write_all(b"V")
}

/// Sets the requested timeout, or the next longer one that the device accepts. In seconds.
fn set_nearest_timeout(asked: i32, mut set: impl FnMut(i32) -> io::Result<i32>) -> io::Result<i32> {
    let first = match set(asked) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => error,
        // Some devices adjust the value themselves.
        answer => return answer,
    };
    (asked.saturating_add(1)..=MAX_TIMEOUT_SECS).find_map(|seconds| set(seconds).ok()).ok_or(first)
}

#[allow(unsafe_code)]
mod kernel {
    use std::{io, os::fd::RawFd};

    /// `struct watchdog_info`.
    #[repr(C)]
    #[derive(Default)]
    pub struct Info {
        options: u32,
        firmware: u32,
        identity: [u8; 32],
    }

    /// `WDIOF_MAGICCLOSE`
    const WDIOF_MAGICCLOSE: u32 = 0x0100;

    nix::ioctl_read!(
        /// `WDIOC_GETSUPPORT`
        watchdog_support,
        b'W',
        0,
        Info
    );
    nix::ioctl_readwrite!(
        /// `WDIOC_SETTIMEOUT`: takes seconds, answers with the seconds that are used.
        watchdog_set_timeout,
        b'W',
        6,
        i32
    );

    pub(super) fn set_timeout(device: RawFd, mut seconds: i32) -> io::Result<i32> {
        // SAFETY: the pointer is to an int, as this ioctl wants, and valid for the call.
        unsafe { watchdog_set_timeout(device, &raw mut seconds) }?;
        Ok(seconds)
    }

    pub(super) fn supports_magic_close(device: RawFd) -> io::Result<bool> {
        let mut info = Info::default();
        // SAFETY: the pointer is to such a structure, as this ioctl wants, and valid for the call.
        unsafe { watchdog_support(device, &raw mut info) }?;
        Ok(info.options & WDIOF_MAGICCLOSE != 0)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::fs;

    use super::*;

    fn device(least: i32, most: i32) -> impl FnMut(i32) -> io::Result<i32> {
        move |seconds| match (least..=most).contains(&seconds) {
            true => Ok(seconds),
            false => Err(io::ErrorKind::InvalidInput.into()),
        }
    }

    #[test]
    fn the_nearest_time_that_a_device_takes_is_found() {
        for (least, most, asked, found) in [(1, 60, 2, Some(2)), (4, 613, 2, Some(4)), (1, 1, 2, None)] {
            assert_eq!(
                set_nearest_timeout(asked, device(least, most)).ok(),
                found,
                "{least} to {most}, asked for {asked}"
            );
        }
        assert_eq!(set_nearest_timeout(2, |_| Ok(10)).unwrap(), 10, "it says what it took");
    }

    #[test]
    fn a_device_that_takes_no_time_is_closed_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("watchdog");
        fs::write(&file, "").unwrap();
        let refused = Watchdog::open(&file, Duration::from_secs(2)).unwrap_err();
        assert_eq!(refused.raw_os_error(), Some(nix::libc::ENOTTY), "{refused}");
        assert_eq!(fs::read(&file).unwrap(), b"V", "or it would reset the machine");
    }
}
