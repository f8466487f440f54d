//! Implements the `TieBreakRegister` port, at a witness or in the voting files.

mod files;
mod witness;

use std::sync::Arc;

use async_trait::async_trait;
use tasuki_actors::ports::{RegisterError, RegisterLocation, Swap, TieBreakRegister};
use tasuki_core::{membership::tie_break::Record, timing::Timing};
use tasuki_identity::Identity;
use tasuki_net::peer::Cuts;
use tasuki_storage::votes::Files;

pub use self::{files::FilesRegister, witness::WitnessRegister};

/// Dispatches by the record's location.
#[derive(Debug)]
pub struct SystemRegister {
    witness: WitnessRegister,
    files: FilesRegister,
}

impl SystemRegister {
    /// Makes no connection yet.
    #[must_use]
    pub fn new(identity: &Identity, timing: &Timing, cuts: Arc<Cuts>, files: Arc<Files>) -> Self {
        let witness = WitnessRegister::new(identity.clone(), timing, cuts);
        Self { witness, files: FilesRegister::new(files) }
    }
}

#[async_trait]
impl TieBreakRegister for SystemRegister {
    async fn read(&self, location: &RegisterLocation) -> Result<Option<Record>, RegisterError> {
        match location {
            RegisterLocation::Witness(witness) => self.witness.read(witness).await,
            RegisterLocation::Files(files) => self.files.read(files).await,
        }
    }

    async fn swap(
        &self,
        location: &RegisterLocation,
        from: Option<&Record>,
        to: &Record,
    ) -> Result<Swap, RegisterError> {
        match location {
            RegisterLocation::Witness(witness) => self.witness.swap(witness, from, to).await,
            RegisterLocation::Files(files) => self.files.swap(files, from, to).await,
        }
    }
}
