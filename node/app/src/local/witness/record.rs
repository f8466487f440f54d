//! One cluster's tie-break record, in a plain file. A value is durable before it is returned.
//!
//! The file has three lines: a header, the record as JSON, and a checksum of both. A swap writes a new file,
//! syncs it, renames it over the old one and syncs the directory. A corrupt file is an error, and never
//! counts as a missing record (R17).

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use tasuki_actors::ports::Swap;
use tasuki_core::{ids::Lineage, membership::tie_break::Record};
use tasuki_files::internal::AtomicFile;

use super::WitnessError;

const HEADER: &str = "tasuki tie-break record 1";
const FILE: &str = "tie_break.record";

/// One cluster's record. The caller must have exclusive use of the directory.
#[derive(Debug)]
pub struct RecordFile {
    path: PathBuf,
    lineage: Lineage,
    /// The cached value on disk; unknown after a failed swap.
    cache: Mutex<Option<Option<Record>>>,
}

impl RecordFile {
    /// The record in `dir` for the cluster ID `lineage`. Reads nothing yet.
    #[must_use]
    pub fn new(dir: &Path, lineage: Lineage) -> Self {
        Self { path: dir.join(FILE), lineage, cache: Mutex::default() }
    }

    /// The record; `None` if there is none. Blocking I/O.
    ///
    /// # Errors
    /// When it is corrupt, unreadable, or belongs to another cluster ID.
    pub fn read(&self) -> Result<Option<Record>, WitnessError> {
        self.load(&mut self.lock_cache())
    }

    /// Compare-and-swap: replaces `from` with `to`. Blocking I/O.
    ///
    /// # Errors
    /// As for [`Self::read`]. After a write error the outcome is unknown: read again.
    pub fn swap(&self, from: Option<&Record>, to: &Record) -> Result<Swap, WitnessError> {
        let mut known = self.lock_cache();
        let now = self.load(&mut known)?;
        if now.as_ref() != from {
            return Ok(Swap::Other(now));
        }
        self.check_lineage(&to.lineage)?;
        if let Some(now) = now.filter(|now| to.number < now.number) {
            return Err(WitnessError::Backwards { have: now.number, wanted: to.number });
        }
        *known = None;
        self.write(to).map_err(WitnessError::files(&self.path))?;
        *known = Some(Some(to.clone()));
        Ok(Swap::Done)
    }

    fn lock_cache(&self) -> MutexGuard<'_, Option<Option<Record>>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn load(&self, known: &mut Option<Option<Record>>) -> Result<Option<Record>, WitnessError> {
        if let Some(record) = known {
            return Ok(record.clone());
        }
        let files = WitnessError::files;
        let record = match fs::read(&self.path) {
            Ok(bytes) => {
                let record = self.parse(&bytes)?;
                // A swap may have been interrupted between the rename and its last sync. Make the value
                // durable before returning it.
                File::open(&self.path).and_then(|file| file.sync_all()).map_err(files(&self.path))?;
                Some(record)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(files(&self.path)(error)),
        };
        self.sync_directory().map_err(files(&self.path))?;
        *known = Some(record.clone());
        Ok(record)
    }

    fn parse(&self, bytes: &[u8]) -> Result<Record, WitnessError> {
        let damaged = |why: &str| WitnessError::Damaged { place: self.path.clone(), why: why.to_owned() };
        let text = std::str::from_utf8(bytes).map_err(|_| damaged("it is not text"))?;
        let mut lines = text.split_inclusive('\n');
        let (Some(head), Some(json), Some(sum), None) =
            (lines.next(), lines.next(), lines.next(), lines.next())
        else {
            return Err(damaged("it does not have three lines"));
        };
        if head.trim_end() != HEADER {
            return Err(damaged("its header is invalid"));
        }
        if sum.strip_suffix('\n') != Some(&checksum(head, json)) {
            return Err(damaged("its checksum is wrong"));
        }
        let record: Record =
            serde_json::from_str(json).map_err(|error| damaged(&format!("it cannot be read: {error}")))?;
        self.check_lineage(&record.lineage)?;
        Ok(record)
    }

    fn check_lineage(&self, lineage: &Lineage) -> Result<(), WitnessError> {
        if *lineage == self.lineage {
            return Ok(());
        }
        Err(WitnessError::OtherLineage { ours: self.lineage.clone(), theirs: lineage.clone() })
    }

    fn write(&self, record: &Record) -> io::Result<()> {
        let head = format!("{HEADER}\n");
        let json = format!("{}\n", serde_json::to_string(record)?);
        let sum = checksum(&head, &json);
        AtomicFile::new(&self.path).private().write(format!("{head}{json}{sum}\n").as_bytes())
    }

    fn sync_directory(&self) -> io::Result<()> {
        let dir = self.path.parent().unwrap_or(Path::new("."));
        File::open(dir)?.sync_all()
    }
}

