//! Version negotiation for the replication protocol.
//!
//! The primary lists its versions in its [`Hello`](super::handshake::Hello). The secondary picks the highest
//! common one and names it in its [`Welcome`](super::handshake::Welcome). That version applies to the stream
//! and to its companion stream. The handshake messages keep the layout of version 1, with new fields
//! appended: an older program ignores them, and a newer one supplies defaults for missing ones.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize};

/// An inclusive range of protocol versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "RawVersions")]
pub struct WireVersions {
    /// A program that knows only one version reads just this field, and answers if it matches.
    pub oldest: u32,
    /// At least `oldest`.
    pub newest: u32,
}

impl WireVersions {
    /// The versions that this program supports.
    pub const OURS: Self = Self { oldest: FIRST, newest: SECONDARY_MAPS };

    #[must_use]
    pub const fn only(version: u32) -> Self {
        Self { oldest: version, newest: version }
    }

    #[must_use]
    pub fn has(self, version: u32) -> bool {
        (self.oldest..=self.newest).contains(&version)
    }

    /// The highest common version.
    #[must_use]
    pub fn common(self, other: Self) -> Option<u32> {
        let newest = self.newest.min(other.newest);
        (self.has(newest) && other.has(newest)).then_some(newest)
    }
}

impl fmt::Display for WireVersions {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.oldest, self.newest) {
            (oldest, newest) if oldest == newest => write!(out, "version {oldest}"),
            (oldest, newest) => write!(out, "versions {oldest} to {newest}"),
        }
    }
}

/// The first protocol version, whose layout the handshake messages keep.
pub const FIRST: u32 = 1;
/// Adds queries for holes, and for zeroing the new range before a volume grows.
pub const QUERIES: u32 = 2;
/// Adds the write counters (R50).
pub const COUNTERS: u32 = 3;
/// Adds unreadable and lost blocks (R57), and a query for the cost of discards.
pub const BAD_BLOCKS: u32 = 4;
/// Adds the checkpoints with which secondaries keep dirty maps for each other (R62).
pub const SECONDARY_MAPS: u32 = 5;

/// The wire form. A version 1 program sends only one number.
#[derive(Deserialize)]
struct RawVersions {
    oldest: u32,
    #[serde(deserialize_with = "optional_tail")]
    newest: Option<u32>,
}

impl From<RawVersions> for WireVersions {
    fn from(raw: RawVersions) -> Self {
        Self { oldest: raw.oldest, newest: raw.newest.unwrap_or(raw.oldest).max(raw.oldest) }
    }
}

/// Reads an appended field that an older sender omits.
fn optional_tail<'de, D: Deserializer<'de>>(end: D) -> Result<Option<u32>, D::Error> {
    Ok(u32::deserialize(end).ok())
}

/// The version in a `Welcome`; the first if it names none.
pub(super) fn chosen<'de, D: Deserializer<'de>>(end: D) -> Result<u32, D::Error> {
    Ok(optional_tail(end)?.unwrap_or(FIRST))
}

/// The versions of two programs that have none in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "RawMismatch", into = "RawMismatch")]
pub struct VersionMismatch {
    /// The secondary's.
    pub own: WireVersions,
    /// The primary's.
    pub theirs: WireVersions,
}

impl VersionMismatch {
    /// Whether the secondary's program is the older one.
    #[must_use]
    pub fn is_secondary_older(&self) -> bool {
        self.own.newest < self.theirs.oldest
    }
}

impl fmt::Display for VersionMismatch {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { own, theirs } = self;
        write!(out, "the primary speaks {theirs} of the mirror's frames, this server {own}")
    }
}

/// The wire form, which begins with the fields that a version 1 program reads and writes.
#[derive(Serialize, Deserialize)]
struct RawMismatch {
    own: u32,
    theirs: u32,
    #[serde(deserialize_with = "optional_tail", serialize_with = "plain")]
    own_newest: Option<u32>,
    #[serde(deserialize_with = "optional_tail", serialize_with = "plain")]
    their_newest: Option<u32>,
}

#[allow(clippy::ref_option)] // serde's form
fn plain<S: serde::Serializer>(newest: &Option<u32>, out: S) -> Result<S::Ok, S::Error> {
    out.serialize_u32(newest.unwrap_or_default())
}

impl From<RawMismatch> for VersionMismatch {
    fn from(raw: RawMismatch) -> Self {
        let RawMismatch { own, theirs, own_newest, their_newest } = raw;
        Self {
            own: RawVersions { oldest: own, newest: own_newest }.into(),
            theirs: RawVersions { oldest: theirs, newest: their_newest }.into(),
        }
    }
}

impl From<VersionMismatch> for RawMismatch {
    fn from(of: VersionMismatch) -> Self {
        Self {
            own: of.own.oldest,
            theirs: of.theirs.oldest,
            own_newest: Some(of.own.newest),
            their_newest: Some(of.theirs.newest),
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::{VersionMismatch as Apart, WireVersions as Wires};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_programs_speak_the_newest_version_that_both_understand() {
        let speaks = |oldest, newest| WireVersions { oldest, newest };
        for (one, other, common) in [
            (speaks(1, 1), speaks(1, 1), Some(1)),
            (speaks(1, 1), speaks(1, 2), Some(1)),
            (speaks(1, 3), speaks(2, 5), Some(3)),
            (speaks(2, 3), speaks(1, 2), Some(2)),
            (speaks(1, 1), speaks(2, 2), None),
            (speaks(1, 2), speaks(3, 4), None),
        ] {
            assert_eq!(one.common(other), common, "{one} with {other}");
            assert_eq!(other.common(one), common, "{other} with {one}");
        }
    }

    #[test]
    fn an_impossible_version_is_rejected() {
        let none = WireVersions { oldest: 3, newest: 2 };
        assert_eq!(none.common(WireVersions { oldest: 1, newest: 9 }), None);
        let read: WireVersions = RawVersions { oldest: 3, newest: Some(2) }.into();
        assert_eq!(read, WireVersions::only(3));
    }

    #[test]
    fn both_are_named_and_which_is_older_is_known() {
        let apart =
            VersionMismatch { own: WireVersions::only(1), theirs: WireVersions { oldest: 2, newest: 3 } };
        assert!(apart.is_secondary_older());
        let text = apart.to_string();
        assert_eq!(text, "the primary speaks versions 2 to 3 of the mirror's frames, this server version 1");
        assert!(!VersionMismatch { own: apart.theirs, theirs: apart.own }.is_secondary_older());
    }
}
