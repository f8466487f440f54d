//! The persistent output log of programs: timestamped lines, in two files per resource in the data directory.
//!
//! A dedicated thread writes them, so that a hung disk blocks neither the programs nor their launcher. If
//! output arrives faster than it is written, the newest part is kept, and a line says how much is missing.

use std::{
    collections::{BTreeMap, VecDeque},
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
    time::{Duration, Instant, SystemTime},
};

use tasuki_core::time::WallTime;

/// A file is rotated at this size. One older file is kept.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// Maximum size of all files together. The oldest are removed first.
const MAX_TOTAL_BYTES: u64 = 256 << 20;
/// Maximum bytes buffered per resource.
const MAX_BUFFERED_BYTES: usize = 256 << 10;
/// Pause between writes, which batches the output.
const WRITE_INTERVAL: Duration = Duration::from_millis(200);
/// Digits of a time in a file: milliseconds since 1970.
const TIMESTAMP_DIGITS: usize = 13;
/// Interval of checks against [`MAX_TOTAL_BYTES`].
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// One line that a program printed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// When its first byte was printed.
    pub at: WallTime,
    /// The line, with invalid UTF-8 replaced.
    pub text: String,
}

/// The output log of one server. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct OutputLog(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    dir: PathBuf,
    pending: Mutex<BTreeMap<String, PendingOutput>>,
    /// Held while files are written.
    files: Mutex<Files>,
    /// Set once the thread runs.
    wake: Mutex<Option<SyncSender<()>>>,
}

/// What one resource printed since the last round.
#[derive(Debug, Default)]
struct PendingOutput {
    chunks: VecDeque<(WallTime, Vec<u8>)>,
    bytes: usize,
    lost: usize,
}

#[derive(Debug, Default)]
struct Files {
    /// Per resource, whether its file ends in the middle of a line.
    ends_mid_line: BTreeMap<String, bool>,
    last_sweep: Option<Instant>,
}

impl OutputLog {
    pub(super) fn new(dir: PathBuf) -> Self {
        let (waiting, files, wake) = (Mutex::default(), Mutex::default(), Mutex::default());
        Self(Arc::new(Inner { dir, pending: waiting, files, wake }))
    }

    /// Buffers output. Never waits for the disk.
    pub(super) fn buffer_output(&self, name: &str, printed: &[u8]) {
        let mut all = locked(&self.0.pending);
        let waiting = all.entry(name.to_owned()).or_default();
        waiting.bytes += printed.len();
        waiting.chunks.push_back((now(), printed.to_vec()));
        while waiting.bytes > MAX_BUFFERED_BYTES && waiting.chunks.len() > 1 {
            let dropped = waiting.chunks.pop_front().map_or(0, |(_, part)| part.len());
            waiting.bytes -= dropped;
            waiting.lost += dropped;
        }
        drop(all);
        self.wake();
    }

    fn wake(&self) {
        let mut wake = locked(&self.0.wake);
        if wake.is_none() {
            let (wake_tx, wake_rx) = sync_channel(1);
            let inner = Arc::downgrade(&self.0);
            let thread = thread::Builder::new().name("kept".to_owned());
            match thread.spawn(move || write_loop(&inner, &wake_rx)) {
                Ok(_) => *wake = Some(wake_tx),
                Err(error) => tracing::debug!(%error, "cannot start the thread that saves program output"),
            }
        }
        // If the channel is full, a wake-up is pending already.
        let _awake = wake.as_ref().map(|wake| wake.try_send(()));
    }

    /// At most `most` of a resource's last lines since `since`, oldest first.
    pub(super) fn last_lines(&self, name: &str, most: usize, since: WallTime) -> io::Result<Vec<Line>> {
        // Flush the buffered output first.
        self.0.flush();
        let path = self.0.path(name);
        let mut bytes = read(&path.with_extension("log.1"))?;
        bytes.extend(read(&path)?);
        let mut lines = VecDeque::new();
        let mut last = WallTime::default();
        for line in bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            let line = parse_line(line, last);
            last = line.at;
            if line.at >= since {
                lines.push_back(line);
            }
            if lines.len() > most {
                lines.pop_front();
            }
        }
        Ok(lines.into())
    }
}

/// The writer thread. Ends when the log is dropped.
fn write_loop(inner: &Weak<Inner>, wake_rx: &Receiver<()>) {
    while wake_rx.recv().is_ok() {
        let Some(inner) = inner.upgrade() else { return };
        inner.flush();
        drop(inner);
        thread::sleep(WRITE_INTERVAL);
    }
}

impl Inner {
    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.log"))
    }

    fn flush(&self) {
        let mut files = locked(&self.files);
        let waiting = std::mem::take(&mut *locked(&self.pending));
        for (name, waiting) in waiting {
            if let Err(error) = self.append(&mut files, &name, &waiting) {
                tracing::debug!(name, %error, "cannot save program output");
                files.ends_mid_line.remove(&name);
            }
        }
        if files.last_sweep.is_none_or(|swept| swept.elapsed() >= SWEEP_INTERVAL) {
            files.last_sweep = Some(Instant::now());
            if let Err(error) = sweep(&self.dir, MAX_TOTAL_BYTES) {
                tracing::debug!(%error, "cannot prune saved program output");
            }
        }
    }

    fn append(&self, files: &mut Files, name: &str, waiting: &PendingOutput) -> io::Result<()> {
        let path = self.path(name);
        let mut file = open(&self.dir, &path)?;
        let mut within = match files.ends_mid_line.get(name) {
            Some(within) => *within,
            None => ends_within_a_line(&mut file)?,
        };
        let mut text = Vec::with_capacity(waiting.bytes + 64);
        if waiting.lost > 0 {
            let at = waiting.chunks.front().map_or_else(now, |(at, _)| *at);
            let end = if within { "\n" } else { "" };
            text.extend(
                format!("{end}{:013} … {} bytes are missing here\n", at.0, waiting.lost).into_bytes(),
            );
            within = false;
        }
        for (at, part) in &waiting.chunks {
            for line in part.split_inclusive(|byte| *byte == b'\n') {
                if !within {
                    text.extend(format!("{:013} ", at.0).into_bytes());
                }
                text.extend(line);
                within = !line.ends_with(b"\n");
            }
        }
        if file.metadata()?.len() + text.len() as u64 > MAX_FILE_BYTES {
            fs::rename(&path, path.with_extension("log.1"))?;
            file = open(&self.dir, &path)?;
        }
        file.write_all(&text)?;
        files.ends_mid_line.insert(name.to_owned(), within);
        Ok(())
    }
}

