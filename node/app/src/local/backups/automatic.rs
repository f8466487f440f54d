//! Automatic registry backups, on the schedule in [`backups`](tasuki_core::registry::backups). A failure is
//! reported once and affects nothing else.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tasuki_core::{
    ids::ServerName,
    registry::{
        State,
        backups::{next, superfluous},
    },
    time::WallTime,
};
use tokio::sync::watch;

use super::{Backup, BackupError, Kind, keep, kept};
use crate::wall_now;

/// The longest sleep, because the clock may be set or disk space freed.
const AT_LEAST_EVERY: Duration = Duration::from_secs(10 * 60);
/// The space that must remain free after a backup, for the registry's log.
const RESERVED_SPACE: u64 = 64 << 20;

/// Makes backups for as long as the node runs.
pub async fn run_backup_schedule(
    data: PathBuf,
    server: ServerName,
    mut registry: watch::Receiver<Arc<State>>,
    tell: impl Fn(&str, &str),
) {
    let mut told = None;
    loop {
        let Ok(state) = registry.wait_for(|state| state.settings.is_some()).await.map(|state| state.clone())
        else {
            return;
        };
        let (folder, server) = (data.clone(), server.clone());
        let looked = tokio::task::spawn_blocking(move || {
            make_due(&folder, &server, &state, wall_now(), RESERVED_SPACE)
        });
        let pause = match looked.await {
            Ok(Ok(next)) => {
                if told.take().is_some() {
                    tell("backup-made", "registry backups work again on this server");
                }
                Duration::from_millis(next.0.saturating_sub(wall_now().0)).min(AT_LEAST_EVERY)
            }
            Ok(Err(error)) => {
                if told.as_ref() != Some(&error.code()) {
                    let (code, remedy) = (error.code(), error.remedy());
                    tell(
                        "backup-failed",
                        &format!("{code}: the registry backup failed on this server: {error}; {remedy}"),
                    );
                    told = Some(code);
                }
                AT_LEAST_EVERY
            }
            Err(_) => AT_LEAST_EVERY, // the node ends
        };
        tokio::time::sleep(pause.max(Duration::from_secs(1))).await;
    }
}

/// Makes a backup if one is due, prunes old ones, and returns when the next is due.
pub(super) fn make_due(
    data: &Path,
    server: &ServerName,
    state: &State,
    now: WallTime,
    room: u64,
) -> Result<WallTime, BackupError> {
    let automatic = kept(data)?.into_iter().filter(|one| one.kind == Kind::Auto);
    let mut made: BTreeMap<WallTime, PathBuf> = automatic.map(|one| (one.origin.at, one.path)).collect();
    let times = |made: &BTreeMap<WallTime, PathBuf>| made.keys().copied().collect::<BTreeSet<_>>();
    let due = next(&times(&made), now);
    let Some(backup) = Backup::of(state, server, now).filter(|_| due <= now) else { return Ok(due) };
    let written = backup.written().map_err(|error| BackupError::file(data, error.into()))?;
    has_room(data, written.len() as u64 + room)?;
    made.insert(now, keep(data, Kind::Auto, &backup, &written)?.path);
    for at in superfluous(&times(&made), now) {
        if let Some(path) = made.remove(&at) {
            fs::remove_file(&path).map_err(|source| BackupError::file(&path, source))?;
        }
    }
    Ok(next(&times(&made), now))
}

fn has_room(folder: &Path, needs: u64) -> Result<(), BackupError> {
    let disk = rustix::fs::statvfs(folder).map_err(|error| BackupError::file(folder, error.into()))?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    if free < needs {
        let (free, needs) = (free >> 20, needs.div_ceil(1 << 20));
        return Err(BackupError::NoRoom { folder: folder.to_owned(), free, needs });
    }
    Ok(())
}
