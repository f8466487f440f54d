//! Whether an operator may have a PostgreSQL replica promoted or rebuilt.

use super::standby_cluster::StandbyCluster;
use crate::{
    ids::{GroupName, ResourceName, Revision, ServerName},
    postgresql::record::Request,
    registry::{Key, State, former::current_report, state::GroupState},
};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("there is no PostgreSQL resource named {0}; `tasuki resource status` lists the resources")]
    NoDatabase(ResourceName),
    #[error(
        "the commits that {1} lacks would be lost; compare the replicas with `tasuki postgresql status {0}`, \
         and add --accept-loss"
    )]
    LossNotAccepted(ResourceName, ServerName),
    #[error("{0} has no instance on {1}")]
    NoInstance(ResourceName, ServerName),
    #[error("{1} is the primary of {0}; stop its group first")]
    HasPrimary(ResourceName, ServerName),
    #[error("{0} is the primary; move its group first")]
    IsPrimary(ServerName),
    #[error("{0} has no primary to copy from")]
    NoPrimary(ResourceName),
    #[error("{0} is a standby cluster; `tasuki postgresql promote-cluster {0}` promotes it")]
    IsStandbyCluster(ResourceName),
}

/// An operator's request to the replica on `server`.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaRequest<'a> {
    pub resource: &'a ResourceName,
    pub server: &'a ServerName,
    pub request: Request,
    /// Only a promotion needs this.
    pub accepts_loss: bool,
}

