//! Writes each unit as a group or a standalone resource.

use std::collections::{BTreeMap, BTreeSet};

use tasuki_core::types::block_device;
use toml::Value;

use super::{
    agents,
    cib::Cib,
    dependencies::{Dependencies, Link},
    disks::Disks,
    fencing::SharedMount,
    layout::{Layout, Unit},
    locations::Place,
    resources::{Form, Group, Item, Resources},
    values::add,
};
use crate::{Kind, Location, Model, Section};

/// These agents route an address to their server, outside its subnets.
const ROUTE_ADDRESSES: [&str; 2] = ["aws-vpc-move-ip", "gcp-vpc-move-route"];

const MAX_PRIORITY: i32 = 1_000_000;

pub(super) struct Plan<'p, 'a> {
    pub(super) cib: &'p Cib<'a>,
    pub(super) resources: &'p Resources<'a>,
    pub(super) disks: &'p Disks<'p>,
    pub(super) layout: &'p Layout,
    pub(super) dependencies: &'p Dependencies,
    pub(super) locations: &'p BTreeMap<Item, Place>,
}

/// The resources that each item becomes: several for DRBD with several volumes.
type Names = BTreeMap<Item, Vec<String>>;

/// What each group needs to know of all groups.
struct AllGroups<'p> {
    count: usize,
    /// At most 0.
    lowest_priority: i32,
    /// The largest Pacemaker group of each unit that has one.
    largest: BTreeMap<Item, &'p Group<'p>>,
}

impl Plan<'_, '_> {
    /// Returns the mounts that need fencing.
    pub(super) fn write(&self, model: &mut Model) -> Vec<SharedMount> {
        let (names, all) = (self.names(model), self.all_groups());
        let mut mounts = Vec::new();
        for (key, unit) in &self.layout.units {
            match unit.is_group {
                true => mounts.extend(self.group(*key, unit, &names, &all, model)),
                false => self.standalone(*key, unit, &names, model),
            }
        }
        let is_slow = |section: &Section| {
            let agent = section.get("type").and_then(Value::as_str).filter(|name| name.starts_with("ocf:"));
            agent.is_some_and(|name| !name.ends_with(":IPaddr2"))
        };
        if model.sections.iter().any(is_slow) {
            model.cluster.set("detect", "3s");
            model.cluster.set("timing.guard_budget", "5s");
            let text = "`guard_budget` is 5s: an isolated server must stop its OCF agents in that time, so raise it \
                        for slow ones. `detect` is 3s, like Corosync's default token";
            model.note(self.cib.whole(), text);
        }
        mounts
    }

    fn at(&self, item: Item) -> Location {
        self.cib.at(self.resources.get(item).element)
    }

    /// The ids of the CIB come first, so that no invented name takes one.
    fn names(&self, model: &mut Model) -> Names {
        let items = || self.layout.units.values().flat_map(|unit| unit.items.iter().copied());
        let (mut names, mut taken) = (Names::new(), BTreeSet::new());
        let mut unique = |name: String, model: &mut Model| match taken.insert(name.clone()) {
            true => name,
            false => model.new_name(Kind::Resource, &name),
        };
        let is_plain = |item: &Item| {
            !item.is_role() && !self.disks.disks.contains_key(item) && !self.disks.mounts.contains_key(item)
        };
        let plain: Vec<(Item, String)> = items()
            .filter(is_plain)
            .map(|item| (item, model.name(Kind::Resource, self.resources.get(item).id)))
            .collect();
        for (item, name) in plain {
            names.insert(item, vec![unique(name, model)]);
        }
        for (item, disk) in &self.disks.disks {
            let given = disk.volumes.iter().filter_map(|(_, volume)| volume.get("name")?.as_str());
            names.insert(*item, given.map(|name| unique(name.to_owned(), model)).collect());
        }
        for (mount, (disk, volume)) in &self.disks.mounts {
            names.insert(*mount, vec![names[disk][*volume].clone()]);
        }
        for role in items().filter(|item| item.is_role()) {
            let wanted = format!("{}-promoted", self.resources.get(role).id);
            names.insert(role, vec![model.new_name(Kind::Resource, &wanted)]);
        }
        names
    }

