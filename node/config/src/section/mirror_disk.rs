//! `type = "mirror_disk"`: a block device that is replicated synchronously between the two or three servers of its group. Only in a group.

use std::{path::PathBuf, sync::LazyLock, time::Duration};

use tasuki_core::{
    config::{
        Acknowledge, Compression, DeviceBackend, InitialCopy, MirrorAreas, MirrorDiskConfig, MountUsers,
        OnDiskFailure,
    },
    ids::NetworkName,
    registry::Level,
    types,
};
use toml::{Spanned, de::DeValue};

use super::table::{
    self, Codec, FLAG, Key, PATH, PORT, TEXT, TIME, choice, key, keyword, plain, reference, text, texts,
};
use crate::{
    draft::{AreasDraft, MirrorDraft, Name},
    form::{Input, choices::one_of},
    problem::Code,
    reader::Section,
    section::{
        keys::{self, BOUNDED_TIME},
        resource_type::within_bounds,
    },
    units::format_size,
    write::{
        Item,
        text::{inline, quoted, quoted_key},
    },
};

pub(crate) const COMPRESSION: [(&str, Compression); 3] =
    [("none", Compression::None), ("lz4", Compression::Lz4), ("zstd", Compression::Zstd)];

pub(crate) const BACKENDS: [(&str, Option<DeviceBackend>); 4] = [
    ("auto", None),
    ("ublk", Some(DeviceBackend::Ublk)),
    ("nbd", Some(DeviceBackend::Nbd)),
    ("loop", Some(DeviceBackend::Loop)),
];

pub(crate) const ON_DISK_FAILURE: [(&str, OnDiskFailure); 2] =
    [("diskless", OnDiskFailure::Diskless), ("fail", OnDiskFailure::Fail)];

pub(crate) const MOUNT_USERS: [(&str, MountUsers); 2] =
    [("end", MountUsers::End), ("wait", MountUsers::Wait)];

pub(crate) const ACKNOWLEDGE: [(&str, Acknowledge); 2] =
    [("write", Acknowledge::Write), ("flush", Acknowledge::Flush)];

/// The mount options with which a file system sends no flushes.
const WITHOUT_BARRIERS: [&str; 3] = ["nobarrier", "barrier=0", "barrier=none"];

const FILESYSTEMS: [(&str, ()); 6] =
    [("ext4", ()), ("ext3", ()), ("ext2", ()), ("xfs", ()), ("btrfs", ()), ("reiserfs", ())];

/// The value of `initial_mkfs` that overwrites an existing file system.
pub(crate) const FORCE: &str = "force";

/// The smallest extent, in bytes. A volume's size is a multiple of it.
const MIN_EXTENT_BYTES: u64 = 4096;
/// In bytes; a smaller volume cannot hold a file system.
const MIN_VOLUME_BYTES: u64 = 1024 * 1024;
/// The longest `verify_every`.
const MAX_VERIFY_DAYS: u64 = 366;

pub(crate) fn defaults() -> MirrorDiskConfig {
    MirrorDiskConfig::of(PathBuf::new(), PathBuf::new())
}

