//! How a standby that does not stream joins the primary (R55).

use std::time::Duration;

use super::{
    Record, Replica,
    wal::{History, Lsn, Position},
};

/// Longer than the interval at which a standby looks for more WAL.
const SETTLED: Duration = Duration::from_secs(2);
/// A recovery that neither ends nor advances for this long needs WAL that it will not get.
pub(crate) const STALLED: Duration = Duration::from_secs(60);

/// The primary, as a standby sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upstream {
    pub history: History,
    /// The start of its oldest WAL segment.
    pub oldest: Lsn,
    /// `pg_rewind` reads the timeline from the last checkpoint.
    pub checkpoint_timeline: u32,
}

/// The state of the standby's recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovery {
    pub replayed: Lsn,
    /// How long the replay has not advanced.
    pub unchanged: Duration,
    /// It is configured to stream from this term's primary.
    pub follows: bool,
    /// It has a `restore_command` that has not been tried for the missing WAL.
    pub has_untried_archive: bool,
    /// Each attempt keeps WAL, so repeating it would fill the disk. A base backup also needs no free connection.
    pub has_failed_rewind: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Wait(&'static str),
    Follow,
    /// Read the missing WAL from the archive.
    Restore,
    /// Undo the WAL after this position.
    Rewind(Position),
    Rebuild(String),
    /// Change nothing until the operator has decided.
    Ask(String),
}

impl Step {
    /// Whether it stops PostgreSQL, so that it has to wait for the end of a maintenance.
    #[must_use]
    pub fn is_disruptive(&self) -> bool {
        matches!(self, Self::Restore | Self::Rewind(_) | Self::Rebuild(_))
    }
}

/// The next step. The primary holds every commit that the record knows of, so nothing else protects the replica.
#[must_use]
pub fn next(record: &Record, replica: &Replica, recovery: Recovery, upstream: &Upstream) -> Step {
    let primary = &upstream.history;
    let is_this_term = record.timeline.is_none_or(|timeline| timeline == primary.end.timeline);
    if !is_this_term || record.position.is_some_and(|position| !primary.contains(position)) {
        return Step::Wait("the primary's history is not the recorded one");
    }
    if let Some(position) = only_here(record, replica, primary) {
        let lacks = if replica.has_forgotten_commits(record) { "may lack" } else { "lacks" };
        return Step::Ask(format!(
            "split brain: it has acknowledged commits up to {position}, which {} {lacks} (TSK-1967)",
            record.primary
        ));
    }
    // The standbys of an adopted database have no origin either, but they have its system identifier.
    if replica.has_data
        && replica.origin.is_none()
        && record.system.is_some_and(|it| replica.system != Some(it))
    {
        return Step::Ask(
            "it has another database, which `tasuki postgresql rebuild` replaces (TSK-1965)".to_owned(),
        );
    }
    if !replica.belongs_to(record) {
        return Step::Rebuild("it has no copy of this database".to_owned());
    }
    match &replica.history {
        None if recovery.unchanged >= STALLED => Step::Rebuild("its recovery cannot finish".to_owned()),
        None => Step::Wait("recovering"),
        Some(_) if replica.is_replaying => Step::Wait("behind"),
        Some(own) => compare(own, recovery, upstream),
    }
}

/// The end of the acknowledged commits that the replica has, unless the primary is known to have them too.
fn only_here(record: &Record, replica: &Replica, primary: &History) -> Option<Position> {
    let position = replica.acknowledged.filter(|_| replica.has_data)?;
    // The operator has accepted this loss, or has promoted it by hand.
    if replica.origin.is_none() || replica.origin == record.replaces {
        return None;
    }
    let agrees =
        |own: &History| own.end.timeline < position.timeline || primary.agrees_with(own, position.timeline);
    let is_shared = replica.belongs_to(record)
        && !replica.has_forgotten_commits(record)
        && primary.contains(position)
        && replica.history.as_ref().is_none_or(agrees);
    (!is_shared).then_some(position)
}

/// For a replica that has replayed all its WAL.
fn compare(own: &History, recovery: Recovery, upstream: &Upstream) -> Step {
    let (primary, timeline) = (&upstream.history, own.end.timeline);
    let Some(fork) = primary.end_of(timeline).filter(|_| primary.agrees_with(own, timeline)) else {
        return Step::Rebuild(format!("its timeline {timeline} is not in the primary's history"));
    };
    // One that follows may be ahead of the primary's answer. But it passes the end of an earlier timeline only by mistake:
    // PostgreSQL reads that timeline's segments from the archive until the next one's first segment is there.
    let has_diverged = recovery.replayed > fork && (!recovery.follows || timeline < primary.end.timeline);
    if has_diverged && timeline == primary.end.timeline {
        return Step::Rebuild("it is ahead of the primary on the same timeline".to_owned());
    }
    let lacks_wal = own.end.lsn.min(fork) < upstream.oldest;
    if lacks_wal && !recovery.has_untried_archive {
        return Step::Rebuild("the primary no longer has the WAL that it needs".to_owned());
    }
    if has_diverged && recovery.has_failed_rewind {
        return Step::Rebuild("its rewind has failed".to_owned());
    }
    if has_diverged {
        return match upstream.checkpoint_timeline == primary.end.timeline {
            true => Step::Rewind(Position { timeline, lsn: fork }),
            false => Step::Wait("waiting for the primary's checkpoint"),
        };
    }
    if lacks_wal {
        Step::Restore
    } else if !recovery.follows && own.end.lsn > fork && recovery.unchanged < SETTLED {
        // Either the rest is half a record, or its replay will pass the fork.
        Step::Wait("behind")
    } else {
        Step::Follow
    }
}
