//! Decides when a server probes the resources that it does not own, and what the answers mean.
//!
//! An OCF agent's or a unit's answer is about the local instance by contract. A program's check may test a virtual
//! IP or shared state, and then succeeds everywhere. Unless `on_stray` is set, its success therefore proves a stray
//! only if the resource runs on no owner, or if the check has failed here before while the owner ran it.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    foreign_mounts::{MountAnswers, MountScan, scanned_disk},
    order::GroupOrder,
};
use crate::{
    config::{AtLeaseEnd, GroupConfig, OnStray, ResourceConfig, ResourceKind, TypedConfig},
    ids::{GroupName, ResourceName, Revision, ServerName},
    registry::{
        Key, Level, State,
        drift::{Drift, DriftReport, DriftUpdate, is_reported_up, reported_state},
        state::{ClusterMode, GroupEntry, ResourceState, StartEvent, Target},
    },
    time::Timestamp,
    types::{OcfAgent, SCRIPT, SYSTEMD},
};

/// The default of `probe_interval`.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(60);
/// The longest that a probe on the owner may delay a start.
pub const LOCAL_PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a check that may connect to the group's address. That address is nowhere during a failover, so such a
/// check delays every failover by this much.
const UNKNOWN_PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval while a stray is known, because its group may be waiting for it to end.
const STRAY_INTERVAL: Duration = Duration::from_secs(5);
/// After this time online, a resource answers a check that reaches it from another server.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// Bounds the size of one log entry.
const MAX_CHANGES: usize = 200;

/// Whether servers look for instances of the resource that they did not start.
#[must_use]
pub fn is_probed(resource: &ResourceConfig) -> bool {
    // A setting usually outlives the stop, so it is probed only on request.
    let is_service = |only_configures: bool| !only_configures || resource.on_stray.is_some();
    let kind = &resource.kind;
    match kind {
        _ if resource.on_stray == Some(OnStray::Ignore) => false,
        ResourceKind::Exec(exec) => exec.check.is_some() && is_service(exec.only_configures),
        ResourceKind::Typed(typed) if is_script(typed) => is_service(typed.flag("only_configures")),
        ResourceKind::Typed(_) if kind.is_promotable() || kind.promotes().is_some() => false,
        ResourceKind::Typed(typed) if typed.moves_address() => false,
        ResourceKind::Typed(typed) => kind.has_agent() || typed.name.as_str() == SYSTEMD,
        ResourceKind::FloatingIp(_) | ResourceKind::MirrorDisk(_) => false,
    }
}

/// Whether it is an action script or an init script, which run like a program with a check.
pub(super) fn is_script(typed: &TypedConfig) -> bool {
    typed.name.as_str() == SCRIPT || typed.name.as_str().starts_with("lsb:")
}

/// `None` if the cluster does not probe.
#[must_use]
pub fn probe_interval(state: &State) -> Option<Duration> {
    let interval = state.settings.as_ref()?.value.probe_interval.unwrap_or(PROBE_INTERVAL);
    (!interval.is_zero()).then_some(interval)
}

/// Whether the server may probe the group now: nothing else on that server is responsible for it.
#[must_use]
pub fn may_probe(state: &State, group: &GroupName, server: &ServerName) -> bool {
    let is_owned = state.groups.get(group).is_none_or(|entry| holds(entry, server));
    !is_owned && !state.has_leftover(server, group) && !state.is_unmanaged(group)
}

/// Whether the server runs the resource under another group: as another instance, or as the member of a group that
/// it is leaving. Takes time linear in the number of groups.
#[must_use]
pub fn runs_in_other_group(
    state: &State,
    group: &GroupName,
    resource: &ResourceName,
    server: &ServerName,
) -> bool {
    state.groups.iter().filter(|(name, entry)| *name != group && holds(entry, server)).any(|(_, entry)| {
        entry.config.as_ref().is_some_and(|config| config.value.resources.contains_key(resource))
            || reported_state(entry, resource).is_some_and(|state| state != ResourceState::Offline)
    })
}

/// Whether the owner got the group, in its current configuration, by a failover.
#[must_use]
pub fn is_failover(state: &State, group: &GroupName) -> bool {
    state.groups.get(group).is_some_and(|entry| {
        let event = entry.ownership.value.assigned.as_ref().map(|assigned| assigned.event);
        event == Some(StartEvent::Failover) && config_revision(entry) < entry.ownership.modified
    })
}

