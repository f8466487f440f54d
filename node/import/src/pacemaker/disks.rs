//! Turns each promotable DRBD clone into mirrored disks, which also mount the file systems directly on them.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    cib::Cib,
    relations::{Bond, Order, Relation},
    resources::{Form, Item, Primitive, Resources},
    values::{INFINITY, is_true},
};
use crate::{ImportError, Location, Model, Section, drbd};

/// The volumes of one DRBD resource.
pub(super) struct Disk<'r> {
    name: String,
    file: Option<&'r drbd::Resource>,
    pub(super) volumes: Vec<(u32, Section)>,
    /// The two servers with a replica, if its file was given.
    pub(super) replicas: Vec<usize>,
}

#[derive(Default)]
pub(super) struct Disks<'r> {
    /// By the item of the DRBD primitive.
    pub(super) disks: BTreeMap<Item, Disk<'r>>,
    /// The `Filesystem` resources that a disk replaces, each with that disk and the index of its volume.
    pub(super) mounts: BTreeMap<Item, (Item, usize)>,
}

/// Also adds the relations that tie a file system to its disk.
pub(super) fn convert<'r, 'a>(
    cib: &Cib<'a>,
    files: &'r [drbd::Resource],
    resources: &mut Resources<'a>,
    relations: &mut Vec<Relation<'a>>,
    model: &mut Model,
) -> Result<Disks<'r>, ImportError> {
    let mut disks = Disks::default();
    let mut used = BTreeSet::new();
    for (index, primitive) in resources.primitives.iter_mut().enumerate() {
        let Some(name) = primitive.parameter("drbd_resource").filter(|_| primitive.form == Form::Drbd) else {
            continue;
        };
        let at = cib.at(primitive.element);
        if !used.insert(name) {
            return Err(ImportError::malformed(at, format!("two resources manage DRBD {name}")));
        }
        let file = files.iter().find(|file| file.name == name);
        let volumes = match file {
            Some(file) => file.mirror_disks(model),
            None => vec![(0, drbd::unknown_disk(name, &at, model))],
        };
        if volumes.is_empty() {
            model.unsupported(
                at,
                format!("{} is left out with its constraints, like DRBD {name}", primitive.id),
            );
            primitive.form = Form::LeftOut;
            continue;
        }
        let mut replicas = Vec::new();
        for host in file.map(drbd::Resource::replicas).unwrap_or_default() {
            let server = model.server(host);
            replicas.push(cib.servers.iter().position(|one| one.name == server).ok_or_else(|| {
                let remedy =
                    "give the DRBD files of this cluster, or write the nodes' names after `on` in a copy";
                ImportError::refused(
                    at.clone(),
                    format!("host {host} of DRBD {name} is not a node of the CIB"),
                    remedy,
                )
            })?);
        }
        disks.disks.insert(Item::of(index), Disk { name: name.to_owned(), file, volumes, replicas });
    }
    for file in files.iter().filter(|file| !used.contains(file.name.as_str())) {
        let text =
            format!("DRBD {} is left out: the CIB has no promotable clone of it with one primary", file.name);
        model.unsupported(file.at.clone(), text);
    }
    for (index, primitive) in resources.primitives.iter().enumerate() {
        if primitive.form == Form::Member
            && primitive.is_ocf(&["Filesystem"])
            && primitive.per_server.is_empty()
        {
            disks.mount(cib, Item::of(index), primitive, relations, model);
        }
    }
    Ok(disks)
}

impl Disk<'_> {
    /// The index of the volume to mount. Without the file, each further mount is a further volume.
    fn free_volume(&mut self, number: Option<u32>, at: &Location, model: &mut Model) -> Option<usize> {
        let is_free = |(own, volume): &(u32, Section)| {
            volume.get("mount").is_none() && number.is_none_or(|number| number == *own)
        };
        let found = self.volumes.iter().position(is_free);
        if found.is_some() || self.file.is_some() {
            return found;
        }
        let count = self.volumes.len();
        self.volumes.push((0, drbd::unknown_disk(&format!("{}-{count}", self.name), at, model)));
        Some(count)
    }
}

