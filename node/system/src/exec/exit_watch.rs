//! Watches the main process of a program with `wait = false`. A successor in its pid file, as after `haproxy -sf`,
//! becomes the main process (R47).

use std::time::Duration;

use tasuki_core::group::cleanup::Name;
use tokio::sync::oneshot;

use super::{ExitReceiver, Launcher, Output, Program, describe, spawn::RunningChild};
use crate::{process::ProcessId, readable::readable};

/// How often a process is checked while no pidfd is available.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Launcher {
    pub(super) fn watch_child(
        &self,
        program: &Program<'_>,
        child: RunningChild,
        output: Output,
    ) -> ExitReceiver {
        self.report_exit(program, async move |launcher, name| {
            let status = match (child.command, child.wait().await) {
                (_, Ok(status)) => status,
                (Some(command), Err(_)) => return launcher.follow(&name, command).await,
                (None, Err(error)) => {
                    return format!("it could not be waited for: {error}{}", output.last_output());
                }
            };
            // A crash is reported without the delay of a search.
            match if status.success() { launcher.find_successor(&name, None).await } else { None } {
                Some(successor) => launcher.follow(&name, successor).await,
                None => format!("{}{}", describe(status), output.last_output()),
            }
        })
    }

    pub(super) fn watch_adopted(
        &self,
        program: &Program<'_>,
        process: Option<ProcessId>,
    ) -> Option<ExitReceiver> {
        let process = process.filter(|_| !program.config.wait)?;
        if !process.is_alive() {
            let (exit_tx, ended) = oneshot::channel();
            let _received = exit_tx.send("it ended".to_owned());
            return Some(ended);
        }
        Some(self.report_exit(program, async move |launcher, name| launcher.follow(&name, process).await))
    }

    fn report_exit<F>(&self, program: &Program<'_>, exit: impl FnOnce(Self, Name) -> F) -> ExitReceiver
    where
        F: Future<Output = String> + Send + 'static,
    {
        let exit = exit(self.clone(), (program.group.clone(), program.resource.clone()));
        let (exit_tx, ended) = oneshot::channel();
        tokio::spawn(async move { drop(exit_tx.send(exit.await)) });
        ended
    }

    /// Returns when a process and all its successors have ended.
    async fn follow(&self, name: &Name, mut process: ProcessId) -> String {
        loop {
            self.record_main_process(name, process);
            wait_for_exit(process).await;
            match self.find_successor(name, Some(process)).await.filter(|successor| *successor != process) {
                Some(successor) => process = successor,
                None => return "it ended (adopted: its exit code is unknown)".to_owned(),
            }
        }
    }

    /// A second reload may end a successor as soon as it is found, so each one that has `ended` gets a search of its own.
    async fn find_successor(&self, name: &Name, mut ended: Option<ProcessId>) -> Option<ProcessId> {
        loop {
            self.search_now(name).await;
            let successor = self.search.last_successor(name)?;
            if successor.is_alive() {
                return Some(successor);
            }
            if ended.replace(successor) == Some(successor) {
                return None;
            }
        }
    }

    /// Lets the next node adopt a successor. If this fails, that node restarts the program.
    fn record_main_process(&self, (group, resource): &Name, process: ProcessId) {
        let Some(_not_isolated) = self.isolation.try_share() else { return };
        let record = self.records.read(group, resource).ok().flatten();
        let is_replaced = |main: ProcessId| main != process && !main.is_alive() && process.open().is_some();
        if let Some(mut record) = record.filter(|record| record.content.process.is_some_and(is_replaced)) {
            record.content.process = Some(process);
            let _restarted_otherwise = self.records.write(group, resource, record.epoch, record.content);
        }
    }
}

pub(super) async fn wait_for_exit(process: ProcessId) {
    loop {
        if let Some(Ok(pidfd)) = process.open().map(readable)
            && pidfd.readable().await.is_ok()
        {
            return;
        }
        if !process.is_alive() {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
