//! What a primary does while fewer than `min_replicas` replicas are in sync (R63).
//!
//! The data path withholds the acknowledgements on its own, so no write depends on these decisions. They only keep the
//! service from hanging, and let it return as early as possible:
//!
//! | situation | decision |
//! |---|---|
//! | too few peers are connected | The others are not outdated, so that one of them can take over. But a start that waits outdates a peer whose server is up, because that replica may need a rebuild |
//! | the device is in use | Its I/O fails after `peer_timeout`, and the group is recovered |
//! | the same, but no write waits | The service keeps running, unless a peer whose server is up stays unreachable: only a restart can rebuild that replica, or move the group to it |
//! | the volume is being opened | The promotion waits, as a primary without a device |
//! | the same, after this server was cut off while it served | The promotion fails if other servers could serve, so that the group moves. The next owner waits, so an outage of the whole network does not use up the group's failovers |

use std::{fmt, time::Duration};

use super::{Action, Mirror, OwnDisk, PromoteError, peers::Stream};
use crate::{ids::ServerName, internal::min_replicas::write_timeout, time::Timestamp};

/// Fewer replicas are in sync than a write needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Shortfall {
    pub in_sync: usize,
    pub needed: usize,
    /// Programs may be waiting for their writes. Otherwise the start of the resource waits.
    pub is_in_use: bool,
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { in_sync, needed, is_in_use } = self;
        let effect = if *is_in_use { "writes are blocked" } else { "the start waits" };
        write!(f, "TSK-1873: {effect}: min_replicas is {needed}, and replicas in sync: {in_sync}")
    }
}

/// How far the alert about the present shortfall has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ShortfallAlert {
    None,
    /// It was seen once. That is no reason for an alert, because each promotion and adoption begins with a shortfall.
    Pending,
    Raised(Shortfall),
}

impl Mirror {
    /// `None` unless this server is the primary, or is becoming that.
    #[doc(hidden)]
    #[must_use]
    pub fn shortfall(&self) -> Option<Shortfall> {
        let tenure = self.tenure.as_ref().filter(|_| self.min_replicas > 1 && self.is_serving())?;
        let in_sync = self.own_replicas() + self.peers.values().filter(|peer| peer.is_in_step()).count();
        let is_in_use = tenure.promoted || tenure.inherits_device || tenure.ends.is_some();
        (in_sync < self.min_replicas).then_some(Shortfall { in_sync, needed: self.min_replicas, is_in_use })
    }

    /// Gives up the volume if a shortfall has lasted too long. To be called about once a second.
    #[doc(hidden)]
    pub fn time_shortfall(&mut self, now: Timestamp, peer_timeout: Duration) -> Vec<Action> {
        let mut actions = Vec::new();
        let Some(shortfall) = self.shortfall() else { return actions };
        if shortfall.is_in_use {
            if self.can_keep_reading() {
                self.short_since = None;
                return actions;
            }
            if now.since(*self.short_since.get_or_insert(now)) < write_timeout(peer_timeout) {
                return actions;
            }
            self.was_cut_off = self.reaches_too_few();
        } else if !self.must_give_way() {
            return actions;
        }
        if let Some(tenure) = self.tenure.as_mut().filter(|tenure| !tenure.promoted) {
            let why =
                format!("TSK-1873: it reaches fewer than the {} replicas of min_replicas", shortfall.needed);
            tenure.end(PromoteError::NoDisk(self.rules.volume.clone(), why));
        }
        self.fail_io(&mut actions);
        self.reconcile(&mut actions);
        actions
    }

