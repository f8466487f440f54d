//! Fencing decisions: which servers must be fenced before a takeover, which device is tried next, and which
//! fencing tasks follow from the registry.
//!
//! A timeout alone never allows a takeover from a server with fencing devices (R36). A device or an operator
//! must confirm that it is off, or it must report that it has stopped, or return with a new boot id. Levels
//! are tried in order; every device of a level must confirm.
//!
//! ```text
//! (silent) --RequestFence--> Requested --all of one level--> Confirmed --the server is back--> Lifted
//!                              ^    \--no level is left--> Failed --after a back-off--> Requested
//!                              \________ it starts, or reports that it has stopped: Lifted
//! ```

use std::{collections::BTreeSet, time::Duration};

use crate::{
    config::{ClusterSettings, FenceKind},
    ids::{FenceName, Incarnation, RaftId, ServerName},
    membership::tie_break::OwnLog,
    planted::{self, Planted},
    registry::{
        State,
        fencing::{
            Fencing, FencingState,
            progress::{FenceProgress, Power},
        },
        state::{ClusterMode, ServerMode},
    },
};

/// The longest back-off between failed attempts to fence one server.
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// The next step of a fencing attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FencingStep {
    /// Fence the target with this device.
    Try {
        device: FenceName,
        /// The delay before that: of two servers, the one with fewer groups waits (R19).
        after: Duration,
    },
    /// Every device of one level has confirmed it.
    Confirmed { by: Vec<FenceName> },
    /// No level is left.
    Exhausted,
}

/// One attempt to fence one server.
///
/// ```text
/// level 1: device, device ... --all confirmed--> Confirmed
///    | one fails, its retries used up
/// level 2: ...
///    | no level is left
/// Exhausted
/// ```
#[derive(Clone, Debug)]
pub struct FencingAttempt {
    levels: Vec<Vec<Tries>>,
    level: usize,
    confirmed: Vec<FenceName>,
    delay: Duration,
}

#[derive(Clone, Debug)]
struct Tries {
    device: FenceName,
    remaining: u32,
}

impl FencingAttempt {
    /// Starts an attempt over a server's levels. A level that names an undefined device cannot confirm, and
    /// is skipped. `applies_delay`: this server applies the fencing delay of a two-node cluster.
    #[must_use]
    pub fn new(settings: &ClusterSettings, levels: &[Vec<FenceName>], applies_delay: bool) -> Self {
        let tries = |device: &FenceName| {
            let config = settings.fences.get(device)?;
            Some(Tries { device: device.clone(), remaining: config.retries })
        };
        let level = |level: &Vec<FenceName>| level.iter().map(tries).collect::<Option<Vec<_>>>();
        let levels: Vec<Vec<Tries>> =
            levels.iter().filter_map(level).filter(|level| !level.is_empty()).collect();
        let delays = levels.iter().flatten().filter_map(|tries| settings.fences.get(&tries.device));
        let delay = delays.map(|config| config.delay).max().filter(|_| applies_delay).unwrap_or_default();
        Self { levels, level: 0, confirmed: Vec::new(), delay }
    }

    #[must_use]
    pub fn step(&self) -> FencingStep {
        let Some(level) = self.levels.get(self.level) else { return FencingStep::Exhausted };
        match level.get(self.confirmed.len()) {
            Some(tries) => FencingStep::Try { device: tries.device.clone(), after: self.delay },
            None => FencingStep::Confirmed { by: self.confirmed.clone() },
        }
    }

    /// Records the result of the last [`FencingStep::Try`].
    pub fn tried(&mut self, confirmed: bool) {
        self.delay = Duration::ZERO;
        let Some(tries) =
            self.levels.get_mut(self.level).and_then(|level| level.get_mut(self.confirmed.len()))
        else {
            return;
        };
        if confirmed {
            self.confirmed.push(tries.device.clone());
        } else if tries.remaining > 0 {
            tries.remaining -= 1;
        } else {
            // Confirmations do not carry over to the next level.
            self.level += 1;
            self.confirmed.clear();
        }
    }
}

