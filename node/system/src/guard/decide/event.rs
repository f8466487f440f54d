//! The inputs and outputs of the guard's state machine.

use std::{fmt, time::Duration};

use tasuki_core::{membership::hang::WatchedComponent, registry::state::AfterStop, time::Timestamp};

/// An input of the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The guard has started.
    Started {
        /// The lease expiry that an earlier guard of this boot recorded.
        remembered: Option<Timestamp>,
        /// Some resource is running on this server.
        runs: bool,
        /// An earlier guard's node is still alive.
        old_node: bool,
    },
    /// The lease was renewed until `end`.
    Renewed {
        /// Boot clock.
        end: Timestamp,
    },
    /// The node releases the lease (R7).
    GivenBack {
        /// Echoed in the acknowledgement.
        id: u64,
    },
    /// The node asks the guard to self-fence, which stops the node too.
    AskedToStandDown { why: String },
    /// The node asks for the machine to be reset.
    AskedToReset { why: String },
    /// A liveness heartbeat from one part of the node.
    Alive {
        part: WatchedComponent,
        /// When it was sent, which may be well before it was received.
        at: Timestamp,
    },
    /// A watcher has found that a part of the node hangs.
    Hangs { why: String },
    /// All pending messages from the node have been read.
    AllHeard,
    /// This server is shutting down, and `after` follows. `None` cancels that.
    ToLeave { after: Option<AfterStop> },
    /// The node has stopped cleanly.
    Left { after: AfterStop },
    /// The node has ended, for whatever reason.
    NodeEnded,
    /// The node's executable could not be started.
    NodeNotStarted,
    /// A suspend or pause of the machine was detected, of unknown length (R38).
    ClockJumped,
    /// The same, and the boot clock missed at most this much of it.
    Paused { by: Duration },
    /// The node has handed over an isolation policy, and acts on no resource while the guard isolates (R43).
    HasPolicy,
    /// The node asks to end an isolation. It has written the policy of the groups that it still owns.
    Resume {
        /// The number of the isolation.
        id: u64,
        /// The expiry of a lease that the node held before it read the registry. No group was taken from it since.
        until: Timestamp,
    },
    /// The resources cannot be isolated while the node runs.
    CannotIsolate,
    /// An operator or init asks the guard to exit.
    AskedToEnd,
    /// Everything that was to be stopped or isolated is.
    AllStopped,
    /// The node has not ended yet, or the guard cannot tell what runs.
    StillRunning,
    /// Only resources have not stopped yet, and a new node would learn which.
    LeftOver {
        /// Each of them has failed to stop at least once, or waits for one that has.
        stuck: bool,
    },
    /// Time has passed.
    Tick,
}

/// Why everything is stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The lease expired.
    LeaseEnded,
    /// The clock jumped.
    ClockJumped,
    /// The node asked.
    Asked(String),
    /// A part of the node hangs, or did.
    Hung(String),
    /// The guard was asked twice to exit.
    EndedAtOnce,
    /// The guard found running resources at its start, and no lease.
    NoLeaseAtStart,
    /// The node released the lease.
    GivenBack,
    /// The server is shutting down.
    Leaving,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LeaseEnded => f.write_str("the lease expired before it was renewed"),
            Self::ClockJumped => f.write_str("the clock jumped"),
            Self::Asked(why) => write!(f, "the node asked: {why}"),
            Self::Hung(why) => write!(f, "the node hangs: {why}"),
            Self::EndedAtOnce => f.write_str("the guard was asked twice to exit"),
            Self::NoLeaseAtStart => f.write_str("resources are running without a lease"),
            Self::GivenBack => f.write_str("the node released the lease"),
            Self::Leaving => f.write_str("this server is shutting down"),
        }
    }
}

/// An effect for the guard to perform. Actions run strictly in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Reset the machine. The actions after this one apply if that is not permitted.
    Reset { why: String },
    /// Start a node.
    StartNode,
    /// SIGKILL the node and the mirror process, so that they send nothing more (R10).
    KillNode,
    /// Kill the resources and remove the addresses. Answered by the deadline with [`Event::AllStopped`]
    /// (which, after `KillNode`, includes the node), [`Event::LeftOver`] or [`Event::StillRunning`].
    StopAll {
        cause: Cause,
        /// When everything should have stopped.
        deadline: Timestamp,
    },
    /// Isolate the resources by the policy, and keep the node from starting any. Answered like
    /// [`Action::StopAll`], or with [`Event::CannotIsolate`].
    Isolate {
        /// When everything should be isolated.
        deadline: Timestamp,
    },
    /// Tell the node about the isolation with this number.
    ReportIsolation { id: u64 },
    /// Kill the frozen resources that the policy no longer names, thaw the others, and tell the node.
    Resume { isolated_for: Duration },
    /// Log that the budget is used up and something still runs.
    Overdue,
    /// Record the lease expiry for a later guard.
    Remember(Option<Timestamp>),
    /// Acknowledge the release of the lease.
    Acknowledge { id: u64 },
    /// Ask the node to stop cleanly.
    TellNodeToStop,
    /// Close the watchdog, apply `after` to the machine, and exit.
    End { after: AfterStop },
}
