//! The resources' part of a [rehearsal](tasuki_core::internal::rehearsal).
//!
//! Each type's [`Agent`] says what a start needs, in two parts. Its [needs](need) are cheap, and are checked in every
//! round. Its validation runs a program or asks systemd, so the resources [take turns](rota). A push validates with the same
//! functions, but words the result itself.

pub(crate) mod disks;
pub(crate) mod need;
mod postgresql;
mod ready;
pub(crate) mod rota;

use std::{path::PathBuf, sync::Arc, time::Duration};

use tasuki_app::internal::rehearsal::Scope;
use tasuki_core::{
    config::{DependencyTarget, GroupConfig, ResourceKind, StartKind},
    group::order::GroupOrder,
    ids::{GroupName, ResourceName, ServerName},
    internal::rehearsal::{Finding, Outcome, Part, Progress, Rehearsal, Subject, data_owner},
    types::{HEALTH_PORT, NETWORK, Rank},
};
use tasuki_system::layout::Layout;
use tokio::{sync::Mutex, time::Instant};

use self::{
    need::{Answers, Checker, Fact, Need},
    rota::{Job, Rota},
};
use crate::{Agent, SystemAgent};

/// The deadlines of a round's steps, counted from its beginning.
const NEEDS_DEADLINE: Duration = Duration::from_secs(4);
const VALIDATION_DEADLINE: Duration = Duration::from_secs(12);
const ROUND_DEADLINE: Duration = Duration::from_secs(14);

/// A resource that this server could be asked to start.
pub(crate) struct Candidate<'a> {
    pub(crate) server: &'a ServerName,
    pub(crate) group: &'a GroupName,
    pub(crate) config: &'a GroupConfig,
    pub(crate) name: &'a ResourceName,
    /// As its agent gets it.
    pub(crate) kind: ResourceKind,
    pub(crate) has_dependencies: bool,
    /// A resource that starts before it may create files, devices or interfaces that the configuration does not name.
    pub(crate) has_provider: bool,
}

impl Candidate<'_> {
    pub(crate) fn has_storage(&self) -> bool {
        self.config.resources.values().any(|resource| resource.kind.is_storage())
    }
}

/// A [`Finding`] that has no subject yet.
#[derive(Clone, Debug)]
pub(crate) struct Objection {
    pub(crate) part: Part,
    pub(crate) outcome: Outcome,
    pub(crate) text: String,
    progress: Progress,
}

impl Objection {
    pub(crate) fn failed(part: Part, text: impl Into<String>) -> Self {
        Self { part, outcome: Outcome::Failed, text: text.into(), progress: Progress::Complete }
    }

    /// For a check that has not run to its end. An earlier failure stands, and a warning follows if this lasts.
    pub(crate) fn unknown(part: Part, text: impl Into<String>) -> Self {
        Self { progress: Progress::Incomplete, ..Self::doubtful(part, text) }
    }

    /// For something that a check has found, and that a healthy server may have too.
    pub(crate) fn doubtful(part: Part, text: impl Into<String>) -> Self {
        Self { outcome: Outcome::Unknown, ..Self::failed(part, text) }
    }

    /// For something that may be missing only because a dependency does not run here.
    pub(crate) fn unless_provided(self) -> Self {
        self.unless("a resource that starts earlier provides it")
    }

    fn unless(self, excuse: &str) -> Self {
        match self.outcome {
            Outcome::Failed => Self::doubtful(self.part, format!("{}, unless {excuse}", self.text)),
            Outcome::Unknown => self,
        }
    }

    fn about(self, subject: Subject) -> Finding {
        Finding { subject, part: self.part, outcome: self.outcome, text: self.text, progress: self.progress }
    }
}

/// The result of the costly part of a resource's rehearsal.
#[derive(Clone, Default)]
pub(crate) struct Validation {
    pub(crate) objections: Vec<Objection>,
    /// Further needs that it has revealed, such as a unit's user.
    pub(crate) needs: Vec<Need>,
}

