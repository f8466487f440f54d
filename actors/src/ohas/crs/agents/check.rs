//! Runs a resource's `check` command periodically while the resource is up and its actor has no other
//! operation in progress.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tasuki_core::{
    config::{CheckConfig, ExecConfig, ResourceKind},
    group::lifecycle::CheckedState,
    internal::{
        added_keys::{AddedKeys as _, ResourceKeys},
        check_retries::{CheckHistory, Circumstances, proves_exit},
    },
    monitor::{ProbeError, ProbeOutput, ProbeRequest, Program, Startup},
    recovery::backoff::in_place,
    time::Timestamp,
    types::{Call, OcfCode},
};

use super::notify;
use crate::{context::Context, ports::ResourceRequest};

/// Check interval until the first success, which the start waits for, and after a check that could not be run
/// in time.
const FAST_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The prefix of the line in which a healthy OCF agent describes its resource.
const STATUS_PREFIX: &str = "ocf-status:";

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckResult {
    /// The state and its `STATE_DETAILS`.
    Is(CheckedState, String),
    /// The resource was stopped deliberately outside the cluster, and should stay stopped.
    StoppedOnPurpose(String),
    /// The resource runs outside its cgroup, and should be restarted.
    Unconfined,
}

/// Checks immediately, then one interval after the end of each check. Never returns, even if there is no
/// check.
pub async fn run(context: &Context, request: &ResourceRequest, report: impl Fn(CheckResult)) -> ! {
    run_after_start(context, request, &Mutex::default(), report).await
}

/// Like [`run`]. During the grace period, a daemon that fails its check is intermediate.
pub(super) async fn run_after_start(
    context: &Context,
    request: &ResourceRequest,
    startup: &Mutex<Startup>,
    report: impl Fn(CheckResult),
) -> ! {
    let programs = request.kind.programs(&request.resource, Call::Check);
    let Some(exec) = programs else { std::future::pending().await };
    let Some(check) = &exec.check else { std::future::pending().await };
    let probe = probe_request(&exec, check, &request.environment);
    let changes_role = || {
        request.kind.is_promotable() && context.state().changes_role(request.resource.as_str(), context.me())
    };
    let other_primary = || {
        let other = || context.state().other_primary(request.resource.as_str(), context.me());
        request.kind.is_promotable().then(other).flatten()
    };
    let (mut was_online, mut late, mut recovered) = (false, false, None);
    let mut history = CheckHistory::default();
    loop {
        let mut is_tolerated = false;
        // No checks run during maintenance or while the cluster is suspended.
        let should_probe =
            !context.state().is_unmanaged(&context.current_name(&request.group)) && !changes_role();
        let primary_before = other_primary();
        let answer = if should_probe {
            Some(context.undisturbed(|| context.ports.prober.look(&probe)).await)
        } else {
            history = CheckHistory::default();
            None
        };
        let is_reportable = |answer: &Result<ProbeOutput, ProbeError>| match answer {
            Err(ProbeError::Degraded(_) | ProbeError::NotRun(_) | ProbeError::Late(_)) => true,
            Err(ProbeError::Failed(_)) => !request.kind.is_silent_about(None),
            Ok(answer) => !request.kind.is_silent_about(Some(answer.code)),
        };
        // R48: it stays frozen until its dependencies are up, and its start ends this loop.
        let answer = answer.filter(|answer| {
            answer.as_ref().is_ok_and(|answer| answer.code == 0) || !context.ports.agent.is_frozen(request)
        });
        if let Some(answer) = answer.filter(is_reportable).filter(|_| !changes_role()) {
            let before = std::mem::replace(&mut late, matches!(answer, Err(ProbeError::Late(_))));
            // A check that could not be run in time says nothing about the resource: report it only if it
            // repeats.
            if before || !late {
                let recoverable = matches!(&answer, Ok(answer) if request.kind.may_be_mended(answer.code));
                let is_primary =
                    matches!(&answer, Ok(answer) if OcfCode::of(answer.code) == OcfCode::Promoted);
                let has_exited = matches!(&answer, Ok(answer) if proves_exit(&request.kind, answer.code));
                let checked = interpret(answer.map(|answer| to_exec_convention(&request.kind, answer)));
                let mut checked = with_grace(context, request, startup, checked);
                if let Some(tolerated) = with_retries(context, request, &mut history, &checked, has_exited) {
                    (checked, is_tolerated) = (tolerated, true);
                }
                // Someone promoted it by hand, or a promotion that had timed out has finished after all.
                if let Some((server, _)) = &primary_before
                    && is_primary
                    && other_primary() == primary_before
                {
                    // It stops before anything probes it: Redis's agent would name it as the primary to follow.
                    if let Err(error) = context.ports.agent.stop(request).await {
                        tracing::warn!(resource = %request.resource, %error, "cannot stop a second primary");
                    }
                    let why = format!("it runs as a primary, although {server} has that role");
                    checked = CheckResult::Is(CheckedState::Failed(why.clone()), why);
                }
                if let CheckResult::Is(CheckedState::Failed(why), _) = &checked
                    && recoverable
                {
                    // The instance keeps its role during recovery; another server would otherwise take it at
                    // once.
                    report(CheckResult::Is(
                        CheckedState::Online,
                        format!("its agent is recovering it: {why}"),
                    ));
                    if try_recover_in_place(context, request, &mut recovered).await {
                        checked = CheckResult::Is(CheckedState::Online, String::new());
                    }
                }
                was_online |= matches!(checked, CheckResult::Is(CheckedState::Online, _));
                report(checked);
            }
        }
        // Retries keep the usual interval, unless a start is waiting for its first pass.
        let soon = late || !(was_online || is_tolerated && exec.wait);
        tokio::time::sleep(if soon { check.interval.min(FAST_CHECK_INTERVAL) } else { check.interval }).await;
    }
}

