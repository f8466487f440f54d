//! Checksums for comparing replicas without transferring equal data. They are cryptographic, because a
//! collision would never be noticed.

use bytes::{BufMut, Bytes, BytesMut};
use ring::digest::{SHA256, digest};
use tokio::task::{JoinError, spawn_blocking};

use crate::path::copy::PartialRead;

/// Bytes of one sum.
pub const SUM: usize = 16;

/// Stands for a chunk with a bad block. A primary that does not know this finds that the chunk differs.
pub const UNREADABLE: [u8; SUM] = [0; SUM];

/// As [`of`], with [`UNREADABLE`] for each chunk that has a bad block.
pub(in crate::path) async fn of_partial(read: &PartialRead, chunk: u32) -> Result<Bytes, JoinError> {
    let mut sums = BytesMut::from(of(read.bytes.clone(), chunk).await?);
    let chunk = chunk.max(1) as usize;
    for place in read.bad.iter().map(|block| read.place_of(*block)) {
        let marked = sums.chunks_mut(SUM).take(place.end.div_ceil(chunk)).skip(place.start / chunk);
        marked.for_each(|sum| sum.copy_from_slice(&UNREADABLE));
    }
    Ok(sums.freeze())
}

/// One checksum per chunk, computed on another thread.
///
/// # Errors
/// If the runtime shuts down.
pub async fn of(bytes: Bytes, chunk: u32) -> Result<Bytes, JoinError> {
    spawn_blocking(move || of_now(&bytes, chunk)).await
}

/// The same on this thread.
#[must_use]
pub fn of_now(bytes: &[u8], chunk: u32) -> Bytes {
    let mut sums = BytesMut::new();
    for chunk in bytes.chunks(chunk.max(1) as usize) {
        sums.put_slice(&digest(&SHA256, chunk).as_ref()[..SUM]);
    }
    sums.freeze()
}

/// Whether there is nothing but zeroes.
#[must_use]
pub fn is_zero(bytes: &[u8]) -> bool {
    let (words, rest) = bytes.as_chunks::<16>();
    rest.iter().all(|byte| *byte == 0) && words.iter().all(|word| *word == [0; 16])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeroes_are_found_and_one_bit_is_not_overlooked() {
        assert!(is_zero(&[]) && is_zero(&[0; 4099]));
        for at in [0, 15, 16, 4095, 4098] {
            let mut bytes = [0; 4099];
            bytes[at] = 1;
            assert!(!is_zero(&bytes), "{at}");
        }
    }

    #[test]
    fn each_chunk_has_its_sum() {
        let sums = of_now(&[7; 10], 4);
        assert_eq!(sums.len(), 3 * SUM);
        assert_eq!(sums[..SUM], sums[SUM..2 * SUM]);
        assert_ne!(sums[..SUM], sums[2 * SUM..]);
    }
}
