//! The attributes that agents set, and support for promotable agents: each server's promotion score, and the
//! current roles.

use std::collections::{BTreeMap, BTreeSet};

pub use super::state::attributes::{AgentAttribute, ServerAttribute};
use super::{
    Level, State,
    state::{GroupEntry, ResourceState},
};
use crate::{
    config::ResourceKind,
    ids::{GroupName, ResourceName, ServerName},
    postgresql::promotion,
    types::with_agent,
};

/// The variable that names the local instance's group, to which the processes that its agent starts belong.
pub const INSTANCE: &str = "TASUKI_INSTANCE";

/// Pacemaker's `INFINITY` score.
const INFINITY: i64 = 1_000_000;

/// The attribute in which a resource's agent stores its promotion score.
#[must_use]
pub fn score_name(resource: &str) -> String {
    format!("master-{resource}")
}

/// Parses a Pacemaker score.
fn score(text: &str) -> Option<i64> {
    let text = text.trim();
    match text.trim_start_matches(['+', '-']) {
        "INFINITY" if text.starts_with('-') => Some(-INFINITY),
        "INFINITY" => Some(INFINITY),
        _ => Some(text.parse::<i64>().ok()?.clamp(-INFINITY, INFINITY)),
    }
}

impl State {
    /// A server's promotion score for a resource; `None` until its agent has set one.
    #[must_use]
    pub fn promotion_score(&self, resource: &str, server: &ServerName) -> Option<i64> {
        let reported = score(&self.notes.get(&score_name(resource))?.value.servers.get(server)?.value)?;
        let record = self.newest_record(resource).filter(|_| self.level() >= Level::POSTGRESQL);
        Some(record.map_or(reported, |record| promotion::current_score(&record, server, reported)))
    }

    /// The servers on which an instance of a resource is up, and those on which it is promoted.
    #[must_use]
    pub fn roles(&self, resource: &str) -> (BTreeSet<&ServerName>, BTreeSet<&ServerName>) {
        let (mut up, mut promoted) = (BTreeSet::new(), BTreeSet::new());
        for entry in self.groups.values() {
            let (Some(config), Some(report)) = (&entry.config, &entry.report) else { continue };
            let ownership = &entry.ownership.value;
            if ownership.owner.is_none() || report.value.epoch != ownership.epoch {
                continue;
            }
            for (name, member) in &config.value.resources {
                let state = report.value.resources.get(name).map(|report| report.state);
                if state != Some(ResourceState::Online) {
                    continue;
                }
                if member.kind.promotes() == Some(resource) {
                    promoted.insert(&report.value.server);
                } else if name.as_str() == resource && member.kind.is_promotable() {
                    up.insert(&report.value.server);
                }
            }
        }
        (up, promoted)
    }

    /// The group of a promotable resource's instance that a server owns.
    #[must_use]
    pub fn instance_on(&self, resource: &str, server: &ServerName) -> Option<(&GroupName, &GroupEntry)> {
        let name = ResourceName::from(resource);
        self.groups.iter().find(|(_, entry)| {
            let member = entry.config.as_ref().and_then(|config| config.value.resources.get(&name));
            member.is_some_and(|member| member.kind.is_promotable())
                && entry.ownership.value.owner.as_ref() == Some(server)
        })
    }

    /// Whether this member of a group is a promoted instance.
    #[must_use]
    pub fn is_promoted(&self, group: &GroupEntry, name: &ResourceName) -> bool {
        let member = group.config.as_ref().and_then(|config| config.value.resources.get(name));
        let owner = group.ownership.value.owner.as_ref();
        let has_role = member.is_some_and(|member| member.kind.is_promotable());
        has_role && owner.is_some_and(|owner| self.roles(name.as_str()).1.contains(owner))
    }

    /// A resource as it is run: one that promotes an instance takes the agent's parameters from that
    /// instance's resource, and `postgresql` becomes its agent.
    #[must_use]
    pub fn as_run(&self, kind: ResourceKind, server: &ServerName) -> ResourceKind {
        let of = kind.promotes().and_then(|of| self.definitions.get(&ResourceName::from(of)));
        match (&kind, of.map(|of| &of.value.resource.kind)) {
            (ResourceKind::Typed(typed), Some(ResourceKind::Typed(of))) => {
                ResourceKind::Typed(with_agent(typed, &of.on(server)))
            }
            _ => kind.into_agent(),
        }
    }

    /// The OCF variables that describe the other instances to a promotable agent; empty for any other
    /// resource.
    #[must_use]
    pub fn told_of_roles(
        &self,
        kind: &ResourceKind,
        name: &ResourceName,
        server: &ServerName,
    ) -> BTreeMap<String, String> {
        let of = match kind.promotes() {
            Some(of) => of,
            None if kind.is_promotable() => name.as_str(),
            None => return BTreeMap::new(),
        };
        let (up, promoted) = self.roles(of);
        // An empty list is one space: agents compare with that.
        let list = |servers: Vec<&str>| if servers.is_empty() { " ".to_owned() } else { servers.join(" ") };
        let others = list(up.difference(&promoted).map(|server| server.as_str()).collect());
        let promoted = list(promoted.iter().map(|server| server.as_str()).collect());
        let able = self.servers.values().filter(|entry| entry.config.value.role.runs_groups()).count();
        let all = self.definitions.values().any(|one| one.value.resource.kind.promotes() == Some(of));
        let most = if all { able } else { 1 }.to_string();
        let meta = [
            ("promoted_max", most.clone()),
            ("master_max", most),
            ("on_node", server.to_string()),
            ("clone_max", able.to_string()),
            ("notify_master_uname", promoted.clone()),
            ("notify_promoted_uname", promoted),
            ("notify_slave_uname", others.clone()),
            ("notify_unpromoted_uname", others),
        ];
        let meta = meta.into_iter().map(|(name, value)| (format!("OCF_RESKEY_CRM_meta_{name}"), value));
        meta.chain(self.instance_on(of, server).map(|(group, _)| (INSTANCE.to_owned(), group.to_string())))
            .collect()
    }
}

// Former names.
#[doc(hidden)]
pub use self::{AgentAttribute as Noted, ServerAttribute as NotedOf};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_read_as_agents_write_them() {
        for (text, expected) in [
            ("100", Some(100)),
            (" -5 ", Some(-5)),
            ("INFINITY", Some(INFINITY)),
            ("+INFINITY", Some(INFINITY)),
            ("-INFINITY", Some(-INFINITY)),
            ("99999999", Some(INFINITY)),
            ("", None),
            ("much", None),
        ] {
            assert_eq!(score(text), expected, "{text:?}");
        }
    }
}
