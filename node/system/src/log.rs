//! Logging to stderr for the long-running processes. `TASUKI_LOG` sets the filter.

use std::{
    collections::HashMap,
    env,
    io::{self, IsTerminal as _, Write},
    os::fd::AsFd,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use nix::{
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::stat::fstat,
};
use tasuki_core::internal::bidi;
use tracing::{Level, Metadata, callsite::Identifier};
use tracing_subscriber::{EnvFilter, fmt::MakeWriter};

const DEFAULT_FILTER: &str = "info,openraft=error,ractor=off,hickory_proto=off";
/// A writable pipe accepts at least this many bytes without blocking.
const PIPE_BUF: usize = 4096;
/// One statement of the guard may log this many lines in a row, and then one in each [`REFILL_INTERVAL`].
const BURST_LINES: u32 = 20;
const REFILL_INTERVAL: Duration = Duration::from_secs(5);

/// The filter from `TASUKI_LOG`, or the default.
#[must_use]
pub fn filter() -> EnvFilter {
    EnvFilter::try_from_env("TASUKI_LOG").unwrap_or_else(|_| EnvFilter::new(DEFAULT_FILTER))
}

/// The guard's log, which drops lines instead of blocking. The reader may be stopped or waiting for a disk,
/// and lease expiry must not wait for it (R10).
pub fn without_waiting() {
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter())
        .with_ansi(io::stderr().is_terminal())
        .with_target(false)
        .with_writer(RateLimited::new(JournalPriority::new(|| Lossy(io::stderr()))));
    // An error means that a subscriber is installed already, as in a test.
    let _ = log.try_init();
}

/// Prefixes each line with its syslog priority if stderr is the journal, so that `journalctl -p warning`
/// works. Escapes bidirectional controls wherever the log goes.
pub struct JournalPriority<M> {
    inner: M,
    journal: bool,
}

impl<M> JournalPriority<M> {
    /// For lines that go to stderr.
    #[must_use]
    pub fn new(make: M) -> Self {
        // systemd identifies the journal stream by device and inode.
        let stream = fstat(io::stderr()).map(|stream| format!("{}:{}", stream.st_dev, stream.st_ino));
        Self { inner: make, journal: stream.is_ok_and(|stream| env::var("JOURNAL_STREAM") == Ok(stream)) }
    }
}

impl<'a, M: MakeWriter<'a>> MakeWriter<'a> for JournalPriority<M> {
    type Writer = JournalPriorityWriter<M::Writer>;

    fn make_writer(&'a self) -> Self::Writer {
        JournalPriorityWriter { prefix: "", inner: self.inner.make_writer() }
    }

    fn make_writer_for(&'a self, of: &Metadata<'_>) -> Self::Writer {
        let before = if self.journal { priority_prefix(*of.level()) } else { "" };
        JournalPriorityWriter { prefix: before, inner: self.inner.make_writer_for(of) }
    }
}

/// As in sd-daemon(3).
fn priority_prefix(level: Level) -> &'static str {
    match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    }
}

/// Expects one whole line per write, as `tracing` sends it.
pub struct JournalPriorityWriter<W> {
    prefix: &'static str,
    inner: W,
}

impl<W: Write> Write for JournalPriorityWriter<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = std::str::from_utf8(line).map(bidi::escaped);
        let shown = text.as_ref().map_or(line, |text| text.as_bytes());
        // One write, or other threads' lines could interleave.
        self.inner.write_all(&[self.prefix.as_bytes(), shown].concat())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// Summarises the lines of a statement that logs too often: the next line that passes says how many were dropped.
struct RateLimited<M> {
    inner: M,
    statements: Mutex<HashMap<Identifier, Allowance>>,
}

struct Allowance {
    /// When the whole burst is available again.
    full_at: Instant,
    dropped: u64,
}

impl Allowance {
    /// How many lines were dropped before this one; `None` if this one is dropped too.
    fn admit(&mut self, now: Instant) -> Option<u64> {
        if self.full_at.saturating_duration_since(now) > REFILL_INTERVAL * (BURST_LINES - 1) {
            self.dropped += 1;
            return None;
        }
        self.full_at = self.full_at.max(now) + REFILL_INTERVAL;
        Some(std::mem::take(&mut self.dropped))
    }
}

impl<M> RateLimited<M> {
    fn new(make: M) -> Self {
        Self { inner: make, statements: Mutex::default() }
    }
}

