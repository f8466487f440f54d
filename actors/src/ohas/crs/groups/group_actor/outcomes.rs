//! Handles the results of resource operations, and the resources' exits and checks.

use tasuki_core::{
    config::{MonitorConfig, MonitorKind, ResourceKind},
    group::lifecycle::{CheckedState, Event},
    ids::ResourceName,
    monitor::{concerns, startup_grace},
    registry::Command,
};

use super::{
    State,
    requests::{PendingRequest, RequestKind},
};
use crate::{
    ohas::crs::agents::{check::CheckResult, resource_actor::Outcome},
    ports::Reload,
};

impl State {
    pub(super) fn on_outcome(&mut self, resource: ResourceName, on_outcome: Outcome) {
        let answers = match on_outcome {
            Outcome::Probed(_) => Some(RequestKind::Probe),
            Outcome::Started(_) | Outcome::Unfit(_) | Outcome::Misconfigured(_) => Some(RequestKind::Start),
            Outcome::Reloaded(..) => Some(RequestKind::Reload),
            Outcome::Stopped(_) => Some(RequestKind::Stop),
            Outcome::Ended(_) | Outcome::Checked(_) | Outcome::Missing(_) => None,
        };
        if let Some(ask) = answers {
            if self.pending.get(&resource).map(|asked| asked.ask) != Some(ask) {
                return; // superseded
            }
            self.pending.remove(&resource);
        }
        match on_outcome {
            Outcome::Probed(Err(error)) => {
                // Unknown does not mean stopped: probe again, and begin nothing until the state is known.
                tracing::warn!(%resource, error, "the probe failed; probing again");
                let at = self.context.ports.clock.now();
                self.pending.insert(resource, PendingRequest { ask: RequestKind::Probe, at, again: true });
            }
            Outcome::Probed(Ok(true)) if self.begun => {}
            Outcome::Probed(Ok(false)) if self.begun => {
                let how = "it is no longer running".to_owned();
                if self.is_suspended() {
                    self.suspended_exits.push((resource, how));
                } else {
                    self.on_exit(resource, how);
                }
            }
            Outcome::Probed(Ok(runs)) => {
                self.probe_results.insert(resource, runs);
                self.begin();
            }
            Outcome::Started(Ok(())) => self.on_started(resource),
            Outcome::Started(Err(why)) => self.on_event(Event::StartFailed(resource, why)),
            Outcome::Reloaded(taken, kind) => {
                if taken == Reload::Taken {
                    self.emit_event(
                        "resource-changed",
                        format!("{resource} was reloaded with its new parameters"),
                    );
                }
                match taken {
                    Reload::Taken | Reload::Known => self.on_event(Event::Reloaded(resource.clone(), kind)),
                    Reload::ByAStart => self.on_event(Event::LearnsByAStart(resource.clone())),
                    Reload::NotTaken => {}
                }
                if !self.pending.contains_key(&resource) {
                    self.send_request(&resource, RequestKind::Probe); // restores the watch, with the new parameters
                }
            }
            Outcome::Stopped(Ok(())) => {
                self.on_event(Event::Stopped(resource.clone()));
                if !self.lifecycle.config().resources.contains_key(&resource) {
                    self.shared.agents.forget(&(self.group.clone(), resource)); // it has left the group
                }
            }
            Outcome::Unfit(why) => self.on_event(Event::Unfit(resource, why)),
            Outcome::Misconfigured(why) => self.on_event(Event::Misconfigured(resource, why)),
            Outcome::Stopped(Err(why)) => self.on_event(Event::StopFailed(resource, why)),
            // It was running when probed, but exited before the group began: treat it as stopped.
            Outcome::Ended(_) if !self.begun => {
                self.probe_results.entry(resource).and_modify(|runs| *runs = false);
            }
            Outcome::Ended(how) if self.is_suspended() => self.suspended_exits.push((resource, how)),
            Outcome::Ended(how) => {
                self.emit_event("resource-ended", format!("{resource} ended: {how}"));
                self.on_exit(resource, how);
            }
            Outcome::Missing(what) => self.on_event(Event::Missing(resource, what)),
            // Checks are ignored before the group has begun, during its release, and while it is left alone.
            Outcome::Checked(_) if !self.begun || self.releasing.is_some() || self.is_suspended() => {}
            Outcome::Checked(CheckResult::Is(state, detail)) => {
                self.on_event(Event::Checked(resource, state, detail))
            }
            Outcome::Checked(CheckResult::Unconfined) => self.on_event(Event::Restart(resource)),
            // A resource that is still starting was not stopped intentionally.
            Outcome::Checked(CheckResult::StoppedOnPurpose(why)) if self.lifecycle.settles(&resource) => {
                self.on_event(Event::Checked(resource, CheckedState::Failed(why), String::new()));
            }
            Outcome::Checked(CheckResult::StoppedOnPurpose(why)) => self.on_intentional_stop(resource, why),
        }
    }

    fn on_started(&mut self, resource: ResourceName) {
        let grace = startup_grace(self.lifecycle.config(), self.lifecycle.order(), &resource);
        let key = (self.group.clone(), resource.clone());
        self.shared.live.record_start(key, self.context.ports.clock.now(), grace);
        self.on_event(Event::Started(resource.clone()));
        // No check runs in a maintenance, so the dependants of a resumed resource would wait for its end.
        if self.interruptions.restoring.remove(&resource) && self.is_suspended() {
            self.on_event(Event::Checked(resource, CheckedState::Online, String::new()));
        }
    }

    /// Handles a process exit: by the recovery of its local `pid` monitors, or else by the resource's own
    /// unless `watch` is off.
    pub(super) fn on_exit(&mut self, resource: ResourceName, how: String) {
        let registry = self.context.state();
        let me = self.context.me();
        let watches = |config: &MonitorConfig| {
            config.kind == MonitorKind::Pid
                && config.target.as_ref() == Some(&resource)
                && (config.servers.is_empty() || config.servers.contains(me))
        };
        let mut monitors = registry.monitors.values().map(|entry| &entry.config.value).filter(|c| watches(c));
        let recovers_group = |config| {
            concerns(&registry, config, me)
                .iter()
                .any(|(group, _)| *registry.original_name(group) == self.group)
        };
        let by_a_monitor = monitors.any(recovers_group);
        self.shared.live.record_exit(&(self.group.clone(), resource.clone()), how.clone());
        // Monitors cover running resources, not starting ones.
        if (!by_a_monitor || self.lifecycle.settles(&resource)) && self.is_watched(&resource) {
            self.on_event(Event::Ended(resource, how));
        }
    }

    /// Whether its exit asks for recovery.
    pub(super) fn is_watched(&self, resource: &ResourceName) -> bool {
        let kind = self.lifecycle.config().resources.get(resource).map(|config| &config.kind);
        !matches!(kind, Some(ResourceKind::Exec(exec)) if !exec.wait && !exec.watch)
    }

    /// A standalone resource that was stopped outside the cluster stays stopped. In a group, which has other
    /// resources to keep running, that is an ordinary failure.
    fn on_intentional_stop(&mut self, resource: ResourceName, why: String) {
        if self.lifecycle.config().instance.is_none() {
            self.on_event(Event::Checked(resource, CheckedState::Failed(why.clone()), why));
            return;
        }
        self.emit_event("resource-stopped", format!("{resource}: {why}"));
        self.propose_in_background(Command::StopGroup { group: self.name(), force: true }, None);
    }
}
