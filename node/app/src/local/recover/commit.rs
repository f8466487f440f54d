//! The commit phase of a recovery: replaces the old files with the staged ones. Every step is idempotent, so
//! an interrupted recovery can be repeated.

use std::{
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use tasuki_core::ids::{Lineage, ServerName};
use tasuki_storage::votes::{FileInspection, Overwrite, Owner, create, examine, retire};

use super::disks::{Disk, migrate_replica};
use crate::{
    AppError,
    local::registry::{LocalRegistry, write_atomically},
    wall_now,
};

/// The staging directory, in the data directory.
const STAGING_DIR: &str = "recovery";
/// Written last; this is the commit point.
const MANIFEST: &str = "order.json";
/// The files to replace. The identity comes last, because no node starts without one.
const REPLACED_FILES: [&str; 5] = ["registry", "registry.made", "profile.json", "bootstrap.json", "identity"];

/// The remaining work of a staged recovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryManifest {
    pub cluster: String,
    /// The surviving server.
    pub server: ServerName,
    /// The old cluster ID.
    pub from: Lineage,
    /// The new cluster ID.
    pub to: Lineage,
    /// The replicas to migrate.
    pub disks: Vec<Disk>,
    /// The voting files.
    pub votes: Vec<PathBuf>,
}

/// The result of a recovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RecoveryResult {
    pub cluster: String,
    /// The only member.
    pub server: ServerName,
    /// The new cluster ID.
    pub lineage: Lineage,
    /// Where the old registry and identity are.
    pub kept: PathBuf,
    /// Voting files that could not be recreated, and why.
    pub votes_missing: Vec<String>,
}

/// The staging directory.
#[must_use]
pub fn stage(data: &Path) -> PathBuf {
    data.join(STAGING_DIR)
}

/// Whether a recovery was interrupted after its commit point.
#[must_use]
pub fn is_unfinished(data: &Path) -> bool {
    stage(data).join(MANIFEST).exists()
}

/// The remaining work of an interrupted recovery.
///
/// # Errors
/// When that cannot be read.
pub fn unfinished(data: &Path) -> Result<Option<RecoveryManifest>, AppError> {
    let path = stage(data).join(MANIFEST);
    match fs::read(&path) {
        Ok(bytes) => {
            serde_json::from_slice(&bytes).map(Some).map_err(|error| file_error(&path, error.into()))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(file_error(&path, error)),
    }
}

/// Commits the staged recovery.
///
/// # Errors
/// When that cannot be written.
pub fn ready(data: &Path, manifest: &RecoveryManifest) -> Result<(), AppError> {
    let path = stage(data).join(MANIFEST);
    let json = serde_json::to_vec_pretty(manifest).map_err(|error| file_error(&path, error.into()))?;
    write_atomically(&path, &json).map_err(|error| file_error(&path, error))
}

/// Moves the staged files into place.
///
/// # Errors
/// When a file or a disk cannot be written. Calling it again resumes the work.
pub fn finish(data: &Path, manifest: &RecoveryManifest) -> Result<RecoveryResult, AppError> {
    for disk in &manifest.disks {
        migrate_replica(disk, &manifest.server, &manifest.from, &manifest.to)
            .map_err(|error| AppError::File(format!("disk {}: {error}", disk.volume)))?;
    }
    let votes = manifest.votes.iter().filter_map(|path| recreate_voting_file(path, manifest).err());
    let votes_missing: Vec<String> = votes.collect();
    let kept = data.join("before-recovery").join(manifest.from.as_str());
    let moved = || -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&kept)?;
        for part in REPLACED_FILES {
            let (new, now, old) = (stage(data).join(part), data.join(part), kept.join(part));
            if !new.exists() {
                continue;
            }
            if now.exists() {
                fs::rename(&now, &old)?;
                sync_directory(&kept)?;
            }
            fs::rename(&new, &now)?;
            sync_directory(data)?;
        }
        Ok(())
    };
    moved().map_err(|error| file_error(data, error))?;
    let profile = fs::read_to_string(crate::local::profile::profile_file(data))
        .map_err(|error| file_error(data, error))?;
    LocalRegistry::open(data, &manifest.server, wall_now())?.set_profile(&profile)?;
    let manifest_path = stage(data).join(MANIFEST);
    fs::remove_file(&manifest_path).map_err(|error| file_error(&manifest_path, error))?;
    fs::remove_dir_all(stage(data)).map_err(|error| file_error(&stage(data), error))?;
    Ok(RecoveryResult {
        cluster: manifest.cluster.clone(),
        server: manifest.server.clone(),
        lineage: manifest.to.clone(),
        kept,
        votes_missing,
    })
}

/// Recreates a voting file. The old one is retired first, so that a server that still has it open notices.
fn recreate_voting_file(path: &Path, manifest: &RecoveryManifest) -> Result<(), String> {
    let to_message = |error: tasuki_storage::votes::VoteError| error.to_string();
    match examine(path).map_err(to_message)? {
        FileInspection::Voting(header) if header.lineage == manifest.to => return Ok(()),
        FileInspection::Voting(header) if header.lineage == manifest.from && !header.retired => {
            retire(path, &manifest.from).map_err(to_message)?;
        }
        _ => {}
    }
    let owner = Owner { lineage: manifest.to.clone(), cluster: manifest.cluster.clone() };
    create(path, &owner, wall_now(), Overwrite::Own).map(drop).map_err(to_message)
}

fn sync_directory(dir: &Path) -> io::Result<()> {
    fs::File::open(dir)?.sync_all()
}

pub(super) fn file_error(path: &Path, error: io::Error) -> AppError {
    AppError::File(format!("{}: {error}", path.display()))
}
