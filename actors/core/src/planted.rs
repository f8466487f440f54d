//! Injected bugs for mutation tests: each disables one safety rule, and the simulator must notice.
//!
//! The switches exist only with the feature `injected-bugs`, which only the simulator enables. Without it [`is`]
//! is a constant `false`, and the compiler removes the faulty branches.

/// One injected bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Planted {
    /// R1: a lease counts from the grant, not from the round that a quorum acknowledged.
    LeaseFromGrant = 1,
    /// R2: a new leader assumes that no server holds a lease.
    EmptyTable,
    /// R3: a leader's decisions are forwarded to the next leader.
    OldDecisions,
    /// R4: a server that is declared dead still gets grants.
    NotWithheld,
    /// R4: a grant takes effect before the holder has applied the leader's log.
    NoBarrier,
    /// R5: any incarnation is granted a lease.
    AnyIncarnation,
    /// R6: a group is started without a lease.
    NoLease,
    /// R7: a server reports that it has stopped before its guard has.
    EarlyFarewell,
    /// R8: a server whose group actors hang gets grants.
    Unhealthy,
    /// R8: a server that is behind is granted leases.
    Behind,
    /// R9: the takeover wait omits the clock margin.
    NoMargin,
    /// R9: takeover does not wait for the guard's budget.
    NoBudget,
    /// R11: a leader does not confirm its leadership with a quorum.
    SelfMadeLeader,
    /// R12: a decision is applied although what it read has changed.
    StaleReads,
    /// R13: a release request counts as the release.
    WishIsRelease,
    /// R14: the tie-break record does not bind the other server.
    ExpiringRecord,
    /// R15: a server claims while the voters change, and the record is not narrowed before they do.
    ClaimInChange,
    /// R13: commands with an old epoch are accepted.
    NoEpoch,
    /// R16: the log's end is read, and appended to, without first shutting out the old leader.
    NoFreeze,
    /// R17: a missing record counts as unclaimed.
    BlankIsFree,
    /// R17: the record and the log may have different numbers.
    AnyNumber,
    /// R19: a server that has not replicated with its peer breaks a tie by fencing.
    ColdTie,
    /// R24: a record with another cluster ID is accepted.
    AnyLineage,
    /// R11: a voter acks the quorum check of a leader whose term is over.
    AckAnyTerm,
    /// R2a: a voter does not record its acks of quorum checks, so a new leader waits too little.
    AckNotRecorded,
    /// R9: leaders wait by the present and the previous settings, and ignore the registry's lease bounds.
    ForgetsLongestWait,
    /// R9: the watchdog's share of the takeover wait is computed from times that the server never received.
    WatchdogByNewTimes,
    /// R9: a leader expires lease bounds without waiting for them.
    EarlyExpiry,
    /// R5: a new boot id counts as proof that the previous incarnation has stopped.
    BootProvesStop,
    /// R10: while the guard stops resources, it asks for a tick at the expired lease's end.
    TickInPast,
    /// R10: the guard retries a failed stop without back-off.
    NoBackoff,
    /// R10: an agent's resource counts as stopped only when `stop` exits 0, whatever `monitor` says.
    StopNeedsExitZero,
    /// R10: the guard starts no node while anything is left over.
    LeftoverBlocksNode,
    /// R10: one stuck group delays the cleanup of the others.
    SerialCleanup,
    /// R10: a group starts on a server that still has a leftover of it.
    StartsOverLeftover,
    /// R43: the guard thaws a group whose ownership has ended.
    ThawsRevoked,
    /// R43: a renewal that the guard reads after the lease has expired avoids the isolation.
    LateRenewalCounts,
    /// R44: an exempt group fails over when its server is declared dead.
    ExemptFailsOver,
    /// R45: a server gets grants that do not wait for the revocation of its groups.
    GrantsPastRevocation,
}

