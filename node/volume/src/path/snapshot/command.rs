//! Runs an operator's `snapshot_command`, as `COMMAND create|delete DATA_AREA NAME`.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use tokio::{process::Command, time::timeout};

/// Writes wait meanwhile, and must go on before the default `peer_timeout` drops this replica.
const CREATE_TIMEOUT: Duration = Duration::from_secs(5);
const DELETE_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the last line of its output, which names the snapshot's device or file.
pub(super) async fn create(command: &Path, data: &Path, name: &str) -> Result<Option<PathBuf>, String> {
    let output = run(command, ["create".as_ref(), data, name.as_ref()], CREATE_TIMEOUT).await?;
    Ok(output.lines().map(str::trim).rfind(|line| !line.is_empty()).map(PathBuf::from))
}

pub(super) async fn delete(command: &Path, data: &Path, name: &str) -> Result<(), String> {
    run(command, ["delete".as_ref(), data, name.as_ref()], DELETE_TIMEOUT).await.map(drop)
}

async fn run(command: &Path, arguments: [&Path; 3], limit: Duration) -> Result<String, String> {
    let what = format!("`{} {}`", command.display(), arguments[0].display());
    let mut child = Command::new(command);
    child.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
    let child = child.spawn().map_err(|error| format!("{what} cannot be run: {error}"))?;
    let group = child.id().map(|id| Pid::from_raw(id.cast_signed()));
    let Ok(output) = timeout(limit, child.wait_with_output()).await else {
        let _it_may_have_ended = group.map(|group| killpg(group, Signal::SIGKILL));
        return Err(format!("{what} has not finished within {limit:?}"));
    };
    let output = output.map_err(|error| format!("{what}: {error}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(format!(
            "{what} failed ({}): {}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        )),
    }
}
