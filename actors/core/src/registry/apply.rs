//! `apply(&mut State, Proposal) -> Reply`: total and atomic.
//!
//! Every precondition is checked again here: an entry may have been decided on a stale registry (R12), by a
//! deposed leader, or by a server that is no longer the owner. A refused command changes nothing.
//!
//! Everything that `apply` writes must be the same in every version, texts too. The one exception is this server's
//! [draft](crate::incidents) of the incidents and alerts. The rules here do not see it.

use std::{collections::BTreeSet, mem};

use super::{
    Command, Key, Level, Proposal, Refusal, Reply, State, access::IssuedCertificate,
    admission::JoinCredentials, alerts::AlertCommand, level,
};
use crate::{
    events::{ChangeEvent, Event, kinds},
    ids::RaftId,
    incidents,
    internal::{
        added_commands::{AddedCommand, QUORUM_ENDS_WITH},
        rehearsal::is_rehearsal,
    },
    planted::{self, Planted},
    reason::Reason,
    time::WallTime,
};

mod access;
mod alerts;
mod check;
mod claims;
mod configuration;
mod drift;
mod facts;
mod failed_starts;
mod fence_progress;
mod fencing;
mod invariants;
mod isolation;
mod joining;
mod keys;
mod lease_bounds;
mod leftovers;
mod levels;
mod maintenance;
mod mirror;
mod monitors;
mod non_critical;
mod operators;
mod ownership;
mod passwords;
mod pools;
mod rename;
mod replica_moves;
mod reports;
mod restore;
mod roles;
mod servers;
mod startup;
mod units;
mod waiting;
mod write;

/// Applies one committed command, and drafts the incidents and alerts that follow from it. Deterministic: every server
/// gets the same reply and, apart from the draft of another version, the same state.
///
/// A proposal that is in the log a second time changes nothing, and is answered as the first time.
pub fn apply(state: &mut State, proposal: &Proposal) -> Reply {
    if let Some(reply) = proposal.id.and_then(|id| state.answered.to(id)) {
        return reply.clone();
    }
    let reply = check_and_apply(state, proposal).unwrap_or_else(Reply::Refused);
    if let Some(id) = proposal.id {
        state.answered.remember(id, reply.clone());
    }
    reply
}

fn check_and_apply(state: &mut State, proposal: &Proposal) -> Result<Reply, Refusal> {
    if proposal.lineage != state.lineage && !matches!(proposal.command, Command::Initialise { .. }) {
        return Err(Refusal::OtherLineage(proposal.lineage.clone()));
    }
    for (key, then) in &proposal.read {
        let now = state.revision_of(key);
        if now != *then && !planted::is(Planted::StaleReads) {
            return Err(Refusal::MovedOn { key: key.clone(), then: *then, now });
        }
    }
    let (added, reason) = (AddedCommand::of(&proposal.command), proposal.reason.as_ref());
    let needs = match &added {
        Some(added) => level::needs_added(added, reason),
        None => level::needs(&proposal.command, reason),
    };
    if needs > state.level() {
        return Err(state.not_yet(needs));
    }
    // A part and a commit of incidents change no key, so they get no revision.
    let stored = Reply::Applied { revision: state.revision, raft_id: None };
    if let Command::Part { of, number, text } = &proposal.command {
        return if state.parts.add(*of, *number, text) { Ok(stored) } else { Err(Refusal::NotWhole) };
    }
    match added {
        Some(AddedCommand::Fence { server, step }) => {
            make_change(state, proposal, &|change| change.fence_step(&server, &step, &proposal.author))
        }
        Some(AddedCommand::CommitIncidents { update }) => update.apply(state).map(|()| stored),
        Some(AddedCommand::SetQuorumEndsWith { member }) => {
            make_change(state, proposal, &|change| change.set_entry(&QUORUM_ENDS_WITH, None, member.as_ref()))
        }
        Some(AddedCommand::StopMember { group, member, force }) => {
            make_change(state, proposal, &|change| change.stop_member(&group, &member, force))
        }
        Some(AddedCommand::StartMember { group, member }) => {
            make_change(state, proposal, &|change| change.start_member(&group, &member))
        }
        Some(AddedCommand::GiveUpAddresses { group, epoch, addresses }) => {
            make_change(state, proposal, &|change| change.give_up_addresses(&group, epoch, &addresses))
        }
        None => make_change(state, proposal, &|change| change.perform(proposal)),
    }
}

