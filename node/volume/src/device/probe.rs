//! Detects which block device backends this kernel has.

use std::{
    fs, io,
    path::Path,
    process::{Command, Stdio},
};

use tasuki_core::{config::DeviceBackend, internal::mount_table};

use super::{fuse::open_dev_fuse, record::backend_name, ublk};

const UBLK_CONTROL: &str = "/dev/ublk-control";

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

/// Says which backend a disk gets by default, and why not a better one.
#[must_use]
pub fn describe_choice(backends: &[Support]) -> String {
    let chosen =
        backends.iter().find(|it| it.missing.is_none()).map_or("none", |it| backend_name(it.backend));
    let reason =
        |it: &Support| Some(format!("not {}, because {}", backend_name(it.backend), it.missing.as_ref()?));
    [chosen.to_owned()].into_iter().chain(backends.iter().map_while(reason)).collect::<Vec<_>>().join("; ")
}

/// Loads the ublk driver where it could be used, unless the administrator has blacklisted it. Unlike the loop and FUSE
/// drivers, it is not loaded on demand. Blocks.
pub(super) fn load_ublk_driver() {
    if Path::new(UBLK_CONTROL).exists() || check_host_for_ublk().is_err() {
        return;
    }
    let output = Command::new("modprobe").args(["-b", "ublk_drv"]).stdin(Stdio::null()).output();
    let error = match output {
        Ok(output) if output.status.success() => return,
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => format!("modprobe: {error}"),
    };
    tracing::warn!(error, "cannot load the module ublk_drv");
}

fn check_ublk() -> Result<(), String> {
    check_host_for_ublk()?;
    let is_loaded = Path::new(UBLK_CONTROL).exists();
    is_loaded.then_some(()).ok_or_else(|| "the module `ublk_drv` is not loaded".to_owned())
}

fn check_host_for_ublk() -> Result<(), String> {
    // Older drivers cannot copy data by reads and writes, and do not say so.
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").map_err(|error| error.to_string())?;
    if version(&release).is_none_or(|version| version < (6, 5)) {
        return Err(format!("it needs Linux 6.5 or later, and this is {}", release.trim()));
    }
    if fs::read("/proc/self/mountinfo").is_ok_and(|table| !has_devtmpfs(&table)) {
        return Err("its devices would not appear in this /dev, which is no devtmpfs".to_owned());
    }
    ublk::check_io_uring().map_err(|error| {
        format!(
            "it needs io_uring, which is not permitted here ({error}): see `sysctl kernel.io_uring_disabled`"
        )
    })
}

/// A container usually has a copy of the nodes that existed at its start.
fn has_devtmpfs(table: &[u8]) -> bool {
    let topmost = mount_table::parse(table).rfind(|mount| mount.point == Path::new("/dev"));
    topmost.is_some_and(|mount| mount.kind == "devtmpfs")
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
    fn the_choice_names_only_the_better_backends_that_are_missing() {
        let describe = |missing: [Option<&str>; 3]| {
            let support =
                |(it, missing): (_, Option<&str>)| Support { missing: missing.map(str::to_owned), ..it };
            describe_choice(&probe().into_iter().zip(missing).map(support).collect::<Vec<_>>())
        };
        assert_eq!(describe([None, Some("b"), None]), "ublk");
        assert_eq!(describe([Some("a"), None, Some("c")]), "loop; not ublk, because a");
        assert!(describe([Some("a"); 3]).starts_with("none; not ublk, because a; not loop"));
    }

    #[test]
    fn only_the_topmost_mount_on_dev_counts() {
        let host = "24 1 0:6 / /dev rw - devtmpfs udev rw\n25 24 0:7 / /dev/pts rw - devpts devpts rw\n";
        assert!(has_devtmpfs(host.as_bytes()));
        assert!(!has_devtmpfs(format!("{host}26 24 0:8 / /dev rw - tmpfs tmpfs rw\n").as_bytes()));
    }

    #[test]
    fn a_release_has_two_numbers_that_count() {
        assert_eq!(version("6.12.95+deb12-cloud-amd64\n"), Some((6, 12)));
        assert_eq!(version("6.5-rc1"), Some((6, 5)));
        assert_eq!(version("5.14.0-503.el9.x86_64"), Some((5, 14)));
        assert_eq!(version("nothing"), None);
    }
}
