//! Faults to inject into a cluster, and their expected outcomes.

use std::{fmt, io, time::Duration};

use nix::sys::signal::Signal;

use super::{Cluster, SERVERS, await_some, await_true};
use crate::network::{Network, presence::Activity};

/// The delay before init restarts a guard: systemd's default.
pub const INIT_PAUSE: Duration = Duration::from_millis(100);

/// A fault, or an operator's command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The service's process is killed.
    ServiceKilled,
    /// The active server's node is killed.
    NodeKilled,
    /// The active server's node is stopped for longer than its lease.
    NodeStopped,
    /// The active server's guard is killed; init restarts it.
    GuardKilled,
    /// The active server loses its power.
    PowerLost {
        /// It was also the leader.
        leads: bool,
    },
    /// All links of the active server go down, and are restored later.
    CutOff {
        /// It was also the leader.
        leads: bool,
    },
    /// One link of the active server goes down, and is restored later.
    OneCable(Network),
    /// One link of a passive server goes down, and is restored later.
    StandbyCable(Network),
    /// The leader, which runs no group, loses power.
    LeaderLost,
    /// Both passive servers lose power, and boot again later.
    TwoLost,
    /// An operator moves the group.
    Move,
    /// An operator shuts the active server down.
    Shutdown,
}

impl Fault {
    /// Every fault, in report order.
    pub const ALL: [Self; 16] = [
        Self::ServiceKilled,
        Self::NodeKilled,
        Self::NodeStopped,
        Self::GuardKilled,
        Self::PowerLost { leads: false },
        Self::PowerLost { leads: true },
        Self::CutOff { leads: false },
        Self::CutOff { leads: true },
        Self::OneCable(Network::Interconnect),
        Self::OneCable(Network::Public),
        Self::StandbyCable(Network::Interconnect),
        Self::StandbyCable(Network::Public),
        Self::LeaderLost,
        Self::TwoLost,
        Self::Move,
        Self::Shutdown,
    ];

    /// The faults selected by `TASUKI_FAULTS`, a comma-separated list of name fragments; all if it is unset.
    #[must_use]
    pub fn wanted() -> Vec<Self> {
        let parts = std::env::var("TASUKI_FAULTS").unwrap_or_default();
        let is_wanted = |fault: &Self| parts.split(',').any(|part| fault.to_string().contains(part));
        Self::ALL.into_iter().filter(is_wanted).collect()
    }

    /// The expected outcome.
    #[must_use]
    pub fn expectation(self) -> Expectation {
        match self {
            Self::ServiceKilled => Expectation::Restarted,
            Self::GuardKilled => Expectation::AnyInstance,
            Self::NodeStopped => Expectation::OtherInstance,
            Self::PowerLost { .. } | Self::CutOff { .. } | Self::Move | Self::Shutdown => {
                Expectation::OtherServer
            }
            // Clients cannot reach the server, so the address may move to one that they can reach.
            Self::OneCable(Network::Public) => Expectation::AnyInstance,
            Self::NodeKilled | Self::OneCable(Network::Interconnect) => Expectation::Unnoticed,
            Self::StandbyCable(_) | Self::LeaderLost => Expectation::Unnoticed,
            Self::TwoLost => Expectation::Resumed,
        }
    }

    /// Whether the active server must be the leader before the fault, or must not be.
    #[must_use]
    pub fn wants_leading(self) -> Option<bool> {
        match self {
            Self::PowerLost { leads } | Self::CutOff { leads } => Some(leads),
            Self::LeaderLost => Some(false),
            _ => None,
        }
    }

    /// Whether every server stays in the cluster: one working path is enough.
    #[must_use]
    pub fn keeps_members(self) -> bool {
        matches!(self, Self::ServiceKilled | Self::OneCable(_) | Self::StandbyCable(_) | Self::Move)
    }

