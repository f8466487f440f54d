//! The [verdict](tasuki_core::verdict) on each service, as the status shows it.

use serde::{Deserialize, Serialize};
use tasuki_actors::handle::NodeStatus;
use tasuki_core::{
    ids::GroupName,
    membership::view::{GossipState, View},
    registry::State,
    time::WallTime,
    verdict::{EvidenceKind, Observer, Verdict, assess},
};

use super::{ClusterStatus, FileSystemUsage, RehearsalFinding, Survival, lacks_quorum};
use crate::wording::{say, term, worded};

/// The cluster's status, with the verdict on each service. [`ClusterStatus`] cannot gain a field, so the status grows here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterReport {
    #[serde(flatten)]
    pub status: ClusterStatus,
    /// By name. Empty if an older node has answered.
    #[serde(default)]
    pub services: Vec<ServiceStatus>,
    /// What the rehearsals of the servers that are up have found, by server.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rehearsals: Vec<RehearsalFinding>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub file_systems: Vec<FileSystemUsage>,
}

impl ClusterReport {
    #[must_use]
    pub fn new(status: ClusterStatus, services: Vec<ServiceStatus>) -> Self {
        Self { status, services, rehearsals: Vec::new(), file_systems: Vec::new() }
    }
}

/// One service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ServiceStatus {
    /// That of its group, or else of its resource.
    pub name: String,
    pub verdict: Verdict,
    /// The kind of the evidence.
    pub kind: EvidenceKind,
    /// It may end with the output of a program.
    pub evidence: String,
    /// When the evidence was recorded.
    pub since: WallTime,
    /// The group that the evidence is about.
    pub group: GroupName,
    pub groups: Vec<GroupName>,
}

impl Default for ServiceStatus {
    fn default() -> Self {
        let (name, verdict, kind, evidence, since, groups) = Default::default();
        Self { name, verdict, kind, evidence, since, group: "".into(), groups }
    }
}

impl ServiceStatus {
    /// Such as `web is down: kiki has lost its lease`.
    #[must_use]
    pub fn sentence(&self) -> String {
        let Self { name, evidence, .. } = self;
        say!("{name} is {verdict}: {evidence}", name, verdict = term(self.verdict.word()), evidence)
    }
}

/// Every service, as this server sees it at `now`.
#[must_use]
pub fn services(
    state: &State,
    view: &View,
    node: &NodeStatus,
    survival: &Survival,
    now: WallTime,
) -> Vec<ServiceStatus> {
    let mut observer = observer(view, node, now);
    observer.survives_loss = survival.survives;
    observer.stranded = survival.stranded.iter().cloned().collect();
    let services = assess(state, &observer).into_iter().map(|service| ServiceStatus {
        verdict: service.verdict(),
        kind: service.evidence.kind,
        evidence: worded(&service.evidence),
        since: service.evidence.since,
        group: service.evidence.group,
        name: service.name,
        groups: service.groups,
    });
    services.collect()
}

pub(crate) fn observer(view: &View, node: &NodeStatus, now: WallTime) -> Observer {
    let mut observer = Observer::new(node.server.clone(), now);
    let dead = view.peers.iter().filter(|(_, peer)| peer.gossip == GossipState::Dead && peer.is_silent());
    observer.unreachable =
        dead.map(|(server, _)| server.clone()).filter(|server| *server != node.server).collect();
    observer.has_quorum = !lacks_quorum(node);
    observer
}

/// Such as `2 serving, 1 down`.
#[must_use]
pub fn count_verdicts(services: &[ServiceStatus]) -> String {
    let counts = Verdict::ALL.into_iter().filter_map(|verdict| {
        let count = services.iter().filter(|service| service.verdict == verdict).count();
        (count > 0).then(|| format!("{count} {}", verdict.word()))
    });
    counts.collect::<Vec<_>>().join(", ")
}
