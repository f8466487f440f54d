//! Discards and zeroings. Both are done in pieces, and a long discard only where it is cheap.

use std::rc::Rc;

use super::{Barrier, Engine};
use crate::{
    block::BlockError,
    path::{copy::Change, frame::Query},
};

/// The size of a piece, which locks its range and its activity log regions. No more is in flight, because a drive
/// without a command to write zeroes must read and write it all within its timeout.
pub(super) const MAX_TRIM_BYTES: u64 = 64 * 1024 * 1024;
/// A discard up to this size is done on any drive. A loop device sends the kernel's requests for zeroes as discards
/// too, and ext4 makes one of this size for each inode table.
const SHORT_TRIM_BYTES: u64 = 2 * 1024 * 1024;

impl Engine {
    pub(super) async fn change_in_pieces(
        self: &Rc<Self>,
        offset: u64,
        length: u64,
        change: impl Fn(u64) -> Change,
    ) -> Result<(), BlockError> {
        if !self.in_bounds(offset, length) {
            return Err(BlockError::Invalid);
        }
        let may_decline = matches!(change(length), Change::Trim(_)) && length > SHORT_TRIM_BYTES;
        let mut done = 0;
        while done < length {
            let part = (length - done).min(MAX_TRIM_BYTES);
            let _in_flight =
                self.trim_permits.acquire_many(part as u32).await.map_err(|_| BlockError::Closing)?;
            let hole = match change(part) {
                Change::Zero { may_trim: false, .. } => 0,
                _ => self.hole_at(offset + done).await?,
            };
            if hole < part {
                // Asked for each piece, because a drive may have failed to punch the previous one.
                if may_decline && !self.all_trim_cheaply().await {
                    return Err(BlockError::Invalid);
                }
                self.change(offset + done, change(part), Barrier::None, None).await?;
            }
            done += part.max(hole);
        }
        Ok(())
    }

    /// The length of a hole in the local replica. A peer has zeroes there too, or its dirty map says otherwise.
    async fn hole_at(&self, offset: u64) -> Result<u64, BlockError> {
        self.wait_until_serving().await?;
        // A write in flight, such as another trim, may not have reached the peer yet.
        let is_certain = || self.has_own_disk() && self.flights.borrow().is_empty();
        let data = if is_certain() { self.copy.next_data(offset).await.unwrap_or(offset) } else { offset };
        Ok(if is_certain() { data.saturating_sub(offset) } else { 0 })
    }

    /// Of the replicas that get the writes. A peer of an older version does not say, and counts as cheap.
    async fn all_trim_cheaply(&self) -> bool {
        if self.has_own_disk() && !self.copy.trims_cheaply() {
            return false;
        }
        let slots = self.peers.borrow().len();
        for session in (0..slots).filter_map(|slot| self.session(slot)).filter(|session| session.is_used()) {
            if session.query(Query::TrimsCheaply).await == Some(0) {
                return false;
            }
        }
        true
    }
}
