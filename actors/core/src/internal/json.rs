//! What added keys, state and commands have in common: each is JSON, stored under a name that users cannot choose.

use serde::Serialize;

/// The first character of those names. It is valid neither in an attribute's name nor in a type's.
pub(crate) const RESERVED_PREFIX: char = '@';

/// Only a map whose keys are not strings or numbers has no JSON. Its text is empty, which no reader accepts.
pub(crate) fn to_json<T: Serialize>(value: &T) -> String {
    serde_json::to_string(value).unwrap_or_default()
}
