//! Turns location constraints and stickiness into the servers of each unit, its rules and its failback.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use tasuki_core::config::rules::is_name;

use super::{
    cib::{Cib, Element, children},
    cluster::Options,
    dependencies::{Dependencies, Link},
    layout::Layout,
    relations::left_out,
    resources::{Form, Item, Resources},
    rules,
    values::{self, INFINITY, Role, add},
};
use crate::{ImportError, Model};

/// The ids of constraints that a command or DRBD's fence-peer handler has left behind.
const LEFTOVERS: [&str; 4] = ["cli-prefer-", "cli-ban-", "cli-standby-", "drbd-fence-by-"];

/// Where an item or a unit may run. The lists are by server.
#[derive(Clone)]
pub(super) struct Place {
    scores: Vec<i32>,
    /// The servers that a constraint names, which are the only ones if it `opts_in`.
    named: Vec<bool>,
    opts_in: bool,
    pub(super) require: Vec<String>,
    pub(super) prefer: Vec<String>,
}

impl Place {
    fn new(servers: usize, opts_in: bool) -> Self {
        Self {
            scores: vec![0; servers],
            named: vec![false; servers],
            opts_in,
            require: Vec::new(),
            prefer: Vec::new(),
        }
    }

    /// The servers that it is not banned from. A colocated item's preference can outweigh a finite negative score.
    fn permitted(&self) -> Vec<usize> {
        let permits =
            |server: &usize| self.scores[*server] > -INFINITY && (self.named[*server] || !self.opts_in);
        (0..self.scores.len()).filter(permits).collect()
    }

    /// The best first. As in Pacemaker, any negative sum excludes a server.
    pub(super) fn servers(&self) -> Vec<usize> {
        let mut servers = self.permitted();
        servers.retain(|server| self.scores[*server] >= 0);
        servers.sort_by_key(|server| Reverse(self.scores[*server]));
        servers
    }

    /// By how much the first of these servers is better than the second.
    pub(super) fn lead(&self, servers: &[usize]) -> i32 {
        match servers {
            [first, second, ..] => self.scores[*first] - self.scores[*second].max(0),
            _ => 0,
        }
    }

    fn restrict(&mut self, allowed: &[usize]) {
        let others = self.scores.iter_mut().enumerate().filter(|(server, _)| !allowed.contains(server));
        others.for_each(|(_, score)| *score = -INFINITY);
    }
}

/// What one constraint, or one of its rules, says.
enum Effect {
    /// For each server that it names.
    Scores(Vec<(usize, i32)>),
    Require(Vec<String>),
    Prefer(Vec<String>),
}

/// The location constraints of a CIB.
pub(super) struct Locations {
    /// Each item by itself: a colocation allows it no further server.
    items: BTreeMap<Item, Place>,
    effects: Vec<(BTreeSet<Item>, Effect)>,
}

impl Locations {
    /// The items that no server may run.
    pub(super) fn nowhere(&self) -> BTreeSet<Item> {
        self.items.iter().filter(|(_, place)| place.permitted().is_empty()).map(|(item, _)| *item).collect()
    }

    /// A unit adds up the scores of its items, and runs only where each of them may.
    pub(super) fn of_units(
        &self,
        cib: &Cib<'_>,
        resources: &Resources<'_>,
        layout: &Layout,
        dependencies: &Dependencies,
        model: &mut Model,
    ) -> BTreeMap<Item, Place> {
        let mut places: BTreeMap<Item, Place> =
            layout.units.keys().map(|unit| (*unit, Place::new(cib.servers.len(), false))).collect();
        for (items, effect) in &self.effects {
            for unit in items.iter().filter_map(|item| layout.unit_of(*item)).collect::<BTreeSet<_>>() {
                places.entry(unit).and_modify(|place| apply(place, effect));
            }
        }
        for (key, place) in &mut places {
            let items = &layout.units[key].items;
            let of_any: BTreeSet<usize> =
                items.iter().flat_map(|item| self.items[item].permitted()).collect();
            for item in items {
                let allowed = self.items[item].permitted();
                place.restrict(&allowed);
                let lost = of_any.iter().filter(|server| !allowed.contains(server));
                let lost: Vec<&str> = lost.map(|server| cib.servers[*server].name.as_str()).collect();
                if !lost.is_empty() {
                    let text = format!(
                        "{} may not run on {}, so nothing in its group does",
                        resources.label(*item),
                        lost.join(", ")
                    );
                    model.note(cib.at(resources.get(*item).element), text);
                }
            }
        }
        inherit(cib, resources, layout, dependencies, &mut places, model);
        places
    }
}

