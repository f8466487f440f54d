//! Tasuki's test harness.

pub mod browser;
pub mod client;
pub mod diagnosis;
pub mod failure;
pub mod hosts;
pub mod ledger;
pub mod needs;
pub mod network;
pub mod numbers;
pub mod process;
pub mod systemd_container;
pub mod tutorial;
pub mod vm;

// Former names.
#[doc(hidden)]
pub use self::systemd_container as booted;
