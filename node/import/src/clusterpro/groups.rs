//! Failover groups, the order of their resources, and the fence that shared disks need.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Converted,
    element::{Element, ordered},
    resources::{self, Group, Member, Rank},
    section,
    servers::Servers,
    set_some,
};
use crate::{ImportError, Kind, Model, Section};

/// CLUSTERPRO's own limits.
const MAX_GROUPS: usize = 128;
const MAX_MEMBERS: usize = 256;

const AUTOMATIC: [(&str, &str); 2] = [("0", "manual"), ("1", "auto")];

pub(super) fn convert<'a>(
    root: Element<'a>,
    servers: &mut Servers<'a>,
    model: &mut Model,
) -> Result<Converted<'a>, ImportError> {
    let mut unclaimed = BTreeMap::new();
    for resource in root.find("resource").into_iter().flat_map(Element::children) {
        if resource.name().is_empty() || unclaimed.insert(resource.name(), resource).is_some() {
            return Err(ImportError::malformed(resource.at(), "a resource needs a name of its own"));
        }
    }
    let mut converted = Converted::default();
    let mut names = BTreeSet::new();
    let mut shared_disks = Vec::new();
    for group in root.all("group") {
        if names.len() >= MAX_GROUPS || group.all("resource").nth(MAX_MEMBERS).is_some() {
            let message = format!("more than {MAX_GROUPS} groups, or {MAX_MEMBERS} resources in one");
            return Err(ImportError::too_large(group.at(), message));
        }
        if group.name().is_empty() || !names.insert(group.name()) {
            return Err(ImportError::malformed(group.at(), "a group needs a name of its own"));
        }
        let resources = claim_resources(group, &mut unclaimed)?;
        if group.text("type") == Some("cluster") {
            convert_management_group(group, &resources, model);
            continue;
        }
        let members = convert_group(group, &resources, servers, &mut converted, model);
        shared_disks.extend(members.into_iter().filter(|member| !member.shared_devices.is_empty()));
    }
    add_fence(&shared_disks, servers, model);
    Ok(converted)
}

/// The resources that the group names, as `TYPE@NAME`.
fn claim_resources<'a>(
    group: Element<'a>,
    unclaimed: &mut BTreeMap<&'a str, Element<'a>>,
) -> Result<Vec<Element<'a>>, ImportError> {
    let claim = |reference: Element<'a>| {
        reference.take();
        let name = reference.name().rsplit('@').next().unwrap_or_default();
        unclaimed.remove(name).ok_or_else(|| {
            ImportError::malformed(
                reference.at(),
                format!("resource {name} is not defined, or is in two groups"),
            )
        })
    };
    group.all("resource").map(claim).collect()
}

/// Returns the members that were converted.
fn convert_group<'a>(
    element: Element<'a>,
    resources: &[Element<'a>],
    servers: &mut Servers<'a>,
    converted: &mut Converted<'a>,
    model: &mut Model,
) -> Vec<Member<'a>> {
    let raw = element.name();
    let policy = ordered(element.all("policy"), "order");
    policy.iter().for_each(|server| server.take());
    let mut own: Vec<String> = policy.iter().filter_map(|one| servers.resolve(one.name(), *one)).collect();
    if own.is_empty() {
        own = servers.names();
    }
    let group = Group { name: raw, servers: &own };
    let mut members = Vec::new();
    for &resource in resources {
        match resources::convert(resource, &group, servers, model) {
            Ok(member) => members.push(member),
            Err(why) => {
                resource.leave_out(model, format!("resource {} of {raw} is left out: {why}", resource.name()))
            }
        }
    }
    if members.is_empty() {
        let why = if resources.is_empty() { "it is empty" } else { "none of its resources is converted" };
        element.leave_out(model, format!("group {raw} is left out: {why}"));
        return members;
    }
    let name = model.name(Kind::Group, raw);
    let mut header = section("[[group]]", &name, element).with("servers", own);
    for (path, key) in [("start", "startup"), ("failover", "failover"), ("failback", "failback")] {
        set_some(&mut header, key, element.choice(path, &AUTOMATIC));
    }
    let exclusive = [("0", "no"), ("1", "normal"), ("2", "complete")];
    set_some(&mut header, "exclusive", element.choice("exclusive", &exclusive));
    if members.len() < resources.len() {
        header.set("startup", "manual");
        model.note(
            element.at(),
            format!("{name} is incomplete, so it has startup = \"manual\" until you complete it"),
        );
    }
    set_dependencies(&mut members, model);
    model.sections.push(header);
    model.sections.extend(members.iter().map(|member| member.section.clone()));
    converted.groups.insert(raw, name);
    converted.resources.extend(members.iter().map(|member| (member.element.name(), member.name.clone())));
    members
}