fn with_grace(
    context: &Context,
    request: &ResourceRequest,
    startup: &Mutex<Startup>,
    checked: CheckResult,
) -> CheckResult {
    let (mut startup, now) =
        (startup.lock().unwrap_or_else(PoisonError::into_inner), context.ports.clock.now());
    match &checked {
        CheckResult::Is(CheckedState::Online, _) => startup.on_pass(now),
        CheckResult::Is(CheckedState::Failed(why), _)
            if startup.excuses_failure(now).is_some()
                && context.ports.agent.has_processes(request) == Some(true) =>
        {
            return CheckResult::Is(CheckedState::Intermediate, format!("it is starting: {why}"));
        }
        _ => {}
    }
    checked
}

/// The result to report in place of a failure that `check_retries` tolerates. The key is read at each check, so that a
/// push applies at once.
fn with_retries(
    context: &Context,
    request: &ResourceRequest,
    history: &mut CheckHistory,
    checked: &CheckResult,
    has_exited: bool,
) -> Option<CheckResult> {
    let CheckResult::Is(state, _) = checked else { return None };
    let retries = ResourceKeys::in_registry(&context.state().types, request.resource.as_str()).check_retries;
    let has_processes = if retries > 0 { context.ports.agent.has_processes(request) } else { None };
    let (state, detail) = history.tolerate(state, Circumstances { retries, has_exited, has_processes })?;
    Some(CheckResult::Is(state, detail))
}

/// Runs the check once, and returns whether it reports the resource as online.
pub(super) async fn succeeds(context: &Context, request: &ResourceRequest) -> bool {
    let Some(exec) = request.kind.programs(&request.resource, Call::Check) else { return false };
    let Some(check) = &exec.check else { return false };
    let answer = context.ports.prober.look(&probe_request(&exec, check, &request.environment)).await;
    answer.is_ok_and(|answer| request.kind.check_code(answer.code) == 0)
}

/// Lets the agent recover a failed instance in place. Returns whether the failure can be ignored: not if the
/// instance fails repeatedly or has lost its role meanwhile.
async fn try_recover_in_place(
    context: &Context,
    request: &ResourceRequest,
    last: &mut Option<Timestamp>,
) -> bool {
    let has_role = || context.state().has_role(request.resource.as_str(), context.me());
    let had_role = has_role();
    let runs = notify::recover(context, request, had_role).await;
    let now = context.ports.clock.now();
    let before = last.replace(now);
    runs && in_place(before, now) && has_role() == had_role
}

fn probe_request(
    exec: &ExecConfig,
    check: &CheckConfig,
    base_environment: &BTreeMap<String, String>,
) -> ProbeRequest {
    let mut environment = base_environment.clone();
    exec.tell(&mut environment);
    let program = Program {
        command: check.command.clone(),
        user: exec.user.clone(),
        directory: exec.directory.clone(),
        nice: 0,
        environment,
    };
    ProbeRequest::exec(program, check.timeout)
}

/// Maps a result to the conventions of an `exec` resource's check.
fn to_exec_convention(kind: &ResourceKind, ProbeOutput { code, first_line }: ProbeOutput) -> ProbeOutput {
    let code = kind.check_code(code);
    if code != 0 || !kind.has_agent() {
        return ProbeOutput { code, first_line };
    }
    // Any other output of a healthy agent is a timestamped log line, which would change the registry at every
    // check. The status of a promoted role is its instance's.
    let status = first_line.strip_prefix(STATUS_PREFIX).filter(|_| kind.promotes().is_none());
    ProbeOutput { code, first_line: status.unwrap_or_default().to_owned() }
}

