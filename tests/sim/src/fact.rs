//! The events that the invariants check.

use std::sync::Arc;

use tasuki_core::{
    ids::{Epoch, GroupName, Incarnation, ResourceName},
    registry::State,
};

use super::{client::Op, machine::MachineState};

/// A resource on a machine.
pub type ResourceKey = (GroupName, ResourceName);

/// An event, with its true time.
#[derive(Clone, Debug)]
pub struct Fact {
    /// Nanoseconds since the simulation began.
    pub at: u64,
    pub machine: usize,
    pub what: FactKind,
}

/// Why a resource stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopCause {
    /// The node stopped it under this epoch; `None` for a cleanup.
    Asked(Option<Epoch>),
    /// The guard stopped everything.
    Guard(String),
    /// The machine lost its power.
    Power,
    /// It crashed (an injected fault).
    Itself,
}

#[derive(Clone, Debug)]
pub enum FactKind {
    /// A resource has started.
    Started {
        which: ResourceKey,
        epoch: Epoch,
        /// The guard held a lease at that moment.
        leased: bool,
    },
    /// The node requested a resource's start, whether or not it was already running.
    Starts(ResourceKey),
    /// A resource has stopped.
    Stopped {
        which: ResourceKey,
        cause: StopCause,
    },
    /// The guard begins to self-fence.
    StandsDown(String),
    /// The guard died without stopping anything.
    GuardCrashed,
    Booted,
    /// A node process starts.
    NodeStarts,
    /// A node process has exited.
    NodeEnds(String),
    /// The machine is frozen.
    Frozen,
    Thawed,
    /// A node has applied the registry up to here.
    Applied(Arc<State>),
    /// A node has applied a committed entry.
    Committed {
        index: u64,
        term: u64,
    },
    /// A server acts as the leader in this term (R3).
    Leads {
        term: u64,
    },
    /// The node reports that the registry has registered this incarnation.
    Presented(Incarnation),
    /// A client operation has begun or ended.
    Client(Op),
    /// All faults are repaired.
    Healed,
    /// The result of the liveness check.
    Settled(Result<(), String>),
    /// A task panicked.
    Panicked(String),
}

impl Fact {
    /// Formats the event for the trace.
    #[must_use]
    pub fn line(&self, machines: &[MachineState]) -> Option<String> {
        let name = machines.get(self.machine).map_or("-".to_owned(), |machine| machine.name.to_string());
        let text = match &self.what {
            FactKind::Applied(state) => {
                let last = state.history.back().map(|change| change.what.clone()).unwrap_or_default();
                format!("applied revision {}: {last}", state.revision)
            }
            FactKind::Committed { .. } | FactKind::Starts(_) => return None,
            FactKind::Started { which: (group, resource), epoch, leased } => {
                let lease = if *leased { "" } else { " WITHOUT A LEASE" };
                format!("++ {group}/{resource} epoch {epoch}{lease}")
            }
            FactKind::Stopped { which: (group, resource), cause } => {
                format!("-- {group}/{resource}: {cause:?}")
            }
            FactKind::Client(op) => op.to_string(),
            other => format!("{other:?}"),
        };
        Some(format!("{name}: {text}"))
    }
}

// Former names.
#[doc(hidden)]
pub use self::{FactKind as What, ResourceKey as Which};
