//! The decision journal: this server's latest decisions with their inputs, in two rotating files.
//!
//! Each record is one line: the CRC-32 of the JSON in hexadecimal, a space, and the JSON. Records are
//! appended to `decisions.log`. When it reaches the record or size limit, it replaces `decisions.old`, so up
//! to twice the limit is kept. A record that alone exceeds the size limit is stored without its input.
//!
//! Nothing is synced, deliberately: the journal is diagnostic, the registry is authoritative, and a decision
//! must not wait for the disk. Readers skip a line that a crash has torn.

use std::{
    collections::{BTreeMap, VecDeque},
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned, de::IgnoredAny};
use tasuki_core::{
    format::{Format, Marked},
    placement::record::RecordedInput,
    time::WallTime,
};

use crate::StoreError;

const CURRENT_FILE: &str = "decisions.log";
const PREVIOUS_FILE: &str = "decisions.old";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Decision {
    /// This server's sequence number; set by [`Decisions::append`].
    pub id: u64,
    /// By this server's clock.
    pub at: WallTime,
    /// The kind of decision: `placement`, `membership`, `recovery`, …
    pub kind: String,
    /// Its subject, such as `group/web` or `server/kiki`.
    pub about: String,
    /// Its input, sufficient for a replay; null if it was not kept.
    pub input: serde_json::Value,
    /// The result, with its reasons.
    pub outcome: serde_json::Value,
}

/// A decision without its input, for listings.
#[derive(Clone, Debug, PartialEq)]
pub struct Summary {
    pub id: u64,
    pub at: WallTime,
    pub kind: String,
    pub about: String,
    pub outcome: serde_json::Value,
    /// Its input was kept, so it can be replayed.
    pub has_input: bool,
}

/// A [`Decision`] with any type of input.
#[derive(Serialize)]
struct NewRecord<'a, Input> {
    id: u64,
    at: WallTime,
    kind: &'a str,
    about: &'a str,
    input: Option<&'a Input>,
    outcome: &'a serde_json::Value,
}

/// A stored record, with the input skipped.
#[derive(Deserialize)]
struct SummaryRecord {
    /// Records in a newer format fail to parse, and are skipped.
    #[serde(default, rename = "format")]
    _format: Format,
    id: u64,
    at: WallTime,
    kind: String,
    about: String,
    input: Option<IgnoredAny>,
    outcome: serde_json::Value,
}

#[derive(Deserialize)]
struct Id {
    id: u64,
}

/// The journal of one server: one writer at a time, and any number of readers.
pub struct Decisions {
    dir: PathBuf,
    keep: usize,
    max_bytes: u64,
    current: File,
    current_lines: usize,
    current_size: u64,
    next_id: u64,
}

impl Decisions {
    /// Opens the journal in `dir`, which is made when missing; keeps at least `keep` records.
    ///
    /// # Errors
    /// [`StoreError::Io`] or [`StoreError::DiskFull`].
    pub fn open(dir: &Path, keep: usize) -> Result<Self, StoreError> {
        fs::create_dir_all(dir).map_err(|e| StoreError::io("create", dir, e))?;
        let path = dir.join(CURRENT_FILE);
        let (records, lines) = read_records::<Id>(&path)?;
        let last = match records.last() {
            Some(last) => Some(last.id),
            None => read_records::<Id>(&dir.join(PREVIOUS_FILE))?.0.last().map(|last| last.id),
        };
        let mut current = open_for_append(&path)?;
        let size = current.metadata().map_err(|e| StoreError::io("read", &path, e))?.len();
        if lines > 0 {
            // Ends a line that a crash has torn; an empty line does no harm.
            current.write_all(b"\n").map_err(|e| StoreError::io("write", &path, e))?;
        }
        Ok(Self {
            dir: dir.to_owned(),
            keep: keep.max(1),
            max_bytes: u64::MAX,
            current,
            current_lines: lines,
            current_size: size,
            next_id: last.map_or(1, |last| last + 1),
        })
    }

    /// Limits the size of each file, even if fewer records are then kept.
    #[must_use]
    pub fn at_most(self, bytes: u64) -> Self {
        Self { max_bytes: bytes, ..self }
    }

    /// Adds a record and returns the id that it got.
    ///
    /// # Errors
    /// [`StoreError::Io`] or [`StoreError::DiskFull`]; the record is then not kept.
    pub fn append(&mut self, decision: Decision) -> Result<u64, StoreError> {
        self.append_with(&decision, Some(&decision.input))
    }

    /// Stores `input` in place of the decision's own. As a `Value`, it would take several times the memory of its text.
    ///
    /// # Errors
    /// Those of [`Self::append`].
    pub fn append_placement(
        &mut self,
        decision: &Decision,
        input: Option<&RecordedInput>,
    ) -> Result<u64, StoreError> {
        self.append_with(decision, input)
    }

