//! Decides which members with Pacemaker's `critical=false` can have `critical = false`.

use std::collections::BTreeSet;

use tasuki_core::{
    config::{ResourceKind, TypedConfig},
    internal::non_critical::may_be_non_critical,
};

use super::{
    cib::Cib,
    layout::{Layout, Unit},
    resources::{Form, Item, Primitive, Resources},
};
use crate::Model;

/// The non-critical members of a group. Each other one that has `critical=false` gets a remark.
pub(super) fn members(
    cib: &Cib<'_>,
    resources: &Resources<'_>,
    layout: &Layout,
    unit: &Unit,
    model: &mut Model,
) -> BTreeSet<Item> {
    let wanted = || unit.items.iter().copied().filter(|item| !resources.get(*item).critical);
    let programs: BTreeSet<Item> = wanted().filter(|item| is_program(resources.get(*item))).collect();
    let critical: Vec<Item> = unit.items.iter().copied().filter(|item| !programs.contains(item)).collect();
    // Without another member, there is nothing to protect.
    let has_service = critical.iter().any(|item| !resources.get(*item).is_health_port());
    let is_needed = |item: Item| critical.iter().any(|later| layout.order.follows(*later, item));
    let members: BTreeSet<Item> =
        programs.into_iter().filter(|item| has_service && !is_needed(*item)).collect();
    for item in wanted().filter(|item| !members.contains(item)) {
        let text = format!(
            "{} stays critical: only a program can have `critical = false`, and only if its group has critical \
             members, of which none depends on it",
            resources.label(item)
        );
        model.unsupported(cib.at(resources.get(item).element), text);
    }
    members
}

fn is_program(primitive: &Primitive<'_>) -> bool {
    let agent = || {
        let name = primitive.ocf_type().as_str().into();
        ResourceKind::Typed(TypedConfig { name, values: Default::default(), per_server: Default::default() })
    };
    primitive.form == Form::Member
        && !(primitive.is_address() || primitive.is_health_port())
        && (primitive.class != "ocf" || may_be_non_critical(&agent()))
}
