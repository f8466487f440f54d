//! The data directory of a witness, and the tie-break records in it.

mod directory;
mod error;
mod record;

pub use self::{
    directory::{DEFAULT_DIRECTORY, Membership, WitnessDirectory},
    error::WitnessError,
    record::RecordFile,
};

// Former names.
#[doc(hidden)]
pub use self::{DEFAULT_DIRECTORY as DEFAULT_FOLDER, WitnessDirectory as WitnessFolder};