impl FromIterator<Objection> for Validation {
    fn from_iter<I: IntoIterator<Item = Objection>>(objections: I) -> Self {
        Self { objections: objections.into_iter().collect(), needs: Vec::new() }
    }
}

/// What a server keeps from one round to the next.
pub(crate) struct Rehearser {
    layout: Layout,
    /// Locked during a round.
    memory: Mutex<Memory>,
}

#[derive(Default)]
struct Memory {
    checker: Checker,
    validations: Rota,
    ready_commands: Rota,
}

impl Rehearser {
    pub(crate) fn new(layout: &Layout) -> Self {
        Self { layout: layout.clone(), memory: Mutex::default() }
    }
}

impl SystemAgent {
    pub(super) async fn rehearse_resources(&self, scope: Scope<'_>) -> Rehearsal {
        let (mut rehearsal, of_databases) =
            tokio::join!(self.rehearse_starts(scope), postgresql::rehearse(self, scope));
        rehearsal.findings.extend(of_databases);
        rehearsal.findings.sort();
        rehearsal.findings.dedup();
        rehearsal
    }

    async fn rehearse_starts(&self, scope: Scope<'_>) -> Rehearsal {
        let began = Instant::now();
        let Rehearser { layout, memory } = &self.rehearser;
        let Memory { checker, validations, ready_commands } = &mut *memory.lock().await;
        let (candidates, mounts) = (candidates(scope), mount_points(scope));
        let of_server = [layout.run_dir(), layout.data_dir()].map(Need::writable);
        let agents: Vec<_> = candidates.iter().map(|one| self.agent_of(&one.kind)).collect();
        let mut needs: Vec<Vec<Need>> = (candidates.iter().zip(&agents))
            .map(|(one, agent)| agent.map(|agent| agent.needs(one)).unwrap_or_default())
            .collect();

        let mut answers = Answers::default();
        let first: Vec<Need> = needs.iter().flatten().chain(&of_server).cloned().collect();
        let validate = async {
            checker.check(first, &mounts, began + NEEDS_DEADLINE, &mut answers).await;
            let jobs = (candidates.iter().zip(&agents).zip(&needs))
                .filter_map(|((one, agent), needs)| validation(one, (*agent)?, needs, &answers))
                .collect();
            validations.run(jobs, began + VALIDATION_DEADLINE).await;
        };
        let commands =
            candidates.iter().filter_map(|one| ready::job(one, scope.state, layout, &mounts)).collect();
        tokio::join!(validate, ready_commands.run(commands, began + VALIDATION_DEADLINE));
        for (one, needs) in candidates.iter().zip(&mut needs) {
            needs.extend(validations.result(one.name).into_iter().flat_map(|result| result.needs.clone()));
            // It comes first, because a mounted disk shows its owner itself.
            let owner = one.kind.is_storage().then(|| data_owner(scope.state, one.group, one.name)).flatten();
            needs.splice(..0, owner.map(Need::data_owner));
        }
        checker.check(needs.concat(), &mounts, began + ROUND_DEADLINE, &mut answers).await;

        let mut rehearsal = Rehearsal::default();
        let unmet = of_server.iter().filter_map(|need| answers.of(need).err());
        rehearsal.findings.extend(unmet.map(|objection| objection.about(Subject::Server)));
        for (one, needs) in candidates.iter().zip(&needs) {
            let results = [validations.result(one.name), ready_commands.result(one.name)];
            let mut objections: Vec<_> =
                results.into_iter().flatten().flat_map(|it| it.objections.clone()).collect();
            for need in needs {
                match answers.of(need) {
                    Ok(Fact::Account(account)) if one.has_storage() => {
                        rehearsal.accounts.insert(one.name.clone(), account);
                    }
                    Ok(Fact::Usage { percent, uid, user }) => {
                        rehearsal.accounts.remove(one.name);
                        rehearsal.accounts.extend(user.map(|user| (one.name.clone(), user)));
                        rehearsal.owners.insert(one.name.clone(), uid);
                        rehearsal.usage.insert(one.name.clone(), percent);
                    }
                    Ok(_) => {}
                    Err(unmet) if need.is_optional => {
                        objections.push(unmet.unless("its unit creates it or does without it"));
                    }
                    Err(unmet) if one.has_provider && need.may_be_provided => {
                        objections.push(unmet.unless_provided())
                    }
                    Err(unmet) => objections.push(unmet),
                }
            }
            let findings = objections.into_iter().map(|it| it.about(Subject::Resource(one.name.clone())));
            rehearsal.findings.extend(findings);
        }
        rehearsal
    }
}

