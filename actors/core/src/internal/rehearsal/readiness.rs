//! What the servers' rehearsals and failed starts mean for each group.

use std::collections::{BTreeMap, BTreeSet};

use super::{Account, Finding, Lane, Outcome, Part, Subject, schedule::outdated_by};
use crate::{
    config::GroupConfig,
    ids::{GroupName, ResourceName, ServerName},
    internal::{added_state::Entry, non_critical::is_non_critical, replica_sets::outvoted_replicas},
    registry::{Level, State},
    time::WallTime,
    wording::{Worded, Wording, display_stable, sentence},
};

/// For each server, the resources whose last start there has failed, and when. It outlasts a reboot.
pub(crate) const FAILED_STARTS: Entry<BTreeMap<ResourceName, WallTime>> =
    Entry::new("@failed-starts", Level::REHEARSALS);

/// The usage of a file system from which it counts as nearly full, in percent.
pub const NEARLY_FULL: u8 = 90;
/// The default of `UID_MIN` in `login.defs`.
const FIRST_REGULAR_UID: u32 = 1000;

/// The findings of all servers that are up. Building it decodes every server's entry, so keep it for several questions.
#[derive(Debug)]
pub struct Readiness<'a> {
    state: &'a State,
    /// A monitor's findings are filed under the resource that it watches, if there is one.
    findings: BTreeMap<&'a ServerName, BTreeMap<Subject, Vec<Finding>>>,
    usage: Vec<(ResourceName, &'a ServerName, u8)>,
}

/// A finding, with the server that it is about and the groups that it concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerFinding {
    pub server: ServerName,
    /// Empty if it concerns every group, or none.
    pub groups: Vec<GroupName>,
    pub finding: Finding,
}

impl<'a> Readiness<'a> {
    #[must_use]
    pub fn of(state: &'a State) -> Self {
        let mut this = Self { state, findings: BTreeMap::new(), usage: Vec::new() };
        let (mut accounts, mut owners) = (BTreeMap::new(), BTreeMap::new());
        for server in state.servers.keys() {
            let rehearsal = Lane::Resources.published(state, server);
            // A failover needs the ids of the server that has just gone down.
            owners.insert(server, rehearsal.owners);
            for (resource, account) in rehearsal.accounts {
                accounts.entry(resource).or_insert_with(BTreeMap::new).insert(server, account);
            }
            if !is_up(state, server) {
                continue;
            }
            for finding in
                rehearsal.findings.into_iter().chain(Lane::Fencing.published(state, server).findings)
            {
                this.add(server, finding);
            }
            this.usage.extend(rehearsal.usage.into_iter().map(|(disk, percent)| (disk, server, percent)));
            if let Some(event) = outdated_by(state, server) {
                let text = format!("it has not finished since {event}");
                this.add(server, Finding::unknown(Subject::Server, Part::Pending, text));
            }
            for (resource, at) in FAILED_STARTS.get(state, Some(server)).unwrap_or_default() {
                this.add_failed_start(server, resource, at);
            }
        }
        this.add_differing_accounts(&accounts, &owners);
        this.add_owners_without_replica();
        this.add_outvoted_replicas();
        this
    }

    fn add(&mut self, server: &'a ServerName, finding: Finding) {
        let watched = match &finding.subject {
            Subject::Monitor(monitor) => {
                self.state.monitors.get(monitor).and_then(|entry| entry.config.value.target.clone())
            }
            _ => None,
        };
        let subject = watched.map_or_else(|| finding.subject.clone(), Subject::Resource);
        self.findings.entry(server).or_default().entry(subject).or_default().push(finding);
    }

    fn add_failed_start(&mut self, server: &'a ServerName, resource: ResourceName, at: WallTime) {
        let has_it = |config: &GroupConfig| {
            config.servers.contains(server) && config.resources.contains_key(&resource)
        };
        let Some((group, _)) = configs(self.state).find(|(_, config)| has_it(config)) else { return };
        let text = format!(
            "its last start there failed at {at}; correct the cause, then run `tasuki group reset {group}`"
        );
        self.add(server, Finding::failed(Subject::Resource(resource), Part::Start, text));
    }

