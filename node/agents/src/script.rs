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
    isolation::ThawedDeadline,
    layout::Layout,
};
use tokio::sync::oneshot;

use super::{
    Agent, Name,
    exec::{failed, to_run_status},
    rehearsal::{Candidate, need::Need},
    unsupported_type,
};

/// Added to the launcher's timeout, so that `abort` runs before the launcher kills the script.
const ABORT_GRACE: Duration = Duration::from_secs(5);
/// The exit codes of `check` that mean running.
const RUNNING_EXIT_CODES: [i32; 2] = [0, 4];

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
    async fn run_action(&self, request: &ResourceRequest, verb: &str) -> Result<CheckOutput, ExecError> {
        let ResourceKind::Typed(typed) = &request.kind else {
            return Err(ExecError::Missing { path: PathBuf::new() });
        };
        let user = Some(typed.text("user")).filter(|user| !user.is_empty());
        let limit = typed.time(if verb == "check" { "check_timeout" } else { "clean_timeout" });
        let (command, environment) = (action(typed, verb), &request.environment);
        let program = CheckProgram { command: &command, user, directory: None, nice: 0, limit, environment };
        run_check(program, &self.base, ()).await
    }

    /// Runs `work` with a timeout. On expiry, calls `abort` and kills all of the script's processes.
    async fn with_timeout<T>(
        &self,
        request: &ResourceRequest,
        (what, limit): (&str, Duration),
        work: impl Future<Output = Result<T, ExecError>>,
    ) -> Result<T, AgentError> {
        {
            let mut work = pin!(work);
            if let Some(done) = ThawedDeadline::after(limit).bound(&mut work).await {
                return done.map_err(failed);
            }
            if let Err(error) = self.run_action(request, "abort").await {
                tracing::warn!(resource = %request.resource, %error, "the abort action failed");
            }
        }
        self.launcher.clean(&request.group, &request.resource).await.map_err(failed)?;
        Err(AgentError::Timeout { what: format!("TSK-1304: {what} of {}", request.resource), limit })
    }

    /// Runs `clean` and verifies that the resource is down.
    async fn clean_and_verify(&self, request: &ResourceRequest) -> Result<(), String> {
        let exit_message =
            |action: &str, seen: &CheckOutput| format!("{action} ended with exit code {}", seen.code);
        match self.run_action(request, "clean").await {
            Ok(seen) if seen.code == 0 => {}
            Ok(seen) => return Err(exit_message("its clean", &seen)),
            Err(error) => return Err(error.to_string()),
        }
        match self.run_action(request, "check").await {
            Ok(seen) if RUNNING_EXIT_CODES.contains(&seen.code) => {
                Err(exit_message("it still runs: its check", &seen))
            }
            Ok(_) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }
}

#[async_trait]
impl Agent for ActionScripts {
    async fn start(
        &self,
        request: &ResourceRequest,
        remarks: &mut Vec<String>,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        let (mut config, limit) = programs(request, Call::Start)?;
        config.start_timeout = limit + clean_timeout(request) + ABORT_GRACE;
        let start = self.launcher.start(program(request, &config));
        match self.with_timeout(request, ("start", limit), start).await {
            Ok(started) => {
                remarks.extend(started.remarks);
                Ok(started.ended)
            }
            Err(error) => {
                if let Err(why) = self.clean_and_verify(request).await {
                    tracing::warn!(resource = %request.resource, why, "the failed start may have left partial state");
                }
                Err(error)
            }
        }
    }

    async fn stop(&self, request: &ResourceRequest, remarks: &mut Vec<String>) -> Result<(), AgentError> {
        let (mut config, limit) = programs(request, Call::Stop)?;
        config.stop_timeout = limit + clean_timeout(request) + ABORT_GRACE;
        let stop = self.launcher.stop(program(request, &config));
        let complaint = match self.with_timeout(request, ("stop", limit), stop).await {
            Ok(None) => return Ok(()),
            Ok(Some(complaint)) => AgentError::Failed(complaint),
            Err(error) => error,
        };
        match self.clean_and_verify(request).await {
            Ok(()) => remarks.push(format!("stopped by its clean action: {complaint}")),
            Err(why) => return Err(AgentError::Failed(format!("{complaint}; {why}"))),
        }
        self.launcher.clean(&request.group, &request.resource).await.map_err(failed)
    }

    async fn probe(&self, request: &ResourceRequest) -> Result<RunStatus, AgentError> {
        let (config, _) = programs(request, Call::Probe)?;
        self.launcher.probe(program(request, &config)).map(to_run_status).map_err(failed)
    }

    fn needs(&self, candidate: &Candidate<'_>) -> Vec<Need> {
        Vec::from_iter(candidate.kind.program_user().flatten().map(Need::user))
    }

    /// Scripts are in the launcher's records, which the `exec` agent lists.
    async fn running(&self) -> Result<Vec<Name>, AgentError> {
        Ok(Vec::new())
    }

    async fn clean(&self, _: &GroupName, _: &ResourceName) -> Result<(), AgentError> {
        Ok(())
    }
}

fn script_config(request: &ResourceRequest) -> Option<&TypedConfig> {
    match &request.kind {
        ResourceKind::Typed(typed) if typed.name.as_str() == SCRIPT => Some(typed),
        _ => None,
    }
}

/// The timeout of `abort` and `clean`.
fn clean_timeout(request: &ResourceRequest) -> Duration {
    script_config(request).map_or(Duration::ZERO, |typed| typed.time("clean_timeout"))
}

/// The script as a program, and the call's timeout.
fn programs(request: &ResourceRequest, call: Call) -> Result<(ExecConfig, Duration), AgentError> {
    script_config(request).ok_or_else(|| unsupported_type(request))?;
    let config =
        request.kind.programs(&request.resource, call).ok_or_else(|| unsupported_type(request))?.into_owned();
    let limit = if call == Call::Stop { config.stop_timeout } else { config.start_timeout };
    Ok((config, limit))
}

pub(super) fn program<'a>(request: &'a ResourceRequest, config: &'a ExecConfig) -> Program<'a> {
    Program {
        group: &request.group,
        resource: &request.resource,
        epoch: request.epoch,
        config,
        environment: &request.environment,
        at_lease_end: request.at_lease_end,
        may_live_elsewhere: config.only_configures,
    }
}
