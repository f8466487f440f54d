//! The `disk` type: a shared block device, mounted on its group's owner. Mounting it on two servers at once
//! would destroy it, so a takeover waits until a fencing device confirms that the old owner cannot write
//! (R37).

use std::path::{Path, PathBuf};

use super::{
    CLUSTER, Fault, Rank, ResourceType, RunsAs, TypeProperties, ValidationContext,
    attribute::{AttributeKind, BOOLEAN, DAY_MS, DURATION, Preset, attribute},
};
use crate::{
    config::{ClusterSettings, FenceKind, HeartbeatPath, TypedConfig, Value},
    ids::{FenceName, ServerName},
};

pub const DISK: &str = "disk";

pub(super) const TYPE: ResourceType = ResourceType {
    name: DISK,
    base: Some(CLUSTER),
    doc: "a shared disk, mounted where its group runs",
    facts: TypeProperties {
        rank: Rank::Storage,
        runs_as: RunsAs::Root,
        only_in_groups: true,
        keeps_its_words: false,
        by_table: true,
    },
    check,
    attributes: &[
        attribute(
            "device",
            AttributeKind::Path,
            "The block device: the same disk on every server of its group.",
        )
        .required()
        .per_server(),
        attribute("mount", AttributeKind::Path, "The mount point.").required(),
        attribute(
            "filesystem",
            AttributeKind::Word(&["ext4", "ext3", "ext2", "xfs", "btrfs"]),
            "Its file system type. Tasuki never creates the file system.",
        )
        .default(Preset::Text("ext4")),
        attribute("mount_options", AttributeKind::Names("mount options"), "The mount options."),
        attribute("fsck", BOOLEAN, "Whether the file system is checked before it is mounted.")
            .default(Preset::Flag(true)),
        attribute(
            "mount_users",
            AttributeKind::Word(&["end", "wait"]),
            "Processes that still use the mount at a stop: end terminates, then kills them; wait waits for \
             them.",
        )
        .default(Preset::Text("end")),
        attribute("start_timeout", DURATION, "The timeout for fsck and mount together.")
            .default(Preset::Seconds(300))
            .range(100, DAY_MS),
        attribute("stop_timeout", DURATION, "The timeout for unmounting.")
            .default(Preset::Seconds(60))
            .range(100, DAY_MS),
    ],
};

/// The block device of a `disk`; `None` for other types.
pub(super) fn device(typed: &TypedConfig) -> Option<PathBuf> {
    typed.path("device").filter(|_| typed.name.as_str() == TYPE.name).map(Path::to_owned)
}

fn check(given: &ValidationContext<'_>) -> Vec<Fault> {
    check_fencing(given, "device", device)
        .into_iter()
        .chain(check_conflicts(given))
        .chain(check_quorum_loss(given))
        .collect()
}

/// Processes that are frozen or keep reading after lease expiry would keep the disk mounted.
fn check_quorum_loss(given: &ValidationContext<'_>) -> Option<Fault> {
    given.group.on_quorum_loss.spares_programs().then(|| Fault {
        attribute: "mount",
        message: format!("disk {} would stay mounted when its server has lost its lease", given.name),
        found: "`on_quorum_loss` of its group, which leaves programs using it".to_owned(),
        expected: "on_quorum_loss = \"isolate\", which is the default, or \"stop\"".to_owned(),
        remedy: "remove `on_quorum_loss` or the disk from the group".to_owned(),
    })
}

