//! The agent for action scripts. They run like programs, with two more actions: `abort` is called when a
//! start or stop times out, and `clean` forces the resource down after one has failed.

use std::{path::PathBuf, pin::pin, time::Duration};

use async_trait::async_trait;
use tasuki_actors::ports::{AgentError, ResourceRequest, RunStatus};
use tasuki_core::{
    config::{ExecConfig, ResourceKind, TypedConfig},
    ids::{GroupName, ResourceName},
    types::{Call, SCRIPT, action},
};
use tasuki_system::{
    exec::{CheckOutput, CheckProgram, ExecError, Launcher, Program, run_check},
    layout::Layout,
};
use tokio::{sync::oneshot, time::timeout};

use super::{
    Agent, Name,
    exec::{failed, found},
    not_mine,
};

/// Added to the launcher's timeout, so that `abort` runs before the launcher kills the script.
const AFTER_ABORT: Duration = Duration::from_secs(5);
/// The exit codes of `check` that mean running.
const RUNS: [i32; 2] = [0, 4];

#[derive(Debug)]
pub(super) struct ActionScripts {
    launcher: Launcher,
    base: PathBuf,
}

impl ActionScripts {
    pub(super) fn new(layout: &Layout, launcher: Launcher) -> Self {
        Self { launcher, base: layout.data_dir().to_owned() }
    }

    /// Runs one of the script's short actions.
    async fn call(&self, order: &ResourceRequest, word: &str) -> Result<CheckOutput, ExecError> {
        let ResourceKind::Typed(typed) = &order.kind else {
            return Err(ExecError::Missing { path: PathBuf::new() });
        };
        let user = Some(typed.text("user")).filter(|user| !user.is_empty());
        let limit = typed.time(if word == "check" { "check_timeout" } else { "clean_timeout" });
        let (command, environment) = (action(typed, word), &order.environment);
        let look = CheckProgram { command: &command, user, directory: None, nice: 0, limit, environment };
        run_check(look, &self.base, ()).await
    }

    /// Runs `work` with a timeout. On expiry, calls `abort` and kills all of the script's processes.
    async fn in_time<T>(
        &self,
        order: &ResourceRequest,
        (what, limit): (&str, Duration),
        work: impl Future<Output = Result<T, ExecError>>,
    ) -> Result<T, AgentError> {
        {
            let mut work = pin!(work);
            if let Ok(done) = timeout(limit, &mut work).await {
                return done.map_err(failed);
            }
            if let Err(error) = self.call(order, "abort").await {
                tracing::warn!(resource = %order.resource, %error, "the abort action failed");
            }
        }
        self.launcher.clean(&order.group, &order.resource).await.map_err(failed)?;
        Err(AgentError::Timeout { what: format!("TSK-1304: {what} of {}", order.resource), limit })
    }

    /// Runs `clean` and verifies that the resource is down.
    async fn cleaned(&self, order: &ResourceRequest) -> Result<(), String> {
        let said = |action: &str, seen: &CheckOutput| format!("{action} ended with exit code {}", seen.code);
        match self.call(order, "clean").await {
            Ok(seen) if seen.code == 0 => {}
            Ok(seen) => return Err(said("its clean", &seen)),
            Err(error) => return Err(error.to_string()),
        }
        match self.call(order, "check").await {
            Ok(seen) if RUNS.contains(&seen.code) => Err(said("it still runs: its check", &seen)),
            Ok(_) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }
}

#[async_trait]
impl Agent for ActionScripts {
    async fn start(
        &self,
        order: &ResourceRequest,
        remarks: &mut Vec<String>,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        let (mut config, limit) = programs(order, Call::Start)?;
        config.start_timeout = limit + limit_of(order) + AFTER_ABORT;
        let start = self.launcher.start(program(order, &config));
        match self.in_time(order, ("start", limit), start).await {
            Ok(started) => {
                remarks.extend(started.remarks);
                Ok(started.ended)
            }
            Err(error) => {
                if let Err(why) = self.cleaned(order).await {
                    tracing::warn!(resource = %order.resource, why, "the failed start may have left partial state");
                }
                Err(error)
            }
        }
    }

    async fn stop(&self, order: &ResourceRequest, remarks: &mut Vec<String>) -> Result<(), AgentError> {
        let (mut config, limit) = programs(order, Call::Stop)?;
        config.stop_timeout = limit + limit_of(order) + AFTER_ABORT;
        let stop = self.launcher.stop(program(order, &config));
        let complaint = match self.in_time(order, ("stop", limit), stop).await {
            Ok(None) => return Ok(()),
            Ok(Some(complaint)) => AgentError::Failed(complaint),
            Err(error) => error,
        };
        match self.cleaned(order).await {
            Ok(()) => remarks.push(format!("stopped by its clean action: {complaint}")),
            Err(why) => return Err(AgentError::Failed(format!("{complaint}; {why}"))),
        }
        self.launcher.clean(&order.group, &order.resource).await.map_err(failed)
    }

    async fn probe(&self, order: &ResourceRequest) -> Result<RunStatus, AgentError> {
        let (config, _) = programs(order, Call::Probe)?;
        self.launcher.probe(program(order, &config)).map(found).map_err(failed)
    }

    /// Scripts are in the launcher's records, which the `exec` agent lists.
    async fn running(&self) -> Result<Vec<Name>, AgentError> {
        Ok(Vec::new())
    }

    async fn clean(&self, _: &GroupName, _: &ResourceName) -> Result<(), AgentError> {
        Ok(())
    }
}

fn script(order: &ResourceRequest) -> Option<&TypedConfig> {
    match &order.kind {
        ResourceKind::Typed(typed) if typed.name.as_str() == SCRIPT => Some(typed),
        _ => None,
    }
}

/// The timeout of `abort` and `clean`.
fn limit_of(order: &ResourceRequest) -> Duration {
    script(order).map_or(Duration::ZERO, |typed| typed.time("clean_timeout"))
}

/// The script as a program, and the call's timeout.
fn programs(order: &ResourceRequest, call: Call) -> Result<(ExecConfig, Duration), AgentError> {
    script(order).ok_or_else(|| not_mine(order))?;
    let config = order.kind.programs(&order.resource, call).ok_or_else(|| not_mine(order))?.into_owned();
    let limit = if call == Call::Stop { config.stop_timeout } else { config.start_timeout };
    Ok((config, limit))
}

fn program<'a>(order: &'a ResourceRequest, config: &'a ExecConfig) -> Program<'a> {
    Program {
        group: &order.group,
        resource: &order.resource,
        epoch: order.epoch,
        config,
        environment: &order.environment,
        at_lease_end: order.at_lease_end,
        may_live_elsewhere: config.only_configures,
    }
}
