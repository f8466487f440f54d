//! The drop-in that configures a service while the cluster manages it. It is under `/run`, so a reboot always
//! removes it.

use std::{
    fs, io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use tasuki_core::types::OWN_UNIT;

const FILE: &str = "50-tasuki.conf";

/// The service's ordering at system shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AtShutdown {
    /// systemd stops it only after Tasuki has stopped.
    Waits,
    /// No ordering, so that a stopping Tasuki can stop it. With the ordering, each stop would wait for the
    /// other.
    Goes,
}

#[derive(Clone, Debug)]
pub(super) struct DropIns {
    /// systemd's runtime unit directory.
    units: PathBuf,
    /// No managed service starts unless this file exists.
    permit: PathBuf,
}

impl DropIns {
    pub(super) fn new(units: PathBuf, permit: PathBuf) -> Self {
        Self { units, permit }
    }

    /// Allows starts until the guard revokes that.
    pub(super) fn permit(&self) -> io::Result<()> {
        fs::write(&self.permit, "")
    }

    /// systemd creates the directory when it runs as PID 1.
    pub(super) fn systemd_runs(&self) -> bool {
        self.units.is_dir()
    }

    pub(super) fn directory(&self) -> &Path {
        &self.units
    }

    pub(super) fn path(&self, unit: &str) -> PathBuf {
        self.units.join(format!("{unit}.d")).join(FILE)
    }

    /// Returns whether the file changed.
    pub(super) fn write(&self, unit: &str, at_shutdown: AtShutdown) -> io::Result<bool> {
        let path = self.path(unit);
        let text = render(at_shutdown, &self.permit);
        if fs::read(&path).is_ok_and(|there| there == text.as_bytes()) {
            return Ok(false);
        }
        if let Some(dir) = path.parent() {
            fs::create_dir_all(dir)?;
            fs::set_permissions(dir, fs::Permissions::from_mode(0o755))?;
        }
        let unfinished = path.with_extension("new");
        fs::write(&unfinished, text)?;
        fs::set_permissions(&unfinished, fs::Permissions::from_mode(0o644))?;
        fs::rename(unfinished, path).map(|()| true)
    }

    /// Returns whether the file existed.
    pub(super) fn remove(&self, unit: &str) -> io::Result<bool> {
        let path = self.path(unit);
        let was_there = match fs::remove_file(&path) {
            Ok(()) => true,
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => return Err(error),
        };
        // The directory may hold other drop-ins.
        let _stays_with_what_is_in_it = path.parent().map(fs::remove_dir);
        Ok(was_there)
    }
}

/// Disables systemd's own restarts, which would compete with the cluster's and ignore the lease.
fn render(at_shutdown: AtShutdown, permit: &Path) -> String {
    let ordering = match at_shutdown {
        AtShutdown::Waits => format!("Before={OWN_UNIT}\n"),
        AtShutdown::Goes => String::new(),
    };
    format!(
        "# Tasuki runs this service for its cluster. This file goes when it lets go of it.\n\
         [Unit]\n{ordering}StartLimitIntervalSec=0\nAssertPathExists={}\n\n[Service]\nRestart=no\n",
        // Escape systemd's specifiers.
        permit.display().to_string().replace('%', "%%")
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn the_drop_in_is_world_readable_and_leaves_other_files_alone() {
        let dir = tempfile::tempdir().unwrap();
        let drop_ins = DropIns::new(dir.path().to_owned(), "/run/50%".into());
        assert!(drop_ins.write("a.service", AtShutdown::Waits).unwrap());
        assert!(!drop_ins.write("a.service", AtShutdown::Waits).unwrap());
        let path = dir.path().join("a.service.d/50-tasuki.conf");
        assert!(fs::read_to_string(&path).unwrap().contains("Before=tasuki.service\n"));
        assert!(fs::read_to_string(&path).unwrap().contains("AssertPathExists=/run/50%%\n"));
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o644);
        assert!(drop_ins.write("a.service", AtShutdown::Goes).unwrap());
        let text = fs::read_to_string(&path).unwrap();
        assert!(!text.contains("Before=") && text.contains("Restart=no\n"), "{text}");
        fs::write(path.with_file_name("other.conf"), "").unwrap();
        assert!(drop_ins.remove("a.service").unwrap());
        assert!(!path.exists() && path.with_file_name("other.conf").exists());
        fs::remove_file(path.with_file_name("other.conf")).unwrap();
        assert!(!drop_ins.remove("a.service").unwrap());
        assert!(!path.parent().unwrap().exists());
    }
}
