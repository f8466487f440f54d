//! Captures the output of programs, in one bounded file per resource.
//!
//! A program writes to a named pipe that it also holds open for reading, so it survives a restart of the
//! node, and the next node finds the pipe. A thread of the node copies the pipe to the file and rotates that.
//! Output that cannot be written, as on a full disk, is dropped, so that it never fails a program. The file
//! is in memory and lasts for one boot; [`OutputLog`] is the persistent copy.

use std::{
    collections::BTreeMap,
    fs::{self, File, OpenOptions},
    io::{self, ErrorKind, Read, Seek, SeekFrom, Write},
    os::{fd::AsFd, unix::fs::OpenOptionsExt},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    thread,
    time::Duration,
};

use nix::{
    errno::Errno,
    libc,
    sys::{
        epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags},
        stat::Mode,
    },
    unistd::mkfifo,
};
use tasuki_core::{
    ids::{GroupName, ResourceName},
    time::WallTime,
    types::REASON,
};

use super::{
    output_log::{Line, OutputLog},
    secrets::ProgramSecrets,
};
use crate::{captured::CapturedOutput, records};

/// A file is rotated at this size. One older file is kept.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// Pipe capacity: enough for the output during a restart of the node.
const PIPE_CAPACITY: usize = 1 << 20;
/// Pause after each round, so that a program that prints constantly does not cost a whole CPU.
const ROUND_PAUSE: Duration = Duration::from_millis(2);
/// Milliseconds between the thread's checks whether it is still needed.
const IDLE_CHECK_INTERVAL_MS: u16 = 1000;
/// How much of the end of the output goes into an error message.
const TAIL_BYTES: usize = 2048;
const TAIL_LINES: usize = 5;
/// Prefixes with which agents and action scripts mark their failure reason.
const REASON_PREFIXES: [&str; 2] = [REASON, "CRS_ERROR:"];

/// The captured output of one server's programs. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Outputs(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    logs: PathBuf,
    pipes: PathBuf,
    persistent_log: OutputLog,
    open: Mutex<OpenPipes>,
}

#[derive(Debug, Default)]
struct OpenPipes {
    /// Set once the thread runs.
    epoll: Option<Arc<Epoll>>,
    /// Indices into `streams`.
    names: BTreeMap<String, usize>,
    streams: Vec<Stream>,
}

type Stream = Arc<Mutex<PipeCopier>>;

/// One pipe, and the file that it goes to.
#[derive(Debug)]
struct PipeCopier {
    pipe: File,
    path: PathBuf,
    name: String,
    persistent_log: OutputLog,
}

/// The output of one run of one command.
#[derive(Clone, Debug)]
pub(super) struct Output {
    stream: Stream,
    start_offset: u64,
    secrets: ProgramSecrets,
}

impl Outputs {
    /// `kept` is the directory of the persistent copy.
    pub(super) fn new(logs: PathBuf, pipes: PathBuf, kept: PathBuf) -> Self {
        Self(Arc::new(Inner { logs, pipes, persistent_log: OutputLog::new(kept), open: Mutex::default() }))
    }

    /// At most `most` of a resource's last lines since `since`, oldest first. Reads the disk.
    pub(super) fn last_lines(
        &self,
        group: &GroupName,
        resource: &ResourceName,
        most: usize,
        since: WallTime,
    ) -> io::Result<Vec<Line>> {
        let name = records::file_name(group, resource);
        let stream = {
            let open = self.0.open.lock().unwrap_or_else(PoisonError::into_inner);
            open.names.get(&name).and_then(|at| open.streams.get(*at)).cloned()
        };
        if let Some(stream) = stream {
            locked(&stream).catch_up();
        }
        self.0.persistent_log.last_lines(&name, most, since)
    }

    /// Opens a resource's output for a new run, which excludes earlier output.
    pub(super) fn open(
        &self,
        group: &GroupName,
        resource: &ResourceName,
        secrets: ProgramSecrets,
    ) -> io::Result<(Output, File)> {
        let name = records::file_name(group, resource);
        let stream = self.stream(&name)?;
        let from = locked(&stream).catch_up();
        // Also for reading: without a reader, the program's next write would raise SIGPIPE.
        let file = OpenOptions::new().read(true).write(true).open(self.0.pipe(&name))?;
        Ok((Output { stream, start_offset: from, secrets }, file))
    }