/// The resources that a new owner probes, and stops if they run, before it starts anything of the group. Otherwise the
/// group's address would lead clients to a stray, and its disk would be mounted under one. Dependents come first.
#[must_use]
pub fn possible_local_strays(state: &State, group: &GroupName, owner: &ServerName) -> Vec<ResourceName> {
    let Some(entry) = state.groups.get(group) else { return Vec::new() };
    let Some(config) = entry.config.as_ref().map(|config| &config.value) else { return Vec::new() };
    let has_moved = |name: &ResourceName| {
        let last_server = entry.facts.get(name).and_then(|facts| facts.value.last_server.as_ref());
        last_server.is_some_and(|last| last != owner)
    };
    let may_be_stray = |(name, resource): &(&ResourceName, &ResourceConfig)| {
        let kind = &resource.kind;
        // A shared disk has its own rules. An agent adopts its instance, unless the service has run elsewhere since.
        let is_adopted = kind.has_agent() && !has_moved(name);
        let is_address = OcfAgent::of(kind.type_name()).is_some_and(OcfAgent::holds_address);
        // Nothing can lead clients to a resource that is alone in its group.
        let is_worth_a_delay = config.resources.len() > 1 && !is_address
            || has_local_probe(resource)
            || is_reported_stray(state, group, name, owner);
        is_probed(resource) && !kind.is_storage() && !is_adopted && is_worth_a_delay
    };
    let names = config.resources.iter().filter(may_be_stray).map(|(name, _)| name);
    dependents_first(
        config,
        names.filter(|name| !runs_in_other_group(state, group, name, owner)).cloned().collect(),
    )
}

/// How long the start of a group waits for the probe of one of its [`possible_local_strays`].
#[must_use]
pub fn early_probe_timeout(
    state: &State,
    group: &GroupName,
    name: &ResourceName,
    owner: &ServerName,
) -> Duration {
    let resource = state.groups.get(group).and_then(|entry| entry.config.as_ref()?.value.resources.get(name));
    let is_local = resource.is_some_and(has_local_probe) || is_reported_stray(state, group, name, owner);
    if is_local { LOCAL_PROBE_TIMEOUT } else { UNKNOWN_PROBE_TIMEOUT }
}

/// Whether a resource's probe is known to test only the local instance: `on_stray` promises that, and so do a unit and a
/// daemon's agent.
#[must_use]
pub fn has_local_probe(resource: &ResourceConfig) -> bool {
    let kind = &resource.kind;
    let is_daemon = kind.has_agent()
        && (kind.isolation() == AtLeaseEnd::Freeze
            || OcfAgent::of(kind.type_name()).is_some_and(OcfAgent::is_daemon));
    is_daemon || kind.type_name() == SYSTEMD || resource.on_stray.is_some()
}

fn is_reported_stray(state: &State, group: &GroupName, name: &ResourceName, server: &ServerName) -> bool {
    state.drift.get(server).and_then(|report| report.of(group, name)) == Some(Drift::Stray)
}

fn dependents_first(config: &GroupConfig, mut names: Vec<ResourceName>) -> Vec<ResourceName> {
    if names.len() > 1 {
        let order = GroupOrder::of(config);
        names.sort_by_cached_key(|name| Reverse(order.all_needs(name).len()));
    }
    names
}

/// Whether a server other than `owner` has yet to report a probe that a push or the end of a maintenance asked for,
/// or its own start if `joins` count.
#[must_use]
pub fn awaits_probes(state: &State, group: &GroupName, owner: &ServerName, joins: bool) -> bool {
    let are_run = is_enabled(state) && !state.is_unmanaged(group);
    let Some(entry) = state.groups.get(group).filter(|_| are_run) else { return false };
    let servers = probed_config(entry).into_iter().flat_map(|config| &config.servers);
    servers.filter(|server| *server != owner).any(|server| {
        let Some(presence) = state.presence(server).filter(|presence| presence.up) else { return false };
        let joined = if joins { presence.started } else { Revision(0) };
        let asked = last_change(state, entry).max(joined);
        state.drift.get(server).is_none_or(|report| report.probed < asked || report.unprobed.contains(group))
    })
}

