//! The resource agents, which start, stop and probe resources on this server: programs, floating IP
//! addresses, routes, shared and mirrored disks, systemd units, action scripts and OCF agents.
//!
//! The crate implements the actors' [`ResourceAgent`] port by dispatching each operation to the agent of the
//! resource's type. Each type has its own file, and a table-defined type (`tasuki_core::types`) also has a
//! line in `by_table`.

mod disk;
mod end_points;
mod exec;
mod floating_ip;
mod health_port;
mod instance;
mod leftovers;
mod lsb;
mod mirror_disk;
pub mod mirror_mounts;
mod mounted;
mod network;
mod ocf;
pub mod ocf_catalog;
mod preflight;
mod promoted;
mod rehearsal;
mod route;
mod running_configs;
mod script;
mod systemd;
mod takeover;
mod tool;
mod unmanaged;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use tasuki_actors::{
    context::Context,
    ports::{AgentError, ContainmentReport, Reload, ResourceAgent, ResourceRequest, RunStatus},
};
use tasuki_app::{
    internal::{push_findings::PushFindings, rehearsal::Scope},
    ports::{NewRequirements, ResourceCheck, ResourceFinding},
    types::AttributeView,
};
use tasuki_core::{
    config::{FloatingIpConfig, GroupConfig, ResourceKind, TypedConfig},
    group::isolation::units::FreezeObstacle,
    ids::{BootId, Epoch, GroupName, ResourceName, TypeName},
    internal::{
        rehearsal::Rehearsal,
        takeover::{Questions, ServerFacts, UnitFacts},
    },
    registry::leftovers::Leftovers,
    time::WallTime,
    types::{DISK, HEALTH_PORT, LSB, NETWORK, OCF, PROMOTED, ROUTE, SCRIPT, SYSTEMD},
};
use tasuki_system::{
    address::Network,
    confinement::Confinement,
    exec::Launcher,
    isolation::{IsolationFiles, IsolationLock},
    layout::Layout,
};
use tokio::{
    sync::{oneshot, watch},
    time::timeout,
};

pub use self::health_port::{HEALTH_PORT_COMMAND, answer_probes, serve_health_port};
use self::{
    disk::{Claims, SharedDisks},
    exec::Programs,
    floating_ip::Addresses,
    health_port::HealthPorts,
    instance::Instances,
    leftovers::Blocked,
    network::Networks,
    ocf::Agents,
    promoted::Promotions,
    rehearsal::{Candidate, Rehearser, Validation, need::Need, rota::Permit},
    route::Routes,
    running_configs::RunningConfigs,
    script::ActionScripts,
    systemd::Services,
    unmanaged::Unmanaged,
};
use crate::{mirror_mounts::MirrorDisks, ocf_catalog::OcfAgents};

/// Timeout of the check for missing prerequisites; a start would find them too.
const PREFLIGHT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a stop leaves a backup tool to thaw the group's file systems.
const THAW_DELAY: Duration = Duration::from_secs(5);

/// Identifies a resource on this server.
type Name = (GroupName, ResourceName);

