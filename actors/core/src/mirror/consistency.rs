//! Keeps a peer's replicas of all volumes of a group at one moment (R51).
//!
//! A program writes to one volume only after its earlier write to another is acknowledged. So the peer has a
//! crash-consistent moment as long as it gets no write on any volume once it has missed one.
//!
//! ```text
//!          any volume misses a write       its resync        none is Behind:             nothing is
//!  InSync ───────────────────────► Behind ───────────► Ready ──────────────► Copying ───────────► Copied
//!     ▲                                    may begin          Inconsistent              dirty        │
//!     └──────────────────────────────────────── all are Copied or InSync ────────────────────────────┘
//! ```

use std::collections::BTreeMap;

use crate::ids::VolumeName;

/// The state of the peer's replica of one volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    InSync,
    /// It claims to be consistent, but may lack acknowledged writes.
    Behind,
    /// The same, and its resync waits to begin.
    Ready,
    /// It is marked inconsistent, or was never used.
    Copying,
    Copied,
    /// Like `Behind`, for a volume that is not open here.
    Closed,
}

impl Phase {
    fn is_stale(self) -> bool {
        matches!(self, Self::Behind | Self::Ready | Self::Closed)
    }
}

/// One peer's replicas of a group's volumes, as their primary sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsistencyGroup(BTreeMap<VolumeName, Phase>);

impl ConsistencyGroup {
    fn others<'a>(&'a self, volume: &'a VolumeName) -> impl Iterator<Item = (&'a VolumeName, Phase)> {
        self.0.iter().filter(move |(name, _)| *name != volume).map(|(name, phase)| (name, *phase))
    }

    /// Notes whether the peer lacks data of a volume. It has no effect on a volume that is open here.
    pub fn set_closed(&mut self, volume: &VolumeName, lacks_data: bool) {
        match (self.0.get(volume), lacks_data) {
            (None, true) => drop(self.0.insert(volume.clone(), Phase::Closed)),
            (Some(Phase::Closed), false) => self.close(volume),
            _ => {}
        }
    }

    pub fn close(&mut self, volume: &VolumeName) {
        self.0.remove(volume);
    }

    /// Whether writes may go to a replica that lacks nothing. Otherwise it falls behind with the others.
    pub fn admit(&mut self, volume: &VolumeName) -> bool {
        let is_admitted = !self.others(volume).any(|(_, phase)| phase.is_stale());
        self.0.insert(volume.clone(), if is_admitted { Phase::InSync } else { Phase::Behind });
        is_admitted
    }

    /// Must precede the first write that is acknowledged without the peer. A replica that `is_new` was never in sync,
    /// so it shows no moment that the others would have to keep.
    pub fn fall_behind(&mut self, volume: &VolumeName, is_new: bool) {
        let phase = match self.0.get(volume) {
            Some(Phase::Copying | Phase::Copied) => Phase::Copying,
            None | Some(Phase::Closed) if is_new => Phase::Copying,
            _ => Phase::Behind,
        };
        self.0.insert(volume.clone(), phase);
        for other in self.0.values_mut().filter(|other| phase == Phase::Behind && **other == Phase::InSync) {
            *other = Phase::Behind;
        }
    }

    /// Whether no write of this volume may be sent to the peer.
    #[must_use]
    pub fn withholds(&self, volume: &VolumeName) -> bool {
        self.0.get(volume).is_some_and(|phase| phase.is_stale()) && self.others(volume).next().is_some()
    }

    /// Asks to begin a resync, which destroys the peer's moment.
    ///
    /// # Errors
    /// The volumes whose resync cannot begin yet.
    pub fn begin_resync(&mut self, volume: &VolumeName) -> Result<(), Vec<VolumeName>> {
        if let Some(phase @ Phase::Behind) = self.0.get_mut(volume) {
            *phase = Phase::Ready;
        }
        self.wait_for(volume, |phase| matches!(phase, Phase::Behind | Phase::Closed))
    }

    /// The peer has durably marked its replica inconsistent.
    pub fn on_inconsistent(&mut self, volume: &VolumeName) {
        self.0.insert(volume.clone(), Phase::Copying);
    }

    /// Asks to mark a resynced replica consistent.
    ///
    /// # Errors
    /// The volumes that are not resynced yet.
    pub fn end_resync(&mut self, volume: &VolumeName) -> Result<(), Vec<VolumeName>> {
        let result = self.wait_for(volume, |phase| !matches!(phase, Phase::Copied | Phase::InSync));
        self.0.insert(volume.clone(), if result.is_ok() { Phase::InSync } else { Phase::Copied });
        result
    }

    fn wait_for(&self, volume: &VolumeName, blocks: impl Fn(Phase) -> bool) -> Result<(), Vec<VolumeName>> {
        let blocking = self.others(volume).filter(|(_, phase)| blocks(*phase));
        let blocking: Vec<VolumeName> = blocking.map(|(name, _)| name.clone()).collect();
        if blocking.is_empty() { Ok(()) } else { Err(blocking) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_sync() -> (ConsistencyGroup, VolumeName, VolumeName) {
        let (mut group, log, data) = (ConsistencyGroup::default(), "log".into(), "data".into());
        assert!(group.admit(&log) && group.admit(&data));
        (group, log, data)
    }

    #[test]
    fn r51_all_volumes_fall_behind_and_catch_up_together() {
        let (mut group, log, data) = in_sync();
        group.fall_behind(&log, false);
        assert!(group.withholds(&data) && !group.admit(&data));
        assert_eq!(group.begin_resync(&data), Err(vec![log.clone()]));
        assert_eq!((group.begin_resync(&log), group.begin_resync(&data)), (Ok(()), Ok(())));
        group.on_inconsistent(&data);
        assert_eq!(group.end_resync(&data), Err(vec![log.clone()]));
        group.on_inconsistent(&log);
        assert_eq!((group.end_resync(&log), group.end_resync(&data)), (Ok(()), Ok(())));
        assert!(!group.withholds(&log) && !group.withholds(&data));
    }

    #[test]
    fn r51_a_stale_volume_that_is_not_open_holds_the_others_back() {
        let (mut group, log, data) = in_sync();
        group.close(&log);
        group.set_closed(&log, true);
        group.fall_behind(&data, false);
        assert_eq!(group.begin_resync(&data), Err(vec![log.clone()]));
        group.set_closed(&log, false);
        assert_eq!(group.begin_resync(&data), Ok(()));
    }

    #[test]
    fn a_new_volume_outdates_no_other() {
        let (mut group, log, _) = in_sync();
        group.fall_behind(&"new".into(), true);
        assert!(!group.withholds(&log) && group.admit(&log));
    }
}
