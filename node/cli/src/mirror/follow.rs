//! Waits for a resync, a verification or a growth, with a progress bar.

use std::{process::ExitCode, time::Duration};

use tasuki_app::{
    AppError,
    error::Exit,
    mirrors::{CopyStatus, LocalReplica, MirrorRequest, MirrorRequestResult, VerifyResult, VolumeStatus},
};
use tasuki_core::{
    ids::{ServerName, VolumeName},
    mirror::{Colour, DiskState, LinkState},
};
use tasuki_render::mirror::repair_advice;
use tasuki_rpc::client::Client;
use tokio::time::{Instant, timeout};

use super::{RequestResult, tables};
use crate::{
    Context,
    args::WaitOptions,
    wait::{ProgressLine, interrupted},
};

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// A request takes effect within this time: a resync that is not seen by then has already finished, or never
/// started.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of one poll.
enum Step {
    Done(String),
    Failed(String),
    /// A verification has found differences, and left them.
    Differs(String),
    Underway(String),
    /// No activity is visible.
    Idle,
}

/// A volume's status before a request: a short resync can finish before the first poll.
pub(super) struct VolumeBaseline(Option<VolumeStatus>);

impl VolumeBaseline {
    /// Fetches the current status.
    pub(super) async fn capture(client: &Client, volume: &VolumeName) -> Result<Self, AppError> {
        Ok(Self(client.mirror_status(Some(volume.clone())).await?.into_iter().next()))
    }

    /// Whether a replica that is up to date now was not before, or was excluded in between, which started a
    /// new data generation.
    fn was_outdated(&self, now: &VolumeStatus, copy: &ServerName) -> bool {
        let Self(before) = self;
        before.as_ref().is_some_and(|before| {
            !before.good.contains(copy) || now.generation > before.generation && now.good.contains(copy)
        })
    }
}

/// Waits until every resync target is up to date.
pub(super) async fn rebuild(
    context: &Context,
    client: &Client,
    volume: &VolumeName,
    (before, done): (VolumeBaseline, MirrorRequestResult),
    wait: WaitOptions,
) -> Result<ExitCode, AppError> {
    let copies = done.copies.clone();
    let begun =
        |copies: &[ServerName]| copies.iter().map(|copy| copy.as_str()).collect::<Vec<_>>().join(", ");
    let text = format!("{volume} is resyncing from {} to {}", done.server, begun(&copies));
    let ordered = RequestResult { volume: volume.clone(), done };
    if wait.no_wait {
        context.show_outcome(&ordered, |_| text)?;
        return Ok(ExitCode::SUCCESS);
    }
    // An up-to-date replica stays so until the first block is copied, so it counts as done only after it was
    // seen resyncing.
    let mut moved: Vec<ServerName> = Vec::new();
    let check = |status: &VolumeStatus| check_rebuild(status, &before, &copies, &mut moved);
    watch(context, client, volume, wait, check).await
}

fn check_rebuild(
    status: &VolumeStatus,
    before: &VolumeBaseline,
    copies: &[ServerName],
    moved: &mut Vec<ServerName>,
) -> Step {
    let mut waiting = false;
    for copy in status.copies.iter().filter(|copy| copies.contains(&copy.server)) {
        let here = match &copy.here {
            Some(here) => here,
            None => return Step::Failed(format!("{} does not answer: {}", copy.server, copy.silent)),
        };
        let underway = matches!(copy.link, LinkState::SyncTarget | LinkState::SyncSource | LinkState::Paused);
        if underway {
            if !moved.contains(&copy.server) {
                moved.push(copy.server.clone());
            }
            let rests = if copy.link == LinkState::Paused { " (paused)" } else { "" };
            let far = copy.progress.as_ref().map(tables::progress_bar).unwrap_or_default();
            return Step::Underway(format!("{} to {}{rests} {far}", status.name, copy.server));
        }
        match here.disk {
            DiskState::Failed | DiskState::Diskless => {
                return Step::Failed(format!("the replica on {} is {}", copy.server, here.disk));
            }
            DiskState::UpToDate
                if moved.contains(&copy.server) || before.was_outdated(status, &copy.server) => {}
            _ => waiting = true,
        }
    }
    let is_left_out =
        |copy: &&CopyStatus| !copies.contains(&copy.server) && !status.good.contains(&copy.server);
    match status.copies.iter().find(is_left_out) {
        _ if waiting => Step::Idle,
        Some(other) => Step::Done(format!(
            "the rebuild of {} has finished; the replica on {} is still not up to date",
            status.name, other.server
        )),
        None => Step::Done(format!("every replica of {} is up to date", status.name)),
    }
}

