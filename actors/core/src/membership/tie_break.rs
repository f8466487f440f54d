//! The two-node tie-break: one durable record that changes only by compare-and-swap and never expires (R14 to
//! R17).
//!
//! ```text
//!            {A, B} committed on both (release)
//!  Sole(A) ------------------------------------> Pair(A, B) --claim by B--> Sole(B)
//!     ^  \______ claim by A: Sole(A), n + 1             |
//!     |                                                  | a membership change begins (narrow)
//!     +--------------------------------------------------+
//!  Majority: three or more voters; no claim is allowed
//! ```
//!
//! While the record is `Pair` at `n`, every commit needs both servers, so each log has every committed entry.
//! The survivor swaps it to `Sole` at `n + 1`, and from then on is part of every quorum.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Lineage, RaftId},
    planted::{self, Planted},
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The cluster ID; a record with another one is refused (R17, R24).
    pub lineage: Lineage,
    /// Increases with each membership change; the membership entries carry the same number.
    pub number: u64,
    pub mode: Mode,
}

/// Which servers may continue alone. They are named by Raft id, which is new for each new data store (R23).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// None: a majority of three or more voters decides.
    Majority,
    /// Either of the two, by claiming.
    Pair(RaftId, RaftId),
    /// Only this one.
    Sole(RaftId),
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Majority => f.write_str("a majority decides"),
            Self::Pair(a, b) => write!(f, "stores {a} and {b} may claim"),
            Self::Sole(a) => write!(f, "store {a} alone"),
        }
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "number {}: {}", self.number, self.mode)
    }
}

/// The last membership entry in a server's own durable log, committed or not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnLog {
    pub lineage: Lineage,
    pub me: RaftId,
    /// The number in the membership entry.
    pub number: u64,
    /// The voters; two sets during a change.
    pub configs: Vec<BTreeSet<RaftId>>,
}

/// Why a server may not continue alone.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// R17: the record was never created, or is lost. This never means "unclaimed".
    #[error("there is no tie-break record")]
    Blank,
    /// R24.
    #[error("the tie-break record belongs to another cluster, or has another cluster ID")]
    Foreign,
    /// There are three or more voters.
    #[error("a majority of the voters decides, not the tie-break")]
    MajorityDecides,
    /// The other server has claimed.
    #[error("the other server (Raft id {0}) continues alone")]
    Taken(RaftId),
    #[error("this server's Raft id is not named by the tie-break record")]
    NotNamed,
    /// R17: the record or the log is stale.
    #[error("the tie-break record has number {record}, this server's log {log}")]
    OtherNumber { record: u64, log: u64 },
    /// R15: no claim is allowed during a membership change.
    #[error("a change of voters is under way")]
    ChangeUnderWay,
}

/// The record to swap in, in order to continue alone. If the record is already ours it is returned unchanged,
/// and only the log must follow (a crash after the swap, R16).
///
/// # Errors
/// Why this server may not claim.
pub fn claim(record: Option<&Record>, own: &OwnLog) -> Result<Record, Refusal> {
    if record.is_none() && planted::is(Planted::BlankIsFree) {
        let number = own.number + 1;
        return Ok(Record { lineage: own.lineage.clone(), number, mode: Mode::Sole(own.me) });
    }
    let record = own_cluster_record(record, own)?;
    match record.mode {
        Mode::Majority => Err(Refusal::MajorityDecides),
        Mode::Sole(other) if other != own.me && planted::is(Planted::ExpiringRecord) => {
            Ok(Record { number: record.number + 1, mode: Mode::Sole(own.me), ..record.clone() })
        }
        Mode::Sole(other) if other != own.me => Err(Refusal::Taken(other)),
        Mode::Sole(_) if own.number < record.number => Ok(record.clone()),
        Mode::Sole(_) => Ok(Record { number: own.number + 1, ..record.clone() }),
        Mode::Pair(a, b) => {
            if own.me != a && own.me != b {
                return Err(Refusal::NotNamed);
            }
            if own.number != record.number && !planted::is(Planted::AnyNumber) {
                return Err(Refusal::OtherNumber { record: record.number, log: own.number });
            }
            if own.configs != [BTreeSet::from([a, b])] && !planted::is(Planted::ClaimInChange) {
                return Err(Refusal::ChangeUnderWay);
            }
            Ok(Record { number: record.number + 1, mode: Mode::Sole(own.me), ..record.clone() })
        }
    }
}

