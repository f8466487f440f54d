//! The verdict: whether each service works, on what evidence, and since when.
//!
//! The status, `tasuki check`, the web manager and the metrics render [`assess`]. [Incidents](crate::incidents) use the
//! same definitions of a service and of its health checks. No decision reads a verdict.
//!
//! | module | contents |
//! |---|---|
//! | `services` | which groups form a service, and which monitors test it |
//! | `group` | the evidence about one group |
//! | `evidence` | the kinds of evidence, the verdict that each gives, and their texts |

mod evidence;
pub(crate) mod group;
pub(crate) mod services;

use std::collections::BTreeSet;

pub use self::evidence::{Evidence, EvidenceKind, Verdict};
use self::group::Assessor;
use crate::{
    config::GroupConfig,
    ids::{GroupName, ResourceName, ServerName},
    registry::State,
    time::WallTime,
};

/// One server's knowledge beyond its registry.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Observer {
    pub server: ServerName,
    pub now: WallTime,
    /// Without a quorum its registry may be stale.
    pub has_quorum: bool,
    /// The servers that no member reaches, whatever the registry says.
    pub unreachable: BTreeSet<ServerName>,
    /// Whether a quorum would remain after the loss of any one server.
    pub survives_loss: bool,
    /// The groups that no other server could take.
    pub stranded: BTreeSet<GroupName>,
}

impl Observer {
    /// A server that knows of no trouble.
    #[must_use]
    pub fn new(server: ServerName, now: WallTime) -> Self {
        let (unreachable, stranded) = Default::default();
        Self { server, now, has_quorum: true, unreachable, survives_loss: true, stranded }
    }
}

/// A group with the instances that its clients reach through it, or the instances of a standalone resource.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Service {
    /// That of the group, or else of the resource.
    pub name: String,
    /// A configured group comes first.
    pub groups: Vec<GroupName>,
    pub evidence: Evidence,
}

impl Service {
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        self.evidence.kind.verdict()
    }
}

/// Every service, by name.
#[must_use]
pub fn assess(state: &State, observer: &Observer) -> Vec<Service> {
    let assessor = Assessor::new(state, observer);
    let configs = state.groups.iter().filter_map(|(name, entry)| Some((name, &entry.config.as_ref()?.value)));
    let (mut services, mut backends) = (Vec::new(), BTreeSet::new());
    for (name, config) in configs.filter(|(_, config)| config.instance.is_none()) {
        backends.extend(state.backends(config));
        services.extend(assessor.group_service(name, config));
    }
    let standalone = state.definitions.keys().filter(|resource| !backends.contains(resource));
    services.extend(standalone.filter_map(|resource| assessor.resource_service(resource)));
    services.sort_by(|one, other| one.name.cmp(&other.name));
    services
}

impl Assessor<'_> {
    /// The service is as good as the worse of the group and the instances on the group's server.
    fn group_service(&self, name: &GroupName, config: &GroupConfig) -> Option<Service> {
        let own = self.group(name)?;
        let (mut groups, mut local, mut missing) = (vec![name.clone()], Vec::new(), None);
        for resource in self.state.backends(config) {
            let instances = self.instances(resource);
            let here = own.server.as_ref().and_then(|server| self.state.instance_at(resource, server));
            local.extend(instances.iter().find(|instance| Some(&instance.group) == here).cloned());
            missing = missing.or_else(|| missing_instances(resource, &instances));
            groups.extend(instances.into_iter().map(|instance| instance.group));
        }
        let evidence = if own.kind.is_online() { local.into_iter().fold(own, Evidence::worse) } else { own };
        let evidence = self.with_redundancy(evidence, missing, name);
        Some(Service { name: name.to_string(), groups, evidence })
    }

    /// The service is as good as its best instance.
    fn resource_service(&self, resource: &ResourceName) -> Option<Service> {
        let instances = self.instances(resource);
        let best = instances.iter().min_by_key(|instance| instance.kind.rank())?;
        let evidence =
            self.with_redundancy(best.clone(), missing_instances(resource, &instances), &best.group);
        let groups = instances.into_iter().map(|instance| instance.group).collect();
        Some(Service { name: resource.to_string(), groups, evidence })
    }

    fn instances(&self, resource: &ResourceName) -> Vec<Evidence> {
        self.state.instances_of(resource).filter_map(|(name, _)| self.group(name)).collect()
    }

    /// Degrades a service that works, if it has less redundancy than it was configured with.
    fn with_redundancy(&self, evidence: Evidence, missing: Option<Evidence>, group: &GroupName) -> Evidence {
        if evidence.kind.verdict() != Verdict::Serving {
            return evidence;
        }
        let Observer { stranded, survives_loss, now, .. } = self.observer;
        let loss = || match () {
            () if !self.state.is_built_to_survive() => None,
            () if stranded.contains(group) && self.state.is_built_to_fail_over(group) => {
                Some(EvidenceKind::Stranded)
            }
            () => (!survives_loss).then_some(EvidenceKind::NoSpareVote),
        };
        missing
            .or_else(|| Some(Evidence::new(loss()?, group, evidence.server.as_ref(), *now)))
            .unwrap_or(evidence)
    }
}

/// `None` if all instances serve that should.
fn missing_instances(resource: &ResourceName, instances: &[Evidence]) -> Option<Evidence> {
    let wanted = || instances.iter().filter(|instance| instance.kind != EvidenceKind::Stopped);
    let missing = || wanted().filter(|instance| !instance.kind.is_online() && !instance.kind.is_planned());
    let first = missing().min_by_key(|instance| instance.since)?;
    Some(first.clone().missing(resource, missing().count(), wanted().count()))
}
