//! Predicts whether a flush will follow a write, so that the flush can start with the write.

/// The score saturates here.
const MAX_SCORE: u8 = 8;
/// The score from which a flush is predicted. A hit adds one and a miss takes two, so predictions continue only while
/// two in three are right.
const MIN_SCORE: u8 = 4;

/// The client's recent pattern.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlushPredictor {
    /// Writes since the last flush.
    writes: u32,
    /// How often a flush has recently followed exactly one write, as it does in a database's log.
    score: u8,
}

impl FlushPredictor {
    /// Records a write, and predicts whether a flush comes next.
    #[must_use]
    pub fn wrote(self) -> (Self, bool) {
        let writes = self.writes.saturating_add(1);
        let score = if writes == 2 { self.score.saturating_sub(2) } else { self.score };
        (Self { writes, score }, writes == 1 && score >= MIN_SCORE)
    }

    /// Records a flush.
    #[must_use]
    pub fn flushed(self) -> Self {
        Self { writes: 0, score: (self.score + u8::from(self.writes == 1)).min(MAX_SCORE) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For each `w`, whether a flush (`f`) is predicted: `W` if so.
    fn predictions(requests: &str) -> String {
        let mut predictor = FlushPredictor::default();
        let predict = |request| {
            let (next, predicted) =
                if request == 'w' { predictor.wrote() } else { (predictor.flushed(), false) };
            predictor = next;
            if predicted { 'W' } else { request }
        };
        requests.chars().map(predict).collect()
    }

    #[test]
    fn a_log_is_predicted_and_one_burst_does_not_end_that() {
        assert_eq!(predictions("wfwfwfwfwfwfwfwwwwfwf"), "wfwfwfwfWfWfWfWwwwfWf");
    }

    #[test]
    fn predictions_end_when_they_miss() {
        assert_eq!(predictions("wfwfwfwfwwfwfwwfwfwwfwf"), "wfwfwfwfWwfwfwwfwfwwfwf");
    }
}
