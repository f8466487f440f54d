//! Decides whether a data area is the one that a replica's metadata describes (R50).
//!
//! The metadata has the area's identity, and the checksums of a few blocks. A checksum is removed durably before its
//! block is written, and added only after a flush. So after any crash, one wrong checksum proves a foreign change.
//! Right checksums prove nothing about the other blocks.

use std::{collections::VecDeque, ops::Range};

/// The size of a sampled block, in bytes.
pub const SAMPLE_SIZE: u64 = 4096;
/// Samples at fixed places. They detect another disk, and a blank one.
const SPREAD_SAMPLES: u64 = 12;
/// Samples of recently written blocks. They detect an earlier state of the same disk.
const RECENT_SAMPLES: usize = 20;
/// The recent samples that one renewal adds. The next write to each costs a write of the metadata.
const NEW_SAMPLES: usize = 6;
/// So many of them are cold blocks, if there are any. A block that is written again loses its sample.
const COLD_SAMPLES: usize = 4;
/// The slots for remembering when blocks were written.
const HEAT_SLOTS: usize = 1 << 16;

/// The result of comparing a data area with its metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Examination {
    pub has_same_identity: bool,
    /// The kernel reports no identity, so `has_same_identity` only says that there was none before either.
    pub is_anonymous: bool,
    pub samples: usize,
    pub wrong: usize,
    /// The right samples that are not all zeroes, which any blank disk would have too.
    pub significant: usize,
}

impl Examination {
    #[must_use]
    pub fn new(has_same_identity: bool) -> Self {
        Self { has_same_identity, ..Self::default() }
    }

    pub fn add(&mut self, is_right: bool, is_zero: bool) {
        self.samples += 1;
        self.wrong += usize::from(!is_right);
        self.significant += usize::from(is_right && !is_zero);
    }

    /// Whether nothing refutes it. A copy on another device still needs a full comparison.
    #[must_use]
    pub fn is_proven(&self) -> bool {
        self.wrong == 0 && (self.has_same_identity || self.significant > 0)
    }
}

/// What the registry, the operator and the area's content say about a replica that is not proven.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unproven {
    /// It counts as up to date, and may be the last such replica. Nothing is changed, so the right disk can return.
    Refuse,
    /// It may be another device, and has content that a resync would destroy.
    AwaitOperator,
    /// It becomes inconsistent but keeps its history, and all of it is compared.
    Resync,
}

impl Unproven {
    #[must_use]
    pub fn decide(found: &Examination, is_relied_on: bool, has_content: bool) -> Self {
        match () {
            () if is_relied_on => Self::Refuse,
            () if has_content && (found.is_anonymous || !found.has_same_identity) => Self::AwaitOperator,
            () => Self::Resync,
        }
    }
}

#[derive(Clone, Debug)]
struct Sample {
    block: u64,
    /// `None` until the block has been flushed and read.
    checksum: Option<u32>,
    /// It is being removed from the metadata, which may still have it.
    is_stale: bool,
}

/// Tracks which checksums hold while writes go on.
#[derive(Clone, Debug, Default)]
pub struct Sampler {
    /// Oldest first.
    samples: Vec<Sample>,
    /// The blocks of the writes that have begun and not completed.
    writing: Vec<Range<u64>>,
    written: VecDeque<u64>,
    /// The last blocks that were written only once in two renewal intervals, unlike those of a log's ring.
    cold: VecDeque<u64>,
    /// By block number modulo its length: for how many more renewals a block counts as hot.
    heat: Vec<u8>,
    is_current: bool,
}

fn blocks(offset: u64, length: u64) -> Range<u64> {
    offset / SAMPLE_SIZE..offset.saturating_add(length).div_ceil(SAMPLE_SIZE)
}

/// File systems keep their superblocks near the start, and fill a disk from there.
fn spread(size: u64) -> impl Iterator<Item = u64> + Clone {
    let count = size / SAMPLE_SIZE;
    [0, 16]
        .into_iter()
        .chain((1..SPREAD_SAMPLES - 1).map(move |shift| count >> shift))
        .filter(move |at| *at < count)
}

impl Sampler {
    /// `stored` has the block numbers and checksums in the metadata.
    #[must_use]
    pub fn new(stored: &[(u64, u32)]) -> Self {
        let sample = |(block, checksum): &(u64, u32)| Sample {
            block: *block,
            checksum: Some(*checksum),
            is_stale: false,
        };
        Self { samples: stored.iter().map(sample).collect(), ..Self::default() }
    }

    /// Returns whether the write must wait until [`Self::valid`] has been stored.
    pub fn begin_write(&mut self, offset: u64, length: u64) -> bool {
        let blocks = blocks(offset, length);
        let mut must_store = false;
        self.samples.retain_mut(|sample| {
            let is_hit = blocks.contains(&sample.block);
            sample.is_stale |= is_hit;
            must_store |= is_hit && sample.checksum.is_some();
            !is_hit || sample.checksum.is_some()
        });
        self.writing.push(blocks);
        must_store
    }

