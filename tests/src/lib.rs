//! Tasuki's test harness.

pub mod booted;
pub mod browser;
pub mod client;
pub mod hosts;
pub mod ledger;
pub mod network;
pub mod numbers;
pub mod process;
pub mod turn;
pub mod vm;
