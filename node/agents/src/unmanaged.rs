//! Finds programs and scripts that run here although the launcher did not start them.

use std::path::PathBuf;

use tasuki_actors::ports::{AgentError, ResourceRequest};
use tasuki_config::hands_over;
use tasuki_core::{config::ResourceKind, types::Call};
use tasuki_system::{
    exec::{CheckProgram, Launcher, ProgramStatus, run_check},
    layout::Layout,
};

use super::exec::{failed, program};

/// A shell's exit codes for a command that it could not run.
const NOT_EXECUTED: [i32; 2] = [126, 127];

#[derive(Debug)]
pub(super) struct Unmanaged {
    launcher: Launcher,
    base: PathBuf,
}

impl Unmanaged {
    pub(super) fn new(layout: &Layout, launcher: Launcher) -> Self {
        Self { launcher, base: layout.data_dir().to_owned() }
    }

    /// Runs the resource's check; `None` if it is not a program with one. Only exit code 0 means running: tools such
    /// as `pg_ctl status` use 4 for a missing data directory.
    pub(super) async fn is_running(&self, request: &ResourceRequest) -> Option<Result<bool, AgentError>> {
        let config =
            request.kind.programs(&request.resource, Call::Probe).filter(|_| !request.kind.has_agent())?;
        let check = config.check.as_ref()?;
        let is_managed = self.launcher.has_processes(&request.group, &request.resource) == Some(true)
            || !matches!(self.launcher.probe(program(request, &config)), Ok(ProgramStatus::Stopped));
        if is_managed {
            return Some(Err(AgentError::Failed("its check would find the managed instance".to_owned())));
        }
        let mut environment = request.environment.clone();
        config.tell(&mut environment);
        let check = CheckProgram {
            command: &check.command,
            user: config.user.as_deref(),
            directory: config.directory.as_deref(),
            nice: 0,
            limit: check.timeout,
            environment: &environment,
        };
        Some(match run_check(check, &self.base, ()).await {
            Ok(seen) if NOT_EXECUTED.contains(&seen.code) => Err(AgentError::Failed(seen.first_line)),
            Ok(seen) => Ok(seen.code == 0),
            Err(error) => Err(failed(error)),
        })
    }

    /// Implements [`tasuki_actors::ports::ResourceAgent::has_processes`].
    pub(super) fn has_processes(&self, request: &ResourceRequest) -> Option<bool> {
        // Its start has warned of that already (TSK-1027).
        if matches!(&request.kind, ResourceKind::Exec(exec) if hands_over(&exec.start).is_some()) {
            return None;
        }
        self.launcher.has_processes(&request.group, &request.resource)
    }
}