/// Starts and stops the resources of one type. The methods are documented at [`ResourceAgent`].
#[async_trait]
trait Agent: Send + Sync {
    async fn start(
        &self,
        order: &ResourceRequest,
        remarks: &mut Vec<String>,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError>;
    async fn stop(&self, order: &ResourceRequest, remarks: &mut Vec<String>) -> Result<(), AgentError>;
    async fn probe(&self, order: &ResourceRequest) -> Result<RunStatus, AgentError>;
    async fn reload(&self, _order: &ResourceRequest) -> Result<Reload, AgentError> {
        Ok(Reload::NotTaken)
    }
    fn missing(&self, _order: &ResourceRequest) -> Option<watch::Receiver<Option<String>>> {
        None
    }
    async fn is_running_unmanaged(&self, _request: &ResourceRequest) -> Result<bool, AgentError> {
        Ok(false)
    }
    async fn stop_unmanaged(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        self.stop(request, &mut Vec::new()).await
    }
    async fn was_pulled_in(&self, _request: &ResourceRequest) -> bool {
        false
    }
    async fn on_lease(&self) {}
    /// For a resource whose processes are not in a cgroup of Tasuki's.
    fn is_frozen(&self, _request: &ResourceRequest) -> bool {
        false
    }
    fn freeze_obstacles(&self) -> BTreeMap<ResourceName, Option<FreezeObstacle>> {
        BTreeMap::new()
    }
    /// Thaws the group's frozen file systems.
    fn thaw_disks(&self, _group: &GroupName) {}
    /// Called once the node has started.
    fn connect(&self, _node: &Arc<Context>) {}
    async fn running(&self) -> Result<Vec<Name>, AgentError>;
    /// Stops a resource using only its record. Does nothing without one.
    async fn clean(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError>;
    /// Examines a unit that is no resource yet. Only the agent for systemd has this method and the next.
    async fn examine_outside(&self, _unit: &str) -> Result<UnitFacts, String> {
        Err("this type has no units".to_owned())
    }
    /// Disables such a unit, and begins to stop it.
    async fn release_outside(&self, _unit: &str) -> Result<(), String> {
        Err("this type has no units".to_owned())
    }
    /// Why a new or changed resource is refused, although a stored one like it keeps running.
    async fn unfit_if_new(&self, _typed: &TypedConfig) -> Option<String> {
        None
    }
    /// Why this server could not run a table-defined resource, with remedies.
    async fn unfit(&self, _typed: &TypedConfig) -> Vec<String> {
        Vec::new()
    }
    /// What a start needs on this server. Every round of a rehearsal checks it. This reads no more than a record.
    fn needs(&self, _candidate: &Candidate<'_>) -> Vec<Need> {
        Vec::new()
    }
    /// The estimated CPU time of [`Self::validate`]; `None` if the type has no validation.
    fn validation_cost(&self) -> Option<Duration> {
        None
    }
    /// The costly part of a rehearsal, for a resource whose needs are met.
    async fn validate(&self, _candidate: &Candidate<'_>, _permit: Permit) -> Validation {
        Validation::default()
    }
}

/// The agents of the table-defined types.
fn typed_agents(
    layout: &Layout,
    boot: &BootId,
    launcher: &Launcher,
    network: &Network,
    claims: &Arc<Claims>,
) -> [(&'static str, Box<dyn Agent>); 9] {
    [
        (DISK, Box::new(SharedDisks::new(claims.clone()))),
        (SYSTEMD, Box::new(Services::new(layout, boot.clone()))),
        (SCRIPT, Box::new(ActionScripts::new(layout, launcher.clone()))),
        (LSB, Box::new(lsb::InitScripts(launcher.clone()))),
        (OCF, Box::new(Agents::new(layout, boot, launcher.clone(), claims.clone()))),
        (PROMOTED, Box::new(Promotions::new(layout, boot, launcher.clone()))),
        (NETWORK, Box::new(Networks::new(network.clone()))),
        (ROUTE, Box::new(Routes::new(layout, network.clone()))),
        (HEALTH_PORT, Box::new(HealthPorts::new(layout, boot.clone(), launcher.clone()))),
    ]
}

/// Starts and stops resources on this server.
pub struct SystemAgent {
    programs: Programs,
    launcher: Launcher,
    isolation: IsolationLock,
    addresses: Addresses,
    disks: MirrorDisks,
    shared_disks: Arc<Claims>,
    network: Network,
    typed_agents: BTreeMap<&'static str, Box<dyn Agent>>,
    ocf: OcfAgents,
    instances: Instances,
    unmanaged: Unmanaged,
    blocked: Blocked,
    running_configs: RunningConfigs,
    rehearser: Rehearser,
    /// The resources that outlive a node without a lease (R44), by the policy of the previous one.
    exempt: BTreeMap<Name, Epoch>,
    /// Warnings from starts and stops, until they are collected.
    warnings: Mutex<BTreeMap<Name, Vec<String>>>,
}

impl fmt::Debug for SystemAgent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SystemAgent").field("programs", &self.programs).finish_non_exhaustive()
    }
}

impl SystemAgent {
    /// Uses the runtime directory shared with the guard. A new owner of an address announces it for
    /// `two_leases` (R39). Must be called within a tokio runtime.
    #[must_use]
    pub fn new(layout: Layout, boot: BootId, two_leases: Duration) -> Self {
        let programs = Programs::new(layout.clone(), boot.clone());
        let network = Network::follow();
        let policy = IsolationFiles::new(&layout, boot.clone()).policy().unwrap_or_default();
        let epoch_of = |name: Name| policy.groups.get(&name.0).map(|group| (name, group.epoch));
        let shared_disks = Arc::new(Claims::new(&layout, boot.clone()));
        Self {
            exempt: policy.exempt().filter_map(epoch_of).collect(),
            typed_agents: typed_agents(&layout, &boot, &programs.launcher(), &network, &shared_disks).into(),
            shared_disks,
            addresses: Addresses::new(&layout, boot.clone(), network.clone(), two_leases),
            network,
            disks: MirrorDisks::new(&layout, boot.clone(), Confinement::inherited(&layout)),
            ocf: OcfAgents::new(&layout),
            instances: Instances::new(&layout, programs.launcher()),
            unmanaged: Unmanaged::new(&layout, programs.launcher()),
            blocked: Blocked::new(&layout, &boot),
            running_configs: RunningConfigs::new(&layout, boot),
            rehearser: Rehearser::new(&layout),
            launcher: programs.launcher(),
            isolation: IsolationLock::new(&layout),
            programs,
            warnings: Mutex::default(),
        }
    }

