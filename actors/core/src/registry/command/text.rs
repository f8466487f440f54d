//! The event of each command. Its stored sentence is the command's `Display` text.

use std::{collections::BTreeMap, fmt};

use super::{ClusterModeLabel, Command, Proposal};
use crate::{
    config::FinalAction,
    drill::record::DrillStep,
    events::{Event, kinds},
    ids::{PoolName, ServerName},
    internal::added_commands::AddedCommand,
    membership::adaptive_detect::DetectSetting,
    registry::{
        access::RevocationScope,
        alerts::AlertCommand,
        fencing::progress::FenceStep,
        keys::{KeysCommand, Stage},
        leftovers,
        mirror::VolumeCommand,
        passwords::PasswordCommand,
        state::MonitorState,
    },
    wording::{Worded, Wording},
};

fn list<T: fmt::Display>(names: impl IntoIterator<Item = T>) -> String {
    names.into_iter().map(|name| name.to_string()).collect::<Vec<_>>().join(", ")
}

/// `front: kiki, lala; back: momo`
fn by_pool(members: &BTreeMap<ServerName, PoolName>) -> String {
    let mut pools: BTreeMap<&PoolName, Vec<&ServerName>> = BTreeMap::new();
    for (server, pool) in members {
        pools.entry(pool).or_default().push(server);
    }
    pools
        .into_iter()
        .map(|(pool, servers)| format!("{pool}: {}", list(servers)))
        .collect::<Vec<_>>()
        .join("; ")
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.author, self.command)
    }
}

macro_rules! display_as_stored {
    ($($name:ty),*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.event().stored())
            }
        }
    )*};
}

display_as_stored!(
    Command,
    AlertCommand,
    DetectSetting,
    DrillStep,
    KeysCommand,
    PasswordCommand,
    VolumeCommand
);

impl Worded for Command {
    fn worded(&self, wording: Wording) -> String {
        self.event().worded(wording)
    }
}

