//! Predicts whether a flush will follow a write, so that the flush can start with the write.

/// Consecutive write-flush pairs after which the next flush is predicted. That wastes at most one flush per
/// run.
const MIN_STREAK: u32 = 8;

/// The client's recent pattern.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlushPredictor {
    /// Writes since the last flush.
    writes: u32,
    /// Consecutive flushes that followed exactly one write.
    streak: u32,
}

impl FlushPredictor {
    /// Records a write, and predicts whether a flush comes next, as with a database's log that one client
    /// writes.
    #[must_use]
    pub fn wrote(self) -> (Self, bool) {
        let writes = self.writes.saturating_add(1);
        let row = if writes == 1 { self.streak } else { 0 };
        (Self { writes, streak: row }, row >= MIN_STREAK)
    }

    /// Whether a flush was predicted after the last write, and nothing has come since.
    #[must_use]
    pub fn waits(self) -> bool {
        self.writes == 1 && self.streak >= MIN_STREAK
    }

    /// Records a flush.
    #[must_use]
    pub fn flushed(self) -> Self {
        let row = if self.writes == 1 { self.streak.saturating_add(1).min(MIN_STREAK) } else { 0 };
        Self { writes: 0, streak: row }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Capitalises the writes after which a flush is predicted: `w` is a write, `f` a flush.
    fn expected(pattern: &str) -> String {
        let mut habit = FlushPredictor::default();
        pattern
            .chars()
            .map(|what| match what {
                'f' => {
                    habit = habit.flushed();
                    'f'
                }
                _ => {
                    let (next, follows) = habit.wrote();
                    habit = next;
                    if follows { 'W' } else { 'w' }
                }
            })
            .collect()
    }

    #[test]
    fn one_write_and_one_flush_after_the_other_become_a_habit() {
        assert_eq!(expected("wfwfwfwfwfwfwfwfwfwf"), "wfwfwfwfwfwfwfwfWfWf");
    }

    #[test]
    fn a_second_write_or_a_flush_of_nothing_ends_it() {
        let row = "wfwfwfwfwfwfwfwf";
        assert_eq!(expected(&format!("{row}wwfwf")), format!("{row}Wwfwf"));
        assert_eq!(expected(&format!("{row}ffwf")), format!("{row}ffwf"));
    }

    #[test]
    fn non_flushing_and_concurrent_writers_have_no_flush_pattern() {
        assert_eq!(expected("wwwwwwwwwwwwwwwwwwww"), "wwwwwwwwwwwwwwwwwwww");
        assert_eq!(expected(&"wwffwwff".repeat(8)), "wwffwwff".repeat(8));
    }
}
