//! Operations on one voting file. All of them block; [`super::Worker`] gives each file its own thread.

use std::{
    collections::BTreeMap,
    fs,
    io::Read as _,
    path::{Path, PathBuf},
};

use serde::{Serialize, de::DeserializeOwned};
use tasuki_core::{ids::Lineage, time::WallTime};

use super::{
    block::{DecodedVoteBlock, Kind, open, seal},
    direct::{Direct, mirrored},
    error::VoteError,
    layout::{BLOCK, BLOCKS, FORMAT, FileId, Header, LEAST, beat, register},
    paxos::{Block, Blocks, SLOTS},
};

/// The state of a file before it is used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileInspection {
    /// It does not exist, but its directory does.
    Absent,
    /// Zeros throughout.
    Blank,
    /// A voting file.
    Voting(Header),
    /// Something else.
    Unknown,
}

/// What may be overwritten by [`create`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overwrite {
    /// Only a blank or missing file.
    Blank,
    /// Also a retired voting file, or one with the same cluster ID. Its content is lost.
    Own,
    /// Anything at all.
    Anything,
}

/// The cluster that a voting file belongs to.
#[derive(Clone, Debug)]
pub struct Owner {
    /// The cluster ID.
    pub lineage: Lineage,
    /// The cluster's name, for messages.
    pub cluster: String,
}

/// Inspects a file without changing it.
///
/// # Errors
/// When it cannot be read, is too small, or is damaged.
pub fn examine(path: &Path) -> Result<FileInspection, VoteError> {
    match path.symlink_metadata() {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let dir = path.parent().unwrap_or_else(|| Path::new("/"));
            fs::read_dir(dir).map_err(|source| io_error("open the directory of", path, source))?;
            return Ok(FileInspection::Absent);
        }
        Err(source) => return Err(io_error("stat", path, source)),
        Ok(_) => {}
    }
    let disk = open_and_check_size(path)?;
    let all = read_blocks(&disk, path, 0, usize::try_from(BLOCKS).unwrap_or_default())?;
    match decode_header(path, &all) {
        Ok(header) => Ok(FileInspection::Voting(header)),
        Err(VoteError::Blank(_)) if all.iter().all(|byte| *byte == 0) => Ok(FileInspection::Blank),
        Err(VoteError::Blank(_) | VoteError::Unknown(_)) => Ok(FileInspection::Unknown),
        Err(other) => Err(other),
    }
}

/// Initialises a voting file, with blank blocks and a new id.
///
/// # Errors
/// When its content may not be overwritten, it is on a mirrored volume, or it is too small.
pub fn create(path: &Path, owner: &Owner, now: WallTime, overwrite: Overwrite) -> Result<Header, VoteError> {
    match examine(path) {
        Ok(FileInspection::Absent) => {
            let make = fs::OpenOptions::new().write(true).create_new(true).open(path);
            let file = make.map_err(|source| io_error("create", path, source))?;
            let zeros = vec![0; usize::try_from(LEAST).unwrap_or_default()];
            let wrote = std::io::Write::write_all(&mut &file, &zeros).and_then(|()| file.sync_all());
            wrote.map_err(|source| io_error("fill", path, source))?;
            let dir = fs::File::open(path.parent().unwrap_or_else(|| Path::new("/")));
            let synced = dir.and_then(|dir| dir.sync_all());
            synced.map_err(|source| io_error("sync the directory of", path, source))?;
        }
        Ok(FileInspection::Blank) => {}
        _ if overwrite == Overwrite::Anything => {}
        Ok(FileInspection::Voting(header)) if header.retired || header.lineage == owner.lineage => {
            if overwrite == Overwrite::Blank {
                return Err(VoteError::Replaced(path.to_owned()));
            }
        }
        Ok(FileInspection::Voting(header)) => return Err(foreign_cluster_error(path, &header)),
        Ok(FileInspection::Unknown) => return Err(VoteError::Unknown(path.to_owned())),
        Err(error) => return Err(error),
    }
    let disk = open_and_check_size(path)?;
    if let Some(what) = mirrored(&disk) {
        return Err(VoteError::Mirrored { path: path.to_owned(), what });
    }
    let header = Header {
        lineage: owner.lineage.clone(),
        cluster: owner.cluster.clone(),
        id: new_id(path)?,
        slots: SLOTS,
        created: now,
        retired: false,
    };
    // Write the header last, so that a half-initialised file is not valid.
    let blank = vec![0; usize::try_from(BLOCKS).unwrap_or_default() * BLOCK];
    disk.write(0, &blank).map_err(|source| io_error("write", path, source))?;
    write_header(&disk, path, &header)?;
    Ok(header)
}