impl<'a, M: MakeWriter<'a>> MakeWriter<'a> for RateLimited<M> {
    type Writer = RateLimitedWriter<M::Writer>;

    fn make_writer(&'a self) -> Self::Writer {
        RateLimitedWriter { dropped: Some(0), inner: self.inner.make_writer() }
    }

    fn make_writer_for(&'a self, of: &Metadata<'_>) -> Self::Writer {
        let (mut all, now) = (self.statements.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        let dropped = all.entry(of.callsite()).or_insert(Allowance { full_at: now, dropped: 0 }).admit(now);
        RateLimitedWriter { dropped, inner: self.inner.make_writer_for(of) }
    }
}

struct RateLimitedWriter<W> {
    /// The result of [`Allowance::admit`].
    dropped: Option<u64>,
    inner: W,
}

impl<W: Write> Write for RateLimitedWriter<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match self.dropped {
            None => {}
            Some(0) => self.inner.write_all(line)?,
            Some(count) => {
                let summary = format!(" ({count} similar lines were dropped)\n");
                self.inner.write_all(&[line.trim_ascii_end(), summary.as_bytes()].concat())?;
            }
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// Writes what can be written at once, and drops the rest.
struct Lossy<W>(W);

impl<W: Write + AsFd> Write for Lossy<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut ready = [PollFd::new(self.0.as_fd(), PollFlags::POLLOUT)];
        if poll(&mut ready, PollTimeout::ZERO) == Ok(1) {
            // There is nowhere to report a failure.
            let _ = self.0.write(&line[..line.len().min(PIPE_BUF)]);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

// Former names.
#[doc(hidden)]
pub use self::{JournalPriority as Weighed, JournalPriorityWriter as WeighedWriter};

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::io::Read;

    use super::*;

    #[derive(Clone, Default)]
    struct Kept(std::sync::Arc<std::sync::Mutex<Vec<u8>>>);

    impl Write for Kept {
        fn write(&mut self, part: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(part)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn only_the_journal_gets_priority_prefixes() {
        let logged = |journal| {
            let kept = Kept::default();
            let make = kept.clone();
            let log = tracing_subscriber::fmt().with_ansi(false).without_time().with_target(false);
            let log = log.with_writer(JournalPriority { inner: move || make.clone(), journal }).finish();
            tracing::subscriber::with_default(log, || {
                tracing::warn!("lala owns web");
                tracing::info!("all is \u{202e}well");
            });
            let logged = kept.0.lock().unwrap().clone();
            String::from_utf8(logged).unwrap()
        };
        assert_eq!(logged(true), "<4> WARN lala owns web\n<6> INFO all is \\u{202e}well\n");
        assert_eq!(logged(false), " WARN lala owns web\n INFO all is \\u{202e}well\n");
    }

    #[test]
    fn a_statement_that_floods_the_log_is_summarised_and_silences_no_other() {
        let kept = Kept::default();
        let make = kept.clone();
        let log = tracing_subscriber::fmt().with_writer(RateLimited::new(move || make.clone())).finish();
        tracing::subscriber::with_default(log, || {
            (0..1000).for_each(|_| tracing::error!("again"));
            tracing::error!("news");
        });
        let text = String::from_utf8(kept.0.lock().unwrap().clone()).unwrap();
        assert_eq!((text.matches("again").count(), text.matches("news").count()), (20, 1));

        let now = Instant::now();
        let mut allowance = Allowance { full_at: now, dropped: 0 };
        assert_eq!((0..1000).filter_map(|_| allowance.admit(now)).count(), 20);
        let mut writer =
            RateLimitedWriter { dropped: allowance.admit(now + REFILL_INTERVAL), inner: Vec::new() };
        writer.write_all(b"again\n").unwrap();
        assert_eq!(writer.inner, b"again (980 similar lines were dropped)\n");
    }

    #[test]
    fn r10_an_unread_log_does_not_block_the_guard() {
        let (mut reader, writer) = io::pipe().unwrap();
        let mut log = Lossy(writer);
        let line = [b'x'; 1000];
        for _ in 0..1000 {
            log.write_all(&line).unwrap(); // a blocking write would hang at about the 64th
        }
        drop(log);
        let mut kept = Vec::new();
        reader.read_to_end(&mut kept).unwrap();
        assert!(kept.len() >= PIPE_BUF && kept.len() % line.len() == 0, "{}", kept.len());
    }
}
