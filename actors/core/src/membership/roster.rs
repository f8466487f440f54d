//! Plans the leader's next step in reconciling the voter set with the tie-break record (R15, R17, R20).
//!
//! The record names only servers that are in every quorum. Before the voters change away from a pair, it is
//! therefore narrowed to the leader or set to `Majority`. It is widened to a pair only after both servers
//! have that membership entry. Between reading and writing the record, the leader commits its intent to the
//! registry, which a deposed leader cannot do.
//!
//! Every write has a higher number than the record it replaces, and a registry note that is at least as new.
//! While the last note's number is above the record's, an earlier leader's write may still be in flight, and
//! the voters do not change.

use std::collections::BTreeSet;

use super::tie_break::{Mode, Record};
use crate::{
    config::TieBreak,
    ids::{Lineage, RaftId},
    planted::{self, Planted},
    registry::{Command, State, fencing::TieBreakNote},
};

/// The result of reading the record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordReading {
    /// Not read since this server became the leader.
    NotRead,
    /// Unreachable or unusable, with the reason.
    Unknown(String),
    Read(Option<Record>),
}

#[derive(Clone, Debug)]
pub struct Input<'a> {
    /// This server, the leader.
    pub me: RaftId,
    /// The registry's cluster ID.
    pub lineage: &'a Lineage,
    /// The voters in the last membership entry; two sets during a change.
    pub configs: &'a [BTreeSet<RaftId>],
    /// The number of that entry.
    pub number: u64,
    /// Whether that entry is committed.
    pub committed: bool,
    /// The desired voters.
    pub wanted: &'a BTreeSet<RaftId>,
    /// Where the record is stored; `None` if the tie-break keeps no record.
    pub place: Option<&'a str>,
    pub found: &'a RecordReading,
    /// The last committed note about the record.
    pub note: Option<&'a TieBreakNote>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Change the voters. An unchanged set only gets the new number.
    Vote {
        voters: BTreeSet<RaftId>,
        /// The number of the new membership.
        number: u64,
    },
    Read,
    /// Commit the note, then compare-and-swap the record.
    Write {
        from: Option<Record>,
        to: Record,
    },
    /// Commit a note of the record's value.
    Note {
        record: Record,
        /// The record exists in its store.
        made: bool,
    },
    /// Transfer leadership: the record names another voter, and only that one may change it.
    HandOver(RaftId),
}

/// A problem that an operator must fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TieBreakProblem {
    /// R17: the record once existed. It is not recreated automatically.
    #[error("the tie-break record is missing from its store ({0}); it is not recreated automatically")]
    Lost(String),
    /// R24.
    #[error("the tie-break record at {0} belongs to another cluster, or has another cluster ID")]
    Foreign(String),
    /// The record lets a non-voter continue alone.
    #[error("the tie-break record names Raft id {0}, which is not a voter here")]
    Taken(RaftId),
    /// The record cannot be read.
    #[error("{0}")]
    Unknown(String),
}

/// Chooses the next step; `None` if there is nothing to do now.
///
/// # Errors
/// The problem that blocks the step.
pub fn next_step(input: &Input<'_>) -> Result<Option<Step>, TieBreakProblem> {
    let Some(last) = input.configs.last() else { return Ok(None) };
    // A leader that the change removes first transfers leadership, as a leaving one does.
    if !input.committed || !last.contains(&input.me) {
        return Ok(None);
    }
    let changing = input.configs.len() > 1;
    let due = input.wanted.contains(&input.me) && (changing || input.wanted != last);
    match input.place {
        None => Ok(without_record(input, last, due)),
        Some(location) => with_record(input, location, last, due, changing),
    }
}

/// R17: the note that gives up a [lost](TieBreakProblem::Lost) record, if its witness has joined again since the last
/// note. The new witness then counts as another store, so both servers outnumber the old record before it gets one.
#[must_use]
pub fn abandonment(state: &State) -> Option<Command> {
    let TieBreak::Witness { witness } = &state.settings.as_ref()?.value.votes.tie_break else { return None };
    // Only a join changes the presence of a witness without a vote.
    let joined = state.servers.get(witness)?.presence.as_ref()?.modified;
    let note = state.tie_break.as_ref().filter(|note| note.modified < joined)?;
    Some(Command::NoteTieBreak {
        record: note.value.record.clone(),
        made: false,
        place: format!("former witness {witness}"),
    })
}

/// A number above all that were ever written.
fn next_number(input: &Input<'_>, record: Option<&Record>) -> u64 {
    let noted = input.note.map_or(0, |note| note.record.number);
    input.number.max(noted).max(record.map_or(0, |record| record.number)) + 1
}

fn vote(input: &Input<'_>, voters: &BTreeSet<RaftId>, record: Option<&Record>) -> Step {
    Step::Vote { voters: voters.clone(), number: next_number(input, record) }
}

/// Whether a record in a previous store still lets one of the pair claim. That ends once both logs have a
/// higher number.
fn claimable_elsewhere(input: &Input<'_>) -> bool {
    let pair = |note: &&TieBreakNote| matches!(note.record.mode, Mode::Pair(..));
    input.note.filter(pair).is_some_and(|note| note.record.number >= input.number)
}