fn checksum(head: &str, json: &str) -> String {
    let sum = ring::digest::digest(&ring::digest::SHA256, format!("{head}{json}").as_bytes());
    sum.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::{sync::Arc, thread};

    use tasuki_core::{ids::RaftId, membership::tie_break::Mode};
    use tempfile::TempDir;

    use super::*;

    fn record(number: u64, mode: Mode) -> Record {
        Record { lineage: Lineage::from("one"), number, mode }
    }

    const PAIR: Mode = Mode::Pair(RaftId(1), RaftId(2));

    fn open(dir: &TempDir) -> RecordFile {
        RecordFile::new(dir.path(), Lineage::from("one"))
    }

    #[test]
    fn r14_a_record_is_swapped_only_for_the_one_that_was_read_and_survives() {
        let dir = TempDir::new().unwrap();
        let (pair, sole) = (record(1, PAIR), record(2, Mode::Sole(RaftId(1))));
        let file = open(&dir);
        assert_eq!(file.read().unwrap(), None);
        assert_eq!(file.swap(Some(&sole), &pair).unwrap(), Swap::Other(None));
        assert_eq!(file.swap(None, &pair).unwrap(), Swap::Done);
        assert_eq!(file.swap(None, &sole).unwrap(), Swap::Other(Some(pair.clone())));
        assert_eq!(file.swap(Some(&pair), &sole).unwrap(), Swap::Done);
        assert_eq!(open(&dir).read().unwrap(), Some(sole.clone()));
        assert!(matches!(file.swap(Some(&sole), &pair), Err(WitnessError::Backwards { have: 2, wanted: 1 })));
    }

    #[test]
    fn r14_of_many_swaps_at_once_exactly_one_is_done() {
        let dir = TempDir::new().unwrap();
        let file = Arc::new(open(&dir));
        file.swap(None, &record(1, PAIR)).unwrap();
        let claims = (1..=16).map(|id| {
            let file = file.clone();
            thread::spawn(move || {
                let sole = record(2, Mode::Sole(RaftId(id)));
                (file.swap(Some(&record(1, PAIR)), &sole).unwrap() == Swap::Done).then_some(sole)
            })
        });
        let claims: Vec<_> = claims.collect::<Vec<_>>().into_iter().map(|t| t.join().unwrap()).collect();
        let won: Vec<Record> = claims.into_iter().flatten().collect();
        assert_eq!(won.len(), 1, "{won:?}");
        assert_eq!(open(&dir).read().unwrap(), won.first().cloned());
    }

    #[test]
    fn r17_a_damaged_record_is_refused_and_never_blank() {
        let dir = TempDir::new().unwrap();
        open(&dir).swap(None, &record(1, PAIR)).unwrap();
        let path = dir.path().join(FILE);
        let whole = fs::read(&path).unwrap();
        // Every single byte matters, and every length.
        for at in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 0x10;
            for damaged in [flipped, whole[..at].to_vec()] {
                fs::write(&path, &damaged).unwrap();
                let file = open(&dir);
                let error = file.read().unwrap_err();
                assert_eq!(error.code(), "TSK-1752", "byte {at}: {error}");
                assert!(file.swap(None, &record(9, PAIR)).is_err(), "byte {at}");
            }
        }
        fs::write(&path, &whole).unwrap();
        assert_eq!(open(&dir).read().unwrap(), Some(record(1, PAIR)));
    }

    #[test]
    fn r24_a_record_of_another_registry_is_refused() {
        let dir = TempDir::new().unwrap();
        open(&dir).swap(None, &record(1, PAIR)).unwrap();
        let other = RecordFile::new(dir.path(), Lineage::from("other"));
        assert_eq!(other.read().unwrap_err().code(), "TSK-1751");
        let foreign = Record { lineage: Lineage::from("other"), ..record(2, PAIR) };
        let refused = open(&dir).swap(Some(&record(1, PAIR)), &foreign).unwrap_err();
        assert_eq!(refused.code(), "TSK-1751");
    }

    #[test]
    fn crash_leftovers_are_no_record() {
        let dir = TempDir::new().unwrap();
        fs::write(dir.path().join("tie_break.new"), b"half a rec").unwrap();
        let file = open(&dir);
        assert_eq!(file.read().unwrap(), None);
        assert_eq!(file.swap(None, &record(1, PAIR)).unwrap(), Swap::Done);
    }

    #[test]
    fn after_a_swap_that_failed_the_disk_is_asked_again() {
        let dir = TempDir::new().unwrap();
        let file = open(&dir);
        file.swap(None, &record(1, PAIR)).unwrap();
        // A directory at the temporary file's path cannot be removed as a file.
        let draft = dir.path().join("tie_break.new");
        fs::create_dir(&draft).unwrap();
        let sole = record(2, Mode::Sole(RaftId(1)));
        assert_eq!(file.swap(Some(&record(1, PAIR)), &sole).unwrap_err().code(), "TSK-1757");
        assert_eq!(file.read().unwrap(), Some(record(1, PAIR)));
        fs::remove_dir(&draft).unwrap();
        assert_eq!(file.swap(Some(&record(1, PAIR)), &sole).unwrap(), Swap::Done);
    }
}