    /// The mirrored disk agent, which must be connected to the node's mirrors after start-up.
    #[must_use]
    pub fn disks(&self) -> &MirrorDisks {
        &self.disks
    }

    /// The watcher of the machine's network.
    #[must_use]
    pub fn network(&self) -> Network {
        self.network.clone()
    }

    /// Called once the node has started. Floating IP addresses are defended from then on (R39).
    pub fn connect(&self, node: &tasuki_actors::NodeHandle) {
        self.addresses.connect(node.context());
        self.typed_agents.values().for_each(|agent| agent.connect(node.context()));
    }

    /// Called after a timing change.
    pub fn set_two_leases(&self, two_leases: Duration) {
        self.addresses.set_two_leases(two_leases);
    }

    fn agent_for(&self, request: &ResourceRequest) -> Result<&dyn Agent, AgentError> {
        self.agent_of(&request.kind).ok_or_else(|| unsupported_type(request))
    }

    fn agent_of(&self, kind: &ResourceKind) -> Option<&dyn Agent> {
        match kind {
            ResourceKind::Exec(_) => Some(&self.programs),
            ResourceKind::FloatingIp(_) => Some(&self.addresses),
            ResourceKind::MirrorDisk(_) => Some(&self.disks),
            ResourceKind::Typed(_) => Some(&**self.typed_agents.get(kind.resource_type()?.name)?),
        }
    }

    fn all_agents(&self) -> impl Iterator<Item = &dyn Agent> {
        let own: [&dyn Agent; 3] = [&self.addresses, &self.programs, &self.disks];
        own.into_iter().chain(self.typed_agents.values().map(|agent| &**agent))
    }

    fn record_warnings(&self, request: &ResourceRequest, remarks: Vec<String>) {
        if !remarks.is_empty() {
            let mut all = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
            all.entry((request.group.clone(), request.resource.clone())).or_default().extend(remarks);
        }
    }
}

#[async_trait]
impl ResourceAgent for SystemAgent {
    async fn start(
        &self,
        request: &ResourceRequest,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        // R49. An agent that does not create its resource at once asks again when it does.
        drop(self.isolation.permit().await);
        let mut remarks = Vec::new();
        let started = self.agent_for(request)?.start(request, &mut remarks).await;
        self.record_warnings(request, remarks);
        started
    }

    async fn stop(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        let mut remarks = Vec::new();
        // A process that writes to a frozen file system cannot even be killed.
        let thaw = async {
            tokio::time::sleep(THAW_DELAY).await;
            self.disks.thaw_disks(&request.group);
            self.typed_agents.values().for_each(|agent| agent.thaw_disks(&request.group));
            std::future::pending().await
        };
        let stopped = tokio::select! {
            stopped = self.agent_for(request)?.stop(request, &mut remarks) => stopped,
            never = thaw => never,
        };
        self.record_warnings(request, remarks);
        stopped
    }

    fn record_running_config(&self, group: &GroupName, epoch: Epoch, config: Option<&GroupConfig>) {
        self.launcher.describe(group, config);
        self.running_configs.record(group, epoch, config);
    }

    fn running_config(&self, group: &GroupName, epoch: Epoch) -> Option<GroupConfig> {
        self.running_configs.read(group, epoch).inspect(|config| self.launcher.describe(group, Some(config)))
    }

    fn remarks(&self, group: &GroupName, resource: &ResourceName) -> Vec<String> {
        let mut all = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
        all.remove(&(group.clone(), resource.clone())).unwrap_or_default()
    }

