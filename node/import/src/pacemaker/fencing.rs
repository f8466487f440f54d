//! Converts fencing devices and levels, and asks for a device where a shared disk has none.

use std::{collections::BTreeMap, time::Duration};

use tasuki_core::config::RESERVED_FENCE_PARAMETERS;
use toml::{Table, Value};

use super::{
    cib::Cib,
    cluster::Options,
    fence_targets::{self, Targets, level_targets},
    resources::{Form, Primitive, Resources},
    values::{self, Role},
};
use crate::{ImportError, Kind, Location, Model, Section, duration, model::open};

/// The plug-ins of cluster-glue outside its directory `external/`, and test devices.
const PLUG_INS: &str = "apcmaster apcmastersnmp apcsmart baytech bladehpi cyclades drac3 dummy fence_dummy fence_legacy \
                        ibmhmc ipmilan meatware null nw_rpc100s rcd_serial riloe rps10 ssh suicide vacm wti_mpc wti_nps";
const FABRIC_AGENTS: [&str; 4] = ["fence_brocade", "fence_cisco_mds", "fence_ifmib", "fence_sanbox2"];
const MAX_RETRIES: i32 = 10;

/// A block device that a group mounts on one of several servers.
pub(super) struct SharedMount {
    pub(super) at: Location,
    pub(super) device: String,
    pub(super) servers: Vec<usize>,
}

#[derive(Clone)]
struct Device {
    name: String,
    /// The servers that it can fence.
    targets: Vec<usize>,
    /// It proves that a server is off, which can break a tie.
    cuts_power: bool,
    /// For a reservation, the only disks that it protects.
    disks: Option<Vec<String>>,
}

pub(super) fn convert<'a>(
    cib: &Cib<'a>,
    options: &Options<'a>,
    resources: &Resources<'a>,
    mounts: &[SharedMount],
    model: &mut Model,
) -> Result<(), ImportError> {
    let (mut sections, mut devices) = (Vec::new(), Vec::new());
    for primitive in resources.primitives.iter().filter(|primitive| primitive.form == Form::Fence) {
        match device(cib, options, primitive, model)? {
            Ok((device, section)) => {
                devices.push((primitive.id, device));
                sections.push(section);
            }
            Err(why) => {
                let text = format!(
                    "fencing device {} (stonith:{}) is left out: {why}",
                    primitive.id, primitive.agent
                );
                model.unsupported(cib.at(primitive.element), text);
            }
        }
    }
    let is_watchdog = |section: &Section| section.get("kind").and_then(Value::as_str) == Some("watchdog");
    if options.fencing && options.watchdog && !sections.iter().any(is_watchdog) {
        let name = model.new_name(Kind::Fence, "watchdog");
        sections.push(watchdog(&name, &cib.whole(), model));
        devices.push((
            "watchdog",
            Device { name, targets: (0..cib.servers.len()).collect(), cuts_power: false, disks: None },
        ));
    }
    let mut levels = levels(cib, &devices, model)?;
    let has_tie_break = levels.iter().all(|own| own.iter().flatten().any(|device| device.cuts_power));
    sections.extend(protect(mounts, &mut levels, model));
    for (server, own) in cib.servers.iter().zip(&levels) {
        let names = |level: &Vec<Device>| level.iter().map(|device| device.name.clone()).collect::<Vec<_>>();
        match own.iter().map(names).collect::<Vec<_>>().as_slice() {
            [] if devices.is_empty() => {}
            [] => model.note(cib.whole(), format!("no device fences {}", server.name)),
            [level] if level.len() == 1 => model.server_section(&server.name).set("fence", level[0].as_str()),
            all => model.server_section(&server.name).set("fence", all.to_vec()),
        }
    }
    if has_tie_break && cib.servers.len() == 2 {
        sections.push(Section::new("[votes]").with("tie_break", "fence"));
    }
    model.sections.splice(0..0, sections);
    Ok(())
}

fn watchdog(name: &str, at: &Location, model: &mut Model) -> Section {
    let text = format!(
        "{name} waits for a lost server's watchdog. Give that to Tasuki's guard (docs/install/guard.md) once SBD no longer \
         holds it. A voting file can take the place of SBD's disk"
    );
    model.note(at.clone(), text);
    Section::new("[[fence]]").origin(at).with("name", name).with("kind", "watchdog")
}

