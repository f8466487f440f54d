//! The feature level that this program reports to the cluster (see `tasuki_core::registry::level`).

use std::{env, path::Path};

use tasuki_app::local::level_hold;
use tasuki_core::registry::{Level, level::SupportedVersion};

/// Keeps the cluster from rising above this feature level or its current one, so that a downgrade stays possible.
pub const HOLD_VARIABLE: &str = "TASUKI_HOLD_LEVEL";

/// This program's version and feature level, capped by [`HOLD_VARIABLE`].
///
/// # Errors
/// When the variable is not a valid level.
pub fn supported_version() -> Result<SupportedVersion, String> {
    capped_version(
        &env::var_os(HOLD_VARIABLE).map(|text| text.to_string_lossy().into_owned()).unwrap_or_default(),
    )
}

/// [`supported_version`] for a server, on which `tasuki registry hold-level` means `TASUKI_HOLD_LEVEL=1`.
pub(crate) fn version_of_server(data: &Path) -> Result<SupportedVersion, String> {
    let version = supported_version()?;
    match level_hold::is_set(data) {
        Ok(true) => Ok(SupportedVersion { level: Level::BASE, ..version }),
        Ok(false) => Ok(version),
        Err(error) => Err(format!("TSK-1670: {}: {error}", data.display())),
    }
}

fn capped_version(text: &str) -> Result<SupportedVersion, String> {
    let known = SupportedVersion::here(env!("CARGO_PKG_VERSION"));
    if text.trim().is_empty() {
        return Ok(known);
    }
    match text.trim().parse() {
        Ok(level) if Level(level) >= Level::BASE => {
            Ok(SupportedVersion { level: known.level.min(Level(level)), ..known })
        }
        _ => Err(format!(
            "TSK-1842: {HOLD_VARIABLE} is {text:?}, which is not a feature level: use a number from 1"
        )),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tasuki_core::registry::level::KNOWN;

    use super::*;

    #[test]
    fn a_program_reads_what_it_knows_unless_it_is_held_lower() {
        assert_eq!(capped_version("").unwrap().level, KNOWN);
        assert_eq!(capped_version(" 1 ").unwrap().level, Level::BASE);
        assert_eq!(capped_version("1000").unwrap().level, KNOWN, "it cannot say more than it knows");
    }

    #[test]
    fn an_invalid_level_is_not_treated_as_unset() {
        for text in ["0", "-1", "one", "1.0"] {
            assert!(capped_version(text).unwrap_err().starts_with("TSK-1842"), "{text}");
        }
    }
}
