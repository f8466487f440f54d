//! The holder's side of the lease protocol: requests renewals and tracks the lease's expiry.

use std::{collections::BTreeMap, time::Duration};

use super::{BEATS_A_ROUND, Grant, Request};
use crate::{
    ids::Incarnation,
    invariants,
    planted::{self, Planted},
    time::Timestamp,
    timing::Timing,
};

/// The most requests that await a reply. A grant for an older one would already have expired.
const MAX_OUTSTANDING: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HolderEvent {
    /// The registry knows this incarnation, so it may request a lease (R5).
    Registered(Incarnation),
    /// Time to request a renewal.
    Beat {
        /// The health that the second monitor reports.
        healthy: bool,
        /// How long datagrams may go unanswered before the request is also sent by RPC.
        patience: Duration,
    },
    Granted(Grant),
    /// The applied index.
    Applied(u64),
    /// Everything has stopped: release the lease (R7).
    HandBack,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HolderAction {
    /// Send this request to the leader.
    Ask(Request),
    /// Send it by RPC too: datagrams or their replies are being lost.
    Call(Request),
    /// Pass the new expiry to the guard.
    Renew(Timestamp),
}

/// One server's own lease.
///
/// ```text
/// Unregistered --Registered--> Asking <--Granted, Applied--> Held(end)
///                                 \________ HandBack ________/ --> Returned (no more requests)
/// ```
#[derive(Clone, Debug, Default)]
pub struct Holder {
    incarnation: Option<Incarnation>,
    next_seq: u64,
    sent: BTreeMap<u64, Timestamp>,
    /// When a leader last replied; before the first reply, when the first request was sent.
    last_reply: Option<Timestamp>,
    applied: u64,
    expires_at: Option<Timestamp>,
    /// Grants that wait for their barrier: (barrier, end).
    pending_grants: Vec<(u64, Timestamp)>,
    released: bool,
}

impl Holder {
    /// The lease's expiry, if one was granted and not released.
    #[must_use]
    pub fn end(&self) -> Option<Timestamp> {
        self.expires_at
    }

    #[must_use]
    pub fn holds(&self, now: Timestamp) -> bool {
        self.expires_at.is_some_and(|end| now < end)
    }

    /// Whether a request now would be redundant: the leader has had no new round since the last grant (R1).
    #[must_use]
    pub fn is_fresh(&self, timing: &Timing, now: Timestamp) -> bool {
        let just_now = self.last_reply.is_some_and(|at| now.since(at) < timing.beat * 3 / 2);
        just_now && self.expires_at.is_some_and(|end| now + timing.lease < end + timing.beat * BEATS_A_ROUND)
    }

    pub fn on(&mut self, event: HolderEvent, now: Timestamp) -> Vec<HolderAction> {
        let before = self.expires_at;
        let actions = self.apply_event(event, now);
        if invariants::are_checked() {
            self.check_invariants(before, &actions);
        }
        actions
    }

    /// `before` is the lease's expiry before the event that has caused these actions.
    fn check_invariants(&self, before: Option<Timestamp>, actions: &[HolderAction]) {
        let is_silent = self.expires_at.is_none() && actions.is_empty();
        assert!(!self.released || is_silent, "R7: a lease that was handed back is held or requested");
        if let Some(end) = self.expires_at.filter(|end| Some(*end) != before) {
            assert!(Some(end) > before, "R1: a lease was shortened");
            assert!(actions.contains(&HolderAction::Renew(end)), "R10: the guard is not told of a renewal");
        }
    }

    fn apply_event(&mut self, event: HolderEvent, now: Timestamp) -> Vec<HolderAction> {
        match event {
            HolderEvent::Registered(incarnation) => {
                if self.incarnation != Some(incarnation) {
                    // Another incarnation's lease and pending requests do not carry over.
                    *self = Self {
                        incarnation: Some(incarnation),
                        applied: self.applied,
                        next_seq: self.next_seq,
                        ..Self::default()
                    };
                }
                Vec::new()
            }
            HolderEvent::Beat { healthy, patience } => self.request_renewal(healthy, patience, now),
            HolderEvent::Granted(grant) => self.on_granted(&grant, now),
            HolderEvent::Applied(index) => {
                self.applied = self.applied.max(index);
                self.activate_grants()
            }
            HolderEvent::HandBack => {
                // R7: outstanding requests are void, and no grant may bring the lease back.
                self.released = true;
                self.sent.clear();
                self.pending_grants.clear();
                self.expires_at = None;
                Vec::new()
            }
        }
    }

    fn request_renewal(
        &mut self,
        healthy: bool,
        rpc_fallback_after: Duration,
        now: Timestamp,
    ) -> Vec<HolderAction> {
        let Some(incarnation) = self.incarnation else { return Vec::new() };
        if self.released {
            return Vec::new();
        }
        self.next_seq += 1;
        self.sent.insert(self.next_seq, now);
        while self.sent.len() > MAX_OUTSTANDING {
            self.sent.pop_first();
        }
        let request = Request { incarnation, seq: self.next_seq, applied: self.applied, healthy };
        let unanswered = now.since(*self.last_reply.get_or_insert(now));
        let mut actions = vec![HolderAction::Ask(request.clone())];
        if unanswered >= rpc_fallback_after {
            actions.push(HolderAction::Call(request));
        }
        actions
    }

    fn on_granted(&mut self, grant: &Grant, now: Timestamp) -> Vec<HolderAction> {
        if self.released || self.incarnation != Some(grant.incarnation) {
            return Vec::new();
        }
        // R1: the lease counts from when we sent the request. Replies to unknown or already answered requests
        // are ignored.
        let Some(sent) = self.sent.remove(&grant.seq) else { return Vec::new() };
        self.last_reply = Some(now);
        self.pending_grants.push((grant.barrier, sent + grant.left));
        self.activate_grants()
    }

    /// R4: a grant takes effect once its barrier has been applied here.
    fn activate_grants(&mut self) -> Vec<HolderAction> {
        let applied = if planted::is(Planted::NoBarrier) { u64::MAX } else { self.applied };
        let reached =
            self.pending_grants.iter().filter(|(barrier, _)| *barrier <= applied).map(|(_, end)| *end).max();
        self.pending_grants.retain(|(barrier, _)| *barrier > applied);
        match reached {
            Some(end) if self.expires_at.is_none_or(|now_ends| end > now_ends) => {
                self.expires_at = Some(end);
                vec![HolderAction::Renew(end)]
            }
            _ => Vec::new(),
        }
    }
}
