//! The `exec` probe: runs a program and checks its exit code. The program runs as Tasuki's user unless
//! another is configured, so this needs the privileged helper.

use std::env;

use tasuki_core::monitor::{ProbeError, ProbeOutput, ProbeRequest};
use tasuki_system::exec::{CheckProgram as Program, ExecError, run_check};

use crate::{rights::Rights, slots::BlockingSlots, table::ProbeType};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "exec",
    doc: "a program exits with status 0",
    keys: &[],
    check: |_| Ok(()),
    rights: Rights::Node,
    run: |order, places| Box::pin(run_probe(order, places)),
};

/// The program keeps its slot until it has exited: one in uninterruptible I/O survives SIGKILL, and must not
/// be started a second time.
async fn run_probe(request: ProbeRequest, slots: BlockingSlots) -> Result<ProbeOutput, ProbeError> {
    let limit = request.limit;
    let program = request.program.ok_or_else(|| ProbeError::NotRun("no program is configured".to_owned()))?;
    // The environment distinguishes monitors and resources that run the same command.
    let key = format!("{:?} {:?}", program.command, program.environment);
    let slot = slots.take(key, &program.command.join(" "), limit).await?;
    let base =
        env::current_dir().map_err(|error| ProbeError::NotRun(format!("no working directory: {error}")))?;
    let run = Program {
        command: &program.command,
        user: program.user.as_deref(),
        directory: program.directory.as_deref(),
        nice: program.nice,
        limit,
        environment: &program.environment,
    };
    match run_check(run, &base, slot).await {
        Ok(seen) => Ok(ProbeOutput { code: seen.code, first_line: seen.first_line }),
        Err(error @ (ExecError::Timeout { .. } | ExecError::Failed { .. })) => {
            Err(ProbeError::Failed(error.to_string()))
        }
        Err(error) => Err(ProbeError::NotRun(error.to_string())),
    }
}