/// The back-off before fencing is requested again, after `failures` consecutive failures.
#[must_use]
pub fn pause(failures: u32, detect: Duration) -> Duration {
    (detect * 2u32.pow(failures.min(10))).min(MAX_BACKOFF)
}

/// A fencing task that follows from the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FencingTask {
    Fence {
        server: ServerName,
        incarnation: Incarnation,
    },
    /// Request fencing again, after a [`pause`].
    AskAgain {
        server: ServerName,
        incarnation: Incarnation,
        because: String,
    },
    /// This server is back: unfence it.
    Return {
        /// The devices that it must register with.
        devices: Vec<FenceName>,
    },
}

/// The tasks of `me`; `Fence` and `AskAgain` only if it `leads`. A server never runs a fencing device against
/// itself, because that could confirm nothing.
#[must_use]
pub fn duties(state: &State, me: &ServerName, leads: bool) -> Vec<FencingTask> {
    let mut duties = Vec::new();
    for (name, entry) in &state.servers {
        let Some(fencing) = entry.fencing.as_ref().map(|item| &item.value) else { continue };
        let Some(presence) = state.presence(name) else { continue };
        let (server, incarnation) = (name.clone(), fencing.incarnation);
        let current = presence.incarnation == incarnation;
        match fencing.state {
            FencingState::Requested if leads && current && name != me => {
                duties.push(FencingTask::Fence { server, incarnation });
            }
            FencingState::Failed if leads && current && !presence.has_ended() && name != me => {
                let because = fencing.because.clone();
                duties.push(FencingTask::AskAgain { server, incarnation, because });
            }
            FencingState::Confirmed { .. } if name == me && presence.up && !current => {
                duties.push(FencingTask::Return { devices: registered_with(state, me) });
            }
            _ => {}
        }
    }
    duties
}

/// Whether this incarnation of a leader must hand its leadership over. Only a leader fences, and never itself, so its
/// own fencing would stay pending, and its groups down.
#[must_use]
pub fn must_step_down(state: &State, me: &ServerName, incarnation: Incarnation) -> bool {
    let fencing = state.servers.get(me).and_then(|entry| entry.fencing.as_ref()).map(|item| &item.value);
    fencing.is_some_and(|fencing| {
        fencing.incarnation == incarnation
            && matches!(fencing.state, FencingState::Requested | FencingState::Failed)
    })
}

/// The reservation devices with which a server must register to reach its disks.
#[must_use]
pub fn registered_with(state: &State, server: &ServerName) -> Vec<FenceName> {
    let Some(settings) = &state.settings else { return Vec::new() };
    let levels = state.servers.get(server).map(|entry| &entry.config.value.fencing);
    let devices: BTreeSet<&FenceName> = levels.into_iter().flatten().flatten().collect();
    let reserves = |device: &&&FenceName| {
        let config = settings.value.fences.get(**device);
        config.is_some_and(|config| matches!(config.kind, FenceKind::Reservation { .. }))
    };
    devices.iter().filter(reserves).map(|device| (*device).clone()).collect()
}

/// The fencing state that the lease grantor needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fences {
    /// Servers with fencing devices, which a timeout alone never declares dead.
    pub guarded: BTreeSet<ServerName>,
    /// Servers that get no lease: their fencing is pending, or confirmed and not yet lifted.
    pub withheld: BTreeSet<ServerName>,
    /// Active servers of a running cluster, for which silence is reason enough to fence.
    pub taking_part: BTreeSet<ServerName>,
    /// The cluster is suspended, so no fencing is requested automatically.
    pub suspended: bool,
    /// The time from the election that a server gets to finish booting, if it has not been heard yet.
    pub patience: Duration,
}

impl Fences {
    #[must_use]
    pub fn of(state: &State) -> Self {
        let names = |of: &dyn Fn(&ServerName) -> bool| -> BTreeSet<ServerName> {
            state.servers.keys().filter(|name| of(name)).cloned().collect()
        };
        let running = state.cluster_mode() == ClusterMode::Running;
        let active = |name: &ServerName| state.presence(name).is_some_and(|p| p.mode == ServerMode::Active);
        Self {
            guarded: names(&|name| is_guarded(state, name)),
            withheld: names(&|name| is_withheld(state, name)),
            taking_part: names(&|name| running && active(name)),
            suspended: state.cluster_mode() == ClusterMode::Suspended,
            patience: state.settings.as_ref().map(|s| s.value.startup_wait).unwrap_or_default(),
        }
    }
}