/// The inner error says why the device is left out.
fn device<'a>(
    cib: &Cib<'a>,
    options: &Options<'a>,
    primitive: &Primitive<'a>,
    model: &mut Model,
) -> Result<Result<(Device, Section), &'static str>, ImportError> {
    let (agent, at) = (primitive.agent, cib.at(primitive.element));
    let is_sbd = matches!(agent, "external/sbd" | "fence_sbd" | "fence_watchdog");
    if !options.fencing || primitive.target_role == Role::Stopped {
        return Ok(Err("Pacemaker does not use it"));
    } else if !is_sbd && agent.contains('/') || PLUG_INS.split_whitespace().any(|name| name == agent) {
        return Ok(Err("it is a cluster-glue plug-in or a test device, not a fence agent"));
    } else if matches!(agent, "fence_kdump" | "fence_heuristics_ping") {
        return Ok(Err("it cannot confirm that a server is off"));
    } else if !primitive.per_server.is_empty() {
        return Ok(Err("rules choose its parameters"));
    }
    let mut parameters = primitive.parameters.clone();
    let name = model.name(Kind::Fence, primitive.id);
    let Targets { servers, ports, is_open } =
        match fence_targets::read(cib, primitive, &name, &mut parameters, model)? {
            Ok(found) => found,
            Err(why) => return Ok(Err(why)),
        };
    let reference = if is_open && !model.with_examples {
        open(&format!("{name}, on its own server only"))
    } else {
        name.clone()
    };
    let mut device = Device { name: reference, targets: servers, cuts_power: false, disks: None };
    if is_sbd {
        return Ok(Ok((device, watchdog(&name, &at, model))));
    }
    let mut section = Section::new("[[fence]]").origin(&at).with("name", name.as_str());
    if let "fence_scsi" | "fence_mpath" = agent {
        let question = format!("Which shared disks does {name} protect? Separate several with commas.");
        let list = match primitive.parameter("devices") {
            Some(list) => list.to_owned(),
            None => model.ask(at.clone(), &format!("{name}.devices"), question, "/dev/disk/by-id/shared"),
        };
        let disks: Vec<String> = list.split(',').map(|disk| disk.trim().to_owned()).collect();
        let text = format!(
            "{name} registers keys of its own, and takes only `devices`. Clear the keys of {agent} first"
        );
        model.note(at, text);
        device.disks = Some(disks.clone());
        return Ok(Ok((device, section.with("kind", "reservation").with("devices", disks))));
    }
    let timeout =
        cib.take_time(&mut parameters, &["pcmk_off_timeout", "pcmk_reboot_timeout", "stonith-timeout"])?;
    let attempts = cib.take_score(&mut parameters, &["pcmk_off_retries", "pcmk_reboot_retries"])?;
    let delays = ["pcmk_delay_base", "pcmk_delay_max"].into_iter().filter_map(|name| parameters.remove(name));
    // `pcmk_delay_base` may have a time for each node.
    let delays = delays.flat_map(|pair| {
        pair.value.split([';', ' ']).filter_map(|one| values::time(one.rsplit(':').next()?))
    });
    let delay = delays.max().filter(|delay| !delay.is_zero());
    let stays_off = parameters.remove("pcmk_reboot_action").is_some_and(|pair| pair.value != "reboot")
        || parameters.get("action").is_some_and(|pair| pair.value == "off");
    parameters.retain(|key, pair| {
        let is_own = key.starts_with("pcmk_")
            || key == "priority"
            || RESERVED_FENCE_PARAMETERS.contains(&key.as_str());
        if is_own {
            model.note(
                cib.at(pair.element),
                format!("`{key}` of {name} is not copied: its agent is run with `off`, then `status`"),
            );
        }
        !is_own
    });
    section.set("kind", "agent");
    section.set("program", agent);
    let parameters: Table = parameters.iter().map(|(name, pair)| (name.clone(), pair.value.into())).collect();
    for (key, table) in [("parameters", parameters), ("ports", ports)] {
        if !table.is_empty() {
            section.set(key, table);
        }
    }
    device.cuts_power = !primitive.unfences && !FABRIC_AGENTS.contains(&agent);
    if !device.cuts_power {
        section.set("fabric", true);
    }
    let reboots = device.cuts_power && options.reboots && !stays_off;
    if reboots {
        section.set("action", "reboot");
    }
    if let Some(timeout) = timeout.or(options.fence_timeout).filter(|timeout| *timeout > Duration::ZERO) {
        section.set("timeout", duration(timeout));
    }
    if let Some(attempts) = attempts {
        section.set("retries", i64::from((attempts - 1).clamp(0, MAX_RETRIES)));
    }
    if let Some(delay) = delay {
        section.set("delay", duration(delay));
    }
    let afterwards = if reboots { "is powered on again" } else { "stays off" };
    model.note(
        at,
        format!(
            "a server that {name} has fenced {afterwards}. Check the device with `tasuki fence test {name}`"
        ),
    );
    Ok(Ok((device, section)))
}