impl Command {
    pub(crate) fn event(&self) -> Event {
        match self {
            Self::Initialise { config, .. } => kinds::cluster_initialised(&config.settings.name),
            Self::SetConfig { .. } | Self::PushConfig { .. } => kinds::configuration_set(),
            Self::Restore { wishes, .. } => kinds::desired_state_restored(wishes.from),
            Self::IssueToken { id, .. } => kinds::token_issued(id),
            Self::Join { server, .. } | Self::JoinByKey { server, .. } => kinds::server_joined(server),
            Self::ShowKey { server, .. } => kinds::key_registered(server),
            Self::IssueCertificate { name, role, until, .. } => kinds::certificate_issued(name, role, until),
            Self::Revoke { which: RevocationScope::One(key) } => kinds::certificate_revoked(key),
            Self::Revoke { which: RevocationScope::Of(user) } => kinds::user_revoked(user),
            Self::Revoke { which: RevocationScope::Unlisted } => kinds::unlisted_revoked(),
            Self::Keys { command } => command.event(),
            Self::Password { command } => command.event(),
            Self::SetKnob { setting } => setting.event(),
            Self::ExpireLeaseBounds { .. } => kinds::lease_bounds_expired(),
            Self::ServerStarted { server, incarnation, .. } => kinds::server_started(server, incarnation),
            Self::ServerGone { server, incarnation } => kinds::server_lost(server, incarnation),
            Self::ServerStopped { server, incarnation } => kinds::server_stopped(server, incarnation),
            Self::RevokeGroups { server, groups, .. } if groups.is_empty() => kinds::locks_revoked(server),
            Self::RevokeGroups { server, groups, .. } => kinds::groups_revoked(server, list(groups.keys())),
            Self::ServerPause { server, until: Some(until) } => kinds::pause_announced(server, until),
            Self::ServerPause { server, until: None } => kinds::pause_ended(server),
            Self::RodeThrough { server, isolated_for, .. } => {
                kinds::rode_through(server, isolated_for.as_millis())
            }
            Self::ReportGap { server, gap } => kinds::gap_reported(server, gap.since, gap.until),
            Self::EndExemption { group, .. } => kinds::exemption_ended(group),
            Self::ServerLeave { server, .. } => kinds::server_leaving(server),
            Self::ServerStandby { server, until, force } => match (until, force) {
                (None, false) => kinds::standby(server),
                (Some(until), false) => kinds::standby_until(server, until),
                (None, true) => kinds::forced_standby(server),
                (Some(until), true) => kinds::forced_standby_until(server, until),
            },
            Self::ServerResume { server } => kinds::standby_left(server),
            Self::MonitorSuspend { monitor, until: None } => kinds::monitor_suspended(monitor),
            Self::MonitorSuspend { monitor, until: Some(until) } => {
                kinds::monitor_suspended_until(monitor, until)
            }
            Self::MonitorResume { monitor } => kinds::monitor_resumed(monitor),
            Self::MonitorFail { monitor, server } => kinds::monitor_failure_simulated(monitor, server),
            Self::Note { name, server, value, .. } => {
                let owner = server.as_ref().map_or("the cluster", ServerName::as_str);
                match (AddedCommand::of(self), value) {
                    (Some(added), _) => added.event(),
                    (None, Some(value)) => kinds::attribute_set(name, owner, value),
                    (None, None) => kinds::attribute_deleted(name, owner),
                }
            }
            Self::SetMode { mode } => kinds::cluster_mode_set(ClusterModeLabel(*mode)),
            Self::StartGroup { group, on: Some(server) } => kinds::start_requested_on(group, server),
            Self::StartGroup { group, on: None } => kinds::start_requested(group),
            Self::FillPools { members } if members.is_empty() => kinds::pools_emptied(),
            Self::FillPools { members } => kinds::pools_filled(by_pool(members)),
            Self::CountRestart { resource, monitor, server, .. } => {
                kinds::monitor_restarted_resource(monitor, resource, server)
            }
            Self::MonitorReport { monitor, server, report } => match report.state {
                MonitorState::Unused => kinds::monitor_inactive(monitor, server),
                state => kinds::monitor_reported(monitor, state, server),
            },
            Self::Restart { group, member: None, .. } => kinds::restart_requested(group),
            Self::Restart { group, member: Some(member), .. } => {
                kinds::resource_restart_requested(member, group)
            }
            Self::Restarted { group, .. } => kinds::restart_ended(group),
            Self::BeginMaintenance { group, until: None } => kinds::maintenance_begun(group),
            Self::BeginMaintenance { group, until: Some(until) } => {
                kinds::maintenance_begun_until(group, until)
            }
            Self::EndMaintenance { group } => kinds::maintenance_ended(group),
            Self::RenameGroup { group, name, .. } => kinds::group_renamed(group, name),
            Self::StopGroup { group, .. } => kinds::stop_requested(group),
            Self::MoveGroup { group, to: Some(server), .. } => kinds::move_requested_to(group, server),
            Self::MoveGroup { group, to: None, .. } => kinds::move_requested(group),
            Self::Assign { group, server, epoch, .. } => kinds::group_assigned(server, group, epoch),
            Self::Release { group, epoch, .. } => kinds::group_must_leave(group, epoch),
            Self::Released { group, epoch, server } => kinds::group_released(server, group, epoch),
            Self::Report { group, report } => kinds::group_reported(group, report.state, &report.server),
            Self::CountRetry { resource, server, .. } => kinds::resource_retried(resource, server),
            Self::Alerts { command } => command.event(),
            Self::Steady { resource, .. } => kinds::resource_stable(resource),
            Self::Finally { resource, action, .. } => kinds::final_action_taken(resource, action.event()),
            Self::ClimbAnew { resource, .. } => kinds::escalation_restarted(resource),
            Self::Lacks { group, server, what: Some(what), .. } => {
                kinds::network_missing(group, server, what)
            }
            Self::Lacks { group, server, what: None, .. } => kinds::network_present(group, server),
            Self::NoteTieBreak { record, made: true, .. } => kinds::tie_break_written(record),
            Self::NoteTieBreak { record, made: false, .. } => kinds::tie_break_planned(record),
            Self::RequestFence { server, incarnation, .. } => kinds::fence_requested(server, incarnation),
            Self::FenceTried { server, failed: true, .. } => kinds::fence_failed(server),
            Self::FenceTried { server, tried, .. } if tried.iter().all(|(_, error)| error.is_none()) => {
                kinds::fence_device_confirmed(server)
            }
            Self::FenceTried { server, .. } => kinds::fence_device_failed(server),
            Self::ServerFenced { server, incarnation, .. } => kinds::server_fenced(server, incarnation),
            Self::WatchdogArmed { server, timeout, .. } => kinds::watchdog_armed(server, timeout.as_secs()),
            Self::ReportDrift { server, update } => match update.changes.len() {
                0 => kinds::resources_probed(server),
                count => kinds::drift_changed(server, count),
            },
            Self::Leftovers { server, leftovers } if leftovers.is_empty() => kinds::leftovers_stopped(server),
            Self::Leftovers { server, leftovers } => {
                kinds::leftovers_reported(server, leftovers::describe(leftovers))
            }
            Self::Announce { server, speaks, .. } => {
                kinds::server_announced(server, &speaks.version, speaks.level)
            }
            Self::RaiseLevel { level } => kinds::level_raised(level),
            Self::FenceLifted { server } => kinds::server_unfenced(server),
            Self::RemoveServer { server, .. } => kinds::server_removed(server),
            Self::Volume { volume, command } => kinds::volume_changed(volume, command.event()),
            Self::Drill { group, step } => kinds::drill_advanced(group, step.event()),
            Self::ResetFailures { group } => kinds::failures_reset(group),
            // These never reach the history.
            Self::Session { command } => Event::text(command),
            Self::Claim { command } => Event::text(command),
            Self::Part { number, .. } => Event::text(format_args!("part {number} of a large change")),
            Self::Whole { .. } => Event::text("a large change"),
        }
    }
}