/// A resource with `depends_on` takes no part in Tasuki's default order, so either all have it or none.
fn set_dependencies(members: &mut [Member<'_>], model: &mut Model) {
    let is_usual =
        |member: &Member<'_>| member.rank != Rank::VolumeGroup && member.element.find("depend").is_none();
    if members.iter().all(is_usual) {
        return;
    }
    let all: Vec<_> =
        members.iter().map(|member| (member.element.name(), member.name.clone(), member.rank)).collect();
    for member in members {
        let mut earlier = BTreeSet::<&str>::new();
        if member.element.find("depend").is_none() {
            if member.rank == Rank::HealthPort {
                continue; // last by itself
            }
            earlier.extend(
                all.iter().filter(|(.., rank)| *rank < member.rank).map(|(_, name, _)| name.as_str()),
            );
        }
        for depend in member.element.all("depend") {
            depend.take();
            match all.iter().find(|(raw, ..)| *raw == depend.name()) {
                Some((_, name, _)) => earlier.extend([name.as_str()]),
                None if depend.name().is_empty() => {}
                None => {
                    let text = format!(
                        "{} does not wait for {}, which is not in its group",
                        member.name,
                        depend.name()
                    );
                    model.unsupported(depend.at(), text);
                }
            }
        }
        member.section.set("depends_on", Vec::from_iter(earlier));
    }
}

/// The management group holds the address of the Cluster WebUI.
fn convert_management_group(group: Element<'_>, resources: &[Element<'_>], model: &mut Model) {
    let mut has_address = false;
    for &resource in resources {
        let address = match resource.tag() == "fip" && !has_address {
            true => resources::web_address(resource, model),
            false => Err("the web manager has one floating address and nothing else".to_owned()),
        };
        match address {
            Ok(address) => {
                model
                    .sections
                    .push(Section::new("[web]").origin(&resource.at()).with("floating_ip", address));
                has_address = true;
            }
            Err(why) => {
                let text = format!(
                    "{} of the management group {} is left out: {why}",
                    resource.name(),
                    group.name()
                );
                resource.leave_out(model, text);
            }
        }
    }
}

/// R37: CLUSTERPRO mounts a shared disk after a timeout, and Tasuki only after fencing.
fn add_fence(disks: &[Member<'_>], servers: &Servers<'_>, model: &mut Model) {
    let Some(first) = disks.first() else { return };
    let at = first.element.at();
    let name = model.new_name(Kind::Fence, "disks");
    let fence = Section::new("[[fence]]").origin(&at).with("name", name.as_str());
    // A logical volume cannot be reserved, and the file does not name the disks below it.
    let (fence, how) = if disks.iter().any(|disk| disk.is_logical_volume) {
        let question =
            "The script that powers a server off, for the shared logical volumes (docs/install/fencing.md)";
        let program = model.ask(at.clone(), "fence.program", question, "/usr/local/sbin/fence");
        (fence.with("kind", "script").with("program", program), "calls your script")
    } else {
        let devices: BTreeSet<&str> =
            disks.iter().flat_map(|disk| disk.shared_devices.iter().copied()).collect();
        let fence = fence.with("kind", "reservation").with("devices", Vec::from_iter(devices));
        (fence, "needs SCSI-3 persistent reservations on that storage")
    };
    let text = format!(
        "a shared disk needs a fence, so `{name}` was added. It {how}: run `tasuki fence test`, or replace it \
         (docs/disks/shared-disk.md)"
    );
    model.note(at, text);
    model.sections.push(fence);
    for server in servers.names() {
        model.server_section(&server).set("fence", name.as_str());
    }
}
