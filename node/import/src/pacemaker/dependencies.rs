//! Converts the relations between different units into dependencies and exclusive groups.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    cib::Cib,
    graph::Graph,
    layout::Layout,
    relations::{Bond, Order, Relation, left_out},
    resources::{Form, Item, Resources},
    values::INFINITY,
};
use crate::Model;

/// From the strongest to the weakest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Link {
    /// It needs the target on its own server.
    Local,
    /// It needs the target on any server.
    Global,
    /// The same, but only to start.
    GlobalAtStart,
    /// It starts after the target, if that starts.
    Weak,
    /// It moves to a server on which the target, a clone, runs.
    Follows,
    Attraction,
    Dispersion,
}

pub(super) struct Dependencies {
    /// For each unit, the items that it is linked to.
    links: BTreeMap<Item, BTreeMap<Link, BTreeSet<Item>>>,
    /// The order between units.
    pub(super) order: Graph,
    /// The groups that never share a server.
    pub(super) exclusive: BTreeSet<Item>,
    /// The units that require something that is left out.
    pub(super) incomplete: BTreeSet<Item>,
}

impl Dependencies {
    pub(super) fn targets(&self, unit: Item, link: Link) -> BTreeSet<Item> {
        self.links.get(&unit).and_then(|links| links.get(&link)).cloned().unwrap_or_default()
    }

    fn link(&mut self, unit: Item, link: Link, target: Item) {
        self.links.entry(unit).or_default().entry(link).or_default().insert(target);
    }
}

pub(super) fn between_units(
    cib: &Cib<'_>,
    resources: &Resources<'_>,
    relations: &[Relation<'_>],
    layout: &Layout,
    model: &mut Model,
) -> Dependencies {
    let mut found = Dependencies {
        links: BTreeMap::new(),
        order: Graph::new(resources.primitives.len()),
        exclusive: BTreeSet::new(),
        incomplete: BTreeSet::new(),
    };
    for (key, unit) in &layout.units {
        for instance in unit.items.iter().filter(|item| item.is_role()).map(|role| Item::of(role.primitive()))
        {
            found.order.add(*key, instance);
            found.link(*key, Link::Local, instance);
        }
    }
    let units_of = |one: &Relation<'_>| layout.unit_of(one.dependent).zip(layout.unit_of(one.target));
    let bans = relations.iter().filter(|one| one.bond == Bond::With(-INFINITY)).filter_map(units_of);
    let bans: BTreeSet<(Item, Item)> = bans.flat_map(|(one, other)| [(one, other), (other, one)]).collect();
    // What is required goes first, so that a cycle costs only what is not.
    let mut sorted: Vec<&Relation<'_>> = relations.iter().collect();
    sorted.sort_by_key(|relation| !relation.is_required());
    for relation in sorted {
        let Some(unit) = layout.unit_of(relation.dependent) else { continue };
        let (element, target) = (relation.element, relation.target);
        let (own, other) = (resources.label(relation.dependent), resources.label(target));
        let Some(other_unit) = layout.unit_of(target) else {
            if relation.is_required() && resources.get(target).form != Form::Fence {
                found.incomplete.insert(unit);
                let text = format!(
                    "{own} requires {other}, which is left out; it has `enabled = false` until you replace that"
                );
                model.unsupported(cib.at(element), text);
            }
            continue;
        };
        let both_groups = layout.units[&unit].is_group && layout.units[&other_unit].is_group;
        let link = match relation.bond {
            Bond::With(..0) if unit == other_unit => Err("others keep these resources together"),
            _ if unit == other_unit => continue,
            Bond::With(score) if score == -INFINITY && both_groups => {
                let members = || found.exclusive.iter().copied().chain([unit, other_unit]);
                let is_apart =
                    |one: Item| members().all(|other| one == other || bans.contains(&(one, other)));
                if is_apart(unit) && is_apart(other_unit) {
                    found.exclusive.extend([unit, other_unit]);
                    let text = format!(
                        "with one server for both, Pacemaker runs {other} and not {own}; Tasuki keeps whichever is there first"
                    );
                    model.note(cib.at(element), text);
                    continue;
                }
                let text = format!(
                    "{own} only prefers to avoid {other}: `exclusive` would also keep both from the other exclusive groups"
                );
                model.unsupported(cib.at(element), text);
                Ok(Link::Dispersion)
            }
            Bond::With(..0) if both_groups => Ok(Link::Dispersion),
            Bond::With(..0) => Err("a clone runs on all its servers; restrict them with `hosting_members`"),
            Bond::With(_) if !layout.units[&unit].is_group && layout.units[&other_unit].is_group => {
                Err("a clone runs on all its servers, whatever else runs there")
            }
            Bond::With(INFINITY) => Ok(Link::Local),
            Bond::With(_) if !layout.units[&unit].is_group => Err("a clone has no preferences"),
            Bond::With(score) if !both_groups && score > resources.get(relation.dependent).stickiness => {
                Ok(Link::Follows)
            }
            Bond::With(_) => Ok(Link::Attraction),
            Bond::After(Order::Mandatory) => Ok(Link::Global),
            Bond::After(Order::StartOnly) => Ok(Link::GlobalAtStart),
            Bond::After(Order::StopOnly) => Err("an order between groups cannot apply to stops alone"),
            Bond::After(Order::Optional) if layout.units[&other_unit].stopped => {
                Err("it would start what is stopped")
            }
            Bond::After(Order::Optional) => Ok(Link::Weak),
        };
        let id = element.attribute("id").unwrap_or_default();
        match link {
            Ok(link) if link <= Link::Weak && !found.order.add(unit, other_unit) => {
                left_out(cib, element, "groups and clones start as a whole, so it would be a cycle", model);
            }
            Ok(link) => {
                found.link(unit, link, target);
                match link {
                    Link::Weak => model.note(
                        cib.at(element),
                        format!("the optional order {id} also starts its first resource"),
                    ),
                    Link::Attraction | Link::Dispersion => {
                        model.note(
                            cib.at(element),
                            format!("colocation {id} is a preference at a start, without a score"),
                        );
                    }
                    _ => {}
                }
            }
            Err(why) => left_out(cib, element, why, model),
        }
    }
    found
}
