//! Saves the losing replica of a split brain before it is overwritten, as a mountable image with a JSON
//! description.
//!
//! The image is a sparse file of the volume's size. It holds the whole replica if there is space, since only
//! then is its file system intact. Otherwise it holds the ranges that will be overwritten, which the
//! description lists. It gets its final name only once it is complete and durable.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt, FileExt as _, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use serde::Serialize;
use tasuki_core::{ids::ServerName, mirror::DiskState};
use tokio::task::spawn_blocking;

use crate::path::{
    copy::{DiskError, ReplicaStore},
    resync::sums,
};

const COPY_CHUNK_BYTES: u64 = 1024 * 1024;
/// All-zero blocks of this size are left as holes.
const SPARSE_BLOCK_BYTES: usize = 4096;

/// The JSON description of an image.
#[derive(Serialize)]
struct ImageDescription<'a> {
    volume: &'a str,
    server: &'a str,
    overwritten_from: &'a str,
    epoch: u64,
    generation: u64,
    size: u64,
    /// The image has the whole replica, and not only `places`.
    whole: bool,
    /// The overwritten ranges: offset and length in bytes.
    places: Vec<(u64, u64)>,
}

/// Durably writes the replica, or these extents, to a new image. An earlier image of the same data is kept,
/// and never replaced by a partly overwritten replica.
///
/// # Errors
/// If the replica cannot be read, or the image cannot be written.
pub async fn save(
    copy: &Arc<ReplicaStore>,
    dir: &Path,
    winner: &ServerName,
    spans: &[(u64, u64)],
) -> Result<Option<PathBuf>, DiskError> {
    if spans.is_empty() {
        return Ok(None);
    }
    let (dir, copy, winner, spans) = (dir.to_owned(), copy.clone(), winner.clone(), spans.to_vec());
    let path = spawn_blocking(move || write_image(&copy, &dir, &winner, &spans)).await??;
    tracing::info!(path = %path.display(), "saved this replica's diverged data");
    Ok(Some(path))
}

fn write_image(
    copy: &ReplicaStore,
    dir: &Path,
    winner: &ServerName,
    spans: &[(u64, u64)],
) -> io::Result<PathBuf> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let (local, geometry) = (copy.local(), copy.geometry());
    let generation = local.history.generation();
    // Generations are unique, so the same generation means the same replica.
    let name = format!("{}-{}-generation-{generation}", copy.volume, copy.server);
    let path = dir.join(format!("{name}.img"));
    if local.disk == DiskState::Inconsistent && path.exists() {
        return Ok(path);
    }
    let size = geometry.size;
    let whole = has_space_for(dir, size)?;
    let ranges: Vec<(u64, u64)> = spans
        .iter()
        .map(|(first, end)| (first * geometry.extent, (end * geometry.extent).min(size)))
        .map(|(start, end)| (start, end - start))
        .collect();
    let page = ImageDescription {
        volume: copy.volume.as_str(),
        server: copy.server.as_str(),
        overwritten_from: winner.as_str(),
        epoch: local.epoch.0,
        generation: generation.0,
        size,
        whole,
        places: ranges,
    };
    let new = |name: &str| -> io::Result<(PathBuf, File)> {
        let path = dir.join(format!("{name}.new"));
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path)?;
        Ok((path, file))
    };
    let (half, image) = new(&format!("{name}.img"))?;
    image.set_len(size)?;
    if whole {
        copy_range(copy, &image, 0, size)?;
    } else {
        page.places.iter().try_for_each(|(start, length)| copy_range(copy, &image, *start, *length))?;
    }
    image.sync_all()?;
    let (half_page, mut file) = new(&format!("{name}.json"))?;
    serde_json::to_writer_pretty(&mut file, &page)?;
    file.write_all(b"\n")?;
    file.sync_all()?;
    fs::rename(&half_page, dir.join(format!("{name}.json")))?;
    fs::rename(&half, &path)?;
    File::open(dir)?.sync_all()?;
    Ok(path)
}

/// Maximum spans in a frame. With more, none are sent and everything is saved.
const MAX_SPANS: usize = 32_768;

/// Encodes spans of extents for a frame.
pub fn places_of(spans: &[(u64, u64)]) -> Bytes {
    if spans.len() > MAX_SPANS {
        return Bytes::new();
    }
    let bytes: Vec<u8> =
        spans.iter().flat_map(|(first, end)| [first.to_le_bytes(), end.to_le_bytes()]).flatten().collect();
    bytes.into()
}

/// Decodes spans from a frame; `None` if there are none.
pub fn places_in(bytes: &[u8]) -> Option<Vec<(u64, u64)>> {
    let (numbers, _) = bytes.as_chunks();
    let pairs = numbers.as_chunks().0.iter();
    let spans: Vec<_> =
        pairs.map(|&[first, second]| (u64::from_le_bytes(first), u64::from_le_bytes(second))).collect();
    (!spans.is_empty()).then_some(spans)
}

/// The sorted union of two lists of spans.
pub fn union(one: &[(u64, u64)], other: &[(u64, u64)]) -> Vec<(u64, u64)> {
    let mut all: Vec<(u64, u64)> = one.iter().chain(other).copied().collect();
    all.sort_unstable();
    let mut joined: Vec<(u64, u64)> = Vec::new();
    for (first, end) in all {
        match joined.last_mut().filter(|last| last.1 >= first) {
            Some(last) => last.1 = last.1.max(end),
            None => joined.push((first, end)),
        }
    }
    joined
}

/// Whether the directory's file system has at least twice `size` free.
fn has_space_for(dir: &Path, size: u64) -> io::Result<bool> {
    let found = rustix::fs::statvfs(dir)?;
    Ok(found.f_bavail.saturating_mul(found.f_frsize) / 2 >= size)
}

fn copy_range(copy: &ReplicaStore, image: &File, start: u64, length: u64) -> io::Result<()> {
    let mut bytes = Vec::new();
    let (mut at, end) = (start, start + length);
    while at < end {
        let part = (end - at).min(COPY_CHUNK_BYTES);
        bytes.resize(usize::try_from(part).unwrap_or_default(), 0);
        copy.read_now(at, &mut bytes)?;
        for (number, block) in bytes.chunks(SPARSE_BLOCK_BYTES).enumerate() {
            if !sums::is_zero(block) {
                image.write_all_at(block, at + (number * SPARSE_BLOCK_BYTES) as u64)?;
            }
        }
        at += part;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_of_either_side_are_listed_once() {
        assert_eq!(union(&[(0, 2), (8, 9)], &[(1, 3), (3, 4), (20, 21)]), [(0, 4), (8, 9), (20, 21)]);
        assert_eq!(union(&[], &[]), []);
    }

    #[test]
    fn ranges_round_trip_through_a_frame_and_too_many_are_omitted() {
        let spans = vec![(1, 3), (7, u64::MAX)];
        assert_eq!(places_in(&places_of(&spans)), Some(spans));
        assert_eq!(places_in(&places_of(&vec![(0, 1); MAX_SPANS + 1])), None);
        assert_eq!(places_in(&[]), None);
    }
}
