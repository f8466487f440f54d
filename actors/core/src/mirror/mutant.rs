//! Mutation testing: safety rules that the mirror's property tests disable, to check that the tests notice.
//! Outside this crate's tests, [`is_active`] is a constant `false`.

/// A rule to disable. Each variant describes the resulting bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MirrorMutant {
    /// R25: a command may be based on stale state.
    OlderFacts,
    /// R25: "Outdated" may remove the last good replica.
    NoneGood,
    /// R25: any server may issue a volume command, under any epoch and on stale state. (The two checks are
    /// redundant, so both are disabled.)
    AnyEpoch,
    /// R40: an outdated replica may be opened, and its server is given the group.
    AnyCopy,
    /// R26: "UpToDate" counts only when it is known to be committed.
    NotAsIfCommitted,
    /// R26: "UpToDate" is proposed before every write waits for the peer.
    NotYetRequired,
    /// R26: the primary continues alone before that is committed.
    AloneAtOnce,
    /// R27: the loss of the local disk is not committed.
    OwnDiskKeptGood,
    /// R28: an unreachable peer stays good when the volume is opened.
    PeerStaysGood,
    /// R30: the target of a resync stays good.
    TargetStaysGood,
    /// With three replicas, differences that no dirty map recorded are not compared.
    NotCompared,
    /// R46: a new node keeps the epoch although a peer is not good, and takes that peer for lost.
    AdoptsAnyPeer,
    /// R52: a new node releases a good peer that its configuration does not have yet.
    ReleasesGoodPeer,
}

#[cfg(test)]
impl MirrorMutant {
    pub(crate) const ALL: [Self; 13] = [
        Self::OlderFacts,
        Self::NoneGood,
        Self::AnyEpoch,
        Self::AnyCopy,
        Self::NotAsIfCommitted,
        Self::NotYetRequired,
        Self::AloneAtOnce,
        Self::OwnDiskKeptGood,
        Self::PeerStaysGood,
        Self::TargetStaysGood,
        Self::NotCompared,
        Self::AdoptsAnyPeer,
        Self::ReleasesGoodPeer,
    ];
}

#[cfg(test)]
std::thread_local! {
    static TAKEN_OUT: std::cell::Cell<Option<MirrorMutant>> = const { std::cell::Cell::new(None) };
}

/// Disables one rule on this thread.
#[cfg(test)]
pub(crate) fn inject(lapse: Option<MirrorMutant>) {
    TAKEN_OUT.set(lapse);
}

/// Whether this rule is disabled.
#[cfg(test)]
pub(crate) fn is_active(lapse: MirrorMutant) -> bool {
    TAKEN_OUT.get() == Some(lapse)
}

/// Whether this rule is disabled.
#[cfg(not(test))]
pub(crate) const fn is_active(_: MirrorMutant) -> bool {
    false
}

#[cfg(test)]
pub(crate) fn is_any_active() -> bool {
    TAKEN_OUT.get().is_some()
}

#[cfg(not(test))]
pub(crate) const fn is_any_active() -> bool {
    false
}
