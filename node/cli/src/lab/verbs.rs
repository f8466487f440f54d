//! `tasuki lab kill | start | cut | heal | status | down`, from another terminal.

use std::{
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use rustix::process::Signal;
use serde_json::{Value, json};
use tasuki_app::{AppError, wall_now};

use super::{
    control::{self, Request, elapsed_ms},
    directory::Lock,
    error::LabError,
    links, power, screen, service,
    state::{Lab, SERVERS},
    up,
};
use crate::output::{Output, Style};

/// How long the main process may take to exit before it is killed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(8);

/// Loads the running lab in a directory.
fn find(dir: &Path) -> Result<Lab, LabError> {
    Lab::load(dir)?.filter(|lab| !lab.state.kept).ok_or_else(|| LabError::None(dir.to_owned()))
}

/// Performs a request and prints the result.
pub(super) fn request(dir: &Path, out: Output, request: &Request) -> Result<(), AppError> {
    let done = match control::request(&mut find(dir)?, request).map_err(AppError::from) {
        // The server is already on or off.
        Err(error) if out.is_idempotent() && error.code() == "TSK-1696" => {
            return out.outcome(false, &json!({}), |_| String::new());
        }
        done => done?,
    };
    out.outcome(true, &done.event, |_| done.text)
}

/// Shows the injected faults, the service, and the cluster's status from a running server.
pub(super) fn status(dir: &Path, out: Output) -> Result<(), AppError> {
    let lab = find(dir)?;
    let seen = control::fetch_service(&lab);
    let answer = service::probe(lab.state.place.service_address()).ok();
    // Prefer connected servers: one that is cut off has stale state.
    let mut servers: Vec<&str> = SERVERS.into_iter().filter(|server| lab.is_on(server)).collect();
    servers.sort_by_key(|server| !links::cut_networks(&lab, server).is_empty());
    let cluster = servers.iter().find_map(|server| cluster_status(&lab, server, out));
    let value = json!({
        "folder": lab.dir,
        "servers": SERVERS.map(|server| json!({
            "name": server,
            "on": lab.is_on(server),
            "cut": links::cut_networks(&lab, server),
        })),
        "address": lab.state.place.service_address(),
        "answered_by": answer,
        "service": seen,
        "cluster": cluster.as_deref().and_then(|text| serde_json::from_str::<Value>(text).ok()),
    });
    out.show(&value, |_| {
        let mut text = format!(
            "Lab in {}, for {}\n",
            lab.dir.display(),
            screen::format_duration(elapsed_ms(lab.state.began))
        );
        for server in SERVERS {
            if let Some(line) = describe_fault(&lab, server) {
                text.push_str(&format!("  {}\n", Style::Warn.paint(&line, out.color)));
            }
        }
        let line = match (&seen, &answer) {
            (Some(seen), _) => screen::format_service(seen, wall_now(), out.color),
            (None, Some(answer)) => format!("up on {}", answer.server),
            (None, None) => Style::Bad.paint("no answer", out.color),
        };
        text.push_str(&format!("Service http://{}/: {line}\n\n", lab.state.place.service_address()));
        match cluster {
            Some(cluster) => text.push_str(&cluster),
            None => text.push_str(&Style::Bad.paint("No server of the lab answers.", out.color)),
        }
        text
    })
}

/// Describes a server's fault, if it has one.
fn describe_fault(lab: &Lab, server: &str) -> Option<String> {
    let power = lab.state.servers.get(server)?;
    if !lab.is_on(server) {
        return Some(match power.guard {
            None => format!("{server} is off, for {}", screen::format_duration(elapsed_ms(power.since))),
            Some(_) => format!("{server}: its guard has exited; see {}", lab.log_path(server).display()),
        });
    }
    match &links::cut_networks(lab, server)[..] {
        [] => None,
        cut if cut.iter().any(|network| network == "*") => {
            Some(format!("{server} is cut off from all networks"))
        }
        cut => Some(format!("{server} is cut off from network {}", cut.join(", "))),
    }
}

/// `tasuki cluster status` as one server sees it.
fn cluster_status(lab: &Lab, server: &str, out: Output) -> Option<String> {
    let mut command = Command::new(power::executable().ok()?);
    for variable in power::CLEARED_ENV_VARS {
        command.env_remove(variable);
    }
    command.args(["--color", if out.color { "always" } else { "never" }]);
    if out.json {
        command.arg("--json");
    }
    command.arg("--data").arg(lab.data_dir(server)).args(["cluster", "status"]);
    let output = command.stdin(Stdio::null()).stderr(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Shuts the lab down: through the main process if it runs, so that its terminal is restored, and directly
/// otherwise. A directory that is to be kept is removed only by a second `down`.
pub(super) fn down(dir: &Path, out: Output) -> Result<(), AppError> {
    let Some(lab) = Lab::load(dir)? else {
        return Err(LabError::None(dir.to_owned()).into());
    };
    let keep = lab.state.keep && !lab.state.kept;
    if lab.state.process.is_alive() {
        lab.state.process.signal(Signal::TERM);
        // A suspended process would not handle the signal.
        lab.state.process.signal(Signal::CONT);
    }
    let mut lock = Lock::acquire_within(dir, EXIT_TIMEOUT)?;
    if lock.is_none() && Lab::load(dir)?.is_some() {
        lab.state.process.signal(Signal::KILL);
        lock = Lock::acquire_within(dir, EXIT_TIMEOUT)?;
    }
    // Clean up after a lab that was killed or kept.
    let left = match lock {
        Some(_) => Lab::load(dir)?,
        None => None,
    };
    if let Some(mut lab) = left {
        up::tear_down(&mut lab, keep)?;
    }
    let value = json!({ "event": "down", "folder": dir, "kept": keep });
    let rest = if keep { "is kept; repeat this command to remove it" } else { "is removed" };
    out.show(&value, |_| format!("everything is down, {} {rest}", dir.display()))
}
