//! Distributed locks and crews (process groups whose members see each other join and leave).
//!
//! A client holds a claim: an entry in a lock's queue, whose head holds the lock, or in a crew. The claim
//! ends when the client releases it, when its connection to the node closes, or when that server's lease has
//! provably expired (R41). Claims change too often to be kept in the history.
//!
//! A restart of the node ends its claims too, unless the holder may still be acting: a job that is being
//! killed, or a program on another machine. Such a lock is *pinned*, and the next node releases it when that
//! is safe.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::Author;
use crate::{
    ids::{Epoch, Incarnation, ServerName},
    time::{Timestamp, WallTime},
};

/// The most claims at a time: they are part of every snapshot.
pub const MOST_CLAIMS: usize = 1000;
/// The longest name of a lock or a crew, in bytes.
pub const LONGEST_NAME: usize = 100;
/// The longest description of a client, in bytes.
pub const LONGEST_DESCRIPTION: usize = 300;

/// A claim's random id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClaimId(pub u64);

/// The lock or crew that a claim is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[serde(rename = "Place")]
pub enum ClaimTarget {
    Lock(String),
    Crew(String),
}

/// One client's entry in a lock's queue or in a crew.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub id: ClaimId,
    /// The server whose node the client is connected to.
    pub server: ServerName,
    /// That node's incarnation.
    pub incarnation: Incarnation,
    /// The client's identity.
    pub by: Author,
    /// The client's description of itself.
    pub says: String,
    /// When the claim was made.
    pub since: WallTime,
    /// The holder's fencing token: higher than that of every earlier holder of a lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<Epoch>,
}

/// All claims. The maps are shared, because the registry is cloned often.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// The last fencing token issued.
    pub token: Epoch,
    /// The queue of each held lock: the holder, then the waiters in order.
    pub locks: Arc<BTreeMap<String, Vec<Claim>>>,
    /// The members of each non-empty crew, in order of joining.
    pub crews: Arc<BTreeMap<String, Vec<Claim>>>,
    /// The claims that keep their lock through a restart of their node.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub pinned: Arc<BTreeSet<ClaimId>>,
}

/// A change to the claims.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClaimCommand {
    /// A client requests a lock or joins a crew.
    Enter {
        place: ClaimTarget,
        id: ClaimId,
        /// The server that it is connected to.
        server: ServerName,
        /// That node's incarnation.
        incarnation: Incarnation,
        /// The client's description of itself.
        says: String,
    },
    /// A client releases its claim, or has disconnected.
    Leave { place: ClaimTarget, id: ClaimId },
    /// The holder may act after its node has died, so a restart of that node must not pass the lock on.
    Pin {
        place: ClaimTarget,
        /// The claim, which may still be waiting.
        id: ClaimId,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum ClaimRefusal {
    /// The name is invalid.
    #[error(
        "{0:?} is not a valid lock or crew name: use at most {LONGEST_NAME} bytes of letters, digits and \
         `-_.:/@#+`"
    )]
    Name(String),
    #[error("the description must be one line of at most {LONGEST_DESCRIPTION} bytes")]
    Said,
    #[error("the limit of {MOST_CLAIMS} lock holders, waiters and crew members is reached")]
    Full,
    #[error("that claim has already ended")]
    Over,
}

/// A claim's state in the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimPosition {
    Nowhere,
    /// Waiting behind this many others.
    Waits(usize),
    /// It holds the lock.
    Holds(Epoch),
    /// It is in the crew.
    IsIn,
}

/// The status that a client may be given for its claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimStatus {
    Waits(usize),
    /// The claim is held for `span`, unless it is renewed in time.
    Yours {
        /// The fencing token of a lock.
        token: Option<Epoch>,
        /// Counted from now.
        span: Duration,
    },
    /// The claim is lost: another client may hold it now or soon.
    Lost,
}

impl ClaimPosition {
    /// The status for the client, given its server's lease: without a lease the registry's copy cannot be
    /// trusted. A claim that was held (`was_held`) is lost once the lease expires, even if the lease is later
    /// renewed.
    #[must_use]
    pub fn word(self, was_held: bool, lease: Option<Timestamp>, now: Timestamp) -> ClaimStatus {
        let span = lease.map_or(Duration::ZERO, |end| end.since(now));
        let token = match self {
            Self::Nowhere => return ClaimStatus::Lost,
            _ if was_held && span.is_zero() => return ClaimStatus::Lost,
            Self::Waits(ahead) => return ClaimStatus::Waits(ahead),
            _ if span.is_zero() => return ClaimStatus::Waits(0),
            Self::Holds(token) => Some(token),
            Self::IsIn => None,
        };
        ClaimStatus::Yours { token, span }
    }
}

impl ClaimTarget {
    #[must_use]
    pub fn name(&self) -> &str {
        let (Self::Lock(name) | Self::Crew(name)) = self;
        name
    }
}

