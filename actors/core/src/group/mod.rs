//! The logic of a group on its owner: start and stop order, recovery, configuration changes and cleanup.

pub mod applied;
pub mod changes;
pub mod cleanup;
pub mod confinement;
pub mod containment;
pub mod end_points;
pub mod environment;
pub mod foreign_mounts;
mod health_ports;
pub mod isolation;
pub mod lifecycle;
pub mod notifications;
pub mod order;
pub mod resume;
pub mod returned;
pub mod strays;
pub mod succession;
pub mod unmount;

// Former names.
#[doc(hidden)]
pub use self::notifications as notices;
