//! Which server runs which group. The only place that chooses servers.

mod board;
pub mod candidate;
mod constraint;
mod damping;
mod decision;
pub mod dependency;
pub mod final_action;
pub mod forecast;
pub mod matrix;
mod order;
pub mod plan;
pub mod pools;
pub mod record;
mod release;
pub mod report;
mod snapshot;
pub mod spared;
pub mod standby;
mod start;
pub mod suspension;
mod together;

#[cfg(test)]
mod tests;
