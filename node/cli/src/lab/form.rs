//! Forms the lab's three-server cluster, with the same commands that an operator would run.

use std::{
    ffi::OsStr,
    fs,
    future::Future,
    process::{Child, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tasuki_app::status::{ClusterStatus, ServerState};
use tokio::{net::UnixStream, process::Command, sync::mpsc};

use super::{
    error::LabError,
    power,
    screen::Screen,
    state::{Lab, SERVERS},
};

/// Timeout of each step; generous, for heavily loaded machines.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Notification that a guard has exited.
#[derive(Debug)]
pub(super) struct GuardEnded {
    pub(super) server: String,
    pub(super) pid: u32,
    pub(super) exit_status: String,
    /// It exited cleanly, because its node was asked to stop.
    pub(super) clean_exit: bool,
}

/// Starts a server, and reports its guard's exit on `ends`.
pub(super) fn start(
    lab: &mut Lab,
    server: &str,
    ends: &mpsc::UnboundedSender<GuardEnded>,
) -> Result<(), LabError> {
    let mut child: Child = power::on(lab, server)?;
    let (server, pid, ends) = (server.to_owned(), child.id(), ends.clone());
    let waiting = move || {
        let status = child.wait();
        let clean_exit = status.as_ref().is_ok_and(ExitStatus::success);
        let how = status.map_or_else(|error| error.to_string(), |status| status.to_string());
        let _the_lab_ends = ends.send(GuardEnded { server, pid, exit_status: how, clean_exit });
    };
    let spawned = std::thread::Builder::new().stack_size(64 * 1024).spawn(waiting);
    spawned.map(drop).map_err(LabError::io("starting a thread"))
}

/// Forms the cluster; returns when all three servers are up and are voters.
pub(super) async fn form(
    lab: &mut Lab,
    ends: &mpsc::UnboundedSender<GuardEnded>,
    screen: &mut Screen,
) -> Result<(), LabError> {
    let began = Instant::now();
    let [first, others @ ..] = SERVERS;
    let config = lab.dir.join("cluster.toml");
    let init = ["cluster", "init", "--server", first, "--config"].map(OsStr::new);
    run_tasuki(lab, first, &[&init[..], &[config.as_os_str()]].concat()).await?;
    start(lab, first, ends)?;
    poll_until(lab, first, &format!("{first} did not start"), || async {
        UnixStream::connect(lab.data_dir(first).join("tasuki.sock")).await.is_ok()
            && status(lab).await.is_some()
    })
    .await?;
    report_step(screen, "init", &format!("{first} has created the cluster"), began);

    let join = |server: &'static str| {
        let lab = &*lab;
        async move {
            let token =
                run_tasuki(lab, first, &["cluster", "token", "--server", server].map(OsStr::new)).await?;
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let (at, token) = (text(&token["join_at"][0]), text(&token["token"]));
            let join = ["cluster", "join", &at, "--server", server, "--token", &token];
            run_tasuki(lab, server, &join.map(OsStr::new)).await
        }
    };
    futures::future::try_join(join(others[0]), join(others[1])).await?;
    for server in others {
        start(lab, server, ends)?;
    }
    report_step(screen, "join", &format!("{} have joined it", others.join(" and ")), began);

    poll_until(lab, first, "the cluster did not form", || async {
        status(lab).await.is_some_and(|status| {
            status.servers.len() == SERVERS.len()
                && status.servers.iter().all(|s| s.state == ServerState::Up && s.voter && !s.silent)
        })
    })
    .await?;
    report_step(screen, "formed", "three servers, each with a vote", began);
    Ok(())
}

/// The cluster's status, once a quorum confirms it and the registry is initialised.
async fn status(lab: &Lab) -> Option<ClusterStatus> {
    let status = run_tasuki(lab, SERVERS[0], &["cluster", "status"].map(OsStr::new)).await.ok()?;
    let status: ClusterStatus = serde_json::from_value(status).ok()?;
    (status.confirmed && status.lineage.is_some()).then_some(status)
}

/// Reports a completed step.
pub(super) fn report_step(screen: &mut Screen, event: &str, what: &str, began: Instant) {
    let seconds = began.elapsed().as_secs_f64();
    let value = json!({ "event": event, "what": what, "seconds": seconds });
    screen.event(&value, &format!("  {event:<7} {what:<34} {seconds:>6.2} s"));
}

/// Polls until the condition holds.
async fn poll_until<F: Future<Output = bool>>(
    lab: &Lab,
    server: &str,
    otherwise: &str,
    condition: impl Fn() -> F,
) -> Result<(), LabError> {
    let end = Instant::now() + STEP_TIMEOUT;
    while !condition().await {
        if Instant::now() >= end {
            return Err(step_error(
                lab,
                server,
                otherwise,
                format!("not within {} s", STEP_TIMEOUT.as_secs()),
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Runs this program on a server's data directory, and returns its JSON output.
async fn run_tasuki(lab: &Lab, server: &str, arguments: &[&OsStr]) -> Result<Value, LabError> {
    let mut command = Command::new(power::executable()?);
    for variable in power::CLEARED_ENV_VARS {
        command.env_remove(variable);
    }
    command.arg("--json").arg("--data").arg(lab.data_dir(server)).args(arguments);
    command.stdin(Stdio::null()).kill_on_drop(true);
    let subcommand: Vec<_> = arguments.iter().take(2).map(|arg| arg.to_string_lossy()).collect();
    let step = format!("`tasuki {}` for {server}", subcommand.join(" "));
    let output = command.output().await.map_err(|error| step_error(lab, server, &step, error.to_string()))?;
    if output.status.success() {
        return serde_json::from_slice(&output.stdout)
            .map_err(|error| step_error(lab, server, &step, error.to_string()));
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let why = match serde_json::from_str::<Value>(&stderr) {
        Ok(error) => {
            let part = |key: &str| error[key].as_str().unwrap_or_default().to_owned();
            format!("{}: {}", part("code"), part("message"))
        }
        Err(_) => stderr.trim().to_owned(),
    };
    Err(step_error(lab, server, &step, why))
}

/// Builds an error that includes the last error line of the server's log.
fn step_error(lab: &Lab, server: &str, step: &str, why: String) -> LabError {
    let log = lab.log_path(server);
    let text = fs::read_to_string(&log).unwrap_or_default();
    let complaint = text.lines().rev().find(|line| line.contains("ERROR") || line.contains("TSK-"));
    let why = match complaint {
        Some(line) => format!("{why}; its log says: {}", line.trim()),
        None => why,
    };
    LabError::Step { step: step.to_owned(), why, log }
}
