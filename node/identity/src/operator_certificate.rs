//! Issues an operator's certificate into a self-contained directory.

use std::{path::Path, time::Duration};

use tasuki_core::{ids::Fingerprint, time::WallTime};

use super::{Identity, IdentityError, Role, directory::IdentityDirectory};

impl Identity {
    /// Creates `dir` with the CA certificate (`ca.pem`), a new certificate (`NAME.pem`) and its key
    /// (`NAME.key`). Returns the expiry and the key's fingerprint. Existing files are never overwritten, so
    /// that a key in use cannot be lost.
    ///
    /// # Errors
    /// If the name is invalid, this member is a witness, or the directory is not empty or cannot be written.
    pub fn hand_out(
        &self,
        dir: &Path,
        name: &str,
        role: Role,
        valid: Duration,
    ) -> Result<(WallTime, Option<Fingerprint>), IdentityError> {
        // These names would collide with other files in the directory.
        if matches!(name, "ca" | "server") {
            let why = "it is reserved for another file in the directory";
            return Err(IdentityError::Name { what: "operator", name: name.to_owned(), why });
        }
        // Issue first, so that a failure writes nothing.
        let (issued, end) = self.issue_operator(name, role, valid)?;
        let dir = IdentityDirectory::empty(dir)?;
        dir.write_authority(&self.ca_pem())?;
        dir.write_credentials(name, &issued)?;
        Ok((end, issued.fingerprint()))
    }
}

/// Replaces a certificate file with a new certificate for the same key. The CA bundle is written first, since
/// it never trusts less than before.
///
/// # Errors
/// If a file cannot be written.
pub fn replace(certificate: &Path, with: &str, authorities: &str) -> Result<(), IdentityError> {
    let dir = IdentityDirectory::of(certificate.parent().unwrap_or(Path::new(".")));
    dir.write_authority(authorities)?;
    dir.write(&certificate.file_name().unwrap_or_default().to_string_lossy(), with.as_bytes())
}