    /// Resumes reading the pipes of programs that a previous node left running, and removes other pipes.
    pub(super) fn resume(&self, runs: impl Fn(&GroupName, &ResourceName) -> bool) -> io::Result<()> {
        let Some(pipes) = if_exists(fs::read_dir(&self.0.pipes))? else { return Ok(()) };
        for entry in pipes {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            match records::parse_file_name(&name) {
                Some((group, resource)) if runs(&group, &resource) => drop(self.stream(&name)?),
                _ => {
                    // Keep a pipe that was opened meanwhile.
                    let open = self.0.open.lock().unwrap_or_else(PoisonError::into_inner);
                    if !open.names.contains_key(&name) {
                        if_exists(fs::remove_file(entry.path()))?;
                    }
                }
            }
        }
        Ok(())
    }

    fn stream(&self, name: &str) -> io::Result<Stream> {
        let mut open = self.0.open.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(stream) = open.names.get(name).and_then(|at| open.streams.get(*at)) {
            return Ok(stream.clone());
        }
        fs::create_dir_all(&self.0.pipes)?;
        let path = self.0.pipe(name);
        match mkfifo(&path, Mode::S_IRUSR | Mode::S_IWUSR) {
            Ok(()) | Err(Errno::EEXIST) => {}
            Err(errno) => return Err(errno.into()),
        }
        let mut options = OpenOptions::new();
        let pipe = options.read(true).write(true).custom_flags(libc::O_NONBLOCK).open(&path)?;
        let _the_usual_size_does_too = rustix::pipe::fcntl_setpipe_size(&pipe, PIPE_CAPACITY);
        let ready = match &open.epoll {
            Some(ready) => ready.clone(),
            None => open.epoll.insert(self.start()?).clone(),
        };
        let at = open.streams.len();
        ready.add(pipe.as_fd(), EpollEvent::new(EpollFlags::EPOLLIN, at as u64))?;
        let (path, kept) = (self.0.logs.join(format!("{name}.log")), self.0.persistent_log.clone());
        let stream =
            Arc::new(Mutex::new(PipeCopier { pipe, path, name: name.to_owned(), persistent_log: kept }));
        open.streams.push(stream.clone());
        open.names.insert(name.to_owned(), at);
        Ok(stream)
    }

    /// Starts the copying thread.
    fn start(&self) -> io::Result<Arc<Epoll>> {
        let ready = Arc::new(Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?);
        let (inner, events) = (Arc::downgrade(&self.0), ready.clone());
        thread::Builder::new().name("output".to_owned()).spawn(move || copy_loop(&inner, &events))?;
        Ok(ready)
    }
}

impl Inner {
    fn pipe(&self, name: &str) -> PathBuf {
        self.pipes.join(name)
    }
}

fn locked(stream: &Stream) -> MutexGuard<'_, PipeCopier> {
    stream.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The copying thread. Ends when the outputs are dropped.
fn copy_loop(inner: &Weak<Inner>, ready: &Epoll) {
    let mut events = [EpollEvent::empty(); 64];
    loop {
        let some = ready.wait(&mut events, IDLE_CHECK_INTERVAL_MS).unwrap_or(0);
        let Some(inner) = inner.upgrade() else { return };
        let streams: Vec<Stream> = {
            let open = inner.open.lock().unwrap_or_else(PoisonError::into_inner);
            let at = |event: &EpollEvent| usize::try_from(event.data()).ok();
            events[..some].iter().filter_map(|event| open.streams.get(at(event)?).cloned()).collect()
        };
        streams.iter().for_each(|stream| {
            locked(stream).catch_up();
        });
        thread::sleep(ROUND_PAUSE);
    }
}