/// The finding about a process on `server` that looks like a resource. It outlasts the move of the group.
#[must_use]
pub fn lookalike_drift(
    state: &State,
    server: &ServerName,
    (group, resource): &(GroupName, ResourceName),
) -> Option<Drift> {
    let entry = state.group_created_as(group)?;
    let is_ignored = entry.config.as_ref()?.value.resources.get(resource)?.on_stray == Some(OnStray::Ignore);
    if holds(entry, server) { Some(Drift::Unconfined) } else { (!is_ignored).then_some(Drift::Stray) }
}

fn is_enabled(state: &State) -> bool {
    state.level() >= Level::MAINTENANCE && probe_interval(state).is_some()
}

fn holds(entry: &GroupEntry, server: &ServerName) -> bool {
    let ownership = &entry.ownership.value;
    ownership.owner.as_ref().or(ownership.retained_on()) == Some(server)
}

pub(super) fn config_revision(entry: &GroupEntry) -> Revision {
    entry.config.as_ref().map_or(Revision(0), |config| config.modified)
}

/// The last push of the group, or the last resume of the cluster.
fn last_change(state: &State, entry: &GroupEntry) -> Revision {
    config_revision(entry).max(state.revision_of(&Key::Mode))
}

/// The group's configuration, if it has anything to probe. A uniform or local resource belongs on every server.
fn probed_config(entry: &GroupEntry) -> Option<&GroupConfig> {
    let config = &entry.config.as_ref()?.value;
    let is_bound = config.instance.as_ref().is_some_and(|instance| instance.bound.is_some());
    (!is_bound && config.resources.values().any(is_probed)).then_some(config)
}

/// Whether a check could be reaching an instance that an owner has started.
fn runs_on_an_owner(state: &State, resource: &ResourceName) -> bool {
    use ResourceState::{Offline, OnlinePending};
    let mut states = state.groups.values().filter_map(|entry| reported_state(entry, resource));
    states.any(|state| !matches!(state, Offline | OnlinePending))
}

/// The probes of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeJob {
    pub group: GroupName,
    /// The strays to stop before the probes, dependants first.
    pub stop: Vec<ResourceName>,
}

/// Whether each resource runs; `None` if its probe was inconclusive.
pub type ProbeAnswers = BTreeMap<ResourceName, Option<bool>>;

#[derive(Debug, Default)]
struct Watch {
    /// The last change that asked for a probe.
    asked: Revision,
    configured: Revision,
    /// That probe has not been run yet.
    is_first: bool,
    /// It has not been probed since its maintenance began.
    is_unprobed: bool,
    owner: Option<ServerName>,
    /// From when on the owner has been running the group for [`SETTLE_TIME`].
    settled: Option<Timestamp>,
    was_probed_settled: bool,
    due: Timestamp,
    is_busy: bool,
    /// The earliest time at which a stop that did not help is repeated.
    next_stop: Timestamp,
    /// The resources whose probe has failed here while the owner ran them.
    local_checks: BTreeSet<ResourceName>,
    found: BTreeMap<ResourceName, Drift>,
}

/// One server's search for strays.
#[derive(Debug)]
pub struct StraySearch {
    server: ServerName,
    groups: BTreeMap<GroupName, Watch>,
    mounts: MountScan,
}

impl StraySearch {
    #[must_use]
    pub fn new(server: ServerName) -> Self {
        Self { server, groups: BTreeMap::new(), mounts: MountScan::default() }
    }

    /// The shared disks that are due for a scan. If there are any, answer with [`Self::on_scanned`].
    pub fn poll_disks(&mut self, state: &State, now: Timestamp) -> Vec<(GroupName, ResourceName)> {
        self.mounts.poll(state, &self.server, now)
    }

    pub fn on_scanned(&mut self, answers: MountAnswers) {
        self.mounts.on_scanned(answers);
    }

