//! The cluster's state and decision logic, without I/O.
//!
//! Nothing in this crate reads a clock, a file, a socket or a random number: time, ids and observations are
//! arguments, and actions are return values. Every decision can therefore be tested, replayed and explained.
//! The code has two shapes:
//!
//! - a **machine** (a state machine): `fn on(&mut self, event, now) -> Vec<Action>`;
//! - a **plan** (a pure function of a snapshot): `fn decide(&Input) -> Decision`, where the decision carries
//!   its reasons.
//!
//! | module | contents |
//! |---|---|
//! | [`membership`] | failure detection, leases, fencing and the tie-break |
//! | [`registry`] | the replicated state, and how commands change it |
//! | [`placement`] | which server runs which group |
//! | [`group`] | which resource of a group to start or stop next |
//! | [`mirror`] | volume replication: which replica may be written, and what to resync from where |
//! | [`postgresql`] | streaming replication: who may be promoted, rewound or rebuilt |
//! | [`monitor`] | scheduling of health checks, and their consequences |
//! | [`recovery`] | escalation after a failure |
//! | [`names`] | the cluster's DNS names and their addresses |
//! | [`alerts`] | alerts and notifications |
//! | [`events`] | what changes and alerts report |
//! | [`wording`] | sentences for programs, and for people in their language |
//! | [`incidents`] | faults and the outages that they cause |
//! | [`verdict`] | whether each service works |
//! | [`drill`] | whether a drill may run, and when it aborts |
//! | [`measure`] | histograms and trends, for metrics and charts |
//! | [`login_throttle`] | login throttling |
//! | [`leaving`] | graceful shutdown of servers |
//! | [`config`] | the parsed configuration |
//! | [`secrets`] | which values are secret, and their masking |
//! | [`types`] | the resource types, one table each |
//! | [`wall_clock`] | wall clock synchronisation between servers |
//! | [`timing`] | all timeouts, derived from `detect` |
#![forbid(unsafe_code)]

pub mod alerts;
pub mod config;
pub mod drill;
pub mod events;
pub mod format;
pub mod group;
pub mod ids;
pub mod incidents;
#[doc(hidden)] // which also keeps it out of `.ci/rust-api`
pub mod internal;
mod invariants;
pub mod leaving;
pub mod login_throttle;
pub mod measure;
pub mod membership;
pub mod mirror;
pub mod monitor;
pub mod names;
pub mod placement;
pub mod planted;
pub mod postgresql;
pub mod reason;
pub mod recovery;
pub mod registry;
pub mod secrets;
pub mod time;
pub mod timing;
pub mod types;
pub mod verdict;
pub mod wall_clock;
pub mod wording;

// Former names.
#[doc(hidden)]
pub use self::login_throttle as guesses;