impl PipeCopier {
    /// Copies pending output, at most one pipe's capacity. Returns the file's new length.
    fn catch_up(&mut self) -> u64 {
        let mut buffer = [0; 1 << 16];
        let mut moved = 0;
        while moved < PIPE_CAPACITY {
            match self.pipe.read(&mut buffer) {
                Ok(length @ 1..) => {
                    moved += length;
                    self.persistent_log.buffer_output(&self.name, &buffer[..length]);
                    if let Err(error) = self.append(&buffer[..length]) {
                        tracing::debug!(path = %self.path.display(), %error, "output was dropped");
                    }
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Ok(0) | Err(_) => break,
            }
        }
        fs::metadata(&self.path).map_or(0, |file| file.len())
    }

    fn append(&self, bytes: &[u8]) -> io::Result<()> {
        let mut file = OpenOptions::new().create(true).append(true).open(&self.path)?;
        if file.metadata()?.len() + bytes.len() as u64 > MAX_FILE_BYTES {
            rotate(&self.path)?;
        }
        file.write_all(bytes)
    }
}

impl Output {
    /// The last lines of this run, prefixed with `; last output: `. Empty if it printed nothing.
    pub(super) fn last_output(&self) -> String {
        let text = self.read_tail().map(|tail| self.secrets.mask(&tail)).unwrap_or_default();
        let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
        if lines.is_empty() {
            return String::new();
        }
        if let Some(why) = reason(&text) {
            return format!("; it says: {why}");
        }
        let last = &lines[lines.len().saturating_sub(TAIL_LINES)..];
        format!("; last output: {}", last.join(" | "))
    }

    /// Masks other text that this run has produced.
    pub(super) fn mask(&self, text: &str) -> String {
        let mut captured = CapturedOutput::head(text.len());
        captured.append(text.as_bytes());
        self.secrets.mask(&captured)
    }

    fn read_tail(&self) -> io::Result<CapturedOutput> {
        let mut stream = locked(&self.stream);
        let length = stream.catch_up();
        let mut file = File::open(&stream.path)?;
        // After a rotation, the file is shorter than this run's start offset.
        let from = if length < self.start_offset { 0 } else { self.start_offset };
        // One more byte tells the tail that it is cut.
        let most = TAIL_BYTES as u64 + 1;
        file.seek(SeekFrom::Start(from.max(length.saturating_sub(most))))?;
        let (mut bytes, mut tail) = (Vec::new(), CapturedOutput::tail(TAIL_BYTES));
        file.take(most).read_to_end(&mut bytes)?;
        tail.append(&bytes);
        Ok(tail)
    }
}

/// The last line that a program marks as the reason why it failed.
pub(super) fn reason(printed: &str) -> Option<&str> {
    printed
        .lines()
        .rev()
        .find_map(|line| REASON_PREFIXES.iter().find_map(|mark| Some(line.trim().strip_prefix(mark)?.trim())))
}

/// Rotates oversized files. Programs that an older version started write to them directly.
pub(super) fn rotate_oversized(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let is_log = path.extension().is_some_and(|extension| extension == "log");
        if is_log && fs::metadata(&path).is_ok_and(|file| file.len() > MAX_FILE_BYTES) {
            rotate(&path)?;
        }
    }
    Ok(())
}

/// Rotates by copying and truncating, so that open descriptors stay valid.
fn rotate(path: &Path) -> io::Result<()> {
    let older = path.with_extension("log.1");
    if let Err(error) = fs::copy(path, &older) {
        tracing::debug!(path = %path.display(), %error, "rotated output was dropped");
        let _half_of_it_helps_nobody = fs::remove_file(older);
    }
    OpenOptions::new().write(true).open(path)?.set_len(0)
}

fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    struct Bench {
        dir: tempfile::TempDir,
        outputs: Outputs,
        group: GroupName,
        resource: ResourceName,
    }

    impl Bench {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let outputs =
                Outputs::new(dir.path().to_owned(), dir.path().join("pipes"), dir.path().join("kept"));
            Self { dir, outputs, group: "g".into(), resource: "r".into() }
        }

        /// The outputs of a restarted node.
        fn next(&self) -> Outputs {
            let Inner { logs, pipes, .. } = &*self.outputs.0;
            Outputs::new(logs.clone(), pipes.clone(), self.dir.path().join("kept"))
        }

        fn open(&self) -> (Output, File) {
            self.outputs.open(&self.group, &self.resource, ProgramSecrets::default()).unwrap()
        }

        fn length(&self, name: &str) -> u64 {
            fs::metadata(self.dir.path().join(name)).map_or(0, |file| file.len())
        }
    }

    #[test]
    fn only_the_last_lines_of_this_run_are_reported() {
        let bench = Bench::new();
        let (_, mut file) = bench.open();
        writeln!(file, "of the run before").unwrap();
        let (output, mut file) = bench.open();
        assert_eq!(output.last_output(), "");
        for line in 1..=7 {
            writeln!(file, "line {line}").unwrap();
        }
        assert_eq!(output.last_output(), "; last output: line 3 | line 4 | line 5 | line 6 | line 7");
    }

    #[test]
    fn reported_output_has_no_terminal_controls() {
        let bench = Bench::new();
        let (output, mut file) = bench.open();
        writeln!(file, "\u{1b}[31mno route\u{1b}[0m\u{1b}[2J für Käse").unwrap();
        assert_eq!(output.last_output(), "; last output: no route\\u{1b}[2J für Käse");
    }

    #[test]
    fn an_output_flood_is_neither_blocked_nor_kept_whole() {
        let bench = Bench::new();
        let (output, mut file) = bench.open();
        let chunk = vec![b'x'; 100_000];
        for _ in 0..500 {
            file.write_all(&chunk).unwrap();
            assert!(bench.length("g.r.log") <= MAX_FILE_BYTES && bench.length("g.r.log.1") <= MAX_FILE_BYTES);
        }
        writeln!(file, "\nafterwards").unwrap();
        assert!(output.last_output().ends_with("| afterwards"), "{}", output.last_output());
    }

    #[test]
    fn output_without_a_reader_is_found_by_the_next_node() {
        let mut bench = Bench::new();
        let (_, mut file) = bench.open();
        bench.outputs = bench.next();
        writeln!(file, "meanwhile").unwrap();
        bench.outputs.resume(|_, _| true).unwrap();
        while bench.length("g.r.log") == 0 {
            thread::yield_now();
        }
        assert_eq!(fs::read_to_string(bench.dir.path().join("g.r.log")).unwrap(), "meanwhile\n");
        let next = bench.next();
        next.resume(|_, _| false).unwrap();
        assert_eq!(fs::read_dir(&bench.outputs.0.pipes).unwrap().count(), 0);
    }

    #[test]
    fn output_survives_a_reboot() {
        let bench = Bench::new();
        let (_, mut file) = bench.open();
        writeln!(file, "before").unwrap();
        let printed = |outputs: &Outputs| -> Vec<String> {
            let lines = outputs.last_lines(&bench.group, &bench.resource, 10, WallTime(0)).unwrap();
            lines.into_iter().map(|line| line.text).collect()
        };
        assert_eq!(printed(&bench.outputs), ["before"]);
        fs::remove_file(bench.dir.path().join("g.r.log")).unwrap();
        fs::remove_dir_all(bench.dir.path().join("pipes")).unwrap();
        assert_eq!(printed(&bench.next()), ["before"]);
    }

    #[test]
    fn unwritable_output_is_dropped() {
        let bench = Bench::new();
        fs::create_dir(bench.dir.path().join("g.r.log")).unwrap();
        let (output, mut file) = bench.open();
        for _ in 0..100 {
            file.write_all(&[b'x'; 100_000]).unwrap();
        }
        assert_eq!(output.last_output(), "");
    }

    #[test]
    fn a_file_that_an_older_version_writes_to_is_emptied_under_its_writer() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("g.r.log");
        let mut file = OpenOptions::new().create(true).append(true).open(&path).unwrap();
        file.write_all(&vec![b'x'; usize::try_from(MAX_FILE_BYTES).unwrap() + 1]).unwrap();
        rotate_oversized(dir.path()).unwrap();
        writeln!(file, "afterwards").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "afterwards\n");
    }
}
