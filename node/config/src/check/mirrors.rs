//! Checks mirrored disks: the number of servers, unique areas, mount points and ports, and that no voting
//! file is on one (R18).

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use tasuki_core::internal::replica_sets::MAX_REPLICAS;
use toml::Spanned;

use super::references::{DefinedNames, check_per_server};
use crate::{
    draft::{Draft, GroupDraft, KindDraft, MirrorDraft, Name},
    problem::Code,
    source::{Reading, Span},
};

/// The web manager's default port.
pub(crate) const WEB_PORT: u16 = 29003;

pub(crate) fn check(reading: &Reading, draft: &Draft) {
    let mut taken = BTreeMap::new();
    for (group, name, disk) in disks(draft) {
        check_replica_count(reading, group, name, disk);
        check_areas(reading, draft, group, name, disk, &mut taken);
        check_network(reading, draft, group, name, disk);
    }
    check_mounts(reading, draft);
    check_ports(reading, draft);
    check_voting_files(reading, draft);
}

fn disks(draft: &Draft) -> impl Iterator<Item = (&GroupDraft, &str, &MirrorDraft)> {
    draft.groups.iter().flat_map(|group| {
        let members = group.parts.resources.iter();
        members.filter_map(move |member| match &member.parts.kind {
            Some(KindDraft::MirrorDisk(disk)) => Some((group, member.label(), &**disk)),
            _ => None,
        })
    })
}

fn check_replica_count(reading: &Reading, group: &GroupDraft, name: &str, disk: &MirrorDraft) {
    let servers = group.names("servers").len();
    if servers == 0 || (2..=MAX_REPLICAS).contains(&servers) {
        return; // without servers at all: that has been reported
    }
    let found = if servers == 1 { "one server".to_owned() } else { format!("{servers} servers") };
    let message = format!("mirrored disk {name} needs two or three servers in group {}", group.label());
    reading
        .report(Code::MirrorCopies, &disk.span, message)
        .found(found)
        .expected("two or three servers, one for each replica")
        .remedy(if servers == 1 {
            "add a second server to `servers` of the group, or use a disk that is not mirrored"
        } else {
            "keep at most three servers in the group: a disk has at most three replicas"
        });
}

/// One use of a path on one server.
struct AreaUse {
    what: String,
    span: Span,
}

type UsedAreas = BTreeMap<(String, PathBuf), AreaUse>;

fn check_areas(
    reading: &Reading,
    draft: &Draft,
    group: &GroupDraft,
    name: &str,
    disk: &MirrorDraft,
    taken: &mut UsedAreas,
) {
    let servers = DefinedNames::servers(draft);
    for (server, _) in &disk.parts {
        check_per_server(reading, &servers, group, name, server, "which has no replica of it");
    }
    let mut reported: Vec<Span> = Vec::new();
    for server in group.names("servers") {
        let own = disk.parts.iter().find(|(of, _)| of.get_ref() == server.get_ref()).map(|(_, own)| own);
        for (area_kind, key) in [("data area", "data"), ("management area", "metadata")] {
            let Some(path) = &own.and_then(|own| own.path(key)).or_else(|| disk.path(key)) else { continue };
            let this = format!("the {area_kind} of {name}");
            let key = (server.get_ref().clone(), path.get_ref().clone());
            if let Some(first) = taken.get(&key) {
                if !reported.contains(&path.span()) {
                    reported.push(path.span());
                    report_shared_area(reading, path, &this, first, server);
                }
                continue;
            }
            let below = disk.config.mount.as_ref().filter(|mount| path.get_ref().starts_with(mount));
            if let Some(mount) = below
                && !reported.contains(&path.span())
            {
                reported.push(path.span());
                report_area_on_own_mount(reading, path, &this, mount);
            }
            taken.insert(key, AreaUse { what: this, span: path.span() });
        }
    }
}

fn report_shared_area(
    reading: &Reading,
    path: &Spanned<PathBuf>,
    this: &str,
    first: &AreaUse,
    server: &Name,
) {
    let message = format!("{this} is also {} on {}", first.what, server.get_ref());
    reading
        .report(Code::MirrorArea, &path.span(), message)
        .found(format!(
            "`{}`, first used{}",
            path.get_ref().display(),
            reading.source.line_suffix(&first.span)
        ))
        .expected("an area that nothing else uses")
        .remedy("give each area its own partition or file; a management area needs 10 MB");
}

fn report_area_on_own_mount(reading: &Reading, path: &Spanned<PathBuf>, this: &str, mount: &Path) {
    reading
        .report(Code::MirrorArea, &path.span(), format!("{this} would be stored on the mirrored disk itself"))
        .found(format!("`{}`, under its own mount point `{}`", path.get_ref().display(), mount.display()))
        .expected("a path that exists before the disk is mounted")
        .remedy("choose a path outside the mount point");
}

