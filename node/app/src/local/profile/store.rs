//! Stores both local copies of the profile, for the actor that follows the registry.

use std::{
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
};

use async_trait::async_trait;
use tasuki_actors::ports::ProfileStore;
use tasuki_core::config::profile::Profile;
use tasuki_identity::Identity;

use super::{ProfileError, SignedProfile};
use crate::local::registry::LocalRegistry;

/// Writes the profile file and the local registry.
pub struct ProfileFileStore {
    copies: Arc<ProfileCopies>,
}

struct ProfileCopies {
    data: PathBuf,
    identity: Identity,
    local: Mutex<LocalRegistry>,
    newest: Mutex<Option<SignedProfile>>,
    adopted: Option<Arc<Profile>>,
}

impl ProfileFileStore {
    /// `adopted` is the profile that was chosen at start-up.
    #[must_use]
    pub fn new(
        data: PathBuf,
        identity: Identity,
        local: LocalRegistry,
        adopted: Option<SignedProfile>,
    ) -> Self {
        let of_start = adopted.as_ref().map(|signed| Arc::new(signed.profile().clone()));
        let copies = ProfileCopies {
            data,
            identity,
            local: Mutex::new(local),
            newest: Mutex::new(adopted),
            adopted: of_start,
        };
        Self { copies: Arc::new(copies) }
    }
}

impl ProfileCopies {
    fn save(&self, profile: Profile) -> Result<(), ProfileError> {
        let signed = SignedProfile::sign(&self.identity, profile)?;
        signed.save(&self.data)?;
        self.local.lock().unwrap_or_else(PoisonError::into_inner).set_profile(&signed.text())?;
        *self.newest.lock().unwrap_or_else(PoisonError::into_inner) = Some(signed);
        Ok(())
    }
}

#[async_trait]
impl ProfileStore for ProfileFileStore {
    fn adopted(&self) -> Option<Arc<Profile>> {
        self.copies.adopted.clone()
    }

    async fn keep(&self, profile: Profile) -> Result<(), String> {
        let copies = self.copies.clone();
        match tokio::task::spawn_blocking(move || copies.save(profile)).await {
            Ok(kept) => kept.map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        }
    }

    fn kept(&self) -> Option<String> {
        let newest = self.copies.newest.lock().unwrap_or_else(PoisonError::into_inner);
        newest.as_ref().map(SignedProfile::text)
    }
}
