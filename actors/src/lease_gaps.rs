//! Follows this server's lease: publishes the local incident while it has none, and reports each gap afterwards.
//!
//! The alert actor runs this. The record is saved in the journal directory, so a restart loses nothing.

use std::{path::PathBuf, sync::Arc, time::Duration};

use tasuki_core::{
    incidents::local::{LeaseLog, LeaseState, STAMP_INTERVAL, is_planned},
    registry::{Author, Command, Level},
    time::{Timestamp, WallTime},
};
use tasuki_storage::journal::{load_lease_log, save_lease_log};
use tokio::{sync::watch, task::spawn_blocking, time::sleep};

use crate::{context::Context, follow::until_beat, propose::propose, status::RegistryError};

/// The wait before a report and between its attempts. The groups that resume report their state first.
const REPORT_DELAY: Duration = Duration::from_secs(1);

pub(crate) async fn follow(context: Arc<Context>) {
    let dir = context.options.journal.clone();
    let saved = match dir.clone() {
        Some(dir) => spawn_blocking(move || load_lease_log(&dir)).await.unwrap_or_default(),
        None => LeaseLog::default(),
    };
    let log = watch::Sender::new(saved);
    // Neither a slow disk nor a missing leader may delay the observation.
    tokio::join!(save(dir, log.subscribe()), observe(&context, &log), report(&context, &log));
}

async fn observe(context: &Context, log: &watch::Sender<LeaseLog>) {
    let (mut turns, mut isolation) = (context.lease_turns.subscribe(), context.isolation.clone());
    let mut registry = context.registry.subscribe();
    let mut resumed_at = isolation.borrow().resumed.as_ref().map(|resumed| resumed.at);
    let mut had_lease = false;
    loop {
        let (state, wall, now) = (context.state(), context.ports.clock.wall(), context.ports.clock.now());
        let to_wall = |at: Timestamp| {
            WallTime(wall.0.saturating_sub(u64::try_from(now.since(at).as_millis()).unwrap_or(u64::MAX)))
        };
        let (end, resumed) = (*context.lease.borrow(), isolation.borrow_and_update().resumed.clone());
        let lease = match (end, context.is_isolated()) {
            (Some(end), false) if end > now => Some(LeaseState::Held),
            (Some(end), _) => Some(LeaseState::Expired { at: to_wall(end) }),
            (None, true) => Some(LeaseState::Expired { at: wall }),
            // Otherwise the guard still holds the lease of the previous node.
            (None, false) => context.stopped_before.map(|_| LeaseState::NotYet),
        };
        had_lease |= end.is_some();
        // Only a server that stops on purpose hands its lease back.
        let is_planned = had_lease && end.is_none() || is_planned(&state, context.me(), wall);
        let is_held = lease == Some(LeaseState::Held);
        let resumed = resumed.filter(|resumed| resumed_at.replace(resumed.at) != Some(resumed.at));
        log.send_if_modified(|log| {
            let before = log.clone();
            if let Some(resumed) = resumed.filter(|_| !is_planned) {
                log.on_resumed(to_wall(resumed.at.before(resumed.isolated_for)));
            }
            if let Some(lease) = lease.filter(|_| is_held || !is_planned) {
                log.on(lease, wall);
            }
            if is_planned {
                log.on_planned(&state, context.me(), wall);
            }
            *log != before
        });
        let is_expected = log.borrow().expects_shutdown(&state, context.me(), wall);
        let incident = log.borrow().incident(&state, context.me()).filter(|_| !is_expected);
        context
            .local_incident
            .send_if_modified(|known| std::mem::replace(known, incident.clone()) != incident);
        drop(state);
        tokio::select! {
            biased;
            Ok(()) = turns.changed() => {}
            Ok(()) = isolation.changed() => {}
            // A node that has just started reads its registry later.
            Ok(()) = registry.changed(), if !is_held => {}
            () = sleep(until_beat(context.born, STAMP_INTERVAL)) => {}
        }
    }
}

async fn report(context: &Arc<Context>, log: &watch::Sender<LeaseLog>) {
    let mut changes = log.subscribe();
    loop {
        let next = changes.borrow_and_update().next_report();
        let Some(gap) = next else {
            if changes.changed().await.is_err() {
                return;
            }
            continue;
        };
        sleep(REPORT_DELAY).await;
        if !context.holds_lease() {
            continue;
        }
        let server = context.me().clone();
        let (author, command) = (Author::Server(server.clone()), Command::ReportGap { server, gap });
        // Retrying is safe: a gap is recorded once.
        let is_done = context.state().level() < Level::INCIDENTS
            || matches!(
                propose(context, author, command, None, Vec::new()).await,
                Ok(_) | Err(RegistryError::Refused(_))
            );
        if is_done {
            log.send_modify(|log| log.on_reported(gap));
        }
    }
}

async fn save(dir: Option<PathBuf>, mut log: watch::Receiver<LeaseLog>) {
    let Some(dir) = dir else { return };
    let mut has_failed = false;
    while log.changed().await.is_ok() {
        let (dir, record) = (dir.clone(), log.borrow_and_update().clone());
        let error = spawn_blocking(move || save_lease_log(&dir, &record)).await.ok().and_then(Result::err);
        if let Some(error) = error.as_ref().filter(|_| !has_failed) {
            tracing::warn!(%error, "cannot save the times of the lease; an outage across a restart will not be measured");
        }
        has_failed = error.is_some();
    }
}
