//! Refuses a configuration with more groups or resources than a cluster can run, before the other checks spend time on it.

use tasuki_core::config::{Cardinality, ClusterConfig};

use crate::{draft::Draft, problem::Code, source::Reading};

const MAX_GROUPS: usize = 5_000;
const MAX_RESOURCES: usize = 20_000;

/// Each instance of a standalone resource is placed like a group, so it counts as one group and one resource.
#[derive(Default)]
struct Size {
    groups: usize,
    resources: usize,
}

impl Size {
    fn of<'a>(
        members: impl Iterator<Item = usize>,
        standalone: impl Iterator<Item = &'a Cardinality>,
        servers: usize,
    ) -> Self {
        let instances = standalone.map(|cardinality| match cardinality {
            Cardinality::Number(count) => *count as usize,
            Cardinality::Uniform | Cardinality::Local => servers,
        });
        let instances = instances.sum();
        members.fold(Self { groups: instances, resources: instances }, |size, members| Self {
            groups: size.groups + 1,
            resources: size.resources + members,
        })
    }
}

/// Whether the draft is within the limits. An earlier version may have stored more, and that size stays allowed.
pub(crate) fn check(reading: &Reading, draft: &Draft, stored: Option<&ClusterConfig>) -> bool {
    let size = Size::of(
        draft.groups.iter().map(|group| group.parts.resources.len()),
        draft.definitions.iter().map(|resource| &resource.config.cardinality),
        draft.servers.len(),
    );
    let stored = stored.map_or_else(Size::default, |stored| {
        Size::of(
            stored.groups.values().map(|group| group.resources.len()),
            stored.resources.values().map(|resource| &resource.cardinality),
            draft.servers.len(), // so that a server can be added
        )
    });
    let excess = [
        ("groups", size.groups, MAX_GROUPS, stored.groups),
        ("resources", size.resources, MAX_RESOURCES, stored.resources),
    ];
    let excess = excess.into_iter().find(|(_, count, limit, stored)| count > limit.max(stored));
    let Some((what, count, limit, _)) = excess else { return true };
    reading
        .report(Code::TooManyServers, &(0..0), format!("{count} {what} are too many for one cluster"))
        .found(format!("{count} {what}, including each instance of a [[resource]]"))
        .expected(format!("at most {limit} {what}"))
        .remedy("split them between several clusters");
    false
}
