//! Tracks writes to a management area: wrap-arounds of the activity log, evictions, and dirty map pages. They
//! are printed on the console, so that a test can time a reset by them, and recognised in a recording.

use std::{
    collections::BTreeSet,
    io::{self, Write as _},
    path::Path,
    sync::{Arc, Mutex},
};

use tasuki_core::mirror::geometry::LOG_SLOTS;
use tasuki_storage::volume::Area;

/// The most regions evicted at a time. A log within this many of its capacity counts as full.
const LEAVE: usize = LOG_SLOTS / 16;
/// Blocks of the log's ring.
const RING: u64 = 64;

/// A block that was written to a management area.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Block {
    /// A table of regions.
    Log {
        /// Regions evicted since the previous table.
        left: usize,
    },
    /// A page of a dirty map.
    Map,
    Superblock,
}

/// Counts of what was written so far.
#[derive(Clone, Debug, Default)]
pub struct MetadataStats {
    table: BTreeSet<u32>,
    /// Log blocks.
    pub logs: u64,
    /// Tables that evicted regions from a full log.
    pub evictions: u64,
    /// Map pages, and those that were written while the log was full.
    pub maps: u64,
    pub maps_full: u64,
}

impl MetadataStats {
    /// Whether the log is full or nearly so.
    pub fn is_full(&self) -> bool {
        self.table.len() + LEAVE >= LOG_SLOTS
    }

    /// Wrap-arounds of the ring.
    pub fn rounds(&self) -> u64 {
        self.logs / RING
    }

    /// Counts a block. `None` if it is not a management area's.
    pub fn saw(&mut self, bytes: &[u8]) -> Option<Block> {
        if bytes.get(..8)? != b"TASUKIMD" {
            return None;
        }
        match bytes.get(10)? {
            1 => Some(Block::Superblock),
            2 => {
                let length = u32::from_le_bytes(bytes.get(48..52)?.try_into().ok()?) as usize;
                let (table, _) = bytes.get(64..64 + length)?.as_chunks();
                let table: BTreeSet<u32> = table.iter().copied().map(u32::from_le_bytes).collect();
                let left = if table.is_empty() { 0 } else { self.table.difference(&table).count() };
                self.logs += 1;
                self.evictions += u64::from(left > 0 && self.is_full());
                let left = if self.is_full() { left } else { 0 };
                self.table = table;
                Some(Block::Log { left })
            }
            _ => {
                self.maps += 1;
                self.maps_full += u64::from(self.is_full());
                Some(Block::Map)
            }
        }
    }
}

/// An area that prints these events on the console.
#[derive(Debug)]
pub struct Watched {
    area: Arc<dyn Area>,
    course: Mutex<(MetadataStats, Option<Block>)>,
}

impl Watched {
    pub fn new(area: Arc<dyn Area>) -> Self {
        Self { area, course: Mutex::default() }
    }

    /// Called before the write, so that a reset can interrupt it.
    fn print_mark(&self, bytes: &[u8]) {
        let mut course = self.course.lock().unwrap();
        let (course, before) = &mut *course;
        let Some(block) = course.saw(bytes) else { return };
        let mark = match block {
            Block::Log { left } if left > 0 => Some(format!("MARK evicted {left} in log {}", course.logs)),
            Block::Log { .. } if course.logs % RING == 0 => Some(format!("MARK round {}", course.rounds())),
            // Once per batch of map pages.
            Block::Map if *before != Some(Block::Map) => {
                Some(format!("MARK map {} {}", if course.is_full() { "full" } else { "small" }, course.maps))
            }
            _ => None,
        };
        *before = Some(block);
        if let Some(mark) = mark {
            println!("{mark}");
            io::stdout().flush().unwrap();
        }
    }
}

impl Area for Watched {
    fn place(&self) -> &Path {
        self.area.place()
    }

    fn size(&self) -> u64 {
        self.area.size()
    }

    fn measure(&self) -> io::Result<u64> {
        self.area.measure()
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.area.read_at(bytes, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.print_mark(bytes);
        self.area.write_at(bytes, offset)
    }

    fn write_durable(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.print_mark(bytes);
        self.area.write_durable(bytes, offset)
    }

    fn flush(&self) -> io::Result<()> {
        self.area.flush()
    }

    fn trim(&self, offset: u64, length: u64) -> io::Result<()> {
        self.area.trim(offset, length)
    }

    fn zero(&self, offset: u64, length: u64) -> io::Result<()> {
        self.area.zero(offset, length)
    }

    fn write_zeroes(&self, offset: u64, length: u64) -> io::Result<()> {
        self.area.write_zeroes(offset, length)
    }
}
