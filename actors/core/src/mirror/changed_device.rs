//! Decides which replica is trusted after a data area was copied to another device (R50).
//!
//! Matching samples do not prove that such a copy is complete. So the replica is in doubt until all of it has been
//! compared with another. Checked in `tests/models/src/changed_device.rs`.

/// What two replicas that have met know about their devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChangedDevice {
    Neither,
    /// The primary does not start, if the secondary is up to date and can start instead.
    Primary,
    /// The secondary is outdated, and all of it is resynced.
    Secondary,
    /// Nothing shows which is right, so the replicas are verified, and an operator repairs any difference.
    Both,
}

impl ChangedDevice {
    #[must_use]
    pub fn of(has_primary_changed: bool, has_secondary_changed: bool) -> Self {
        match (has_primary_changed, has_secondary_changed) {
            (false, false) => Self::Neither,
            (true, false) => Self::Primary,
            (false, true) => Self::Secondary,
            (true, true) => Self::Both,
        }
    }
}
