//! Runs external tools.

use std::{
    io,
    process::{Output, Stdio},
};

use tasuki_system::scheduling;
use tokio::process::Command;

/// Runs a tool such as `e2fsck` to its end, without the node's protection from the OOM killer. It is killed when
/// the future is dropped.
pub async fn output_of(command: &mut Command) -> io::Result<Output> {
    let child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    if let Some(pid) = child.id() {
        scheduling::expose_to_oom_killer(Some(pid));
    }
    child.wait_with_output().await
}
