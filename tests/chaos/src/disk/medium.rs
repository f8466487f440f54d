//! The content of a drive with a volatile write cache, in memory.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

use nix::errno::Errno;

const BLOCK_BYTES: usize = 4096;
const ZEROES: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// Blocks by their number. A missing block is zero.
#[derive(Clone, Debug, Default)]
pub struct Image(HashMap<usize, Arc<[u8; BLOCK_BYTES]>>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Health {
    #[default]
    Good,
    /// Every request takes this long.
    Slow(Duration),
    /// Requests wait until the health changes.
    Hung,
    Failed,
}

#[derive(Debug, Default)]
pub struct Medium {
    state: Mutex<State>,
    changed: Condvar,
    /// This medium is one server's path to that drive, and stores nothing itself.
    target: Option<Arc<Self>>,
}

#[derive(Debug, Default)]
struct State {
    size: usize,
    health: Health,
    off: bool,
    flushed: Image,
    cache: Image,
    /// The numbers of the blocks that fail every read until they are written.
    unreadable: BTreeSet<usize>,
}

impl Medium {
    #[must_use]
    pub fn new(size: usize) -> Self {
        Self { state: Mutex::new(State { size, ..State::default() }), ..Self::default() }
    }

    /// A path to a shared drive, with its own health and power.
    pub(crate) fn path_to(target: Arc<Self>) -> Self {
        let own = Self::new(target.size());
        Self { target: Some(target), ..own }
    }

    /// The numbers of the blocks in which two media differ now.
    pub(crate) fn differences(&self, other: &Self) -> BTreeSet<usize> {
        let (own, other) = (self.lock(), other.lock());
        let written =
            [&own.flushed, &own.cache, &other.flushed, &other.cache].into_iter().flat_map(|it| it.0.keys());
        written.copied().filter(|number| own.block(*number) != other.block(*number)).collect()
    }

    #[must_use]
    pub fn size(&self) -> usize {
        self.lock().size
    }

    pub fn grow(&self, bytes: usize) {
        self.lock().size += bytes;
    }

    pub fn set_health(&self, health: Health) {
        self.lock().health = health;
        self.changed.notify_all();
    }

    /// Gives the drive up to `count` bad sectors, spread evenly over the blocks that hold data, except for the first.
    pub fn decay(&self, count: usize) {
        let mut state = self.lock();
        let written: BTreeSet<usize> = state.flushed.0.keys().copied().collect();
        let step = written.len().div_ceil(count.max(1)).max(1);
        state.unreadable.extend(written.into_iter().skip(1).step_by(step).take(count));
    }

    /// Fails every request from now on. Of the blocks that were written since the last flush, only those that
    /// `survives` names have reached the medium.
    pub fn power_off(&self, mut survives: impl FnMut(usize) -> bool) {
        let mut state = self.lock();
        state.off = true;
        let cache = std::mem::take(&mut state.cache);
        state.flushed.0.extend(cache.0.into_iter().filter(|(block, _)| survives(*block)));
        self.changed.notify_all();
    }

    pub fn power_on(&self) {
        self.lock().off = false;
    }

    /// A crash-consistent copy, as a storage array's snapshot is.
    #[must_use]
    pub fn snapshot(&self) -> Image {
        self.lock().flushed.clone()
    }

    pub fn restore(&self, image: Image) {
        let mut state = self.lock();
        (state.flushed, state.cache) = (image, Image::default());
    }

    pub fn read(&self, offset: usize, length: usize) -> Result<Vec<u8>, Errno> {
        let state = self.admit()?;
        if let Some(target) = &self.target {
            return target.read(offset, length);
        }
        if state
            .unreadable
            .range(offset / BLOCK_BYTES..(offset + length).div_ceil(BLOCK_BYTES))
            .next()
            .is_some()
        {
            return Err(Errno::EIO);
        }
        let (mut bytes, end) = (Vec::with_capacity(length), state.size.min(offset + length));
        while offset + bytes.len() < end {
            let at = offset + bytes.len();
            let rest = &state.block(at / BLOCK_BYTES)[at % BLOCK_BYTES..];
            bytes.extend_from_slice(&rest[..rest.len().min(end - at)]);
        }
        Ok(bytes)
    }

    pub fn write(&self, mut offset: usize, mut bytes: &[u8]) -> Result<(), Errno> {
        let mut state = self.admit()?;
        if let Some(target) = &self.target {
            return target.write(offset, bytes);
        }
        while !bytes.is_empty() {
            let (number, within) = (offset / BLOCK_BYTES, offset % BLOCK_BYTES);
            let (piece, rest) = bytes.split_at(bytes.len().min(BLOCK_BYTES - within));
            if piece.len() == BLOCK_BYTES {
                state.unreadable.remove(&number);
            }
            let old = state.block(number);
            if &old[within..within + piece.len()] != piece {
                let mut block = *old;
                block[within..within + piece.len()].copy_from_slice(piece);
                state.cache.0.insert(number, Arc::new(block));
            }
            (offset, bytes) = (offset + piece.len(), rest);
        }
        Ok(())
    }

    pub fn flush(&self) -> Result<(), Errno> {
        let mut state = self.admit()?;
        let cache = std::mem::take(&mut state.cache);
        state.flushed.0.extend(cache.0);
        Ok(())
    }

    /// Delays or fails a request as the drive's health requires.
    fn admit(&self) -> Result<MutexGuard<'_, State>, Errno> {
        let health = self.lock().health;
        if let Health::Slow(delay) = health {
            thread::sleep(delay);
        }
        let waited = self.changed.wait_while(self.lock(), |state| state.health == Health::Hung && !state.off);
        let state = waited.unwrap_or_else(PoisonError::into_inner);
        if state.off || state.health == Health::Failed { Err(Errno::EIO) } else { Ok(state) }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn block(&self, number: usize) -> &[u8; BLOCK_BYTES] {
        self.cache.0.get(&number).or_else(|| self.flushed.0.get(&number)).map_or(&ZEROES, |block| block)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_power_loss_keeps_flushed_writes_and_any_subset_of_the_others() {
        let medium = Medium::new(4 * BLOCK_BYTES);
        medium.write(BLOCK_BYTES - 1, b"ab").unwrap();
        medium.flush().unwrap();
        medium.write(BLOCK_BYTES, b"c").unwrap();
        medium.write(2 * BLOCK_BYTES, b"d").unwrap();
        assert_eq!(medium.read(BLOCK_BYTES - 2, 4).unwrap(), b"\0ac\0");
        medium.power_off(|block| block == 2);
        assert_eq!(medium.flush(), Err(Errno::EIO));
        medium.power_on();
        assert_eq!(medium.read(BLOCK_BYTES - 1, 2).unwrap(), b"ab");
        assert_eq!(medium.read(2 * BLOCK_BYTES, 1).unwrap(), b"d");
    }

    #[test]
    fn a_bad_sector_fails_its_reads_until_it_is_written() {
        let medium = Medium::new(3 * BLOCK_BYTES);
        medium.write(0, &[1; 3 * BLOCK_BYTES]).and_then(|()| medium.flush()).unwrap();
        medium.decay(1);
        let readable = || [0, 1, 2].map(|block| medium.read(block * BLOCK_BYTES, 1).is_ok());
        assert_eq!(readable(), [true, false, true]);
        medium.write(BLOCK_BYTES, &[1; BLOCK_BYTES]).unwrap();
        assert_eq!(readable(), [true; 3]);
    }

    #[test]
    fn a_power_loss_fails_the_requests_of_a_hung_drive() {
        let medium = Medium::new(BLOCK_BYTES);
        medium.set_health(Health::Hung);
        thread::scope(|scope| {
            let waiting = scope.spawn(|| medium.read(0, 1));
            medium.power_off(|_| true);
            assert_eq!(waiting.join().unwrap(), Err(Errno::EIO));
        });
    }
}
