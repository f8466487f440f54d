//! The inputs and outputs of the leader's lease table.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    ids::{BootId, Epoch, GroupName, Incarnation, Revision, ServerName, Term},
    membership::{
        boot::NewBoot,
        fencing::Fences,
        lease::{Grant, Request},
    },
    time::Timestamp,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GrantorEvent {
    /// This server leads, and an entry of its own term has been applied (R3).
    Elected(Term),
    /// This server is no longer the leader.
    Deposed,
    /// A quorum acknowledged a round (R1).
    Confirmed {
        /// When the round was sent.
        sent: Timestamp,
    },
    /// The incarnations that the registry has as up (R5) or awaited (R45).
    Members(BTreeMap<ServerName, Incarnation>),
    /// The fencing state from the registry.
    Fences(Fences),
    /// The servers that were reachable, and are now silent on every path.
    Silent(BTreeSet<ServerName>),
    /// The commit index.
    Committed(u64),
    /// A server requests a lease renewal.
    Asked {
        server: ServerName,
        request: Request,
        /// The leader's last log entry at this moment (R4).
        last_log: u64,
    },
    /// A server reports, over a path that carries no lease, that everything its earlier incarnations started
    /// has stopped, and that its guard holds no lease (R21).
    Stopped {
        server: ServerName,
        /// Its current incarnation.
        before: Incarnation,
    },
    /// A node asks to replace a server that the registry has up on another boot (R5). It repeats the request
    /// until it is admitted.
    Booted { server: ServerName, new: NewBoot },
    /// R2a: according to a quorum of voters, no earlier leader sent an acknowledged round after this time.
    Youngest(Timestamp),
    /// Time to check for expired leases.
    Tick,
    /// The registry rejected a `Judge` or `Fence` proposal: it has no effect.
    JudgementRefused(ServerName),
    /// The outcome of such a proposal is unknown: it is repeated.
    JudgementUnclear(ServerName),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GrantorAction {
    /// Send this grant.
    Grant { to: ServerName, grant: Grant },
    /// Propose that this incarnation is dead. It gets no more grants (R4).
    Judge {
        server: ServerName,
        incarnation: Incarnation,
        /// The time since its last granted request.
        silent: Duration,
    },
    /// Propose that these groups are taken from a server that may return (R45). It gets no grants until its presence has
    /// changed, by this proposal or another. Repeated until then.
    Revoke {
        server: ServerName,
        incarnation: Incarnation,
        groups: BTreeMap<GroupName, Epoch>,
        /// The revision of its presence, on which the proposal depends.
        presence: Revision,
        /// The time since its last granted request.
        silent: Duration,
    },
    /// Request fencing of this incarnation. It gets no more grants (R4), and no takeover happens until the
    /// fencing is confirmed (R36).
    Fence {
        server: ServerName,
        incarnation: Incarnation,
        /// The time since its last granted request.
        silent: Duration,
    },
    /// Propose that the server has started on a new boot. The old incarnation's lease has expired, and it
    /// gets no more grants (R4, R5). Repeated until the registry has another incarnation.
    ///
    /// If `new` is the old incarnation itself, an awaited server has returned (R45).
    Admit {
        server: ServerName,
        /// The incarnation that has ended.
        old: Incarnation,
        /// Its successor.
        new: NewBoot,
    },
    /// Raise an alert: the server still renews its lease, so this boot is another machine's.
    ReportClone {
        server: ServerName,
        /// The clone's boot id.
        boot: BootId,
    },
    /// Propose that these lease bounds have expired (R9).
    ExpireBounds(BTreeMap<ServerName, Revision>),
}
