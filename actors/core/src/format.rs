//! The format version of stored and transmitted data, in the field `format`.
//!
//! It increases only when older versions could not read the data. Fields that they can ignore are added
//! without that, and they ignore `format` itself.

use serde::{Deserialize, Deserializer, Serialize, de::Error as _};

/// The only version so far. Unmarked data predates the field, and has the same format.
pub const KNOWN: u32 = 1;

/// A format version. Deserialising an unknown one fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Format(u32);

impl Default for Format {
    fn default() -> Self {
        Self(KNOWN)
    }
}

impl Format {
    /// Validates a version that was read; 0 means unmarked.
    ///
    /// # Errors
    /// If it is newer than this build supports.
    pub fn read(mark: u32) -> Result<Self, NewerFormatError> {
        if mark > KNOWN { Err(NewerFormatError(mark)) } else { Ok(Self::default()) }
    }

    #[must_use]
    pub fn number(self) -> u32 {
        self.0
    }
}

/// The data has a newer format than this build supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a newer version of Tasuki wrote it, in format {0}; this one reads formats up to {KNOWN}")]
pub struct NewerFormatError(u32);

impl<'de> Deserialize<'de> for Format {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::read(u32::deserialize(from)?).map_err(D::Error::custom)
    }
}

/// Reads only an object's format version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct Mark {
    #[serde(default)]
    pub format: Format,
}

/// Serialises an object with its format version.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Marked<'a, T> {
    format: Format,
    #[serde(flatten)]
    content: &'a T,
}

impl<'a, T> Marked<'a, T> {
    pub fn new(content: &'a T) -> Self {
        Self { format: Format::default(), content }
    }
}

// Former names.
#[doc(hidden)]
pub use self::NewerFormatError as Newer;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unmarked_data_is_read_and_a_newer_format_is_reported() {
        for mark in [0, KNOWN] {
            assert_eq!(Format::read(mark), Ok(Format::default()));
        }
        let newer = Format::read(KNOWN + 1).map_err(|newer| newer.to_string());
        assert!(newer.is_err_and(|why| why.contains("format 2; this one reads formats up to 1")));
    }
}
