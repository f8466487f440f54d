//! What programs share: named locks, and crews, whose members see each other come and go.
//!
//! A program on a server, or one that calls that server, has a claim: a place in the queue of a lock, whose first
//! holds it, or a place in a crew. It ends when the program gives it back, when its connection to the node ends,
//! or with the server, once its lease has provably ended (R41). Programs come and go all day: that is no history.
//!
//! A restart of the node ends its claims too, unless the holder may still be acting: a job that is being killed, or a
//! program on another machine. Such a lock is *pinned*, and the next node releases it when that is safe.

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

/// The claims that there may be at a time: they are part of every snapshot.
pub const MOST_CLAIMS: usize = 1000;
/// The longest name of a lock or a crew, in bytes.
pub const LONGEST_NAME: usize = 100;
/// The most that a program may say of itself, in bytes.
pub const MOST_SAID: usize = 300;

/// Names one claim, drawn at random.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClaimId(pub u64);

/// What is claimed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Place {
    /// The lock of this name.
    Lock(String),
    /// A place in the crew of this name.
    Crew(String),
}

/// One program's place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// Which.
    pub id: ClaimId,
    /// The server whose node the program is connected to.
    pub server: ServerName,
    /// That node's incarnation.
    pub incarnation: Incarnation,
    /// Who runs the program.
    pub by: Author,
    /// What the program says of itself.
    pub says: String,
    /// Since when it waits, holds or takes part.
    pub since: WallTime,
    /// Of who holds a lock: above those of all who held one before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<Epoch>,
}

/// All of them. Shared, because the registry is copied often.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// The last fencing token that was given out.
    pub token: Epoch,
    /// Of each lock that somebody holds: the holder, and then who waits, in order.
    pub locks: Arc<BTreeMap<String, Vec<Claim>>>,
    /// The members of each crew that has some, in the order in which they came.
    pub crews: Arc<BTreeMap<String, Vec<Claim>>>,
    /// The claims that keep their lock through a restart of their node.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub pinned: Arc<BTreeSet<ClaimId>>,
}

/// What programs do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClaimCommand {
    /// One wants a lock, or joins a crew.
    Enter {
        /// What it wants.
        place: Place,
        /// How its claim is named.
        id: ClaimId,
        /// The server that it is connected to.
        server: ServerName,
        /// That node's incarnation.
        incarnation: Incarnation,
        /// What it says of itself.
        says: String,
    },
    /// One gives its place back, or has gone.
    Leave {
        /// Where it was.
        place: Place,
        /// Its claim.
        id: ClaimId,
    },
    /// The holder may act after its node has died, so a restart of that node must not pass the lock on.
    Pin {
        /// The lock.
        place: Place,
        /// The claim, which may still be waiting.
        id: ClaimId,
    },
}

/// Why a program does not get a place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum ClaimRefusal {
    /// It cannot be called so.
    #[error(
        "{0:?} is no name for a lock or a crew: write at most {LONGEST_NAME} bytes of letters, digits and `-_.:/@#+`"
    )]
    Name(String),
    /// It says too much of itself.
    #[error("a program says one line of at most {MOST_SAID} bytes of itself")]
    Said,
    /// There are too many.
    #[error("{MOST_CLAIMS} programs hold locks, wait for them or are in crews already")]
    Full,
    /// It has ended.
    #[error("that claim has ended already")]
    Over,
}

/// How a claim stands in the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Not at all (any more).
    Nowhere,
    /// So many are before it.
    Waits(usize),
    /// It holds the lock.
    Holds(Epoch),
    /// It is in the crew.
    IsIn,
}

/// What a program may be told of its claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Word {
    /// So many are before it.
    Waits(usize),
    /// It is its own for so long, and longer if it hears so in time.
    Yours {
        /// The fencing token of a lock.
        token: Option<Epoch>,
        /// From now on.
        span: Duration,
    },
    /// It may be somebody else's soon, or is already.
    Lost,
}