/// For each server its levels. Without a topology, Pacemaker tries each device that can fence it.
fn levels<'a>(
    cib: &Cib<'a>,
    devices: &[(&str, Device)],
    model: &mut Model,
) -> Result<Vec<Vec<Vec<Device>>>, ImportError> {
    let mut topology: Vec<BTreeMap<i32, Vec<Device>>> = vec![BTreeMap::new(); cib.servers.len()];
    let mut is_listed = vec![false; cib.servers.len()];
    for element in cib.section("fencing-topology") {
        let index = cib.score(element, cib.required(element, "index")?)?;
        let mut ids: Vec<&str> = cib.required(element, "devices")?.split(',').map(str::trim).collect();
        ids.sort_unstable();
        ids.dedup();
        cib.expand(element, ids.len() * devices.len())?;
        let find = |id: &&str| devices.iter().find(|(own, _)| own == id).map(|(_, device)| device.clone());
        let level: Option<Vec<Device>> = ids.iter().map(find).collect();
        let servers = level_targets(cib, element);
        if servers.is_empty() {
            model.unsupported(
                cib.at(element),
                "this fencing level is left out: it names no server, or does so by a pattern",
            );
        }
        for server in servers {
            is_listed[server] = true;
            match level.clone().filter(|level| level.iter().all(|device| device.targets.contains(&server))) {
                Some(level) => _ = topology[server].insert(index, level),
                None => {
                    let name = &cib.servers[server].name;
                    model.unsupported(
                        cib.at(element),
                        format!("this fencing level is left out: not all its devices can fence {name}"),
                    );
                }
            }
        }
    }
    // A level that is left out may have said that two devices must both cut the power.
    let has_pattern =
        cib.section("fencing-topology").iter().any(|level| level.has_attribute("target-pattern"));
    let of_server = |(server, own): (usize, BTreeMap<i32, Vec<Device>>)| -> Vec<Vec<Device>> {
        if is_listed[server] {
            return own.into_values().collect();
        }
        let mut able: Vec<Device> = devices
            .iter()
            .map(|(_, device)| device)
            .filter(|device| device.targets.contains(&server))
            .cloned()
            .collect();
        able.sort_by_key(|device| !device.cuts_power);
        match has_pattern && !able.is_empty() {
            true => vec![able],
            false => able.into_iter().map(|device| vec![device]).collect(),
        }
    };
    Ok(topology.into_iter().enumerate().map(of_server).collect())
}

/// Asks for one more device, and adds it to every level that would leave a shared disk unprotected.
fn protect(mounts: &[SharedMount], levels: &mut [Vec<Vec<Device>>], model: &mut Model) -> Option<Section> {
    let mut added: Option<(Device, Section)> = None;
    for mount in mounts {
        let protects =
            |device: &Device| device.disks.as_ref().is_none_or(|disks| disks.contains(&mount.device));
        for server in &mount.servers {
            let own = &mut levels[*server];
            if own.is_empty() {
                own.push(Vec::new());
            }
            for level in own.iter_mut().filter(|level| !level.iter().any(protects)) {
                level.push(added.get_or_insert_with(|| ask(mount, model)).0.clone());
            }
        }
    }
    added.map(|(_, section)| section)
}

fn ask(mount: &SharedMount, model: &mut Model) -> (Device, Section) {
    let name = model.new_name(Kind::Fence, "power");
    let question = format!(
        "{} counts as a shared disk, which needs a fence that the CIB does not provide. Which fence agent (NAME) or \
         script (PATH) powers a server off, or is it its `watchdog`?",
        mount.device
    );
    let answer = model.ask(mount.at.clone(), "fence", question, "watchdog");
    let section = Section::new("[[fence]]").origin(&mount.at).with("name", name.as_str());
    let section = match answer.as_str() {
        "watchdog" => watchdog(&name, &mount.at, model),
        program if program.starts_with('/') => section.with("kind", "script").with("program", program),
        program => {
            model
                .note(mount.at.clone(), format!("add the `parameters` and `ports` of fencing device {name}"));
            section.with("kind", "agent").with("program", program)
        }
    };
    (Device { name, targets: Vec::new(), cuts_power: false, disks: None }, section)
}