fn without_record(input: &Input<'_>, last: &BTreeSet<RaftId>, due: bool) -> Option<Step> {
    if let Some(note) = input.note.filter(|note| !note.place.is_empty()) {
        if claimable_elsewhere(input) {
            return Some(vote(input, last, None));
        }
        let number = input.number.max(note.record.number);
        let record = Record { lineage: input.lineage.clone(), number, mode: Mode::Majority };
        return Some(Step::Note { record, made: false });
    }
    due.then(|| vote(input, input.wanted, None))
}

fn with_record(
    input: &Input<'_>,
    location: &str,
    last: &BTreeSet<RaftId>,
    due: bool,
    changing: bool,
) -> Result<Option<Step>, TieBreakProblem> {
    let here = input.note.filter(|note| note.place == location);
    let record = match input.found {
        RecordReading::NotRead => return Ok(Some(Step::Read)),
        RecordReading::Unknown(why) => return Err(TieBreakProblem::Unknown(why.clone())),
        RecordReading::Read(record) => record.as_ref(),
    };
    let Some(record) = record else {
        if here.is_some_and(|note| note.made) {
            return Err(TieBreakProblem::Lost(location.to_owned()));
        }
        return Ok(Some(create_record(input, last, here.is_none(), due, changing)));
    };
    if record.lineage != *input.lineage {
        return Err(TieBreakProblem::Foreign(location.to_owned()));
    }
    if let Mode::Sole(other) = record.mode
        && other != input.me
    {
        // R15: the sole owner may continue alone at any moment, so no other server may change its record.
        let votes = input.configs.iter().all(|config| config.contains(&other));
        return if votes { Ok(Some(Step::HandOver(other))) } else { Err(TieBreakProblem::Taken(other)) };
    }
    if here.is_none() && claimable_elsewhere(input) {
        return Ok(Some(vote(input, last, Some(record))));
    }
    let settled = input.note.is_none_or(|note| record.number >= note.record.number);
    if due {
        let more_than_two = input.configs.iter().any(|config| config.len() > 2) || input.wanted.len() > 2;
        let mode = if more_than_two { Mode::Majority } else { Mode::Sole(input.me) };
        if planted::is(Planted::ClaimInChange) {
            return Ok(Some(vote(input, input.wanted, Some(record))));
        }
        if settled && record.mode == mode {
            return Ok(Some(vote(input, input.wanted, Some(record))));
        }
        let number = next_number(&Input { number: 0, ..input.clone() }, Some(record));
        return Ok(Some(write(input, Some(record), number, mode)));
    }
    if settled && matches_voters(record, last, input.number) {
        let note = TieBreakNote { record: record.clone(), made: true, place: location.to_owned() };
        let known = here == Some(&note);
        return Ok((!known).then(|| Step::Note { record: record.clone(), made: true }));
    }
    Ok(Some(sync_record(input, last, record)))
}

/// The step when this store has never had a record.
fn create_record(input: &Input<'_>, last: &BTreeSet<RaftId>, moved: bool, due: bool, changing: bool) -> Step {
    let noted = input.note.map_or(0, |note| note.record.number);
    if changing && due {
        return vote(input, input.wanted, None);
    }
    if changing || input.number == 0 || input.number < noted || moved && claimable_elsewhere(input) {
        return vote(input, last, None);
    }
    write(input, None, input.number, mode_of(last))
}

/// Updates the record after a claim or a change of voters.
fn sync_record(input: &Input<'_>, last: &BTreeSet<RaftId>, record: &Record) -> Step {
    let noted = input.note.map_or(0, |note| note.record.number);
    let mode = mode_of(last);
    match mode {
        // R15: only with the number of the entry that both servers have.
        Mode::Pair(..) if input.number > record.number && input.number >= noted => {
            write(input, Some(record), input.number, mode)
        }
        Mode::Pair(..) => vote(input, last, Some(record)),
        Mode::Sole(_) | Mode::Majority => {
            write(input, Some(record), input.number.max(noted).max(record.number + 1), mode)
        }
    }
}

fn write(input: &Input<'_>, from: Option<&Record>, number: u64, mode: Mode) -> Step {
    let to = Record { lineage: input.lineage.clone(), number, mode };
    Step::Write { from: from.cloned(), to }
}

/// The record's mode for a stable set of voters.
fn mode_of(voters: &BTreeSet<RaftId>) -> Mode {
    let mut ids = voters.iter();
    match (ids.next(), ids.next(), ids.next()) {
        (Some(only), None, None) => Mode::Sole(*only),
        (Some(a), Some(b), None) => Mode::Pair(*a, *b),
        _ => Mode::Majority,
    }
}

fn matches_voters(record: &Record, voters: &BTreeSet<RaftId>, number: u64) -> bool {
    let wanted = mode_of(voters);
    match (record.mode, wanted) {
        (Mode::Pair(a, b), Mode::Pair(..)) => BTreeSet::from([a, b]) == *voters && record.number == number,
        (mode, wanted) => mode == wanted,
    }
}

// Former names.
#[doc(hidden)]
pub use self::{RecordReading as Found, TieBreakProblem as Trouble};

#[cfg(test)]
#[path = "roster/tests.rs"]
mod tests;
