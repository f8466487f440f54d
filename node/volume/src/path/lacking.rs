//! Lists the extents that another replica lacks, according to the local dirty map.

use tasuki_core::ids::ServerName;

use super::copy::ReplicaStore;

/// The spans of extents in the dirty map for `server`, in order.
pub fn lacking(copy: &ReplicaStore, server: &ServerName) -> Vec<(u64, u64)> {
    let journal = copy.journal();
    let mut spans = Vec::new();
    let Some(leg) = journal.slot(server).and_then(|slot| journal.legs.get(slot)) else { return spans };
    let mut from = 0;
    while let Some((first, end)) = leg.map.next_run(from, u64::MAX) {
        spans.push((first, end));
        from = end;
    }
    spans
}
