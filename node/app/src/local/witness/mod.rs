//! The data directory of a witness, and the tie-break records in it.

mod error;
mod folder;
mod record;

pub use self::{
    error::WitnessError,
    folder::{DEFAULT_FOLDER, Membership, WitnessFolder},
    record::RecordFile,
};
