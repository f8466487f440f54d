//! A list of leftovers in the run directory (R42). The guard writes one for its node; the node keeps another for
//! the node that follows it.

use std::{fs, io, path::PathBuf};

use tasuki_core::{ids::BootId, registry::leftovers::Leftovers};
use tasuki_files::internal::{AtomicFile, Durability};

use crate::{
    isolation::{BootScoped, parse_boot_scoped},
    layout::Layout,
};

/// One such file. It has a single writer.
#[derive(Clone, Debug)]
pub struct LeftoverFile {
    path: PathBuf,
    boot: BootId,
}

impl LeftoverFile {
    /// The processes, addresses and agents that the guard is still stopping.
    #[must_use]
    pub fn of_guard(layout: &Layout, boot: BootId) -> Self {
        Self { path: layout.run_dir().join("leftovers-guard"), boot }
    }

    /// The mounts, units and roles that the node is still removing.
    #[must_use]
    pub fn of_node(layout: &Layout, boot: BootId) -> Self {
        Self { path: layout.run_dir().join("leftovers-node"), boot }
    }

    /// `None` when the file is missing, unreadable or of another boot.
    #[must_use]
    pub fn read(&self) -> Option<Leftovers> {
        parse_boot_scoped(&fs::read(&self.path).ok()?, &self.boot)
    }

    /// Replaces the file atomically.
    ///
    /// # Errors
    /// When the run directory cannot be written.
    pub fn write(&self, leftovers: &Leftovers) -> io::Result<()> {
        let json = serde_json::to_vec(&BootScoped { boot: self.boot.clone(), content: leftovers })?;
        AtomicFile::new(&self.path).durability(Durability::None).write(&json)
    }
}