/// Retires a voting file. Servers that still have it open get an error.
///
/// # Errors
/// When it has another cluster ID, or cannot be written.
pub fn retire(path: &Path, lineage: &Lineage) -> Result<(), VoteError> {
    let disk = open_and_check_size(path)?;
    let mut found = decode_header(path, &read_blocks(&disk, path, 0, 1)?)?;
    if found.lineage != *lineage {
        return Err(foreign_cluster_error(path, &found));
    }
    found.retired = true;
    write_header(&disk, path, &found)
}

/// One voting file, opened by the server of one slot.
#[derive(Debug)]
pub struct VotingFile {
    disk: Direct,
    path: PathBuf,
    header: Header,
    slot: u32,
    seen_heartbeat_seqs: BTreeMap<u32, u64>,
    seen_register_seqs: BTreeMap<u32, u64>,
    heartbeat_seq: u64,
    register_seq: u64,
    /// The highest slot with a heartbeat; higher slots are read only occasionally.
    highest_slot: u32,
}

/// Slots that are always read: those of a cluster's first stores.
const MIN_SLOTS_READ: u32 = 8;
/// All slots are read once in this many exchanges.
const FULL_SCAN_PERIOD: u64 = 32;

impl VotingFile {
    /// Opens it, and reads back what this server wrote last.
    ///
    /// # Errors
    /// When it is not a voting file of this registry.
    pub fn open(path: &Path, lineage: &Lineage, slot: u32) -> Result<Self, VoteError> {
        let disk = open_and_check_size(path)?;
        if let Some(what) = mirrored(&disk) {
            return Err(VoteError::Mirrored { path: path.to_owned(), what });
        }
        let header = decode_header(path, &read_blocks(&disk, path, 0, 1)?)?;
        let mut file = Self {
            disk,
            path: path.to_owned(),
            header,
            slot,
            seen_heartbeat_seqs: BTreeMap::new(),
            seen_register_seqs: BTreeMap::new(),
            heartbeat_seq: 0,
            register_seq: 0,
            highest_slot: SLOTS,
        };
        file.check_header(lineage)?;
        let own = read_blocks(&file.disk, path, beat(slot), 1)?;
        if let DecodedVoteBlock::Whole { seq, .. } = file.decode_block(Kind::Beat, slot, &own)? {
            file.heartbeat_seq = seq;
        }
        file.read_register_blocks::<serde_json::Value>()?;
        file.register_seq = file.seen_register_seqs.get(&slot).copied().unwrap_or(0);
        Ok(file)
    }

    #[must_use]
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Writes this server's heartbeat and reads the others'. Torn, unreadable and stale ones are skipped: the
    /// next follows soon.
    ///
    /// # Errors
    /// When the disk fails, or the file has been replaced.
    pub fn exchange<B: Serialize + DeserializeOwned>(&mut self, own: &B) -> Result<Vec<(u32, B)>, VoteError> {
        self.is_current()?;
        let payload = serde_json::to_vec(own).unwrap_or_default();
        self.heartbeat_seq += 1;
        let block = seal(Kind::Beat, self.header.id, self.slot, self.heartbeat_seq, &payload)?;
        self.write(beat(self.slot), &block)?;
        let all = self.heartbeat_seq.is_multiple_of(FULL_SCAN_PERIOD) || self.highest_slot == SLOTS;
        let slots = if all { SLOTS } else { self.highest_slot };
        let blocks =
            read_blocks(&self.disk, &self.path, beat(1), usize::try_from(slots).unwrap_or_default())?;
        if all {
            self.highest_slot = self.slot.max(MIN_SLOTS_READ);
        }
        let mut others = Vec::new();
        for (slot, block) in (1..=slots).zip(blocks.chunks(BLOCK)) {
            let DecodedVoteBlock::Whole { file, seq, payload } = open(Kind::Beat, slot, block) else {
                continue;
            };
            self.highest_slot = self.highest_slot.max(slot);
            let newest = self.seen_heartbeat_seqs.entry(slot).or_default();
            if slot == self.slot || file != self.header.id || seq < *newest {
                continue;
            }
            *newest = seq;
            if let Ok(beat) = serde_json::from_slice(&payload) {
                others.push((slot, beat));
            }
        }
        Ok(others)
    }

