//! Measures when the host delays its programs: by giving them no processor, or by slow syncs.

use std::{
    fs::File,
    io,
    ops::Range,
    os::unix::fs::FileExt as _,
    path::Path,
    sync::mpsc::{self, RecvTimeoutError},
    thread::JoinHandle,
    time::{Duration, Instant},
};

/// The pause between two synced writes. A write that ends later than this after it was due counts as a stall.
const INTERVAL: Duration = Duration::from_millis(20);

/// A thread that sleeps and syncs in turn, as the steps of an election do.
pub(super) struct StallProbe {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<io::Result<HostStalls>>,
}

/// Disjoint periods in which the probe was overdue.
pub(super) struct HostStalls(Vec<Range<Instant>>);

impl StallProbe {
    /// `folder` is on the file system of the servers' stores.
    pub(super) fn start(folder: &Path) -> io::Result<Self> {
        let file = File::create(folder.join("stall-probe"))?;
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let (mut stalls, mut due) = (Vec::new(), Instant::now() + INTERVAL);
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                file.write_all_at(&[0], 0)?;
                file.sync_data()?;
                let done = Instant::now();
                if done > due + INTERVAL {
                    stalls.push(due..done);
                }
                due = done + INTERVAL;
            }
            Ok(HostStalls(stalls))
        });
        Ok(Self { stop, thread })
    }

    pub(super) fn finish(self) -> io::Result<HostStalls> {
        drop(self.stop);
        self.thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

impl HostStalls {
    pub(super) fn within(&self, period: &Range<Instant>) -> Duration {
        let overlap = |stall: &Range<Instant>| {
            stall.end.min(period.end).saturating_duration_since(stall.start.max(period.start))
        };
        self.0.iter().map(overlap).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_part_of_a_stall_within_the_period_counts() {
        let start = Instant::now();
        let span = |from, to| start + Duration::from_millis(from)..start + Duration::from_millis(to);
        let stalls =
            HostStalls(vec![span(0, 50), span(80, 130), span(150, 170), span(190, 400), span(500, 600)]);
        assert_eq!(stalls.within(&span(100, 200)), Duration::from_millis(30 + 20 + 10));
    }
}
