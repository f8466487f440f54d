//! Who operates a server's fencing devices, when a fenced server is powered on again, and when a fencing is withdrawn (R59).
//!
//! ```text
//! Requested --leader, then each delegate: off--> Confirmed --action = "reboot": leader, then each delegate: on-->
//!     \--Returned, and no power-off is open--> Lifted
//! ```

use std::{collections::BTreeSet, time::Duration};

use super::{
    added_commands::AddedCommand,
    added_keys::{AddedKeys as _, FenceKeys, PowerAction},
};
pub use crate::registry::fencing::progress::{FenceOperation, FenceProgress, FenceStep, Power};
use crate::{
    config::FenceKind,
    ids::{FenceName, Incarnation, Revision, ServerName},
    membership::fencing::is_withheld,
    registry::{Command, Level, State, fencing::FencingState},
    sentence,
    timing::min_margin,
    wording::{Worded, Wording},
};

/// How long a server stays off before it is powered on: its power supplies bridge a short interruption.
pub const MIN_OFF_TIME: Duration = Duration::from_secs(5);
/// A server does not start an operation if recording it has taken longer than this.
pub const START_LIMIT: Duration = Duration::from_secs(10);
/// How long an operation stays open after its program was killed, because the device may have received the command.
pub const SETTLE_TIME: Duration = Duration::from_secs(5);
/// The time that a switch port takes to forward under the spanning tree protocol.
pub(crate) const PORT_FORWARDING_TIME: Duration = Duration::from_secs(30);
/// A server stays off after this many fencings within [`FENCING_WINDOW`].
pub(crate) const FENCINGS_LIMIT: usize = 3;
pub(crate) const FENCING_WINDOW: Duration = Duration::from_secs(3600);
/// After this many failed rounds the server stays off: much later, a technician may be working on it.
pub(crate) const POWER_ON_ROUNDS: u32 = 8;

/// Whether the registry records operations. Below that level only the leader fences, and nothing is powered on.
#[must_use]
pub fn records_operations(state: &State) -> bool {
    state.level() >= Level::POLICIES
}

#[must_use]
pub fn step_command(server: &ServerName, step: FenceStep) -> Command {
    AddedCommand::Fence { server: server.clone(), step }.into()
}

/// The work that a server's devices have to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FenceJob {
    pub power: Power,
    pub request: Revision,
    /// The incarnation that is to be fenced, or was.
    pub incarnation: Incarnation,
}

impl FenceJob {
    #[must_use]
    pub fn of(state: &State, server: &ServerName) -> Option<Self> {
        let incarnation = state.servers.get(server)?.fencing.as_ref()?.value.incarnation;
        let progress = FenceProgress::of(state, server);
        let power = match state.current_fencing(server) {
            Some(FencingState::Requested) if !progress.has_returned => Power::Off,
            Some(FencingState::Requested | FencingState::Failed) => return None,
            _ if progress.to_power_on.is_empty() || progress.failed_power_ons >= POWER_ON_ROUNDS => {
                return None;
            }
            _ => Power::On,
        };
        records_operations(state).then_some(Self { power, request: progress.request, incarnation })
    }

    /// The job of `me`, if it may begin an operation now. No server operates its own devices.
    #[must_use]
    pub fn to_begin(state: &State, server: &ServerName, me: &ServerName, leads: bool) -> Option<Self> {
        let (job, progress) = (Self::of(state, server)?, FenceProgress::of(state, server));
        let is_mine = leads || progress.delegate.as_ref() == Some(me);
        // Two power-offs may overlap, so that the loss of one server delays no other's attempt.
        let is_free = match job.power {
            Power::Off => !progress.is_switching(Power::On),
            Power::On => progress.operations.is_empty(),
        };
        (is_mine && is_free && server != me).then_some(job)
    }

    /// Whether an operation that is running for this job must be aborted.
    #[must_use]
    pub fn is_obsolete(&self, state: &State, server: &ServerName) -> bool {
        match self.power {
            Power::Off => {
                let incarnation = state.presence(server).map(|presence| presence.incarnation);
                !is_pending(state, server) || incarnation != Some(self.incarnation)
            }
            Power::On => Self::of(state, server) != Some(*self),
        }
    }
}

/// Whether the server's present incarnation has to be fenced, and that is not confirmed yet.
#[must_use]
pub fn is_pending(state: &State, server: &ServerName) -> bool {
    matches!(state.current_fencing(server), Some(FencingState::Requested | FencingState::Failed))
}

/// The levels that the leader, or a delegate, tries. Only the leader can wait for a watchdog.
#[must_use]
pub fn levels_to_try(state: &State, server: &ServerName, leads: bool) -> Vec<Vec<FenceName>> {
    let levels = state.servers.get(server).into_iter().flat_map(|entry| &entry.config.value.fencing);
    let usable = levels.filter(|level| leads || !level.iter().any(|device| is_watchdog(state, device)));
    usable.map(|level| power_offs(state, server, level)).collect()
}

