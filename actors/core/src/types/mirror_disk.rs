//! The `mirror_disk` type: a block device replicated to every server of its group.

use super::{
    CLUSTER, Rank, ResourceType, RunsAs, TypeProperties,
    attribute::{AttributeKind, BOOLEAN, DAY_MS, DURATION, INTEGER, Preset, STRING, attribute},
    unchecked,
};

pub const MIRROR_DISK: &str = "mirror_disk";

pub(super) const TYPE: ResourceType = ResourceType {
    name: MIRROR_DISK,
    base: Some(CLUSTER),
    doc: "a block device replicated to every server of its group",
    facts: TypeProperties {
        rank: Rank::Storage,
        runs_as: RunsAs::Root,
        only_in_groups: true,
        keeps_its_words: false,
        by_table: false,
    },
    check: unchecked,
    attributes: &[
        attribute("data", STRING, "The data area: a block device, or a file.").required(),
        attribute(
            "metadata",
            STRING,
            "The management area: a block device or a file of at least 10 MB, used by nothing else.",
        )
        .required(),
        attribute(
            "size",
            STRING,
            "The size of a data area that is a file, such as `4 GiB`; the file is created if it is missing.",
        ),
        attribute("mount", STRING, "The mount point; without one, programs use the raw device."),
        attribute("filesystem", STRING, "The file system.").default(Preset::Text("ext4")),
        attribute("mount_options", AttributeKind::Names("mount options"), "The mount options.")
            .default(Preset::Text("")),
        attribute(
            "mount_users",
            AttributeKind::Word(&["end", "wait"]),
            "Processes that still use the mount at a stop: end terminates, then kills them; wait waits for \
             them.",
        )
        .default(Preset::Text("end")),
        attribute("fsck", BOOLEAN, "Whether the file system is checked before it is mounted.")
            .default(Preset::Flag(true)),
        attribute(
            "network",
            STRING,
            "The network for replication; by default the first mirror network, or else the first \
             interconnect.",
        ),
        attribute("port", INTEGER, "The TCP port for replication, the same for all disks.")
            .default(Preset::Number(29051))
            .range(1, 65_535),
        attribute(
            "initial_mkfs",
            AttributeKind::Word(&["true", "false", "force"]),
            "Whether the first start creates a file system; only force overwrites one. false keeps and \
             replicates the data.",
        )
        .default(Preset::Text("true")),
        attribute(
            "known_equal",
            BOOLEAN,
            "The replicas are already identical: skip the initial sync, and create no file system.",
        )
        .default(Preset::Flag(false)),
        attribute("automatic", BOOLEAN, "Whether a replica that returns is resynced automatically.")
            .default(Preset::Flag(true)),
        attribute(
            "on_disk_failure",
            AttributeKind::Word(&["diskless", "fail"]),
            "When the local disk fails: diskless continues on the peer's disk; fail returns I/O errors and \
             fails over.",
        )
        .default(Preset::Text("diskless")),
        attribute(
            "acknowledge",
            AttributeKind::Word(&["write", "flush"]),
            "The requests that wait for the secondary: every write, or only flushes and FUA writes.",
        )
        .default(Preset::Text("write")),
        attribute(
            "peer_timeout",
            DURATION,
            "A peer that does not acknowledge a write in this time is dropped; 0 waits as long as it is \
             connected.",
        )
        .default(Preset::Seconds(10))
        .range(0, DAY_MS),
        attribute(
            "disk_timeout",
            DURATION,
            "A disk that takes longer for a request hangs, and is not used if the other replica is in sync; 0 \
             waits for ever.",
        )
        .default(Preset::Seconds(30))
        .range(0, DAY_MS),
        attribute("verify_every", DURATION, "The interval at which the replicas are compared; by default never.")
            .range(1000, 366 * DAY_MS),
        attribute(
            "resync",
            AttributeKind::Table,
            "The resync rate: at least `floor`, at most `ceiling` per second.",
        ),
        attribute(
            "compression",
            AttributeKind::Word(&["none", "lz4", "zstd"]),
            "The compression of replication traffic.",
        )
        .default(Preset::Text("none")),
        attribute(
            "backend",
            AttributeKind::Word(&["auto", "ublk", "nbd", "loop"]),
            "The kernel interface that provides the device; auto: the best available.",
        )
        .default(Preset::Text("auto")),
        attribute("sector_size", INTEGER, "The device's logical sector size: 4096, or 512 for data that needs it.")
            .default(Preset::Number(4096))
            .range(512, 4096),
        attribute(
            "export_port",
            INTEGER,
            "Also exports the volume over NBD with TLS, on this TCP port of the mirror network.",
        )
        .range(1, 65_535),
        attribute("snapshot_directory", STRING, "The directory that stores snapshots; by default the data directory."),
        attribute(
            "snapshot_limit",
            STRING,
            "The most that one snapshot stores, such as `10 GiB`; by default a quarter of the free space.",
        ),
        attribute("snapshot_command", STRING, "A program that takes snapshots in place of the built-in store."),
        attribute("snapshot_before_resync", BOOLEAN, "Whether the target of a resync keeps a snapshot meanwhile.")
            .default(Preset::Flag(false)),
        attribute("device", STRING, "An additional name for its device, besides /dev/tasuki/NAME."),
        attribute(
            "per_server",
            AttributeKind::Table,
            "Different data and management areas for individual servers.",
        ),
        attribute("start_timeout", DURATION, "The timeout for opening, fsck and mount together.")
            .default(Preset::Seconds(300))
            .range(100, DAY_MS),
        attribute("stop_timeout", DURATION, "The timeout for unmounting and closing.")
            .default(Preset::Seconds(60))
            .range(100, DAY_MS),
    ],
};
