//! Backups of the local registry. They are made at installation and on request, never on a schedule.

use std::{
    fs, io,
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
};

use serde::Serialize;
use tasuki_core::{ids::ServerName, time::WallTime};

use super::{LocalError, configured_path, decode, default_path, write_atomically};
use crate::input;

/// One backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Backup {
    pub host: ServerName,
    /// When, as `YYYY/MM/DD HH:MM:SS`, UTC.
    pub at: String,
    pub path: PathBuf,
}

impl std::fmt::Display for Backup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}     {}     {}", self.host, self.at, self.path.display())
    }
}

fn dir(data: &Path, server: &ServerName) -> PathBuf {
    data.join("local").join(server.as_str())
}

/// Writes a backup. If one with the same timestamp exists, uses the next free second.
pub(super) fn create(
    data: &Path,
    server: &ServerName,
    content: &[u8],
    now: WallTime,
) -> Result<Backup, LocalError> {
    let directory = dir(data, server);
    let io = |source| LocalError::Files { place: directory.clone(), source };
    fs::create_dir_all(&directory).map_err(io)?;
    let mut second = now.0 / 1000;
    let path = loop {
        let path = directory.join(file_name(WallTime(second * 1000)));
        if !path.exists() {
            break path;
        }
        second += 1;
    };
    write_atomically(&path, content).map_err(|source| LocalError::Files { place: path.clone(), source })?;
    let at = parse_timestamp(&path).unwrap_or_default();
    Ok(Backup { host: server.clone(), at, path })
}

/// `backup_20261122_080312.olr`, from `2026-11-22T08:03:12.000Z`.
fn file_name(at: WallTime) -> String {
    format!("backup_{}.olr", format_timestamp(at))
}

/// `20261122_080312`: a time in a file's name.
pub(crate) fn format_timestamp(at: WallTime) -> String {
    let digits: String = at.to_string().chars().filter(char::is_ascii_digit).take(14).collect();
    let (day, time) = digits.split_at(digits.len().min(8));
    format!("{day}_{time}")
}

/// The time in a backup's file name; `None` for any other name.
fn parse_timestamp(path: &Path) -> Option<String> {
    let name = path.file_name()?.to_str()?;
    let (day, time) = name.strip_prefix("backup_")?.strip_suffix(".olr")?.split_once('_')?;
    let digits = |text: &str, count| text.len() == count && text.bytes().all(|byte| byte.is_ascii_digit());
    (digits(day, 8) && digits(time, 6)).then(|| {
        let (y, mo, d) = (&day[..4], &day[4..6], &day[6..]);
        let (h, mi, s) = (&time[..2], &time[2..4], &time[4..]);
        format!("{y}/{mo}/{d} {h}:{mi}:{s}")
    })
}

/// This server's backups, newest first.
///
/// # Errors
/// When the directory cannot be read.
pub fn backups(data: &Path, server: &ServerName) -> Result<Vec<Backup>, LocalError> {
    let directory = dir(data, server);
    let entries = match fs::read_dir(&directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(source) => return Err(LocalError::Files { place: directory, source }),
    };
    let mut all: Vec<Backup> = entries
        .filter_map(|entry| {
            let path = entry.ok()?.path();
            Some(Backup { host: server.clone(), at: parse_timestamp(&path)?, path })
        })
        .collect();
    all.sort_by(|a, b| b.path.cmp(&a.path));
    Ok(all)
}

/// Restores a backup, and keeps the previous file beside it even if that is corrupt. Returns both paths.
///
/// # Errors
/// When the node is running, the file is not a backup of this server, or it cannot be written.
pub fn restore(
    data: &Path,
    server: &ServerName,
    from: &Path,
) -> Result<(PathBuf, Option<PathBuf>), LocalError> {
    if UnixStream::connect(data.join("tasuki.sock")).is_ok() {
        return Err(LocalError::NodeRuns(data.to_owned()));
    }
    let no_backup = |why: String| LocalError::NoBackup { place: from.to_owned(), why };
    let bytes = input::read(from, input::MAX_REGISTRY_MIB).map_err(|error| no_backup(error.to_string()))?;
    decode(&bytes, server).map_err(no_backup)?;
    let path = configured_path(data, server).ok().flatten().unwrap_or_else(|| default_path(data, server));
    let io = |source| LocalError::Files { place: path.clone(), source };
    let previous = path.with_extension("olr.before");
    let kept = match fs::rename(&path, &previous) {
        Ok(()) => Some(previous),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(source) => return Err(io(source)),
    };
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir).map_err(io)?;
    }
    write_atomically(&path, &bytes).map_err(io)?;
    Ok((path, kept))
}