    /// Follows the registry and returns the jobs that are due. Each must be answered with [`Self::on_probed`].
    pub fn poll(&mut self, state: &State, now: Timestamp) -> Vec<ProbeJob> {
        let server = &self.server;
        let joined = state.presence(server).map_or(Revision(0), |presence| presence.started);
        let mut known = std::mem::take(&mut self.groups);
        let mut jobs = Vec::new();
        for (group, entry) in state.groups.iter().filter(|_| is_enabled(state)) {
            let Some(config) = probed_config(entry).filter(|config| config.servers.contains(server)) else {
                continue;
            };
            let mut watch = known.remove(group).unwrap_or_else(|| {
                // An earlier node's findings stand until they are disproved. The scan keeps those of disks.
                let found = state.drift.get(server).and_then(|report| report.found.get(group));
                let mut found = found.cloned().unwrap_or_default();
                found.retain(|name, drift| {
                    drift.is_stray() && scanned_disk(state, group, name, server).is_none()
                });
                Watch { found, ..Watch::default() }
            });
            watch.follow(entry, config, last_change(state, entry).max(joined), server, now);
            if state.is_unmanaged(group) {
                watch.is_unprobed |= state.cluster_mode() != ClusterMode::Suspended;
                watch.due = now;
            } else if !may_probe(state, group, server) {
                // A finding stays until the start here has replaced the stray.
                watch.found.retain(|resource, _| !is_reported_up(entry, resource));
                (watch.is_first, watch.is_unprobed) = (false, false);
            } else if !watch.is_busy && watch.due <= now {
                watch.is_busy = true;
                let stop = if watch.next_stop <= now { watch.to_stop(config) } else { Vec::new() };
                if !stop.is_empty() {
                    watch.next_stop = now + probe_interval(state).unwrap_or_default();
                }
                jobs.push(ProbeJob { group: group.clone(), stop });
            }
            self.groups.insert(group.clone(), watch);
        }
        jobs
    }

    /// Takes a job's answers, with the registry from before and after its probes. `None`: it was abandoned.
    pub fn on_probed(
        &mut self,
        group: &GroupName,
        answers: Option<&ProbeAnswers>,
        (before, after): (&State, &State),
        now: Timestamp,
    ) {
        let server = &self.server;
        let Some(watch) = self.groups.get_mut(group) else { return };
        watch.is_busy = false;
        let (Some(answers), Some(then), Some(entry)) =
            (answers, before.groups.get(group), after.groups.get(group))
        else {
            return;
        };
        let Some(config) = probed_config(entry) else { return };
        let was_owned_here = then.ownership.modified != entry.ownership.modified
            && entry.ownership.value.previous.as_ref() == Some(server);
        if before.revision < watch.asked.max(last_change(after, entry))
            || was_owned_here
            || !may_probe(after, group, server)
        {
            return; // it is still due
        }
        let is_stopped = entry.target.value == Target::Offline && entry.ownership.value.owner.is_none();
        let earlier = std::mem::take(&mut watch.found);
        for (name, resource) in &config.resources {
            match answers.get(name).copied().flatten() {
                Some(true) if !runs_in_other_group(after, group, name, server) => {
                    let is_local = resource.kind.program_user().is_none()
                        || resource.on_stray.is_some()
                        || watch.local_checks.contains(name);
                    // The owner may have begun a start, unless it is waiting for this very answer.
                    let is_idle = match earlier.get(name) {
                        Some(drift) => is_stopped || *drift == Drift::Stray,
                        None => is_stopped || watch.is_first,
                    };
                    let is_certain = is_local
                        || is_idle && !runs_on_an_owner(before, name) && !runs_on_an_owner(after, name);
                    watch
                        .found
                        .insert(name.clone(), if is_certain { Drift::Stray } else { Drift::PossibleStray });
                }
                Some(false) if has_run_throughout(then, entry, name) && watch.is_settled(now) => {
                    watch.local_checks.insert(name.clone());
                }
                _ => {}
            }
        }
        (watch.is_first, watch.is_unprobed) = (false, false);
        watch.schedule(config, probe_interval(after).unwrap_or_default(), now);
    }