    /// Not for a write that failed or was abandoned: that may still reach the disk, so its blocks are never sampled.
    pub fn end_write(&mut self, offset: u64, length: u64) {
        let blocks = blocks(offset, length);
        if let Some(at) = self.writing.iter().position(|writing| *writing == blocks) {
            self.writing.swap_remove(at);
        }
        if self.written.back() != Some(&blocks.start) {
            self.written.retain(|block| *block != blocks.start);
            if self.written.len() == NEW_SAMPLES {
                self.written.pop_front();
            }
            self.written.push_back(blocks.start);
        }
        self.heat.resize(HEAT_SLOTS, 0);
        self.cold.retain(|block| !blocks.contains(block));
        if std::mem::replace(&mut self.heat[blocks.start as usize % HEAT_SLOTS], 2) == 0 {
            self.cold.push_front(blocks.start);
            self.cold.truncate(COLD_SAMPLES);
        }
        self.is_current = false;
    }

    /// Begins a renewal, and returns the blocks to flush and then read. `None` if nothing was written since the last.
    pub fn begin_renewal(&mut self, size: u64) -> Option<Vec<u64>> {
        if std::mem::replace(&mut self.is_current, true) {
            return None;
        }
        self.samples.retain(|sample| sample.checksum.is_some());
        let (spread, mut new) = (spread(size), Vec::new());
        self.heat.iter_mut().for_each(|heat| *heat = heat.saturating_sub(1));
        let recent = std::mem::take(&mut self.cold).into_iter().chain(self.written.iter().rev().copied());
        for block in spread.clone().chain(recent.take(NEW_SAMPLES)) {
            let is_taken = self.samples.iter().any(|sample| sample.block == block);
            if !is_taken
                && block < size / SAMPLE_SIZE
                && !self.writing.iter().any(|range| range.contains(&block))
            {
                self.samples.push(Sample { block, checksum: None, is_stale: false });
                new.push(block);
            }
        }
        let is_recent =
            |sample: &&mut Sample| !sample.is_stale && spread.clone().all(|block| block != sample.block);
        self.samples
            .iter_mut()
            .rev()
            .filter(is_recent)
            .skip(RECENT_SAMPLES)
            .for_each(|old| old.is_stale = true);
        Some(new)
    }

    /// Ignored if a write to the block has begun since [`Self::begin_renewal`].
    pub fn on_read(&mut self, block: u64, checksum: u32) {
        if let Some(sample) = self.samples.iter_mut().find(|it| it.block == block && it.checksum.is_none()) {
            sample.checksum = Some(checksum);
        }
    }

    /// What the metadata may have. Callers take it, store it and call [`Self::on_stored`], one at a time.
    #[must_use]
    pub fn valid(&self) -> Vec<(u64, u32)> {
        let valid = self.samples.iter().filter(|sample| !sample.is_stale);
        valid.filter_map(|sample| Some((sample.block, sample.checksum?))).collect()
    }

    pub fn on_stored(&mut self, stored: &[(u64, u32)]) {
        self.samples
            .retain(|sample| !sample.is_stale || stored.iter().any(|(block, _)| *block == sample.block));
    }

