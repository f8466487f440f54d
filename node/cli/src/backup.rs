//! `tasuki registry backup | backups | check | dump | restore`

use std::path::{Path, PathBuf};

use serde::Serialize;
use tasuki_app::{
    AppError,
    error::Exit,
    local::backups::{Backup, BackupError, Kind, Origin, StoredBackup, keep, kept, write_to},
    registry::{ItemView, dump as items_of},
    wall_now,
};
use tasuki_core::{
    ids::{GroupName, ServerName},
    registry::forced_recovery::floor,
};
use tasuki_identity::Identity;
use tasuki_render::internal::time_zone::time_text;

use super::{
    Context,
    output::{Cell, table},
    registry::render_item,
    versions,
};

/// Summary of a backup, for `check`.
#[derive(Serialize)]
struct BackupSummary {
    file: PathBuf,
    #[serde(flatten)]
    origin: Origin,
    servers: Vec<ServerName>,
    groups: Vec<GroupName>,
}

/// Full contents of a backup, for `dump`.
#[derive(Serialize)]
struct BackupDump {
    #[serde(flatten)]
    origin: Origin,
    items: Vec<ItemView>,
}

pub(super) async fn create(context: &Context, file: Option<PathBuf>) -> Result<(), AppError> {
    let Some(file) = file else {
        return context
            .out
            .show(&create_stored(context).await?, |made| summary_line(&made.path, &made.origin));
    };
    write_to(&file, &fetch_backup(context).await?)?;
    check(context, &file)
}

async fn fetch_backup(context: &Context) -> Result<Vec<u8>, AppError> {
    context.connect().await?.patient().await?.registry_backup().await
}

/// Makes a backup and stores it in this server's data directory.
pub(super) async fn create_stored(context: &Context) -> Result<StoredBackup, AppError> {
    let data = &context.options.data;
    // Fail before the request: a machine that is not a server has nowhere to store it.
    Identity::load(data)?;
    let written = fetch_backup(context).await?;
    let backup = Backup::read(&written).map_err(AppError::Failed)?;
    Ok(keep(data, Kind::Manual, &backup, &written)?)
}

pub(super) fn list(context: &Context) -> Result<(), AppError> {
    let data = &context.options.data;
    Identity::load(data)?;
    context.out.show(&kept(data)?, |all| {
        if all.is_empty() {
            return "this server has no backup of the registry yet".to_owned();
        }
        let row = |one: &StoredBackup| -> Vec<Cell> {
            let Origin { at, revision, .. } = &one.origin;
            let size = format!("{} KiB", one.size.div_ceil(1024));
            let path = one.path.display().to_string();
            vec![
                time_text(*at).into(),
                revision.to_string().into(),
                one.kind.word().into(),
                size.into(),
                path.into(),
            ]
        };
        let rows: Vec<Vec<Cell>> = all.iter().map(row).collect();
        table(&["CREATED", "REVISION", "KIND", "SIZE", "FILE"], &rows, context.out.color)
    })
}

pub(super) fn check(context: &Context, file: &Path) -> Result<(), AppError> {
    let Backup { origin, state } = Backup::open(file)?;
    let groups = state.groups.iter().filter(|(_, group)| group.config.is_some());
    let checked = BackupSummary {
        file: file.to_owned(),
        origin,
        servers: state.servers.keys().cloned().collect(),
        groups: groups.map(|(name, _)| name.clone()).collect(),
    };
    context.out.show(&checked, |BackupSummary { file, origin, servers, groups }| {
        let (servers, groups) = (servers.len(), groups.len());
        format!("{}, with {servers} members and {groups} groups", summary_line(file, origin))
    })
}

fn summary_line(file: &Path, origin: &Origin) -> String {
    let Origin { cluster, revision, at, server, .. } = origin;
    format!("{} is whole: cluster {cluster}, revision {revision}, made at {at} on {server}", file.display())
}

pub(super) fn dump(context: &Context, file: &Path) -> Result<(), AppError> {
    let Backup { origin, state } = Backup::open(file)?;
    let dumped = BackupDump { origin, items: items_of(&state) };
    context.out.show(&dumped, |BackupDump { origin, items }| {
        let items: Vec<String> = items.iter().map(render_item).collect();
        format!("{}\n\n{}", summary_line(file, origin), items.join("\n\n"))
    })
}

pub(super) async fn restore(
    context: &Context,
    file: &Path,
    dry_run: bool,
    yes: bool,
) -> Result<(), AppError> {
    let backup = Backup::open(file)?;
    let text = backup.text().ok_or_else(|| BackupError::No {
        file: file.to_owned(),
        why: "it contains no configuration".to_owned(),
    })?;
    let (name, mut desired) = (file.display().to_string(), backup.state.desired_state());
    // With thousands of groups this exceeds the usual request timeout.
    let client = context.connect().await?.patient().await?.unchecked();
    // R35: this cluster does not know which epochs the backup's cluster reached, nor whether the backup was
    // restored before.
    if client.cluster_status().await?.lineage.as_ref() != Some(&backup.origin.lineage) {
        match floor::checked(wall_now(), desired.epoch, backup.origin.at) {
            Ok(floor) => desired.epoch = floor,
            Err(fault) => {
                context.out.say(&format!("warning: fencing tokens could repeat (TSK-1215): {fault}"))
            }
        }
    }
    let restore =
        |confirmed| client.registry_restore(text.clone(), name.clone(), Some(desired.clone()), confirmed);
    let planned = restore(false).await?;
    if dry_run {
        return context.out.show(&planned, |planned| versions::render_rollback(planned, context.out.color));
    }
    if !context.out.json {
        context.out.text(&versions::render_rollback(&planned, context.out.color))?;
        context.out.text("")?;
    }
    let Origin { revision, at, .. } = &backup.origin;
    if !yes && !context.confirm(&format!("Restore the desired state of {at} (revision {revision})?"))? {
        return Err(AppError::Coded {
            code: "TSK-1788".to_owned(),
            message: format!("nothing was changed: restoring the desired state of {at} was not confirmed"),
            remedy: "use --yes to confirm".to_owned(),
            exit: Exit::Usage,
        });
    }
    let done = restore(true).await?;
    context.show_outcome(&done, |done| super::config::render_push(&done.push, context.out.color))
}
