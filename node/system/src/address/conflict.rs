//! Decides what an owner does when another machine claims its address (R39). No I/O.
//!
//! Members stamp their announcements with the group's epoch, so between two of them the later owner keeps the address.
//! Any other claim comes from a foreign host: the owner keeps the address and defends it (RFC 5227, 2.4 (c)).

use std::{
    cmp::Ordering,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tasuki_core::ids::{Epoch, GroupName, Lineage};
use tokio::time::Instant;

use super::frame::Mac;

/// Minimum interval between defensive announcements: `DEFEND_INTERVAL` of RFC 5227.
pub(super) const DEFEND_INTERVAL: Duration = Duration::from_secs(10);
/// Interval of the queries that find out whether the foreign host is still there.
const QUERY_INTERVAL: Duration = Duration::from_secs(1);
/// A conflict ends after this many queries without a claim. The periodic announcement falls into that time.
const UNANSWERED_QUERIES: u32 = 10;

/// Identifies an ownership in an announcement. The encoding is shared between versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// A hash of the cluster ID and the group's name: epochs are comparable only within one group.
    pub(super) group: [u8; 6],
    pub(super) epoch: Epoch,
}

impl Stamp {
    #[must_use]
    pub fn new(cluster: &Lineage, group: &GroupName, epoch: Epoch) -> Self {
        let fnv_1a = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        let hash = format!("{cluster}/{group}").bytes().fold(0xcbf2_9ce4_8422_2325, fnv_1a);
        let [_, _, group @ ..] = hash.to_be_bytes();
        Self { group, epoch }
    }
}

/// The other machine in a conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rival {
    /// A later owner: drop the address at once.
    Successor,
    /// An earlier owner: announce the address again, which makes that server drop it.
    Predecessor,
    /// Not a node that owns this group. That includes the kernel of a server whose node is stopped.
    Foreign,
}

impl Rival {
    /// Without stamps, the rival counts as the predecessor during the settling period, and as the successor after it.
    pub(super) fn of(own: Option<Stamp>, heard: Option<Stamp>, is_settling: bool) -> Self {
        let Some(own) = own else { return if is_settling { Self::Predecessor } else { Self::Successor } };
        match heard.filter(|heard| heard.group == own.group).map(|heard| heard.epoch.cmp(&own.epoch)) {
            Some(Ordering::Greater) => Self::Successor,
            Some(Ordering::Less) => Self::Predecessor,
            Some(Ordering::Equal) | None => Self::Foreign,
        }
    }
}

/// A change in a conflict with the foreign host that has this hardware address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConflictEvent {
    Began(Mac),
    /// The host no longer claims the address.
    Ended(Mac),
    /// This server gave up the address while the conflict lasted.
    Released(Mac),
}

/// The node that holds an address.
pub trait AddressOwner: Send + Sync {
    /// `None` while a member may send announcements without a stamp.
    fn stamp(&self) -> Option<Stamp>;
    fn holds_lease(&self) -> bool;
    /// Whether the guard would find the address. It is restored only then (R49).
    fn is_recorded(&self) -> bool {
        true
    }
    /// The server's configured addresses.
    fn own_addresses(&self) -> Vec<std::net::IpAddr> {
        Vec::new()
    }
    /// Replaces the record, if there is one, after a rename of the interface.
    ///
    /// # Errors
    /// If it cannot be written. The watch then tries again.
    fn update_record(&self, _renamed: &super::HeldAddress) -> std::io::Result<()> {
        Ok(())
    }
    fn report(&self, event: ConflictEvent);
}

/// The defence of one address. It outlives a watch that is replaced, so that a conflict is reported once.
pub struct Defence {
    pub(super) owner: Box<dyn AddressOwner>,
    conflict: Mutex<Conflict>,
}

impl Defence {
    #[must_use]
    pub fn new(owner: impl AddressOwner + 'static) -> Self {
        Self { owner: Box::new(owner), conflict: Mutex::default() }
    }