/// `None` if the type has no validation, or if an unmet need has already said what it would.
fn validation<'a>(
    candidate: &'a Candidate<'a>,
    agent: &'a dyn Agent,
    needs: &[Need],
    answers: &Answers,
) -> Option<Job<'a>> {
    let cost = agent.validation_cost()?;
    let mut facts: Vec<Fact> = needs.iter().map(|need| answers.of(need).ok()).collect::<Option<_>>()?;
    facts.retain(|fact| matches!(fact, Fact::ChangedAt(..)));
    Some(Job {
        name: candidate.name,
        part: Part::Program,
        input: format!("{:?} {facts:?}", candidate.kind),
        cost,
        work: Box::new(move |permit| agent.validate(candidate, permit)),
    })
}

fn candidates(scope: Scope<'_>) -> Vec<Candidate<'_>> {
    let mut all = Vec::new();
    for (group, config) in scope.groups {
        let order = GroupOrder::of(config);
        let mut outside = config.start.iter();
        let is_provided_from_outside = outside.any(|dependency| match (&dependency.kind, &dependency.on) {
            (StartKind::Hard { .. } | StartKind::Weak { .. }, DependencyTarget::Resource(name)) => {
                let mut named = groups_here(scope).filter_map(|other| other.resources.get(name));
                named.any(|resource| may_provide(&resource.kind))
            }
            (StartKind::Hard { .. } | StartKind::Weak { .. }, DependencyTarget::Type(_)) => true,
            _ => false,
        });
        for (name, resource) in &config.resources {
            let earlier = order.all_needs(name);
            let mut kinds = earlier.iter().filter_map(|name| Some(&config.resources.get(*name)?.kind));
            all.push(Candidate {
                server: scope.server,
                group,
                config,
                name,
                kind: resource.kind.clone().into_agent(),
                has_dependencies: !earlier.is_empty() || !config.start.is_empty(),
                has_provider: is_provided_from_outside || kinds.any(may_provide),
            });
        }
    }
    all
}

/// Whether a resource's start may create files, devices or interfaces other than those below its mount point.
fn may_provide(kind: &ResourceKind) -> bool {
    kind.facts().rank != Rank::Address
        && kind.mount_point().is_none()
        && kind.promotes().is_none()
        && !kind.is_postgresql()
        && ![NETWORK, HEALTH_PORT].contains(&kind.type_name())
}

/// Includes the groups in maintenance, which are not rehearsed but still provide for others.
fn groups_here(scope: Scope<'_>) -> impl Iterator<Item = &GroupConfig> {
    let paused = scope.state.groups.iter().filter(move |(name, _)| scope.state.in_maintenance(name));
    let paused = paused.filter_map(|(_, entry)| Some(&entry.config.as_ref()?.value));
    scope.groups.values().chain(paused.filter(move |group| group.servers.contains(scope.server)))
}

fn mount_points(scope: Scope<'_>) -> Arc<[PathBuf]> {
    let resources = groups_here(scope).flat_map(|group| group.resources.values());
    resources.filter_map(|resource| resource.kind.mount_point().map(PathBuf::from)).collect()
}