/// Waits until a requested resync has visibly started, so that a later wait for its end does not return
/// early.
pub(super) async fn wait_until_started(
    client: &Client,
    volume: &VolumeName,
    before: &VolumeBaseline,
) -> Result<(), AppError> {
    let ordered = Instant::now();
    while ordered.elapsed() < START_TIMEOUT {
        let found = client.mirror_status(Some(volume.clone())).await?;
        let has_begun = found.iter().any(|status| {
            status.copies.iter().any(|copy| {
                copy.progress.is_some()
                    || !status.good.contains(&copy.server)
                    || before.was_outdated(status, &copy.server)
            })
        });
        if has_begun {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL / 3).await;
    }
    Ok(())
}

/// Waits until every replica is up to date, regardless of who started the resync.
pub(super) async fn wait_until_up_to_date(
    context: &Context,
    client: &Client,
    volume: &VolumeName,
    wait: WaitOptions,
) -> Result<ExitCode, AppError> {
    // Fail at once for an unknown disk.
    client.mirror_status(Some(volume.clone())).await?;
    let check = |status: &VolumeStatus| {
        let progress = status.copies.iter().find_map(|copy| Some((&copy.server, copy.progress.as_ref()?)));
        match progress {
            Some((server, far)) => {
                Step::Underway(format!("{volume} to {server} {}", tables::progress_bar(far)))
            }
            None if status.copies.iter().all(is_up_to_date) => {
                Step::Done(format!("every replica of {volume} is up to date"))
            }
            None => Step::Idle,
        }
    };
    watch(context, client, volume, wait, check).await
}

/// A replica whose server was lost may still be recorded as up to date. A known difference does not count,
/// because waiting does not end it.
fn is_up_to_date(copy: &CopyStatus) -> bool {
    copy.here.as_ref().is_some_and(|here| Colour::of(here.disk, copy.link) == Colour::Green)
}

/// Repeats the request for as long as the new range is being zeroed.
pub(super) async fn resize(
    context: &Context,
    client: &Client,
    volume: &VolumeName,
) -> Result<MirrorRequestResult, AppError> {
    let (mut line, mut has_waited) = (ProgressLine::new(context.out.json), false);
    let result = loop {
        match client.mirror_order(volume, &MirrorRequest::Resize).await {
            Err(AppError::Coded { code, message, .. }) if code == "TSK-1865" => line.show(&message),
            result => break result,
        }
        has_waited = true;
    };
    line.end();
    match result {
        // It has finished between two requests.
        Err(error) if has_waited && error.code() == "TSK-1864" => {
            let status = client.mirror_status(Some(volume.clone())).await?.pop();
            let done = |it: VolumeStatus| {
                Some(MirrorRequestResult { server: it.owner?, copies: Vec::new(), size: it.size })
            };
            status.and_then(done).ok_or(error)
        }
        result => result,
    }
}

/// Waits for the result of a verification or repair.
pub(super) async fn verify(
    context: &Context,
    client: &Client,
    volume: &VolumeName,
    done: MirrorRequestResult,
    wait: WaitOptions,
) -> Result<ExitCode, AppError> {
    let server = done.server.clone();
    let ordered = RequestResult { volume: volume.clone(), done };
    if wait.no_wait {
        context
            .out
            .show(&ordered, |one| format!("{} is being verified by {}", one.volume, one.done.server))?;
        return Ok(ExitCode::SUCCESS);
    }
    let check = |status: &VolumeStatus| {
        let here =
            status.copies.iter().find(|copy| copy.server == server).and_then(|copy| copy.here.as_ref());
        match here {
            Some(LocalReplica { verified: Some(verified), .. }) => {
                match (verify_outcome(verified), unreadable_blocks(status)) {
                    (Step::Done(verdict), Some(why)) => Step::Failed(format!("{verdict}, but {why}")),
                    (outcome, _) => outcome,
                }
            }
            Some(here) => {
                let progress = here.peers.iter().find_map(|peer| peer.progress.as_ref());
                progress.map_or(Step::Idle, |far| {
                    Step::Underway(format!("{} {}", status.name, tables::progress_bar(far)))
                })
            }
            None => Step::Failed(format!("{server} does not answer")),
        }
    };
    watch(context, client, volume, wait, check).await
}

