//! The paths of a server's data directory and runtime directory.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt},
    path::{Path, PathBuf},
};

use tasuki_core::types::{ALL_TYPES, SYSTEMD};

/// Creates a directory with mode 0700, and its parents. An existing one keeps its mode.
///
/// # Errors
/// If it cannot be created.
pub fn make_private(dir: &Path) -> io::Result<()> {
    if let Some(above) = dir.parent() {
        fs::create_dir_all(above)?;
    }
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(_) if dir.is_dir() => Ok(()),
        made => made,
    }
}

/// The directories of one server, shared by its guard and its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    data_dir: PathBuf,
    run_dir: PathBuf,
    instance: String,
}

impl Layout {
    /// Opens both directories, and creates what is missing.
    ///
    /// The runtime directory should be in memory (`/run`): the guard writes the lease expiry there, and must
    /// not wait for a disk.
    ///
    /// # Errors
    /// If a directory cannot be created.
    pub fn open(data_dir: &Path, run_dir: &Path) -> io::Result<Self> {
        make_private(data_dir)?;
        fs::create_dir_all(run_dir)?;
        let (data_dir, run_dir) = (data_dir.canonicalize()?, run_dir.canonicalize()?);
        // Unique on this machine until it reboots, which no process survives. A copy of the data directory is
        // another instance.
        let dir = fs::metadata(&data_dir)?;
        let instance = format!("{:x}-{:x}", dir.dev(), dir.ino());
        let layout = Self { data_dir, run_dir, instance };
        layout.create_directories()?;
        Ok(layout)
    }

    /// Creates the run directory and its subdirectories where they are missing.
    pub(crate) fn create_directories(&self) -> io::Result<()> {
        make_private(&self.run_dir)?;
        let own = [
            self.resource_records(),
            self.stop_records(),
            self.unit_stop_records(),
            self.escape_records(),
            self.lookalike_records(),
            self.promotion_records(),
            self.address_records(),
            self.disk_records(),
            self.logs(),
        ];
        let by_table = ALL_TYPES.iter().copied().filter(|of| of.facts.by_table);
        own.into_iter().chain(by_table.map(|of| self.records_of(of.name))).try_for_each(fs::create_dir_all)
    }

    /// State that survives a reboot.
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// State of this boot only.
    #[must_use]
    pub fn run_dir(&self) -> &Path {
        &self.run_dir
    }

    /// Distinguishes this server's processes from those of other servers on the same machine.
    #[must_use]
    pub fn instance(&self) -> &str {
        &self.instance
    }

    /// The file that names this server's cgroup.
    #[must_use]
    pub fn confinement(&self) -> PathBuf {
        self.run_dir.join("confinement")
    }

    /// Records of programs that run.
    #[must_use]
    pub fn resource_records(&self) -> PathBuf {
        self.run_dir.join("resources")
    }

    /// Records of the programs' stop commands, for the guard.
    pub(crate) fn stop_records(&self) -> PathBuf {
        self.run_dir.join("stops")
    }

    /// Records of the resources that are known to act outside their cgroups.
    pub(crate) fn escape_records(&self) -> PathBuf {
        self.run_dir.join("escapes")
    }

    /// Records of the `promote` commands, which may still run.
    #[must_use]
    pub fn promotion_records(&self) -> PathBuf {
        self.run_dir.join("promotions")
    }

    /// Records of the foreign processes that look like a resource.
    pub(crate) fn lookalike_records(&self) -> PathBuf {
        self.run_dir.join("lookalikes")
    }

    /// Records of addresses that are held.
    #[must_use]
    pub fn address_records(&self) -> PathBuf {
        self.run_dir.join("addresses")
    }

    /// Records of mirrored disks that are up.
    #[must_use]
    pub fn disk_records(&self) -> PathBuf {
        self.run_dir.join("disks")
    }

    /// Records of running resources of a table-defined type.
    #[must_use]
    pub fn records_of(&self, type_name: &str) -> PathBuf {
        self.run_dir.join("typed").join(type_name)
    }

    /// Records of services that systemd runs for the cluster.
    #[must_use]
    pub fn unit_records(&self) -> PathBuf {
        self.records_of(SYSTEMD)
    }

    /// Records of the commands that stop those services, where a kill is not enough.
    #[must_use]
    pub fn unit_stop_records(&self) -> PathBuf {
        self.run_dir.join("unit-stops")
    }

    /// systemd starts those services only while this file exists. The guard removes it at lease expiry, which
    /// blocks a queued start.
    #[must_use]
    pub fn unit_permit(&self) -> PathBuf {
        self.unit_records().join("permitted")
    }

    /// Captured output of programs in this boot.
    #[must_use]
    pub fn logs(&self) -> PathBuf {
        self.run_dir.join("log")
    }

    /// Timestamped output of programs, which survives a reboot.
    #[must_use]
    pub fn output(&self) -> PathBuf {
        self.data_dir.join("output")
    }

    /// The lease expiry, for a restarted guard and the mirror process.
    #[must_use]
    pub fn lease(&self) -> PathBuf {
        self.run_dir.join("lease")
    }

    /// The node's process id, for a restarted guard.
    #[must_use]
    pub fn node_process(&self) -> PathBuf {
        self.run_dir.join("node")
    }

    /// The socket of the mirror process.
    #[must_use]
    pub fn mirror_socket(&self) -> PathBuf {
        self.run_dir.join("mirror.sock")
    }

    /// Locked by the guard.
    #[must_use]
    pub fn guard_lock(&self) -> PathBuf {
        self.data_dir.join("guard.lock")
    }
}

/// The environment variable that names the file.
pub const CUTS_VARIABLE: &str = "TASUKI_LAB_CUTS";

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::{fs::Permissions, os::unix::fs::PermissionsExt as _};

    use super::*;

    #[test]
    fn a_data_directory_is_private_from_creation() {
        let dir = tempfile::tempdir().unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o777;
        let data = dir.path().join("lib/tasuki");
        Layout::open(&data, &dir.path().join("run")).unwrap();
        assert_eq!(mode(&data), 0o700);
        assert_ne!(mode(&dir.path().join("lib")), 0o700, "what is above it is for others too");
        // An existing mode is kept.
        fs::set_permissions(&data, Permissions::from_mode(0o750)).unwrap();
        make_private(&data).unwrap();
        assert_eq!(mode(&data), 0o750);
        fs::write(dir.path().join("file"), "").unwrap();
        assert!(make_private(&dir.path().join("file")).is_err());
    }
}