    /// The change that brings the server's report up to date, if it needs one. `owned` are the findings about the
    /// resources that it owns.
    #[must_use]
    pub fn update(
        &self,
        state: &State,
        owned: &BTreeMap<(GroupName, ResourceName), Drift>,
    ) -> Option<DriftUpdate> {
        let none = DriftReport::default();
        let report = state.drift.get(&self.server).map_or(&none, |report| &**report);
        let strays = self.groups.iter().flat_map(|(group, watch)| {
            watch.found.iter().map(move |(resource, drift)| ((group, resource), *drift))
        });
        let owned =
            owned.iter().map(|((group, resource), drift)| ((state.current_name(group), resource), *drift));
        let found: BTreeMap<(&GroupName, &ResourceName), Drift> =
            strays.chain(owned).chain(self.mounts.found(state, &self.server)).collect();
        let new =
            found.iter().filter(|((group, resource), drift)| report.of(group, resource) != Some(**drift));
        let new = new.map(|((group, resource), drift)| ((*group).clone(), (*resource).clone(), Some(*drift)));
        let gone = report.all().filter(|(group, resource, _)| !found.contains_key(&(*group, *resource)));
        let gone = gone.map(|(group, resource, _)| (group.clone(), resource.clone(), None));
        let changes: Vec<_> = new.chain(gone).take(MAX_CHANGES).collect();

        let (mut probed, mut unprobed) = (report.probed, report.unprobed.clone());
        if changes.len() < MAX_CHANGES && state.cluster_mode() != ClusterMode::Suspended {
            // The owner of a shared disk waits for the scan, which a slow probe must not hold back.
            let is_scan_owed = self.mounts.asked > report.probed;
            let skipped = self.groups.iter().filter(|(group, watch)| {
                watch.is_unprobed || watch.is_first && (is_scan_owed || report.unprobed.contains(*group))
            });
            unprobed = skipped.map(|(group, _)| group.clone()).collect();
            if self.mounts.is_current()
                && self.groups.iter().all(|(group, watch)| !watch.is_first || unprobed.contains(group))
            {
                probed = self
                    .groups
                    .values()
                    .map(|watch| watch.asked)
                    .fold(probed.max(self.mounts.asked), Revision::max);
            }
        }
        let differs = !changes.is_empty() || probed != report.probed || unprobed != report.unprobed;
        (differs && state.level() >= Level::MAINTENANCE).then_some(DriftUpdate { probed, unprobed, changes })
    }
}

fn has_run_throughout(before: &GroupEntry, after: &GroupEntry, resource: &ResourceName) -> bool {
    let revision = |entry: &GroupEntry| entry.report.as_ref().map(|report| report.modified);
    reported_state(after, resource) == Some(ResourceState::Online) && revision(before) == revision(after)
}

impl Watch {
    fn follow(
        &mut self,
        entry: &GroupEntry,
        config: &GroupConfig,
        asked: Revision,
        server: &ServerName,
        now: Timestamp,
    ) {
        if self.configured != config_revision(entry) {
            self.configured = config_revision(entry);
            self.local_checks.clear();
            self.found.retain(|resource, _| config.resources.get(resource).is_some_and(is_probed));
        }
        if self.asked != asked {
            (self.asked, self.is_first, self.due) = (asked, true, now);
        }
        let owner = &entry.ownership.value.owner;
        if self.owner != *owner {
            // A stop here may have missed an instance, and a finding must not delay a failover needlessly.
            if self.owner.as_ref() == Some(server) || !self.found.is_empty() {
                self.due = now;
            }
            self.owner.clone_from(owner);
        }
        if config.resources.keys().all(|name| is_reported_up(entry, name)) {
            let settled = *self.settled.get_or_insert(now + SETTLE_TIME);
            if !self.was_probed_settled && self.has_untested_check(config) {
                self.due = self.due.min(settled);
            }
        } else {
            (self.settled, self.was_probed_settled) = (None, false);
        }
    }

    fn is_settled(&self, now: Timestamp) -> bool {
        self.settled.is_some_and(|settled| settled <= now)
    }

    /// Whether a probe while the owner runs the group would tell more about one of its checks.
    fn has_untested_check(&self, config: &GroupConfig) -> bool {
        config.resources.iter().any(|(name, resource)| {
            let is_program = is_probed(resource) && resource.kind.program_user().is_some();
            is_program && resource.on_stray.is_none() && !self.local_checks.contains(name)
        })
    }

    fn schedule(&mut self, config: &GroupConfig, interval: Duration, now: Timestamp) {
        self.was_probed_settled = self.is_settled(now);
        self.due = if !self.found.values().any(|drift| *drift == Drift::Stray) {
            self.next_stop = now;
            now + interval
        } else if self.next_stop <= now && !self.to_stop(config).is_empty() {
            now
        } else {
            now + interval.min(STRAY_INTERVAL)
        };
    }

    fn to_stop(&self, config: &GroupConfig) -> Vec<ResourceName> {
        let stops = |name: &&ResourceName| {
            config.resources.get(*name).is_some_and(|resource| resource.on_stray == Some(OnStray::Stop))
        };
        let strays = self.found.iter().filter(|(_, drift)| **drift == Drift::Stray).map(|(name, _)| name);
        dependents_first(config, strays.filter(stops).cloned().collect())
    }
}
