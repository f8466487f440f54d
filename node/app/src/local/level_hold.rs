//! The file with which a server holds the cluster at its current feature level. The node reads it when it starts.
//!
//! It is not a registry entry, because the older members of the cluster that it protects could not read one.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use crate::AppError;

const FILE_NAME: &str = "hold-level";

/// # Errors
/// When the data directory cannot be read.
pub fn is_set(data: &Path) -> io::Result<bool> {
    data.join(FILE_NAME).try_exists()
}

/// Sets or releases the hold durably, and returns whether that changed it.
///
/// # Errors
/// When the directory has no registry, or cannot be written.
pub fn set(data: &Path, held: bool) -> Result<bool, AppError> {
    let file = data.join(FILE_NAME);
    let failed = |error: io::Error| AppError::File(format!("{}: {error}", file.display()));
    let was_held = is_set(data).map_err(failed)?;
    if !was_held && !data.join("registry").try_exists().map_err(failed)? {
        let data = data.display();
        return Err(AppError::File(format!("{data} has no registry; run this on a server of the cluster")));
    }
    match (was_held, held) {
        (false, true) => fs::write(&file, b"").map_err(failed)?,
        (true, false) => fs::remove_file(&file).map_err(failed)?,
        _ => {}
    }
    File::open(data).and_then(|directory| directory.sync_all()).map_err(failed)?;
    Ok(was_held != held)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_directory_of_no_server_does_not_seem_to_hold_the_level() {
        let data = tempfile::tempdir().unwrap();
        assert!(set(data.path(), true).unwrap_err().to_string().contains("has no registry"));
        assert!(!is_set(data.path()).unwrap());

        fs::create_dir(data.path().join("registry")).unwrap();
        let changed = [true, true, false, false].map(|held| set(data.path(), held).unwrap());
        assert_eq!(changed, [true, false, true, false]);
    }
}
