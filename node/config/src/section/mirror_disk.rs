//! `type = "mirror_disk"`: a block device that is replicated synchronously between the two servers of its group. Only in a group.

use std::{path::PathBuf, sync::LazyLock, time::Duration};

use tasuki_core::{
    config::{
        Acknowledge, Compression, DeviceBackend, InitialCopy, MIRROR_PORT, MirrorDiskConfig, MountUsers,
        OnDiskFailure,
    },
    registry::Level,
    types,
};
use toml::{Spanned, de::DeValue};

use super::table::{
    self, Codec, FLAG, Key, PATH, TEXT, TIME, choice, key, keyword, pairs, path, plain, text, texts,
};
use crate::{
    draft::{AreasDraft, MirrorDraft, Name},
    form::{Input, choices::one_of},
    problem::Code,
    reader::Section,
    section::{keys, resource_type::within_bounds},
    units::format_size,
    write::{
        Item,
        text::{quoted, quoted_key},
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

type Row = Key<MirrorDiskConfig>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::special("data", Input::Text, "The data area: a block device or a file.")
        .required("data = \"/dev/…\": the partition or file that holds its data").with_writer(|disk| path(&disk.data)),
    Row::special("metadata", Input::Text, "The management area: a dedicated block device or file of at least 10 MB.")
        .required("metadata = \"/dev/…\": a separate partition or file of at least 10 MB")
        .with_writer(|disk| path(&disk.metadata)),
    key!(MirrorDiskConfig.size, Codec { read: |section, _| size_of(section), ..SIZE }, "The size of a data area that is a file; a missing file is created.").default("the existing size"),
    Row::special("per_server", Input::Any, "Per-server overrides of the areas: `{ SERVER = { data = \"…\", metadata = \"…\" } }`.")
        .with_writer(write_per_server),
    key!(MirrorDiskConfig.device, Codec { read: |section, _| device(section), ..PATH }, "An additional name for the device, besides `/dev/tasuki/NAME`."),
    Row::special("mount", Input::Text, "The mount point; without one, programs use the raw device.")
        .default("not mounted").with_writer(|disk| path(disk.mount.as_ref()?)),
    key!(MirrorDiskConfig.filesystem, Codec { read: |section, _| filesystem(section), ..TEXT }, "One of `ext2`, `ext3`, `ext4`, `xfs`, `btrfs` and `reiserfs`."),
    Row::special("mount_options", Input::Names(Vec::new()), "A list of mount options.")
        .with_writer(|disk| texts(&disk.mount_options)),
    key!(MirrorDiskConfig.check as "fsck", FLAG, "Whether the file system is checked before it is mounted."),
    Row::special("initial_mkfs", Input::Any, "At the very first start, `true` creates a file system unless one exists, `\"force\"` overwrites any, and `false` keeps and replicates the existing data.")
        .with_writer(|disk| match disk.initial { InitialCopy::KnownEqual => None, InitialCopy::MkfsAnyway => text(FORCE), other => Some(plain(&(other == InitialCopy::Mkfs))) }),
    Row::special("known_equal", Input::Flag, "The replicas are already identical: no file system is created and the initial sync is skipped.")
        .with_writer(|disk| Some(plain(&(disk.initial == InitialCopy::KnownEqual)))),
    Row::special("network", Input::Text, "The network for replication.")
        .default("the first with `use = \"mirror\"`, or else the first interconnect")
        .with_writer(|disk| text(disk.network.as_ref()?)),
    Row::special("port", Input::Number, "The replication port, the same for all mirrored disks.")
        .with_writer(|disk| Some(plain(&disk.port))),
    key!(MirrorDiskConfig.automatic, FLAG, "Whether a returning replica is resynced automatically."),
    Row::special("resync", Input::Any, "The minimum and maximum resync rate per second: `{ floor, ceiling }`.")
        .default("10 MiB, no limit").with_writer(write_resync),
    key!(MirrorDiskConfig.on_disk_failure, choice!(ON_DISK_FAILURE), "If the local disk fails, `diskless` continues on the peer's replica, and `fail` fails the I/O and moves the group."),
    Row::special("acknowledge", one_of(&ACKNOWLEDGE), "The requests that wait for the secondary: every `write`, or only a [`flush`](disks/mirror.md#acknowledge-at-the-flush) or FUA write.")
        .since(Level::WRITE_CACHE).with_writer(|disk| Some(keyword(&ACKNOWLEDGE, disk.acknowledge))),
    key!(MirrorDiskConfig.peer_timeout, TIMEOUT, "A peer that does not acknowledge a write for this long is dropped. `0s` waits as long as the connection is up."),
    key!(MirrorDiskConfig.disk_timeout, TIMEOUT, "A disk that takes longer for a request [hangs](disks/mirror-drives.md#slow-and-hung-drives), and is not used if the other replica is in sync. `0s` waits for ever.").since(Level::INTEGRITY),
    key!(MirrorDiskConfig.verify_every, Codec { read: |section, _| verify_every(section), ..TIME }, "The interval at which the replicas are compared, from `1s` to `366d`, for example `30d`.").default("never").since(Level::INTEGRITY),
    key!(MirrorDiskConfig.compression, choice!(COMPRESSION), "One of `none`, `lz4` and `zstd`."),
    key!(MirrorDiskConfig.backend, choice!(BACKENDS), "The kernel interface that provides the device: `auto`, `ublk`, `nbd` or `loop`."),
    key!(MirrorDiskConfig.sector_size, SECTOR_SIZE, "The device's logical sector size in bytes. Use 512 for [data that was created on such a disk](disks/mirror.md#keep-existing-data).").since(Level::RECIPES),
    Row::special("export_port", Input::Number, "Also exports the volume over NBD with TLS, on this port of the replication network.")
        .default("not exported").with_writer(|disk| Some(plain(&disk.export_port?))),
    key!(MirrorDiskConfig.snapshots.directory as "snapshot_directory", PATH, "The directory that stores [snapshots](disks/mirror-snapshots.md).").default("the data directory").since(Level::REPLICAS),
    key!(MirrorDiskConfig.snapshots.limit as "snapshot_limit", SIZE, "The most that one snapshot stores; beyond that it ends.").default("a quarter of the free space").since(Level::REPLICAS),
    key!(MirrorDiskConfig.snapshots.command as "snapshot_command", PATH, "A program that takes snapshots in place of the built-in store, for LVM, ZFS or reflinks.").since(Level::REPLICAS),
    key!(MirrorDiskConfig.snapshots.before_resync as "snapshot_before_resync", FLAG, "The target of a resync keeps a snapshot until it is consistent again.").since(Level::REPLICAS),
    key!(MirrorDiskConfig.start_timeout, TIMEOUT, "The timeout for opening, checking and mounting."),
    key!(MirrorDiskConfig.stop_timeout, TIMEOUT, "The timeout for unmounting."),
    key!(MirrorDiskConfig.mount_users, choice!(MOUNT_USERS), "For processes that still use the mount at unmount (a shell, a backup), `end` terminates and then kills them, and `wait` waits and fails the stop if they remain.").since(Level::PATIENCE),
]);

