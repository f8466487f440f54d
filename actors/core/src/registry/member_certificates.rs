//! Renewal of member certificates. They carry an expiry for clients that check dates, and each member renews
//! its own long before. Members trust each other by the keys in the registry: the registered key, and during
//! a change the next one too. Once a member uses the next key, the previous one is revoked.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Level, State, keys::KeysCommand};
use crate::{
    ids::{Fingerprint, ServerName},
    time::WallTime,
};

/// The lifetime of a member's certificate.
pub const GOOD_FOR: Duration = Duration::from_secs(365 * 24 * 3600);

/// How long other members wait for one member's key change.
const KEY_CHANGE_TIMEOUT: Duration = Duration::from_secs(120);

/// The newest certificate of a member. Needs level 9 of the registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Certified")]
pub struct MemberCertificate {
    pub key: Fingerprint,
    /// When the registry recorded it.
    pub since: WallTime,
    /// Its expiry.
    pub until: WallTime,
}

/// A member's next step for its certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateStep {
    Nothing,
    /// Report its current certificate or key to the registry.
    Say,
    /// Renew it with a new key.
    Renew,
    /// Renew it with the same key: some members do not support key changes.
    Prolong,
}

/// The tolerated clock skew.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(24 * 3600);

/// Whether a certificate's remaining lifetime is neither short nor implausibly long. A wrong local clock may
/// say no, so the issuer's clock must agree.
fn is_fresh(until: WallTime, now: WallTime) -> bool {
    let (good_for, left) = (ms(GOOD_FOR), until.0.saturating_sub(now.0));
    (good_for / 3..=good_for + ms(MAX_CLOCK_SKEW)).contains(&left)
}

fn ms(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

impl State {
    /// Whether member certificates may have an expiry: all members trust by the registry, or soon will.
    #[must_use]
    pub fn ends_certificates(&self) -> bool {
        self.level() >= Level::CREDENTIALS || self.is_soon_at(Level::CREDENTIALS)
    }

    fn certified(&self, member: &ServerName) -> Option<&MemberCertificate> {
        self.access.as_ref()?.value.certified.get(member)
    }

    /// A member's registered key.
    fn registered_key(&self, member: &ServerName) -> Option<&Fingerprint> {
        self.access.as_ref()?.value.members.get(member)
    }

    /// Whether this is the key of a member's newest certificate.
    #[must_use]
    pub fn has_next_key(&self, member: &ServerName, key: &Fingerprint) -> bool {
        self.certified(member).is_some_and(|certified| certified.key == *key)
    }

    /// The next step for a member whose certificate has this key and expiry.
    #[must_use]
    pub fn certificate_due(
        &self,
        member: &ServerName,
        key: &Fingerprint,
        until: WallTime,
        now: WallTime,
    ) -> CertificateStep {
        if self.presence(member).is_none() {
            return CertificateStep::Nothing;
        }
        if self.level() < Level::CREDENTIALS {
            // Only older members would reject it after its expiry.
            let ends_soon = until.0.saturating_sub(now.0) < ms(GOOD_FOR) / 3;
            return if ends_soon && !self.is_soon_at(Level::CREDENTIALS) {
                CertificateStep::Prolong
            } else {
                CertificateStep::Nothing
            };
        }
        if !self.words_of(member, key, until).is_empty() {
            return CertificateStep::Say;
        }
        // A machine without a battery-backed clock boots in the past.
        let is_behind =
            self.certified(member).is_some_and(|certified| now.0 + ms(MAX_CLOCK_SKEW) < certified.since.0);
        let waits = is_behind || is_fresh(until, now) || self.another_is_rotating(member, now);
        if waits { CertificateStep::Nothing } else { CertificateStep::Renew }
    }

    /// The commands that bring the registry up to date with a member's certificate.
    #[must_use]
    pub fn words_of(&self, member: &ServerName, key: &Fingerprint, until: WallTime) -> Vec<KeysCommand> {
        let is_recorded =
            self.certified(member).is_some_and(|certified| certified.key == *key && certified.until == until);
        let certify = || KeysCommand::Certify { server: member.clone(), key: key.clone(), until };
        let uses = || KeysCommand::Uses { server: member.clone(), key: key.clone() };
        let is_used = self.registered_key(member).is_none_or(|shown| shown == key);
        [(!is_recorded).then(certify), (!is_used).then(uses)].into_iter().flatten().collect()
    }

    /// Only one member changes its key at a time.
    fn another_is_rotating(&self, member: &ServerName, now: WallTime) -> bool {
        let others = self.servers.keys().filter(|name| *name != member);
        others.filter_map(|name| Some((self.certified(name)?, self.registered_key(name)?))).any(
            |(certified, shown)| {
                certified.key != *shown && certified.since.0.abs_diff(now.0) < ms(KEY_CHANGE_TIMEOUT)
            },
        )
    }
}

// Former names.
#[doc(hidden)]
pub use self::{CertificateStep as Due, MemberCertificate as Certified};