    /// Reads all heartbeats without writing. Torn and unreadable ones are skipped.
    ///
    /// # Errors
    /// When the disk fails, or the file has been replaced.
    pub fn peek<B: DeserializeOwned>(&self) -> Result<(Header, Vec<(u32, B)>), VoteError> {
        self.is_current()?;
        let blocks =
            read_blocks(&self.disk, &self.path, beat(1), usize::try_from(SLOTS).unwrap_or_default())?;
        let mut beats = Vec::new();
        for (slot, block) in (1..=SLOTS).zip(blocks.chunks(BLOCK)) {
            if let DecodedVoteBlock::Whole { payload, .. } = self.decode_block(Kind::Beat, slot, block)?
                && let Ok(beat) = serde_json::from_slice(&payload)
            {
                beats.push((slot, beat));
            }
        }
        Ok((self.header.clone(), beats))
    }

    /// Writes this server's register block, if given, and then reads all of them.
    ///
    /// # Errors
    /// When the disk fails, or a block that was written before cannot be read: the register's value is then
    /// unknown.
    pub fn register<V: Serialize + DeserializeOwned>(
        &mut self,
        own: Option<&Block<V>>,
    ) -> Result<Blocks<V>, VoteError> {
        self.is_current()?;
        if let Some(own) = own {
            let payload = serde_json::to_vec(own).unwrap_or_default();
            let seq = self.register_seq + 1;
            let block = seal(Kind::Register, self.header.id, self.slot, seq, &payload)?;
            self.write(register(self.slot, seq), &block)?;
            self.register_seq = seq;
        }
        self.read_register_blocks()
    }

    fn read_register_blocks<V: DeserializeOwned>(&mut self) -> Result<Blocks<V>, VoteError> {
        let count = usize::try_from(2 * SLOTS).unwrap_or_default();
        let blocks = read_blocks(&self.disk, &self.path, register(1, 0), count)?;
        let mut parts = Blocks::new();
        for (slot, pair) in (1..=SLOTS).zip(blocks.chunks(2 * BLOCK)) {
            let mut newest: Option<(u64, Vec<u8>)> = None;
            let (mut blank, mut torn) = (0, 0);
            for block in pair.chunks(BLOCK) {
                match self.decode_block(Kind::Register, slot, block)? {
                    DecodedVoteBlock::Whole { seq, payload, .. } => {
                        newest = newest.filter(|(other, _)| *other > seq).or(Some((seq, payload)));
                    }
                    DecodedVoteBlock::Blank => blank += 1,
                    _ => torn += 1,
                }
            }
            let known = self.seen_register_seqs.get(&slot).copied().unwrap_or(0);
            let seq = newest.as_ref().map_or(0, |(seq, _)| *seq);
            // A torn block is an unacknowledged write, provided that the previous block is intact or it was
            // the first write.
            if newest.is_none() && (torn == 2 || torn == 1 && blank == 0) {
                return Err(self.damaged(format!("both blocks of slot {slot} are unreadable")));
            }
            if seq < known {
                let what = format!("slot {slot} has sequence {seq}, and had {known}");
                return Err(VoteError::WentBack { path: self.path.clone(), what });
            }
            self.seen_register_seqs.insert(slot, seq);
            if let Some((_, payload)) = newest {
                let part = serde_json::from_slice(&payload);
                parts.insert(slot, part.map_err(|error| self.damaged(format!("slot {slot}: {error}")))?);
            }
        }
        Ok(parts)
    }

    /// Decodes a block; one from an earlier initialisation of the file counts as blank.
    fn decode_block(&self, kind: Kind, slot: u32, block: &[u8]) -> Result<DecodedVoteBlock, VoteError> {
        match open(kind, slot, block) {
            DecodedVoteBlock::Whole { file, .. } if file != self.header.id => Ok(DecodedVoteBlock::Blank),
            DecodedVoteBlock::Newer(found) => Err(newer_format_error(&self.path, found)),
            DecodedVoteBlock::Strange => Ok(DecodedVoteBlock::Torn),
            other => Ok(other),
        }
    }

