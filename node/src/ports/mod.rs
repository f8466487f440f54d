//! Implements the actors' ports for this machine: clocks, guard, resources and probes. These are adapters;
//! the mechanisms are in `tasuki-system`.

mod clock;
pub mod clones;
mod fencer;
mod guard;
pub mod jobs;
mod logs;
mod prober;
mod register;
pub mod sync_agent;
mod volumes;
mod votes;
mod voting_files;

pub use self::{
    clock::SystemClock,
    fencer::SystemFencer,
    guard::SystemGuard,
    logs::{SystemLogs, SystemWallClock},
    prober::SystemProber,
    register::{SystemRegister, WitnessRegister},
    volumes::SystemVolumes,
    votes::SystemVotes,
    voting_files::SystemVotingFiles,
};
