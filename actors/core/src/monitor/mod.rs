//! Monitors: when they probe, and what follows from the results.
//!
//! | module | purpose |
//! |---|---|
//! | [`watch`] | the state machine of one monitor on one server |
//! | [`summary`] | a monitor's state over all servers |
//! | [`concerns`] | the resources that a monitor recovers on a server |
//! | [`elsewhere`] | the cross-check of an external failure on other servers |
//! | [`multi`] | monitors that combine other monitors |
//! | [`by_hand`] | where an operator can inject a failure |
//! | [`order`] | probe requests and results |

mod by_hand;
mod concerns;
mod elsewhere;
mod multi;
mod order;
mod summary;
pub mod watch;

pub use by_hand::can_fail_on;
pub use concerns::concerns;
pub use elsewhere::{CrossCheck, asks, elsewhere, is_bad_for};
pub use multi::{MULTI, counted, last_member_report, together};
pub use order::{ProbeError, ProbeOutput, ProbeRequest, Program, order};
pub use summary::{summarise, summary};
pub use watch::{Action, Event, Watch};

// Former names.
#[doc(hidden)]
pub use self::{
    CrossCheck as Elsewhere, ProbeError as LookError, ProbeOutput as LookAnswer, ProbeRequest as LookOrder,
    last_member_report as last_said,
};