const SIZE: Codec<u64> = Codec {
    input: Input::Text,
    read: |section, key| section.size(key).map(Spanned::into_inner),
    write: |bytes| Item::Value(quoted(&format_size(*bytes))),
};
const TIMEOUT: Codec<Duration> = Codec {
    input: Input::Time,
    read: |section, key| keys::time(section, key).map(Spanned::into_inner),
    write: TIME.write,
};
const SECTOR_SIZE: Codec<u32> =
    Codec { input: Input::Number, read: |section, _| sector_size(section), write: plain };

fn write_per_server(disk: &MirrorDiskConfig) -> Option<Item> {
    let entries = disk.per_server.iter().map(|(server, areas)| {
        let areas = pairs([("data", areas.data.display()), ("metadata", areas.metadata.display())])?;
        Some((quoted_key(server.as_str()), areas.render()))
    });
    entries.collect::<Option<_>>().map(Item::Table)
}

fn write_resync(disk: &MirrorDiskConfig) -> Option<Item> {
    let rates = |of: &MirrorDiskConfig| [("floor", of.resync_floor), ("ceiling", of.resync_ceiling)];
    pairs(rates(disk).map(|(key, bytes)| (key, format_size(bytes))))
        .filter(|_| rates(disk) != rates(&defaults()))
}

