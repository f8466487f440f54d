//! The resources of a group. A conversion that fails returns why the resource is left out.

use std::net::IpAddr;

use super::{
    element::{Element, ordered},
    final_action, note_scripts, script, section,
    servers::Servers,
    set_some,
};
use crate::{Kind, Model, Section};

const FILESYSTEMS: [&str; 5] = ["ext2", "ext3", "ext4", "xfs", "btrfs"];

pub(super) struct Group<'g> {
    /// As in the source.
    pub name: &'g str,
    pub servers: &'g [String],
}

/// CLUSTERPRO's default start order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Address,
    VolumeGroup,
    Disk,
    Program,
    HealthPort,
}

pub(super) struct Member<'a> {
    pub element: Element<'a>,
    pub name: String,
    pub rank: Rank,
    pub section: Section,
    /// The paths of a disk that several servers can mount.
    pub shared_devices: Vec<&'a str>,
    pub is_logical_volume: bool,
}

pub(super) fn convert<'a>(
    element: Element<'a>,
    group: &Group<'_>,
    servers: &mut Servers<'a>,
    model: &mut Model,
) -> Result<Member<'a>, String> {
    let (kind, rank) = match element.tag() {
        "fip" => ("floating_ip", Rank::Address),
        "volmgr" => ("ocf:heartbeat:LVM-activate", Rank::VolumeGroup),
        "md" => ("mirror_disk", Rank::Disk),
        "disk" => ("disk", Rank::Disk),
        "exec" => ("exec", Rank::Program),
        "azurepp" => ("health_port", Rank::HealthPort),
        "awsvip" | "awseip" | "awssip" => {
            return Err("an OCF agent can replace it; see docs/tutorials/cloud.md".to_owned());
        }
        other => return Err(format!("the type `{other}` has no equivalent")),
    };
    let name = model.name(Kind::Resource, element.name());
    let section = section("[[group.resource]]", &name, element).with("type", kind);
    let mut member =
        Member { element, name, rank, section, shared_devices: Vec::new(), is_logical_volume: false };
    let overrides = element.all("server").filter_map(|own| Some((servers.resolve(own.name(), own)?, own)));
    let overrides: Vec<_> = overrides.filter(|(server, _)| group.servers.contains(server)).collect();
    match element.tag() {
        "fip" => member.floating_ip(&overrides, model)?,
        "volmgr" => member.volume_group(model)?,
        "md" => member.mirror_disk(group, &overrides, servers, model)?,
        "disk" => member.shared_disk(group, &overrides, model)?,
        "exec" => member.exec(group, model)?,
        _ => member.section.set("port", element.number("parameters/probeport").ok_or("it has no port")?),
    }
    member.failure_handling(model);
    Ok(member)
}

/// A server's name in the result, and its own settings of a resource.
type Overrides<'a> = [(String, Element<'a>)];