/// Validates a name and a description.
///
/// # Errors
/// The one that is invalid.
pub fn check(target: &ClaimTarget, description: &str) -> Result<(), ClaimRefusal> {
    let name = target.name();
    let plain = |c: char| c.is_alphanumeric() || "-_.:/@#+".contains(c);
    if name.is_empty() || name.len() > LONGEST_NAME || !name.chars().all(plain) {
        // Truncate the name: the refusal is stored.
        return Err(ClaimRefusal::Name(name.chars().take(LONGEST_NAME).collect()));
    }
    if description.len() > LONGEST_DESCRIPTION || description.chars().any(char::is_control) {
        return Err(ClaimRefusal::Said);
    }
    Ok(())
}

impl Claims {
    /// Whether no claim was ever recorded.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    /// Every claim, with its lock or crew.
    pub fn all(&self) -> impl Iterator<Item = (ClaimTarget, &Claim)> {
        fn flatten(
            queues: &BTreeMap<String, Vec<Claim>>,
            target: fn(String) -> ClaimTarget,
        ) -> impl Iterator<Item = (ClaimTarget, &Claim)> {
            queues.iter().flat_map(move |(name, all)| all.iter().map(move |one| (target(name.clone()), one)))
        }
        flatten(&self.locks, ClaimTarget::Lock).chain(flatten(&self.crews, ClaimTarget::Crew))
    }

    /// Whether any client of this server has a claim.
    #[must_use]
    pub fn has_some(&self, server: &ServerName) -> bool {
        self.locks.values().chain(self.crews.values()).flatten().any(|claim| claim.server == *server)
    }

    /// The claims on one lock or crew; for a lock, the holder first.
    #[must_use]
    pub fn at(&self, target: &ClaimTarget) -> &[Claim] {
        let found = match target {
            ClaimTarget::Lock(name) => self.locks.get(name),
            ClaimTarget::Crew(name) => self.crews.get(name),
        };
        found.map_or(&[], Vec::as_slice)
    }

    #[must_use]
    pub fn standing(&self, target: &ClaimTarget, id: ClaimId) -> ClaimPosition {
        let all = self.at(target);
        match all.iter().position(|claim| claim.id == id) {
            None => ClaimPosition::Nowhere,
            Some(at) => match (target, all[at].token) {
                (ClaimTarget::Crew(_), _) => ClaimPosition::IsIn,
                (ClaimTarget::Lock(_), Some(token)) => ClaimPosition::Holds(token),
                (ClaimTarget::Lock(_), None) => ClaimPosition::Waits(at),
            },
        }
    }

    /// This node's claims that no client owns any more. `here` maps each claim that a client has, or had, to
    /// the time from which it may be released.
    #[must_use]
    pub fn left_behind(
        &self,
        (server, incarnation): (&ServerName, Incarnation),
        here: &BTreeMap<ClaimId, Option<Timestamp>>,
        now: Timestamp,
    ) -> Vec<(ClaimTarget, ClaimId)> {
        let own = |claim: &Claim| claim.server == *server && claim.incarnation == incarnation;
        let is_live =
            |claim: &Claim| here.get(&claim.id).is_some_and(|until| until.is_none_or(|until| now < until));
        self.all()
            .filter(|(_, claim)| own(claim) && !is_live(claim))
            .map(|(target, claim)| (target, claim.id))
            .collect()
    }

    /// The pinned locks that earlier nodes of this server held.
    #[must_use]
    pub fn inherited(&self, server: &ServerName, incarnation: Incarnation) -> Vec<(ClaimTarget, ClaimId)> {
        let earlier =
            self.all().filter(|(_, claim)| claim.server == *server && claim.incarnation < incarnation);
        earlier.map(|(target, claim)| (target, claim.id)).collect()
    }

    fn count(&self) -> usize {
        self.locks.values().chain(self.crews.values()).map(Vec::len).sum()
    }

    /// Appends a claim. Fencing tokens are higher than `above`.
    pub(super) fn enter(
        &mut self,
        target: &ClaimTarget,
        claim: Claim,
        above: Epoch,
    ) -> Result<(), ClaimRefusal> {
        check(target, &claim.says)?;
        if self.at(target).iter().any(|other| other.id == claim.id) {
            return Ok(());
        }
        if self.count() >= MOST_CLAIMS {
            return Err(ClaimRefusal::Full);
        }
        match target {
            ClaimTarget::Lock(name) => {
                Arc::make_mut(&mut self.locks).entry(name.clone()).or_default().push(claim)
            }
            ClaimTarget::Crew(name) => {
                Arc::make_mut(&mut self.crews).entry(name.clone()).or_default().push(claim)
            }
        }
        self.grant_locks(above);
        Ok(())
    }

