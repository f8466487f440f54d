//! Decides when to re-add or re-announce a held address, from snapshots of the network. No I/O.

use std::time::Duration;

use tokio::time::Instant;

use super::error::DeviceState;

/// After the address was absent, or its link down, for this long, probe before re-adding it: another machine
/// may have it by now.
const PROBE_AFTER_ABSENCE: Duration = Duration::from_secs(1);
/// How long to wait for the server's own address in the subnet to return first. The first address is the
/// source of outgoing connections, and its removal removes the others.
const OWN_ADDRESS_WAIT: Duration = Duration::from_secs(1);

/// The state of the address in one snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AddressState {
    /// Why the interface cannot carry the address.
    pub(super) link_fault: Option<DeviceState>,
    /// The address is on the interface.
    pub(super) present: bool,
    /// The interface has another address in the same subnet.
    pub(super) has_others: bool,
}

/// The action to take now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Rest,
    /// The link is back: announce the address.
    Announce,
    /// Another program removed the address: add it again.
    PutBack {
        /// Probe for a duplicate first.
        ask: bool,
    },
}

/// State kept between snapshots.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RestoreState {
    /// Since when the link has been down.
    pub(super) link_down_since: Option<Instant>,
    absent_since: Option<Instant>,
    /// A network service adds the own address only after that.
    link_returned: Option<Instant>,
    had_others: bool,
    was_seen: bool,
}

impl RestoreState {
    /// Whether the address was on its interface in the last snapshot. It is announced only then.
    pub(super) fn is_in_place(&self) -> bool {
        self.absent_since.is_none()
    }

    /// Whether a snapshot has shown it. If a restored address is removed before the next one, no snapshot changes.
    pub(super) fn is_confirmed(&self) -> bool {
        self.was_seen
    }

    /// Records that the address was added again.
    pub(super) fn mark_restored(&mut self) {
        self.absent_since = None;
    }

    /// Processes one snapshot.
    pub(super) fn next(&mut self, seen: AddressState, now: Instant) -> Step {
        let down_since = self.link_down_since;
        self.link_down_since = seen.link_fault.is_some().then(|| down_since.unwrap_or(now));
        if down_since.is_some() && seen.link_fault.is_none() {
            self.link_returned = Some(now);
        }
        self.was_seen = seen.present;
        if seen.present {
            self.absent_since = None;
            self.had_others = seen.has_others;
            return if down_since.is_some() && seen.link_fault.is_none() {
                Step::Announce
            } else {
                Step::Rest
            };
        }
        // Time with the link down counts as absence: no conflict could be heard.
        let since = self.absent_since.or(down_since).unwrap_or(now);
        self.absent_since = Some(since);
        let away = now - since;
        let waited = now - self.link_returned.map_or(since, |returned| returned.max(since));
        if seen.link_fault.is_some() || (self.had_others && !seen.has_others && waited < OWN_ADDRESS_WAIT) {
            return Step::Rest;
        }
        Step::PutBack { ask: away >= PROBE_AFTER_ABSENCE }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UP: AddressState = AddressState { link_fault: None, present: true, has_others: true };
    const GONE: AddressState = AddressState { present: false, ..UP };
    const ALL_GONE: AddressState = AddressState { has_others: false, ..GONE };
    const NO_CARRIER: AddressState = AddressState { link_fault: Some(DeviceState::NoCarrier), ..UP };
    const NO_DEVICE: AddressState = AddressState { link_fault: Some(DeviceState::Missing), ..ALL_GONE };

    /// The steps for a series of snapshots, each with its time in milliseconds.
    fn steps(snapshots: &[(u64, AddressState)]) -> Vec<Step> {
        let (mut past, began) = (RestoreState::default(), Instant::now());
        snapshots.iter().map(|(at, seen)| past.next(*seen, began + Duration::from_millis(*at))).collect()
    }

    #[test]
    fn a_link_outage_is_followed_by_an_announcement() {
        let snapshots = [(0, UP), (10, NO_CARRIER), (500, NO_CARRIER), (600, UP), (700, UP)];
        assert_eq!(steps(&snapshots), [Step::Rest, Step::Rest, Step::Rest, Step::Announce, Step::Rest]);
    }

    #[test]
    fn a_just_removed_address_is_restored_at_once() {
        assert_eq!(steps(&[(0, UP), (10, GONE)]), [Step::Rest, Step::PutBack { ask: false }]);
    }

    #[test]
    fn a_restore_is_repeated_until_a_snapshot_confirms_it() {
        let (mut state, now) = (RestoreState::default(), Instant::now());
        for _ in 0..2 {
            assert_eq!(state.next(GONE, now), Step::PutBack { ask: false });
            state.mark_restored();
            assert!(state.is_in_place() && !state.is_confirmed());
        }
        assert_eq!(state.next(UP, now), Step::Rest);
        assert!(state.is_confirmed());
    }

    #[test]
    fn the_servers_own_address_comes_first_unless_it_stays_away() {
        let snapshots = [(0, UP), (10, ALL_GONE), (20, GONE)];
        assert_eq!(steps(&snapshots), [Step::Rest, Step::Rest, Step::PutBack { ask: false }]);
        let snapshots = [(0, UP), (10, ALL_GONE), (1010, ALL_GONE)];
        assert_eq!(steps(&snapshots)[2], Step::PutBack { ask: true });
        let snapshots = [(0, UP), (10, NO_DEVICE), (3000, ALL_GONE), (4000, ALL_GONE)];
        assert_eq!(steps(&snapshots)[2..], [Step::Rest, Step::PutBack { ask: true }]);
        // An interface that never had another address does not wait for one.
        let alone = AddressState { has_others: false, ..UP };
        assert_eq!(steps(&[(0, alone), (10, ALL_GONE)])[1], Step::PutBack { ask: false });
    }

    #[test]
    fn an_interface_that_is_made_anew_gets_its_address_back() {
        let snapshots = [(0, UP), (10, NO_DEVICE), (300, NO_DEVICE), (400, GONE)];
        assert_eq!(steps(&snapshots)[2..], [Step::Rest, Step::PutBack { ask: false }]);
        let snapshots = [(0, UP), (10, NO_DEVICE), (5000, GONE)];
        assert_eq!(steps(&snapshots)[2], Step::PutBack { ask: true }, "another machine may have it by now");
    }

    #[test]
    fn a_host_that_could_not_hear_the_others_probes_first() {
        let snapshots = [(0, UP), (10, NO_CARRIER), (5000, GONE), (5010, GONE)];
        assert_eq!(steps(&snapshots)[2..], [Step::PutBack { ask: true }, Step::PutBack { ask: true }]);
    }
}
