//! Online key rotation: a second certificate authority (CA) and heartbeat key are introduced beside the
//! first.
//!
//! Every member trusts both before any uses the new ones, and every member uses the new ones before the old
//! ones are distrusted. In between, clients get certificates from the new CA. Only an operator knows when all
//! have one, and confirms it with [`KeysCommand::Finish`].

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use super::{Author, State};
use crate::{
    ids::{Fingerprint, ServerName},
    time::WallTime,
};

/// The progress of a rotation, in the cluster or on one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The new keys are trusted but unused: some members do not have them yet.
    Taken,
    /// All members trust them, and the new CA issues client certificates. Servers still use the old keys.
    Known,
    /// Servers use them. The old keys are still trusted.
    Shown,
    /// The old keys are no longer trusted.
    Alone,
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Taken => "taken",
            Self::Known => "known",
            Self::Shown => "shown",
            Self::Alone => "alone",
        })
    }
}

/// The state of the latest rotation. The keys themselves are stored on the servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "NewKeys")]
pub struct KeyRotation {
    /// The digest of the new authority's certificate.
    pub authority: Fingerprint,
    /// When the rotation began.
    pub since: WallTime,
    /// The initiator of the rotation.
    pub by: Author,
    /// The members that trust the new keys.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub taken: BTreeSet<ServerName>,
    /// Since when all members trust them. Client certificates issued earlier are signed by the old CA.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known: Option<WallTime>,
    /// An operator has confirmed that all clients have new certificates.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub finish: bool,
    /// The members that use the new keys.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub shown: BTreeSet<ServerName>,
}

/// A step of key rotation. Needs level 8.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeysCommand {
    /// A server has generated and stored new keys. An unfinished rotation is abandoned.
    Begin {
        /// The digest of the new authority's certificate.
        authority: Fingerprint,
        server: ServerName,
    },
    /// A member has reached this stage.
    Have {
        /// The digest of the authority's certificate.
        authority: Fingerprint,
        server: ServerName,
        stage: Stage,
    },
    /// All clients have certificates from the new CA: servers switch to it.
    Finish {
        /// The digest of its certificate.
        authority: Fingerprint,
    },
    /// Records a member's current or next certificate. Its key is accepted from now on, and the previous key
    /// for a while longer. Needs level 9.
    Certify {
        server: ServerName,
        /// The key of the certificate.
        key: Fingerprint,
        /// The certificate's expiry.
        until: WallTime,
    },
    /// A member now uses only the key of its newest certificate: the previous key is revoked. Needs level 9.
    Uses { server: ServerName, key: Fingerprint },
}

/// One member's keys: the current set, and during a rotation the next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberKeySets<K> {
    pub first: K,
    /// The next set, and this member's stage.
    pub second: Option<(K, Stage)>,
}

impl<K: Clone> MemberKeySets<K> {
    /// The keys that the member itself uses.
    pub fn used(&self) -> &K {
        match &self.second {
            Some((second, stage)) if *stage >= Stage::Shown => second,
            _ => &self.first,
        }
    }

    /// The keys that sign client certificates.
    pub fn for_people(&self) -> &K {
        match &self.second {
            Some((second, stage)) if *stage >= Stage::Known => second,
            _ => &self.first,
        }
    }

    /// The trusted keys; those in use come first.
    pub fn trusted(&self) -> Vec<&K> {
        let mut all: Vec<&K> = [Some(&self.first), self.second.as_ref().map(|(second, _)| second)]
            .into_iter()
            .flatten()
            .collect();
        if self.second.as_ref().is_some_and(|(_, stage)| *stage >= Stage::Shown) {
            all.reverse();
        }
        all
    }

    /// Adds new keys. The set in use becomes the first, and the other one is dropped.
    #[must_use]
    pub fn take(&self, new: K) -> Self {
        Self { first: self.used().clone(), second: Some((new, Stage::Taken)) }
    }

    /// Advances to a stage.
    #[must_use]
    pub fn go(&self, to: Stage) -> Self {
        match &self.second {
            Some((second, _)) if to == Stage::Alone => Self { first: second.clone(), second: None },
            Some((second, stage)) => {
                Self { first: self.first.clone(), second: Some((second.clone(), to.max(*stage))) }
            }
            None => self.clone(),
        }
    }
}

/// A member's next step in a rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RotationStep {
    Nothing,
    /// Fetch the new keys from a server that has them.
    Take,
    /// Advance to this stage.
    Go(Stage),
    /// Report this stage to the registry.
    Say(Stage),
}

impl State {
    /// The latest rotation, if there ever was one.
    #[must_use]
    pub fn new_keys(&self) -> Option<&KeyRotation> {
        self.access.as_ref().and_then(|access| access.value.keys.as_ref())
    }

    /// The members that have not reached this stage: trusting the new keys, or using them.
    #[must_use]
    pub fn without_keys(&self, stage: Stage) -> Vec<ServerName> {
        let Some(keys) = self.new_keys() else { return Vec::new() };
        let have = if stage >= Stage::Shown { &keys.shown } else { &keys.taken };
        let members = self.servers.iter().filter(|(_, entry)| entry.presence.is_some());
        members.filter(|(name, _)| !have.contains(*name)).map(|(name, _)| name.clone()).collect()
    }

    /// The stage to which every member may advance.
    #[must_use]
    pub fn stage_of_keys(&self) -> Option<Stage> {
        let keys = self.new_keys()?;
        Some(match () {
            () if !self.without_keys(Stage::Taken).is_empty() => Stage::Taken,
            () if !keys.finish => Stage::Known,
            () if !self.without_keys(Stage::Shown).is_empty() => Stage::Shown,
            () => Stage::Alone,
        })
    }

    /// The next step of a member that holds these keys, each set identified by its CA.
    #[must_use]
    pub fn next_with_keys(&self, member: &ServerName, held: &MemberKeySets<Fingerprint>) -> RotationStep {
        let (Some(keys), Some(may)) = (self.new_keys(), self.stage_of_keys()) else {
            return RotationStep::Nothing;
        };
        let has = match &held.second {
            Some((second, stage)) if *second == keys.authority => *stage,
            None if held.first == keys.authority => Stage::Alone,
            _ => return RotationStep::Take,
        };
        let is_reported = if has >= Stage::Shown { &keys.shown } else { &keys.taken }.contains(member);
        match () {
            () if !is_reported => RotationStep::Say(has),
            () if has < may => RotationStep::Go(may),
            () => RotationStep::Nothing,
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::{KeyRotation as NewKeys, MemberKeySets as Held, RotationStep as Next};
