//! Runs this server's [rehearsals](tasuki_core::internal::rehearsal), and has all servers rehearse on request.
//!
//! The checks are those of a push (`config/local.rs`), the fencing devices, the receivers, and whatever the resource agents add.

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use futures::future::{join_all, join3};
use tasuki_core::{
    config::{ClusterConfig, GroupConfig, instances::units},
    ids::{FenceName, ServerName},
    internal::rehearsal::{
        FenceTrial, Finding, Lane, Occasion, Part, Rehearsal, Schedule, Subject, fence_trials,
        fencing_offset, has_answered, last_request, may_need_fencing, request,
    },
    registry::{Author, Level, State, state::ClusterMode},
};
use tokio::{
    sync::Semaphore,
    task::spawn_blocking,
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::{
    App, AppError, Caller, Role,
    config::local::{FSTAB_REMEDY, disks_in_fstab, local_part},
    internal::rehearsal::Scope,
};

/// The wait before another attempt, if there is no quorum.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long the programs' files may take to answer.
const FILES_TIMEOUT: Duration = Duration::from_secs(10);
/// How soon a rehearsal leaves a fencing device to a real fencing.
const FENCING_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A fence agent takes a tenth of a second of a core or more, so a large cluster tries its devices less often.
const PAUSE_PER_FENCE_TRIAL: Duration = Duration::from_secs(15);
/// How long a request waits for the servers. It is shorter than a client's timeout.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(50);

impl App {
    /// Has every server that is up rehearse now, and waits for the results. Returns the servers that have not finished
    /// in time.
    ///
    /// # Errors
    /// Not allowed, no quorum, the feature level is too low.
    pub async fn cluster_rehearse(&self, by: &Caller) -> Result<Vec<ServerName>, AppError> {
        by.must_be(Role::Operator)?;
        let state = self.node.read().await?;
        if state.level() < Level::REHEARSALS {
            return Err(AppError::Refused(state.not_yet(Level::REHEARSALS)));
        }
        self.propose(by, request(&state)).await?;
        let asked = last_request(&*self.node.read().await?);
        let late = |state: &State| -> Vec<ServerName> {
            let is_up = |server: &ServerName| state.presence(server).is_some_and(|presence| presence.up);
            let rehearsing =
                state.servers.iter().filter(|(name, it)| it.config.value.role.runs_groups() && is_up(name));
            rehearsing
                .map(|(name, _)| name)
                .filter(|name| !has_answered(state, name, asked))
                .cloned()
                .collect()
        };
        let mut registry = self.node.watch();
        drop(timeout(ANSWER_TIMEOUT, registry.wait_for(|state| late(state).is_empty())).await);
        Ok(late(&self.applied()))
    }

    /// Rehearses for as long as the node runs.
    #[doc(hidden)]
    pub async fn rehearse_regularly(self) {
        join_all(Lane::ALL.map(|lane| self.run_lane(lane))).await;
    }

    async fn run_lane(&self, lane: Lane) {
        let (me, mut registry) = (self.node.status().server, self.node.watch());
        let (mut schedule, file_access) = (Schedule::new(lane), Arc::new(Semaphore::new(1)));
        let began = Instant::now();
        let occasion_of = |state: &State| Occasion::of(state, &me, lane);
        while registry.wait_for(|state| occasion_of(state).is_some()).await.is_ok() {
            // A quorum read, because the local registry may be from before a reboot.
            let state = self.node.read().await.ok();
            let Some((occasion, state)) = state.and_then(|state| Some((occasion_of(&state)?, state))) else {
                sleep(RETRY_DELAY).await;
                continue;
            };
            let (rehearsal, least_pause) = match lane {
                _ if state.cluster_mode() == ClusterMode::Suspended => {
                    (skipped("the cluster is suspended"), Duration::ZERO)
                }
                Lane::Resources => (self.rehearse_starts(&state, &me, &file_access).await, Duration::ZERO),
                Lane::Fencing => self.rehearse_fencing(&state, &me).await,
            };
            let mut unpublished =
                schedule.on_round(&self.applied(), &me, &occasion, rehearsal, began.elapsed());
            let next_round = Instant::now() + schedule.pause(least_pause);
            let is_due = |now: &Arc<State>| {
                now.revision >= state.revision && occasion_of(now).as_ref() != Some(&occasion)
            };
            // Only the publication is repeated, because another round would ask the fencing devices again.
            loop {
                if let Some(command) = unpublished.clone() {
                    match self.node.propose(Author::Server(me.clone()), command, None, Vec::new()).await {
                        Ok(_) => unpublished = None,
                        Err(error) => tracing::debug!(%error, "the rehearsal is not published yet"),
                    }
                }
                let retry = unpublished.as_ref().map(|_| Instant::now() + RETRY_DELAY);
                let until = retry.map_or(next_round, |retry| retry.min(next_round));
                let has_changed = timeout_at(until, registry.wait_for(&is_due)).await.is_ok();
                if has_changed || until == next_round {
                    break;
                }
            }
        }
    }

    async fn rehearse_starts(
        &self,
        state: &State,
        me: &ServerName,
        file_access: &Arc<Semaphore>,
    ) -> Rehearsal {
        let Some(config) = state.config() else { return Rehearsal::default() };
        // An operator may be replacing their programs.
        let (paused, units): (BTreeMap<_, _>, _) =
            units(&config).into_iter().partition(|(name, _)| state.in_maintenance(name));
        let paused = paused.into_iter().filter(|(_, unit)| unit.servers.contains(me)).filter_map(
            |(name, mut unit)| {
                Some(left_out(
                    Subject::Resource(unit.resources.pop_first()?.0),
                    &format!("{name} is in maintenance"),
                ))
            },
        );
        let paused: Vec<Finding> = paused.collect();
        let mine = Arc::new(local_part(&config, &units, me));
        let agents = async {
            let Some(agents) = self.resources.as_deref() else { return Rehearsal::default() };
            agents.rehearse(Scope { state, server: me, groups: &mine.groups }).await
        };
        let files = async {
            // A file system that hangs keeps one thread, and not one more for each round.
            let permit = file_access.clone().try_acquire_owned().ok()?;
            let (mine, me, base) = (mine.clone(), me.clone(), self.scripts.clone());
            let work = spawn_blocking(move || (file_findings(&mine, &me, &base), permit).0);
            timeout(FILES_TIMEOUT, work).await.ok()?.ok()
        };
        let (mut rehearsal, files, receivers) =
            join3(agents, files, self.node.rehearse_receivers(state)).await;
        rehearsal.findings.extend([paused, receivers].concat());
        rehearsal.findings.extend(files.unwrap_or_else(|| {
            let text = "a file system with one of the programs does not answer; look for a hung mount";
            vec![Finding::unknown(Subject::Server, Part::Program, text)]
        }));
        rehearsal
    }

    /// Also returns the least pause before the next round. While a device may be needed, the last results stand.
    async fn rehearse_fencing(&self, state: &State, me: &ServerName) -> (Rehearsal, Duration) {
        let trials =
            state.settings_and_servers().map(|config| fence_trials(state, &config, me)).unwrap_or_default();
        let count = u32::try_from(trials.values().map(Vec::len).sum::<usize>()).unwrap_or(u32::MAX);
        let all = join_all(trials.iter().map(|(device, trials)| async {
            sleep(fencing_offset(state, me)).await;
            self.try_device(device, trials).await
        }));
        let needed = async {
            while !may_need_fencing(&self.applied(), &self.node.view(), me) {
                sleep(FENCING_POLL_INTERVAL).await;
            }
        };
        let rehearsal = tokio::select! {
            biased;
            () = needed => skipped("a real fencing may need the devices"),
            findings = all => Rehearsal { findings: findings.concat(), ..Rehearsal::default() },
        };
        (rehearsal, PAUSE_PER_FENCE_TRIAL * count)
    }

    /// One trial at a time, because many devices take only one session.
    async fn try_device(&self, device: &FenceName, trials: &[FenceTrial]) -> Vec<Finding> {
        let mut findings = Vec::new();
        for FenceTrial { targets } in trials {
            let Some(named) = targets.first() else { continue };
            let Err(why) = self.node.rehearse_fence(device, named).await else { continue };
            let text = format!("{why}; repair the device, or correct its address and password");
            findings.extend(targets.iter().map(|target| {
                let subject = Subject::Fence { device: device.clone(), target: target.clone() };
                Finding::failed(subject, Part::Fencing, text.clone())
            }));
        }
        findings
    }
}

/// A round that checks nothing, so that the known failures stand.
fn skipped(why: &str) -> Rehearsal {
    Rehearsal { findings: vec![left_out(Subject::Server, why)], ..Rehearsal::default() }
}

fn left_out(subject: Subject, why: &str) -> Finding {
    Finding::unknown(subject, Part::Pending, format!("nothing is checked, because {why}"))
}

/// The programs that cannot be run, and the shared disks that a boot would mount. Blocks.
fn file_findings(mine: &ClusterConfig, me: &ServerName, base: &Path) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut check = |only: &ClusterConfig, subject: Subject| {
        let Err(errors) = tasuki_config::check_scripts(only, base) else { return };
        findings.extend(errors.problems().iter().map(|problem| {
            let found = problem.found.as_ref().unwrap_or(&problem.message);
            // The further hints are about the configuration's text, which has passed a push.
            let remedy = problem.remedy.split("; ").next().unwrap_or_default();
            Finding::failed(subject.clone(), Part::Program, format!("{found}; {remedy}"))
        }));
    };
    // A configuration with one resource or monitor at a time, so that each problem has its subject.
    let mut only = ClusterConfig { groups: BTreeMap::new(), monitors: BTreeMap::new(), ..mine.clone() };
    only.settings.fences.clear();
    for (group, unit) in &mine.groups {
        for (name, resource) in &unit.resources {
            let resources = [(name.clone(), resource.clone())].into();
            only.groups = [(group.clone(), GroupConfig { resources, ..GroupConfig::default() })].into();
            check(&only, Subject::Resource(name.clone()));
        }
    }
    only.groups.clear();
    for (name, monitor) in &mine.monitors {
        let has_target = |target| mine.groups.values().any(|unit| unit.resources.contains_key(target));
        if (monitor.servers.is_empty() || monitor.servers.contains(me))
            && monitor.target.as_ref().is_none_or(has_target)
        {
            only.monitors = [(name.clone(), monitor.clone())].into();
            check(&only, Subject::Monitor(name.clone()));
        }
    }
    findings.extend(disks_in_fstab(mine).into_iter().map(|(disk, what)| {
        Finding::failed(Subject::Resource(disk), Part::Disk, format!("{what}; {FSTAB_REMEDY}"))
    }));
    findings
}