    /// The files on a group's disk carry the ids that its users have on the server that runs the group, or ran it last. A
    /// user is taken to own data if it owns the root directory of a disk, or is the group's only user.
    fn add_differing_accounts(
        &mut self,
        accounts: &BTreeMap<ResourceName, BTreeMap<&'a ServerName, Account>>,
        owners: &BTreeMap<&ServerName, BTreeMap<ResourceName, u32>>,
    ) {
        let state = self.state;
        for (group, config) in configs(state).filter(|_| !accounts.is_empty()) {
            let Some(writer) = last_writer(state, group) else { continue };
            let members = || config.resources.keys().filter_map(|name| accounts.get_key_value(name));
            let is_disk = |name| config.resources.get(name).is_some_and(|it| it.kind.is_storage());
            let programs = members().filter(|(name, _)| !is_disk(*name));
            let users: BTreeSet<u32> =
                programs.filter_map(|(_, by_server)| Some(by_server.get(writer)?.uid)).collect();
            for (resource, by_server) in members() {
                // A program with the same user reports the difference.
                let is_new = |it: &&Account| !is_disk(resource) || !users.contains(&it.uid);
                let Some(theirs) = by_server.get(writer).filter(is_new) else { continue };
                let owner_of = |disk| owners.get(writer)?.get(disk);
                let owns_data = users.len() == 1
                    || config.resources.keys().any(|disk| owner_of(disk) == Some(&theirs.uid));
                // A system account may have a container's number only by chance.
                let is_certain = owns_data && (!is_disk(resource) || theirs.uid >= FIRST_REGULAR_UID);
                let outcome = if is_certain { Outcome::Failed } else { Outcome::Unknown };
                // Some sites run a service as another user on each server. A directory's group need not be its owner's.
                let differs = |it: &Account| {
                    it.user == theirs.user
                        && (it.uid != theirs.uid || it.gid != theirs.gid && !is_disk(resource))
                };
                let differing = by_server.iter().filter(|(server, it)| is_up(state, server) && differs(it));
                for (server, Account { user, uid, gid }) in differing {
                    let text = format!(
                        "user {user} has the ids {uid}:{gid}, but {}:{} on {writer}, which has written the disk; give \
                         the user the same ids on all servers",
                        theirs.uid, theirs.gid
                    );
                    let subject = Subject::Resource(resource.clone());
                    self.add(server, Finding { outcome, ..Finding::failed(subject, Part::Program, text) });
                }
            }
        }
    }

    /// An owner whose drive has failed works on the replica of another server.
    fn add_owners_without_replica(&mut self) {
        for (disk, volume) in &self.state.volumes {
            let owner =
                self.state.groups.get(&volume.value.group).and_then(|it| it.ownership.value.owner.as_ref());
            if let (Some(owner), Some(holder)) = (owner, only_holder(&volume.value.good))
                && owner != holder
            {
                let text = format!(
                    "the only up-to-date replica is on {holder}; `tasuki mirror status {disk}` says how to restore \
                     the other"
                );
                self.add(owner, Finding::failed(Subject::Resource(disk.as_str().into()), Part::Disk, text));
            }
        }
    }

    /// A replica that differs from the majority is probably corrupt, so a failover prefers another.
    fn add_outvoted_replicas(&mut self) {
        let state = self.state;
        for (disk, _) in state.differing_volumes() {
            let outvoted = outvoted_replicas(state, disk);
            for server in state.servers.keys().filter(|it| outvoted.contains(*it) && is_up(state, it)) {
                let text = format!(
                    "its replica differs from the majority; `tasuki mirror status {disk}` says how to repair it"
                );
                self.add(server, Finding::failed(Subject::Resource(disk.as_str().into()), Part::Disk, text));
            }
        }
    }

