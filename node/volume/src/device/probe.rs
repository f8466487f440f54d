//! Detects which block device backends this kernel has.

use std::{fs, io, path::Path};

use tasuki_core::config::DeviceBackend;

use super::{fuse::open_dev_fuse, ublk};

/// A backend, and whether it is available.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Support {
    pub backend: DeviceBackend,
    /// Why it is unavailable, for operators; `None` if it is available.
    pub missing: Option<String>,
    /// Its devices wait for the next process when this one dies, instead of failing (R34).
    pub outlives_process: bool,
}

/// All backends, best first. Creates and loads nothing, so creating a device may still fail.
#[must_use]
pub fn probe() -> Vec<Support> {
    let of = |backend, missing| Support { backend, missing, outlives_process: outlives_process(backend) };
    vec![
        of(DeviceBackend::Ublk, check_ublk().err()),
        of(DeviceBackend::Loop, check_loop().err()),
        of(DeviceBackend::Nbd, check_nbd().err()),
    ]
}

/// Whether this backend's devices wait for the next process when this one dies (R34).
#[must_use]
pub fn outlives_process(backend: DeviceBackend) -> bool {
    match backend {
        DeviceBackend::Ublk | DeviceBackend::Nbd => true,
        DeviceBackend::Loop => false,
    }
}

fn check_ublk() -> Result<(), String> {
    require_path("/dev/ublk-control", "`modprobe ublk_drv` (Linux 6.5 and later)")?;
    // Older drivers cannot copy data by reads and writes, and do not say so.
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").map_err(|error| error.to_string())?;
    if version(&release).is_none_or(|version| version < (6, 5)) {
        return Err(format!(
            "its driver is from Linux {}, but Linux 6.5 or later is required",
            release.trim()
        ));
    }
    ublk::check_io_uring().map_err(|error| {
        format!(
            "it needs io_uring, which is not permitted here ({error}): see `sysctl kernel.io_uring_disabled`"
        )
    })
}

/// The first two numbers of a kernel's release.
fn version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|letter: char| !letter.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

fn check_nbd() -> Result<(), String> {
    // Netlink can create missing devices, so only the driver must be loaded.
    require_path("/sys/module/nbd", "`modprobe nbd`")
}

fn check_loop() -> Result<(), String> {
    require_path("/dev/loop-control", "`modprobe loop`")?;
    match open_dev_fuse() {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err("/dev/fuse is missing: try `modprobe fuse`".to_owned())
        }
        Err(error) => Err(format!("/dev/fuse cannot be opened: {error}")),
    }
}

fn require_path(path: &str, remedy: &str) -> Result<(), String> {
    match fs::metadata(Path::new(path)) {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err(format!("{path} is missing: try {remedy}"))
        }
        Err(error) => Err(format!("{path}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_has_two_numbers_that_count() {
        assert_eq!(version("6.12.95+deb12-cloud-amd64\n"), Some((6, 12)));
        assert_eq!(version("6.5-rc1"), Some((6, 5)));
        assert_eq!(version("5.14.0-503.el9.x86_64"), Some((5, 14)));
        assert_eq!(version("nothing"), None);
    }
}
