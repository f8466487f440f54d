//! Tests of the rules that `apply` enforces. Each fails if its rule is removed.

#![allow(clippy::unwrap_used)]

use std::{collections::BTreeMap, time::Duration};

use super::*;
use crate::{
    config::{
        Automatic, Cardinality, ClusterConfig, ClusterSettings, DependencyTarget, Exclusive, ExecConfig,
        FinalAction, GroupConfig, MonitorConfig, MonitorKind, MonitorTiming, PlacementPolicy, PoolConfig,
        RecoveryConfig, RecoveryTarget, ResourceConfig, ResourceDefinition, ResourceKind, ServerConfig,
        Startup, StopDependency,
    },
    ids::{BootId, Epoch, GroupName, Incarnation, Lineage, ProposalId, ResourceName, Revision, ServerName},
    reason::Reason,
    registry::{
        Author,
        command::{Charge, TokenRefusal},
        level::{KNOWN, SupportedVersion},
        state::{
            AfterStop, ClusterMode, FAILURES_LIMIT, Facts, FailedResource, FailureKind, Failures,
            GroupReport, GroupState, MonitorReport, MonitorState, Ownership, ResourceReport, ResourceState,
            ServerMode, StartEvent, Target, VERSIONS_LIMIT,
        },
    },
};

mod access;
mod added;
mod alert_ends;
mod alerts;
mod certified;
mod claims;
mod cluster;
mod configuration;
mod drift;
mod events;
mod facts;
mod failures;
mod fence_progress;
mod fencing;
mod forced_recovery;
mod incidents;
mod instances;
mod isolation;
mod joining;
mod keys;
mod lease_bounds;
mod leftovers;
mod levels;
mod monitors;
mod operators;
mod ownership;
mod passwords;
mod planned_work;
mod pools;
mod readiness;
mod reads;
mod rename;
mod repeated;
mod restore;
mod roles;
mod satisfied;
mod servers;
mod startup;
mod versions;
mod volumes;
mod waiting;

/// A registry of kiki, lala and momo with the groups `web` (kiki, lala) and `mail` (lala, kiki),
/// driven by hand.
#[derive(Clone)]
struct Fixture {
    state: State,
}

fn group(servers: &[&str]) -> GroupConfig {
    GroupConfig {
        comment: String::new(),
        servers: servers.iter().map(|name| (*name).into()).collect(),
        startup: Startup::Always,
        failover: Automatic::Auto,
        failback: Automatic::Manual,
        resources: BTreeMap::new(),
        ..GroupConfig::default()
    }
}

fn config() -> ClusterConfig {
    let server = |number| ServerConfig {
        attributes: Default::default(),
        role: Default::default(),
        domain: None,
        fencing: Vec::new(),
        number,
        comment: String::new(),
        addresses: BTreeMap::new(),
    };
    ClusterConfig {
        settings: ClusterSettings { startup_wait: Duration::from_secs(5), ..ClusterSettings::new("test") },
        servers: (1..).zip(["kiki", "lala", "momo"]).map(|(n, name)| (name.into(), server(n))).collect(),
        groups: BTreeMap::from([
            ("web".into(), group(&["kiki", "lala"])),
            ("mail".into(), group(&["lala", "kiki"])),
        ]),
        types: BTreeMap::new(),
        pools: BTreeMap::new(),
        resources: BTreeMap::new(),
        monitors: BTreeMap::new(),
    }
}

fn program() -> ResourceConfig {
    ResourceConfig::of(ResourceKind::Exec(ExecConfig::of(vec!["/bin/true".into()])))
}

/// A resource outside every group, which may run anywhere.
fn definition(cardinality: Cardinality) -> ResourceDefinition {
    ResourceDefinition {
        rules: Default::default(),
        type_name: "cluster_resource".into(),
        resource: program(),
        attributes: BTreeMap::new(),
        cardinality,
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
    }
}

fn rename(state: &State, old: &str, new: &str) -> Command {
    let (group, name) = (GroupName::from(old), GroupName::from(new));
    let mut config = state.config().unwrap();
    let moved = config.groups.remove(&group).unwrap();
    config.groups.insert(name.clone(), moved);
    Command::RenameGroup { group, name, config, text: String::new() }
}

fn web() -> GroupName {
    "web".into()
}

fn proposal(state: &State, command: Command) -> Proposal {
    Proposal {
        id: None,
        author: Author::Operator("test".into()),
        at: WallTime(100),
        lineage: state.lineage.clone(),
        read: Vec::new(),
        reason: None,
        command,
    }
}

fn refusal(reply: &Reply) -> &Refusal {
    match reply {
        Reply::Refused(refusal) => refusal,
        Reply::Applied { .. } => panic!("accepted: {reply:?}"),
    }
}

impl Fixture {
    /// Initialised and configured; only kiki has joined.
    fn empty() -> Self {
        let mut fixture = Self { state: State::default() };
        let (lineage, founder) = (Lineage::new("history-1"), "kiki".into());
        fixture.ok(Command::Initialise { lineage, config: config(), founder, text: None });
        fixture
    }