    /// Whether no server has any finding.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.findings.is_empty()
    }

    /// What a server has found that concerns a group: about itself, the group's critical resources, and the instances
    /// that the group promotes.
    pub fn findings(&self, group: &GroupName, server: &ServerName) -> impl Iterator<Item = &Finding> {
        let config = self.state.groups.get(group).and_then(|entry| entry.config.as_ref());
        let both =
            self.findings.get(server).zip(config.filter(|config| config.value.servers.contains(server)));
        both.into_iter().flat_map(|(of_server, config)| {
            subjects(&config.value).filter_map(|subject| of_server.get_key_value(&subject)).flat_map(
                |(subject, findings)| {
                    let is_critical = self.is_critical(subject);
                    // A group in maintenance has one pending finding, which may be filed under any member.
                    findings.iter().filter(move |finding| is_critical || finding.part == Part::Pending)
                },
            )
        })
    }

    fn is_critical(&self, subject: &Subject) -> bool {
        !matches!(subject, Subject::Resource(resource) if is_non_critical(self.state, resource))
    }

    /// The first reason why a start of the group would probably fail on the server.
    #[must_use]
    pub fn obstacle(&self, group: &GroupName, server: &ServerName) -> Option<ServerFinding> {
        let finding =
            self.findings(group, server).find(|finding| finding.outcome == Outcome::Failed)?.clone();
        Some(ServerFinding { server: server.clone(), groups: vec![group.clone()], finding })
    }

    /// Whether nothing is known against a start there.
    #[must_use]
    pub fn is_ready(&self, group: &GroupName, server: &ServerName) -> bool {
        self.findings(group, server).all(|finding| finding.outcome != Outcome::Failed)
    }

    /// Whether the server is ready, and its rehearsal is not outstanding. A move that nothing requires waits for that.
    #[must_use]
    pub fn has_passed(&self, group: &GroupName, server: &ServerName) -> bool {
        self.findings(group, server).all(|it| it.outcome != Outcome::Failed && it.part != Part::Pending)
    }

    /// Why the PostgreSQL instance that a group promotes would not start again on a server. A demotion restarts it.
    #[must_use]
    pub fn demotion_obstacle(&self, group: &GroupName, server: &ServerName) -> Option<ServerFinding> {
        let finding = self.findings(group, server).find(|it| {
            let is_instance =
                matches!(&it.subject, Subject::Resource(name) if self.state.is_postgresql(name.as_str()));
            is_instance && (it.outcome, it.part) == (Outcome::Failed, Part::Program)
        })?;
        Some(ServerFinding { server: server.clone(), groups: vec![group.clone()], finding: finding.clone() })
    }

    /// Why `target` might not be fenced: from some server that may lead then, every fencing level has a failing device.
    #[must_use]
    pub fn fencing_obstacle(&self, target: &ServerName) -> Option<ServerFinding> {
        let levels = &self.state.servers.get(target)?.config.value.fencing;
        self.findings.iter().filter(|(server, _)| **server != target).find_map(|(server, of_server)| {
            let failure = |device: &_| {
                let subject = Subject::Fence { device: Clone::clone(device), target: target.clone() };
                of_server.get(&subject)?.iter().find(|finding| finding.outcome == Outcome::Failed)
            };
            let failures: Option<Vec<_>> =
                levels.iter().map(|level| level.iter().find_map(failure)).collect();
            let finding = (*failures?.first()?).clone();
            Some(ServerFinding { server: (*server).clone(), groups: Vec::new(), finding })
        })
    }

    /// The running groups that the loss of a server stops, whichever server placement chooses for them: that server cannot
    /// be fenced, or it holds the only up-to-date replica of a disk.
    #[must_use]
    pub fn lost_with<'b>(&'b self, server: &'b ServerName) -> Vec<&'b GroupName> {
        let state = self.state;
        let is_unfenced = self.fencing_obstacle(server).is_some();
        let owned = state.owned_by(server).filter(|_| is_unfenced).map(|(group, _)| group);
        let volumes = state.volumes.values().map(|item| &item.value);
        let served =
            volumes.filter(|volume| only_holder(&volume.good) == Some(server)).map(|volume| &volume.group);
        let runs = |group: &&GroupName| {
            state.groups.get(*group).is_some_and(|it| it.ownership.value.owner.is_some())
        };
        owned.chain(served.filter(runs)).collect()
    }

    /// Every finding, by server. Those about a removed resource, or about fencing a server that is down, are left out.
    #[must_use]
    pub fn all(&self) -> Vec<ServerFinding> {
        let mut users = BTreeMap::<Subject, Vec<(&GroupName, &GroupConfig)>>::new();
        for (group, config) in configs(self.state).filter(|_| !self.is_empty()) {
            subjects(config).for_each(|subject| users.entry(subject).or_default().push((group, config)));
        }
        let mut all = Vec::new();
        for (server, of_server) in &self.findings {
            for (subject, findings) in of_server {
                let of_resource = users.get(subject).filter(|_| matches!(subject, Subject::Resource(_)));
                let here =
                    of_resource.into_iter().flatten().filter(|(_, config)| config.servers.contains(server));
                let groups: Vec<GroupName> = here.map(|(group, _)| (*group).clone()).collect();
                let is_current = |finding: &&Finding| match &finding.subject {
                    Subject::Resource(_) => !groups.is_empty(),
                    Subject::Fence { target, .. } => is_up(self.state, target),
                    _ => true,
                };
                all.extend(findings.iter().filter(is_current).map(|finding| ServerFinding {
                    server: (*server).clone(),
                    groups: if self.is_critical(subject) { groups.clone() } else { Vec::new() },
                    finding: finding.clone(),
                }));
            }
        }
        all
    }

    /// How full each disk is in percent, as measured by the server that runs its group.
    pub fn usage(&self) -> impl Iterator<Item = (&ResourceName, &ServerName, u8)> {
        let is_mounted = |disk: &ResourceName, server: &ServerName| {
            let mut configs = self.state.owned_by(server).filter_map(|(_, entry)| entry.config.as_ref());
            configs.any(|config| config.value.resources.contains_key(disk))
        };
        let usage = self.usage.iter().map(|(disk, server, percent)| (disk, *server, *percent));
        usage.filter(move |(disk, server, _)| is_mounted(disk, server))
    }
}

