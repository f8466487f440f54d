//! Commands that change a running resource, such as a reload or a promotion.

use std::{io, time::Duration};

use super::{
    ExecError, Launcher, Program, describe_timeout, escapes::recapture_after, exit_error, spawn::Run,
};
use crate::{confinement::Part, isolation::ThawedDeadline, process::ProcessId};

impl Launcher {
    /// Runs a command that changes a running resource and exits. Processes that it starts belong to the
    /// resource, and are stopped with it.
    ///
    /// # Errors
    /// If it fails, or exceeds `limit`. It is then killed with its children, so that it changes nothing later.
    pub async fn change(
        &self,
        program: Program<'_>,
        command: &[String],
        limit: Duration,
    ) -> Result<(), ExecError> {
        self.change_recorded(program, command, limit, |_| Ok(())).await
    }

    /// Like [`Launcher::change`]. The command outlives the node and this call, so `record` gets its process.
    ///
    /// # Errors
    /// Also if `record` fails.
    pub async fn change_recorded(
        &self,
        program: Program<'_>,
        command: &[String],
        limit: Duration,
        record: impl FnOnce(ProcessId) -> io::Result<()>,
    ) -> Result<(), ExecError> {
        let cell = self.cell(&program, Part::Main);
        let run = Run { leaves_processes: true, ..self.build_run(&program, command, &cell) };
        let (output, file) = self.output(&program, &run).await?;
        let begun = self.spawn_unless_isolated(&run, file).await?;
        let mut process = begun.id;
        let waited = ThawedDeadline::after(limit).bound(async {
            let executed = begun.wait_for_exec().await?;
            process = executed.command.or(process);
            process.map_or(Ok(()), record).map_err(ExecError::io(run.masked_command_line()))?;
            let status = executed.wait().await.map_err(ExecError::io(run.masked_command_line()))?;
            if !status.success() {
                return Err(exit_error(&run, status, &output));
            }
            recapture_after(&run, &cell).await.map(drop)
        });
        let result = waited.await.unwrap_or_else(|| {
            let what = describe_timeout(&run.masked_command_line(), &cell, &output);
            Err(ExecError::Timeout { what, limit })
        });
        if let Some(unfinished) = process.filter(|_| result.is_err()) {
            unfinished.kill_tree();
        }
        result
    }
}
