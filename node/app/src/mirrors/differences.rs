//! Lists the extents, and if possible the files, that differ between the replicas of a disk. After a split
//! brain or a verification, this helps an operator choose which side to keep.

use std::collections::BTreeSet;

use tasuki_core::{
    config::MirrorDiskConfig,
    ids::{ServerName, VolumeName},
    internal::replica_sets::outvoted_replicas,
    mirror::bad_blocks::BLOCK_SIZE,
    registry::State,
};

use super::{LocalReplica, disks, endpoint_of, failed, known_differences};
pub use crate::ports::mirrors::{Difference, FileFinder, FileSearch, FilesFound};
use crate::{App, AppError, Caller, Role};

/// The maximum number of extents listed.
const MAX_EXTENTS: usize = 1000;

impl App {
    /// The data that each replica has and another may lack; with `here`, only this server's.
    ///
    /// # Errors
    /// Not allowed, no such disk, or the local replica is not open.
    pub async fn mirror_differences(
        &self,
        by: &Caller,
        volume: &VolumeName,
        here: bool,
    ) -> Result<Vec<Difference>, AppError> {
        by.must_be(Role::Operator)?;
        let state = self.applied();
        let (_, group) = super::group_of_disk(&state, volume)?;
        if here {
            return self.local_differences(&state, volume).await;
        }
        let asked = group.servers.iter().map(|server| {
            let state = state.clone();
            async move {
                let result = if *server == self.node.status().server {
                    self.local_differences(&state, volume).await
                } else {
                    let (addresses, port) = endpoint_of(&state, server);
                    self.fleet.mirror_differences_there(server, &addresses, port, by, volume).await
                };
                result.unwrap_or_else(|error| {
                    vec![Difference::unknown(server.clone(), format!("it could not be queried: {error}"))]
                })
            }
        });
        Ok(futures::future::join_all(asked).await.into_iter().flatten().collect())
    }

    async fn local_differences(
        &self,
        state: &State,
        volume: &VolumeName,
    ) -> Result<Vec<Difference>, AppError> {
        let me = self.node.status().server;
        let found = disks(state).find(|(name, ..)| name == volume);
        let (Some(mirrors), Some((_, _, group, disk))) = (&self.mirrors, found) else {
            return Ok(Vec::new());
        };
        let own = mirrors.list().into_iter().find(|copy| copy.volume == *volume).map(LocalReplica::from);
        let is_open = own.as_ref().is_some_and(|own| own.device.is_some());
        mirrors.refresh_lacks(volume).await;
        let lacks = mirrors.lacks(volume).map_err(failed)?;
        let facts = state.volumes.get(volume).map(|item| &item.value);
        // A secondary marks its latest writes for the other secondary, although one in sync has them too (R62).
        let is_mere_mark = |peer: &ServerName| {
            facts.is_some_and(|it| {
                let is_secondary = |server: &ServerName| it.owner.as_ref() != Some(server);
                state.is_open(it) && is_secondary(&me) && is_secondary(peer) && it.good.contains(peer)
            })
        };
        let lacks = lacks.into_iter().filter(|(peer, _)| !is_mere_mark(peer));
        let mut all = Vec::new();
        for (peer, ranges) in lacks.filter(|(_, ranges)| !ranges.is_empty()) {
            all.push(Difference { lacks: Some(peer), ..self.describe_ranges(&disk, is_open, ranges).await });
        }
        // One server lists what verifications have found: the primary, or else the first good replica.
        let ranges = known_differences(state, volume, own.as_ref());
        if facts.and_then(|facts| facts.owner.as_ref().or(facts.good.first())) == Some(&me)
            && !ranges.is_empty()
        {
            let found = self.describe_ranges(&disk, is_open, ranges).await;
            for peer in differing_peers(&me, &group.servers, &outvoted_replicas(state, volume)) {
                all.push(Difference { lacks: Some(peer.clone()), mismatch: true, ..found.clone() });
            }
        }
        let bad_blocks = mirrors.report(volume).unwrap_or_default().bad_blocks;
        if !bad_blocks.is_empty() {
            let ranges = bad_blocks.into_iter().map(|offset| (offset, BLOCK_SIZE)).collect();
            let found = self.describe_ranges(&disk, is_open, ranges).await;
            all.push(Difference { note: describe_bad_blocks(&found), ..found });
        }
        Ok(all)
    }

    /// Lists ranges of the local replica with their files.
    async fn describe_ranges(
        &self,
        disk: &MirrorDiskConfig,
        is_open: bool,
        ranges: Vec<(u64, u64)>,
    ) -> Difference {
        let me = self.node.status().server;
        let found = match (&disk.mount, &self.files) {
            (Some(mount), Some(files)) => {
                let search = FileSearch {
                    data: disk.areas(&me).data,
                    filesystem: disk.filesystem.clone(),
                    mounted: is_open.then(|| mount.clone()),
                    places: ranges.clone(),
                };
                files.find(search, &self.scripts.join("saved")).await
            }
            _ => FilesFound { note: "it is used without a file system".to_owned(), ..FilesFound::default() },
        };
        Difference {
            bytes: ranges.iter().map(|(_, length)| length).sum(),
            places_in_all: ranges.len() as u64,
            places: ranges.into_iter().take(MAX_EXTENTS).collect(),
            filesystem: disk.mount.as_ref().map(|_| disk.filesystem.clone()).unwrap_or_default(),
            files: found.files,
            ..Difference::unknown(me, found.note)
        }
    }
}

/// The peers whose replicas may differ from this server's. Unless a verification has outvoted only peers, that may be any.
fn differing_peers<'a>(
    me: &ServerName,
    servers: &'a [ServerName],
    outvoted: &BTreeSet<ServerName>,
) -> Vec<&'a ServerName> {
    let may_be_any = outvoted.is_empty() || outvoted.contains(me);
    servers.iter().filter(|server| *server != me && (may_be_any || outvoted.contains(*server))).collect()
}

/// A client shows only the note of an entry without a peer, so the note says everything.
fn describe_bad_blocks(found: &Difference) -> String {
    let offsets: Vec<String> = found.places.iter().map(|(offset, _)| offset.to_string()).collect();
    let files = match (found.files.as_slice(), found.note.as_str()) {
        ([], "") => "no file has such a block".to_owned(),
        ([], why) => format!("no files are known: {why}"),
        (files, _) => format!("files with such a block: {}", files.join(", ")),
    };
    format!("TSK-1869: it cannot read the blocks at these byte offsets: {}; {files}", offsets.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_peer_that_may_differ_is_named() {
        let servers = ["kiki", "lala", "mimi"].map(ServerName::from);
        let named = |outvoted: &[&str]| {
            let outvoted = outvoted.iter().map(|name| ServerName::from(*name)).collect();
            let peers = differing_peers(&servers[0], &servers, &outvoted);
            peers.into_iter().map(ServerName::as_str).collect::<Vec<_>>()
        };
        assert_eq!(named(&["mimi"]), ["mimi"]);
        for outvoted in [&[][..], &["kiki"], &["lala", "mimi"]] {
            assert_eq!(named(outvoted), ["lala", "mimi"], "{outvoted:?}");
        }
    }
}
