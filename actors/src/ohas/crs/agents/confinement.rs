//! Watches that a running resource's processes stay in its cgroup, where the guard can reach them.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tasuki_core::{
    group::confinement::{CgroupHistory, EmptyCgroup, ExpectedProcesses},
    registry::drift::Drift,
};
use tokio::time::timeout;

use super::{check, drift::LocalDrift};
use crate::{context::Context, ports::ResourceRequest};

/// Each poll reads one file of the cgroup.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The finding about one resource, which ends with the watch.
struct Finding<'a>(&'a LocalDrift, &'a ResourceRequest);

impl Finding<'_> {
    fn set(&self, drift: Option<Drift>) {
        let key = (self.1.group.clone(), self.1.resource.clone());
        self.0.owned.send_if_modified(|owned| {
            let before = match drift {
                Some(drift) => owned.insert(key, drift),
                None => owned.remove(&key),
            };
            before != drift
        });
    }
}

impl Drop for Finding<'_> {
    fn drop(&mut self) {
        self.set(None);
    }
}

/// Polls at once, at an interval, and when a maintenance begins or ends. Never returns.
pub(super) async fn watch(
    context: &Context,
    request: &ResourceRequest,
    drift: &LocalDrift,
    history: &Mutex<CgroupHistory>,
    restart: impl Fn(),
) -> ! {
    let ResourceRequest { group, resource, kind, .. } = request;
    let has_processes = || context.ports.agent.has_processes(request);
    let Some(expected) = ExpectedProcesses::of(kind).filter(|_| has_processes().is_some()) else {
        std::future::pending().await
    };
    // A running resource keeps its configuration, but `only_configures` ends a finding at once.
    let is_exempt = || {
        let registry = context.state();
        let config = registry.group_created_as(group).and_then(|entry| entry.config.as_ref());
        let wanted = config.and_then(|config| config.value.resources.get(resource));
        wanted.is_some_and(|wanted| ExpectedProcesses::of(&wanted.kind).is_none())
    };
    let history = || history.lock().unwrap_or_else(PoisonError::into_inner);
    let is_empty = || {
        let changes_role =
            kind.is_promotable() && context.state().changes_role(resource.as_str(), context.me());
        has_processes() == Some(false) && !changes_role
    };
    // The cgroup is read on both sides of the check, so that neither an exit nor a start in between looks like this.
    let is_confirmed = || async {
        expected == ExpectedProcesses::Unchecked || check::succeeds(context, request).await && is_empty()
    };
    let (finding, mut maintenance) = (Finding(drift, request), drift.maintenance.subscribe());
    loop {
        context.until_resumed().await;
        let group = &context.current_name(group);
        if history().had_daemon(expected) && !is_exempt() && is_empty() {
            context.ports.agent.recapture().await;
        }
        if is_exempt() {
            finding.set(None);
        } else if context.state().is_unmanaged(group) {
            history().on_maintenance();
            // Nothing is restarted now, but a daemon that was started by hand would outlive a takeover.
            let is_suspect = history().had_daemon(expected) && is_empty();
            let runs_outside = is_suspect && context.undisturbed(&is_confirmed).await;
            finding.set(runs_outside.then_some(Drift::Unconfined));
        } else if has_processes() == Some(true) {
            history().on_processes(context.ports.clock.now());
            finding.set(None);
        } else if is_empty() {
            let response = history().on_empty(expected);
            let applies = response.is_some() && context.undisturbed(&is_confirmed).await;
            match response.filter(|_| applies) {
                // With a stray elsewhere, it would stop and not start again.
                Some(EmptyCgroup::Restart) if context.state().strays_against(group, resource).is_empty() => {
                    let text = format!(
                        "{resource} runs on {} outside Tasuki's control, and is restarted",
                        context.me()
                    );
                    context.tell("restarted-under-control", format!("resource/{group}/{resource}"), text);
                    history().on_restart_requested();
                    restart();
                }
                Some(EmptyCgroup::Restart) => finding.set(Some(Drift::Unconfined)),
                Some(EmptyCgroup::Report(drift)) => finding.set(Some(drift)),
                None => finding.set(None),
            }
        }
        let _either_way = timeout(POLL_INTERVAL, maintenance.changed()).await;
    }
}