/// Changes the state by the command's `rule`. An accepted change gets a revision and, unless it is frequent, an entry in
/// the history.
fn make_change(
    state: &mut State,
    proposal: &Proposal,
    rule: &dyn Fn(&mut Change<'_>) -> Result<(), Refusal>,
) -> Result<Reply, Refusal> {
    let (timing, level) = (state.timing(), state.level());
    let is_delivery = matches!(proposal.command, Command::Alerts { command: AlertCommand::Delivered { .. } });
    // Such changes stay out of the history.
    let is_frequent = matches!(proposal.command, Command::Claim { .. } | Command::Session { .. })
        || matches!(AddedCommand::of(&proposal.command), Some(AddedCommand::Fence { step, .. }) if step.is_bookkeeping())
        || is_delivery && level >= Level::PAGING
        || level >= Level::REHEARSALS && is_rehearsal(&proposal.command)
        || state.only_advances(&proposal.command);
    let before = (!is_frequent || is_delivery).then(|| incidents::Before::of(state, proposal));
    let event = (!is_frequent).then(|| event_of(state, &proposal.command));
    // The drafts of different versions may differ, so they are out of the state while the change is decided.
    let draft = (level >= Level::COMMITTED_INCIDENTS)
        .then(|| (mem::take(&mut state.incidents), mem::take(&mut state.alerts)));
    let mut change = Change::new(state, proposal.at);
    let outcome = rule(&mut change).map(|()| change.carry_lease_bounds(timing, level));
    let Change { keys, raft_id, alert_commands, .. } = change;
    if let Some(draft) = draft {
        (state.incidents, state.alerts) = draft;
    }
    outcome?;
    state.revision = state.revision.next();
    alert_commands.into_iter().for_each(|command| alerts::store(state, command, proposal));
    if let Some(event) = event {
        let event = ChangeEvent::new(event, proposal.reason.as_ref().map(Reason::event));
        state.record(proposal.author.clone(), proposal.at, event, keys);
    }
    if let Some(before) = before {
        incidents::follow(state, proposal, before);
    }
    Ok(Reply::Applied { revision: state.revision, raft_id })
}

/// The event of a command, which may depend on the `state` before it.
fn event_of(state: &State, command: &Command) -> Event {
    let specific = match command {
        _ if state.level() < Level::AWAITED => None,
        Command::RevokeGroups { server, groups, .. } if groups.is_empty() => {
            Some(kinds::server_awaited(server))
        }
        Command::ServerStarted { server, incarnation, .. } => {
            let same = state.presence(server).filter(|presence| presence.incarnation == *incarnation);
            same.map(|_| kinds::server_returned(server))
        }
        Command::Release { group, epoch, .. } => {
            let owner = state.groups.get(group).and_then(|entry| entry.ownership.value.owner.as_ref());
            owner.map(|owner| kinds::group_must_leave_server(group, epoch, owner))
        }
        _ => None,
    };
    specific.unwrap_or_else(|| command.event())
}

/// One change in progress. Every arm finishes its checks before its first write, so that a refusal changes
/// nothing.
struct Change<'a> {
    state: &'a mut State,
    at: WallTime,
    /// The keys that it touches, without duplicates.
    keys: Vec<Key>,
    seen: BTreeSet<Key>,
    raft_id: Option<RaftId>,
    alert_commands: Vec<AlertCommand>,
}

