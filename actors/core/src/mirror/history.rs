//! The data generations of a replica, which show whether it is ahead of another, behind it, or diverged.

use serde::{Deserialize, Serialize};

use crate::ids::{Generation, ServerName};

/// The most steps in a history. Older ones are dropped.
pub const STEPS_LIMIT: usize = 16;

/// The start of a generation, from which one server's writes are no longer on every replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryStep {
    pub generation: Generation,
    /// The server whose replica continued.
    pub by: ServerName,
}

/// A replica's generations, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History(pub Vec<HistoryStep>);

/// The relation of one history to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryRelation {
    Same,
    Ahead,
    Behind,
    /// Each has a generation that the other lacks.
    Diverged,
}

impl History {
    /// The latest generation.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.0.last().map(|step| step.generation).unwrap_or_default()
    }

    /// Appends a generation: the replica continues without another one.
    pub fn step(&mut self, generation: Generation, by: &ServerName) {
        self.0.push(HistoryStep { generation, by: by.clone() });
        let surplus = self.0.len().saturating_sub(STEPS_LIMIT);
        self.0.drain(..surplus);
    }

    /// Whether `other` ends so long ago that this history has dropped its last generation. Such histories compare as
    /// diverged, although `other` may only be behind.
    #[doc(hidden)]
    #[must_use]
    pub fn has_outlived(&self, other: &Self) -> bool {
        self.0.len() == STEPS_LIMIT && self.0.iter().all(|step| step.generation > other.generation())
    }

    /// Compares two histories. An empty one is that of an unused replica. Only generation numbers are
    /// compared: they come from one registry, and two in-sync replicas may have recorded different servers
    /// for the last.
    #[must_use]
    pub fn compare(&self, other: &Self) -> HistoryRelation {
        let has = |history: &Self, generation: Generation| {
            history.0.iter().any(|step| step.generation == generation)
        };
        let last = |history: &Self| history.0.last().map(|step| step.generation);
        match (last(self), last(other)) {
            (None, None) => HistoryRelation::Same,
            (Some(_), None) => HistoryRelation::Ahead,
            (None, Some(_)) => HistoryRelation::Behind,
            (Some(own), Some(theirs)) if own == theirs => HistoryRelation::Same,
            (Some(_), Some(theirs)) if has(self, theirs) => HistoryRelation::Ahead,
            (Some(own), Some(_)) if has(other, own) => HistoryRelation::Behind,
            _ => HistoryRelation::Diverged,
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::HistoryRelation as Compared;

#[cfg(test)]
mod tests {
    use super::*;

    fn history(steps: &[(u64, &str)]) -> History {
        let mut history = History::default();
        for (generation, by) in steps {
            history.step(Generation(*generation), &ServerName::from(*by));
        }
        history
    }

    #[test]
    fn the_one_with_the_steps_of_the_other_is_ahead() {
        let (old, new) = (history(&[(1, "kiki")]), history(&[(1, "kiki"), (2, "lala")]));
        assert_eq!(old.compare(&new), HistoryRelation::Behind);
        assert_eq!(new.compare(&old), HistoryRelation::Ahead);
        assert_eq!(new.compare(&new.clone()), HistoryRelation::Same);
        assert_eq!(history(&[]).compare(&old), HistoryRelation::Behind);
    }

    #[test]
    fn two_that_each_went_alone_are_diverged() {
        let (one, other) = (history(&[(1, "kiki"), (2, "kiki")]), history(&[(1, "kiki"), (3, "lala")]));
        assert_eq!(one.compare(&other), HistoryRelation::Diverged);
        assert_eq!(other.compare(&one), HistoryRelation::Diverged);
    }
}