type Row = Key<MirrorDiskConfig, Vec<(Name, AreasDraft)>>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    key!(MirrorDiskConfig.data, PATH, "The data area: a block device or a file.")
        .required("data = \"/dev/…\": the partition or file that holds its data"),
    key!(MirrorDiskConfig.metadata, PATH, "The management area: a dedicated block device or file of at least 10 MB.")
        .required("metadata = \"/dev/…\": a separate partition or file of at least 10 MB"),
    key!(MirrorDiskConfig.size, Codec { read: size_of, ..SIZE }, "The size of a data area that is a file; a missing file is created.").default("the existing size"),
    Row::new("per_server", Input::Any, "Per-server overrides of the areas: `{ SERVER = { data = \"…\", metadata = \"…\" } }`.", per_server)
        .with_writer(write_per_server),
    key!(MirrorDiskConfig.device, Codec { read: device, ..PATH }, "An additional name for the device, besides `/dev/tasuki/NAME`."),
    key!(MirrorDiskConfig.mount, Codec { read: keys::mount, ..PATH }, "The mount point; without one, programs use the raw device.")
        .default("not mounted"),
    key!(MirrorDiskConfig.filesystem, Codec { read: filesystem, ..TEXT }, "One of `ext2`, `ext3`, `ext4`, `xfs`, `btrfs` and `reiserfs`."),
    Row::stored("mount_options", Input::Names(Vec::new()), "A list of mount options.", |section, key| Some(keys::mount_options(section, key)), |to, options| to.config.mount_options = options)
        .with_writer(|disk| texts(&disk.mount_options)),
    key!(MirrorDiskConfig.check as "fsck", FLAG, "Whether the file system is checked before it is mounted."),
    Row::stored("initial_mkfs", Input::Any, "At the very first start, `true` creates a file system unless one exists, `\"force\"` overwrites any, and `false` keeps and replicates the existing data.", initial_mkfs, |to, initial| to.config.initial = initial)
        .with_writer(|disk| match disk.initial { InitialCopy::KnownEqual => None, InitialCopy::MkfsAnyway => text(FORCE), other => Some(plain(&(other == InitialCopy::Mkfs))) }),
    Row::new("known_equal", Input::Flag, "The replicas are already identical: no file system is created and the initial sync is skipped.", known_equal)
        .with_writer(|disk| Some(plain(&(disk.initial == InitialCopy::KnownEqual)))),
    key!(MirrorDiskConfig.network, reference::<NetworkName>(), "The network for replication.")
        .default("the first with `use = \"mirror\"`, or else the first interconnect"),
    key!(MirrorDiskConfig.port, PORT, "The replication port, the same for all mirrored disks."),
    key!(MirrorDiskConfig.automatic, FLAG, "Whether a returning replica is resynced automatically."),
    Row::new("resync", Input::Any, "The minimum and maximum resync rate per second: `{ floor, ceiling }`.", resync)
        .default("10 MiB, no limit").with_writer(write_resync),
    key!(MirrorDiskConfig.on_disk_failure, choice!(ON_DISK_FAILURE), "If the local disk fails, `diskless` continues on the peer's replica, and `fail` fails the I/O and moves the group."),
    Row::new("acknowledge", one_of(&ACKNOWLEDGE), "The requests that wait for the secondary: every `write`, or only a [`flush`](disks/mirror.md#acknowledge-at-the-flush) or FUA write.", acknowledge)
        .since(Level::WRITE_CACHE).with_writer(|disk| Some(keyword(&ACKNOWLEDGE, disk.acknowledge))),
    key!(MirrorDiskConfig.peer_timeout, BOUNDED_TIME, "A peer that does not acknowledge a write for this long is dropped. `0s` waits as long as the connection is up."),
    key!(MirrorDiskConfig.disk_timeout, BOUNDED_TIME, "A disk that takes longer for a request [hangs](disks/mirror-drives.md#slow-and-hung-drives), and is not used if the other replica is in sync. `0s` waits for ever.").since(Level::INTEGRITY),
    key!(MirrorDiskConfig.verify_every, Codec { read: verify_every, ..TIME }, "The interval at which the replicas are compared, from `1s` to `366d`, for example `30d`.").default("never").since(Level::INTEGRITY),
    key!(MirrorDiskConfig.compression, choice!(COMPRESSION), "One of `none`, `lz4` and `zstd`."),
    key!(MirrorDiskConfig.backend, choice!(BACKENDS), "The kernel interface that provides the device: `auto`, `ublk`, `nbd` or `loop`."),
    key!(MirrorDiskConfig.sector_size, SECTOR_SIZE, "The device's logical sector size in bytes. Use 512 for [data that was created on such a disk](disks/mirror.md#keep-existing-data).").since(Level::RECIPES),
    key!(MirrorDiskConfig.export_port, PORT, "Also exports the volume over NBD with TLS, on this port of the replication network.")
        .default("not exported"),
    key!(MirrorDiskConfig.snapshots.directory as "snapshot_directory", PATH, "The directory that stores [snapshots](disks/mirror-snapshots.md).").default("the data directory").since(Level::REPLICAS),
    key!(MirrorDiskConfig.snapshots.limit as "snapshot_limit", SIZE, "The most that one snapshot stores; beyond that it ends.").default("a quarter of the free space").since(Level::REPLICAS),
    key!(MirrorDiskConfig.snapshots.command as "snapshot_command", PATH, "A program that takes snapshots in place of the built-in store, for LVM, ZFS or reflinks.").since(Level::REPLICAS),
    key!(MirrorDiskConfig.snapshots.before_resync as "snapshot_before_resync", FLAG, "The target of a resync keeps a snapshot until it is consistent again.").since(Level::REPLICAS),
    key!(MirrorDiskConfig.start_timeout, BOUNDED_TIME, "The timeout for opening, checking and mounting."),
    key!(MirrorDiskConfig.stop_timeout, BOUNDED_TIME, "The timeout for unmounting."),
    key!(MirrorDiskConfig.mount_users, choice!(MOUNT_USERS), "For processes that still use the mount at unmount (a shell, a backup), `end` terminates and then kills them, and `wait` waits and fails the stop if they remain.").since(Level::PATIENCE),
]);