pub(crate) fn read(section: &Section<'_>) -> MirrorDraft {
    let mut config = defaults();
    table::read(section, KEYS.iter(), &mut config);
    let (floor, ceiling) = resync(section);
    config.resync_floor = floor.unwrap_or(config.resync_floor);
    config.resync_ceiling = ceiling.unwrap_or(config.resync_ceiling);
    config.mount_options = keys::mount_options(section);
    config.initial = initial_copy(section);
    config.acknowledge = acknowledge(section, &config.mount_options).unwrap_or_default();
    MirrorDraft {
        config,
        data: keys::path(section, "data"),
        metadata: keys::path(section, "metadata"),
        per_server: per_server(section),
        mount: keys::mount(section),
        network: section.string("network"),
        port: tcp_port(section, "port").unwrap_or_else(|| Spanned::new(section.span.clone(), MIRROR_PORT)),
        export_port: tcp_port(section, "export_port"),
        span: section.span.clone(),
    }
}

fn acknowledge(section: &Section<'_>, mount_options: &[String]) -> Option<Acknowledge> {
    let acknowledge = section.choice("acknowledge", &ACKNOWLEDGE)?;
    let mut options = mount_options.iter().flat_map(|options| options.split(','));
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
    Some(acknowledge.into_inner())
}

fn device(section: &Section<'_>) -> Option<PathBuf> {
    let device_path = keys::path(section, "device")?;
    let name = device_path.get_ref().strip_prefix("/dev").ok();
    if name.is_some_and(|name| !name.starts_with("tasuki") && name.components().count() > 0) {
        return Some(device_path.into_inner());
    }
    section
        .report_value(Code::BadValue, "device", "is not a valid device name")
        .found(format!("`{}`", device_path.get_ref().display()))
        .expected("a path under /dev, such as \"/dev/NMP1\"")
        .remedy("choose an unused name under /dev; /dev/tasuki is created automatically");
    None
}

fn verify_every(section: &Section<'_>) -> Option<Duration> {
    let key = "verify_every";
    let range = types::attribute(key).and_then(|(_, attribute)| attribute.range);
    let every = section.duration_up_to(key, MAX_VERIFY_DAYS)?;
    within_bounds(section, key, &every, range).then_some(every.into_inner())
}

fn sector_size(section: &Section<'_>) -> Option<u32> {
    let size = section.integer("sector_size", 512..=4096)?;
    if size.get_ref().is_power_of_two() {
        return Some(size.into_inner());
    }
    section
        .report_value(Code::BadValue, "sector_size", "is not a sector size")
        .found(format!("`{}`", size.get_ref()))
        .expected("a power of two")
        .remedy("use 512 or 4096");
    None
}

fn filesystem(section: &Section<'_>) -> Option<String> {
    let name = section.string("filesystem")?.into_inner();
    section.choice("filesystem", &FILESYSTEMS)?;
    Some(name)
}

