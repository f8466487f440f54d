//! Carries out the [rules for the first start](tasuki_core::internal::first_start) of a mirrored disk (R58).

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use tasuki_actors::ports::AgentError;
use tasuki_core::{
    config::{InitialCopy, MirrorDiskConfig},
    ids::{Epoch, VolumeName},
    internal::first_start::{Objection, Signature, objection_to_source},
};
use tasuki_files::internal::AtomicFile;
use tokio::task::spawn_blocking;

use crate::mounted::{failed, filesystem};

pub(super) fn asks_for_mkfs(config: &MirrorDiskConfig) -> bool {
    config.mount.is_some() && matches!(config.initial, InitialCopy::Mkfs | InitialCopy::MkfsAnyway)
}

/// Refuses to format existing content, and to copy an area without the expected file system over the data that the
/// other replica may have. Runs before the promotion, so that a refusal leaves no state, and another server can still
/// make the first start.
pub(super) async fn examine(data: &Path, config: &MirrorDiskConfig) -> Result<(), AgentError> {
    if asks_for_mkfs(config) && !filesystem::can_make(&config.filesystem) {
        return Err(failed("TSK-1813", format!("mkfs.{} is not installed", config.filesystem)));
    }
    if !matches!(config.initial, InitialCopy::Mkfs | InitialCopy::Copy) {
        return Ok(());
    }
    let (found, data) = (signature_of(data).await?, data.display());
    let (code, why) = match objection_to_source(config, found.as_ref()) {
        None => return Ok(()),
        Some(Objection::WouldDestroy(Signature { description, .. })) => (
            "TSK-1811",
            format!(
                "{data} holds {description}; initial_mkfs = false keeps it, initial_mkfs = \"force\" destroys it"
            ),
        ),
        Some(Objection::OtherContent(Signature { description, .. })) => (
            "TSK-1812",
            format!(
                "{data} holds {description}, but the disk's filesystem is {}; correct that key or the path",
                config.filesystem
            ),
        ),
        Some(Objection::NoData) => (
            "TSK-1812",
            format!(
                "{data} has no file system, but initial_mkfs is false; start the group on the server that has the data"
            ),
        ),
    };
    Err(failed(code, why))
}

pub(super) async fn signature_of(path: &Path) -> Result<Option<Signature>, AgentError> {
    read(path, filesystem::signature_of).await
}

pub(super) async fn is_blank(device: &Path) -> Result<bool, AgentError> {
    read(device, filesystem::is_blank).await
}

async fn read<T: Send + 'static>(path: &Path, reader: fn(&Path) -> io::Result<T>) -> Result<T, AgentError> {
    let owned = path.to_owned();
    spawn_blocking(move || reader(&owned))
        .await
        .unwrap_or_else(|error| Err(io::Error::other(error)))
        .map_err(|error| failed("TSK-1815", format!("{} cannot be read: {error}", path.display())))
}

/// A durable marker for each volume whose file system this server set out to create, and has not mounted yet. It holds
/// the volume's epoch at that time, which later shows whether another server has opened the volume since.
pub(super) struct PendingMkfs {
    pub directory: PathBuf,
}

impl PendingMkfs {
    pub fn contains(&self, volume: &VolumeName) -> bool {
        self.directory.join(volume.as_str()).exists()
    }

    /// `None` also for an empty marker, which proves nothing. Version 0.2.0 writes only those.
    pub fn epoch_of(&self, volume: &VolumeName) -> Option<Epoch> {
        fs::read_to_string(self.directory.join(volume.as_str())).ok()?.parse().ok().map(Epoch)
    }

    pub fn insert(&self, volume: &VolumeName, epoch: Option<Epoch>) -> io::Result<()> {
        fs::create_dir_all(&self.directory)?;
        let (path, temporary) =
            (self.directory.join(volume.as_str()), self.directory.join(format!(".{volume}")));
        let content = epoch.map(|epoch| epoch.0.to_string()).unwrap_or_default();
        AtomicFile::new(&path).via(temporary).write(content.as_bytes())
    }

    pub fn remove(&self, volume: &VolumeName) -> io::Result<()> {
        match fs::remove_file(self.directory.join(volume.as_str())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| fs::File::open(&self.directory)?.sync_all()),
        }
    }
}