/// The devices of a level, in the order in which they are asked.
///
/// A power-on that is running or went unanswered could still reach the first outlet before the second is off, and the server
/// would never lose its power. Each outlet but the last is then switched off a second time. That covers a late power-on of one
/// outlet only, so a round of power-ons ends at its first failure.
#[must_use]
pub fn power_offs(state: &State, server: &ServerName, level: &[FenceName]) -> Vec<FenceName> {
    let progress = FenceProgress::of(state, server);
    let repeats = progress.has_unanswered_power_on || progress.is_switching(Power::On);
    let switches: Vec<_> = level.iter().filter(|device| cuts_power(state, device)).collect();
    let again = switches.split_last().filter(|_| repeats).map_or(&[][..], |(_, earlier)| earlier);
    level.iter().chain(again.iter().copied()).cloned().collect()
}

/// The servers that the leader asks in turn. `fit` has those that renew their leases.
#[must_use]
pub fn delegates(
    state: &State,
    server: &ServerName,
    leader: &ServerName,
    fit: &BTreeSet<ServerName>,
) -> Vec<ServerName> {
    if levels_to_try(state, server, false).is_empty() {
        return Vec::new();
    }
    let is_able = |other: &&ServerName| ![server, leader].contains(other) && !is_withheld(state, other);
    fit.iter().filter(is_able).cloned().collect()
}

/// How long after it has first seen an open operation the leader may close it, by any clock.
#[must_use]
pub fn lifetime(operation: &FenceOperation) -> Duration {
    let longest = START_LIMIT + operation.timeout + SETTLE_TIME * 2;
    longest + min_margin(longest)
}

/// The step that the leader proposes for a server that asks for its lease again. An operator's request stands, and so does
/// one that has begun to take effect.
#[must_use]
pub fn on_return(state: &State, server: &ServerName) -> Option<FenceStep> {
    let FenceProgress { request, is_automatic, has_cut, has_returned, .. } = FenceProgress::of(state, server);
    (is_pending(state, server) && is_automatic && !has_cut && !has_returned)
        .then_some(FenceStep::Returned { request })
}

/// The step that ends the fencing of a server that has returned, once no power-off can reach it.
#[must_use]
pub fn withdrawal(state: &State, server: &ServerName) -> Option<FenceStep> {
    let progress = is_pending(state, server).then(|| FenceProgress::of(state, server))?;
    (progress.has_returned && !progress.is_switching(Power::Off))
        .then_some(FenceStep::Withdraw { request: progress.request })
}

/// The devices that power a server on after `confirmed_by` have fenced it. None if one of those is to leave it off.
pub(crate) fn rebooting_devices(state: &State, confirmed_by: &[FenceName]) -> Vec<FenceName> {
    let reboots = |device: &FenceName| {
        FenceKeys::in_registry(&state.types, device.as_str()).action == PowerAction::Reboot
    };
    let switches: Vec<_> = confirmed_by.iter().filter(|device| cuts_power(state, device)).cloned().collect();
    if switches.iter().all(reboots) { switches } else { Vec::new() }
}

pub(crate) fn cuts_power(state: &State, device: &FenceName) -> bool {
    kind_of(state, device).is_some_and(FenceKind::proves_off)
}

#[must_use]
pub fn is_watchdog(state: &State, device: &FenceName) -> bool {
    kind_of(state, device) == Some(&FenceKind::Watchdog)
}

fn kind_of<'a>(state: &'a State, device: &FenceName) -> Option<&'a FenceKind> {
    Some(&state.settings.as_ref()?.value.fences.get(device)?.kind)
}

/// What the status says about a server's fencing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceNotice {
    server: ServerName,
    kind: NoticeKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NoticeKind {
    Pending,
    /// Its fencing is over, but a power-off is still open.
    PowerOffInFlight,
    PowerOnPending,
    PowerOnFailed,
    KeptOff,
}

impl FenceNotice {
    #[must_use]
    pub fn of(state: &State, server: &ServerName) -> Option<Self> {
        state.servers.get(server)?.fencing.as_ref()?;
        let progress = FenceProgress::of(state, server);
        let is_fenced = matches!(state.current_fencing(server), Some(FencingState::Confirmed { .. }));
        let kind = match () {
            () if is_pending(state, server) => NoticeKind::Pending,
            () if !is_fenced && progress.is_switching(Power::Off) => NoticeKind::PowerOffInFlight,
            () if !is_fenced => return None,
            () if progress.is_kept_off => NoticeKind::KeptOff,
            () if progress.to_power_on.is_empty() => return None,
            () if progress.failed_power_ons >= POWER_ON_ROUNDS => NoticeKind::PowerOnFailed,
            () => NoticeKind::PowerOnPending,
        };
        Some(Self { server: server.clone(), kind })
    }
}

impl Worded for FenceNotice {
    fn worded(&self, wording: Wording) -> String {
        let server = &self.server;
        match self.kind {
            NoticeKind::Pending => sentence!(
                wording,
                "TSK-1749: the fencing of {server} is pending, so it gets no lease; see `tasuki fence status`",
                server
            ),
            NoticeKind::PowerOffInFlight => sentence!(
                wording,
                "TSK-1749: {server} gets no lease until an earlier attempt to fence it has ended",
                server
            ),
            NoticeKind::PowerOnPending => {
                sentence!(wording, "TSK-1774: {server} is fenced, and not powered on again yet", server)
            }
            NoticeKind::PowerOnFailed => sentence!(
                wording,
                "TSK-1774: {server} stays off because no server could power it on; see `tasuki fence status`",
                server
            ),
            NoticeKind::KeptOff => sentence!(
                wording,
                "TSK-1774: {server} stays off because it was fenced three times within an hour; find the cause, then power it on",
                server
            ),
        }
    }
}
