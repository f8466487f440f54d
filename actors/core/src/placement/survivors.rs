//! Previews which resources survive lease expiry, in groups whose `on_quorum_loss` is not `stop`. For display
//! only: the guard acts on its records alone (R10).

use std::collections::BTreeMap;

use crate::{
    config::{AtLeaseEnd, QuorumLoss},
    group::isolation::{GroupPolicy, actions, is_pinned},
    ids::{GroupName, ResourceName, ServerName},
    registry::{Level, State, state::GroupEntry},
    wording::{Worded, Wording, display_stable, sentence},
};

/// A group with resources that survive the expiry of its server's lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurvivingResources {
    pub group: GroupName,
    /// Its owner.
    pub server: ServerName,
    /// Frozen until the lease is regained or another server has owned the group.
    pub frozen: Vec<ResourceName>,
    /// Read-only resources that keep running.
    pub reading: Vec<ResourceName>,
}

display_stable!(SurvivingResources);

impl Worded for SurvivingResources {
    fn worded(&self, wording: Wording) -> String {
        let Self { group, server, frozen, reading } = self;
        if frozen.is_empty() {
            let names: Vec<&str> = reading.iter().map(ResourceName::as_str).collect();
            sentence!(
                wording,
                "of {group} only {resources} runs on at {server}, reading"
                    => "{group} keeps only its read-only resources on {server}: {resources}",
                group, server, resources = names.join(", ")
            )
        } else {
            sentence!(wording, "{group} stands still on {server}" => "{group} is frozen on {server}", group, server)
        }
    }
}

/// The resources that would survive on the servers that `lose` their lease.
#[must_use]
pub fn spared(state: &State, lose: impl Fn(&ServerName) -> bool) -> Vec<SurvivingResources> {
    let groups = state.groups.iter().filter_map(|(group, entry)| {
        let config = &entry.config.as_ref()?.value;
        let server = entry.ownership.value.owner.clone().filter(|server| lose(server))?;
        let of = |wanted: AtLeaseEnd| {
            let left = config.resources.iter().filter(move |(_, resource)| {
                let kind = &resource.kind;
                kind.program_user().is_some() && config.on_quorum_loss.of(kind.only_reads()) == wanted
            });
            left.map(|(name, _)| name.clone()).collect::<Vec<_>>()
        };
        let spared = SurvivingResources {
            group: group.clone(),
            server,
            frozen: of(AtLeaseEnd::Freeze),
            reading: of(AtLeaseEnd::RunOn),
        };
        (!spared.frozen.is_empty() || !spared.reading.is_empty()).then_some(spared)
    });
    groups.collect()
}

/// Whether a group is exempt on its owner or, if it has none, would be on its only server (R44).
#[must_use]
pub fn is_exempt(entry: &GroupEntry) -> bool {
    let (ownership, config) = (&entry.ownership.value, entry.config.as_ref().map(|config| &config.value));
    if ownership.owner.is_some() {
        return ownership.exempt;
    }
    config.is_some_and(|config| config.servers.first().is_some_and(|server| is_pinned(config, server)))
}

/// The action on each resource of a group at lease expiry. `None` below feature level 12, and for a group that
/// is no longer configured.
#[must_use]
pub fn lease_expiry_actions(state: &State, entry: &GroupEntry) -> Option<BTreeMap<ResourceName, AtLeaseEnd>> {
    let config = &entry.config.as_ref().filter(|_| state.level() >= Level::ISOLATION)?.value;
    let Some(owner) = &entry.ownership.value.owner else {
        return Some(actions(state, config, is_exempt(entry)));
    };
    let mut all = GroupPolicy::of(state, entry)?.resources;
    for (name, action) in &mut all {
        if *action != AtLeaseEnd::Stop && state.is_promoted(entry, name) {
            *action = role_action(state, owner, name).unwrap_or(*action);
        }
    }
    Some(all)
}

/// The action on the role that promotes `instance` on `server`, which also applies to that instance.
fn role_action(state: &State, server: &ServerName, instance: &ResourceName) -> Option<AtLeaseEnd> {
    state.owned_by(server).find_map(|(_, entry)| {
        let mut resources = entry.config.as_ref()?.value.resources.iter();
        let (role, _) =
            resources.find(|(_, resource)| resource.kind.promotes() == Some(instance.as_str()))?;
        GroupPolicy::of(state, entry)?.resources.get(role).copied()
    })
}

