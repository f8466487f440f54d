//! A heartbeat path over a shared disk (`kind = "disk"`): a partition or a file, accessed with direct I/O.
//!
//! ```text
//! block 0       "Tasuki heartbeats": nothing else may be on this disk
//! block N       written only by the server with number N
//!
//! "TSKHBEA" 1 | sum 4 | writes 8 | number 4 | count 2 | { receiver 4 | length 2 | datagram } …
//! ```
//!
//! Integers are big-endian. The sum is a CRC-32 of the whole block with that field zeroed. A torn read fails
//! the check, and the block is read again in the next round.
//!
//! A disk may hang for minutes, so each path has its own thread.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Condvar, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use tasuki_core::ids::NetworkName;
use tasuki_storage::votes::{direct::Direct, layout::BLOCK};

use super::OutOfBand;
use crate::peer::link_socket::increment;

const LABEL: &[u8] = b"Tasuki heartbeats, format 1. One block of 4096 bytes for each server.\n";
const MAGIC: [u8; 8] = *b"TSKHBEA\x01";
/// Magic, sum, writes, number, count.
const HEADER_LEN: usize = 8 + 4 + 8 + 4 + 2;
const ENTRY_HEADER_LEN: usize = 4 + 2;
/// The label, and one block for each possible server.
const BLOCK_COUNT: u32 = 1 + 64;
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The retry interval for opening the disk.
const REOPEN_INTERVAL: Duration = Duration::from_secs(1);

/// One heartbeat disk. When dropped, its thread exits as soon as pending I/O returns.
pub(in crate::peer) struct DiskLink {
    state: Arc<DiskLinkState>,
}

#[derive(Default)]
struct DiskLinkState {
    /// The last datagram for each receiver, by number.
    outgoing: Mutex<BTreeMap<u32, Vec<u8>>>,
    ended: AtomicBool,
    wake: Condvar,
}

impl DiskLink {
    pub(in crate::peer) fn start(
        device: PathBuf,
        path: NetworkName,
        out_of_band: Arc<OutOfBand>,
    ) -> io::Result<Self> {
        let room = Arc::new(DiskLinkState::default());
        let its = room.clone();
        thread::Builder::new()
            .name("disk-heartbeat".into())
            .stack_size(512 * 1024)
            .spawn(move || run(&device, &path, &out_of_band, &its))?;
        Ok(Self { state: room })
    }

    pub(super) fn send(&self, number: u32, datagram: Vec<u8>) {
        self.state.outgoing.lock().unwrap_or_else(PoisonError::into_inner).insert(number, datagram);
    }
}

impl Drop for DiskLink {
    fn drop(&mut self) {
        self.state.ended.store(true, Ordering::Relaxed);
        self.state.wake.notify_all();
    }
}

impl DiskLinkState {
    /// Sleeps, and returns false if the link was dropped.
    fn pause(&self, pause: Duration) -> bool {
        let outgoing = self.outgoing.lock().unwrap_or_else(PoisonError::into_inner);
        let ended = |_: &mut _| !self.ended.load(Ordering::Relaxed);
        drop(self.wake.wait_timeout_while(outgoing, pause, ended));
        !self.ended.load(Ordering::Relaxed)
    }
}