    fn missing(&self, request: &ResourceRequest) -> Option<watch::Receiver<Option<String>>> {
        self.agent_for(request).ok()?.missing(request)
    }

    async fn probe(&self, request: &ResourceRequest) -> Result<RunStatus, AgentError> {
        self.agent_for(request)?.probe(request).await
    }

    async fn reload(&self, request: &ResourceRequest) -> Result<Reload, AgentError> {
        self.agent_for(request)?.reload(request).await
    }

    async fn is_running_unmanaged(&self, request: &ResourceRequest) -> Result<bool, AgentError> {
        match self.unmanaged.is_running(request).await {
            Some(answer) => answer,
            None => self.agent_for(request)?.is_running_unmanaged(request).await,
        }
    }

    async fn has_foreign_mount(
        &self,
        request: &ResourceRequest,
        was_found: bool,
    ) -> Result<bool, AgentError> {
        disk::has_foreign_mount(&self.shared_disks, request, was_found).await
    }

    async fn stop_unmanaged(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        self.agent_for(request)?.stop_unmanaged(request).await
    }

    async fn was_pulled_in(&self, request: &ResourceRequest) -> bool {
        let Ok(agent) = self.agent_for(request) else { return false };
        agent.was_pulled_in(request).await
    }

    async fn on_lease(&self) {
        for agent in self.typed_agents.values() {
            agent.on_lease().await;
        }
    }

    fn has_processes(&self, request: &ResourceRequest) -> Option<bool> {
        self.unmanaged.has_processes(request)
    }

    fn is_frozen(&self, request: &ResourceRequest) -> bool {
        self.launcher.is_frozen(&request.group, &request.resource)
            || self.agent_for(request).is_ok_and(|agent| agent.is_frozen(request))
    }

    async fn recapture(&self) {
        self.launcher.recapture().await;
    }

    fn containment(&self) -> ContainmentReport {
        let (findings, mut report) = (self.launcher.findings(), ContainmentReport::default());
        (report.uncontained, report.recaptured) = (findings.uncontained, findings.recaptured);
        (report.lookalikes, report.undeclared_daemons) = (findings.lookalikes, findings.undeclared_daemons);
        report.freeze_obstacles = self.all_agents().flat_map(Agent::freeze_obstacles).collect();
        report
    }

    async fn recover(&self, request: &ResourceRequest) -> Result<bool, AgentError> {
        self.instances.recover(request).await
    }

    async fn running(&self) -> Result<BTreeSet<Name>, AgentError> {
        let mut running = BTreeSet::new();
        for agent in self.all_agents() {
            running.extend(agent.running().await?);
        }
        Ok(running)
    }

    fn leftovers(&self) -> Leftovers {
        self.blocked.groups()
    }

    async fn record_fencing(&self) -> Result<(), AgentError> {
        let claims = self.shared_disks.clone();
        mounted::blocking(move || claims.rewrite_all()).await.map_err(record_error)
    }

    async fn release_shared_disks(&self) -> Result<(), AgentError> {
        self.shared_disks.clean_all().await
    }

    async fn left_at_lease_end(&self) -> Result<Vec<(GroupName, ResourceName, Epoch)>, AgentError> {
        let mut left = self.programs.left_at_lease_end()?;
        left.extend(
            self.exempt.iter().map(|((group, resource), epoch)| (group.clone(), resource.clone(), *epoch)),
        );
        Ok(left)
    }

    async fn end_left(
        &self,
        group: &GroupName,
        resource: &ResourceName,
        epoch: Epoch,
    ) -> Result<(), AgentError> {
        if self.exempt.get(&(group.clone(), resource.clone())) == Some(&epoch) {
            return self.clean(group, resource).await;
        }
        self.programs.stop_leftover(group, resource, epoch).await
    }

    fn abandon(&self, group: &GroupName) -> Result<(), AgentError> {
        self.addresses.release_all(group)
    }