    fn all_groups(&self) -> AllGroups<'_> {
        let mut colocated: Vec<_> = self.resources.groups.iter().filter(|group| group.colocated).collect();
        colocated.sort_by_key(|group| group.members.len());
        let mut largest = BTreeMap::new();
        for group in colocated {
            let units = group.members.clone().filter_map(|member| self.layout.unit_of(Item::of(member)));
            largest.extend(units.map(|unit| (unit, group)));
        }
        let units = || self.layout.units.values().filter(|unit| unit.is_group);
        let lowest_priority = units().map(|unit| self.highest_priority(unit)).fold(0, i32::min);
        AllGroups { count: units().count(), lowest_priority, largest }
    }

    /// That of its largest Pacemaker group, or else one after a role or a service.
    fn group_name(&self, key: Item, unit: &Unit, all: &AllGroups<'_>, model: &mut Model) -> String {
        if let Some(group) = all.largest.get(&key) {
            return model.new_name(Kind::Group, group.id);
        }
        let rank = |item: &Item| (item.is_role(), self.layout.order.depth(*item));
        let main = unit.items.iter().copied().max_by_key(rank).unwrap_or(key);
        model.new_name(Kind::Group, &format!("{}-group", self.resources.get(main).id))
    }

    fn group(
        &self,
        key: Item,
        unit: &Unit,
        names: &Names,
        all: &AllGroups<'_>,
        model: &mut Model,
    ) -> Vec<SharedMount> {
        let (name, place, at) = (self.group_name(key, unit, all, model), &self.locations[&key], self.at(key));
        let mut group = Section::new("[[group]]").origin(&at).with("name", name.as_str());
        let servers = self.servers(key, unit, &name, &mut group, model);
        let stickiness =
            unit.items.iter().fold(0, |sum, item| add(sum, self.resources.get(*item).stickiness));
        // Pacemaker spreads what has no preference. A mirror must first open on a known server, though.
        let may_spread = all.count > 1 && unit.items.iter().all(|item| !self.disks.disks.contains_key(item));
        match place.lead(&servers) {
            lead if lead > stickiness.max(0) => group.set("failback", "auto"),
            0 if place.lead(&[servers[0], servers[servers.len() - 1]]) == 0 && may_spread => {
                group.set("placement", "balanced");
            }
            _ => {}
        }
        // Tasuki has no negative priorities, so all groups are raised until the lowest has 0.
        let priority = (self.highest_priority(unit) - all.lowest_priority).min(MAX_PRIORITY);
        if priority > 0 {
            group.set("priority", priority);
        }
        if self.dependencies.exclusive.contains(&key) {
            group.set("exclusive", "complete");
        }
        if unit.stopped {
            group.set("startup", "manual");
            model.note(
                at.clone(),
                format!("Pacemaker keeps {name} stopped, so it has `startup = \"manual\"`"),
            );
        }
        self.constrain(key, unit, names, &mut group);
        let monitors = self.follow(key, &name, names, &mut group, model);
        model.sections.push(group);

        let mut members = unit.items.clone();
        members.sort_by_cached_key(|item| {
            (self.resources.get(*item).is_health_port(), self.layout.order.depth(*item))
        });
        let routed = members.iter().any(|item| self.resources.get(*item).is_ocf(&ROUTE_ADDRESSES));
        let non_critical = super::non_critical::members(self.cib, self.resources, self.layout, unit, model);
        let mut mounts = Vec::new();
        for item in members {
            let primitive = self.resources.get(item);
            let mut sections = Vec::new();
            if let Some(disk) = self.disks.disks.get(&item) {
                agents::report_native(self.cib, primitive, model);
                let volumes = disk.volumes.iter().zip(&names[&item]);
                sections
                    .extend(volumes.map(|((_, volume), name)| volume.clone().with("name", name.as_str())));
            } else if self.disks.mounts.contains_key(&item) {
                agents::report_native(self.cib, primitive, model);
            } else {
                sections.push(self.resource("[[group.resource]]", item, routed, names, model));
                let device = primitive.parameter("device").and_then(block_device);
                if let Some(device) =
                    device.filter(|_| primitive.is_ocf(&["Filesystem"]) && servers.len() > 1)
                {
                    mounts.push(SharedMount {
                        at: self.at(item),
                        device: device.display().to_string(),
                        servers: servers.clone(),
                    });
                }
            }
            // Even an empty list matters: it turns the default order off.
            let mut earlier = named(self.layout.order.direct(item), names);
            sections.sort_by_key(|section| section.get("mount").and_then(Value::as_str).map(str::len));
            for mut section in sections {
                if unit.items.len() > 1 && !primitive.is_health_port() {
                    section.set("depends_on", earlier.clone());
                } else if primitive.is_health_port() && !non_critical.is_empty() {
                    // By default, it would depend on the non-critical members too.
                    let is_needed =
                        |it: &Item| !non_critical.contains(it) && !self.resources.get(*it).is_health_port();
                    let needed = unit
                        .items
                        .iter()
                        .copied()
                        .filter(|it| is_needed(it) && !self.disks.mounts.contains_key(it));
                    section.set("depends_on", named(needed, names));
                }
                if non_critical.contains(&item) {
                    section.set("critical", false);
                }
                // One volume of a DRBD resource may be mounted inside another.
                earlier =
                    section.get("name").and_then(Value::as_str).map(str::to_owned).into_iter().collect();
                model.sections.push(section);
            }
        }
        model.sections.extend(monitors);
        mounts
    }

    fn highest_priority(&self, unit: &Unit) -> i32 {
        unit.items.iter().map(|item| self.resources.get(*item).priority).max().unwrap_or(0)
    }

    /// Sets the servers of a group, and returns them. The result is never empty.
    fn servers(
        &self,
        key: Item,
        unit: &Unit,
        name: &str,
        group: &mut Section,
        model: &mut Model,
    ) -> Vec<usize> {
        let mut allowed = self.locations[&key].servers();
        let disks: Vec<_> = unit.items.iter().filter_map(|item| self.disks.disks.get(item)).collect();
        let mut possible: Vec<usize> = (0..self.cib.servers.len()).collect();
        if let Some(disk) = disks.iter().find(|disk| !disk.replicas.is_empty()) {
            possible.clone_from(&disk.replicas);
            allowed.retain(|server| possible.contains(server));
        }
        let mut servers = allowed.clone();
        if allowed.is_empty() || allowed.len() == 1 && !disks.is_empty() {
            servers.extend(possible.iter().filter(|server| !allowed.contains(server)));
        }
        let mut names: Vec<String> =
            servers.iter().map(|server| self.cib.servers[*server].name.clone()).collect();
        // DRBD's own file says where the replicas are, if it was given.
        if names.len() > 2 && !disks.is_empty() && disks.iter().all(|disk| disk.replicas.is_empty()) {
            let question =
                format!("Which two servers have the DRBD replicas of {name}, as NAME,NAME, its home first?");
            let answer = model.ask(self.at(key), &format!("{name}.servers"), question, &names[..2].join(","));
            names = answer.split(',').map(|name| name.trim().to_owned()).collect();
            let answered: Vec<usize> = names.iter().filter_map(|name| self.cib.server(name)).collect();
            if !answered.is_empty() {
                servers = answered;
            }
        }
        group.set("servers", names);
        if allowed.is_empty() {
            self.disable(key, name, group, model);
        } else if allowed.len() == 1 && servers.len() > 1 {
            group.set("failover", "manual");
            let text = format!(
                "{name} may run on one server only, but a mirror has two; it has `failover = \"manual\"`"
            );
            model.note(self.at(key), text);
        }
        servers
    }

    fn disable(&self, key: Item, name: &str, section: &mut Section, model: &mut Model) {
        section.set("enabled", false);
        model.note(
            self.at(key),
            format!("the constraints allow {name} no server, so it has `enabled = false`"),
        );
    }

    fn standalone(&self, key: Item, unit: &Unit, names: &Names, model: &mut Model) {
        let mut section = self.resource("[[resource]]", key, false, names, model);
        let (name, servers) = (&names[&key][0], self.locations[&key].servers());
        section.set("cardinality", "uniform");
        if !key.is_role() && self.resources.get(key).priority != 0 {
            let text =
                format!("`priority` of {name}: a clone has the priority of the groups that wait for it");
            model.unsupported(self.at(key), text);
        }
        if key.is_role() {
            model.note(self.at(key), format!("`promoted-max` is above 1, so {name} promotes every instance"));
        } else if matches!(self.resources.get(key).form, Form::Promotable { .. }) {
            section.set("promotable", true);
        }
        if servers.is_empty() {
            self.disable(key, name, &mut section, model);
        } else if servers.len() < self.cib.servers.len() {
            section.set("placement", "restricted");
            let servers = servers.iter().map(|server| self.cib.servers[*server].name.as_str());
            section.set("hosting_members", servers.collect::<Vec<_>>());
        }
        if unit.stopped {
            section.set("auto_start", "never");
            model.note(
                self.at(key),
                format!("Pacemaker keeps {name} stopped, so it has `auto_start = \"never\"`"),
            );
        }
        self.constrain(key, unit, names, &mut section);
        model.sections.push(section);
    }

    fn resource(
        &self,
        header: &'static str,
        item: Item,
        routed: bool,
        names: &Names,
        model: &mut Model,
    ) -> Section {
        let mut section = Section::new(header).origin(&self.at(item)).with("name", names[&item][0].as_str());
        let primitive = self.resources.get(item);
        match item.is_role() {
            true => agents::describe_role(primitive, &names[&Item::of(item.primitive())][0], &mut section),
            false => agents::describe(self.cib, primitive, routed, &mut section, model),
        }
        section
    }

    /// Adds the rules and dependencies of a unit.
    fn constrain(&self, key: Item, unit: &Unit, names: &Names, section: &mut Section) {
        let place = &self.locations[&key];
        if !place.require.is_empty() {
            section.set("require_attributes", place.require.join(", "));
        }
        if !place.prefer.is_empty() && unit.is_group {
            section.set("prefer_attributes", place.prefer.join(", "));
        }
        if self.dependencies.incomplete.contains(&key) {
            section.set("enabled", false);
        }
        // A target gets its strongest link only. A `promoted` resource implies those to its instances.
        let instances =
            unit.items.iter().filter(|item| item.is_role()).map(|role| Item::of(role.primitive()));
        let mut seen: BTreeSet<String> = named(instances, names).into_iter().collect();
        let mut clauses: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for link in
            [Link::Local, Link::Global, Link::GlobalAtStart, Link::Weak, Link::Attraction, Link::Dispersion]
        {
            for target in self.layout.order.last_of(&self.dependencies.targets(key, link)) {
                let is_clone = !self.resources.is_member(target);
                // A local dependency would draw the unit to the servers of a clone that runs on fewer.
                let is_local = is_clone
                    && self.locations.get(&target).is_some_and(|clone| {
                        let hosts = clone.servers();
                        place.servers().iter().all(|server| hosts.contains(server))
                    });
                let kinds: &[(&'static str, &str)] = match link {
                    Link::Local => &[("hard", ""), ("pullup", ""), ("stop", "")],
                    // Pacemaker waits for all instances that are starting; here, the local one starts first.
                    Link::Global if is_local => {
                        &[("hard", "global:"), ("weak", ""), ("pullup", "global:"), ("stop", "global:")]
                    }
                    Link::Global => &[("hard", "global:"), ("pullup", "global:"), ("stop", "global:")],
                    Link::GlobalAtStart => &[("hard", "global:"), ("pullup", "global:")],
                    Link::Weak if is_local => &[("weak", "")],
                    Link::Weak => &[("weak", "global:")],
                    Link::Attraction | Link::Follows => &[("attraction", "")],
                    Link::Dispersion => &[("dispersion", "")],
                };
                for name in &names[&target] {
                    // An order says nothing about the server, so a preference can stand beside it.
                    let subject = if link >= Link::Attraction && !is_clone {
                        format!("near {name}")
                    } else {
                        name.clone()
                    };
                    if seen.insert(subject) {
                        for (kind, modifier) in kinds {
                            clauses.entry(kind).or_default().push(format!("{modifier}{name}"));
                        }
                    }
                }
            }
        }
        let stop = clauses.remove("stop");
        let start: Vec<String> =
            clauses.iter().map(|(kind, names)| format!("{kind}({})", names.join(", "))).collect();
        if !start.is_empty() {
            section.set("start_dependencies", start.join(" "));
        }
        if let Some(names) = stop {
            section.set("stop_dependencies", format!("hard({})", names.join(", ")));
        }
    }

    /// Makes a group prefer the servers on which a clone runs. Returns the monitors for that.
    fn follow(
        &self,
        key: Item,
        name: &str,
        names: &Names,
        group: &mut Section,
        model: &mut Model,
    ) -> Vec<Section> {
        let (mut monitors, mut preferred) = (Vec::new(), Vec::new());
        for clone in named(self.dependencies.targets(key, Link::Follows), names) {
            let own = model.new_name(Kind::Monitor, &format!("{clone}-runs"));
            let monitor = Section::new("[[monitor]]")
                .with("name", own.as_str())
                .with("comment", format!("passes on the servers where {clone} is online"))
                .with("type", "exec")
                .with("command", "/bin/true")
                .with("target", clone)
                .with("timing", "while_active")
                .with("recovery.target", name)
                .with("recovery.failovers", 0_i64);
            monitors.push(monitor);
            preferred.push(own);
        }
        if !preferred.is_empty() {
            group.set("prefer_healthy", preferred);
        }
        monitors
    }
}

fn named(items: impl IntoIterator<Item = Item>, names: &Names) -> Vec<String> {
    items.into_iter().flat_map(|item| names[&item].iter().cloned()).collect()
}
