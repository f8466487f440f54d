//! Reduces groups, orders and colocations, with their resource sets, to relations between two items.

use super::{
    cib::{Cib, Element, children},
    resources::{Form, Item, Resources},
    values::{INFINITY, Role, is_true},
};
use crate::{ImportError, Model};

const MAX_RELATIONS: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bond {
    /// A colocation, with its score.
    With(i32),
    After(Order),
}

/// In every case the dependent is the one that starts later, or stops earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Mandatory,
    StartOnly,
    StopOnly,
    Optional,
}

#[derive(Clone, Copy)]
pub(super) struct Relation<'a> {
    pub(super) dependent: Item,
    pub(super) target: Item,
    pub(super) bond: Bond,
    pub(super) element: Element<'a>,
}

impl Relation<'_> {
    /// Whether the dependent cannot start without the target.
    pub(super) fn is_required(&self) -> bool {
        matches!(self.bond, Bond::With(INFINITY) | Bond::After(Order::Mandatory | Order::StartOnly))
    }
}

/// One side of a constraint: a resource or a set.
struct Side<'a> {
    /// The primitives of each resource in it.
    resources: Vec<Vec<usize>>,
    /// The role in a colocation, or the action in an order.
    verb: Option<&'a str>,
    sequential: bool,
}

struct Reader<'r, 'a> {
    cib: &'r Cib<'a>,
    resources: &'r Resources<'a>,
    relations: Vec<Relation<'a>>,
}

pub(super) fn read<'a>(
    cib: &Cib<'a>,
    resources: &Resources<'a>,
    model: &mut Model,
) -> Result<Vec<Relation<'a>>, ImportError> {
    let mut reader = Reader { cib, resources, relations: Vec::new() };
    for group in &resources.groups {
        let members: Vec<usize> =
            group.members.clone().filter(|at| resources.primitives[*at].form != Form::Fence).collect();
        // What follows a member that is left out still follows those before it.
        let mut previous: Vec<usize> = Vec::new();
        for member in members {
            let bonds =
                [(group.colocated, Bond::With(INFINITY)), (group.ordered, Bond::After(Order::Mandatory))];
            for (_, bond) in bonds.into_iter().filter(|(applies, _)| *applies) {
                reader.push(group.element, (&[member], Role::Started), (&previous, Role::Started), bond)?;
                if matches!(resources.primitives[member].form, Form::Promotable { .. }) {
                    reader.push(
                        group.element,
                        (&[member], Role::Promoted),
                        (&previous, Role::Promoted),
                        bond,
                    )?;
                }
            }
            if resources.primitives[member].form != Form::LeftOut {
                previous.clear();
            }
            previous.push(member);
        }
    }
    for element in cib.section("constraints") {
        let result = match element.tag_name().name() {
            "rsc_location" => continue,
            "rsc_order" => reader.order(element)?,
            "rsc_colocation" => reader.colocation(element)?,
            "rsc_ticket" => Err("there are no tickets, so its resources start without one".to_owned()),
            _ => Err("it is of an unknown kind".to_owned()),
        };
        if let Err(why) = result {
            left_out(cib, element, &why, model);
        }
    }
    Ok(reader.relations)
}

pub(super) fn left_out(cib: &Cib<'_>, constraint: Element<'_>, why: &str, model: &mut Model) {
    let id = constraint.attribute("id").unwrap_or("without an id");
    model.unsupported(cib.at(constraint), format!("constraint {id} is left out: {why}"));
}

/// The outer error ends the import; the inner one says why a constraint is left out.
type Converted<T> = Result<Result<T, String>, ImportError>;