impl ReplicaRequest<'_> {
    /// Returns the revisions that the request must name (R12). `is_unknown` says that a group's last report is out of
    /// date, because its owner is lost; that owner does not count as a primary.
    ///
    /// # Errors
    /// If the request may not be made.
    pub fn check(
        self,
        state: &State,
        is_unknown: impl Fn(&GroupName) -> bool,
    ) -> Result<Vec<(Key, Revision)>, Rejection> {
        let (resource, server) = (self.resource.clone(), self.server.clone());
        if !state.is_postgresql(resource.as_str()) {
            return Err(Rejection::NoDatabase(resource));
        }
        let standby_cluster = StandbyCluster::of(state, resource.as_str());
        if self.request == Request::Promote
            && standby_cluster.as_ref().is_some_and(|it| !it.reports.is_empty())
        {
            return Err(Rejection::IsStandbyCluster(resource));
        }
        if self.request == Request::Promote && !self.accepts_loss {
            return Err(Rejection::LossNotAccepted(resource, server));
        }
        let instance = state.instances_of(&resource).find_map(|(name, entry)| {
            let servers = &entry.config.as_ref()?.value.servers;
            let location = entry.ownership.value.owner.as_ref().or(servers.first())?;
            (*location == server).then_some((name, servers.len() > 1))
        });
        let Some((instance, may_move)) = instance else {
            return Err(Rejection::NoInstance(resource, server));
        };
        let mut read = vec![Key::Configuration];
        read.extend(may_move.then(|| Key::Ownership(instance.clone())));
        let group = state.promoter(resource.as_str());
        read.extend(group.into_iter().flat_map(|it| [Key::Ownership(it.clone()), Key::Report(it.clone())]));
        let primary = group.filter(|group| !is_unknown(group)).and_then(|group| {
            let entry = state.groups.get(group)?;
            let is_online = current_report(entry)?.value.state == GroupState::Online;
            entry.ownership.value.owner.clone().filter(|_| is_online)
        });
        match (self.request, primary) {
            (Request::Promote, Some(primary)) => Err(Rejection::HasPrimary(resource, primary)),
            (Request::Rebuild, Some(primary)) if primary == server && standby_cluster.is_none() => {
                Err(Rejection::IsPrimary(server))
            }
            (Request::Rebuild, None) if standby_cluster.is_none() => Err(Rejection::NoPrimary(resource)),
            _ => Ok(read.into_iter().map(|key| (key.clone(), state.revision_of(&key))).collect()),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::collections::BTreeMap;

    use super::{Request::*, *};
    use crate::{
        config::{
            Automatic, Cardinality, PlacementPolicy, ResourceConfig, ResourceDefinition, ResourceKind,
            Startup, TypedConfig, Value,
        },
        ids::Epoch,
        leaving::tests::{Story, config},
        registry::{
            Command,
            level::{KNOWN, SupportedVersion},
            state::GroupReport,
        },
    };

    fn typed(name: &str, key: &str, value: Value) -> ResourceConfig {
        let (name, values) = (name.into(), [(key.to_owned(), value)].into());
        ResourceConfig::of(ResourceKind::Typed(TypedConfig { name, values, per_server: BTreeMap::new() }))
    }

    /// `pg` has an instance on every server. `web` promotes it, and kiki has reported that group in `state`.
    fn database(state: GroupState) -> Story {
        let mut story = Story::begin();
        for server in ["kiki", "lala", "momo"] {
            let incarnation = story.0.presence(&server.into()).unwrap().incarnation;
            let speaks = SupportedVersion::here("1");
            story.server(server, Command::Announce { server: server.into(), incarnation, speaks });
        }
        story.leader(Command::RaiseLevel { level: KNOWN });
        let pg = ResourceDefinition {
            rules: Default::default(),
            type_name: "ocf:tasuki:postgresql".into(),
            resource: typed("ocf:tasuki:postgresql", "promotable", Value::Boolean(true)),
            attributes: BTreeMap::new(),
            cardinality: Cardinality::Uniform,
            placement: PlacementPolicy::Balanced,
            hosting_members: Vec::new(),
            server_pools: Vec::new(),
            load: 1,
            auto_start: Startup::Always,
            enabled: true,
            failover: Automatic::Auto,
            failback: Automatic::Manual,
            start: Vec::new(),
            stop: Vec::new(),
        };
        let (mut config, role) = (config(), typed("promoted", "of", Value::String("pg".into())));
        config.resources.insert("pg".into(), pg);
        config.groups.get_mut(&"web".into()).unwrap().resources.insert("main".into(), role);
        story.operator(Command::SetConfig { config });
        report(&mut story, state);
        story
    }

    fn report(story: &mut Story, state: GroupState) {
        let (server, resources) = ("kiki".into(), BTreeMap::new());
        let report = GroupReport { epoch: Epoch(1), server, state, resources, failed: None };
        story.server("kiki", Command::Report { group: "web".into(), report });
    }

    type Checked = Result<Vec<(Key, Revision)>, Rejection>;

    fn check(story: &Story, request: Request, server: &str, is_unknown: bool) -> Checked {
        ReplicaRequest { resource: &"pg".into(), server: &server.into(), request, accepts_loss: true }
            .check(&story.0, |_| is_unknown)
    }

    #[test]
    fn a_promotion_needs_a_database_consent_and_an_instance() {
        let (story, lala) = (database(GroupState::Error), "lala".into());
        let without_consent = |resource: &str| {
            ReplicaRequest {
                resource: &resource.into(),
                server: &lala,
                request: Promote,
                accepts_loss: false,
            }
            .check(&story.0, |_| false)
        };
        assert_eq!(without_consent("main"), Err(Rejection::NoDatabase("main".into())));
        assert_eq!(without_consent("pg"), Err(Rejection::LossNotAccepted("pg".into(), "lala".into())));
        assert_eq!(
            check(&story, Promote, "nana", false),
            Err(Rejection::NoInstance("pg".into(), "nana".into()))
        );
        assert!(check(&story, Promote, "lala", false).is_ok());
    }

    #[test]
    fn a_primary_prevents_a_promotion_unless_its_server_is_lost() {
        let story = database(GroupState::Online);
        assert_eq!(
            check(&story, Promote, "lala", false),
            Err(Rejection::HasPrimary("pg".into(), "kiki".into()))
        );
        assert!(check(&story, Promote, "lala", true).is_ok());
    }

    #[test]
    fn a_rebuild_needs_a_primary_on_another_server() {
        let (story, no_primary) = (database(GroupState::Online), Err(Rejection::NoPrimary("pg".into())));
        assert!(check(&story, Rebuild, "lala", false).is_ok());
        assert_eq!(check(&story, Rebuild, "kiki", false), Err(Rejection::IsPrimary("kiki".into())));
        assert_eq!(check(&story, Rebuild, "lala", true), no_primary);
        assert_eq!(check(&database(GroupState::OnlinePending), Rebuild, "lala", false), no_primary);
    }

    #[test]
    fn r12_a_promotion_names_the_report_that_would_show_a_new_primary() {
        let mut story = database(GroupState::OnlinePending);
        let read = check(&story, Promote, "lala", false).unwrap();
        let holds = |story: &Story| read.iter().all(|(key, then)| story.0.revision_of(key) == *then);
        story.operator(Command::Note { name: "n".into(), server: None, value: None, until_reboot: false });
        assert!(holds(&story));
        report(&mut story, GroupState::Online);
        assert!(!holds(&story));
    }
}
