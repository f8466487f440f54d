//! The switch of the assertions in the modules named `invariants`.

use crate::{mirror::mutant, planted};

/// False in a release build. Also false while a bug is injected: a mutation test must show that the simulator notices
/// the harm itself.
pub(crate) fn are_checked() -> bool {
    cfg!(debug_assertions) && !planted::is_any_active() && !mutant::is_any_active()
}