/// `initial_mkfs` and `known_equal` together.
fn initial_copy(section: &Section<'_>) -> InitialCopy {
    let equal = section.boolean("known_equal").filter(|equal| *equal.get_ref());
    let mkfs = section.get("initial_mkfs").and_then(|value| match value.get_ref() {
        DeValue::Boolean(true) => Some(InitialCopy::Mkfs),
        DeValue::Boolean(false) => Some(InitialCopy::Copy),
        DeValue::String(_) => {
            let keywords =
                [("true", InitialCopy::Mkfs), ("false", InitialCopy::Copy), (FORCE, InitialCopy::MkfsAnyway)];
            section.choice("initial_mkfs", &keywords).map(Spanned::into_inner)
        }
        _ => section.wrong_type(value, &section.label("initial_mkfs"), "`true`, `false` or \"force\""),
    });
    let Some(equal) = equal else { return mkfs.unwrap_or_default() };
    if section.has_key("initial_mkfs") && !matches!(mkfs, None | Some(InitialCopy::Copy)) {
        let message =
            format!("{} cannot both have identical replicas and get a new file system", section.what);
        section
            .report(Code::BadValue, &equal.span(), message)
            .found("`known_equal = true` with `initial_mkfs`")
            .expected("one of the two")
            .remedy("remove `initial_mkfs` if the replicas are identical; otherwise remove `known_equal`");
    }
    InitialCopy::KnownEqual
}

fn size_of(section: &Section<'_>) -> Option<u64> {
    let size = section.size("size")?;
    let bytes = *size.get_ref();
    if bytes >= MIN_VOLUME_BYTES && bytes.is_multiple_of(MIN_EXTENT_BYTES) {
        return Some(bytes);
    }
    section
        .report_value(Code::BadSize, "size", "is not a valid volume size")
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

fn resync(section: &Section<'_>) -> (Option<u64>, Option<u64>) {
    let Some(table) = section.table("resync", "a table { floor = \"10 MiB\", ceiling = \"200 MiB\" }") else {
        return (None, None);
    };
    let (floor, ceiling) = (table.size("floor"), table.size("ceiling"));
    if let (Some(floor), Some(ceiling)) = (&floor, &ceiling)
        && *ceiling.get_ref() != 0
        && floor.get_ref() > ceiling.get_ref()
    {
        let message = format!("{} has a ceiling below its floor", section.label("resync"));
        section
            .report(Code::BadSize, &ceiling.span(), message)
            .found(format!(
                "floor {}, ceiling {}",
                format_size(*floor.get_ref()),
                format_size(*ceiling.get_ref())
            ))
            .expected("a `ceiling` of at least `floor`; \"0 B\" for none")
            .remedy("raise `ceiling`, or lower `floor`");
    }
    table.finish();
    (floor.map(Spanned::into_inner), ceiling.map(Spanned::into_inner))
}

fn per_server(section: &Section<'_>) -> Vec<(Name, AreasDraft)> {
    let example = "a table { SERVER = { data = \"/dev/…\", metadata = \"/dev/…\" }, … }";
    let Some(table) = section.table("per_server", example) else { return Vec::new() };
    let mut found = Vec::new();
    for (server, value) in table.entries() {
        let what = format!("`{}` in {}", server.get_ref(), table.what);
        let DeValue::Table(own) = value.get_ref() else {
            let expected = "a table { data = \"/dev/…\", metadata = \"/dev/…\" }";
            let _: Option<()> = table.wrong_type(value, &what, expected);
            continue;
        };
        let own = Section::new(section.reading, what, server.span(), own);
        let areas = AreasDraft { data: keys::path(&own, "data"), metadata: keys::path(&own, "metadata") };
        own.finish();
        found.push((server, areas));
    }
    found
}

fn tcp_port(section: &Section<'_>, key: &str) -> Option<Spanned<u16>> {
    let range = types::attribute(key).and_then(|(_, attribute)| attribute.range);
    let (least, most) = range.unwrap_or((1, i64::from(u16::MAX)));
    let port =
        section.integer(key, u32::try_from(least).unwrap_or(1)..=u32::try_from(most).unwrap_or(65_535))?;
    Some(Spanned::new(port.span(), u16::try_from(*port.get_ref()).ok()?))
}