impl AddedCommand {
    fn event(&self) -> Event {
        match self {
            Self::Fence { server, step } => match step {
                FenceStep::Delegate { to, .. } => kinds::fence_delegated(to, server),
                FenceStep::Withdraw { .. } => kinds::fence_withdrawn(server),
                FenceStep::PoweredOn { device, .. } => kinds::server_powered_on(server, device),
                FenceStep::PowerOnFailed { .. } => kinds::power_on_failed(server),
                // The others are not in the history.
                _ => Event::text(format_args!("the fencing of server {server} proceeds")),
            },
            Self::SetQuorumEndsWith { member: Some(member) } => kinds::quorum_ending(member),
            Self::SetQuorumEndsWith { member: None } => kinds::quorum_restored(),
            Self::StopMember { member, .. } => kinds::member_stop_requested(member),
            Self::StartMember { member, .. } => kinds::member_start_requested(member),
            Self::GiveUpAddresses { group, addresses, .. } => kinds::addresses_given_up(
                group,
                Vec::from_iter(addresses.iter().map(ToString::to_string)).join(", "),
            ),
            // It is not in the history, so it needs no kind of its own.
            Self::CommitIncidents { .. } => Event::text("the incidents and alerts are committed"),
        }
    }
}

impl AlertCommand {
    fn event(&self) -> Event {
        match self {
            Self::Note { alert } => kinds::alert_reported(&alert.server, &alert.text),
            Self::Seen { ids } if ids.len() == 1 => kinds::alert_acknowledged(),
            Self::Seen { ids } => kinds::alerts_acknowledged(ids.len()),
            Self::Told { outlet, to } => kinds::alerts_sent(to, outlet),
            // It has stayed out of the history since level 19.
            Self::Delivered { receiver, step } => {
                Event::text(format_args!("receiver {receiver} is up to date with {step}"))
            }
        }
    }
}

impl DetectSetting {
    fn event(&self) -> Event {
        let detect = self.detect.as_millis();
        match &self.late {
            Some(late) => kinds::detect_raised(detect, &late.server, late.by.as_millis()),
            None => kinds::detect_lowered(detect),
        }
    }
}

impl DrillStep {
    fn event(&self) -> Event {
        match self {
            Self::Begin { fault, server, .. } => kinds::drill_begun(fault, server),
            Self::Inject { killed, .. } if killed.is_empty() => kinds::fault_injected(),
            Self::Inject { killed, .. } => kinds::processes_killed(list(killed)),
            Self::Abort { .. } => kinds::drill_aborted(),
            Self::End { restore: true, .. } => kinds::drill_ended_and_restored(),
            Self::End { restore: false, .. } => kinds::drill_ended(),
        }
    }
}

impl FinalAction {
    pub(crate) fn event(self) -> Event {
        match self {
            Self::None => kinds::action_none(),
            Self::Stop => kinds::action_stop(),
            Self::StopAndReboot => kinds::action_reboot(),
            Self::StopAndPowerOff => kinds::action_power_off(),
            Self::Reset => kinds::action_reset(),
        }
    }
}

impl KeysCommand {
    fn event(&self) -> Event {
        match self {
            Self::Begin { server, .. } => kinds::rotation_started(server),
            Self::Have { server, stage: Stage::Taken | Stage::Known, .. } => kinds::new_keys_trusted(server),
            Self::Have { server, .. } => kinds::new_keys_used(server),
            Self::Finish { .. } => kinds::rotation_finishing(),
            Self::Certify { server, until, .. } => kinds::server_certified(server, until.date()),
            Self::Uses { server, .. } => kinds::key_changed(server),
        }
    }
}

impl PasswordCommand {
    fn event(&self) -> Event {
        match self {
            Self::Set { name, role, .. } => kinds::password_set(name, role),
            Self::Withdraw { name } => kinds::password_removed(name),
        }
    }
}

impl VolumeCommand {
    fn event(&self) -> Event {
        match self {
            Self::Form { good, .. } => kinds::volume_created(list(good)),
            Self::Open { server, epoch, without, .. } if without.is_empty() => {
                kinds::volume_opened(server, epoch)
            }
            Self::Open { server, epoch, without, .. } => {
                kinds::volume_opened_without(server, epoch, list(without))
            }
            Self::Outdate { server, copies, .. } => kinds::replicas_outdated(server, list(copies)),
            Self::UpToDate { copy, .. } => kinds::replica_synchronised(copy),
            Self::Resize { size, .. } => kinds::volume_grown(size),
            Self::Verified { server, different, complete, .. } => match (complete, different.is_empty()) {
                (true, true) => kinds::verified_equal(server),
                (true, false) => kinds::verified_different(server),
                (false, true) => kinds::partly_verified_equal(server),
                (false, false) => kinds::partly_verified_different(server),
            },
            Self::Close { server, epoch } => kinds::volume_closed(server, epoch),
            Self::Force { server } => kinds::replica_forced(server),
            Self::Forget => kinds::volume_removed(),
        }
    }
}
