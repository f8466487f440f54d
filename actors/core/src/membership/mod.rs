//! Cluster membership: failure detection, elections, leases, fencing, and the two-node tie-break.

pub mod alone;
pub mod boot;
pub mod distance;
pub mod election;
pub mod exchange;
pub mod fencing;
pub mod gate;
pub mod hang;
pub mod knob;
pub mod lease;
pub mod link;
pub mod pace;
pub mod punctuality;
pub mod reset;
pub mod respite;
pub mod roster;
pub mod tie_break;
pub mod times;
pub mod verdict;
pub mod view;
pub mod voters;
pub mod way;
