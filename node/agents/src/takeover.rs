//! Answers the questions that `tasuki group add` has about this server's drives, users and files. It only reads.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Read as _, Seek as _, SeekFrom},
    os::unix::fs::{FileTypeExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use ring::digest::{SHA256, digest};
use tasuki_core::internal::takeover::{AreaFacts, FileDigest, Questions, ServerFacts, UnitFacts};
use tasuki_system::internal::tree::{mounts_in, users_of, walk};

use crate::{mounted::filesystem::signature_of, preflight::account};

/// The most entries of one directory tree that are examined.
const MAX_ENTRIES: usize = 20_000;
/// The most configuration files that are compared, and the size of the largest.
const MAX_FILES: usize = 2_000;
const MAX_FILE_BYTES: u64 = 1 << 20;
/// This much at the start of an area is checked for zeroes.
const HEAD_BYTES: u64 = 1 << 20;

/// May block on a drive or a directory service.
pub(super) fn answer(questions: &Questions, unit: UnitFacts) -> Result<ServerFacts, String> {
    let area = |path: &PathBuf| {
        examine(path).map_err(|error| format!("{} cannot be read: {error}", path.display())).transpose()
    };
    let entries = |roots: &[PathBuf]| {
        roots.iter().flat_map(|root| walk(root).take(MAX_ENTRIES).flatten()).collect::<Vec<_>>().into_iter()
    };
    let mounts: io::Result<Vec<_>> = questions.directories.iter().map(|it| mounts_in(it)).collect();
    let data: Vec<_> = entries(&questions.directories).map(|(_, metadata)| metadata).collect();
    Ok(ServerFacts {
        bytes: data.iter().map(|metadata| metadata.blocks() * 512).sum(),
        mounts: mounts.map_err(|error| format!("the mount table cannot be read: {error}"))?.concat(),
        other_users: if data.is_empty() { Vec::new() } else { users_of(data.into_iter(), Some(&unit.id)) },
        address_conflicts: Vec::new(),
        unit,
        areas: questions.areas.iter().filter_map(area).collect::<Result<_, _>>()?,
        accounts: questions.users.iter().filter_map(|user| account(user).ok()).collect(),
        files: entries(&questions.configuration)
            .filter_map(|(path, _)| digest_of(path))
            .take(MAX_FILES)
            .collect(),
    })
}

/// `None` if the area does not exist.
fn examine(path: &Path) -> io::Result<Option<AreaFacts>> {
    match fs::metadata(path).map(|metadata| metadata.file_type()) {
        Ok(kind) if kind.is_file() || kind.is_block_device() => {}
        Ok(_) => return Err(io::Error::other("it is neither a block device nor a file")),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    }
    let (mut area, mut head) = (File::open(path)?, Vec::new());
    area.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok(Some(AreaFacts {
        path: path.to_owned(),
        size: area.seek(SeekFrom::End(0))?,
        content: signature_of(path)?.map(|signature| signature.description).unwrap_or_default(),
        is_zeroed: head.iter().all(|byte| *byte == 0),
    }))
}

/// `None` unless the path leads to a small file.
fn digest_of(path: PathBuf) -> Option<FileDigest> {
    fs::metadata(&path).ok().filter(|metadata| metadata.is_file() && metadata.len() <= MAX_FILE_BYTES)?;
    let digest = format!("{:?}", digest(&SHA256, &fs::read(&path).ok()?));
    Some(FileDigest { path, digest })
}