impl<'a> Member<'a> {
    fn required(&self, path: &str, what: &str) -> Result<&'a str, String> {
        self.element.text(path).ok_or_else(|| format!("it has no {what}"))
    }

    fn floating_ip(&mut self, overrides: &Overrides<'a>, model: &mut Model) -> Result<(), String> {
        let address = FloatingIp::read(self.element).ok_or("it has no address")?;
        self.section.set("address", address.declare(model));
        set_some(&mut self.section, "prefix", address.prefix.map(u32::from));
        let mut per_server = toml::Table::new();
        for (server, element) in overrides {
            let Some(own) = FloatingIp::read(*element) else { continue };
            if own.prefix.is_some() && own.prefix != address.prefix {
                model.unsupported(
                    element.at(),
                    format!("{} has one prefix length for all servers", self.name),
                );
            }
            per_server.insert(server.clone(), own.declare(model).into());
        }
        set_some(&mut self.section, "per_server", (!per_server.is_empty()).then_some(per_server));
        Ok(())
    }

    fn volume_group(&mut self, model: &mut Model) -> Result<(), String> {
        if self.element.text("parameters/type").is_some_and(|kind| kind != "lvm") {
            return Err("its volume manager is not LVM".to_owned());
        }
        let name = self.required("parameters/devname", "volume group")?;
        let parameters = [("vgname", name), ("vg_access_mode", "system_id")];
        let parameters = parameters.map(|(key, value)| (key.to_owned(), value.into()));
        self.section.set("parameters", toml::Table::from_iter(parameters));
        let text =
            format!("{} needs the package resource-agents, and `system_id_source` in lvm.conf", self.name);
        model.note(self.element.at(), text);
        Ok(())
    }

    fn mirror_disk(
        &mut self,
        group: &Group<'_>,
        overrides: &Overrides<'a>,
        servers: &mut Servers<'a>,
        model: &mut Model,
    ) -> Result<(), String> {
        const AREAS: [(&str, &str); 2] =
            [("data", "parameters/diskdev/dppath"), ("metadata", "parameters/diskdev/cppath")];
        let element = self.element;
        if group.servers.len() != 2 {
            return Err("a mirrored disk needs a group with exactly two servers".to_owned());
        }
        for (key, path) in AREAS {
            let area = self.required(path, "data partition or no cluster partition")?;
            self.section.set(key, area);
        }
        self.set_per_server(overrides, &AREAS);
        set_some(&mut self.section, "device", element.text("parameters/nmppath"));
        match element.text("parameters/fs") {
            Some("none") => element.skip("parameters/mount/point"),
            filesystem => self.mount(filesystem, model)?,
        }
        let links = ordered(element.all("parameters/netdev"), "priority");
        if let Some((first, others)) = links.split_first() {
            first.skip("mdcname");
            set_some(&mut self.section, "network", servers.network(*first, group.servers, "mirror", model));
            for other in others {
                other.leave_out(
                    model,
                    format!("{} replicates over its first mirror disk connect only", self.name),
                );
            }
        }
        // These two applied to the first start, and the partitions hold data by now.
        element.skip("parameters/mkfs");
        element.skip("parameters/fullcopy");
        element.choice("parameters/mddriver/syncmode", &[("1", ())]);
        let compression = [("0", "none"), ("1", "lz4"), ("2", "lz4"), ("3", "lz4")];
        set_some(
            &mut self.section,
            "compression",
            element.choice("parameters/mddriver/compress", &compression),
        );
        self.section.set("initial_mkfs", false);
        self.section.set("sector_size", 512_i64);
        let text = format!(
            "{} keeps its data. Before its first start, stop CLUSTERPRO with both replicas in sync, and zero the \
             cluster partitions, as in docs/migrate/from-clusterpro.md",
            self.name
        );
        model.note(element.at(), text);
        Ok(())
    }

    fn shared_disk(
        &mut self,
        group: &Group<'_>,
        overrides: &Overrides<'a>,
        model: &mut Model,
    ) -> Result<(), String> {
        const DEVICE: &str = "parameters/device";
        self.is_logical_volume = match self.element.text("parameters/disktype") {
            None | Some("disk") => false,
            Some("lvm") => true,
            Some(_) => {
                return Err("only a partition or an LVM volume with a file system is converted".to_owned());
            }
        };
        let device = self.required(DEVICE, "device")?;
        self.section.set("device", device);
        self.set_per_server(overrides, &[("device", DEVICE)]);
        if group.servers.len() > 1 {
            self.shared_devices =
                overrides.iter().filter_map(|(_, own)| own.text(DEVICE)).chain([device]).collect();
        }
        self.mount(self.element.text("parameters/fs"), model)
    }

    fn mount(&mut self, filesystem: Option<&str>, model: &mut Model) -> Result<(), String> {
        let element = self.element;
        let mount = self.required("parameters/mount/point", "mount point")?;
        let filesystem = match filesystem {
            Some(known) if FILESYSTEMS.contains(&known) => known.to_owned(),
            Some(other) => return Err(format!("the file system {other} is not supported")),
            None => {
                let key = format!("{}.filesystem", self.name);
                model.ask(element.at(), &key, format!("The type of the file system at {mount}"), "ext4")
            }
        };
        self.section.set("mount", mount);
        self.section.set("filesystem", filesystem);
        let options = element.text("parameters/mount/option").unwrap_or_default().split(',').map(str::trim);
        let options: Vec<&str> = options.filter(|option| !["", "rw"].contains(option)).collect();
        set_some(&mut self.section, "mount_options", (!options.is_empty()).then_some(options));
        set_some(&mut self.section, "fsck", element.flag("parameters/fsck/timing"));
        let users = element.choice("parameters/umount/action", &[("kill", "end"), ("none", "wait")]);
        set_some(&mut self.section, "mount_users", users);
        set_some(&mut self.section, "stop_timeout", element.seconds("parameters/umount/timeout"));
        Ok(())
    }

    /// `keys` has each key in the result, and its path in the source.
    fn set_per_server(&mut self, overrides: &Overrides<'a>, keys: &[(&str, &str)]) {
        let mut per_server = toml::Table::new();
        for (server, element) in overrides {
            let own =
                keys.iter().filter_map(|(key, path)| Some(((*key).to_owned(), element.text(path)?.into())));
            let own: toml::Table = own.collect();
            if !own.is_empty() {
                per_server.insert(server.clone(), own.into());
            }
        }
        set_some(&mut self.section, "per_server", (!per_server.is_empty()).then_some(per_server));
    }

    fn exec(&mut self, group: &Group<'_>, model: &mut Model) -> Result<(), String> {
        let element = self.element;
        let directory = format!("{}/{}", group.name, element.name());
        let start = self.required("parameters/act/path", "start script")?;
        let stop = element.text("parameters/deact/path");
        self.section.set("start", script(start, &directory));
        set_some(&mut self.section, "stop", stop.map(|stop| script(stop, &directory)));
        note_scripts(element, &[start].into_iter().chain(stop).collect::<Vec<_>>(), &directory, model);
        let text = format!(
            "if {} starts its service with systemctl, make it a `systemd` resource; see docs/errors/TSK-1027.md",
            self.name
        );
        model.note(element.at(), text);
        if element.flag("parameters/act/sync") == Some(false) {
            // CLUSTERPRO notices an exit only through a PID monitor.
            self.section.set("wait", false);
            self.section.set("watch", false);
        }
        element.choice("parameters/deact/sync", &[("1", ())]);
        set_some(&mut self.section, "start_timeout", element.seconds("parameters/timeout/start"));
        set_some(&mut self.section, "stop_timeout", element.seconds("parameters/timeout/stop"));
        Ok(())
    }

    fn failure_handling(&mut self, model: &mut Model) {
        let (element, section) = (self.element, &mut self.section);
        set_some(section, "on_start_failure.retries", element.number("act/retry"));
        set_some(
            section,
            "on_start_failure.failovers",
            element.number("act/fo2").or_else(|| element.number("act/fo")),
        );
        set_some(section, "on_start_failure.final", final_action(element, "act/action", model));
        set_some(section, "on_stop_failure.retries", element.number("deact/retry"));
        set_some(section, "on_stop_failure.final", final_action(element, "deact/action", model));
    }
}