/// Creates the directory with mode 0700, since output may be confidential.
fn open(dir: &Path, path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.create(true).append(true).read(true);
    match options.open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
            options.open(path)
        }
        other => other,
    }
}

fn ends_within_a_line(file: &mut File) -> io::Result<bool> {
    if file.metadata()?.len() == 0 {
        return Ok(false);
    }
    let mut last = [0];
    file.seek(SeekFrom::End(-1))?;
    file.read_exact(&mut last)?;
    Ok(last != *b"\n")
}

/// Parses a line. A fragment without a timestamp gets that of the previous line.
fn parse_line(line: &[u8], before: WallTime) -> Line {
    let text = String::from_utf8_lossy(line);
    let timed = text.split_once(' ').filter(|(at, _)| at.len() == TIMESTAMP_DIGITS);
    let timed = timed.and_then(|(at, text)| Some((at.parse().ok()?, text)));
    match timed {
        Some((at, text)) => Line { at: WallTime(at), text: text.to_owned() },
        None => Line { at: before, text: text.into_owned() },
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        other => other,
    }
}

/// Removes the oldest files until all together are no longer than `most`.
fn sweep(dir: &Path, most: u64) -> io::Result<()> {
    let mut all = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let about = entry.metadata()?;
        all.push((about.modified().unwrap_or(SystemTime::UNIX_EPOCH), about.len(), entry.path()));
    }
    let mut length: u64 = all.iter().map(|(_, length, _)| length).sum();
    all.sort();
    for (_, shorter, path) in all {
        if length <= most {
            break;
        }
        fs::remove_file(path)?;
        length -= shorter;
    }
    Ok(())
}

fn now() -> WallTime {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    WallTime(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn texts(kept: &OutputLog, most: usize) -> Vec<String> {
        kept.last_lines("g.r", most, WallTime(0)).unwrap().into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn the_next_boot_finds_what_was_printed_with_its_time() {
        let dir = tempfile::tempdir().unwrap();
        let log_dir = dir.path().join("output");
        let before = now();
        let kept = OutputLog::new(log_dir.clone());
        kept.buffer_output("g.r", b"one\ntwo, \x1b[31mr");
        kept.buffer_output("g.r", b"ed\n\n12 monkeys\nand no end");
        assert_eq!(texts(&kept, 10), ["one", "two, \u{1b}[31mred", "", "12 monkeys", "and no end"]);
        let next = OutputLog::new(log_dir);
        next.buffer_output("g.r", b" yet\nafter it\n");
        assert_eq!(texts(&next, 2), ["and no end yet", "after it"]);
        let lines = next.last_lines("g.r", 10, WallTime(0)).unwrap();
        assert!(lines.iter().all(|line| line.at >= before && line.at <= now()), "{lines:?}");
        assert_eq!(next.last_lines("g.r", 10, WallTime(now().0 + 60_000)).unwrap(), []);
        assert_eq!(next.last_lines("g.other", 10, WallTime(0)).unwrap(), []);
    }

    #[test]
    fn of_too_much_the_last_part_is_kept_and_the_rest_is_counted() {
        let dir = tempfile::tempdir().unwrap();
        let kept = OutputLog::new(dir.path().join("output"));
        let part = [b"x".repeat(9_999), b"\n".to_vec()].concat();
        for _ in 0..1000 {
            kept.buffer_output("g.r", &part);
        }
        kept.buffer_output("g.r", b"the last words\n");
        assert_eq!(texts(&kept, 1), ["the last words"]);
        assert!(texts(&kept, 1000).iter().any(|line| line.ends_with("bytes are missing here")));
        for round in 0..20 {
            kept.buffer_output("g.r", &b"y\n".repeat(50_000));
            kept.buffer_output("g.r", format!("{round}\n").as_bytes());
            assert_eq!(texts(&kept, 1), [round.to_string()]);
        }
        for file in fs::read_dir(dir.path().join("output")).unwrap() {
            assert!(
                file.unwrap().metadata().unwrap().len() <= MAX_FILE_BYTES + 4 * MAX_BUFFERED_BYTES as u64
            );
        }
    }

    #[test]
    fn the_oldest_files_go_first() {
        let dir = tempfile::tempdir().unwrap();
        for (age, name) in ["old", "older", "oldest"].into_iter().enumerate() {
            let mut file = File::create(dir.path().join(name)).unwrap();
            file.write_all(&[0; 100]).unwrap();
            file.set_modified(SystemTime::now() - Duration::from_secs(60 * age as u64)).unwrap();
        }
        sweep(dir.path(), 250).unwrap();
        assert!(dir.path().join("older").exists() && !dir.path().join("oldest").exists());
    }
}