    /// Whether it still is the file that was opened.
    ///
    /// # Errors
    /// When it is not, or cannot be read.
    pub fn is_current(&self) -> Result<(), VoteError> {
        if !self.disk.is_at(&self.path).map_err(|source| io_error("find", &self.path, source))? {
            return Err(VoteError::Replaced(self.path.clone()));
        }
        let now = decode_header(&self.path, &read_blocks(&self.disk, &self.path, 0, 1)?)?;
        if now.retired {
            return Err(VoteError::Retired(self.path.clone()));
        }
        if now == self.header { Ok(()) } else { Err(VoteError::Replaced(self.path.clone())) }
    }

    fn check_header(&self, lineage: &Lineage) -> Result<(), VoteError> {
        if self.header.lineage != *lineage {
            return Err(foreign_cluster_error(&self.path, &self.header));
        }
        if self.header.retired {
            return Err(VoteError::Retired(self.path.clone()));
        }
        Ok(())
    }

    fn write(&self, at: u64, block: &[u8]) -> Result<(), VoteError> {
        self.disk.write(at, block).map_err(|source| io_error("write", &self.path, source))
    }

    fn damaged(&self, what: String) -> VoteError {
        VoteError::Damaged { path: self.path.clone(), what }
    }
}

fn open_and_check_size(path: &Path) -> Result<Direct, VoteError> {
    let disk = Direct::open(path)?;
    let size = disk.size().map_err(|source| io_error("measure", path, source))?;
    if size < LEAST {
        return Err(VoteError::TooSmall { path: path.to_owned(), size, least: LEAST });
    }
    Ok(disk)
}

fn read_blocks(disk: &Direct, path: &Path, from: u64, blocks: usize) -> Result<Vec<u8>, VoteError> {
    disk.read(from, blocks).map_err(|source| io_error("read", path, source))
}

fn decode_header(path: &Path, blocks: &[u8]) -> Result<Header, VoteError> {
    match open(Kind::Header, 0, blocks.get(..BLOCK).unwrap_or_default()) {
        DecodedVoteBlock::Blank => Err(VoteError::Blank(path.to_owned())),
        DecodedVoteBlock::Newer(found) => Err(newer_format_error(path, found)),
        DecodedVoteBlock::Strange => Err(VoteError::Unknown(path.to_owned())),
        DecodedVoteBlock::Torn => {
            Err(VoteError::Damaged { path: path.to_owned(), what: "its header is unreadable".into() })
        }
        DecodedVoteBlock::Whole { payload, .. } => serde_json::from_slice(&payload)
            .map_err(|error| VoteError::Damaged { path: path.to_owned(), what: error.to_string() }),
    }
}

fn write_header(disk: &Direct, path: &Path, header: &Header) -> Result<(), VoteError> {
    let payload = serde_json::to_vec(header).unwrap_or_default();
    let block = seal(Kind::Header, header.id, 0, 1, &payload)?;
    disk.write(0, &block).map_err(|source| io_error("write", path, source))
}

fn new_id(path: &Path) -> Result<FileId, VoteError> {
    let mut id = [0; 16];
    let random = fs::File::open("/dev/urandom").and_then(|mut random| random.read_exact(&mut id));
    random.map_err(|source| io_error("generate an id for", path, source))?;
    Ok(FileId(id))
}

fn io_error(what: &'static str, path: &Path, source: std::io::Error) -> VoteError {
    VoteError::Io { what, path: path.to_owned(), source }
}

fn newer_format_error(path: &Path, found: u16) -> VoteError {
    VoteError::NewerFormat { path: path.to_owned(), found, known: FORMAT }
}

fn foreign_cluster_error(path: &Path, header: &Header) -> VoteError {
    let (cluster, lineage) = (header.cluster.clone(), header.lineage.to_string());
    VoteError::Foreign { path: path.to_owned(), cluster, lineage }
}

// Former names.
#[doc(hidden)]
pub use self::FileInspection as Examined;

#[cfg(test)]
mod tests;