/// Whether a starting server may take part in elections: it is in every quorum that the record allows, or a
/// majority decides and its log is not older (R15).
///
/// # Errors
/// Why it stays on hold.
pub fn may_elect(record: Option<&Record>, own: &OwnLog) -> Result<(), Refusal> {
    let record = own_cluster_record(record, own)?;
    let other_number = Refusal::OtherNumber { record: record.number, log: own.number };
    match record.mode {
        Mode::Majority if own.number >= record.number => Ok(()),
        Mode::Pair(a, b) if own.me != a && own.me != b => Err(Refusal::NotNamed),
        Mode::Pair(..) if own.number == record.number || planted::is(Planted::AnyNumber) => Ok(()),
        Mode::Majority | Mode::Pair(..) => Err(other_number),
        Mode::Sole(other) if other != own.me => Err(Refusal::Taken(other)),
        Mode::Sole(_) => Ok(()),
    }
}

fn own_cluster_record<'a>(record: Option<&'a Record>, own: &OwnLog) -> Result<&'a Record, Refusal> {
    let record = record.ok_or(Refusal::Blank)?;
    let ours = record.lineage == own.lineage || planted::is(Planted::AnyLineage);
    if ours { Ok(record) } else { Err(Refusal::Foreign) }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn record(number: u64, mode: Mode) -> Record {
        Record { lineage: Lineage::from("one"), number, mode }
    }

    fn own(me: u64, number: u64, configs: &[&[u64]]) -> OwnLog {
        let set = |ids: &&[u64]| ids.iter().map(|id| RaftId(*id)).collect();
        let configs = configs.iter().map(set).collect();
        OwnLog { lineage: Lineage::from("one"), me: RaftId(me), number, configs }
    }

    const PAIR: Mode = Mode::Pair(RaftId(1), RaftId(2));

    #[test]
    fn r14_of_two_claims_only_the_first_succeeds() {
        let before = record(3, PAIR);
        let after = claim(Some(&before), &own(1, 3, &[&[1, 2]])).unwrap();
        assert_eq!(after, record(4, Mode::Sole(RaftId(1))));
        assert_eq!(claim(Some(&after), &own(2, 3, &[&[1, 2]])), Err(Refusal::Taken(RaftId(1))));
    }

    #[test]
    fn r16_a_crash_after_the_swap_is_finished_and_a_later_claim_is_a_new_one() {
        let mine = record(4, Mode::Sole(RaftId(1)));
        assert_eq!(claim(Some(&mine), &own(1, 3, &[&[1, 2]])), Ok(mine.clone()));
        assert_eq!(claim(Some(&mine), &own(1, 4, &[&[1], &[1, 2]])).unwrap().number, 5);
    }

    #[test]
    fn r17_blank_foreign_and_older_records_are_refusals() {
        let log = own(1, 3, &[&[1, 2]]);
        assert_eq!(claim(None, &log), Err(Refusal::Blank));
        let foreign = Record { lineage: Lineage::from("other"), ..record(3, PAIR) };
        assert_eq!(claim(Some(&foreign), &log), Err(Refusal::Foreign));
        let older = Refusal::OtherNumber { record: 2, log: 3 };
        assert_eq!(claim(Some(&record(2, PAIR)), &log), Err(older));
        assert_eq!(claim(Some(&record(3, PAIR)), &own(7, 3, &[&[1, 2]])), Err(Refusal::NotNamed));
    }

    #[test]
    fn r15_no_server_claims_while_the_voters_change() {
        let refused = claim(Some(&record(3, PAIR)), &own(1, 3, &[&[1, 2], &[1, 2, 3]]));
        assert_eq!(refused, Err(Refusal::ChangeUnderWay));
        assert_eq!(
            claim(Some(&record(3, Mode::Majority)), &own(1, 3, &[&[1, 2, 3]])),
            Err(Refusal::MajorityDecides)
        );
    }

    #[test]
    fn r15_only_whom_the_record_names_takes_part_in_elections() {
        let sole = record(4, Mode::Sole(RaftId(1)));
        assert_eq!(may_elect(Some(&sole), &own(1, 3, &[&[1, 2]])), Ok(()));
        assert_eq!(may_elect(Some(&sole), &own(2, 3, &[&[1, 2]])), Err(Refusal::Taken(RaftId(1))));
        assert_eq!(may_elect(Some(&record(3, PAIR)), &own(2, 3, &[&[1, 2]])), Ok(()));
        assert!(may_elect(Some(&record(5, PAIR)), &own(2, 3, &[&[1, 2]])).is_err());
        assert_eq!(may_elect(None, &own(2, 3, &[&[1, 2]])), Err(Refusal::Blank));
    }
}
