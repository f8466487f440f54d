//! Turns a DRBD resource into mirrored disks on the same backing devices.

use std::collections::BTreeSet;

use tasuki_core::internal::replica_sets::MAX_REPLICAS;

use super::{
    options,
    resource::{Host, Resource, Volume},
};
use crate::{Kind, Location, Model, Section, link::shared_network};

impl Resource {
    /// One `mirror_disk` for each volume, by its number. Declares the servers, and reports what is not
    /// converted; the result is empty if nothing is.
    pub(crate) fn mirror_disks(&self, model: &mut Model) -> Vec<(u32, Section)> {
        let name = &self.name;
        let hosts: Vec<&Host> = self.storage_hosts().take(MAX_REPLICAS).collect();
        let (&[first, _, ..], false) = (hosts.as_slice(), self.has_nameless_hosts) else {
            let why = match self.has_nameless_hosts {
                true => "it is stacked or floating, or several hosts share a replica",
                false => "fewer than two of its hosts have a disk",
            };
            model.unsupported(
                self.at.clone(),
                format!("DRBD {name} is left out with all its settings: {why}"),
            );
            return Vec::new();
        };
        self.report_further_hosts(model);
        options::report_all(self, model);
        let servers: Vec<String> = hosts.iter().map(|host| model.server(&host.name)).collect();
        let addresses: Option<Vec<_>> = hosts.iter().map(|host| host.address).collect();
        let network = addresses.and_then(|addresses| {
            let network = shared_network(model, &first.at, &addresses, &["interconnect", "mirror"])?;
            for (server, address) in servers.iter().zip(addresses) {
                model.server_address(server, address);
            }
            Some(network)
        });
        let numbers: BTreeSet<u32> = hosts.iter().flat_map(|host| host.volumes.keys()).copied().collect();
        let mut disks = Vec::new();
        for &number in &numbers {
            let volumes = hosts.iter().map(|host| host.volumes.get(&number));
            let Some(areas) =
                volumes.clone().map(|volume| volume.and_then(Volume::disk)).collect::<Option<Vec<_>>>()
            else {
                let text = format!(
                    "volume {number} of DRBD {name} is left out: one of its hosts has no disk for it"
                );
                model.unsupported(self.at.clone(), text);
                continue;
            };
            let raw = if numbers.len() == 1 { name.clone() } else { format!("{name}-{number}") };
            let mut disk = mirror_disk(&raw, areas[0], &self.at, model);
            let own_area = |area: &str| toml::Table::from_iter([("data".to_owned(), area.into())]).into();
            let others = servers.iter().zip(&areas).filter(|(_, area)| **area != areas[0]);
            let per_server: toml::Table =
                others.map(|(server, area)| (server.clone(), own_area(area))).collect();
            if !per_server.is_empty() {
                disk.set("per_server", per_server);
            }
            let devices: BTreeSet<_> =
                volumes.map(|volume| volume.and_then(|volume| volume.device.as_deref())).collect();
            match Vec::from_iter(devices)[..] {
                [Some(device)] => disk.set("device", device),
                [None] => {}
                _ => model.note(
                    self.at.clone(),
                    format!("{raw} has different device names on its hosts; none is kept"),
                ),
            }
            if let Some(network) = &network {
                disk.set("network", network.as_str());
            }
            options::set_resync(self, &mut disk, model);
            disks.push((number, disk));
        }
        disks
    }

    fn report_further_hosts(&self, model: &mut Model) {
        let replicas = self.replicas();
        for host in self.hosts.iter().filter(|host| !replicas.contains(&host.name.as_str())) {
            let why = match self.storage_hosts().any(|other| other.name == host.name) {
                true => "a mirrored disk has at most three replicas",
                false => "there are no diskless clients. If it breaks ties, make it a witness (--witness)",
            };
            model.unsupported(
                host.at.clone(),
                format!("host {} of DRBD {} is left out: {why}", host.name, self.name),
            );
        }
    }
}

/// The mirrored disk for a DRBD resource whose file was not given.
pub(crate) fn unknown_disk(name: &str, at: &Location, model: &mut Model) -> Section {
    let disk = model.name(Kind::Resource, name);
    let text =
        format!("the devices of DRBD {name} are not in this file; import its .res file together with it");
    model.note(at.clone(), text);
    let question = format!("The backing device of DRBD {name} (`disk` in its .res file)");
    let data = model.ask(at.clone(), &format!("{disk}.data"), question, &format!("/dev/vg0/{disk}"));
    mirror_disk(name, &data, at, model)
}

/// Never `known_equal`: DRBD's replicas may differ without its knowing, and the first resync sends only the
/// blocks that do.
fn mirror_disk(raw: &str, data: &str, at: &Location, model: &mut Model) -> Section {
    let name = model.name(Kind::Resource, raw);
    let metadata = format!("/var/lib/tasuki-{name}.metadata");
    let text = format!(
        "{name} keeps DRBD's data, and gets a new metadata file. Before its first start, take DRBD down with \
         both replicas UpToDate and wipe its metadata, as in docs/migrate/from-drbd.md"
    );
    model.note(at.clone(), text);
    Section::new("[[group.resource]]")
        .origin(at)
        .with("name", name)
        .with("type", "mirror_disk")
        .with("data", data)
        .with("metadata", metadata)
        .with("initial_mkfs", false)
        .with("sector_size", 512_i64)
}