/// Requires fencing for every server of the group, so that none can still write to the disk when another
/// mounts it. `device` extracts the disk's path from one server's values, if that server mounts one.
pub(super) fn check_fencing(
    given: &ValidationContext<'_>,
    attribute: &'static str,
    device: fn(&TypedConfig) -> Option<PathBuf>,
) -> Option<Fault> {
    let servers = &given.group.servers;
    let devices = servers.iter().filter_map(|server| Some((server, device(&given.typed.on(server))?)));
    let open: Vec<_> = devices
        .filter(|(server, device)| servers.len() > 1 && !is_protected(given, server, device))
        .collect();
    let (_, device) = open.first()?;
    // A reservation needs the path, which differs from the tag or option that an agent is given.
    let is_as_written = given
        .typed
        .per_server
        .values()
        .chain([&given.typed.values])
        .flatten()
        .any(|(_, value)| matches!(value, Value::String(text) if Path::new(text) == device));
    let device = if is_as_written { "this device".to_owned() } else { format!("`{}`", device.display()) };
    let open: Vec<&str> = open.iter().map(|(server, _)| server.as_str()).collect();
    let name = given.name;
    Some(Fault {
        attribute,
        message: format!(
            "disk {name} could be mounted on two servers at once, which destroys its file system"
        ),
        found: format!(
            "no fencing that stops {} from writing before another server takes the disk",
            open.join(", ")
        ),
        expected:
            "for each of its servers a `fence` that turns it off or resets it, or a reservation of this disk"
                .to_owned(),
        remedy: format!(
            "add a [[fence]] with kind = \"reservation\" and {device}, or one that turns servers off"
        ),
    })
}

/// Refuses a device or mount point that something else uses on the same server.
fn check_conflicts(given: &ValidationContext<'_>) -> Option<Fault> {
    let settings = &given.config.settings;
    let fault = |attribute, found: String| Fault {
        attribute,
        message: format!("`{attribute}` of disk {} is in use by something else", given.name),
        found,
        expected: "a device and a mount point of its own".to_owned(),
        remedy: "change it for one of the two".to_owned(),
    };
    let beats = settings.heartbeats.iter().filter_map(|path| match path {
        HeartbeatPath::Disk { device } => Some(device),
        _ => None,
    });
    for server in &given.group.servers {
        let own = given.typed.on(server);
        let (device, mount) = (own.path("device"), own.path("mount"));
        if let Some(file) =
            settings.votes.files.iter().chain(beats.clone()).find(|file| Some(file.as_path()) == device)
        {
            return Some(fault(
                "device",
                format!("`{}`, on which servers vote or send heartbeats", file.display()),
            ));
        }
        let groups = given.config.groups.values().filter(|group| group.servers.contains(server));
        // Report a clash once, on the resource with the later name.
        let others = groups.flat_map(|group| &group.resources).filter(|(name, _)| *name < given.name);
        for (name, other) in others {
            let kind = other.kind.on(server);
            let devices = kind.shared_devices().any(|one| Some(Path::new(one.as_str())) == device);
            if devices || (mount.is_some() && kind.mount() == mount) {
                let attribute = if devices { "device" } else { "mount" };
                return Some(fault(attribute, format!("`{}`, which {name} also uses", own.text(attribute))));
            }
        }
    }
    None
}

/// Whether every fencing level of the server cuts off its writes to the disk.
fn is_protected(given: &ValidationContext<'_>, server: &ServerName, device: &Path) -> bool {
    let Some(config) = given.config.servers.get(server) else { return true }; // reported as unknown
    let ends = |fence: &FenceName| {
        given.config.settings.fences.get(fence).is_some_and(|it| cuts_off(&it.kind, device))
    };
    !config.fencing.is_empty() && config.fencing.iter().all(|level| level.iter().any(ends))
}

/// Whether one of a server's fencing levels has nothing but its watchdog to cut off its writes to a disk. Its guard must
/// then let the machine be reset if it still holds that disk after its lease. `apply` uses this, so a change needs a level.
#[must_use]
pub fn relies_on_watchdog(settings: &ClusterSettings, levels: &[Vec<FenceName>], device: &Path) -> bool {
    levels.iter().any(|level| {
        let kinds = level.iter().filter_map(|fence| Some(&settings.fences.get(fence)?.kind));
        let mut effective = kinds.filter(|kind| cuts_off(kind, device)).peekable();
        effective.peek().is_some() && effective.all(|kind| *kind == FenceKind::Watchdog)
    })
}

