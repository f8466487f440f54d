//! Dry runs: applies hypothetical events to a copy of the registry with the real `apply`, then repeats the
//! real placement decision with simulated owners until nothing changes.
//!
//! Starts and stops succeed and take as long as they did last time; those never measured count as zero and
//! are listed. Only floating IP addresses and network resources fail, when their link is down. Without a
//! quorum nothing is decided, and every server isolates or stops its groups.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    config::ClusterConfig,
    ids::{GroupName, NetworkName, ServerName},
    membership::voters,
    placement::matrix,
    registry::{Refusal, State, desired_state::DesiredState},
    time::WallTime,
    wording::Wording,
};

mod hazard;
pub mod impact;
mod outage;
mod simulation;
mod step;

pub use hazard::Hazard;
pub use outage::Interruption;
pub use step::{Step, StepKind};

/// The input of a forecast: the registry, plus state that only the leader has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSnapshot {
    pub state: State,
    /// The servers whose lease is being renewed.
    pub fit: BTreeSet<ServerName>,
    /// The voters. If empty, they are derived from the registry's servers (R20).
    #[serde(default)]
    pub voters: BTreeSet<ServerName>,
    /// When the snapshot was taken, if known. The age of a failure affects placement.
    #[serde(default)]
    pub at: WallTime,
    /// Unreachable voters. The registry does not track whether a witness is up.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unheard: BTreeSet<ServerName>,
    /// The tie-break would not let the survivor of two voters go on now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_tie_break: bool,
}

/// A hypothetical event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "what_if", rename_all = "snake_case")]
pub enum Change {
    /// A server loses power.
    ServerDown { server: ServerName },
    /// A server starts.
    ServerUp { server: ServerName },
    /// An operator puts a server on standby.
    Standby { server: ServerName },
    /// An operator ends a server's standby.
    Resume { server: ServerName },
    /// A server's link to a network goes down, and its floating IP addresses there fail. If this was its last
    /// heartbeat path, the server is lost.
    CableCut { server: ServerName, network: NetworkName },
    /// An operator moves a group.
    Move {
        group: GroupName,
        /// The destination; by default the next eligible server.
        to: Option<ServerName>,
    },
    /// An operator starts a group.
    Start {
        group: GroupName,
        /// By default the best eligible server.
        on: Option<ServerName>,
    },
    /// An operator stops a group.
    Stop { group: GroupName },
    /// An operator pushes a configuration.
    Configure { config: Box<ClusterConfig> },
    /// An operator restores an earlier desired state.
    Restore {
        config: Box<ClusterConfig>,
        /// The rest of the desired state.
        wishes: Box<DesiredState>,
    },
}

/// The result of a dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forecast {
    /// In chronological order.
    pub steps: Vec<Step>,
    /// The outage of every affected group.
    pub interruptions: Vec<Interruption>,
    /// Groups that should be online and are not at the end.
    pub down: Vec<GroupName>,
    pub ended: ForecastOutcome,
}

/// How a forecast ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "snake_case")]
pub enum ForecastOutcome {
    /// The cluster reached a steady state.
    Settled,
    /// Quorum is lost: every server self-fences when its lease expires.
    NoQuorum { voters: u32, left: u32, needed: u32 },
    /// The round limit was reached before a steady state. The steps up to then are shown.
    Unfinished { rounds: u32 },
    /// These groups should stop, but wait for ever for others to stop first.
    Waiting { groups: Vec<GroupName> },
    /// The registry refused a decision, and nothing else was in progress.
    Stuck { refusal: Refusal },
}

/// Why there is no forecast.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForecastError {
    /// The registry would refuse it.
    #[error("{change}: {refusal}")]
    Refused {
        /// The hypothetical event.
        change: String,
        refusal: Refusal,
    },
    #[error("server {0} is up already")]
    AlreadyUp(ServerName),
    #[error("no network is called {0}")]
    NoNetwork(NetworkName),
    #[error("server {0} cannot go down and come up in one plan")]
    Both(ServerName),
}

impl ClusterSnapshot {
    /// A snapshot that assumes a lease for every server that the registry lists as up.
    #[must_use]
    pub fn of(state: State) -> Self {
        let up = |name: &&ServerName| state.presence(name).is_some_and(|presence| presence.up);
        let fit = state.servers.keys().filter(up).cloned().collect();
        Self { state, fit, ..Self::default() }
    }

    /// The voters.
    #[must_use]
    pub fn voting(&self) -> BTreeSet<ServerName> {
        if !self.voters.is_empty() {
            return self.voters.clone();
        }
        let joined: Vec<_> = self.state.servers.values().filter_map(voters::Candidate::of).collect();
        let chosen = voters::choose(&joined, &BTreeSet::new());
        let votes =
            |name: &&ServerName| self.state.presence(name).is_some_and(|p| chosen.contains(&p.raft_id));
        self.state.servers.keys().filter(votes).cloned().collect()
    }
}

/// Simulates the changes in `what_if`, as if requested by operator `by`.
///
/// # Errors
/// When one of the changes is impossible.
pub fn forecast(snapshot: &ClusterSnapshot, what_if: &[Change], by: &str) -> Result<Forecast, ForecastError> {
    forecast_in(Wording::Stable, snapshot, what_if, by)
}

/// Like [`forecast`], with the operator's commands in this wording.
///
/// # Errors
/// When one of the changes is impossible.
pub fn forecast_in(
    wording: Wording,
    snapshot: &ClusterSnapshot,
    what_if: &[Change],
    by: &str,
) -> Result<Forecast, ForecastError> {
    let down = |change: &Change| match change {
        Change::ServerDown { server } => Some(server.clone()),
        _ => None,
    };
    let downs: BTreeSet<ServerName> = what_if.iter().filter_map(down).collect();
    let both = what_if.iter().find_map(|change| match change {
        Change::ServerUp { server } if downs.contains(server) => Some(server.clone()),
        _ => None,
    });
    if let Some(server) = both {
        return Err(ForecastError::Both(server));
    }
    let cut = |change: &Change| match change {
        Change::CableCut { server, network } => Some((server.clone(), network.clone())),
        _ => None,
    };
    let cuts: BTreeSet<_> = what_if.iter().filter_map(cut).collect();
    let isolated = matrix::isolated(snapshot, &cuts, &downs);
    let isolated = isolated.into_iter().map(|server| Change::ServerDown { server });
    let all: Vec<Change> = what_if.iter().cloned().chain(isolated).collect();
    let mut simulation = simulation::Simulation::new(snapshot, by);
    simulation.wording = wording;
    simulation.run(&all)
}

/// Like [`forecast`], for callers that have already added the servers isolated by link failures.
pub(super) fn simulate(
    snapshot: &ClusterSnapshot,
    what_if: &[Change],
    by: &str,
) -> Result<Forecast, ForecastError> {
    simulation::Simulation::new(snapshot, by).run(what_if)
}

// Former names.
#[doc(hidden)]
pub use self::{
    ClusterSnapshot as Picture, ForecastError as Impossible, ForecastOutcome as Ended, StepKind as What,
};

#[cfg(test)]
mod tests;