    /// The shortfall that needs an alert now, if any. A start that only waits for a resync, as of a new disk, needs none.
    /// To be called about once a second.
    #[doc(hidden)]
    pub fn take_shortfall_alert(&mut self) -> Option<Shortfall> {
        let has_waited = self.tenure.as_ref().is_some_and(|tenure| tenure.waited);
        let shortfall = self.shortfall().filter(|it| it.is_in_use || has_waited && self.reaches_too_few());
        let before = self.shortfall_alert;
        self.shortfall_alert = match (before, shortfall) {
            (_, None) => ShortfallAlert::None,
            (ShortfallAlert::None, Some(_)) => ShortfallAlert::Pending,
            (_, Some(shortfall)) => ShortfallAlert::Raised(shortfall),
        };
        shortfall.filter(|_| before != ShortfallAlert::None && before != self.shortfall_alert)
    }

    /// Whether an alert about a shortfall is over. It lasts through the stop and the start that recover the group.
    #[doc(hidden)]
    #[must_use]
    pub fn is_shortfall_over(&self) -> bool {
        let is_open = self.tenure.as_ref().is_some_and(|tenure| tenure.promoted && tenure.ends.is_none());
        let owns_group = self.owner.as_ref().is_some_and(|(owner, _)| *owner == self.rules.me);
        !owns_group || is_open && self.is_serving() && self.shortfall().is_none()
    }

    /// Whether the shortfall holds up no client, no adoption and no stop, and can end without a restart.
    fn can_keep_reading(&self) -> bool {
        self.has_no_pending_write
            && self.disk == OwnDisk::Works
            && self.tenure.as_ref().is_some_and(|tenure| tenure.promoted && tenure.ends.is_none())
            && !self.keeps_running_peer_good()
    }

    /// Whether a peer stays up to date that is unreachable although its server is up.
    fn keeps_running_peer_good(&self) -> bool {
        self.rules.peers.difference(&self.away).any(|peer| self.stays_good(peer))
    }

    /// Forgets a shortfall that has ended, and that this server was cut off once another owns the group.
    pub(super) fn forget_past_shortfall(&mut self) {
        if self.shortfall().is_none() {
            self.short_since = None;
            self.was_cut_off &= !self.is_serving();
        }
        self.was_cut_off &= self.owner.as_ref().is_none_or(|(owner, _)| *owner == self.rules.me);
    }

    /// Whether the resource must not get the device yet.
    pub(super) fn awaits_replicas(&self) -> bool {
        self.shortfall().is_some_and(|shortfall| !shortfall.is_in_use)
    }

    /// Whether `Attach` must only make the data path the primary, so that it can resync. Another `Attach` follows.
    #[doc(hidden)]
    #[must_use]
    pub fn withholds_device(&self) -> bool {
        self.tenure.as_ref().is_some_and(|tenure| tenure.withholds_device)
    }

    fn must_give_way(&self) -> bool {
        self.may_give_way()
            && self.tenure.as_ref().is_some_and(|tenure| tenure.waited)
            && self.keeps_running_peer_good()
    }

    /// Whether this server was cut off, and enough of its peers are up to run the group without it.
    fn may_give_way(&self) -> bool {
        self.was_cut_off && self.rules.peers.difference(&self.away).count() >= self.min_replicas
    }

    /// Whether an unreachable peer stays up to date, because no write could be acknowledged without it anyway.
    pub(super) fn stays_good(&self, name: &ServerName) -> bool {
        let peer = self.peers.get(name).filter(|_| self.reaches_too_few() && self.may_be_good(name));
        peer.is_some_and(|peer| matches!(peer.stream, Stream::Calling) && !peer.is_unfit())
            && (!self.awaits_replicas() || self.away.contains(name) || self.may_give_way())
    }

    /// Whether the minimum can be met without the peers that are known to be down.
    pub(super) fn has_enough_servers(&self) -> bool {
        1 + self.rules.peers.difference(&self.away).count() >= self.min_replicas
    }

    fn reaches_too_few(&self) -> bool {
        let connected = self.peers.values().filter(|peer| !peer.is_lost()).count();
        self.min_replicas > 1 && self.own_replicas() + connected < self.min_replicas
    }

    fn own_replicas(&self) -> usize {
        usize::from(self.disk == OwnDisk::Works)
    }
}
