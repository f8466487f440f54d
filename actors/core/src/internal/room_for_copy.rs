//! Whether a new copy of a PostgreSQL database fits beside the old data.

/// The disk space that some files take, and the sum of their lengths.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    pub allocated: u64,
    pub length: u64,
}

impl Usage {
    /// The space that a copy of `bytes` is expected to take beside these files. A file system that has compressed them
    /// compresses the copy too. A twentieth is added for the WAL that the copy needs.
    fn space_for(self, bytes: u64) -> u64 {
        let compressed = (u128::from(bytes) * u128::from(self.allocated)).checked_div(self.length.into());
        let space = compressed.and_then(|space| u64::try_from(space).ok()).map_or(bytes, |it| it.min(bytes));
        space.saturating_add(space / 20)
    }

    /// The space that a copy of `bytes` needs, if that is more than is `free`.
    #[must_use]
    pub fn needs_more_than(self, free: u64, bytes: u64) -> Option<u64> {
        Some(self.space_for(bytes)).filter(|needed| *needed > free)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_expected_to_be_compressed_like_the_old_data() {
        assert_eq!(Usage::default().space_for(1000), 1050);
        assert_eq!(Usage { allocated: 120, length: 100 }.space_for(1000), 1050);
        assert_eq!(Usage { allocated: 20, length: 100 }.space_for(1000), 210);
        assert_eq!([1049, 1050].map(|free| Usage::default().needs_more_than(free, 1000)), [Some(1050), None]);
    }
}