    /// Injects the fault. An error is a problem of the test, not of the product.
    pub fn strike(self, cluster: &Cluster, active: usize, leader: usize) -> io::Result<()> {
        let lab = cluster.lab();
        match self {
            Self::ServiceKilled => cluster.service(active)?.signal(Signal::SIGKILL),
            Self::NodeKilled => cluster.node(active)?.signal(Signal::SIGKILL),
            Self::NodeStopped => cluster.node(active)?.signal(Signal::SIGSTOP),
            Self::GuardKilled => {
                cluster.guard(active)?.signal(Signal::SIGKILL)?;
                cluster.await_guard_end(active)?;
                std::thread::sleep(INIT_PAUSE);
                cluster.start_guard(active)
            }
            Self::PowerLost { .. } => cluster.power_off(active),
            Self::CutOff { .. } => lab.cut(active, &Network::ALL),
            Self::OneCable(network) => lab.cut(active, &[network]),
            Self::StandbyCable(network) => lab.cut(standby(active), &[network]),
            Self::LeaderLost => cluster.power_off(leader),
            Self::TwoLost => others(active).try_for_each(|server| cluster.power_off(server)),
            Self::Move => {
                let to = standby(active);
                cluster.calls().move_group(&cluster.data(to), super::GROUP, SERVERS[to]).map(drop)
            }
            Self::Shutdown => cluster.calls().shut_down(&cluster.data(active), SERVERS[active]).map(drop),
        }
    }

    /// For faults that leave no quorum, waits until the service no longer runs.
    pub fn await_isolation(self, cluster: &Cluster, active: usize) -> io::Result<()> {
        match self {
            Self::TwoLost => await_true("isolation of the service", || {
                Ok(cluster.service_activity(active) != Activity::Running)
            }),
            _ => Ok(()),
        }
    }

    /// Undoes the fault as an operator would: restores links and power, and restarts the guard after a
    /// shutdown.
    pub fn mend(self, cluster: &Cluster, active: usize, leader: usize) -> io::Result<()> {
        let lab = cluster.lab();
        match self {
            Self::ServiceKilled | Self::NodeKilled | Self::GuardKilled | Self::Move => Ok(()),
            Self::NodeStopped => {
                // The guard kills the stopped node, so it needs no SIGCONT.
                await_some("new node", || Ok(cluster.node(active).ok())).map(drop)
            }
            Self::PowerLost { .. } => cluster.power_on(active),
            Self::CutOff { .. } => {
                lab.heal(active, &Network::ALL)?;
                await_true("end of the former owner's service", || Ok(cluster.service(active).is_err()))
            }
            Self::OneCable(network) => lab.heal(active, &[network]),
            Self::StandbyCable(network) => lab.heal(standby(active), &[network]),
            Self::LeaderLost => cluster.power_on(leader),
            Self::TwoLost => others(active).try_for_each(|server| cluster.power_on(server)),
            Self::Shutdown => {
                cluster.await_guard_end(active)?;
                cluster.start_guard(active)
            }
        }
    }
}

/// A server that is not the active one.
#[must_use]
pub fn standby(active: usize) -> usize {
    (active + 1) % SERVERS.len()
}

fn others(active: usize) -> impl Iterator<Item = usize> {
    (0..SERVERS.len()).filter(move |server| *server != active)
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ServiceKilled => "service killed",
            Self::NodeKilled => "node killed",
            Self::NodeStopped => "node stopped (SIGSTOP) beyond its lease",
            Self::GuardKilled => "guard killed, started again by init",
            Self::PowerLost { leads: false } => "power lost",
            Self::PowerLost { leads: true } => "power lost, it led too",
            Self::CutOff { leads: false } => "all cables cut, then mended",
            Self::CutOff { leads: true } => "all cables cut, it led too",
            Self::OneCable(Network::Interconnect) => "its interconnect cable cut",
            Self::OneCable(Network::Public) => "its public cable cut",
            Self::StandbyCable(Network::Interconnect) => "a standby's interconnect cable cut",
            Self::StandbyCable(Network::Public) => "a standby's public cable cut",
            Self::LeaderLost => "leader lost, not the active server",
            Self::TwoLost => "two of three lost",
            Self::Move => "clean move",
            Self::Shutdown => "clean shutdown of the active server",
        })
    }
}

/// The expected outcome of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expectation {
    /// The same process answers all the time.
    Unnoticed,
    /// Another process answers, on the same server.
    Restarted,
    /// Another process answers, on any server.
    OtherInstance,
    /// Another server answers.
    OtherServer,
    /// The same process or another.
    AnyInstance,
    /// The service is isolated until the other servers return, and then the same process answers.
    Resumed,
}
