//! This server's profile: the bootstrap configuration, signed by the cluster's certificate authority. It is
//! stored in its own file and in the local registry, and updated before the node binds a port.

mod adopt;
mod peers;
mod store;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tasuki_core::{config::profile::Profile, format::Format};
use tasuki_identity::{Identity, IdentityError};
use tasuki_storage::json::Json;

pub use self::{adopt::adopt, peers::responding_servers, store::ProfileFileStore};
use crate::{
    AppError,
    error::Exit,
    local::registry::{LocalError, write_atomically},
};

/// The code with which a recovered cluster refuses a server that was left out of the recovery.
const EXCLUDED_SERVER_CODE: &str = "TSK-1121";

/// A profile that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    /// It failed verification.
    #[error("the profile in {place} cannot be trusted: {why}")]
    Untrusted { place: String, why: String },
    /// The newest profile omits this server.
    #[error(
        "server {server} is no longer a member of cluster {cluster}: profile {sequence}, from {from}, does not list it"
    )]
    Removed {
        server: String,
        cluster: String,
        /// The profile's sequence number.
        sequence: u64,
        /// Where it was found.
        from: String,
    },
    /// The cluster was recovered without this server.
    #[error("{from} says: {why}")]
    GivenUp {
        /// The server that refused this one.
        from: String,
        /// Its message.
        why: String,
        remedy: String,
    },
    /// A file that cannot be read or written.
    #[error("{}: {source}", place.display())]
    Files { place: PathBuf, source: io::Error },
    /// The certificate authority's key cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The local registry cannot store it.
    #[error(transparent)]
    Local(#[from] LocalError),
}

impl ProfileError {
    /// The stable code.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Untrusted { .. } => "TSK-1771",
            Self::Removed { .. } => "TSK-1764",
            Self::GivenUp { .. } => EXCLUDED_SERVER_CODE,
            Self::Files { .. } => "TSK-1769",
            Self::Identity(error) => error.code(),
            Self::Local(error) => error.code(),
        }
    }

    #[must_use]
    pub fn remedy(&self) -> String {
        match self {
            Self::Untrusted { .. } => {
                "a running node rewrites the current profile; `tasuki profile verify` shows every copy".into()
            }
            Self::Removed { server, .. } => format!(
                "to bring it back: `tasuki server add {server} …` on a member, then move this data directory aside \
                 and join with the command that is printed"
            ),
            Self::GivenUp { remedy, .. } => remedy.clone(),
            Self::Files { .. } => "check the permissions of the data directory and the free space".into(),
            Self::Identity(error) => error.remedy(),
            Self::Local(error) => error.remedy(),
        }
    }
}

impl From<ProfileError> for AppError {
    fn from(error: ProfileError) -> Self {
        Self::Coded {
            code: error.code().to_owned(),
            message: error.to_string(),
            remedy: error.remedy(),
            exit: Exit::Failed,
        }
    }
}

/// A profile with the cluster's signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedProfile {
    profile: Profile,
    envelope: Envelope,
}

/// The stored and transmitted form. The signature covers `profile` as compact JSON with sorted keys, so a
/// later version may add keys that this one does not know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Envelope {
    #[serde(default)]
    format: Format,
    /// The signing server; informational.
    signed_by: String,
    signature: String,
    profile: Value,
}

impl SignedProfile {
    /// Signs a profile with the certificate authority's key.
    ///
    /// # Errors
    /// When the authority's key cannot be used.
    pub fn sign(identity: &Identity, profile: Profile) -> Result<Self, ProfileError> {
        let unwritable = |error: serde_json::Error| ProfileError::Untrusted {
            place: "memory".into(),
            why: error.to_string(),
        };
        let value = serde_json::to_value(&profile).map_err(unwritable)?;
        let signature = identity.sign(value.to_string().as_bytes())?;
        let signed_by = identity.server().to_string();
        Ok(Self {
            profile,
            envelope: Envelope { format: Format::default(), signed_by, signature, profile: value },
        })
    }

    /// Verifies a stored or received profile. `source` names its source in errors.
    ///
    /// # Errors
    /// When it is not a profile of this cluster with a valid signature.
    pub fn check(identity: &Identity, text: &str, source: &str) -> Result<Self, ProfileError> {
        let untrusted = |why: String| ProfileError::Untrusted { place: source.to_owned(), why };
        let envelope: Envelope = serde_json::from_str(text)
            .map_err(|error| untrusted(format!("it is not a signed profile ({error})")))?;
        identity.verify(envelope.profile.to_string().as_bytes(), &envelope.signature).map_err(untrusted)?;
        let profile = Profile::from_json_value(&envelope.profile)
            .map_err(|error| untrusted(format!("another version of Tasuki wrote it ({error})")))?;
        if profile.lineage != *identity.lineage() {
            return Err(untrusted(format!(
                "it belongs to another registry, with cluster ID {}",
                profile.lineage
            )));
        }
        Ok(Self { profile, envelope })
    }

    #[must_use]
    pub fn profile(&self) -> &Profile {
        &self.profile
    }

    /// Which server signed it.
    #[must_use]
    pub fn signed_by(&self) -> &str {
        &self.envelope.signed_by
    }

    /// The stored and transmitted form.
    #[must_use]
    pub fn text(&self) -> String {
        // Serialising a JSON value cannot fail.
        serde_json::to_string_pretty(&self.envelope).unwrap_or_default() + "\n"
    }

    /// Reads the copy in the data directory; `None` if there is none.
    ///
    /// # Errors
    /// When it cannot be read or verified.
    pub fn load(identity: &Identity, data: &Path) -> Result<Option<Self>, ProfileError> {
        let path = profile_file(data);
        match fs::read_to_string(&path) {
            Ok(text) => Self::check(identity, &text, &path.display().to_string()).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(ProfileError::Files { place: path, source }),
        }
    }

    /// Writes the copy in the data directory.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn save(&self, data: &Path) -> Result<(), ProfileError> {
        let path = profile_file(data);
        write_atomically(&path, self.text().as_bytes())
            .map_err(|source| ProfileError::Files { place: path, source })
    }
}

/// The path of the profile file.
#[must_use]
pub fn profile_file(data: &Path) -> PathBuf {
    data.join("profile.json")
}

// Former names.
#[doc(hidden)]
pub use self::{ProfileFileStore as FileKeeper, responding_servers as who_answers};

#[cfg(test)]
mod tests;
