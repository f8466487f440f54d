//! Cluster membership: failure detection, elections, leases, fencing, and the two-node tie-break.

pub mod adaptive_detect;
pub mod boot;
pub mod election;
pub mod fencing;
pub mod flap_damping;
pub mod hang;
pub mod heartbeat_rate;
pub mod heartbeat_transport;
pub mod jitter;
pub mod lease;
pub mod lease_heartbeat;
pub mod link;
pub mod raft_admission;
pub mod readiness;
pub mod reset;
pub mod roster;
pub mod rtt;
pub mod tie_break;
pub mod timing_transition;
pub mod two_node;
pub mod verdict;
pub mod view;
pub mod voters;

// Former names.
#[doc(hidden)]
pub use self::{
    adaptive_detect as knob, flap_damping as respite, heartbeat_rate as pace, heartbeat_transport as way,
    jitter as punctuality, lease_heartbeat as exchange, raft_admission as gate, rtt as distance,
    timing_transition as times, two_node as alone,
};
