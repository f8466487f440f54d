//! Rewords the reasons that an older node has sent as stored sentences.

use crate::{
    events::{Event, Placement},
    wording::Wording,
};

/// A stored reason as `check --json` prints it.
#[must_use]
pub fn for_check(stored: &str, placement: Placement) -> String {
    Event::from_stored_reason(stored).worded_in_the_past(placement, Wording::Check)
}
