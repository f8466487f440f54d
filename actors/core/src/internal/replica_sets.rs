//! Rules for a mirrored disk with more than two replicas: which pushes keep its redundancy, and which replica a
//! verification blames.

use std::collections::BTreeSet;

use super::added_state::Entry;
use crate::{
    ids::{ServerName, VolumeName},
    registry::{Command, Level, State},
};

/// The most replicas that an operator can request. The metadata has room for one more, which a move needs.
pub const MAX_REPLICAS: usize = 3;

/// The problem of an outvoted replica in the status.
pub const IS_OUTVOTED: &str = "TSK-1809: it differs from the majority";

/// For each volume, the replicas that verifications have outvoted.
const OUTVOTED: Entry<BTreeSet<ServerName>> = Entry::new("@outvoted:", Level::THREE_REPLICAS);

/// A volume that a push would leave with too few up-to-date replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostRedundancy {
    pub volume: VolumeName,
    /// The servers whose up-to-date replicas would be dropped at once.
    pub dropped: Vec<ServerName>,
}

/// Whether a push leaves fewer up-to-date replicas than there were, and fewer than it requests (R52). Only one replaced
/// server stays until its successor is up to date, so that happens when a push replaces two of three.
#[must_use]
pub fn lost_redundancy(before: &State, after: &State) -> Option<LostRedundancy> {
    before.volumes.iter().find_map(|(name, item)| {
        let group = &item.value.group;
        let servers_in =
            |state: &State| Some(state.groups.get(group)?.config.as_ref()?.value.servers.clone());
        let (earlier, servers) = (servers_in(before)?, servers_in(after)?);
        let requested = after.awaited_config(group).map_or(servers.len(), |config| config.servers.len());
        let up_to_date = earlier.into_iter().filter(|server| item.value.good.contains(server));
        let (kept, dropped): (Vec<_>, Vec<_>) = up_to_date.partition(|server| servers.contains(server));
        let is_lost = requested > 2 && !dropped.is_empty() && kept.len() < requested;
        (is_lost && after.volumes.contains_key(name))
            .then(|| LostRedundancy { volume: name.clone(), dropped })
    })
}

/// Whether a known difference may be on a third replica that is outdated, and which a verification thus leaves out.
#[must_use]
pub fn may_hide_differences(state: &State, volume: &VolumeName) -> bool {
    let Some(facts) = state.volumes.get(volume).map(|item| &item.value) else { return false };
    let config = state.groups.get(&facts.group).and_then(|entry| entry.config.as_ref());
    let is_one_left_out = |servers: &[ServerName]| servers.len() > 2 && servers.len() > facts.good.len();
    !facts.differences().is_empty() && config.is_some_and(|config| is_one_left_out(&config.value.servers))
}

/// The positions of the replicas whose checksum of a block differs from that of the majority. Empty without a majority.
#[must_use]
pub fn outvoted<T: PartialEq>(checksums: &[T]) -> Vec<usize> {
    let is_majority = |one: &&T| checksums.iter().filter(|other| other == one).count() * 2 > checksums.len();
    let Some(majority) = checksums.iter().find(is_majority) else { return Vec::new() };
    (0..checksums.len()).filter(|at| checksums[*at] != *majority).collect()
}

/// The replicas that differ from the majority in some block of a verification, by their positions.
#[derive(Clone, Debug, Default)]
pub struct BlockMajorities {
    outvoted: BTreeSet<usize>,
    /// Any two replicas may differ then, so none is blamed.
    has_block_without_majority: bool,
}

impl BlockMajorities {
    /// Counts a block in which the replicas differ.
    pub fn add_block<T: PartialEq>(&mut self, checksums: &[T]) {
        let outvoted = outvoted(checksums);
        self.has_block_without_majority |= outvoted.is_empty();
        self.outvoted.extend(outvoted);
    }

    pub fn merge(&mut self, other: Self) {
        self.has_block_without_majority |= other.has_block_without_majority;
        self.outvoted.extend(other.outvoted);
    }

    #[must_use]
    pub fn is_outvoted(&self, position: usize) -> bool {
        !self.has_block_without_majority && self.outvoted.contains(&position)
    }
}

/// The replicas that differ from the majority. Empty unless the volume has known differences.
#[must_use]
pub fn outvoted_replicas(state: &State, volume: &VolumeName) -> BTreeSet<ServerName> {
    has_differences(state, volume).then(|| OUTVOTED.of(volume).get(state, None)).flatten().unwrap_or_default()
}

fn has_differences(state: &State, volume: &VolumeName) -> bool {
    state.volumes.get(volume).is_some_and(|item| !item.value.differences().is_empty())
}

/// The command that stores the replicas that a verification has outvoted. An incomplete verification adds to the earlier
/// ones, unless it or an earlier one has found differences without a majority: then any two replicas may differ.
#[must_use]
pub fn record_outvoted(
    state: &State,
    volume: &VolumeName,
    mut outvoted: BTreeSet<ServerName>,
    is_complete: bool,
) -> Option<Command> {
    if !is_complete && !outvoted.is_empty() {
        let mut earlier = outvoted_replicas(state, volume);
        if earlier.is_empty() && has_differences(state, volume) {
            outvoted.clear();
        }
        outvoted.append(&mut earlier);
    }
    OUTVOTED.of(volume).update(state, None, Some(&outvoted).filter(|it| !it.is_empty()))
}

/// Whether two replicas of a volume with known differences both belong to the majority, and so agree with each other.
#[must_use]
pub fn are_in_majority(state: &State, volume: &VolumeName, servers: [&ServerName; 2]) -> bool {
    let outvoted = outvoted_replicas(state, volume);
    !outvoted.is_empty() && !servers.iter().any(|server| outvoted.contains(*server))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_outvotes_a_replica() {
        assert_eq!([outvoted(&[1, 2, 1]), outvoted(&[2, 1, 1]), outvoted(&[1, 1, 1, 2])], [[1], [0], [3]]);
        for checksums in [&[1, 1, 1][..], &[1, 2], &[1, 2, 3], &[1, 1, 2, 2]] {
            assert!(outvoted(checksums).is_empty(), "{checksums:?}");
        }
    }

    #[test]
    fn one_block_without_a_majority_leaves_every_replica_in_doubt() {
        let (mut votes, mut later) = (BlockMajorities::default(), BlockMajorities::default());
        votes.add_block(&[1, 1, 2]);
        assert_eq!([0, 1, 2].map(|position| votes.is_outvoted(position)), [false, false, true]);
        later.add_block(&[1, 2, 3]);
        votes.merge(later);
        assert!(!votes.is_outvoted(2));
    }
}
