//! The feature level that this program reports to the cluster (see `tasuki_core::registry::level`).

use std::env;

use tasuki_core::registry::{Level, level::SupportedVersion};

/// Holds this member, and so the cluster, at an older feature level, which keeps a downgrade possible.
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