impl<'a> Reader<'_, 'a> {
    fn push(
        &mut self,
        element: Element<'a>,
        (dependents, dependent_role): (&[usize], Role),
        (targets, target_role): (&[usize], Role),
        bond: Bond,
    ) -> Result<(), ImportError> {
        if self.relations.len() + dependents.len().saturating_mul(targets.len()) > MAX_RELATIONS {
            let message = format!("the constraints relate more than {MAX_RELATIONS} pairs of resources");
            return Err(ImportError::too_large(self.cib.at(element), message));
        }
        self.cib.expand(element, 1 + dependents.len() * (1 + targets.len()))?;
        for dependent in dependents.iter().map(|at| self.resources.item(*at, dependent_role)) {
            let targets = targets.iter().map(|at| self.resources.item(*at, target_role));
            let others = targets.filter(|target| *target != dependent);
            self.relations.extend(others.map(|target| Relation { dependent, target, bond, element }));
        }
        Ok(())
    }

    /// The resource sets, or else the two resources. `names` has the attributes of each resource and its verb.
    fn sides(&self, element: Element<'a>, names: [(&str, &str); 2], verb: &str) -> Converted<Vec<Side<'a>>> {
        if element.descendants().any(|node| node.has_tag_name("rule")) {
            return Ok(Err("it has a rule".to_owned()));
        }
        let mut listed = Vec::new();
        for set in children(element, "resource_set") {
            let set = self.cib.resolve(set)?;
            let ids = children(set, "resource_ref").map(|reference| self.cib.required(reference, "id"));
            listed.push((set, ids.collect::<Result<Vec<_>, _>>()?, set.attribute(verb)));
        }
        if listed.is_empty() {
            for (resource, verb) in names {
                listed.push((element, vec![self.cib.required(element, resource)?], element.attribute(verb)));
            }
        }
        let mut sides = Vec::new();
        for (set, ids, verb) in listed {
            if ids.len() > 1 && set.attribute("require-all").is_some_and(|value| !is_true(value)) {
                return Ok(Err("a dependency on any one of a set has no equivalent".to_owned()));
            }
            let mut resources = Vec::new();
            for id in ids {
                let Some(primitives) = self.resources.named(id) else {
                    return Ok(Err(format!("there is no resource {id}")));
                };
                self.cib.expand(element, size_of_val(primitives))?;
                resources.push(primitives.to_vec());
            }
            sides.push(Side { resources, verb, sequential: set.attribute("sequential").is_none_or(is_true) });
        }
        Ok(Ok(sides))
    }

    fn order(&mut self, element: Element<'a>) -> Converted<()> {
        let mut sides =
            match self.sides(element, [("first", "first-action"), ("then", "then-action")], "action")? {
                Ok(sides) => sides,
                Err(why) => return Ok(Err(why)),
            };
        if let ([first, then], true) = (sides.as_mut_slice(), element.has_attribute("then")) {
            then.verb = then.verb.or(first.verb);
        }
        let stops = |side: &Side<'_>| matches!(side.verb, Some("stop" | "demote"));
        let backwards = sides.iter().any(stops);
        if backwards && !sides.iter().all(stops) {
            return Ok(Err("it orders a start and a stop".to_owned()));
        }
        let score = element.attribute("score").map(|text| self.cib.score(element, text)).transpose()?;
        let order = match (element.attribute("kind"), score) {
            (Some("Serialize"), _) => return Ok(Err("starts are not serialized".to_owned())),
            (Some("Optional"), _) | (None, Some(..=0)) => Order::Optional,
            _ if element.attribute("symmetrical").is_none_or(is_true) => Order::Mandatory,
            _ if backwards => Order::StopOnly,
            _ => Order::StartOnly,
        };
        if backwards {
            sides.reverse();
            sides.iter_mut().for_each(|side| side.resources.reverse());
        }
        let role = |side: &Side<'_>| match side.verb {
            Some("promote" | "demote") => Role::Promoted,
            _ => Role::Started,
        };
        for (index, side) in sides.iter().enumerate() {
            for pair in side.resources.windows(2).filter(|_| side.sequential) {
                self.push(element, (&pair[1], role(side)), (&pair[0], role(side)), Bond::After(order))?;
            }
            if let Some(next) = sides.get(index + 1) {
                let (later, earlier) = (next.resources.concat(), side.resources.concat());
                self.push(element, (&later, role(next)), (&earlier, role(side)), Bond::After(order))?;
            }
        }
        Ok(Ok(()))
    }

    fn colocation(&mut self, element: Element<'a>) -> Converted<()> {
        if element.attribute("node-attribute").is_some_and(|name| name != "#uname") {
            return Ok(Err("colocation by a node attribute has no equivalent".to_owned()));
        }
        let sides = match self.sides(element, [("rsc", "rsc-role"), ("with-rsc", "with-rsc-role")], "role")? {
            Ok(sides) => sides,
            Err(why) => return Ok(Err(why)),
        };
        let role = |side: &Side<'_>| Role::of(side.verb);
        if sides.iter().any(|side| matches!(role(side), Role::Unpromoted | Role::Stopped)) {
            return Ok(Err("nothing can follow an unpromoted or stopped instance".to_owned()));
        }
        let score = element.attribute("score").map_or(Ok(0), |text| self.cib.score(element, text))?;
        if score == 0 {
            return Ok(Err("a score of 0 has no effect".to_owned()));
        }
        for (index, side) in sides.iter().enumerate() {
            // Within a set, each follows the one before it, or avoids all of them.
            for later in (1..side.resources.len()).filter(|_| side.sequential) {
                let earlier = side.resources[if score < 0 { 0 } else { later - 1 }..later].concat();
                self.push(
                    element,
                    (&side.resources[later], role(side)),
                    (&earlier, role(side)),
                    Bond::With(score),
                )?;
            }
            if let Some(next) = sides.get(index + 1) {
                let (dependents, targets) = (side.resources.concat(), next.resources.concat());
                self.push(element, (&dependents, role(side)), (&targets, role(next)), Bond::With(score))?;
            }
        }
        Ok(Ok(()))
    }
}