    /// The blocks that are most likely to differ on a replica that has been replaced or rolled back.
    #[must_use]
    pub fn blocks(&self) -> Vec<u64> {
        let mut all: Vec<u64> =
            self.samples.iter().map(|sample| sample.block).chain(self.written.iter().copied()).collect();
        all.sort_unstable();
        all.dedup();
        all
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BLOCKS: usize = 40;
    const SIZE: u64 = BLOCKS as u64 * SAMPLE_SIZE;

    type Samples = Vec<(u64, u32)>;

    /// A disk with a volatile cache, whose blocks hold version numbers, with its metadata.
    struct Model {
        sampler: Sampler,
        /// The versions that each block may have after a power loss. Reads return the last.
        disk: Vec<Vec<u32>>,
        metadata: Samples,
        /// The store in progress, with the writes that wait for it.
        storing: Option<(Samples, Vec<u64>)>,
        /// The writes that wait for the next store, those that may reach the disk, and those that have.
        queued: Vec<u64>,
        issued: Vec<u64>,
        landed: Vec<u64>,
        to_read: Vec<u64>,
        is_flushed: bool,
    }

    impl Model {
        fn step(&mut self, action: u8, block: u64, version: u32, waits_for_store: bool) {
            let take =
                |from: &mut Vec<u64>| (!from.is_empty()).then(|| from.remove(block as usize % from.len()));
            match action {
                0 if self.sampler.begin_write(block * SAMPLE_SIZE, 512) && waits_for_store => {
                    self.queued.push(block)
                }
                0 => self.issued.push(block),
                1 => take(&mut self.issued).into_iter().for_each(|block| {
                    self.disk[block as usize].push(version);
                    self.landed.push(block);
                }),
                2 => take(&mut self.landed)
                    .into_iter()
                    .for_each(|block| self.sampler.end_write(block * SAMPLE_SIZE, 512)),
                3 => match self.storing.take() {
                    None => self.storing = Some((self.sampler.valid(), std::mem::take(&mut self.queued))),
                    Some((stored, waiting)) => {
                        self.sampler.on_stored(&stored);
                        self.metadata = stored;
                        self.issued.extend(waiting);
                    }
                },
                _ if self.to_read.is_empty() => {
                    (self.to_read, self.is_flushed) =
                        (self.sampler.begin_renewal(SIZE).unwrap_or_default(), false);
                }
                _ if !std::mem::replace(&mut self.is_flushed, true) => {
                    self.disk.iter_mut().for_each(|versions| drop(versions.drain(..versions.len() - 1)));
                }
                _ => take(&mut self.to_read).into_iter().for_each(|block| {
                    self.sampler
                        .on_read(block, self.disk[block as usize].last().copied().unwrap_or_default());
                }),
            }
        }

        fn survives_a_power_loss(&self) -> bool {
            let mut stored = self.metadata.iter().chain(self.storing.iter().flat_map(|(new, _)| new));
            stored.all(|(block, checksum)| self.disk[*block as usize] == [*checksum])
        }
    }

    /// Returns whether a power loss after any step leaves a proven replica.
    fn run(steps: &[(u8, u64)], waits_for_store: bool) -> bool {
        let (queued, issued, landed, to_read) = Default::default();
        let (sampler, disk) = (Sampler::default(), vec![vec![0]; BLOCKS]);
        let mut model = Model {
            sampler,
            disk,
            metadata: Vec::new(),
            storing: None,
            queued,
            issued,
            landed,
            to_read,
            is_flushed: false,
        };
        steps.iter().zip(1..).all(|((action, block), version)| {
            model.step(*action, *block, version, waits_for_store);
            assert!(model.metadata.len() <= SPREAD_SAMPLES as usize + RECENT_SAMPLES);
            model.survives_a_power_loss()
        })
    }

    proptest! {
        #[test]
        fn r50_no_interleaving_and_no_power_loss_makes_a_checksum_wrong(
            steps in prop::collection::vec((0..7_u8, prop_oneof![0..3_u64, 0..BLOCKS as u64]), 0..1500),
        ) {
            prop_assert!(run(&steps, true));
        }
    }

    #[test]
    fn r50_a_write_that_does_not_wait_for_the_metadata_leaves_a_wrong_checksum() {
        let steps = [(4, 0), (4, 0), (4, 0), (3, 0), (3, 0), (0, 0), (1, 0)];
        assert!(run(&steps, true) && !run(&steps, false));
    }

    #[test]
    fn r50_a_renewal_samples_the_latest_writes_and_an_idle_disk_needs_none() {
        let mut sampler = Sampler::default();
        assert!(!sampler.begin_write(33 * SAMPLE_SIZE, SAMPLE_SIZE));
        sampler.end_write(33 * SAMPLE_SIZE, SAMPLE_SIZE);
        assert!(
            sampler.begin_renewal(SIZE).is_some_and(|blocks| blocks.contains(&0) && blocks.contains(&33))
        );
        assert_eq!(sampler.begin_renewal(SIZE), None);
    }

    #[test]
    fn r50_a_cold_block_keeps_its_sample_beside_a_busy_log() {
        let mut sampler = Sampler::default();
        for interval in 0..20 {
            for block in (5000..5001).filter(|_| interval == 1).chain((1100..1400).cycle().take(900)) {
                sampler.begin_write(block * SAMPLE_SIZE, SAMPLE_SIZE);
                sampler.end_write(block * SAMPLE_SIZE, SAMPLE_SIZE);
            }
            sampler.on_stored(&sampler.valid());
            sampler.begin_renewal(64 << 20).into_iter().flatten().for_each(|block| sampler.on_read(block, 7));
        }
        assert!(sampler.valid().contains(&(5000, 7)));
    }

    #[test]
    fn r50_zeroes_prove_nothing_about_another_device() {
        let found = |is_same, samples: &[(bool, bool)]| {
            let mut found = Examination::new(is_same);
            samples.iter().for_each(|(is_right, is_zero)| found.add(*is_right, *is_zero));
            found
        };
        assert!(found(true, &[]).is_proven() && found(false, &[(true, false)]).is_proven());
        assert!(
            !found(false, &[(true, true)]).is_proven()
                && !found(true, &[(true, false), (false, true)]).is_proven()
        );
        assert_eq!(Unproven::decide(&found(false, &[]), true, false), Unproven::Refuse);
        assert_eq!(Unproven::decide(&found(false, &[]), false, true), Unproven::AwaitOperator);
        assert_eq!(Unproven::decide(&found(true, &[]), false, true), Unproven::Resync);
        let anonymous = Examination { is_anonymous: true, ..found(true, &[(false, false)]) };
        assert_eq!(Unproven::decide(&anonymous, false, true), Unproven::AwaitOperator);
        assert_eq!(Unproven::decide(&anonymous, false, false), Unproven::Resync);
    }
}