impl Standing {
    /// What a program may be told, by its server's lease: whoever has none cannot know what the others do. What was
    /// its own and is not for certain any more is lost, also where the lease comes back.
    #[must_use]
    pub fn word(self, had: bool, lease: Option<Timestamp>, now: Timestamp) -> Word {
        let span = lease.map_or(Duration::ZERO, |end| end.since(now));
        let token = match self {
            Self::Nowhere => return Word::Lost,
            _ if had && span.is_zero() => return Word::Lost,
            Self::Waits(ahead) => return Word::Waits(ahead),
            _ if span.is_zero() => return Word::Waits(0),
            Self::Holds(token) => Some(token),
            Self::IsIn => None,
        };
        Word::Yours { token, span }
    }
}

impl Place {
    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        let (Self::Lock(name) | Self::Crew(name)) = self;
        name
    }
}

/// Whether a program may ask for this.
///
/// # Errors
/// What is wrong with it.
pub fn check(place: &Place, says: &str) -> Result<(), ClaimRefusal> {
    let name = place.name();
    let plain = |c: char| c.is_alphanumeric() || "-_.:/@#+".contains(c);
    if name.is_empty() || name.len() > LONGEST_NAME || !name.chars().all(plain) {
        // What is far too long is not kept for the answer.
        return Err(ClaimRefusal::Name(name.chars().take(LONGEST_NAME).collect()));
    }
    if says.len() > MOST_SAID || says.chars().any(char::is_control) {
        return Err(ClaimRefusal::Said);
    }
    Ok(())
}

impl Claims {
    /// Whether there never was one.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    /// Every claim with its place.
    pub fn all(&self) -> impl Iterator<Item = (Place, &Claim)> {
        fn of(
            places: &BTreeMap<String, Vec<Claim>>,
            place: fn(String) -> Place,
        ) -> impl Iterator<Item = (Place, &Claim)> {
            places.iter().flat_map(move |(name, all)| all.iter().map(move |one| (place(name.clone()), one)))
        }
        of(&self.locks, Place::Lock).chain(of(&self.crews, Place::Crew))
    }

    /// Whether programs that are connected to this server have some.
    #[must_use]
    pub fn has_some(&self, server: &ServerName) -> bool {
        self.locks.values().chain(self.crews.values()).flatten().any(|claim| claim.server == *server)
    }

    /// Those at one place: of a lock the holder, and then who waits.
    #[must_use]
    pub fn at(&self, place: &Place) -> &[Claim] {
        let found = match place {
            Place::Lock(name) => self.locks.get(name),
            Place::Crew(name) => self.crews.get(name),
        };
        found.map_or(&[], Vec::as_slice)
    }

    /// How a claim stands.
    #[must_use]
    pub fn standing(&self, place: &Place, id: ClaimId) -> Standing {
        let all = self.at(place);
        match all.iter().position(|claim| claim.id == id) {
            None => Standing::Nowhere,
            Some(at) => match (place, all[at].token) {
                (Place::Crew(_), _) => Standing::IsIn,
                (Place::Lock(_), Some(token)) => Standing::Holds(token),
                (Place::Lock(_), None) => Standing::Waits(at),
            },
        }
    }

    /// The claims of a node's programs that nobody has any more. `here`: those that somebody has, or had; these are
    /// free from then on.
    #[must_use]
    pub fn left_behind(
        &self,
        (server, incarnation): (&ServerName, Incarnation),
        here: &BTreeMap<ClaimId, Option<Timestamp>>,
        now: Timestamp,
    ) -> Vec<(Place, ClaimId)> {
        let own = |claim: &Claim| claim.server == *server && claim.incarnation == incarnation;
        let stays =
            |claim: &Claim| here.get(&claim.id).is_some_and(|until| until.is_none_or(|until| now < until));
        self.all()
            .filter(|(_, claim)| own(claim) && !stays(claim))
            .map(|(place, claim)| (place, claim.id))
            .collect()
    }

    /// The pinned locks that earlier nodes of this server held.
    #[must_use]
    pub fn inherited(&self, server: &ServerName, incarnation: Incarnation) -> Vec<(Place, ClaimId)> {
        let earlier =
            self.all().filter(|(_, claim)| claim.server == *server && claim.incarnation < incarnation);
        earlier.map(|(place, claim)| (place, claim.id)).collect()
    }

    /// So many there are.
    fn count(&self) -> usize {
        self.locks.values().chain(self.crews.values()).map(Vec::len).sum()
    }

