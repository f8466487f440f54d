//! Fault profiles: a random mix of all faults, or scripts that target one safety rule.

use tasuki_core::config::TieBreak;

use super::{rng::SeededRng, scripts};

/// The kind of faults in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// Single faults of all kinds.
    Mixed,
    /// Leaders that are cut off before they hold a lease (R3).
    Deposed,
    /// Leaders that get no replies (R1, R11).
    Unanswered,
    /// Clocks with the maximum drift, and clocks that stop (R9, R38).
    Clocks,
    /// Servers that reappear just as they are declared dead (R4).
    Judged,
    /// Machines that reboot before their absence is detected (R5).
    Restarts,
    /// Servers that leave while a resource does not stop (R7).
    Farewells,
    /// Disks, group actors or large packets that hang while everything else works (R8).
    Behind,
    /// Messages that arrive very late (R13).
    Late,
    /// Operators that move groups constantly (R12, R13).
    Moves,
    /// Two servers: one claims the tie-break while the other returns (R16).
    Claims,
    /// Two servers: the record is lost, or another cluster's (R17, R24).
    Record,
    /// Servers leave and return, are removed and added, and lose their stores (R15, R22, R23).
    Members,
    /// Power loss just after an acknowledgement (R23).
    Forgets,
    /// Two servers: one is restored from an older backup (R17, R23).
    Restored,
    /// Two servers with fences: one boots alone (R19).
    Fences,
    /// Two servers with the unsafe ping tie-break: links are unplugged at one end.
    Pulls,
    /// One direction of one protocol is cut at a server (R8).
    OneWay,
    /// The cluster's timing changes at run time (R9).
    Retimed,
    /// Leaders that fail while the log is idle and leases come from quorum checks (R2a, R11).
    QuorumChecks,
    /// `detect` changes while servers are cut off and nodes restart (R9).
    DetectChanges,
    /// Guards crash on machines with watchdogs, while `detect` changes (R9, R10).
    Watchdogs,
    /// Leases expire while resources cannot be stopped (R42).
    Leftovers,
    /// Resources that cannot be stopped and guards that crash, among the ordinary faults (R10, R42).
    Agents,
    /// Disturbances that are no failures, through which every resource must survive (R43, R45).
    RideThrough,
    /// Groups that are revoked from isolated servers, and exempt ones, among the ordinary faults (R43 to R45).
    Isolation,
    /// Maintenance, restarts, renames and drills while the group's owner fails, among the ordinary faults.
    Operations,
    /// The same operations in a healthy cluster, where each must have exactly its intended effect.
    Routine,
}

pub const PROFILES: [(&str, Profile); 28] = [
    ("mixed", Profile::Mixed),
    ("deposed", Profile::Deposed),
    ("unanswered", Profile::Unanswered),
    ("clocks", Profile::Clocks),
    ("judged", Profile::Judged),
    ("restarts", Profile::Restarts),
    ("farewells", Profile::Farewells),
    ("behind", Profile::Behind),
    ("late", Profile::Late),
    ("moves", Profile::Moves),
    ("claims", Profile::Claims),
    ("record", Profile::Record),
    ("members", Profile::Members),
    ("forgets", Profile::Forgets),
    ("restored", Profile::Restored),
    ("fences", Profile::Fences),
    ("pulls", Profile::Pulls),
    ("one-way", Profile::OneWay),
    ("retimed", Profile::Retimed),
    ("quorum-checks", Profile::QuorumChecks),
    ("detect-changes", Profile::DetectChanges),
    ("watchdogs", Profile::Watchdogs),
    ("leftovers", Profile::Leftovers),
    ("agents", Profile::Agents),
    ("ride-through", Profile::RideThrough),
    ("isolation", Profile::Isolation),
    ("operations", Profile::Operations),
    ("routine", Profile::Routine),
];

impl Profile {
    /// The profile of this name; `any` is one that the seed chooses among those that fit.
    #[must_use]
    pub fn named(name: &str, seed: u64, servers: usize, tie_break: &TieBreak) -> Option<Self> {
        if name == "any" {
            let fitting: Vec<Self> = (PROFILES.iter().map(|(_, profile)| *profile))
                .filter(|profile| scripts::fits(*profile, servers, tie_break))
                .collect();
            return SeededRng::new(seed ^ 0x0f17).pick(&fitting).copied();
        }
        PROFILES.iter().find(|(known, _)| *known == name).map(|(_, profile)| *profile)
    }

    /// Whether random faults are injected between the scripts. They would disturb scripts that need a quiet
    /// cluster, and exceed the guarantees of the unsafe ping tie-break.
    #[must_use]
    pub fn has_others(self) -> bool {
        !matches!(
            self,
            Self::Unanswered
                | Self::Clocks
                | Self::Late
                | Self::Pulls
                | Self::Restored
                | Self::OneWay
                | Self::Retimed
                | Self::Leftovers
                | Self::RideThrough
                | Self::Routine
        )
    }

    /// Whether its scripts are timed for a `detect` of one second, and would miss their moment with another.
    #[must_use]
    pub fn needs_fixed_detect(self) -> bool {
        matches!(self, Self::Deposed | Self::Clocks | Self::Judged | Self::Claims | Self::Leftovers)
    }

    /// Whether its scripts need a guard that kills at lease expiry: a frozen resource is no leftover, and `deposed`
    /// runs below the level of isolation.
    #[must_use]
    pub fn needs_stop(self) -> bool {
        matches!(self, Self::Deposed | Self::Leftovers)
    }
}
