//! Merges the items that must share a server into units, and orders the items of each.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    cib::Cib,
    disks::Disks,
    graph::Graph,
    relations::{Bond, Order, Relation},
    resources::{Form, Item, Resources},
    values::{INFINITY, Role},
};
use crate::Model;

/// A group, or a standalone resource.
pub(super) struct Unit {
    /// In the order of the CIB.
    pub(super) items: Vec<Item>,
    pub(super) is_group: bool,
    /// Pacemaker keeps it stopped.
    pub(super) stopped: bool,
}

pub(super) struct Layout {
    /// By their first item.
    pub(super) units: BTreeMap<Item, Unit>,
    /// The unit of each item that is not left out.
    unit_of: BTreeMap<Item, Item>,
    /// The order within the units.
    pub(super) order: Graph,
}

impl Layout {
    pub(super) fn new(
        cib: &Cib<'_>,
        resources: &Resources<'_>,
        relations: &[Relation<'_>],
        disks: &Disks<'_>,
        nowhere: &BTreeSet<Item>,
        model: &mut Model,
    ) -> Self {
        let stopped = stopped(resources, relations, nowhere);
        let order = Graph::new(resources.primitives.len());
        let mut layout = Self { units: BTreeMap::new(), unit_of: BTreeMap::new(), order };
        for mut items in merge(cib, resources, relations, model) {
            // A disk or role exists for the services, so a unit whose services are all stopped is stopped.
            let is_service = |item: &&Item| !item.is_role() && resources.get(**item).form != Form::Drbd;
            let mut services = items.iter().filter(is_service).peekable();
            let all_stopped = match services.peek() {
                Some(_) => services.all(|item| stopped.contains(item)),
                None => items.iter().all(|item| stopped.contains(item)),
            };
            if !all_stopped {
                // A file system shares the fate of the disk that mounts it.
                let is_dropped =
                    |item: &Item| stopped.contains(disks.mounts.get(item).map_or(item, |(disk, _)| disk));
                for item in items.iter().filter(|item| is_dropped(item)) {
                    let text = format!(
                        "{} is left out: Pacemaker keeps it stopped, and a group runs all its members",
                        resources.label(*item)
                    );
                    model.unsupported(cib.at(resources.get(*item).element), text);
                }
                items.retain(|item| !is_dropped(item));
            }
            let Some(&first) = items.first() else { continue };
            layout.unit_of.extend(items.iter().map(|item| (*item, first)));
            layout
                .units
                .insert(first, Unit { items, is_group: resources.is_member(first), stopped: all_stopped });
        }
        layout.add_orders(cib, resources, relations, model);
        layout.put_disks_first(cib, resources, relations, model);
        layout.fold_mounts(cib, resources, disks, model);
        layout
    }

    pub(super) fn unit_of(&self, item: Item) -> Option<Item> {
        self.unit_of.get(&item).copied()
    }

    fn is_internal(&self, relation: &Relation<'_>) -> bool {
        self.unit_of(relation.dependent).is_some_and(|unit| self.unit_of(relation.target) == Some(unit))
    }

    /// Members stop in the reverse of their start order, so one of two opposite one-way orders has to give way.
    fn add_orders(
        &mut self,
        cib: &Cib<'_>,
        resources: &Resources<'_>,
        relations: &[Relation<'_>],
        model: &mut Model,
    ) {
        let ranked = |relation: &Relation<'_>| match relation.bond {
            Bond::With(_) => None,
            Bond::After(Order::Mandatory) => Some(0),
            // Standbys read the last changes of a demoted primary through its address, which can be early.
            Bond::After(Order::StopOnly) if resources.get(relation.target).is_address() => Some(1),
            Bond::After(Order::StartOnly) => Some(2),
            Bond::After(Order::StopOnly) => Some(3),
            Bond::After(Order::Optional) => Some(4),
        };
        let mut orders: Vec<_> =
            relations.iter().filter(|one| self.is_internal(one) && ranked(one).is_some()).collect();
        orders.sort_by_key(|relation| ranked(relation));
        for relation in orders {
            let (later, earlier) = (resources.label(relation.dependent), resources.label(relation.target));
            let (at, id) = (cib.at(relation.element), relation.element.attribute("id").unwrap_or_default());
            match (self.order.add(relation.dependent, relation.target), relation.bond) {
                (true, Bond::After(Order::Mandatory)) => {}
                (false, Bond::After(Order::Mandatory)) => {
                    model.unsupported(
                        at,
                        format!("{id}: {later} cannot start after {earlier}, which would be a cycle"),
                    );
                }
                (true, Bond::After(Order::Optional)) => {
                    model.note(at, format!("the optional order {id} is mandatory within its group"));
                }
                (true, _) => {
                    let text = format!(
                        "the one-way order {id} applies both ways: {earlier} starts before {later}, and stops after it"
                    );
                    model.note(at, text);
                }
                (false, _) => {
                    let text = format!(
                        "the order {id} gives way to an opposite one: {later} starts before {earlier}, and stops after it"
                    );
                    model.note(at, text);
                }
            }
        }
    }

    /// What is colocated with DRBD uses its device, even if the order was forgotten.
    fn put_disks_first(
        &mut self,
        cib: &Cib<'_>,
        resources: &Resources<'_>,
        relations: &[Relation<'_>],
        model: &mut Model,
    ) {
        for relation in relations {
            let (user, disk) = (relation.dependent, relation.target);
            let is_drbd = |item: Item| resources.get(item).form == Form::Drbd;
            if matches!(relation.bond, Bond::With(1..))
                && self.is_internal(relation)
                && is_drbd(disk)
                && !is_drbd(user)
                && !self.order.follows(user, disk)
                && self.order.add(user, disk)
            {
                let (user, disk) = (resources.label(user), resources.label(disk));
                let text = format!(
                    "the CIB has no order between the promotion of {disk} and {user}; the disk starts first"
                );
                model.note(cib.at(relation.element), text);
            }
        }
    }

    /// A disk takes the place of its file system in the order, and a health port has none: it always opens last.
    fn fold_mounts(
        &mut self,
        cib: &Cib<'_>,
        resources: &Resources<'_>,
        disks: &Disks<'_>,
        model: &mut Model,
    ) {
        for (&mount, &(disk, _)) in &disks.mounts {
            for earlier in self.order.direct(mount) {
                let owner = disks.mounts.get(&earlier).map_or(earlier, |(owner, _)| *owner);
                if owner != disk && !self.order.add(disk, earlier) {
                    let (own, other) = (resources.label(mount), resources.label(earlier));
                    let text = format!("{own} is mounted by its mirrored disk, and so before {other}");
                    model.note(cib.at(resources.get(mount).element), text);
                }
            }
        }
        let ports = self.unit_of.keys().filter(|item| resources.get(**item).is_health_port());
        for item in disks.mounts.keys().chain(ports) {
            self.order.bypass(*item);
        }
    }
}

/// The items with `target-role=Stopped`, those that may run `nowhere`, and those that require one of them.
fn stopped(
    resources: &Resources<'_>,
    relations: &[Relation<'_>],
    nowhere: &BTreeSet<Item>,
) -> BTreeSet<Item> {
    let is_stopped = |item: &Item| match resources.get(*item).target_role {
        _ if nowhere.contains(item) => true,
        Role::Stopped => true,
        Role::Unpromoted => item.is_role() || resources.get(*item).form == Form::Drbd,
        Role::Started | Role::Promoted => false,
    };
    let mut open: Vec<Item> = resources.items().into_iter().filter(is_stopped).collect();
    let mut stopped: BTreeSet<Item> = open.iter().copied().collect();
    while let Some(item) = open.pop() {
        let required = relations.iter().filter(|one| one.target == item && one.is_required());
        let role = Item::role_of(item.primitive());
        open.extend(required.map(|one| one.dependent).chain([role]).filter(|other| stopped.insert(*other)));
    }
    stopped
}

/// The items of each unit.
fn merge(
    cib: &Cib<'_>,
    resources: &Resources<'_>,
    relations: &[Relation<'_>],
    model: &mut Model,
) -> Vec<Vec<Item>> {
    let mut labels: BTreeMap<Item, Item> = resources.items().into_iter().map(|item| (item, item)).collect();
    let mut units: BTreeMap<Item, BTreeSet<Item>> =
        labels.keys().map(|item| (*item, [*item].into())).collect();
    for relation in relations {
        let Bond::With(score @ 1..) = relation.bond else { continue };
        let (dependent, target) = (relation.dependent, relation.target);
        if !resources.is_member(dependent) || !resources.is_member(target) {
            continue;
        }
        if score < INFINITY {
            // An address with such a score follows the primary, which no preference here could make it do.
            let is_primary = target.is_role() || resources.get(target).form == Form::Drbd;
            if !is_primary || score <= resources.get(dependent).stickiness {
                continue;
            }
            let id = relation.element.attribute("id").unwrap_or_default();
            model.note(
                cib.at(relation.element),
                format!("colocation {id} (score {score}) is mandatory: it is one group"),
            );
        }
        if let (Some(&one), Some(&other)) = (labels.get(&dependent), labels.get(&target))
            && one != other
        {
            let moved = units.remove(&one.max(other)).unwrap_or_default();
            labels.extend(moved.iter().map(|item| (*item, one.min(other))));
            units.entry(one.min(other)).or_default().extend(moved);
        }
    }
    units.into_values().map(Vec::from_iter).collect()
}