/// | exit code | means |
/// |---|---|
/// | 0 | online |
/// | 1 | ended |
/// | 2 | stopped on purpose |
/// | 3, or the check could not be run | unknown |
/// | 4 | intermediate |
/// | others, or the check took too long | failed |
fn interpret(answer: Result<ProbeOutput, ProbeError>) -> CheckResult {
    let ProbeOutput { code, first_line } = match answer {
        Ok(answer) => answer,
        Err(ProbeError::Degraded(why) | ProbeError::NotRun(why) | ProbeError::Late(why)) => {
            return CheckResult::Is(CheckedState::Unknown, why);
        }
        Err(ProbeError::Failed(why)) => return CheckResult::Is(CheckedState::Failed(why.clone()), why),
    };
    let led_in = |what: &str| match first_line.as_str() {
        "" => what.to_owned(),
        line => format!("{what}: {line}"),
    };
    let state = match code {
        0 => CheckedState::Online,
        1 => CheckedState::Failed(led_in("its check reports that it is not running")),
        2 => return CheckResult::StoppedOnPurpose(led_in("its check reports an intentional stop")),
        3 => CheckedState::Unknown,
        4 => CheckedState::Intermediate,
        other => CheckedState::Failed(led_in(&format!("its check failed with exit code {other}"))),
    };
    CheckResult::Is(state, first_line)
}

// Former names.
#[doc(hidden)]
pub use self::CheckResult as Checked;

#[cfg(test)]
mod tests {
    use tasuki_core::config::TypedConfig;

    use super::*;

    #[test]
    fn a_healthy_agent_reports_no_detail() {
        let typed = |name: &str| TypedConfig {
            name: name.into(),
            values: BTreeMap::new(),
            per_server: BTreeMap::new(),
        };
        let answer = |name: &str, code| {
            let answer = ProbeOutput { code, first_line: "18:27:22 INFO: a line".into() };
            let ProbeOutput { code, first_line } =
                to_exec_convention(&ResourceKind::Typed(typed(name)), answer);
            (code, !first_line.is_empty())
        };
        assert_eq!(answer("ocf:heartbeat:nginx", 0), (0, false));
        assert_eq!(answer("ocf:heartbeat:nginx", 7), (1, true));
        assert_eq!(answer("script", 0), (0, true));
    }

    #[test]
    fn a_healthy_agent_may_report_a_status() {
        let detail = |name: &str, code| {
            let typed =
                TypedConfig { name: name.into(), values: BTreeMap::new(), per_server: BTreeMap::new() };
            let answer = ProbeOutput { code, first_line: "ocf-status:lag 3 MB".into() };
            to_exec_convention(&ResourceKind::Typed(typed), answer).first_line
        };
        assert_eq!(detail("ocf:tasuki:postgresql", 0), "lag 3 MB");
        assert_eq!(detail("ocf:tasuki:postgresql", 8), "lag 3 MB");
        assert_eq!(detail("promoted", 8), "");
    }

    #[test]
    fn exit_codes_are_interpreted_by_the_table() {
        let table = [
            (0, CheckedState::Online),
            (1, CheckedState::Failed("its check reports that it is not running: line".into())),
            (3, CheckedState::Unknown),
            (4, CheckedState::Intermediate),
            (5, CheckedState::Failed("its check failed with exit code 5: line".into())),
            (127, CheckedState::Failed("its check failed with exit code 127: line".into())),
        ];
        for (code, state) in table {
            let answer = ProbeOutput { code, first_line: "line".into() };
            assert_eq!(interpret(Ok(answer)), CheckResult::Is(state, "line".into()), "{code}");
        }
        let answer = ProbeOutput { code: 2, first_line: String::new() };
        let why = "its check reports an intentional stop";
        assert_eq!(interpret(Ok(answer)), CheckResult::StoppedOnPurpose(why.into()));
    }

    #[test]
    fn an_unrunnable_check_gives_no_result_and_a_hung_one_fails() {
        let missing = || "there is no such script".to_owned();
        assert_eq!(
            interpret(Err(ProbeError::NotRun(missing()))),
            CheckResult::Is(CheckedState::Unknown, missing())
        );
        let failed = CheckResult::Is(CheckedState::Failed(missing()), missing());
        assert_eq!(interpret(Err(ProbeError::Failed(missing()))), failed);
    }
}