/// `ADDRESS[/PREFIX][%DEVICE]`.
struct FloatingIp<'a> {
    address: IpAddr,
    prefix: Option<u8>,
    device: Option<&'a str>,
}

impl<'a> FloatingIp<'a> {
    fn read(element: Element<'a>) -> Option<Self> {
        let found = Self::parse(element.text("parameters/ip")?);
        if found.is_none() {
            element.find("parameters/ip")?.invalid("is not an address such as 10.0.0.1/24%eth0");
        }
        found
    }

    fn parse(text: &'a str) -> Option<Self> {
        let (text, device) = text.split_once('%').map_or((text, None), |(text, device)| (text, Some(device)));
        let (text, prefix) = text.split_once('/').map_or((text, None), |(text, prefix)| (text, Some(prefix)));
        let address: IpAddr = text.parse().ok()?;
        let bits = if address.is_ipv4() { 32 } else { 128 };
        let prefix = match prefix {
            Some(prefix) => Some(prefix.parse().ok().filter(|prefix: &u8| (1..=bits).contains(prefix))?),
            None => None,
        };
        Some(Self { address, prefix, device })
    }

    /// Declares its network, and returns `ADDRESS[%DEVICE]`. A host route's prefix says nothing about the subnet.
    fn declare(&self, model: &mut Model) -> String {
        let host = if self.address.is_ipv4() { 32 } else { 128 };
        model.network(self.address, self.prefix.filter(|prefix| *prefix < host), &["public"]);
        match self.device {
            Some(device) => format!("{}%{device}", self.address),
            None => self.address.to_string(),
        }
    }
}

/// Declares the subnets whose prefix length the file has, before any is assumed.
pub(super) fn declare_subnets(root: Element<'_>, model: &mut Model) {
    let addresses =
        root.all("resource/fip").filter_map(|one| FloatingIp::parse(one.find("parameters/ip")?.value()));
    for address in addresses.filter(|address| address.prefix.is_some()) {
        address.declare(model);
    }
}

/// The value of `floating_ip` in `[web]`.
pub(super) fn web_address(element: Element<'_>, model: &mut Model) -> Result<String, String> {
    Ok(FloatingIp::read(element).ok_or("it has no address")?.declare(model))
}
