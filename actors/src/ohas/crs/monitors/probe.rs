//! Runs a monitor's probes, with a timeout.

use std::{sync::Arc, time::Duration};

pub use tasuki_core::monitor::ProbeOutcome;
use tasuki_core::{
    config::{MonitorConfig, MonitorKind},
    ids::MonitorName,
    monitor::{ProbeError, order, together},
};
use tokio::{sync::mpsc, time::timeout};

use super::mirror;
use crate::{context::Context, follow::TaskGuard, ohas::mirrors::MirrorsHandle};

/// Grace period beyond a probe's own timeout, in case the port hangs. Ports enforce timeouts themselves and
/// name the slow step.
pub(super) const PROBE_GRACE: Duration = Duration::from_secs(2);

/// Runs a monitor's probes on request in one long-lived task, because spawning a task costs as much as a
/// probe. Dropping it cancels the probe in progress.
pub(super) struct ProbeRunner {
    requests: mpsc::UnboundedSender<u64>,
    _task: TaskGuard,
}

impl ProbeRunner {
    /// `seen` receives each probe's number and result.
    pub(super) fn start(
        context: Arc<Context>,
        mirrors: MirrorsHandle,
        name: MonitorName,
        config: Arc<MonitorConfig>,
        seen: impl Fn(u64, ProbeOutcome) + Send + Sync + 'static,
    ) -> Self {
        let (tx, mut rx) = mpsc::unbounded_channel();
        let task = TaskGuard::task(async move {
            while let Some(number) = rx.recv().await {
                seen(number, context.undisturbed(|| run_probe(&context, &mirrors, &name, &config)).await);
            }
        });
        Self { requests: tx, _task: task }
    }

    /// Requests one probe.
    pub(super) fn request_probe(&self, number: u64) {
        let _it_looks_for_as_long_as_this_is_there = self.requests.send(number);
    }
}

async fn run_probe(
    context: &Context,
    mirrors: &MirrorsHandle,
    name: &MonitorName,
    config: &MonitorConfig,
) -> ProbeOutcome {
    let interpret = |result| ProbeOutcome::of(&config.kind, result);
    let request = {
        let registry = context.state();
        if let Some(found) = together(&registry, config, context.me()) {
            return interpret(found);
        }
        order(&registry, name, config, context.me())
    };
    if let Some(request) = request {
        let limit = request.limit + PROBE_GRACE;
        let late = |_| Err(ProbeError::Late(format!("the probe did not finish within {limit:?}")));
        return interpret(timeout(limit, context.ports.prober.look(&request)).await.unwrap_or_else(late));
    }
    if config.kind.is_of_mirror()
        && let Err(not_yet) = mirror::settled(mirrors, config).await
    {
        return not_yet;
    }
    match &config.kind {
        MonitorKind::Mirror => mirror::confirmed(config, || mirror::copy(context, mirrors, config)).await,
        MonitorKind::MirrorLink => mirror::confirmed(config, || mirror::link(context, mirrors, config)).await,
        _ => ProbeOutcome::Judged(Ok(())), // process exits are reported, not polled
    }
}