    /// One more, behind the others. `above`: no fencing token is this low.
    pub(super) fn enter(&mut self, place: &Place, claim: Claim, above: Epoch) -> Result<(), ClaimRefusal> {
        check(place, &claim.says)?;
        if self.at(place).iter().any(|other| other.id == claim.id) {
            return Ok(());
        }
        if self.count() >= MOST_CLAIMS {
            return Err(ClaimRefusal::Full);
        }
        match place {
            Place::Lock(name) => Arc::make_mut(&mut self.locks).entry(name.clone()).or_default().push(claim),
            Place::Crew(name) => Arc::make_mut(&mut self.crews).entry(name.clone()).or_default().push(claim),
        }
        self.pass_on(above);
        Ok(())
    }

    /// One less; says whether it was there.
    pub(super) fn leave(&mut self, place: &Place, id: ClaimId, above: Epoch) -> bool {
        if !self.at(place).iter().any(|claim| claim.id == id) {
            return false;
        }
        self.retain(above, |claim| claim.id != id);
        true
    }

    /// Those of a server have ended.
    pub(super) fn end_of(&mut self, server: &ServerName, above: Epoch) {
        if self.has_some(server) {
            self.retain(above, |claim| claim.server != *server);
        }
    }

    /// Returns whether the claim exists.
    pub(super) fn pin(&mut self, place: &Place, id: ClaimId) -> bool {
        let exists = self.standing(place, id) != Standing::Nowhere;
        if exists {
            Arc::make_mut(&mut self.pinned).insert(id);
        }
        exists
    }

    /// A server's node has restarted: of its claims, only the pinned holders of locks stay.
    pub(super) fn restart_of(&mut self, server: &ServerName, above: Epoch) {
        if self.has_some(server) {
            let pinned = self.pinned.clone();
            self.retain(above, |claim| {
                claim.server != *server || claim.token.is_some() && pinned.contains(&claim.id)
            });
        }
    }

    fn retain(&mut self, above: Epoch, stays: impl Fn(&Claim) -> bool) {
        for places in [&mut self.locks, &mut self.crews] {
            Arc::make_mut(places).retain(|_, all| {
                all.retain(&stays);
                !all.is_empty()
            });
        }
        if !self.pinned.is_empty() {
            let left = self.locks.values().flatten().map(|claim| claim.id);
            self.pinned = Arc::new(left.filter(|id| self.pinned.contains(id)).collect());
        }
        self.pass_on(above);
    }

    /// The first of each queue holds the lock, under a token above all before.
    fn pass_on(&mut self, above: Epoch) {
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

impl fmt::Display for Place {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_with_a_lease_says_that_something_is_held_and_what_was_doubtful_is_lost() {
        let (now, later) = (Timestamp(1_000), Timestamp(4_000));
        let span = later.since(now);
        let token = Some(Epoch(3));
        let holds = Standing::Holds(Epoch(3));
        for (standing, had, lease, word) in [
            (holds, false, Some(later), Word::Yours { token, span }),
            (holds, true, Some(later), Word::Yours { token, span }),
            (Standing::IsIn, false, Some(later), Word::Yours { token: None, span }),
            (holds, false, None, Word::Waits(0)),
            (holds, false, Some(now), Word::Waits(0)),
            (holds, true, Some(now), Word::Lost),
            (Standing::IsIn, true, None, Word::Lost),
            (Standing::Waits(2), false, None, Word::Waits(2)),
            (Standing::Nowhere, false, Some(later), Word::Lost),
        ] {
            assert_eq!(standing.word(had, lease, now), word, "{standing:?} {had} {lease:?}");
        }
    }

    #[test]
    fn names_are_words_and_what_is_said_is_a_line() {
        for name in ["backup", "db/main:1", "夜間", "a@b#c+d_e.f"] {
            assert_eq!(check(&Place::Lock(name.into()), "night run"), Ok(()), "{name}");
        }
        for name in ["", "two words", "a\nb", "$(x)", &"x".repeat(LONGEST_NAME + 1)] {
            assert!(matches!(check(&Place::Crew(name.into()), ""), Err(ClaimRefusal::Name(_))), "{name}");
        }
        for says in ["a\nb", &"x".repeat(MOST_SAID + 1)] {
            assert_eq!(check(&Place::Crew("a".into()), says), Err(ClaimRefusal::Said));
        }
    }
}
