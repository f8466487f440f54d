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
#[serde(from = "Said")]
pub struct Wires {
    /// A program that knows only one version reads just this field, and answers if it matches.
    pub oldest: u32,
    /// At least `oldest`.
    pub newest: u32,
}

impl Wires {
    /// The versions that this program supports.
    pub const OURS: Self = Self::only(FIRST);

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

impl fmt::Display for Wires {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.oldest, self.newest) {
            (oldest, newest) if oldest == newest => write!(out, "version {oldest}"),
            (oldest, newest) => write!(out, "versions {oldest} to {newest}"),
        }
    }
}

/// The first protocol version, whose layout the handshake messages keep.
pub const FIRST: u32 = 1;

/// The wire form. A version 1 program sends only one number.
#[derive(Deserialize)]
struct Said {
    oldest: u32,
    #[serde(deserialize_with = "if_said")]
    newest: Option<u32>,
}

impl From<Said> for Wires {
    fn from(said: Said) -> Self {
        Self { oldest: said.oldest, newest: said.newest.unwrap_or(said.oldest).max(said.oldest) }
    }
}

/// Reads an appended field that an older sender omits.
fn if_said<'de, D: Deserializer<'de>>(end: D) -> Result<Option<u32>, D::Error> {
    Ok(u32::deserialize(end).ok())
}

/// The version in a `Welcome`; the first if it names none.
pub(super) fn chosen<'de, D: Deserializer<'de>>(end: D) -> Result<u32, D::Error> {
    Ok(if_said(end)?.unwrap_or(FIRST))
}

/// The versions of two programs that have none in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "SaidApart", into = "SaidApart")]
pub struct Apart {
    /// The secondary's.
    pub own: Wires,
    /// The primary's.
    pub theirs: Wires,
}

impl Apart {
    /// Whether the secondary's program is the older one.
    #[must_use]
    pub fn is_secondary_older(&self) -> bool {
        self.own.newest < self.theirs.oldest
    }
}

impl fmt::Display for Apart {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { own, theirs } = self;
        write!(out, "the primary speaks {theirs} of the mirror's frames, this server {own}")
    }
}

/// The wire form, which begins with the fields that a version 1 program reads and writes.
#[derive(Serialize, Deserialize)]
struct SaidApart {
    own: u32,
    theirs: u32,
    #[serde(deserialize_with = "if_said", serialize_with = "plain")]
    own_newest: Option<u32>,
    #[serde(deserialize_with = "if_said", serialize_with = "plain")]
    their_newest: Option<u32>,
}

#[allow(clippy::ref_option)] // serde's form
fn plain<S: serde::Serializer>(newest: &Option<u32>, out: S) -> Result<S::Ok, S::Error> {
    out.serialize_u32(newest.unwrap_or_default())
}

impl From<SaidApart> for Apart {
    fn from(said: SaidApart) -> Self {
        let SaidApart { own, theirs, own_newest, their_newest } = said;
        Self {
            own: Said { oldest: own, newest: own_newest }.into(),
            theirs: Said { oldest: theirs, newest: their_newest }.into(),
        }
    }
}

impl From<Apart> for SaidApart {
    fn from(of: Apart) -> Self {
        Self {
            own: of.own.oldest,
            theirs: of.theirs.oldest,
            own_newest: Some(of.own.newest),
            their_newest: Some(of.theirs.newest),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_programs_speak_the_newest_version_that_both_understand() {
        let speaks = |oldest, newest| Wires { oldest, newest };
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
    fn what_no_program_can_mean_is_nobodys_version() {
        let none = Wires { oldest: 3, newest: 2 };
        assert_eq!(none.common(Wires { oldest: 1, newest: 9 }), None);
        let read: Wires = Said { oldest: 3, newest: Some(2) }.into();
        assert_eq!(read, Wires::only(3));
    }

    #[test]
    fn both_are_named_and_which_is_older_is_known() {
        let apart = Apart { own: Wires::only(1), theirs: Wires { oldest: 2, newest: 3 } };
        assert!(apart.is_secondary_older());
        let text = apart.to_string();
        assert_eq!(text, "the primary speaks versions 2 to 3 of the mirror's frames, this server version 1");
        assert!(!Apart { own: apart.theirs, theirs: apart.own }.is_secondary_older());
    }
}