/// The groups on servers that lose their lease, from feature level 12 on. [`spared`] has those whose
/// `on_quorum_loss` is `freeze` or `read_only`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IsolatedGroups {
    /// They resume with the lease, unless another server has taken them.
    pub resuming: Vec<GroupName>,
    /// They need no lease (R44).
    pub running: Vec<GroupName>,
    /// Their `on_quorum_loss` is `stop`.
    pub stopped: Vec<GroupName>,
}

impl IsolatedGroups {
    /// The groups on the servers that `lose` their lease.
    #[must_use]
    pub fn of(state: &State, lose: impl Fn(&ServerName) -> bool) -> Self {
        let mut groups = Self::default();
        for (name, entry) in &state.groups {
            let affected = entry.ownership.value.owner.as_ref().is_some_and(&lose);
            let Some(config) = entry.config.as_ref().filter(|_| affected) else { continue };
            let Some(actions) = lease_expiry_actions(state, entry) else { continue };
            let runs_on = is_exempt(entry) && actions.values().all(|action| *action == AtLeaseEnd::RunOn);
            match config.value.quorum_loss() {
                QuorumLoss::Isolate if runs_on => groups.running.push(name.clone()),
                QuorumLoss::Isolate => groups.resuming.push(name.clone()),
                QuorumLoss::Stop => groups.stopped.push(name.clone()),
                QuorumLoss::Freeze | QuorumLoss::ReadOnly => {}
            }
        }
        groups
    }

    /// Whether any group resumes or keeps running.
    #[must_use]
    pub fn spares_some(&self) -> bool {
        !self.resuming.is_empty() || !self.running.is_empty()
    }
}

display_stable!(IsolatedGroups);

impl Worded for IsolatedGroups {
    fn worded(&self, wording: Wording) -> String {
        let names = |groups: &[GroupName]| {
            (!groups.is_empty()).then(|| groups.iter().map(GroupName::as_str).collect::<Vec<_>>().join(", "))
        };
        let clauses = [
            names(&self.resuming).map(|groups| {
                sentence!(wording, "isolated, and resumed unless taken over: {groups}", groups)
            }),
            names(&self.running)
                .map(|groups| sentence!(wording, "still running without a lease: {groups}", groups)),
            names(&self.stopped).map(|groups| sentence!(wording, "stopped: {groups}", groups)),
        ];
        clauses.into_iter().flatten().collect::<Vec<_>>().join("; ")
    }
}

// Former names.
#[doc(hidden)]
pub use self::SurvivingResources as Spared;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{
        config::{ExecConfig, GroupConfig, QuorumLoss, ResourceConfig, ResourceKind},
        ids::Revision,
        registry::{
            Item,
            state::{Failures, GroupEntry, Ownership, Target},
        },
        time::WallTime,
    };

    fn item<T>(value: T) -> Item<T> {
        Item { value, created: Revision(1), modified: Revision(1), at: WallTime(0) }
    }

    fn group(policy: QuorumLoss, owner: Option<&str>) -> GroupEntry {
        let exec = |read_only| {
            let config = ExecConfig { read_only, ..ExecConfig::of(vec!["/bin/it".to_owned()]) };
            ResourceConfig::of(ResourceKind::Exec(config))
        };
        let resources = [("reader".into(), exec(true)), ("writer".into(), exec(false))].into();
        let config = GroupConfig { on_quorum_loss: policy, resources, ..GroupConfig::default() };
        let ownership = Ownership { owner: owner.map(Into::into), ..Ownership::default() };
        GroupEntry {
            config: Some(item(config).into()),
            target: item(Target::Online),
            ownership: item(ownership),
            report: None,
            failures: item(Failures::default()),
            facts: Default::default(),
        }
    }

    #[test]
    fn only_what_asks_for_it_is_left_and_only_on_who_loses_the_lease() {
        let mut state = State::default();
        state.groups.insert("stops".into(), group(QuorumLoss::Stop, Some("kiki")));
        state.groups.insert("frozen".into(), group(QuorumLoss::Freeze, Some("kiki")));
        state.groups.insert("reads".into(), group(QuorumLoss::ReadOnly, Some("lala")));
        state.groups.insert("nowhere".into(), group(QuorumLoss::Freeze, None));
        let descriptions: Vec<String> = spared(&state, |_| true).iter().map(ToString::to_string).collect();
        assert_eq!(
            descriptions,
            ["frozen stands still on kiki", "of reads only reader runs on at lala, reading"]
        );
        assert_eq!(spared(&state, |server| server.as_str() == "lala").len(), 1);
    }
}
