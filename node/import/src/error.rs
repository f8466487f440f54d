//! The reasons why an import writes nothing.

use std::fmt;

use crate::{Location, Remark};

/// The most further places that an error shows.
const MAX_PLACES: usize = 20;

/// A refused import. Its texts are printable and contain no passwords.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportError {
    /// The stable code; `docs/errors` has a page for each.
    pub code: &'static str,
    pub at: Location,
    pub message: String,
    /// Further places with the same fault.
    pub places: Box<[Remark]>,
    pub remedy: String,
}

impl ImportError {
    /// The code of an answer that is invalid, or that no question asked for.
    pub const BAD_ANSWER: &'static str = "TSK-1981";

    fn new(code: &'static str, at: Location, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        let Remark { at, text } = Remark::new(at, &message.into());
        Self { code, at, message: text, places: Box::default(), remedy: remedy.into() }
    }

    pub(crate) fn unreadable(at: Location, message: impl Into<String>, remedy: &str) -> Self {
        Self::new("TSK-1975", at, message, remedy)
    }

    pub(crate) fn wrong_format(at: Location, message: impl Into<String>, remedy: &str) -> Self {
        Self::new("TSK-1976", at, message, remedy)
    }

    pub(crate) fn malformed(at: Location, message: impl Into<String>) -> Self {
        Self::new("TSK-1977", at, message, "correct the file there, or copy it from the server again")
    }

    pub(crate) fn too_large(at: Location, message: impl Into<String>) -> Self {
        Self::new("TSK-1978", at, message, "check that this is the configuration of one cluster")
    }

    /// The input is well formed, but cannot be converted.
    pub(crate) fn refused(at: Location, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::new("TSK-1980", at, message, remedy)
    }

    pub(crate) fn bad_answer(at: Location, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::new(Self::BAD_ANSWER, at, message, remedy)
    }

    /// Adds a place, up to [`MAX_PLACES`].
    pub(crate) fn also(mut self, at: Location, text: impl Into<String>) -> Self {
        if self.places.len() < MAX_PLACES {
            self.places = self.places.into_vec().into_iter().chain([Remark::new(at, &text.into())]).collect();
        }
        self
    }

    /// The message with all its places, without the remedy.
    #[must_use]
    pub fn describe(&self) -> String {
        let places: String = self.places.iter().map(|place| format!("\n  {place}")).collect();
        format!("{}: {}{places}", self.at, self.message)
    }
}

impl fmt::Display for ImportError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n  remedy: {}", self.describe(), self.remedy)
    }
}

impl std::error::Error for ImportError {}