fn cuts_off(fence: &FenceKind, device: &Path) -> bool {
    match fence {
        FenceKind::Agent { .. } | FenceKind::Script { .. } | FenceKind::Watchdog => true,
        FenceKind::Reservation { devices } => devices.iter().any(|one| one == device),
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, time::Duration};

    use super::*;
    use crate::config::{
        ClusterConfig, ClusterSettings, FenceConfig, GroupConfig, ResourceConfig, ResourceKind, ServerConfig,
        TypedConfig, Value,
    };

    fn disk(device: &str, mount: &str) -> ResourceConfig {
        let values = [("device", device), ("mount", mount)];
        let values = values.map(|(name, value)| (name.to_owned(), Value::String(value.to_owned())));
        ResourceConfig::of(ResourceKind::Typed(TypedConfig {
            name: "disk".into(),
            values: values.into(),
            per_server: BTreeMap::from([(
                "lala".into(),
                BTreeMap::from([("device".to_owned(), Value::String("/dev/sdc".to_owned()))]),
            )]),
        }))
    }

    /// Group `db` with disk `data`, on /dev/sdb of kiki and /dev/sdc of lala; each server has these levels of
    /// fencing devices.
    fn config(levels: &[&[&str]], devices: &[&str]) -> ClusterConfig {
        let fence = |kind| FenceConfig {
            comment: String::new(),
            kind,
            ports: BTreeMap::new(),
            timeout: Duration::from_secs(1),
            retries: 0,
            delay: Duration::ZERO,
        };
        let reservation = FenceKind::Reservation { devices: devices.iter().map(Into::into).collect() };
        let server = |number| ServerConfig {
            attributes: Default::default(),
            role: Default::default(),
            domain: None,
            fencing: levels.iter().map(|level| level.iter().map(|name| (*name).into()).collect()).collect(),
            number,
            comment: String::new(),
            addresses: BTreeMap::new(),
        };
        let resources = BTreeMap::from([("data".into(), disk("/dev/sdb", "/srv"))]);
        let servers = vec!["kiki".into(), "lala".into()];
        ClusterConfig {
            settings: ClusterSettings {
                fences: BTreeMap::from([
                    ("off".into(), fence(FenceKind::Watchdog)),
                    ("pr".into(), fence(reservation)),
                ]),
                startup_wait: Duration::ZERO,
                ..ClusterSettings::new("test")
            },
            servers: BTreeMap::from([("kiki".into(), server(1)), ("lala".into(), server(2))]),
            groups: BTreeMap::from([(
                "db".into(),
                GroupConfig { servers, resources, ..GroupConfig::default() },
            )]),
            types: BTreeMap::new(),
            pools: BTreeMap::new(),
            resources: BTreeMap::new(),
            monitors: BTreeMap::new(),
        }
    }

    fn found(config: &ClusterConfig) -> Vec<String> {
        let members =
            config.groups.values().flat_map(|group| group.resources.iter().map(move |one| (group, one)));
        let faults = members.flat_map(|(group, (name, resource))| match &resource.kind {
            ResourceKind::Typed(typed) => check(&ValidationContext { config, group, name, typed }),
            _ => Vec::new(),
        });
        faults.map(|fault| format!("{}: {}", fault.attribute, fault.found)).collect()
    }

    #[test]
    fn r37_a_disk_needs_an_end_of_writing_for_every_server_and_whichever_level_succeeds() {
        let open = |who: &str| {
            vec![format!(
                "device: no fencing that stops {who} from writing before another server takes the disk"
            )]
        };
        assert_eq!(found(&config(&[], &[])), open("kiki, lala"));
        assert_eq!(found(&config(&[&["off"]], &[])), Vec::<String>::new());
        assert_eq!(found(&config(&[&["pr"]], &["/dev/sdb", "/dev/sdc"])), Vec::<String>::new());
        assert_eq!(found(&config(&[&["pr"]], &["/dev/sdb"])), open("lala"), "another disk is reserved there");
        assert_eq!(
            found(&config(&[&["off"], &["pr"]], &[])),
            open("kiki, lala"),
            "the second level protects nothing"
        );
        assert_eq!(found(&config(&[&["off", "pr"]], &[])), Vec::<String>::new());
        let mut alone = config(&[], &[]);
        alone.groups.values_mut().for_each(|group| group.servers.truncate(1));
        assert_eq!(found(&alone), Vec::<String>::new(), "nobody takes over");
        let mut frozen = config(&[&["off"]], &[]);
        frozen.groups.values_mut().for_each(|group| group.on_quorum_loss = crate::config::QuorumLoss::Freeze);
        assert_eq!(found(&frozen), ["mount: `on_quorum_loss` of its group, which leaves programs using it"]);
    }

    #[test]
    fn r37_a_reset_is_needed_only_where_a_level_has_nothing_else_for_the_disk() {
        let relies = |levels: &[&[&str]], reserved| {
            let config = config(levels, &[reserved]);
            relies_on_watchdog(
                &config.settings,
                &config.servers[&"kiki".into()].fencing,
                Path::new("/dev/sdb"),
            )
        };
        assert!(relies(&[&["pr"], &["off"]], "/dev/sdb") && relies(&[&["pr", "off"]], "/dev/sdx"));
        assert!(
            !relies(&[&["pr", "off"]], "/dev/sdb")
                && !relies(&[&["pr"]], "/dev/sdx")
                && !relies(&[], "/dev/sdb")
        );
    }

    /// The remedies for a `Filesystem` agent with this `device`, and another on lala.
    fn agent_remedies(config: &ClusterConfig, device: &str, on_lala: Option<&str>) -> Vec<String> {
        let values = |device: &str| {
            BTreeMap::from([("parameters.device".to_owned(), Value::String(device.to_owned()))])
        };
        let per_server = on_lala.map(|device| ("lala".into(), values(device))).into_iter().collect();
        let typed =
            TypedConfig { name: "ocf:heartbeat:Filesystem".into(), values: values(device), per_server };
        let given = ValidationContext {
            config,
            group: &config.groups[&"db".into()],
            name: &"fs".into(),
            typed: &typed,
        };
        (crate::types::ocf::TYPE.check)(&given).into_iter().map(|fault| fault.remedy).collect()
    }

    #[test]
    fn r37_an_agent_needs_fencing_however_it_names_its_disk() {
        let link = "/dev/disk/by-label/db";
        let remedy = |device| {
            [format!(
                "add a [[fence]] with kind = \"reservation\" and {device}, or one that turns servers off"
            )]
        };
        let (unfenced, reserved) = (config(&[], &[]), config(&[&["pr"]], &[link]));
        assert_eq!(agent_remedies(&unfenced, link, None), remedy("this device"));
        for device in ["LABEL=db", "-L db", "--label=\"db\""] {
            assert_eq!(
                agent_remedies(&unfenced, device, None),
                remedy("`/dev/disk/by-label/db`"),
                "{device}"
            );
            assert_eq!(agent_remedies(&reserved, device, None), [""; 0], "{device}");
            assert_eq!(agent_remedies(&config(&[&["off"]], &[]), device, None), [""; 0], "{device}");
        }
        assert_eq!(agent_remedies(&reserved, "UUID=db", None), remedy("`/dev/disk/by-uuid/db`"));
        assert_eq!(agent_remedies(&unfenced, "nas:/db", None), [""; 0]);
    }

    #[test]
    fn r37_a_disk_that_only_an_override_names_needs_fencing_too() {
        assert_eq!(agent_remedies(&config(&[], &[]), "nas:/db", Some("/dev/sdb")).len(), 1);
        assert_eq!(agent_remedies(&config(&[&["pr"]], &["/dev/sdb"]), "/dev/sdb", Some("nas:/db")), [""; 0]);
    }

    #[test]
    fn a_device_or_directory_is_for_one_disk() {
        let mut config = config(&[&["off"]], &[]);
        let mut other = GroupConfig { servers: vec!["lala".into()], ..GroupConfig::default() };
        other.resources.insert("more".into(), disk("/dev/sdx", "/mnt"));
        config.groups.insert("web".into(), other.clone());
        assert_eq!(found(&config), ["device: `/dev/sdc`, which data also uses"]);
        other.servers = vec!["kiki".into()];
        other.resources.insert("more".into(), disk("/dev/sdx", "/srv"));
        config.groups.insert("web".into(), other);
        assert_eq!(found(&config), ["mount: `/srv`, which data also uses"]);
        config.groups.remove(&"web".into());
        config.settings.heartbeats.push(HeartbeatPath::Disk { device: "/dev/sdb".into() });
        assert_eq!(found(&config), ["device: `/dev/sdb`, on which servers vote or send heartbeats"]);
    }
}