    fn append_with(
        &mut self,
        decision: &Decision,
        input: Option<&impl Serialize>,
    ) -> Result<u64, StoreError> {
        let path = self.dir.join(CURRENT_FILE);
        let failed = |e: io::Error| StoreError::io("write", &path, e);
        let Decision { id: _, at, kind, about, input: _, outcome } = decision;
        let mut record = NewRecord { id: self.next_id, at: *at, kind, about, input, outcome };
        let mut line = encode_line(&record).map_err(failed)?;
        if line_len(&line) > self.max_bytes {
            record.input = None;
            line = encode_line(&record).map_err(failed)?;
        }
        if self.current_lines >= self.keep
            || self.current_size.saturating_add(line_len(&line)) > self.max_bytes
        {
            fs::rename(&path, self.dir.join(PREVIOUS_FILE)).map_err(failed)?;
            self.current = open_for_append(&path)?;
            (self.current_lines, self.current_size) = (0, 0);
        }
        self.current.write_all(line.as_bytes()).map_err(failed)?;
        self.current_lines += 1;
        self.current_size += line_len(&line);
        self.next_id += 1;
        Ok(record.id)
    }

    /// The last `limit` records, oldest first.
    ///
    /// # Errors
    /// When the files cannot be read.
    pub fn list(&self, limit: usize) -> Result<Vec<Decision>, StoreError> {
        let mut all: VecDeque<Decision> = read_records(&self.dir.join(PREVIOUS_FILE))?.0.into();
        all.extend(read_records(&self.dir.join(CURRENT_FILE))?.0);
        all.drain(..all.len().saturating_sub(limit.min(self.keep)));
        Ok(all.into())
    }

    /// One record, while it is kept.
    ///
    /// # Errors
    /// When the files cannot be read.
    pub fn get(&self, id: u64) -> Result<Option<Decision>, StoreError> {
        find(&self.dir, id)
    }
}

/// The last `limit` records of the journal in `dir`, without their inputs, oldest first. Read-only and
/// lock-free: a record that is being written is skipped.
///
/// # Errors
/// When the files cannot be read.
pub fn summaries(dir: &Path, limit: usize) -> Result<Vec<Summary>, StoreError> {
    // The newer file first: a rotation in between then duplicates records instead of losing them.
    let newer = read_records::<SummaryRecord>(&dir.join(CURRENT_FILE))?.0;
    let older = read_records::<SummaryRecord>(&dir.join(PREVIOUS_FILE))?.0;
    let mut all: BTreeMap<u64, SummaryRecord> = older.into_iter().map(|short| (short.id, short)).collect();
    all.extend(newer.into_iter().map(|short| (short.id, short)));
    let left_out = all.len().saturating_sub(limit);
    let kept = all.into_values().skip(left_out);
    Ok(kept
        .map(|SummaryRecord { id, at, kind, about, input, outcome, .. }| Summary {
            id,
            at,
            kind,
            about,
            outcome,
            has_input: input.is_some(),
        })
        .collect())
}

/// One record of the journal in `dir`, while it is kept; changes nothing.
///
/// # Errors
/// When the files cannot be read.
pub fn find(dir: &Path, id: u64) -> Result<Option<Decision>, StoreError> {
    for name in [CURRENT_FILE, PREVIOUS_FILE] {
        // Parse the ids first: inputs are large, and only one is needed.
        let path = dir.join(name);
        for line in lines(&read_or_empty(&path)?) {
            if parse_record::<Id>(line).is_some_and(|short| short.id == id) {
                return Ok(parse_record(line));
            }
        }
    }
    Ok(None)
}

fn encode_line(record: &impl Serialize) -> io::Result<String> {
    let json = serde_json::to_string(&Marked::new(record))?;
    // Starts with a newline, so that a record is never appended to a torn one.
    Ok(format!("\n{:08x} {json}\n", crc32fast::hash(json.as_bytes())))
}

fn line_len(line: &str) -> u64 {
    u64::try_from(line.len()).unwrap_or(u64::MAX)
}

fn open_for_append(path: &Path) -> Result<File, StoreError> {
    File::options().create(true).append(true).open(path).map_err(|e| StoreError::io("open", path, e))
}

/// The intact records of a file, and its number of non-empty lines.
fn read_records<T: DeserializeOwned>(path: &Path) -> Result<(Vec<T>, usize), StoreError> {
    let bytes = read_or_empty(path)?;
    Ok((lines(&bytes).filter_map(parse_record).collect(), lines(&bytes).count()))
}

fn read_or_empty(path: &Path) -> Result<Vec<u8>, StoreError> {
    match fs::read(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        other => other.map_err(|e| StoreError::io("read", path, e)),
    }
}

fn lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty())
}

fn parse_record<T: DeserializeOwned>(line: &[u8]) -> Option<T> {
    let (crc, json) = (line.get(..8)?, line.get(9..)?);
    let crc = u32::from_str_radix(std::str::from_utf8(crc).ok()?, 16).ok()?;
    (crc32fast::hash(json) == crc).then(|| serde_json::from_slice(json).ok())?
}