    /// Removes a claim; returns whether it existed.
    pub(super) fn leave(&mut self, target: &ClaimTarget, id: ClaimId, above: Epoch) -> bool {
        if !self.at(target).iter().any(|claim| claim.id == id) {
            return false;
        }
        self.retain(above, |claim| claim.id != id);
        true
    }

    /// Removes all claims of a server.
    pub(super) fn remove_all_of(&mut self, server: &ServerName, above: Epoch) {
        if self.has_some(server) {
            self.retain(above, |claim| claim.server != *server);
        }
    }

    /// Returns whether the claim exists.
    pub(super) fn pin(&mut self, target: &ClaimTarget, id: ClaimId) -> bool {
        let exists = self.standing(target, id) != ClaimPosition::Nowhere;
        if exists {
            Arc::make_mut(&mut self.pinned).insert(id);
        }
        exists
    }

    /// A server's node has restarted: of its claims, only the pinned holders of locks stay.
    pub(super) fn on_node_restart(&mut self, server: &ServerName, above: Epoch) {
        if self.has_some(server) {
            let pinned = self.pinned.clone();
            self.retain(above, |claim| {
                claim.server != *server || claim.token.is_some() && pinned.contains(&claim.id)
            });
        }
    }

    fn retain(&mut self, above: Epoch, keep: impl Fn(&Claim) -> bool) {
        for queues in [&mut self.locks, &mut self.crews] {
            Arc::make_mut(queues).retain(|_, all| {
                all.retain(&keep);
                !all.is_empty()
            });
        }
        if !self.pinned.is_empty() {
            let left = self.locks.values().flatten().map(|claim| claim.id);
            self.pinned = Arc::new(left.filter(|id| self.pinned.contains(id)).collect());
        }
        self.grant_locks(above);
    }

    /// Grants each lock to the head of its queue, with a new highest token.
    fn grant_locks(&mut self, above: Epoch) {
        if self.locks.values().flat_map(|queue| queue.first()).all(|first| first.token.is_some()) {
            return;
        }
        for queue in Arc::make_mut(&mut self.locks).values_mut() {
            if let Some(first) = queue.first_mut().filter(|first| first.token.is_none()) {
                self.token = self.token.max(above).next();
                first.token = Some(self.token);
            }
        }
    }
}

impl fmt::Display for ClaimId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Display for ClaimTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lock(name) => write!(f, "lock {name}"),
            Self::Crew(name) => write!(f, "crew {name}"),
        }
    }
}

impl fmt::Display for ClaimCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Enter { place, server, .. } => write!(f, "a program on {server} wants {place}"),
            Self::Leave { place, .. } => write!(f, "a program gives {place} back"),
            Self::Pin { place, .. } => write!(f, "a claim of {place} is to outlive its node"),
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::{
    ClaimPosition as Standing, ClaimStatus as Word, ClaimTarget as Place, LONGEST_DESCRIPTION as MOST_SAID,
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_with_a_lease_confirms_a_claim_and_doubtful_ones_are_lost() {
        let (now, later) = (Timestamp(1_000), Timestamp(4_000));
        let span = later.since(now);
        let token = Some(Epoch(3));
        let holds = ClaimPosition::Holds(Epoch(3));
        for (position, had, lease, status) in [
            (holds, false, Some(later), ClaimStatus::Yours { token, span }),
            (holds, true, Some(later), ClaimStatus::Yours { token, span }),
            (ClaimPosition::IsIn, false, Some(later), ClaimStatus::Yours { token: None, span }),
            (holds, false, None, ClaimStatus::Waits(0)),
            (holds, false, Some(now), ClaimStatus::Waits(0)),
            (holds, true, Some(now), ClaimStatus::Lost),
            (ClaimPosition::IsIn, true, None, ClaimStatus::Lost),
            (ClaimPosition::Waits(2), false, None, ClaimStatus::Waits(2)),
            (ClaimPosition::Nowhere, false, Some(later), ClaimStatus::Lost),
        ] {
            assert_eq!(position.word(had, lease, now), status, "{position:?} {had} {lease:?}");
        }
    }

    #[test]
    fn names_are_words_and_payloads_are_single_lines() {
        for name in ["backup", "db/main:1", "夜間", "a@b#c+d_e.f"] {
            assert_eq!(check(&ClaimTarget::Lock(name.into()), "night run"), Ok(()), "{name}");
        }
        for name in ["", "two words", "a\nb", "$(x)", &"x".repeat(LONGEST_NAME + 1)] {
            assert!(
                matches!(check(&ClaimTarget::Crew(name.into()), ""), Err(ClaimRefusal::Name(_))),
                "{name}"
            );
        }
        for description in ["a\nb", &"x".repeat(LONGEST_DESCRIPTION + 1)] {
            assert_eq!(check(&ClaimTarget::Crew("a".into()), description), Err(ClaimRefusal::Said));
        }
    }
}