/// The keys of `resync`.
#[rustfmt::skip]
pub(crate) static RESYNC_KEYS: LazyLock<Vec<Key<MirrorDiskConfig>>> = LazyLock::new(|| vec![
    key!(MirrorDiskConfig.resync_floor as "floor", SIZE, "The minimum resync rate per second, such as `10 MiB`."),
    key!(MirrorDiskConfig.resync_ceiling as "ceiling", SIZE, "The maximum resync rate per second, such as `10 MiB`."),
]);

/// The keys of one server in `per_server`.
static AREA_KEYS: LazyLock<Vec<Key<MirrorAreas>>> =
    LazyLock::new(|| vec![key!(MirrorAreas.data, PATH), key!(MirrorAreas.metadata, PATH)]);

const SIZE: Codec<u64> = Codec {
    input: Input::Text,
    read: |section, key| section.size(key).map(Spanned::into_inner),
    write: |bytes| Item::Value(quoted(&format_size(*bytes))),
};

const SECTOR_SIZE: Codec<u32> = Codec { input: Input::Number, read: sector_size, write: plain };

fn write_per_server(disk: &MirrorDiskConfig) -> Option<Item> {
    let written = |areas| inline(table::entries(&AREA_KEYS, areas, None));
    let servers = disk.per_server.iter();
    Some(Item::Table(servers.map(|(server, areas)| (quoted_key(server.as_str()), written(areas))).collect()))
}

fn write_resync(disk: &MirrorDiskConfig) -> Option<Item> {
    let rates = |of: &MirrorDiskConfig| table::entries(&RESYNC_KEYS, of, None);
    (rates(disk) != rates(&defaults())).then(|| Item::Table(rates(disk)))
}

pub(crate) fn read(section: &Section<'_>) -> MirrorDraft {
    table::read(section, KEYS.iter(), defaults())
}

fn acknowledge(section: &Section<'_>, key: &str, to: &mut MirrorDraft) -> Option<()> {
    let acknowledge = section.choice(key, &ACKNOWLEDGE)?;
    let mut options = to.config.mount_options.iter().flat_map(|options| options.split(','));
    let conflict = match options.find(|option| WITHOUT_BARRIERS.contains(&option.trim())) {
        Some(option) => Some((format!("the mount option `{option}`"), "a file system that sends flushes")),
        // A client that reconnects to the next primary does not repeat its acknowledged writes.
        None => (section.has_key("export_port") && !section.has_key("mount"))
            .then(|| ("a writable `export_port`".to_owned(), "writers that end with their server")),
    };
    if let Some((found, expected)) = conflict.filter(|_| *acknowledge.get_ref() == Acknowledge::Flush) {
        let message = format!("{} would lose committed data at a failover", section.what);
        section
            .report(Code::BadValue, &acknowledge.span(), message)
            .found(format!("`acknowledge = \"flush\"` with {found}"))
            .expected(expected)
            .remedy("remove one of the two");
    }
    to.config.acknowledge = acknowledge.into_inner();
    Some(())
}

fn device(section: &Section<'_>, key: &str) -> Option<PathBuf> {
    let device_path = keys::path(section, key)?;
    let name = device_path.strip_prefix("/dev").ok();
    if name.is_some_and(|name| !name.starts_with("tasuki") && name.components().count() > 0) {
        return Some(device_path);
    }
    section
        .report_value(Code::BadValue, key, "is not a valid device name")
        .found(format!("`{}`", device_path.display()))
        .expected("a path under /dev, such as \"/dev/NMP1\"")
        .remedy("choose an unused name under /dev; /dev/tasuki is created automatically");
    None
}

fn verify_every(section: &Section<'_>, key: &str) -> Option<Duration> {
    let range = types::attribute(key).and_then(|(_, attribute)| attribute.range);
    let every = section.duration_up_to(key, MAX_VERIFY_DAYS)?;
    within_bounds(section, key, &every, range).then_some(every.into_inner())
}