pub(super) fn read<'a>(
    cib: &Cib<'a>,
    options: &Options<'a>,
    resources: &Resources<'a>,
    model: &mut Model,
) -> Result<Locations, ImportError> {
    let count = cib.servers.len();
    let mut places: BTreeMap<Item, Place> =
        resources.items().into_iter().map(|item| (item, Place::new(count, !options.symmetric))).collect();
    let mut effects = Vec::new();
    let set_by_agents: BTreeSet<String> = resources.primitives.iter().filter_map(rules::set_by).collect();
    for constraint in cib.section("constraints").into_iter().filter(|one| one.has_tag_name("rsc_location")) {
        let primitives = match subjects(cib, resources, constraint)? {
            Ok(primitives) => primitives,
            Err(why) => {
                left_out(cib, constraint, &why, model);
                continue;
            }
        };
        if primitives.iter().any(|at| resources.primitives[*at].form == Form::Fence) {
            model.note(cib.at(constraint), "a fencing device has no location: the leader runs its agent");
        }
        let mut parts =
            children(constraint, "rule").map(|rule| cib.resolve(rule)).collect::<Result<Vec<_>, _>>()?;
        if parts.is_empty() {
            parts.push(constraint);
        }
        for part in parts {
            cib.expand(constraint, size_of_val(primitives.as_slice()) * count)?;
            let set = children(constraint, "resource_set").next();
            let role =
                Role::of([part, constraint].into_iter().chain(set).find_map(|one| one.attribute("role")));
            // Where no instance may run, none is promoted.
            let items =
                primitives.iter().flat_map(|at| [role, Role::Promoted].map(|role| resources.item(*at, role)));
            let items: BTreeSet<Item> = items.filter(|item| places.contains_key(item)).collect();
            if items.is_empty() {
                continue;
            }
            let effect = match effect(cib, part, &set_by_agents, model)? {
                Ok(_) if role == Role::Unpromoted => Err("only the promoted role can be placed".to_owned()),
                effect => effect,
            };
            let effect = match effect {
                Ok(effect) => effect,
                Err(why) => {
                    left_out(cib, constraint, &why, model);
                    continue;
                }
            };
            let is_preference =
                matches!(&effect, Effect::Scores(scores) if scores.iter().any(|(_, score)| *score > 0));
            if is_preference && role == Role::Promoted && items.iter().any(|item| item.is_role()) {
                let text = "this score is not added to the agent's promotion score, without which nothing is promoted";
                model.note(cib.at(part), text);
            }
            for item in &items {
                let Some(place) = places.get_mut(item) else { continue };
                place.opts_in |= constraint.attribute("resource-discovery") == Some("exclusive");
                if matches!(effect, Effect::Prefer(_)) {
                    // Any server may come to meet it.
                    place.named.fill(true);
                }
                apply(place, &effect);
            }
            effects.push((items, effect));
        }
    }
    Ok(Locations { items: places, effects })
}

/// The primitives that a constraint places, or why it is left out.
fn subjects<'a>(
    cib: &Cib<'a>,
    resources: &Resources<'a>,
    constraint: Element<'a>,
) -> Result<Result<Vec<usize>, String>, ImportError> {
    let id = constraint.attribute("id").unwrap_or_default();
    if LEFTOVERS.iter().any(|prefix| id.starts_with(prefix)) {
        return Ok(Err("a move, a ban or DRBD's fence-peer handler has left it behind".to_owned()));
    }
    if constraint.has_attribute("rsc-pattern") {
        return Ok(Err("it names its resources by a pattern; edit their `servers`".to_owned()));
    }
    if children(constraint, "lifetime").next().is_some() {
        return Ok(Err("it has a lifetime".to_owned()));
    }
    let mut ids: Vec<&str> = constraint.attribute("rsc").into_iter().collect();
    for set in children(constraint, "resource_set") {
        ids.extend(
            children(cib.resolve(set)?, "resource_ref").filter_map(|reference| reference.attribute("id")),
        );
    }
    if ids.is_empty() {
        cib.required(constraint, "rsc")?;
    }
    let mut primitives = Vec::new();
    for id in ids {
        let Some(named) = resources.named(id) else { return Ok(Err(format!("there is no resource {id}"))) };
        cib.expand(constraint, size_of_val(named))?;
        primitives.extend_from_slice(named);
    }
    Ok(Ok(primitives))
}

