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
const MAX_SLEEP: Duration = Duration::from_secs(10 * 60);
/// The space that must remain free after a backup, for the registry's log.
const RESERVED_SPACE: u64 = 64 << 20;

/// Makes backups for as long as the node runs.
pub async fn run_backup_schedule(
    data: PathBuf,
    server: ServerName,
    mut registry: watch::Receiver<Arc<State>>,
    emit: impl Fn(&str, &str),
) {
    let mut last_error_code = None;
    loop {
        let Ok(state) = registry.wait_for(|state| state.settings.is_some()).await.map(|state| state.clone())
        else {
            return;
        };
        let (dir, server) = (data.clone(), server.clone());
        let task = tokio::task::spawn_blocking(move || {
            backup_if_due(&dir, &server, &state, wall_now(), RESERVED_SPACE)
        });
        let pause = match task.await {
            Ok(Ok(next)) => {
                if last_error_code.take().is_some() {
                    emit("backup-made", "registry backups work again on this server");
                }
                Duration::from_millis(next.0.saturating_sub(wall_now().0)).min(MAX_SLEEP)
            }
            Ok(Err(error)) => {
                if last_error_code.as_ref() != Some(&error.code()) {
                    let (code, remedy) = (error.code(), error.remedy());
                    emit(
                        "backup-failed",
                        &format!("{code}: the registry backup failed on this server: {error}; {remedy}"),
                    );
                    last_error_code = Some(code);
                }
                MAX_SLEEP
            }
            Err(_) => MAX_SLEEP, // the node ends
        };
        tokio::time::sleep(pause.max(Duration::from_secs(1))).await;
    }
}

/// Makes a backup if one is due, prunes old ones, and returns when the next is due.
pub(super) fn backup_if_due(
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
    check_free_space(data, written.len() as u64 + room)?;
    made.insert(now, keep(data, Kind::Auto, &backup, &written)?.path);
    for at in superfluous(&times(&made), now) {
        if let Some(path) = made.remove(&at) {
            fs::remove_file(&path).map_err(|source| BackupError::file(&path, source))?;
        }
    }
    Ok(next(&times(&made), now))
}

fn check_free_space(dir: &Path, needs: u64) -> Result<(), BackupError> {
    let disk = rustix::fs::statvfs(dir).map_err(|error| BackupError::file(dir, error.into()))?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    if free < needs {
        let (free, needs) = (free >> 20, needs.div_ceil(1 << 20));
        return Err(BackupError::NoRoom { folder: dir.to_owned(), free, needs });
    }
    Ok(())
}