/// The sets of bugs that can be injected, by their command-line names. Where two rules back each other up,
/// only disabling both does harm.
pub const ALL: [(&str, &[Planted]); 42] = [
    ("R1", &[Planted::LeaseFromGrant]),
    ("R2", &[Planted::EmptyTable]),
    ("R2a-ack", &[Planted::AckNotRecorded]),
    ("R3", &[Planted::OldDecisions]),
    ("R4", &[Planted::NotWithheld, Planted::NoBarrier]),
    ("R4-withheld", &[Planted::NotWithheld]),
    ("R4-barrier", &[Planted::NoBarrier]),
    ("R5", &[Planted::AnyIncarnation]),
    ("R5-boot", &[Planted::BootProvesStop]),
    ("R6", &[Planted::NoLease]),
    ("R7", &[Planted::EarlyFarewell]),
    ("R8", &[Planted::Unhealthy, Planted::Behind]),
    ("R8-behind", &[Planted::Behind]),
    ("R9", &[Planted::NoBudget, Planted::NoMargin]),
    ("R9-budget", &[Planted::NoBudget]),
    ("R9-margin", &[Planted::NoMargin]),
    ("R9-bound", &[Planted::ForgetsLongestWait]),
    ("R9-watchdog", &[Planted::WatchdogByNewTimes]),
    ("R9-expiry", &[Planted::EarlyExpiry]),
    ("R10-tick", &[Planted::TickInPast]),
    ("R10-backoff", &[Planted::NoBackoff]),
    ("R10-monitor", &[Planted::StopNeedsExitZero]),
    ("R10-rejoin", &[Planted::LeftoverBlocksNode]),
    ("R10-groups", &[Planted::SerialCleanup]),
    ("R10-blocked", &[Planted::StartsOverLeftover]),
    ("R11", &[Planted::SelfMadeLeader]),
    ("R11-ack", &[Planted::AckAnyTerm]),
    ("R12", &[Planted::StaleReads]),
    ("R13", &[Planted::WishIsRelease]),
    ("R13-epoch", &[Planted::NoEpoch]),
    ("R14", &[Planted::ExpiringRecord]),
    ("R15+R17", &[Planted::ClaimInChange, Planted::AnyNumber]),
    ("R15", &[Planted::ClaimInChange]),
    ("R16", &[Planted::NoFreeze]),
    ("R17", &[Planted::BlankIsFree]),
    ("R17-number", &[Planted::AnyNumber]),
    ("R19", &[Planted::ColdTie]),
    ("R24", &[Planted::AnyLineage]),
    ("R43-thaw", &[Planted::ThawsRevoked]),
    ("R43-renewal", &[Planted::LateRenewalCounts]),
    ("R44", &[Planted::ExemptFailsOver]),
    ("R45", &[Planted::GrantsPastRevocation]),
];

/// Further injected bugs. [`Planted`] is exhaustive, and so cannot grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum InjectedBug {
    /// R45: a group is revoked although no other server can take it.
    RevokesWithoutTaker = 48,
    /// R48: the guard thaws a resource whose dependency it has stopped.
    ThawsBeforeDependency,
    /// R47: a resource that only applies a setting is frozen instead of undone.
    FreezesSetting,
}

impl InjectedBug {
    /// By their command-line names.
    pub const ALL: &[(&str, Self)] = &[
        ("R45-taker", Self::RevokesWithoutTaker),
        ("R48", Self::ThawsBeforeDependency),
        ("R47", Self::FreezesSetting),
    ];

    /// Injects it into this process, after [`plant`].
    #[cfg(feature = "injected-bugs")]
    pub fn inject(self) {
        SWITCHES.fetch_or(1 << self as u8, std::sync::atomic::Ordering::Relaxed);
    }

    #[must_use]
    pub fn is_active(self) -> bool {
        #[cfg(feature = "injected-bugs")]
        return SWITCHES.load(std::sync::atomic::Ordering::Relaxed) & 1 << self as u8 != 0;
        #[cfg(not(feature = "injected-bugs"))]
        false
    }
}

#[cfg(feature = "injected-bugs")]
static SWITCHES: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);

/// Injects these bugs into this process.
#[cfg(feature = "injected-bugs")]
pub fn plant(what: &[Planted]) {
    let bits = what.iter().fold(0, |bits, one| bits | 1 << *one as u8);
    SWITCHES.store(bits, std::sync::atomic::Ordering::Relaxed);
}

/// Whether this bug is injected.
#[cfg(feature = "injected-bugs")]
#[must_use]
pub fn is(what: Planted) -> bool {
    SWITCHES.load(std::sync::atomic::Ordering::Relaxed) & 1 << what as u8 != 0
}

/// Whether this bug is injected.
#[cfg(not(feature = "injected-bugs"))]
#[must_use]
pub const fn is(_: Planted) -> bool {
    false
}

#[cfg(feature = "injected-bugs")]
pub(crate) fn is_any_active() -> bool {
    SWITCHES.load(std::sync::atomic::Ordering::Relaxed) != 0
}

#[cfg(not(feature = "injected-bugs"))]
pub(crate) const fn is_any_active() -> bool {
    false
}