impl Disks<'_> {
    fn mount<'a>(
        &mut self,
        cib: &Cib<'a>,
        item: Item,
        primitive: &Primitive<'a>,
        relations: &mut Vec<Relation<'a>>,
        model: &mut Model,
    ) {
        let (Some(device), Some(directory)) =
            (primitive.parameter("device"), primitive.parameter("directory"))
        else {
            return;
        };
        let (id, element, at) = (primitive.id, primitive.element, cib.at(primitive.element));
        let found = self.find(item, device, relations).and_then(|(owner, number)| {
            Some((owner, self.disks.get_mut(&owner)?.free_volume(number, &at, model)?))
        });
        let Some((owner, volume)) = found else {
            if device.starts_with("/dev/drbd") {
                let text =
                    format!("no mirrored disk is known to be {device} of {id}; import DRBD's .res files too");
                model.unsupported(at, text);
            }
            return;
        };
        let filesystem = match primitive.parameter("fstype").filter(|name| *name != "auto") {
            Some(name) => name.to_owned(),
            None => {
                model.ask(at.clone(), &format!("{id}.filesystem"), format!("The file system of {id}"), "ext4")
            }
        };
        let Some(disk) = self.disks.get_mut(&owner) else { return };
        let section = &mut disk.volumes[volume].1;
        section.set("mount", directory);
        section.set("filesystem", filesystem);
        for (name, pair) in &primitive.parameters {
            match (name.as_str(), pair.value) {
                ("device" | "directory" | "fstype", _) | (_, "") | ("run_fsck", "auto" | "force") => {}
                ("options", list) => {
                    let options: Vec<&str> =
                        list.split([',', ' ']).filter(|option| !option.is_empty()).collect();
                    section.set("mount_options", options);
                }
                ("run_fsck", "no") => section.set("fsck", false),
                ("force_unmount", value) if value == "safe" || is_true(value) => {}
                ("force_unmount", _) => section.set("mount_users", "wait"),
                _ => model.note(
                    cib.at(pair.element),
                    format!("`{name}` is not copied: the mirrored disk mounts {id}"),
                ),
            }
        }
        self.mounts.insert(item, (owner, volume));
        if !relations.iter().any(|one| one.dependent == item) {
            model.note(at, format!("no constraint ties {id} to DRBD; its mirrored disk mounts it"));
        }
        let bonds = [Bond::With(INFINITY), Bond::After(Order::Mandatory)];
        // First, so that no other order displaces them.
        relations.splice(0..0, bonds.map(|bond| Relation { dependent: item, target: owner, bond, element }));
    }

    /// The disk that has this device, and the volume's number if the disk's file was given.
    fn find(&self, item: Item, device: &str, relations: &[Relation<'_>]) -> Option<(Item, Option<u32>)> {
        let in_file = |(owner, disk): (&Item, &Disk<'_>)| Some((*owner, Some(disk.file?.volume_of(device)?)));
        if let Some(found) = self.disks.iter().find_map(in_file) {
            return Some(found);
        }
        let rest = device.strip_prefix("/dev/drbd")?;
        let name = rest.strip_prefix("/by-res/").and_then(|path| path.split('/').next());
        let unknown = self.disks.iter().filter(|(_, disk)| disk.file.is_none());
        let mut owners: BTreeSet<Item> = unknown
            .filter(|(_, disk)| name.is_none_or(|name| name == disk.name))
            .map(|(owner, _)| *owner)
            .collect();
        if owners.len() > 1 {
            let required = relations.iter().filter(|one| one.dependent == item && one.is_required());
            owners = required.map(|one| one.target).filter(|target| owners.contains(target)).collect();
        }
        owners.first().filter(|_| owners.len() == 1).map(|owner| (*owner, None))
    }
}