display_stable!(ServerFinding);

impl Worded for ServerFinding {
    fn worded(&self, wording: Wording) -> String {
        let Self { server, groups, finding: Finding { subject, outcome, text, .. } } = self;
        let groups = groups.iter().map(GroupName::as_str).collect::<Vec<_>>().join(", ");
        let claim = match (outcome, subject) {
            (Outcome::Failed, Subject::Fence { target, .. }) => {
                sentence!(wording, "{server} is not ready to fence {target}", server, target)
            }
            (Outcome::Failed, Subject::Receiver(_)) => {
                sentence!(wording, "{server} is not ready to send notifications", server)
            }
            (Outcome::Failed, Subject::Resource(_)) if groups.is_empty() => {
                sentence!(wording, "{server} is not ready for a non-critical member", server)
            }
            (Outcome::Failed, _) if groups.is_empty() => sentence!(wording, "{server} is not ready", server),
            (Outcome::Failed, _) => sentence!(wording, "{server} is not ready for {groups}", server, groups),
            (Outcome::Unknown, _) => sentence!(wording, "the rehearsal on {server} is inconclusive", server),
        };
        let about = match subject {
            Subject::Server => text.clone(),
            Subject::Resource(resource) => {
                sentence!(wording, "resource {resource}: {detail}", resource, detail = text)
            }
            Subject::Monitor(monitor) => sentence!(wording, "monitor {monitor}: {text}", monitor, text),
            Subject::Fence { device, .. } => {
                sentence!(wording, "fencing device {device}: {text}", device, text)
            }
            Subject::Receiver(receiver) => sentence!(wording, "receiver {receiver}: {text}", receiver, text),
        };
        format!("{claim}: {about}")
    }
}

fn is_up(state: &State, server: &ServerName) -> bool {
    state.presence(server).is_some_and(|presence| presence.up)
}

fn configs(state: &State) -> impl Iterator<Item = (&GroupName, &GroupConfig)> {
    state.groups.iter().filter_map(|(name, entry)| Some((name, &entry.config.as_ref()?.value)))
}

/// The subjects whose findings concern a group.
fn subjects(config: &GroupConfig) -> impl Iterator<Item = Subject> {
    let promoted = config.resources.values().filter_map(|resource| resource.kind.promotes()).map(Into::into);
    std::iter::once(Subject::Server)
        .chain(config.resources.keys().cloned().chain(promoted).map(Subject::Resource))
}

fn only_holder(replicas: &BTreeSet<ServerName>) -> Option<&ServerName> {
    replicas.first().filter(|_| replicas.len() == 1)
}

/// The server that runs a group, or ran it last.
fn last_writer<'a>(state: &'a State, group: &GroupName) -> Option<&'a ServerName> {
    let ownership = &state.groups.get(group)?.ownership.value;
    ownership.owner.as_ref().or(ownership.previous.as_ref())
}

/// The name of the user that owns the root directory of a disk, on the server that has written it last.
#[must_use]
pub fn data_owner(state: &State, group: &GroupName, disk: &ResourceName) -> Option<String> {
    Some(Lane::Resources.published(state, last_writer(state, group)?).accounts.remove(disk)?.user)
}
