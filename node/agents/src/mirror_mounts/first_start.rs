//! Decides whether a start may create the file system, and whether a new mirror may begin on this server (R58).

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use tasuki_actors::ports::AgentError;
use tasuki_core::{config::InitialCopy, ids::VolumeName};
use tokio::task::spawn_blocking;

use crate::mounted::{failed, filesystem};

/// Refuses to format existing content, and to copy an area without a file system over the data that the other replica
/// may have. Runs before the promotion, so that a refusal leaves no state.
pub(super) async fn examine(data: &Path, initial: InitialCopy) -> Result<(), AgentError> {
    if !matches!(initial, InitialCopy::Mkfs | InitialCopy::Copy) {
        return Ok(());
    }
    let (found, data) = (content_of(data).await?, data.display());
    match (initial, found) {
        (InitialCopy::Mkfs, Some(content)) => Err(failed(
            "TSK-1811",
            format!(
                "{data} holds {content}; initial_mkfs = false keeps it, initial_mkfs = \"force\" destroys it"
            ),
        )),
        (InitialCopy::Copy, found) if !found.as_deref().is_some_and(filesystem::is_file_system) => {
            Err(failed(
                "TSK-1812",
                format!(
                    "{data} has no file system, but initial_mkfs is false; start the group on the server that has the data"
                ),
            ))
        }
        _ => Ok(()),
    }
}

pub(super) async fn content_of(path: &Path) -> Result<Option<String>, AgentError> {
    let owned = path.to_owned();
    spawn_blocking(move || filesystem::found(&owned))
        .await
        .unwrap_or_else(|error| Err(io::Error::other(error)))
        .map_err(|error| failed("TSK-1815", format!("{} cannot be read: {error}", path.display())))
}

/// A durable marker for each volume whose file system this server set out to create, and may not have created. A marker
/// alone never permits `mkfs`, because another server may have created the file system since.
pub(super) struct PendingMkfs {
    pub directory: PathBuf,
}

impl PendingMkfs {
    pub fn contains(&self, volume: &VolumeName) -> bool {
        self.directory.join(volume.as_str()).exists()
    }

    pub fn insert(&self, volume: &VolumeName) -> io::Result<()> {
        fs::create_dir_all(&self.directory)?;
        fs::File::create(self.directory.join(volume.as_str()))?.sync_all()?;
        fs::File::open(&self.directory)?.sync_all()
    }

    pub fn remove(&self, volume: &VolumeName) -> io::Result<()> {
        match fs::remove_file(self.directory.join(volume.as_str())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| fs::File::open(&self.directory)?.sync_all()),
        }
    }
}
