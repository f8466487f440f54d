//! The drop-in that configures a service while the cluster manages it. It is under `/run`, so a reboot always
//! removes it.

use std::{
    fs, io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use tasuki_core::types::OWN_UNIT;
use tasuki_files::internal::{AtomicFile, Durability};

use super::stop_command::StopCommands;

/// Drop-ins apply in the order of their names, so this one overrides the `override.conf` of `systemctl edit`.
const FILE: &str = "zz-tasuki.conf";
/// The name that earlier versions used.
const FORMER_FILE: &str = "50-tasuki.conf";
/// Says which invocation of the unit has run its `ExecStop=`. It is beside the drop-in, where every user can read it.
const STOP_MARKER: &str = "tasuki-stopped";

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

    pub(super) fn is_permitted(&self) -> bool {
        self.permit.exists()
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

    fn paths(&self, unit: &str) -> [PathBuf; 2] {
        [self.path(unit), self.path(unit).with_file_name(FORMER_FILE)]
    }

    /// Whether the unit's drop-in is among those that systemd has `loaded`, under either name.
    pub(super) fn is_among(&self, unit: &str, loaded: &[String]) -> bool {
        self.paths(unit).iter().any(|path| loaded.iter().any(|one| Path::new(one) == path))
    }

    /// When the unit's drop-in was written, since the Unix epoch; `None` if it has none.
    pub(super) fn written_at(&self, unit: &str) -> Option<Duration> {
        let modified = self.paths(unit).iter().find_map(|path| fs::metadata(path).ok()?.modified().ok())?;
        modified.duration_since(UNIX_EPOCH).ok()
    }

    /// Returns whether it replaced another version of the drop-in. It has systemd run `ensured` however the unit ends.
    pub(super) fn write(
        &self,
        unit: &str,
        at_shutdown: AtShutdown,
        ensured: Option<&StopCommands>,
    ) -> io::Result<bool> {
        let [path, former] = self.paths(unit);
        let stop_settings = ensured.map(|commands| commands.settings(&path.with_file_name(STOP_MARKER)));
        let text = render(at_shutdown, &self.permit) + &stop_settings.unwrap_or_default();
        let there = fs::read(&path).ok();
        let differs = there.as_deref() != Some(text.as_bytes());
        if differs {
            if let Some(dir) = path.parent() {
                fs::create_dir_all(dir)?;
                fs::set_permissions(dir, fs::Permissions::from_mode(0o755))?;
            }
            AtomicFile::new(&path).durability(Durability::None).mode(0o644).write(text.as_bytes())?;
        }
        Ok(remove_if_there(&former)? || (differs && there.is_some()))
    }

    pub(super) fn remove(&self, unit: &str) -> io::Result<()> {
        for path in self.paths(unit) {
            remove_if_there(&path)?;
        }
        remove_if_there(&self.path(unit).with_file_name(STOP_MARKER))?;
        // The directory may hold other drop-ins.
        let _stays_with_what_is_in_it = self.path(unit).parent().map(fs::remove_dir);
        Ok(())
    }
}

/// Returns whether the file existed.
fn remove_if_there(path: &Path) -> io::Result<bool> {
    match fs::remove_file(path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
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
         [Unit]\n{ordering}StartLimitIntervalSec=0\nAssertPathExists={}\n\n\
         [Service]\nRestart=no\nRestartForceExitStatus=\n",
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
        assert!(!drop_ins.write("a.service", AtShutdown::Waits, None).unwrap());
        assert!(!drop_ins.write("a.service", AtShutdown::Waits, None).unwrap());
        let path = dir.path().join("a.service.d/zz-tasuki.conf");
        assert!(fs::read_to_string(&path).unwrap().contains("Before=tasuki.service\n"));
        assert!(fs::read_to_string(&path).unwrap().contains("AssertPathExists=/run/50%%\n"));
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o644);
        assert!(drop_ins.write("a.service", AtShutdown::Goes, None).unwrap());
        let text = fs::read_to_string(&path).unwrap();
        assert!(!text.contains("Before=") && text.contains("Restart=no\n"), "{text}");
        fs::write(path.with_file_name("other.conf"), "").unwrap();
        drop_ins.remove("a.service").unwrap();
        assert!(!path.exists() && path.with_file_name("other.conf").exists());
        fs::remove_file(path.with_file_name("other.conf")).unwrap();
        drop_ins.remove("a.service").unwrap();
        assert!(!path.parent().unwrap().exists());
    }
}