/// `part` is a rule, or a constraint without one.
fn effect<'a>(
    cib: &Cib<'a>,
    part: Element<'a>,
    set_by_agents: &BTreeSet<String>,
    model: &mut Model,
) -> Result<Result<Effect, String>, ImportError> {
    let weight = part.attribute("score-attribute");
    let score = if weight.is_some() { 1 } else { cib.score(part, cib.required(part, "score")?)? };
    if !part.has_tag_name("rule") {
        let node = cib.required(part, "node")?;
        let effect = cib.server(node).map(|server| Effect::Scores(vec![(server, score)]));
        return Ok(effect.ok_or_else(|| format!("{node} is not a server")));
    }
    cib.expand(part, part.range().len() * cib.servers.len())?;
    let tested = rules::attributes(part);
    let is_permanent = |name: &str| {
        !set_by_agents.contains(name)
            && cib.servers.iter().any(|server| rules::value_on(server, name).is_some())
    };
    if tested.iter().all(|name| is_permanent(name)) {
        let mut scores = Vec::new();
        for (index, server) in cib.servers.iter().enumerate() {
            let Some(holds) = rules::holds(part, server, &cib.servers) else {
                return Ok(Err("rules on times, versions and resources have no equivalent".to_owned()));
            };
            let own =
                weight.map_or(Some(score), |name| rules::value_on(server, name).and_then(values::score));
            scores.extend(own.filter(|_| holds).map(|own| (index, own)));
        }
        if let Some(name) = tested.iter().find(|name| !name.starts_with('#')) {
            model.note(
                cib.at(part),
                format!("the rule on `{name}` was evaluated with its present values, into `servers`"),
            );
        }
        return Ok(Ok(Effect::Scores(scores)));
    }
    let conditions = match weight {
        Some(name) => is_name(name).then(|| vec![format!("{name} > 0")]),
        None => rules::conditions(part, score < 0),
    };
    let Some(conditions) = conditions.filter(|_| score != 0) else {
        return Ok(Err("its rule cannot be written as conditions that must all hold".to_owned()));
    };
    if let Some(name) = tested.iter().find(|name| !set_by_agents.contains(**name)) {
        let key = if score < 0 { "require_attributes" } else { "prefer_attributes" };
        let rule = conditions.join(", ");
        return Ok(Err(format!(
            "no resource here is known to set `{name}`. If one does, add {key} = \"{rule}\""
        )));
    }
    if score > 0 {
        model.note(cib.at(part), "this rule is a preference at a start, and moves no running group");
        return Ok(Ok(Effect::Prefer(conditions)));
    }
    if score > -INFINITY {
        model.note(cib.at(part), format!("this rule's score of {score} counts as -INFINITY"));
    }
    Ok(Ok(Effect::Require(conditions)))
}

fn apply(place: &mut Place, effect: &Effect) {
    let (list, conditions) = match effect {
        Effect::Scores(scores) => {
            for (server, score) in scores {
                place.scores[*server] = add(place.scores[*server], *score);
                place.named[*server] = true;
            }
            return;
        }
        Effect::Require(conditions) => (&mut place.require, conditions),
        Effect::Prefer(conditions) => (&mut place.prefer, conditions),
    };
    for condition in conditions {
        if !list.contains(condition) {
            list.push(condition.clone());
        }
    }
}

/// Limits each clone to `clone-max` servers, and passes its servers and rules on to what needs it locally.
fn inherit(
    cib: &Cib<'_>,
    resources: &Resources<'_>,
    layout: &Layout,
    dependencies: &Dependencies,
    places: &mut BTreeMap<Item, Place>,
    model: &mut Model,
) {
    let mut units: Vec<Item> = places.keys().copied().collect();
    units.sort_by_cached_key(|unit| dependencies.order.depth(*unit));
    for unit in units {
        let Some(mut place) = places.remove(&unit) else { continue };
        for target in dependencies.targets(unit, Link::Local) {
            let Some(needed) = layout.unit_of(target).and_then(|target| places.get(&target)) else {
                continue;
            };
            place.restrict(&needed.servers());
            apply(&mut place, &Effect::Require(needed.require.clone()));
            apply(&mut place, &Effect::Prefer(needed.prefer.clone()));
        }
        let (primitive, servers) = (resources.get(unit), place.servers());
        let most = primitive.clone_max.and_then(|most| usize::try_from(most).ok());
        if let Some(most) = most.filter(|most| !layout.units[&unit].is_group && *most < servers.len()) {
            place.restrict(&servers[..most]);
            let text = format!(
                "the instances of {} are bound to {most} of its servers (clone-max), and do not move",
                primitive.id
            );
            model.unsupported(cib.at(primitive.element), text);
        }
        places.insert(unit, place);
    }
}