/// The replication network must exist, and every server with a replica must have an address on it.
fn check_network(reading: &Reading, draft: &Draft, group: &GroupDraft, name: &str, disk: &MirrorDraft) {
    let Some(network) = disk.text("network") else { return };
    let networks = DefinedNames::new("network", draft.networks.iter().map(|network| network.name.as_ref()));
    networks.check_defined(reading, network, &format!("`network` of {name} names"));
    if !networks.contains(network) {
        return;
    }
    let lacks_address = |server: &&Name| {
        let own = draft
            .servers
            .iter()
            .find(|one| one.is_named(server.get_ref()) && !one.parts.addresses.is_empty());
        own.is_some_and(|own| own.parts.addresses.iter().all(|(on, _)| on.get_ref() != network.get_ref()))
    };
    let Some(server) = group.names("servers").iter().find(lacks_address) else { return };
    let message = format!(
        "server {} has a replica of {name}, but no address on network {}",
        server.get_ref(),
        network.get_ref()
    );
    reading
        .report(Code::MirrorCopies, &network.span(), message)
        .found(format!("`{}`", network.get_ref()))
        .expected("a network on which every server of its group has an address")
        .remedy(format!("add {} = \"ADDRESS\" to the addresses of {}", network.get_ref(), server.get_ref()));
}

/// Reports two disks with one mount point and a server in common.
fn check_mounts(reading: &Reading, draft: &Draft) {
    let mut seen: Vec<(&GroupDraft, &str, Spanned<PathBuf>)> = Vec::new();
    for (group, name, disk) in disks(draft) {
        let Some(mount) = disk.path("mount") else { continue };
        let shares = |other: &&GroupDraft| {
            other
                .names("servers")
                .iter()
                .any(|one| group.names("servers").iter().any(|own| own.get_ref() == one.get_ref()))
        };
        let first = seen.iter().find(|(other, _, at)| at.get_ref() == mount.get_ref() && shares(other));
        if let Some((_, first, at)) = first {
            reading
                .report(
                    Code::MirrorArea,
                    &mount.span(),
                    format!("{name} has the same mount point as {first}"),
                )
                .found(format!(
                    "`{}`, first{}",
                    mount.get_ref().display(),
                    reading.source.line_suffix(&at.span())
                ))
                .expected("a unique mount point")
                .remedy("change one of the two mount points");
        }
        seen.push((group, name, mount));
    }
}

/// All mirrored disks share one replication port, which nothing else may use.
fn check_ports(reading: &Reading, draft: &Draft) {
    let Some(cluster) = &draft.cluster else { return };
    let mut used: BTreeMap<u16, String> = BTreeMap::from([
        (cluster.config.port, "the cluster API".to_owned()),
        (cluster.config.heartbeat_port, "heartbeats".to_owned()),
        (WEB_PORT, "the web manager".to_owned()),
    ]);
    used.extend(draft.telemetry.metrics.as_ref().map(|metrics| (metrics.port, "metrics".to_owned())));
    let mut common: Option<(u16, &str)> = None;
    for (_, name, disk) in disks(draft) {
        let port = disk.config.port;
        match common {
            Some((first, of)) if first != port => {
                let message = format!("{name} and {of} have different replication ports");
                reading
                    .report(Code::MirrorPort, &disk.value_span("port"), message)
                    .found(format!("{port}, and {first} for {of}"))
                    .expected("one port for all mirrored disks")
                    .remedy(format!("set `port = {first}` on both, or remove the key"));
            }
            Some(_) => {}
            None => {
                check_port_unused(reading, &used, port, &disk.value_span("port"), name);
                common = Some((port, name));
                used.insert(port, "replication".to_owned());
            }
        }
    }
    for (_, name, disk) in disks(draft) {
        let Some(port) = disk.config.export_port else { continue };
        check_port_unused(reading, &used, port, &disk.value_span("export_port"), name);
        used.insert(port, format!("the export of {name}"));
    }
}

fn check_port_unused(reading: &Reading, used: &BTreeMap<u16, String>, port: u16, span: &Span, name: &str) {
    let Some(by) = used.get(&port) else { return };
    reading
        .report(Code::MirrorPort, span, format!("a port of {name} is already used by {by}"))
        .found(format!("`{port}`"))
        .expected("an unused port")
        .remedy("choose another port; the default for replication is 29051");
}

/// R18: the replicas of a mirrored disk can diverge, so it must not hold a voting file.
fn check_voting_files(reading: &Reading, draft: &Draft) {
    for file in draft.voting_files() {
        let path = file.get_ref();
        let on = disks(draft).find_map(|(_, name, disk)| {
            let own = disk.parts.iter().flat_map(|(_, own)| [own.path("data"), own.path("metadata")]);
            let mut areas = own.chain([disk.path("data"), disk.path("metadata")]).flatten();
            let device = disk.config.device.as_ref().is_some_and(|device| device == path);
            let named = path.strip_prefix("/dev/tasuki").is_ok_and(|rest| rest == Path::new(name));
            let mounted = disk.config.mount.as_ref().is_some_and(|mount| path.starts_with(mount));
            let is_area = areas.any(|area| area.get_ref() == path);
            (device || named || mounted || is_area).then_some(name)
        });
        let Some(name) = on else { continue };
        let message = format!("voting file {} would be on mirrored disk {name}", path.display());
        reading
            .report(Code::VotingFileOnMirror, &file.span(), message)
            .found(format!("`{}`", path.display()))
            .expected("storage that all servers access directly: the replicas of a mirrored disk can diverge")
            .remedy("put it on a shared disk or on NFS, or use a [[witness]]");
    }
}
