//! Mutation tests: for each safety rule that can be disabled, the cluster size, tie-break and fault profile
//! that detect it.

/// One or more disabled rules, named as in `tasuki_core::planted` and [`super::run::OUTSIDE`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mutation {
    /// The disabled rules.
    pub rule: &'static str,
    pub servers: usize,
    /// The tie-break, for two servers.
    pub tie_break: &'static str,
    /// The fault profile.
    pub profile: &'static str,
    /// The first seed.
    pub from: u64,
    /// The number of runs within which it must be detected. `None` if the mutation alone is harmless; see
    /// `docs/decisions/015-simulator.md`.
    pub within: Option<u64>,
}

/// Mutations that need more runs are tested only by `just mutations`.
pub const MAX_CI_RUNS: u64 = 12;

impl Mutation {
    /// Whether `.ci/tests searches` tests this mutation.
    #[must_use]
    pub fn is_quick(&self) -> bool {
        self.within.is_some_and(|within| within <= MAX_CI_RUNS)
    }
}

const fn of(
    rule: &'static str,
    servers: usize,
    tie_break: &'static str,
    profile: &'static str,
    from: u64,
    within: Option<u64>,
) -> Mutation {
    Mutation { rule, servers, tie_break, profile, from, within }
}

/// The limits are about four times the observed counts, because any change to the nodes' messages changes the
/// run that a seed produces.
pub const MUTATIONS: [Mutation; 48] = [
    of("R1", 3, "none", "unanswered", 1, Some(8)),
    of("R2", 3, "none", "mixed", 1, Some(10)),
    of("R2a-ack", 3, "none", "quorum-checks", 1, Some(4)),
    of("R3", 3, "none", "deposed", 1, Some(12)),
    of("R4", 3, "none", "judged", 1, Some(6)),
    of("R4-withheld", 3, "none", "judged", 1, Some(4)),
    of("R4-barrier", 3, "none", "judged", 1, None),
    of("R5", 3, "none", "restarts", 1, Some(4)),
    of("R6", 3, "none", "mixed", 1, Some(4)),
    of("R7", 3, "none", "farewells", 1, Some(4)),
    of("R8", 3, "none", "behind", 1, Some(6)),
    of("R8-behind", 3, "none", "behind", 1, None),
    of("R8-behind+R4-barrier", 3, "none", "behind", 1, Some(12)),
    of("R9", 3, "none", "clocks", 1, Some(4)),
    of("R9-budget", 3, "none", "clocks", 1, Some(8)),
    of("R9-margin", 3, "none", "clocks", 1, Some(8)),
    of("R9-bound", 3, "none", "detect-changes", 1, Some(6)),
    of("R9-watchdog", 3, "none", "watchdogs", 1, Some(12)),
    of("R9-expiry", 3, "none", "detect-changes", 1, Some(6)),
    of("R10", 3, "none", "mixed", 1, Some(4)),
    of("R10-tick", 3, "none", "leftovers", 1, Some(4)),
    of("R10-backoff", 3, "none", "leftovers", 1, Some(4)),
    of("R10-monitor", 3, "none", "leftovers", 1, Some(4)),
    of("R10-rejoin", 3, "none", "leftovers", 1, Some(4)),
    of("R10-groups", 3, "none", "leftovers", 1, Some(6)),
    of("R10-blocked", 3, "none", "leftovers", 1, Some(8)),
    of("R11", 3, "none", "unanswered", 1, Some(8)),
    of("R11-ack", 3, "none", "quorum-checks", 1, Some(8)),
    of("R12", 3, "none", "moves", 1, Some(4)),
    of("R13", 3, "none", "moves", 1, Some(12)),
    of("R13-epoch", 3, "none", "late", 1, Some(12)),
    of("R14", 2, "files", "mixed", 1, Some(4)),
    of("R15", 2, "files", "members", 1, None),
    of("R15+R17", 2, "files", "members", 1, None),
    of("R16", 2, "witness", "claims", 1, Some(4)),
    of("R17", 2, "files", "record", 1, Some(4)),
    of("R17-number", 2, "files", "restored", 1, Some(6)),
    of("R19", 2, "fence", "fences", 1, Some(4)),
    of("R23", 3, "none", "forgets", 1, Some(6)),
    of("R24", 2, "files", "record", 1, Some(4)),
    of("R38", 3, "none", "clocks", 1, Some(8)),
    of("R43-thaw", 3, "none", "isolation", 1, Some(8)),
    of("R43-renewal", 3, "none", "isolation", 1, None),
    of("R44", 3, "none", "isolation", 1, Some(8)),
    of("R45", 3, "none", "isolation", 1, Some(8)),
    of("R45-taker", 3, "none", "ride-through", 1, Some(8)),
    of("R47", 3, "none", "isolation", 1, Some(8)),
    of("R48", 3, "none", "isolation", 1, Some(8)),
];

// Former names.
#[doc(hidden)]
pub use self::{MAX_CI_RUNS as IN_THE_GATE, MUTATIONS as BITES, Mutation as Bite};