/// The blocks that a verification could not repair, because no replica can read them.
fn unreadable_blocks(status: &VolumeStatus) -> Option<String> {
    let mut problems = status.copies.iter().filter_map(|copy| Some(&copy.here.as_ref()?.problem));
    let problem = problems.find(|problem| problem.starts_with("TSK-1869"))?;
    Some(format!("{problem}; `tasuki mirror differences {}` names their files", status.name))
}

fn verify_outcome(verified: &VerifyResult) -> Step {
    let verdict = tables::verdict(verified);
    if !verified.problem.is_empty() {
        Step::Failed(verdict)
    } else if verified.different.is_empty() || verified.repaired {
        Step::Done(verdict)
    } else {
        Step::Differs(verdict)
    }
}

async fn watch(
    context: &Context,
    client: &Client,
    volume: &VolumeName,
    wait: WaitOptions,
    mut check: impl FnMut(&VolumeStatus) -> Step,
) -> Result<ExitCode, AppError> {
    let mut line = ProgressLine::new(context.out.json);
    let following = async {
        let mut idle_since = Instant::now();
        loop {
            let found = match client.mirror_status(Some(volume.clone())).await {
                // The queried node may be restarting.
                Err(error) if error.exit() == Exit::Unreachable && idle_since.elapsed() < START_TIMEOUT => {
                    Vec::new()
                }
                found => found?,
            };
            if let Some(status) = found.into_iter().next() {
                match check(&status) {
                    Step::Done(text) => return Ok((status, text)),
                    Step::Failed(why) => return Err(AppError::Failed(why)),
                    Step::Differs(message) => {
                        let (code, remedy) = ("TSK-1809".to_owned(), repair_advice(&status));
                        return Err(AppError::Coded { code, message, remedy, exit: Exit::Failed });
                    }
                    Step::Underway(text) => {
                        idle_since = Instant::now();
                        line.show(&text);
                    }
                    Step::Idle if idle_since.elapsed() >= START_TIMEOUT => {
                        return Err(AppError::Failed(format!(
                            "{volume} shows no progress; see `tasuki mirror status {volume}`"
                        )));
                    }
                    Step::Idle => {}
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let limited = async {
        match wait.timeout {
            Some(limit) => timeout(limit, following).await.unwrap_or_else(|_| {
                Err(AppError::TookTooLong(format!("{volume} has not finished after {limit:?}; it continues")))
            }),
            None => following.await,
        }
    };
    let ended = tokio::select! {
        biased;
        ended = limited => ended,
        _ = tokio::signal::ctrl_c() => {
            context.out.say(&format!("stopped waiting; the operation continues: `tasuki mirror status {volume}`"));
            return Ok(interrupted());
        }
    };
    line.end();
    let (status, text) = ended?;
    context.show_outcome(&status, |_| text)?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unrepaired_differences_are_a_failure() {
        let clean = VerifyResult { compared: 4096, ..VerifyResult::default() };
        assert!(matches!(verify_outcome(&clean), Step::Done(_)));
        let differs = VerifyResult { different: vec![(0, 4096)], ..clean.clone() };
        assert!(matches!(verify_outcome(&differs), Step::Differs(_)));
        assert!(matches!(verify_outcome(&VerifyResult { repaired: true, ..differs }), Step::Done(_)));
        assert!(matches!(verify_outcome(&VerifyResult { problem: "cut".into(), ..clean }), Step::Failed(_)));
    }
}