    async fn clean(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError> {
        for agent in self.all_agents() {
            agent.clean(group, resource).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl ResourceCheck for SystemAgent {
    async fn unfit(&self, groups: &BTreeMap<GroupName, GroupConfig>) -> Vec<String> {
        self.findings(groups).await.into_iter().map(|found| found.message).collect()
    }

    async fn findings(&self, groups: &BTreeMap<GroupName, GroupConfig>) -> Vec<ResourceFinding> {
        self.validate(groups).await.findings
    }

    async fn validate(&self, groups: &BTreeMap<GroupName, GroupConfig>) -> PushFindings {
        let mut validation = self.ocf.validate(groups).await;
        for (group, unit) in groups {
            for (name, resource) in &unit.resources {
                let agent = match &resource.kind {
                    ResourceKind::Typed(typed) => self.typed_agents.get(typed.name.as_str()).zip(Some(typed)),
                    _ => None,
                };
                let mut unfit = match agent {
                    Some((agent, typed)) => agent.unfit(typed).await,
                    None => Vec::new(),
                };
                unfit.extend(end_points::check_template(name, resource).await);
                validation.findings.extend(unfit.into_iter().map(|why| ResourceFinding {
                    resource: Some(name.clone()),
                    message: format!("resource {name} (group {group}): {why}"),
                    presumes_dependencies: false,
                }));
            }
        }
        validation
    }

    async fn rehearse(&self, scope: Scope<'_>) -> Rehearsal {
        self.rehearse_resources(scope).await
    }

    async fn inspect(&self, questions: Questions) -> Result<ServerFacts, String> {
        let unit = self.typed_agents[SYSTEMD].examine_outside(&questions.unit).await?;
        let answer = tokio::task::spawn_blocking(move || takeover::answer(&questions, unit));
        answer.await.map_err(|error| error.to_string())?
    }

    async fn release_unit(&self, unit: &str) -> Result<(), String> {
        self.typed_agents[SYSTEMD].release_outside(unit).await
    }

    async fn address_conflict(&self, address: &FloatingIpConfig) -> Option<String> {
        preflight::address_conflict(address).await
    }

    async fn lacks(&self, brought: NewRequirements) -> Vec<String> {
        let mut found = Vec::new();
        for (group, unit) in &brought.groups {
            for (name, resource) in &unit.resources {
                if let ResourceKind::Typed(typed) = &resource.kind
                    && let Some(agent) = self.typed_agents.get(typed.name.as_str())
                    && let Some(why) = agent.unfit_if_new(typed).await
                {
                    found.push(format!("resource {name} (group {group}): {why}"));
                }
            }
        }
        let ours = self.addresses.all_held();
        // User lookups may block on a directory service.
        let check = tokio::task::spawn_blocking(move || preflight::missing_requirements(&brought, &ours));
        found.extend(timeout(PREFLIGHT_TIMEOUT, check).await.ok().and_then(Result::ok).unwrap_or_default());
        found
    }

    async fn describe(&self, name: &TypeName) -> Result<(String, Vec<AttributeView>), String> {
        self.ocf.describe(name).await
    }

    async fn printed(
        &self,
        unit: &GroupName,
        resource: &ResourceName,
        most: usize,
        since: WallTime,
    ) -> Result<Vec<(WallTime, String)>, String> {
        self.programs.recent_output(unit, resource, most, since).await
    }

    async fn takes(&self, name: &TypeName, parameters: &BTreeSet<String>) -> bool {
        self.ocf.can_reload(name, parameters).await
    }
}

/// The error for a type that only a later version knows.
fn unsupported_type(request: &ResourceRequest) -> AgentError {
    let (resource, of) = (&request.resource, request.kind.type_name());
    AgentError::Failed(format!("TSK-1307: this version cannot run {resource}: it has no type {of}"))
}

pub(crate) fn record_error(error: io::Error) -> AgentError {
    AgentError::Failed(format!("TSK-1307: cannot access the record of running resources: {error}"))
}

#[cfg(test)]
mod tests {
    use tasuki_core::types::{ALL_TYPES, POSTGRESQL};

    use super::*;

    #[tokio::test]
    async fn every_type_that_is_a_table_has_an_agent() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let layout = Layout::open(&dir.path().join("lib"), &dir.path().join("run"))?;
        let boot = BootId::new("this");
        let launcher = Programs::new(layout.clone(), boot.clone()).launcher();
        let claims = Arc::new(Claims::new(&layout, boot.clone()));
        let agents =
            typed_agents(&layout, &boot, &launcher, &Network::follow(), &claims).map(|(name, _)| name);
        // Requests name `postgresql` by its OCF agent.
        let types = ALL_TYPES
            .iter()
            .copied()
            .filter(|of| of.facts.by_table && of.name != POSTGRESQL)
            .map(|of| of.name);
        assert_eq!(types.collect::<Vec<_>>(), agents);
        Ok(())
    }
}
