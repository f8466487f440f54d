//! Locates the configured store of the tie-break record, and reads or swaps the record with a timeout.

use std::{path::PathBuf, time::Duration};

use tasuki_core::{config::TieBreak, membership::tie_break::Record, registry::State};

use crate::{
    context::Context,
    ports::{PeerAddress, RegisterError, RegisterLocation, Swap},
};

#[must_use]
pub fn configured(context: &Context, state: &State) -> TieBreak {
    match &state.settings {
        Some(settings) => settings.value.votes.tie_break.clone(),
        None => context.options.config.settings.votes.tie_break.clone(),
    }
}

/// The store's description and location; `None` if the tie-break has no record.
#[must_use]
pub fn place(context: &Context, state: &State) -> Option<(String, RegisterLocation)> {
    match configured(context, state) {
        TieBreak::Witness { witness } => {
            let entry = state.servers.get(&witness).map(|server| server.config.value.clone());
            let entry = entry.or_else(|| context.options.config.servers.get(&witness).cloned())?;
            let addresses = entry.addresses.values().copied().collect();
            let address = PeerAddress { server: witness.clone(), addresses, port: entry.role.port()? };
            Some((format!("witness {witness}"), RegisterLocation::Witness(address)))
        }
        TieBreak::VotingFiles => {
            let files: Vec<PathBuf> = match &state.settings {
                Some(settings) => settings.value.votes.files.clone(),
                None => context.options.config.settings.votes.files.clone(),
            };
            let names: Vec<String> = files.iter().map(|file| file.display().to_string()).collect();
            Some((format!("voting files {}", names.join(", ")), RegisterLocation::Files(files)))
        }
        TieBreak::None | TieBreak::Fence | TieBreak::UnsafePing { .. } => None,
    }
}

fn request_timeout(context: &Context) -> Duration {
    context.timing().lease / 2
}

fn timeout_error() -> RegisterError {
    RegisterError::Unreachable("it did not respond in time".into())
}

/// Reads the record.
///
/// # Errors
/// When the store gives no usable answer in time.
pub async fn read(context: &Context, location: &RegisterLocation) -> Result<Option<Record>, RegisterError> {
    let read = context.ports.tie_break.read(location);
    tokio::time::timeout(request_timeout(context), read).await.unwrap_or_else(|_| Err(timeout_error()))
}

/// Compare-and-swap from `from` to `to`. If the outcome is unknown, the record is read back (R16).
///
/// # Errors
/// When that read fails too.
pub async fn swap(
    context: &Context,
    location: &RegisterLocation,
    from: Option<&Record>,
    to: &Record,
) -> Result<Swap, RegisterError> {
    let swap = context.ports.tie_break.swap(location, from, to);
    match tokio::time::timeout(request_timeout(context), swap).await.unwrap_or_else(|_| Err(timeout_error()))
    {
        Ok(outcome) => Ok(outcome),
        Err(error) => {
            tracing::info!(%error, "outcome unknown; reading the tie-break record back");
            let found = read(context, location).await?;
            Ok(if found.as_ref() == Some(to) { Swap::Done } else { Swap::Other(found) })
        }
    }
}
