//! The record that is written before a device is created, so that the next process can find a leftover one.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use tasuki_core::config::DeviceBackend;
use tasuki_files::internal::{AtomicFile, Durability};

use super::links::Links;

/// One device of one volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    /// The volume.
    pub(super) name: String,
    pub(super) backend: DeviceBackend,
    /// The block device; empty before one was chosen.
    pub(super) node: PathBuf,
    pub(super) links: Links,
}

fn dir(run: &Path) -> PathBuf {
    run.join("devices")
}

fn file(run: &Path, name: &str) -> PathBuf {
    dir(run).join(format!("{name}.device"))
}

impl Record {
    /// Writes it atomically. Nothing is synced, since neither the runtime directory nor devices survive a
    /// reboot.
    pub(super) fn write(&self, run: &Path) -> io::Result<()> {
        fs::create_dir_all(dir(run))?;
        let configured = self.links.configured.as_deref().unwrap_or(Path::new(""));
        let text = format!(
            "{}\n{}\n{}\n{}\n",
            backend_name(self.backend),
            self.node.display(),
            self.links.own.display(),
            configured.display()
        );
        AtomicFile::new(&file(run, &self.name))
            .via(dir(run).join(format!("{}.new", self.name)))
            .durability(Durability::None)
            .write(text.as_bytes())
    }

    /// The record of one volume.
    pub(super) fn read(run: &Path, name: &str) -> Option<Self> {
        let text = fs::read_to_string(file(run, name)).ok()?;
        let mut lines = text.lines();
        let backend = match lines.next()? {
            "ublk" => DeviceBackend::Ublk,
            "nbd" => DeviceBackend::Nbd,
            "loop" => DeviceBackend::Loop,
            _ => return None,
        };
        let node = PathBuf::from(lines.next()?);
        let own = PathBuf::from(lines.next()?);
        let configured = lines.next().filter(|path| !path.is_empty()).map(PathBuf::from);
        Some(Self { name: name.to_owned(), backend, node, links: Links { own, configured } })
    }

    pub(super) fn all(run: &Path) -> Vec<Self> {
        let names = fs::read_dir(dir(run)).into_iter().flatten().flatten();
        let mut all: Vec<Self> = names
            .filter_map(|entry| {
                let name = entry.file_name().into_string().ok()?;
                Self::read(run, name.strip_suffix(".device")?)
            })
            .collect();
        all.sort_by(|one, other| one.name.cmp(&other.name));
        all
    }

    pub(super) fn remove(&self, run: &Path) {
        match fs::remove_file(file(run, &self.name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(volume = %self.name, %error, "cannot remove a device record");
            }
            _ => {}
        }
    }
}

/// The backend's name in the configuration.
pub(super) fn backend_name(backend: DeviceBackend) -> &'static str {
    match backend {
        DeviceBackend::Ublk => "ublk",
        DeviceBackend::Nbd => "nbd",
        DeviceBackend::Loop => "loop",
    }
}
