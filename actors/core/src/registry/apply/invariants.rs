//! What every command preserves, whatever its arguments. Debug builds, and so the simulator, check it at each write.

use crate::{
    invariants,
    registry::{mirror::Volume, state::Ownership},
};

pub(super) fn check_ownership(before: &Ownership, after: &Ownership) {
    if !invariants::are_checked() {
        return;
    }
    assert!(after.epoch >= before.epoch, "R13: the epoch fell: {before:?}, then {after:?}");
    if after.owner.is_some() && after.owner != before.owner {
        assert!(before.owner.is_none(), "R13: the owner was replaced: {before:?}, then {after:?}");
        // Only the server that may still run an exempt group continues in its old epoch (R44).
        let is_resumed = before.retained_on() == after.owner.as_ref();
        assert!(after.epoch > before.epoch || is_resumed, "R13: a new owner in an old epoch: {after:?}");
    }
}

pub(super) fn check_volume(before: &Volume, after: &Volume) {
    if !invariants::are_checked() {
        return;
    }
    let has_fallen = after.epoch < before.epoch || after.generation < before.generation;
    assert!(!has_fallen, "R25: the epoch or the generation fell: {before:?}, then {after:?}");
    if !before.good.is_subset(&after.good) {
        assert!(!after.good.is_empty(), "R25: the last up-to-date replica was outdated: {before:?}");
        assert!(after.generation > before.generation, "R25: outdated in its own generation: {after:?}");
    }
    if let Some(primary) = after.owner.as_ref().filter(|_| after.owner != before.owner) {
        assert!(before.good.contains(primary), "R25: {primary} opened an outdated replica: {before:?}");
        assert!(after.epoch > before.epoch, "R25: a new primary in an old epoch: {after:?}");
    }
}