fn sector_size(section: &Section<'_>, key: &str) -> Option<u32> {
    let size = section.integer(key, 512..=4096)?;
    if size.get_ref().is_power_of_two() {
        return Some(size.into_inner());
    }
    section
        .report_value(Code::BadValue, key, "is not a sector size")
        .found(format!("`{}`", size.get_ref()))
        .expected("a power of two")
        .remedy("use 512 or 4096");
    None
}

fn filesystem(section: &Section<'_>, key: &str) -> Option<String> {
    let name = section.string(key)?.into_inner();
    section.choice(key, &FILESYSTEMS)?;
    Some(name)
}

fn initial_mkfs(section: &Section<'_>, key: &str) -> Option<InitialCopy> {
    let value = section.get(key)?;
    let keywords =
        [("true", InitialCopy::Mkfs), ("false", InitialCopy::Copy), (FORCE, InitialCopy::MkfsAnyway)];
    match value.get_ref() {
        DeValue::Boolean(true) => Some(InitialCopy::Mkfs),
        DeValue::Boolean(false) => Some(InitialCopy::Copy),
        DeValue::String(_) => section.choice(key, &keywords).map(Spanned::into_inner),
        _ => section.wrong_type(value, &section.label(key), "`true`, `false` or \"force\""),
    }
}

fn known_equal(section: &Section<'_>, key: &str, to: &mut MirrorDraft) -> Option<()> {
    let equal = section.boolean(key).filter(|equal| *equal.get_ref())?;
    if section.has_key("initial_mkfs") && to.has("initial_mkfs") && to.config.initial != InitialCopy::Copy {
        let message =
            format!("{} cannot both have identical replicas and get a new file system", section.what);
        section
            .report(Code::BadValue, &equal.span(), message)
            .found("`known_equal = true` with `initial_mkfs`")
            .expected("one of the two")
            .remedy("remove `initial_mkfs` if the replicas are identical; otherwise remove `known_equal`");
    }
    to.config.initial = InitialCopy::KnownEqual;
    Some(())
}

fn size_of(section: &Section<'_>, key: &str) -> Option<u64> {
    let size = section.size(key)?;
    let bytes = *size.get_ref();
    if bytes >= MIN_VOLUME_BYTES && bytes.is_multiple_of(MIN_EXTENT_BYTES) {
        return Some(bytes);
    }
    section
        .report_value(Code::BadSize, key, "is not a valid volume size")
        .found(format!("{bytes} bytes"))
        .expected(format!(
            "at least {}, and a multiple of {MIN_EXTENT_BYTES} bytes",
            format_size(MIN_VOLUME_BYTES)
        ))
        .remedy(format!(
            "use \"{}\"",
            format_size((bytes / MIN_EXTENT_BYTES * MIN_EXTENT_BYTES).max(MIN_VOLUME_BYTES))
        ));
    None
}

fn resync(section: &Section<'_>, key: &str, to: &mut MirrorDraft) -> Option<()> {
    let table = section.table(key, "a table { floor = \"10 MiB\", ceiling = \"200 MiB\" }")?;
    let rates = table::read_all(table, &RESYNC_KEYS, defaults());
    let (floor, ceiling) = (rates.config.resync_floor, rates.config.resync_ceiling);
    if rates.has("floor") && rates.has("ceiling") && ceiling != 0 && floor > ceiling {
        let message = format!("{} has a ceiling below its floor", section.label(key));
        section
            .report(Code::BadSize, &rates.value_span("ceiling"), message)
            .found(format!("floor {}, ceiling {}", format_size(floor), format_size(ceiling)))
            .expected("a `ceiling` of at least `floor`; \"0 B\" for none")
            .remedy("raise `ceiling`, or lower `floor`");
    }
    (to.config.resync_floor, to.config.resync_ceiling) = (floor, ceiling);
    Some(())
}

fn per_server(section: &Section<'_>, key: &str, to: &mut MirrorDraft) -> Option<()> {
    let table = section.table(key, "a table { SERVER = { data = \"/dev/…\", metadata = \"/dev/…\" }, … }")?;
    for (server, own) in table.named_tables("a table { data = \"/dev/…\", metadata = \"/dev/…\" }") {
        let usual = MirrorAreas { data: to.config.data.clone(), metadata: to.config.metadata.clone() };
        let areas = table::read_all(own, &AREA_KEYS, usual);
        to.config.per_server.insert(server.get_ref().as_str().into(), areas.config.clone());
        to.parts.push((server, areas));
    }
    Some(())
}
