//! Start and stop dependencies between units.

mod addresses;
mod spread;
mod start;
mod stop;

pub use addresses::addresses_of;
pub(super) use start::{DependencyStart, Reach, StartBlocker};
pub(super) use stop::LostDependency;
pub use stop::{stopped_by, stopped_by_move, stopped_by_restart, waits_for};