/// Why a disk is not used.
#[derive(Debug, thiserror::Error)]
enum DiskError {
    #[error("{0}")]
    Open(String),
    #[error("it is too small: it needs {} bytes", BLOCK_COUNT as usize * BLOCK)]
    TooSmall,
    #[error("it contains other data: the first {} bytes must be zeros", BLOCK_COUNT as usize * BLOCK)]
    SomethingElse,
    #[error(transparent)]
    Io(#[from] io::Error),
}

fn run(device: &Path, path: &NetworkName, out_of_band: &OutOfBand, room: &DiskLinkState) {
    let mut logged = false;
    loop {
        let error = match open(device) {
            Ok(disk) => {
                tracing::info!(%path, "sending heartbeats on this disk");
                logged = false;
                match exchange(&disk, path, out_of_band, room) {
                    Ok(()) => return,
                    Err(error) => error.into(),
                }
            }
            Err(error) => error,
        };
        if !room.outgoing.lock().unwrap_or_else(PoisonError::into_inner).is_empty() {
            increment(&out_of_band.counters.not_sent);
        }
        if logged {
            tracing::debug!(%path, %error, "the disk still cannot be used");
        } else {
            tracing::warn!(%path, %error, "the heartbeat disk is unavailable; retrying (TSK-1118)");
            logged = true;
        }
        if !room.pause(REOPEN_INTERVAL) {
            return;
        }
    }
}

/// Opens a heartbeat disk, or labels an empty one.
fn open(device: &Path) -> Result<Direct, DiskError> {
    let disk = Direct::open(device).map_err(|error| DiskError::Open(error.to_string()))?;
    if disk.size()? < u64::from(BLOCK_COUNT) * BLOCK as u64 {
        return Err(DiskError::TooSmall);
    }
    let all = disk.read(0, BLOCK_COUNT as usize)?;
    if all.starts_with(LABEL) {
        return Ok(disk);
    }
    // Never overwrite unknown data.
    if all.iter().any(|byte| *byte != 0) {
        return Err(DiskError::SomethingElse);
    }
    let mut label = vec![0; BLOCK];
    label.iter_mut().zip(LABEL).for_each(|(to, from)| *to = *from);
    disk.write(0, &label)?;
    Ok(disk)
}

/// Exchanges heartbeats until the link is dropped or the disk fails.
fn exchange(
    disk: &Direct,
    path: &NetworkName,
    out_of_band: &OutOfBand,
    room: &DiskLinkState,
) -> io::Result<()> {
    let mut written = BTreeMap::new();
    let mut writes = 0;
    while room.pause(POLL_INTERVAL) {
        let outgoing = room.outgoing.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(own) = out_of_band.own_number().filter(|number| *number > 0 && *number < BLOCK_COUNT)
            && outgoing != written
        {
            writes += 1;
            disk.write(own.into(), &encode(own, writes, &outgoing))?;
            written = outgoing;
        }
        let highest = out_of_band.highest_number().min(BLOCK_COUNT - 1);
        let blocks = disk.read(1, highest as usize)?;
        for (number, block) in (1..).zip(blocks.as_chunks::<BLOCK>().0) {
            let Some(own) = out_of_band.own_number().filter(|own| *own != number) else { continue };
            match decode(block, number) {
                Ok(datagrams) => {
                    let mine = datagrams.into_iter().filter(|(receiver, _)| *receiver == own);
                    for (_, datagram) in mine {
                        out_of_band.receive_datagram(path, datagram);
                    }
                }
                Err(Empty::Unwritten) => {}
                Err(Empty::Torn) => increment(&out_of_band.counters.malformed),
            }
        }
    }
    Ok(())
}

/// Encodes a server's block. Trailing entries that do not fit are omitted.
fn encode(number: u32, writes: u64, outgoing: &BTreeMap<u32, Vec<u8>>) -> Vec<u8> {
    let mut entries = Vec::new();
    let mut count: u16 = 0;
    for (receiver, datagram) in outgoing {
        let Ok(length) = u16::try_from(datagram.len()) else { continue };
        if HEADER_LEN + entries.len() + ENTRY_HEADER_LEN + datagram.len() > BLOCK {
            break;
        }
        entries.extend(receiver.to_be_bytes());
        entries.extend(length.to_be_bytes());
        entries.extend(datagram);
        count += 1;
    }
    let mut block = Vec::with_capacity(BLOCK);
    block.extend(MAGIC);
    block.extend([0; 4]);
    block.extend(writes.to_be_bytes());
    block.extend(number.to_be_bytes());
    block.extend(count.to_be_bytes());
    block.extend(entries);
    block.resize(BLOCK, 0);
    let sum = crc32fast::hash(&block).to_be_bytes();
    block.iter_mut().skip(MAGIC.len()).zip(sum).for_each(|(to, from)| *to = from);
    block
}

/// Why a block has no datagrams.
#[derive(Debug, PartialEq, Eq)]
enum Empty {
    /// It has never been written.
    Unwritten,
    /// It was read while it was being written, or is damaged.
    Torn,
}

/// The datagrams in a block, with their receivers' numbers.
fn decode(block: &[u8], number: u32) -> Result<Vec<(u32, &[u8])>, Empty> {
    if block.iter().all(|byte| *byte == 0) {
        return Err(Empty::Unwritten);
    }
    let mut rest = block.strip_prefix(&MAGIC).ok_or(Empty::Torn)?;
    let sum = u32::from_be_bytes(take_chunk(&mut rest)?);
    let mut zeroed = block.to_vec();
    zeroed.iter_mut().skip(MAGIC.len()).take(4).for_each(|byte| *byte = 0);
    if crc32fast::hash(&zeroed) != sum {
        return Err(Empty::Torn);
    }
    let _writes: [u8; 8] = take_chunk(&mut rest)?;
    if u32::from_be_bytes(take_chunk(&mut rest)?) != number {
        return Err(Empty::Torn);
    }
    let count = u16::from_be_bytes(take_chunk(&mut rest)?);
    let mut datagrams = Vec::new();
    for _ in 0..count {
        let receiver = u32::from_be_bytes(take_chunk(&mut rest)?);
        let length = usize::from(u16::from_be_bytes(take_chunk(&mut rest)?));
        let (datagram, more) = rest.split_at_checked(length).ok_or(Empty::Torn)?;
        datagrams.push((receiver, datagram));
        rest = more;
    }
    Ok(datagrams)
}

fn take_chunk<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], Empty> {
    let (first, more) = rest.split_first_chunk().ok_or(Empty::Torn)?;
    *rest = more;
    Ok(*first)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_written_block_is_read_back() {
        let outgoing = BTreeMap::from([(2, b"to lala".to_vec()), (3, b"to mimi".to_vec())]);
        let block = encode(1, 9, &outgoing);
        assert_eq!(block.len(), BLOCK);
        assert_eq!(decode(&block, 1).unwrap(), [(2, &b"to lala"[..]), (3, b"to mimi")]);
        assert_eq!(decode(&block, 2), Err(Empty::Torn), "in another server's place");
        assert_eq!(decode(&[0; BLOCK], 1), Err(Empty::Unwritten));
    }

    #[test]
    fn a_full_block_holds_what_fits() {
        let outgoing: BTreeMap<u32, Vec<u8>> = (1..64).map(|n| (n, vec![9; 200])).collect();
        let block = encode(1, 1, &outgoing);
        assert_eq!(decode(&block, 1).unwrap().len(), (BLOCK - HEADER_LEN) / (ENTRY_HEADER_LEN + 200));
    }

    proptest! {
        #[test]
        fn a_block_of_two_writes_is_torn(sector in 1usize..8) {
            let block = |text: &str, writes| {
                encode(1, writes, &(2..20).map(|n| (n, format!("{text}{n}").repeat(50).into_bytes())).collect())
            };
            let (old, new) = (block("old", 1), block("new", 2));
            let torn = [&new[..sector * 512], &old[sector * 512..]].concat();
            if torn != new {
                prop_assert_eq!(decode(&torn, 1), Err(Empty::Torn));
            }
        }

        #[test]
        fn nothing_that_stands_there_makes_it_panic(bytes in proptest::collection::vec(any::<u8>(), BLOCK), sealed in any::<bool>()) {
            let mut block = bytes;
            if sealed {
                block[..8].copy_from_slice(&MAGIC);
                block[8..12].fill(0);
                let sum = crc32fast::hash(&block).to_be_bytes();
                block[8..12].copy_from_slice(&sum);
                block[20..24].copy_from_slice(&1u32.to_be_bytes());
            }
            let _ = decode(&block, 1);
        }
    }
}
