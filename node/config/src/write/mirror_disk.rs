//! Writes the keys of a mirrored disk.

use std::path::Path;

use tasuki_core::config::{InitialCopy, MirrorDiskConfig};

use super::{
    sheet::TomlSection,
    text::{inline, keyword_for, quoted, quoted_key, string_list, time},
};
use crate::{
    section::mirror_disk::{
        ACKNOWLEDGE, BACKENDS, COMPRESSION, FORCE, MOUNT_USERS, ON_DISK_FAILURE, defaults,
    },
    units::format_size,
};

pub(super) fn write(section: &mut TomlSection, disk: &MirrorDiskConfig) {
    let default = defaults();
    let path = |path: &Path| quoted(&path.display().to_string());
    section.pair_unless_default("", "data", path(&disk.data));
    section.pair_unless_default("", "metadata", path(&disk.metadata));
    if let Some(size) = disk.size {
        section.pair_unless_default("", "size", quoted(&format_size(size)));
    }
    if !disk.per_server.is_empty() {
        let entries = disk.per_server.iter().map(|(server, areas)| {
            let own = [("data", path(&areas.data)), ("metadata", path(&areas.metadata))];
            (quoted_key(server.as_str()), inline(own.map(|(key, value)| (key.to_owned(), value))))
        });
        section.table("per_server", entries);
    }
    if let Some(device) = &disk.device {
        section.pair_unless_default("", "device", path(device));
    }
    if let Some(mount) = &disk.mount {
        section.pair_unless_default("", "mount", path(mount));
    }
    section.pair_unless_default(&quoted(&default.filesystem), "filesystem", quoted(&disk.filesystem));
    section.pair_unless_default(
        "[]",
        "mount_options",
        string_list(disk.mount_options.iter().map(String::as_str)),
    );
    section.pair_unless_default("true", "fsck", disk.check.to_string());
    match disk.initial {
        InitialCopy::Mkfs => section.pair_unless_default("true", "initial_mkfs", "true"),
        InitialCopy::Copy => section.pair_unless_default("true", "initial_mkfs", "false"),
        InitialCopy::MkfsAnyway => section.pair_unless_default("true", "initial_mkfs", quoted(FORCE)),
        InitialCopy::KnownEqual => section.pair_unless_default("false", "known_equal", "true"),
    }
    if let Some(network) = &disk.network {
        section.pair_unless_default("", "network", quoted(network.as_str()));
    }
    section.pair_unless_default(&default.port.to_string(), "port", disk.port.to_string());
    section.pair_unless_default("true", "automatic", disk.automatic.to_string());
    if (disk.resync_floor, disk.resync_ceiling) != (default.resync_floor, default.resync_ceiling) {
        let size = |bytes| quoted(&format_size(bytes));
        section.table("resync", [("floor", size(disk.resync_floor)), ("ceiling", size(disk.resync_ceiling))]);
    }
    let failure = |failure| quoted(keyword_for(&ON_DISK_FAILURE, failure));
    section.pair_unless_default(
        &failure(default.on_disk_failure),
        "on_disk_failure",
        failure(disk.on_disk_failure),
    );
    let acknowledge = |acknowledge| quoted(keyword_for(&ACKNOWLEDGE, acknowledge));
    section.pair_unless_default(
        &acknowledge(default.acknowledge),
        "acknowledge",
        acknowledge(disk.acknowledge),
    );
    section.time_unless_default(default.peer_timeout, "peer_timeout", disk.peer_timeout);
    section.time_unless_default(default.disk_timeout, "disk_timeout", disk.disk_timeout);
    if let Some(every) = disk.verify_every {
        section.pair_unless_default("", "verify_every", time(every));
    }
    let compression = |compression| quoted(keyword_for(&COMPRESSION, compression));
    section.pair_unless_default(
        &compression(default.compression),
        "compression",
        compression(disk.compression),
    );
    let backend = |backend| quoted(keyword_for(&BACKENDS, backend));
    section.pair_unless_default(&backend(default.backend), "backend", backend(disk.backend));
    section.pair_unless_default(
        &default.sector_size.to_string(),
        "sector_size",
        disk.sector_size.to_string(),
    );
    if let Some(port) = disk.export_port {
        section.pair_unless_default("", "export_port", port.to_string());
    }
    let snapshots = &disk.snapshots;
    for (key, value) in [
        ("snapshot_directory", snapshots.directory.as_deref().map(path)),
        ("snapshot_limit", snapshots.limit.map(|limit| quoted(&format_size(limit)))),
        ("snapshot_command", snapshots.command.as_deref().map(path)),
        ("snapshot_before_resync", snapshots.before_resync.then(|| "true".to_owned())),
    ] {
        if let Some(value) = value {
            section.pair_unless_default("", key, value);
        }
    }
    section.time_unless_default(default.start_timeout, "start_timeout", disk.start_timeout);
    section.time_unless_default(default.stop_timeout, "stop_timeout", disk.stop_timeout);
    let users = |users| quoted(keyword_for(&MOUNT_USERS, users));
    section.pair_unless_default(&users(default.mount_users), "mount_users", users(disk.mount_users));
}