/// Whether a server has fencing devices, so that a takeover needs confirmation and not only a timeout (R36).
#[must_use]
pub fn is_guarded(state: &State, server: &ServerName) -> bool {
    state.servers.get(server).is_some_and(|entry| !entry.config.value.fencing.is_empty())
}

/// Whether a server may hold no lease and own nothing: its fencing is pending, or confirmed and not yet
/// lifted, or a power-off may still reach it (R59).
#[must_use]
pub fn is_withheld(state: &State, server: &ServerName) -> bool {
    let Some(Fencing { incarnation, state: fencing, .. }) =
        state.servers.get(server).and_then(|entry| entry.fencing.as_ref()).map(|item| &item.value)
    else {
        return false;
    };
    let current = state.presence(server).is_some_and(|presence| presence.incarnation == *incarnation);
    match fencing {
        FencingState::Confirmed { .. } => true,
        FencingState::Requested | FencingState::Failed if current => true,
        _ => FenceProgress::of(state, server).is_switching(Power::Off),
    }
}

/// Whether `me` yields to `other`: it runs fewer groups, or as many and has the higher number.
#[must_use]
pub fn gives_way(state: &State, me: &ServerName, other: &ServerName) -> bool {
    let rank = |server: &ServerName| {
        let number = state.servers.get(server).map_or(u32::MAX, |entry| entry.config.value.number);
        (std::cmp::Reverse(state.owned_by(server).count()), number)
    };
    rank(me) > rank(other)
}

/// Why a confirmed power-off does not make the survivor of two the sole owner (R19).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FenceTieBreakError {
    /// R15: the voters are changing, or are not exactly this server and the peer.
    #[error("the last voters in this server's log are not these two servers")]
    NotThePair,
    /// R19: fencing keeps no record, so this server cannot know what happened before it booted.
    #[error(
        "this server has not replicated with the other one since it booted: it may lack what the other committed"
    )]
    NotInThisBoot,
    /// None of the peer's fencing levels proves that it is off.
    #[error("no fencing device of the other server proves that it is off")]
    NoProof,
}

/// R19: whether fencing `peer` may break a two-node tie. This server must have replicated with the peer since
/// it booted, and the last membership in its log must be exactly these two.
///
/// # Errors
/// The condition that is not met.
pub fn may_break_tie(
    own: &OwnLog,
    peer: RaftId,
    replicated_in_this_boot: bool,
) -> Result<(), FenceTieBreakError> {
    if own.configs != [BTreeSet::from([own.me, peer])] {
        return Err(FenceTieBreakError::NotThePair);
    }
    if replicated_in_this_boot || planted::is(Planted::ColdTie) {
        Ok(())
    } else {
        Err(FenceTieBreakError::NotInThisBoot)
    }
}

/// The levels that may break a two-node tie: those with a device that proves the server is off. A reservation
/// protects only disks, and a watchdog proves only that time has passed.
#[must_use]
pub fn proving_levels(settings: &ClusterSettings, levels: &[Vec<FenceName>]) -> Vec<Vec<FenceName>> {
    let proves = |device: &FenceName| settings.fences.get(device).is_some_and(|c| c.kind.proves_off());
    // Drop the watchdog: it waits on the leader's lease table, and another device supplies the proof.
    let waits = |device: &FenceName| {
        settings.fences.get(device).is_some_and(|config| matches!(config.kind, FenceKind::Watchdog))
    };
    let proving = levels.iter().filter(|level| level.iter().any(proves));
    proving.map(|level| level.iter().filter(|device| !waits(device)).cloned().collect()).collect()
}

// Former names.
#[doc(hidden)]
pub use self::{FenceTieBreakError as Unfit, FencingAttempt as Attempt, FencingTask as Duty};

#[cfg(test)]
mod tests;