    /// All three have joined and are up, each on its first boot.
    fn all_up() -> Self {
        let mut fixture = Self::empty();
        for server in ["lala", "momo"] {
            fixture.issue(server, None, 1000);
            fixture.ok(join(server, "secret", server));
        }
        for server in ["kiki", "lala", "momo"] {
            fixture.start(server, 1, "boot-1");
        }
        fixture
    }

    /// `web` runs on kiki under epoch 1.
    fn web_on_kiki() -> Self {
        let mut fixture = Self::all_up();
        fixture.assign("web", "kiki", 1);
        fixture
    }

    fn submit(&mut self, command: Command) -> Reply {
        let proposal = proposal(&self.state, command);
        apply(&mut self.state, &proposal)
    }

    fn ok(&mut self, command: Command) -> Revision {
        match self.submit(command) {
            Reply::Applied { revision, .. } => revision,
            Reply::Refused(refusal) => panic!("refused: {refusal}"),
        }
    }

    /// Applies a command, and expects a refusal and an unchanged state.
    fn refused(&mut self, command: Command) -> Refusal {
        let before = self.state.clone();
        let reply = self.submit(command);
        assert_eq!(self.state, before, "a refusal changes nothing");
        refusal(&reply).clone()
    }

    fn issue(&mut self, id: &str, server: Option<&str>, expires: u64) {
        self.ok(Command::IssueToken {
            id: id.into(),
            digest: "secret".into(),
            server: server.map(Into::into),
            expires: WallTime(expires),
        });
    }

    /// Pushes the present configuration with changes.
    fn configure(&mut self, change: impl FnOnce(&mut ClusterConfig)) -> Revision {
        let mut config = self.state.config().unwrap();
        change(&mut config);
        self.ok(Command::SetConfig { config })
    }

    fn configure_web(&mut self, change: impl FnOnce(&mut GroupConfig)) -> Revision {
        self.configure(|config| change(config.groups.get_mut(&web()).unwrap()))
    }

    fn target(&self, group: &str) -> Target {
        self.state.groups[&group.into()].target.value
    }

    /// Applies a leader's command with its reason.
    fn submit_as_leader(&mut self, command: Command, reason: Reason) -> Reply {
        let mut request = proposal(&self.state, command);
        request.author = Author::Leader("momo".into());
        request.reason = Some(reason);
        apply(&mut self.state, &request)
    }

    /// Raises the cluster to the newest feature level.
    fn raise_to_newest_level(&mut self) {
        self.raise_to(KNOWN);
    }

    fn raise_to(&mut self, level: Level) {
        for server in ["kiki", "lala", "momo"] {
            let server = ServerName::from(server);
            let incarnation = self.state.presence(&server).unwrap().incarnation;
            self.ok(Command::Announce { server, incarnation, speaks: SupportedVersion::here("1") });
        }
        self.ok(Command::RaiseLevel { level });
    }

    fn start(&mut self, server: &str, incarnation: u64, boot: &str) {
        self.ok(started(server, incarnation, boot));
    }

    fn assign(&mut self, group: &str, server: &str, epoch: u64) {
        self.ok(assign(group, server, epoch));
    }

    fn ownership(&self) -> &Ownership {
        &self.state.groups[&web()].ownership.value
    }

    fn owner(&self) -> Option<&str> {
        self.ownership().owner.as_ref().map(ServerName::as_str)
    }

    fn revision_of(&self, key: &Key) -> Revision {
        self.state.revision_of(key)
    }
}

fn started(server: &str, incarnation: u64, boot: &str) -> Command {
    Command::ServerStarted {
        server: server.into(),
        incarnation: Incarnation(incarnation),
        boot: BootId::new(boot),
    }
}

fn gone(server: &str, incarnation: u64) -> Command {
    Command::ServerGone { server: server.into(), incarnation: Incarnation(incarnation) }
}

fn stopped(server: &str, incarnation: u64) -> Command {
    Command::ServerStopped { server: server.into(), incarnation: Incarnation(incarnation) }
}

fn join(token: &str, digest: &str, server: &str) -> Command {
    Command::Join { token: token.into(), digest: digest.into(), server: server.into() }
}

fn assign(group: &str, server: &str, epoch: u64) -> Command {
    Command::Assign {
        group: group.into(),
        server: server.into(),
        epoch: Epoch(epoch),
        event: StartEvent::Start,
    }
}

fn release(epoch: u64, to: Option<&str>) -> Command {
    Command::Release {
        group: web(),
        epoch: Epoch(epoch),
        to: to.map(Into::into),
        event: StartEvent::Failover,
        charge: None,
    }
}

fn released(epoch: u64, server: &str) -> Command {
    Command::Released { group: web(), epoch: Epoch(epoch), server: server.into() }
}

fn report(epoch: u64, server: &str, state: GroupState) -> Command {
    let report = GroupReport {
        epoch: Epoch(epoch),
        server: server.into(),
        state,
        resources: BTreeMap::new(),
        failed: None,
    };
    Command::Report { group: web(), report }
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "the owner was replaced")]
fn a_handover_without_a_release_breaks_an_invariant() {
    let mut state = Fixture::web_on_kiki().state;
    let mut change = super::Change::new(&mut state, WallTime::default());
    change.change_ownership(&web(), |ownership| {
        (ownership.owner, ownership.epoch) = (Some("lala".into()), ownership.epoch.next());
    });
}
