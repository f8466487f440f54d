//! Monitors: when they probe, and what follows from the results.
//!
//! | module | purpose |
//! |---|---|
//! | [`watch`] | the state machine of one monitor on one server |
//! | `startup` | the grace period after a start |
//! | `checked_service` | the group without which a monitor that always runs may fail |
//! | [`summary`] | a monitor's state over all servers |
//! | [`concerns`] | the resources that a monitor recovers on a server |
//! | [`cross_check`] | the cross-check of an external failure on other servers |
//! | [`multi`] | monitors that combine other monitors |
//! | [`injection`] | where an operator can inject a failure |
//! | [`probe`] | probe requests and results |
//! | [`outcome`] | whether a result is healthy, failed or degraded |

pub(crate) mod checked_service;
mod concerns;
mod cross_check;
mod injection;
mod multi;
mod outcome;
mod probe;
mod startup;
mod summary;
pub mod watch;

pub use concerns::concerns;
pub use cross_check::{CrossCheck, asks, elsewhere, is_bad_for};
pub use injection::can_fail_on;
pub use multi::{MULTI, counted, last_member_report, together};
pub use outcome::ProbeOutcome;
pub use probe::{ProbeError, ProbeOutput, ProbeRequest, Program, order};
pub use startup::{Startup, startup_grace};
pub use summary::{summarise, summary};
pub use watch::{Action, Event, Watch};

// Former names.
#[doc(hidden)]
pub use self::{
    CrossCheck as Elsewhere, ProbeError as LookError, ProbeOutput as LookAnswer, ProbeRequest as LookOrder,
    last_member_report as last_said,
};
