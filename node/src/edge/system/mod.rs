//! Implements the actors' ports for this machine: clocks, guard, resources and probes. These are adapters;
//! the mechanisms are in `tasuki-system`.

mod agents;
mod clock;
pub mod clones;
mod fencer;
mod guard;
pub mod jobs;
mod logs;
pub mod mirror_disk;
mod mounted;
pub(crate) mod ocf;
mod prober;
mod register;
pub mod sync_agent;
mod volumes;
mod votes;
mod voting_files;

use std::{
    io,
    process::{Output, Stdio},
};

use tasuki_system::scheduling;
use tokio::process::Command;

pub use self::{
    agents::SystemAgent,
    clock::SystemClock,
    fencer::SystemFencer,
    guard::SystemGuard,
    logs::{SystemLogs, SystemWallClock},
    mirror_disk::{MirrorDisks, files::ExtFiles},
    prober::SystemProber,
    register::{SystemRegister, WitnessRegister},
    volumes::SystemVolumes,
    votes::SystemVotes,
    voting_files::SystemVotingFiles,
};

/// Runs a tool such as `e2fsck` to its end, without the node's protection from the OOM killer. It is killed when
/// the future is dropped.
async fn output_of(command: &mut Command) -> io::Result<Output> {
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
