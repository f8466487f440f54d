//! Decides whether an operator's command asks for what is already so.

use super::{
    Author, Command, Proposal, Reply, State,
    alerts::AlertCommand,
    apply,
    fencing::FencingState,
    keys::KeysCommand,
    state::{AfterStop, GroupState, Standby, Target},
};
use crate::{
    ids::{GroupName, ServerName},
    internal::{added_commands::AddedCommand, non_critical::stopped_members},
    reason::Reason,
    time::WallTime,
};

impl State {
    /// Whether the registry already has the desired state that `command` sets, so that it need not be proposed. A
    /// group may still be on its way to that state, as after a command that was just accepted.
    ///
    /// Never true for an action such as a restart, for a command with an end time, or for an unknown name.
    #[must_use]
    pub fn satisfies(&self, command: &Command) -> bool {
        match command {
            Command::StartGroup { group, on } => self.is_placed(group, on.as_ref()),
            Command::MoveGroup { group, to: Some(to), .. } => {
                self.is_placed(group, Some(to)) || self.is_moving(group, to)
            }
            Command::StopGroup { group, .. } => self.groups.get(group).is_some_and(|entry| {
                let ownership = &entry.ownership.value;
                // R44: a retained group may still be running.
                entry.target.value == Target::Offline
                    && ownership.owner.is_none()
                    && ownership.retained_on().is_none()
            }),
            Command::BeginMaintenance { group, until: None } => {
                self.maintenance.get(group).is_some_and(|item| item.value.until.is_none())
            }
            Command::EndMaintenance { group } => {
                self.groups.contains_key(group) && !self.in_maintenance(group)
            }
            Command::Note { .. } => match AddedCommand::of(command) {
                Some(AddedCommand::StopMember { member, .. }) => stopped_members(self).contains(&member),
                Some(AddedCommand::StartMember { member, .. }) => !stopped_members(self).contains(&member),
                _ => false,
            },
            Command::SetMode { mode } => self.cluster_mode() == *mode,
            Command::ServerStandby { server, until: None, force } => {
                self.standby(server) == Some(&Standby { until: None, force: *force })
            }
            Command::ServerResume { server } => {
                self.servers.contains_key(server) && self.standby(server).is_none()
            }
            // A server that was declared dead may be running, and nobody knows whether a machine has rebooted.
            Command::ServerLeave { server, after: AfterStop::Nothing } => self
                .presence(server)
                .is_some_and(|presence| !presence.up && presence.down_because == Some(Reason::SaidSo)),
            Command::MonitorSuspend { monitor, until: None } => {
                let suspension = self.monitors.get(monitor).and_then(|entry| entry.suspended.as_ref());
                suspension.is_some_and(|item| item.value.until.is_none())
            }
            Command::MonitorResume { monitor } => {
                self.monitors.get(monitor).is_some_and(|entry| entry.suspended.is_none())
            }
            Command::RequestFence { server, .. } => {
                matches!(self.current_fencing(server), Some(FencingState::Confirmed { .. }))
            }
            // An operator's confirmation proves more than that of some devices.
            Command::ServerFenced { server, by, .. } => {
                matches!(self.current_fencing(server), Some(FencingState::Confirmed { by: known }) if known == by)
            }
            Command::FenceLifted { server } => self.servers.get(server).is_some_and(|entry| {
                entry.fencing.as_ref().is_none_or(|item| item.value.state == FencingState::Lifted)
            }),
            Command::Alerts { command: AlertCommand::Seen { ids } } => {
                self.alerts.kept.iter().all(|alert| alert.seen.is_some() || !ids.contains(&alert.id))
            }
            Command::ResetFailures { .. }
            | Command::ServerPause { until: None, .. }
            | Command::Revoke { .. }
            | Command::Keys { command: KeysCommand::Finish { .. } } => self.is_untouched_by(command),
            _ => false,
        }
    }

    /// Whether a group has an owner that keeps it, and has not failed. In maintenance nobody checks that it runs.
    fn is_placed(&self, group: &GroupName, on: Option<&ServerName>) -> bool {
        let Some(entry) = self.groups.get(group) else { return false };
        let ownership = &entry.ownership.value;
        let failed = entry.report.as_ref().is_some_and(|report| {
            report.value.epoch == ownership.epoch && report.value.state == GroupState::Error
        });
        ownership.owner.as_ref().is_some_and(|owner| on.is_none_or(|on| on == owner))
            && ownership.release.is_none()
            && entry.target.value == Target::Online
            && !failed
            && !self.in_maintenance(group)
    }

    fn is_moving(&self, group: &GroupName, to: &ServerName) -> bool {
        let Some(entry) = self.groups.get(group) else { return false };
        let ownership = &entry.ownership.value;
        let vacate = if ownership.owner.is_some() { &ownership.release } else { &ownership.vacated };
        entry.target.value == Target::Online
            && vacate.as_ref().is_some_and(|vacate| vacate.to.as_ref() == Some(to))
            && !self.is_unmanaged(group)
    }

    /// Whether a command would be accepted, and change no key.
    fn is_untouched_by(&self, command: &Command) -> bool {
        let proposal = Proposal {
            id: None,
            author: Author::Operator(String::new()),
            at: WallTime(0),
            lineage: self.lineage.clone(),
            read: Vec::new(),
            reason: None,
            command: command.clone(),
        };
        let mut copy = self.clone();
        matches!(apply(&mut copy, &proposal), Reply::Applied { .. })
            && copy.history.back().is_some_and(|change| change.keys.is_empty())
    }
}
