//! Which groups form a service.
//!
//! `apply` derives incidents with these functions, so a change to one needs a new feature level.

use std::collections::BTreeSet;

use super::EvidenceKind;
use crate::{
    config::{Automatic, Cardinality, DependencyTarget, Exclusive, GroupConfig, StartKind, TieBreak},
    ids::{GroupName, MonitorName, ResourceName, ServerName},
    internal::min_replicas,
    registry::{
        State,
        state::{GroupEntry, MonitorEntry},
    },
};

/// Why a group that is online does not serve.
pub(crate) struct OnlineFault<'a> {
    pub kind: EvidenceKind,
    pub resource: &'a ResourceName,
    pub detail: String,
}

impl State {
    /// The standalone resources whose local instance the clients of a configured group use: those that it promotes,
    /// and those that it follows by `prefer_healthy`.
    pub(crate) fn backends<'a>(&'a self, config: &'a GroupConfig) -> BTreeSet<&'a ResourceName> {
        let promoted = config.resources.values().filter_map(|member| member.kind.promotes());
        let promoted =
            promoted.filter_map(|of| Some(self.definitions.get_key_value(&ResourceName::from(of))?.0));
        let followed = config.rules.healthy.iter().filter_map(|monitor| {
            let target = self.monitors.get(monitor)?.config.value.target.as_ref()?;
            let cardinality = &self.definitions.get(target)?.value.cardinality;
            matches!(cardinality, Cardinality::Uniform | Cardinality::Local).then_some(target)
        });
        promoted.chain(followed).filter(|_| config.instance.is_none()).collect()
    }

    /// The groups that have a resource among their [backends](Self::backends).
    pub(crate) fn frontends<'a>(&'a self, resource: &'a ResourceName) -> impl Iterator<Item = &'a GroupName> {
        let uses = move |entry: &GroupEntry| {
            entry.config.as_ref().is_some_and(|config| self.backends(&config.value).contains(resource))
        };
        self.groups.iter().filter(move |(_, entry)| uses(entry)).map(|(name, _)| name)
    }

    pub(crate) fn instances_of<'a>(
        &'a self,
        resource: &ResourceName,
    ) -> impl Iterator<Item = (&'a GroupName, &'a GroupEntry)> + use<'a> {
        // `$` follows `#`.
        self.groups.range(GroupName::new(format!("{resource}#"))..GroupName::new(format!("{resource}$")))
    }

    /// The instance that a server owns, or else the one that is bound to it.
    pub(crate) fn instance_at(&self, resource: &ResourceName, server: &ServerName) -> Option<&GroupName> {
        let is_there = |entry: &GroupEntry| {
            let bound = || entry.config.as_ref()?.value.instance.as_ref()?.bound.as_ref();
            entry.ownership.value.owner.as_ref().or_else(bound) == Some(server)
        };
        self.instances_of(resource).find(|(_, entry)| is_there(entry)).map(|(name, _)| name)
    }

    /// Whether a monitor is configured for a server, and is not paused there.
    pub(crate) fn runs_monitor(&self, monitor: &MonitorEntry, server: &ServerName) -> bool {
        let config = &monitor.config.value;
        (config.servers.is_empty() || config.servers.contains(server))
            && monitor.suspended.is_none()
            && !self.pauses_monitor(config, server)
    }

    /// Whether a monitor's failure starts a recovery or moves a group. Any other monitor only warns.
    pub(crate) fn is_acted_on(&self, name: &MonitorName, monitor: &MonitorEntry) -> bool {
        let mut configs = self.groups.values().filter_map(|entry| entry.config.as_ref());
        !monitor.config.value.recovery.is_nothing() || configs.any(|it| it.value.rules.healthy.contains(name))
    }

    pub(crate) fn fault_while_online<'a>(
        &'a self,
        name: &GroupName,
        entry: &'a GroupEntry,
    ) -> Option<OnlineFault<'a>> {
        let (ownership, config) = (&entry.ownership.value, &entry.config.as_ref()?.value);
        let owner = ownership.owner.as_ref()?;
        if let Some(missing) = self.lacking.get(name).map(|item| &item.value)
            && let Some(Some(what)) = missing.servers.get(owner).filter(|_| missing.epoch == ownership.epoch)
        {
            return Some(OnlineFault {
                kind: EvidenceKind::Lacks,
                resource: &missing.resource,
                detail: what.clone(),
            });
        }
        config.resources.values().find_map(|member| {
            let (resource, _) =
                self.definitions.get_key_value(&ResourceName::from(member.kind.promotes()?))?;
            let database = self.database(resource.as_str()).filter(|it| it.record.primary == *owner)?;
            Some(OnlineFault {
                kind: EvidenceKind::CommitsWait,
                resource,
                detail: database.obstacle()?.to_string(),
            })
        })
    }

    /// Whether the configuration has the votes to survive the loss of any one server.
    #[must_use]
    pub fn is_built_to_survive(&self) -> bool {
        let voters = self.servers.values().filter(|entry| entry.config.value.role.may_vote()).count();
        let has_tie_break =
            self.settings.as_ref().is_some_and(|it| it.value.votes.tie_break != TieBreak::None);
        voters >= 3 || voters == 2 && has_tie_break
    }

    /// Whether a group is meant to fail over by itself. It errs towards no, because an operator could not silence a
    /// warning about a group that is configured to stay.
    pub(super) fn is_built_to_fail_over(&self, group: &GroupName) -> bool {
        let config = self.groups.get(group).and_then(|entry| entry.config.as_ref());
        config.map(|config| &config.value).is_some_and(|config| {
            let hard = config.start.iter().filter(|needs| matches!(needs.kind, StartKind::Hard { .. }));
            let mut needs = hard.map(|needs| &needs.on).chain(config.stop.iter().map(|needs| &needs.on));
            let is_everywhere = |needs: &DependencyTarget| {
                let DependencyTarget::Resource(resource) = needs else { return false };
                self.definitions
                    .get(resource)
                    .is_some_and(|it| !matches!(it.value.cardinality, Cardinality::Number(_)))
            };
            let is_one_of_several =
                config.instance.as_ref().is_some_and(|of| self.instances_of(&of.resource).nth(1).is_some());
            config.servers.len() > min_replicas::of_group(self, config)
                && config.failover == Automatic::Auto
                && config.exclusive == Exclusive::No
                && config.pools.is_empty()
                && !is_one_of_several
                && needs.all(is_everywhere)
        })
    }
}