    pub(super) fn conflict(&self) -> MutexGuard<'_, Conflict> {
        self.conflict.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Defence {
    fn drop(&mut self) {
        let rival = self.conflict().rival();
        if let Some(mac) = rival {
            self.owner.report(ConflictEvent::Released(mac));
        }
    }
}

/// The conflict with a foreign host, if there is one.
#[derive(Debug, Default)]
pub(super) struct Conflict {
    /// The first host that claimed the address, and the time of the next query.
    open: Option<(Mac, Instant)>,
    unanswered: u32,
    defended_at: Option<Instant>,
}

impl Conflict {
    pub(super) fn rival(&self) -> Option<Mac> {
        self.open.map(|(mac, _)| mac)
    }

    pub(super) fn next_query(&self) -> Option<Instant> {
        self.open.map(|(_, at)| at)
    }

    pub(super) fn on_claim(&mut self, mac: Mac, now: Instant) -> Option<ConflictEvent> {
        self.unanswered = 0;
        if self.open.is_some() {
            return None;
        }
        self.open = Some((mac, now + QUERY_INTERVAL));
        Some(ConflictEvent::Began(mac))
    }

    /// Ends the conflict, or else counts the query that the caller sends.
    pub(super) fn on_query_due(&mut self, now: Instant) -> Option<ConflictEvent> {
        let mac = self.rival()?;
        self.open = (self.unanswered < UNANSWERED_QUERIES).then_some((mac, now + QUERY_INTERVAL));
        self.unanswered += 1;
        self.open.is_none().then_some(ConflictEvent::Ended(mac))
    }

    /// Whether the rate limit allows a defensive announcement now. If so, it counts as sent.
    pub(super) fn allows_defence(&mut self, interval: Duration, now: Instant) -> bool {
        let allowed = self.defended_at.is_none_or(|last| now - last >= interval);
        if allowed {
            self.defended_at = Some(now);
        }
        allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHER: Mac = Mac([2, 0, 0, 0, 0, 9]);

    fn stamp(cluster: &str, group: &str, epoch: u64) -> Stamp {
        Stamp::new(&cluster.into(), &group.into(), Epoch(epoch))
    }

    #[test]
    fn r39_only_a_later_owner_of_the_same_group_takes_the_address() {
        for is_settling in [false, true] {
            let rival = |heard| Rival::of(Some(stamp("c", "web", 5)), heard, is_settling);
            assert_eq!(rival(Some(stamp("c", "web", 6))), Rival::Successor);
            assert_eq!(rival(Some(stamp("c", "web", 4))), Rival::Predecessor);
            for foreign in [stamp("c", "web", 5), stamp("d", "web", 6), stamp("c", "mail", 6)] {
                assert_eq!(rival(Some(foreign)), Rival::Foreign);
            }
            assert_eq!(rival(None), Rival::Foreign);
        }
        assert_eq!(Rival::of(None, None, true), Rival::Predecessor);
        assert_eq!(Rival::of(None, None, false), Rival::Successor);
    }

    #[test]
    fn the_hash_in_a_stamp_never_changes() {
        assert_eq!(stamp("c", "web", 1).group, [0x8a, 0xa6, 0x3c, 0xda, 0x46, 0xb7]);
    }

    #[test]
    fn a_conflict_is_reported_once_and_ends_after_ten_unanswered_queries() {
        let (mut conflict, start) = (Conflict::default(), Instant::now());
        let mut events = Vec::from_iter(conflict.on_claim(OTHER, start).map(|event| (0, event)));
        while let Some(now) = conflict.next_query() {
            let second = (now - start).as_secs();
            events.extend(conflict.on_query_due(now).map(|event| (second, event)));
            // It answers every fifth query for half a minute.
            if second <= 30 && second % 5 == 0 {
                events.extend(conflict.on_claim(OTHER, now).map(|event| (second, event)));
            }
        }
        assert_eq!(events, [(0, ConflictEvent::Began(OTHER)), (41, ConflictEvent::Ended(OTHER))]);
    }

    #[test]
    fn an_address_is_defended_at_once_and_then_every_ten_seconds() {
        let (mut conflict, start) = (Conflict::default(), Instant::now());
        let defended = (0..25)
            .filter(|second| conflict.allows_defence(DEFEND_INTERVAL, start + Duration::from_secs(*second)));
        assert_eq!(defended.collect::<Vec<u64>>(), [0, 10, 20]);
    }
}
