//! Waits for servers to shut down. The queried node may be among them; its shutdown is then complete when its
//! guard, the last process to go, has exited.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    process::ExitCode,
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use serde_json::json;
use tasuki_actors::handle::Accepted;
use tasuki_app::{
    AppError,
    error::Exit,
    status::{ClusterStatus, ModeName, ServerState},
};
use tasuki_core::{
    ids::{GroupName, Incarnation, ServerName},
    registry::state::ResourceState,
};
use tasuki_rpc::client::NODE_GONE;
use tasuki_system::process::{ProcessId, stat};

use super::{
    Context,
    args::WaitOptions,
    wait::{ProgressLine, interrupted, wait_interruptibly},
};

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Upper bound from a node's exit until its guard's exit is visible.
const GUARD_EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The target of a shutdown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ShutdownTarget {
    Server(ServerName),
    Cluster,
}

/// The progress of a shutdown.
#[derive(Debug, PartialEq, Eq)]
enum Progress {
    Left,
    CalledOff,
    /// The groups that are still stopping (empty when only the nodes remain), and a progress message.
    Underway(Vec<GroupName>, String),
}

/// The cluster's state before the shutdown was requested.
pub(super) struct ShutdownWatch {
    target: ShutdownTarget,
    incarnations: BTreeMap<ServerName, Incarnation>,
    queried_server: ServerName,
    /// The queried node's guard, if it runs on this machine.
    guard: Option<ProcessId>,
}

impl ShutdownWatch {
    pub(super) async fn capture(context: &Context, who: ShutdownTarget) -> Result<Self, AppError> {
        let now = status(context).await?;
        Ok(Self {
            target: who,
            incarnations: now.servers.iter().map(|one| (one.name.clone(), one.incarnation)).collect(),
            queried_server: now.seen_from,
            guard: context.options.address.is_none().then(|| guard_of(&context.options.data)).flatten(),
        })
    }

    /// Waits as `waiting` specifies, and reports the outcome.
    pub(super) async fn wait_and_report(
        &self,
        context: &Context,
        accepted: Accepted,
        waiting: WaitOptions,
    ) -> Result<ExitCode, AppError> {
        let (revision, name) = (accepted.revision, self.name());
        if waiting.no_wait {
            let value = json!({ "revision": revision });
            context.show_outcome(&value, |_| format!("{name} is stopping (revision {revision})"))?;
            return Ok(ExitCode::SUCCESS);
        }
        let late = format!("{name} has not stopped yet");
        let hint = "`tasuki cluster status` shows it";
        let Some(()) =
            wait_interruptibly(context, waiting.timeout, &late, hint, self.follow(context)).await?
        else {
            return Ok(interrupted());
        };
        // A quorum accepted the shutdown, which has succeeded even if it was the end of that quorum.
        context.response_flags.may_be_old.store(false, Ordering::Relaxed);
        let value = json!({ "revision": revision, "stopped": true });
        context.show_outcome(&value, |_| format!("{name} has stopped (revision {revision})"))?;
        Ok(ExitCode::SUCCESS)
    }

    fn name(&self) -> String {
        match &self.target {
            ShutdownTarget::Server(server) => server.to_string(),
            ShutdownTarget::Cluster => "the cluster".to_owned(),
        }
    }

    async fn follow(&self, context: &Context) -> Result<(), AppError> {
        let mut line = ProgressLine::new(context.out.json);
        let began = Instant::now();
        let (mut answered, mut stops) = (began, true);
        let done = loop {
            let what = match status(context).await {
                Ok(now) => {
                    answered = Instant::now();
                    match self.progress(&now) {
                        Progress::Left => break Ok(()),
                        Progress::CalledOff => {
                            let why = "the shutdown was cancelled: the cluster is running";
                            break Err(AppError::Failed(why.to_owned()));
                        }
                        Progress::Underway(groups, what) => {
                            stops = !groups.is_empty();
                            what
                        }
                    }
                }
                Err(error) if error.exit() == Exit::Unreachable => {
                    if self.has_exited(answered.elapsed(), stops) {
                        break Ok(());
                    }
                    let ends = self.queried_node_is_leaving() && self.guard.is_some();
                    if !ends && answered.elapsed() > NODE_GONE {
                        break Err(error);
                    }
                    "the node has exited; waiting for its guard to clean up".to_owned()
                }
                Err(error) => break Err(error),
            };
            line.show(&format!("{what} ({} s)", began.elapsed().as_secs()));
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        line.end();
        done
    }

    fn queried_node_is_leaving(&self) -> bool {
        match &self.target {
            ShutdownTarget::Server(server) => *server == self.queried_server,
            ShutdownTarget::Cluster => true,
        }
    }

    /// Whether an unresponsive node has finished shutting down.
    fn has_exited(&self, silent: Duration, stops: bool) -> bool {
        self.queried_node_is_leaving()
            && match self.guard {
                // Wait until the guard's parent has reaped it: until then, a service manager would treat the
                // next start as redundant.
                Some(guard) => match stat(guard.pid).filter(|now| now.id == guard) {
                    Some(now) => now.ended && silent > GUARD_EXIT_TIMEOUT,
                    None => true,
                },
                None => !stops && silent > GUARD_EXIT_TIMEOUT,
            }
    }

    fn progress(&self, now: &ClusterStatus) -> Progress {
        let is_new = |server: &ServerName, incarnation: Incarnation| {
            self.incarnations.get(server).is_none_or(|before| incarnation > *before)
        };
        let mut leaving = now.servers.iter().filter(|server| match &self.target {
            ShutdownTarget::Server(name) => server.name == *name,
            ShutdownTarget::Cluster => matches!(server.state, ServerState::Up | ServerState::Leaving),
        });
        match &self.target {
            ShutdownTarget::Server(_) => {
                // A node has exited once it is silent; the queried node still responds.
                let gone = leaving.clone().all(|server| {
                    is_new(&server.name, server.incarnation)
                        || server.state == ServerState::Down && server.silent
                });
                if gone {
                    return Progress::Left;
                }
            }
            ShutdownTarget::Cluster if now.confirmed && now.mode == ModeName::Running => {
                let same = leaving.any(|server| !is_new(&server.name, server.incarnation));
                return if same { Progress::CalledOff } else { Progress::Left };
            }
            ShutdownTarget::Cluster => {}
        }
        let groups = now.groups.iter().filter(|group| match &self.target {
            ShutdownTarget::Server(name) => group.server.as_ref() == Some(name),
            ShutdownTarget::Cluster => group.server.is_some(),
        });
        let (mut names, mut labels) = (Vec::new(), Vec::new());
        for group in groups {
            let stuck = group.resources.iter().find(|one| one.state == ResourceState::OfflineFailure);
            let stuck = stuck.map_or_else(String::new, |one| format!(" (its {} does not stop)", one.name));
            names.push(group.name.clone());
            labels.push(format!("{}{stuck}", group.name));
        }
        let what = if names.is_empty() { "the node to exit".to_owned() } else { labels.join(", ") };
        Progress::Underway(names, format!("{} is stopping, waiting for {what}", self.name()))
    }
}

async fn status(context: &Context) -> Result<ClusterStatus, AppError> {
    context.connect().await?.cluster_status().await
}

/// The guard that holds the data directory's lock.
fn guard_of(data: &Path) -> Option<ProcessId> {
    let holder = fs::read_to_string(data.join("guard.lock")).ok()?;
    ProcessId::of(holder.trim().parse().ok()?)
}

#[cfg(test)]
mod tests;
