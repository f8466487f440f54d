//! Follows each applied change. The work depends on the groups that the change touches, not on their total.

use std::{collections::BTreeSet, mem};

use super::{Incidents, groups::is_serving, servers::Loss};
use crate::{
    ids::{ResourceName, ServerName},
    registry::{Author, Command, Key, Proposal, State},
    time::WallTime,
};

/// What a command overwrites, and is needed afterwards.
pub(super) struct Before {
    loss: Option<Loss>,
    /// The group that reports or is released was online.
    was_serving: bool,
}

impl Before {
    pub(super) fn of(state: &State, proposal: &Proposal) -> Self {
        let was_serving = match &proposal.command {
            Command::Report { group, .. } | Command::Released { group, .. } => {
                state.groups.get(group).is_some_and(is_serving)
            }
            _ => false,
        };
        Self { loss: Loss::of(state, proposal), was_serving }
    }
}

/// The incidents during one change, beside the rest of the state after it.
pub(super) struct Tracker<'a> {
    pub state: &'a State,
    pub log: Incidents,
    pub now: WallTime,
    /// The server that proposed the change, unless an operator did.
    pub by: Option<&'a ServerName>,
    /// The incidents whose status may have changed.
    pub changed: BTreeSet<u64>,
    /// The standalone resources with an instance whose outage has begun, ended or become a fault.
    pub touched: BTreeSet<ResourceName>,
}

fn track(state: &mut State, now: WallTime, by: Option<&ServerName>, work: impl FnOnce(&mut Tracker<'_>)) {
    let log = mem::take(&mut state.incidents);
    let mut tracker = Tracker { state, log, now, by, changed: BTreeSet::new(), touched: BTreeSet::new() };
    work(&mut tracker);
    for resource in mem::take(&mut tracker.touched) {
        tracker.follow_instances(&resource);
    }
    let Tracker { mut log, changed, .. } = tracker;
    for id in changed {
        log.update_status(id, now);
    }
    state.incidents = log;
}

/// Updates the incidents for a command that was just applied and touched `keys`.
pub(super) fn follow(state: &mut State, proposal: &Proposal, before: &Before, keys: &[Key]) {
    let by = match &proposal.author {
        Author::Leader(server) | Author::Server(server) => Some(server),
        Author::Operator(_) => None,
    };
    track(state, proposal.at, by, |tracker| {
        let state = tracker.state;
        if let Some(loss) = &before.loss {
            tracker.on_loss(loss);
        }
        match &proposal.command {
            Command::Report { group, .. } | Command::Released { group, .. } => {
                tracker.on_report(group, before.was_serving);
            }
            Command::Assign { group, server, .. } => tracker.on_assigned(group, server),
            Command::CountRetry { group, resource, server, kind, .. } => {
                tracker.on_retry(group, resource, server, *kind, proposal.reason.as_ref());
            }
            Command::CountRestart { group, monitor, server, .. } => {
                tracker.on_restart(group, monitor, server)
            }
            Command::MonitorReport { monitor, server, report } => {
                tracker.on_check(monitor, server, report);
                tracker.on_failed_check(monitor, server);
            }
            Command::Finally { group, .. } => tracker.on_final_action(group),
            Command::ServerStarted { server, .. } | Command::RodeThrough { server, .. } => {
                tracker.on_back(server, proposal.at);
            }
            Command::ReportGap { server, gap } => tracker.on_gap(server, gap),
            Command::RenameGroup { group, name, .. } => tracker.log.rename(group, name),
            _ => {}
        }
        for key in keys {
            match key {
                Key::GroupConfig(group)
                | Key::Target(group)
                | Key::Ownership(group)
                | Key::Report(group)
                | Key::Facts(group) => tracker.follow_group(group),
                Key::Note(name) => {
                    let promoter = state.database_of(name).and_then(|resource| state.promoter(resource));
                    promoter.into_iter().for_each(|group| tracker.follow_service(group));
                }
                Key::ServerConfig(server) => tracker.on_configured(server),
                _ => {}
            }
        }
        let concerns_monitors = |key: &Key| {
            matches!(
                key,
                Key::MonitorReports(_)
                    | Key::MonitorSuspension(_)
                    | Key::MonitorConfig(_)
                    | Key::Maintenance(_)
                    | Key::Mode
            )
        };
        if keys.iter().any(concerns_monitors) {
            tracker.on_monitors_changed();
        }
    });
}

/// Carries the incidents into the registry that a forced recovery has built from `old`, and records that as a loss
/// of the quorum.
pub(super) fn follow_recovery(state: &mut State, old: &State, me: &ServerName, now: WallTime) {
    state.incidents = old.incidents.clone();
    track(state, now, Some(me), |tracker| {
        tracker.on_recovery(old);
        old.incidents.down.keys().for_each(|group| tracker.follow_group(group));
    });
}
