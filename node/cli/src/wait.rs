//! Waits for an operation to complete. Ctrl-C stops the waiting, never the operation.

use std::{
    io::{IsTerminal as _, Write as _},
    process::ExitCode,
    time::Duration,
};

use tasuki_app::{AppError, status::GroupStatus, wall_now};
use tasuki_core::{ids::GroupName, verdict::EvidenceKind};
use tasuki_rpc::client::Goal;
use tasuki_system::sanitise::harmless;
use tokio::time::{sleep, timeout};

use super::Context;

/// The exit code after Ctrl-C.
const EXIT_INTERRUPTED: u8 = 130;
/// How long the search for its cause may delay the error of a timeout.
const CAUSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Waits until the group reaches its goal or fails to, the limit passes, or Ctrl-C is pressed.
pub(super) async fn wait_for_group(
    context: &Context,
    group: GroupName,
    goal: Goal,
    limit: Option<Duration>,
) -> Result<ExitCode, AppError> {
    let hint = format!("`tasuki group status {group}` shows it");
    let goals = [(group, goal)];
    let Some(reached) = wait_for_groups(context, &goals, limit, &hint).await? else {
        return Ok(interrupted());
    };
    for status in &reached {
        context.show_outcome(status, |status| tasuki_render::group(status, wall_now(), context.out.color))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The exit code of an interrupted wait.
pub(super) fn interrupted() -> ExitCode {
    ExitCode::from(EXIT_INTERRUPTED)
}

/// Like [`wait_for_group`] for several groups. After Ctrl-C it prints `hint` and returns `None`.
pub(super) async fn wait_for_groups(
    context: &Context,
    goals: &[(GroupName, Goal)],
    limit: Option<Duration>,
    hint: &str,
) -> Result<Option<Vec<GroupStatus>>, AppError> {
    let waiting = async {
        let mut reached = Vec::new();
        for (group, goal) in goals {
            let mut line = ProgressLine::new(context.out.json);
            let done = context.target_node().until(group, goal, &mut |text| line.show(text)).await;
            line.end();
            reached.push(done?);
        }
        Ok(reached)
    };
    let names: Vec<&str> = goals.iter().map(|(group, _)| group.as_str()).collect();
    let late = format!("group {} has not reached the requested state", names.join(", "));
    let explained = async {
        tokio::select! {
            reached = waiting => reached,
            never = announce_wait_for_replicas(context, goals) => never,
        }
    };
    match wait_interruptibly(context, limit, &late, hint, explained).await {
        Err(AppError::TookTooLong(late)) => {
            let cause = timeout(CAUSE_TIMEOUT, wait_for_replicas(context, goals)).await.ok().flatten();
            Err(AppError::TookTooLong(late + &cause.map(|it| format!(": {it}")).unwrap_or_default()))
        }
        outcome => outcome,
    }
}

/// Says once, also without a terminal, that a start waits for `min_replicas`, because that wait has no timeout.
async fn announce_wait_for_replicas(context: &Context, goals: &[(GroupName, Goal)]) -> ! {
    // The pause grows, because the status of a large cluster is expensive.
    let mut pause = Duration::from_secs(1);
    loop {
        sleep(pause).await;
        if let Some(cause) = wait_for_replicas(context, goals).await {
            ProgressLine::clear(context.out.json);
            context.out.say(&cause);
            std::future::pending::<()>().await;
        }
        pause = pause.saturating_mul(2);
    }
}

/// The status's sentence, if the start of one of these groups waits for `min_replicas` now.
async fn wait_for_replicas(context: &Context, goals: &[(GroupName, Goal)]) -> Option<String> {
    let report = context.target_node().connect().await.ok()?.cluster_report().await.ok()?;
    let mut waiting = report.services.into_iter().filter(|it| it.kind == EvidenceKind::AwaitsReplicas);
    waiting.find(|service| goals.iter().any(|(group, _)| *group == service.group)).map(|it| it.evidence)
}

/// Awaits `waiting` for at most `limit`; `None` after Ctrl-C.
pub(super) async fn wait_interruptibly<T>(
    context: &Context,
    limit: Option<Duration>,
    late: &str,
    hint: &str,
    waiting: impl Future<Output = Result<T, AppError>>,
) -> Result<Option<T>, AppError> {
    let limited = async {
        match limit {
            Some(limit) => timeout(limit, waiting)
                .await
                .unwrap_or_else(|_| Err(AppError::TookTooLong(format!("{late} after {limit:?}")))),
            None => waiting.await,
        }
    };
    tokio::select! {
        biased;
        done = limited => done.map(Some),
        _ = tokio::signal::ctrl_c() => {
            context.out.say(&format!("stopped waiting; the operation continues: {hint}"));
            Ok(None)
        }
    }
}

/// Awaits `work`, and shows the elapsed time on a terminal from two seconds on.
pub(super) async fn with_elapsed_time<T>(context: &Context, what: &str, work: impl Future<Output = T>) -> T {
    let mut line = ProgressLine::new(context.out.json);
    let mut work = std::pin::pin!(work);
    for second in 1_u32.. {
        if let Ok(done) = timeout(Duration::from_secs(1), &mut work).await {
            line.end();
            return done;
        }
        if second > 1 {
            line.show(&format!("{what}: {second} s"));
        }
    }
    work.await
}

/// A status line that is overwritten in place; it is shown only on a terminal.
pub(super) struct ProgressLine {
    shown: bool,
    last: String,
}

impl ProgressLine {
    pub(super) fn new(json: bool) -> Self {
        Self { shown: !json && std::io::stderr().is_terminal(), last: String::new() }
    }

    pub(super) fn show(&mut self, text: &str) {
        if self.shown && text != self.last {
            eprint!("\r\u{1b}[K{}", harmless(text, false));
            let _ = std::io::stderr().flush();
            text.clone_into(&mut self.last);
        }
    }

    /// Makes room for a message while another part of the command shows a line.
    fn clear(json: bool) {
        if Self::new(json).shown {
            eprint!("\r\u{1b}[K");
        }
    }

    pub(super) fn end(&mut self) {
        if self.shown && !self.last.is_empty() {
            eprint!("\r\u{1b}[K");
            self.last.clear();
        }
    }
}
