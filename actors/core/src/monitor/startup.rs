//! The grace period after a start: a health check's failures count only after its first pass, or after the resource's
//! `start_timeout`.

use std::time::Duration;

use crate::{
    config::{ExecConfig, GroupConfig, MonitorConfig, MonitorKind, ResourceKind},
    group::order::GroupOrder,
    ids::ResourceName,
    monitor::MULTI,
    time::Timestamp,
    types::{Call, SYSTEMD},
};

/// Replaces the default `start_timeout` of programs. That half hour is meant for a start command that reports its end.
const DEFAULT_GRACE: Duration = Duration::from_secs(60);

/// The longest grace period after a resource's start. A check of an address waits for the programs behind it.
#[must_use]
pub fn startup_grace(config: &GroupConfig, order: &GroupOrder, resource: &ResourceName) -> Duration {
    let of = |name: &ResourceName| grace_of(&config.resources.get(name)?.kind, name);
    let is_address = config.resources.get(resource).is_some_and(|it| it.kind.extras().is_some());
    let behind = || order.with_dependents(std::slice::from_ref(resource)).iter().filter_map(of).max();
    if is_address { behind() } else { of(resource) }.unwrap_or_default()
}

fn grace_of(kind: &ResourceKind, name: &ResourceName) -> Option<Duration> {
    kind.programs(name, Call::Start).map(drop).or(kind.typed(SYSTEMD).map(drop))?;
    let timeout = kind.limits().0;
    Some(if timeout == ExecConfig::of(Vec::new()).start_timeout { DEFAULT_GRACE } else { timeout })
}

/// One health check's view of its target's starts.
#[derive(Clone, Debug, Default)]
pub struct Startup {
    applies: bool,
    period: Option<Period>,
    /// How long the last start took to pass.
    needed: Option<Duration>,
    /// The target was stopped while this check reported a failure.
    is_recovering: bool,
}

#[derive(Clone, Copy, Debug)]
struct Period {
    began: Timestamp,
    limit: Duration,
    has_failed: bool,
}

impl Startup {
    pub(super) fn new(config: &MonitorConfig) -> Self {
        let kind = &config.kind;
        let tests_service = !(kind.is_outside()
            || kind.is_of_mirror()
            || *kind == MonitorKind::Pid
            || kind.type_name() == MULTI);
        Self { applies: tests_service, ..Self::default() }
    }

    /// For a resource's own check. An OCF agent's start must wait for its service, and a program with `wait = false` is
    /// pending until its check passes, so neither needs a grace period.
    pub fn on_resource_start(&mut self, began: Timestamp, kind: &ResourceKind, name: &ResourceName) {
        self.applies =
            !kind.has_agent() && kind.programs(name, Call::Start).is_some_and(|programs| programs.wait);
        self.on_start(began, grace_of(kind, name).unwrap_or_default());
    }

    pub fn on_stop(&mut self, has_failed: bool) {
        self.period = None;
        self.is_recovering |= has_failed;
    }

    /// A restart that this check asked for gets twice the time that the last start needed. If it does not help, the
    /// failover must not wait for the whole limit.
    pub(super) fn on_start(&mut self, began: Timestamp, limit: Duration) {
        let known = self.needed.filter(|_| std::mem::take(&mut self.is_recovering));
        let limit = known.map_or(limit, |needed| limit.min(needed * 2));
        self.period = self.applies.then_some(Period { began, limit, has_failed: false });
    }

    /// A start that the registry may show later. That second [`Self::on_start`] still counts as part of a recovery.
    pub(super) fn on_unrecorded_start(&mut self, began: Timestamp, limit: Duration, has_failed: bool) {
        let is_recovering = self.is_recovering || has_failed;
        self.is_recovering = is_recovering;
        self.on_start(began, limit);
        self.is_recovering = is_recovering;
    }

    pub fn on_pass(&mut self, now: Timestamp) {
        self.is_recovering = false;
        if let Some(period) = self.period.take() {
            self.needed = Some(if period.has_failed { now.since(period.began) } else { Duration::ZERO });
        }
    }

    /// The age of the start, if this failure falls into its grace period.
    pub fn excuses_failure(&mut self, now: Timestamp) -> Option<Duration> {
        let period = self.period.as_mut()?;
        period.has_failed = true;
        Some(now.since(period.began)).filter(|age| *age < period.limit)
    }

    pub(super) fn postpone(&mut self, by: Duration) {
        if let Some(period) = &mut self.period {
            period.began = period.began + by;
        }
    }
}
