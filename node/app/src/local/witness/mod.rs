//! The data directory of a witness, and the tie-break records in it.

mod error;
mod folder;
mod record;

pub use self::{
    error::WitnessError,
    folder::{DEFAULT_DIRECTORY, Membership, WitnessDirectory},
    record::RecordFile,
};

// Former names.
#[doc(hidden)]
pub use self::{DEFAULT_DIRECTORY as DEFAULT_FOLDER, WitnessDirectory as WitnessFolder};