impl<'a> Change<'a> {
    fn new(state: &'a mut State, at: WallTime) -> Self {
        Self { state, at, keys: Vec::new(), seen: BTreeSet::new(), raft_id: None, alert_commands: Vec::new() }
    }

    fn perform(&mut self, proposal: &Proposal) -> Result<(), Refusal> {
        match &proposal.command {
            Command::Initialise { lineage, config, founder, text } => {
                self.initialise(lineage, config, founder, text.as_deref(), &proposal.author)
            }
            Command::SetConfig { config } => self.push_config(config, None, &proposal.author),
            Command::PushConfig { config, text } => self.push_config(config, Some(text), &proposal.author),
            Command::Restore { config, text, wishes } => self.restore(config, text, wishes, &proposal.author),
            Command::IssueToken { id, digest, server, expires } => {
                self.issue_token(id, digest, server.as_ref(), *expires)
            }
            Command::Join { token, digest, server } => {
                self.join(&JoinCredentials { token, digest, server, by: None }, &proposal.author)
            }
            Command::JoinByKey { token, digest, server, by } => {
                self.join(&JoinCredentials { token, digest, server, by: Some(by) }, &proposal.author)
            }
            Command::ShowKey { server, raft_id, key } => self.register_key(server, *raft_id, key),
            Command::IssueCertificate { key, name, role, until } => {
                let by = proposal.author.clone();
                let issued =
                    IssuedCertificate { name: name.clone(), role: *role, since: self.at, until: *until, by };
                self.issue_certificate(key, issued);
                Ok(())
            }
            Command::Revoke { which } => self.revoke(which, &proposal.author),
            Command::Keys { command } => self.keys(command, &proposal.author),
            Command::Session { command } => {
                self.session(command);
                Ok(())
            }
            Command::Password { command } => {
                self.password(command, &proposal.author);
                Ok(())
            }
            Command::SetKnob { setting } => {
                // An operator may have set a fixed `detect` while this was in flight.
                if self.state.sets_detect() {
                    self.state.knob =
                        Some(self.updated_item(setting.clone(), Key::Knob, |s| s.knob.as_ref()));
                }
                Ok(())
            }
            Command::ExpireLeaseBounds { servers } => {
                self.expire_lease_bounds(servers);
                Ok(())
            }
            Command::ServerStarted { server, incarnation, boot } => {
                self.server_started(server, *incarnation, boot)
            }
            Command::ServerGone { server, incarnation } => {
                self.server_gone(server, *incarnation, proposal.reason.as_ref())
            }
            Command::ServerStopped { server, incarnation } => {
                self.server_stopped(server, *incarnation, proposal.reason.as_ref())
            }
            Command::RevokeGroups { server, incarnation, groups } => {
                self.revoke_groups(server, *incarnation, groups, proposal.reason.as_ref())
            }
            Command::ServerPause { server, until } => self.server_pause(server, *until),
            Command::RodeThrough { server, incarnation, .. } => self.rode_through(server, *incarnation),
            Command::ReportGap { server, .. } => self.presence(server).map(|_| ()),
            Command::EndExemption { group, epoch } => self.end_exemption(group, *epoch),
            Command::NoteTieBreak { record, made, place } => self.note_tie_break(record, *made, place),
            Command::RequestFence { server, incarnation, because } => {
                self.request_fence(server, *incarnation, because, &proposal.author)
            }
            Command::FenceTried { server, incarnation, tried, failed } => {
                self.fence_attempted(server, *incarnation, tried, *failed)
            }
            Command::ServerFenced { server, incarnation, by } => self.server_fenced(server, *incarnation, by),
            Command::WatchdogArmed { server, incarnation, timeout } => {
                self.watchdog_armed(server, *incarnation, *timeout)
            }
            Command::ReportDrift { server, update } => self.report_drift(server, update),
            Command::Leftovers { server, leftovers } => self.leftovers(server, leftovers),
            Command::Announce { server, incarnation, speaks } => self.announce(server, *incarnation, speaks),
            Command::RaiseLevel { level } => self.raise_level(*level),
            Command::FenceLifted { server } => self.fence_lifted(server),
            Command::RemoveServer { server, config, text } => {
                self.remove_server(server, config, text.as_deref(), &proposal.author)
            }
            Command::ServerLeave { server, after } => self.server_leave(server, *after),
            Command::ServerStandby { server, until, force } => self.server_standby(server, *until, *force),
            Command::ServerResume { server } => self.server_resume(server),
            Command::MonitorSuspend { monitor, until } => self.monitor_suspend(monitor, *until),
            Command::MonitorResume { monitor } => self.monitor_resume(monitor),
            Command::MonitorFail { monitor, server } => self.monitor_fail(monitor, server),
            Command::Note { name, server, value, until_reboot } => {
                self.set_attribute(name, server.as_ref(), value.as_ref(), *until_reboot)
            }
            Command::Alerts { command } => {
                self.alerts(command.clone());
                Ok(())
            }
            Command::SetMode { mode } => self.set_mode(*mode),
            Command::StartGroup { group, on } => self.start_group(group, on.as_ref(), proposal),
            Command::StopGroup { group, force } => self.stop_group(group, *force, proposal),
            Command::MoveGroup { group, to, force } => self.move_group(group, to.as_ref(), *force, proposal),
            Command::Volume { volume, command } => self.volume(volume, command, &proposal.read),
            Command::Claim { command } => self.claim(command, &proposal.author),
            Command::Restart { group, member, force } => {
                self.restart(group, member.as_ref(), *force, &proposal.author)
            }
            Command::Restarted { group, request } => {
                self.member_restarted(group, *request);
                Ok(())
            }
            Command::BeginMaintenance { group, until } => self.begin_maintenance(group, *until),
            Command::EndMaintenance { group } => self.end_maintenance(group),
            Command::RenameGroup { group, name, config, text } => {
                self.rename_group((group, name), config, text, &proposal.author)
            }
            Command::Drill { group, step } => self.drill(group, step, proposal),
            Command::ResetFailures { group } => self.reset_failures(group),
            Command::FillPools { members } => self.fill_pools(members),
            Command::Assign { group, server, epoch, event } => {
                self.assign(group, server, *epoch, *event, proposal)
            }
            Command::Release { group, epoch, to, event, charge } => {
                let reason = proposal.reason.as_ref();
                self.release(group, *epoch, to.as_ref(), *event, charge.as_ref(), reason)
            }
            Command::Released { group, epoch, server } => self.released(group, *epoch, server),
            Command::Finally { group, epoch, resource, action } => {
                self.final_action(group, *epoch, resource, *action)
            }
            Command::Report { group, report } => self.report(group, report),
            Command::CountRetry { group, epoch, resource, server, kind } => {
                self.count_retry(group, *epoch, resource, server, *kind)
            }
            Command::CountRestart { group, epoch, monitor, resource, server } => {
                self.count_restart(group, *epoch, monitor, resource, server)
            }
            Command::Steady { group, epoch, resource, monitors } => {
                self.reset_counters(group, *epoch, resource, monitors)
            }
            Command::ClimbAnew { group, epoch, resource } => self.restart_escalation(group, *epoch, resource),
            Command::Lacks { group, epoch, resource, server, what } => {
                self.report_prerequisite(group, *epoch, resource, server, what.as_ref())
            }
            Command::MonitorReport { monitor, server, report } => {
                self.monitor_report(monitor, server, report)
            }
            // The log's reader replaces `Whole` with the reassembled command, unless parts are missing.
            Command::Part { .. } | Command::Whole { .. } => Err(Refusal::NotWhole),
        }
    }
}

#[cfg(test)]
mod tests;
