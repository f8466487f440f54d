//! Records a virtual machine's console and how it ended.

use std::{
    io::{BufRead, BufReader},
    process::Child,
    sync::{
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

/// A longer run means that the machine or the host is broken.
pub(super) const LIMIT: Duration = Duration::from_secs(150);
/// The interval between checks for cancellation.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How a machine ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VmExit {
    /// It was reset.
    Reset,
    /// Its scenario finished.
    InOrder,
    /// Its power was cut.
    Cut,
    /// It was still running when the recording stopped.
    Running,
}

/// The recording of one run.
#[derive(Debug)]
pub struct VmRecording {
    pub ended: VmExit,
    /// The time from start to end.
    pub at: Duration,
    /// The console lines, with their times.
    pub lines: Vec<(Duration, String)>,
}

impl VmRecording {
    /// The time of the first line with this prefix, and the text after the prefix.
    #[must_use]
    pub fn mark(&self, begin: &str) -> Option<(Duration, &str)> {
        self.lines.iter().find_map(|(at, line)| Some((*at, line.strip_prefix(begin)?.trim())))
    }

    /// The console output, for a failure message.
    #[must_use]
    pub fn console(&self) -> String {
        self.lines.iter().map(|(at, line)| format!("{:7.2} {line}\n", at.as_secs_f64())).collect()
    }
}

/// Reads and reports console lines until the machine ends, its power is cut or the run is over. Times are
/// relative to `began`.
pub(super) fn watch(
    mut machine: Child,
    began: Instant,
    limit: Duration,
    cut: Option<&(String, usize)>,
    over: &AtomicBool,
    on_line: &mut dyn FnMut(Duration, &str),
) -> Result<VmRecording, String> {
    let console = machine.stdout.take().ok_or("QEMU has no console")?;
    let (sender, console_lines) = mpsc::channel();
    let reader = thread::spawn(move || {
        for line in BufReader::new(console).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line).trim_end().to_owned();
            if sender.send((began.elapsed(), line)).is_err() {
                return;
            }
        }
    });
    let mut lines: Vec<(Duration, String)> = Vec::new();
    let mut until_cut = cut.map(|(_, count)| *count);
    let ended = loop {
        if began.elapsed() > limit {
            break None;
        }
        match console_lines.recv_timeout(POLL_INTERVAL) {
            Ok((at, line)) => {
                let end = line.starts_with("MARK end of the scenario");
                if cut.is_some_and(|(begin, _)| line.starts_with(begin)) {
                    until_cut = until_cut.map(|left| left.saturating_sub(1));
                }
                on_line(at, &line);
                lines.push((at, line));
                if until_cut == Some(0) {
                    break Some(VmExit::Cut);
                }
                if end {
                    break Some(VmExit::InOrder);
                }
            }
            // QEMU closed the console by exiting, which it does only on a reset.
            Err(mpsc::RecvTimeoutError::Disconnected) => break Some(VmExit::Reset),
            Err(mpsc::RecvTimeoutError::Timeout) if over.load(Ordering::Relaxed) => {
                break Some(VmExit::Running);
            }
            Err(mpsc::RecvTimeoutError::Timeout) => {}
        }
    };
    let at = began.elapsed();
    let still_runs = ended != Some(VmExit::Reset);
    if still_runs {
        machine.kill().map_err(|error| error.to_string())?;
    }
    let status = machine.wait().map_err(|error| error.to_string())?;
    let _a_thread_of_ours = reader.join();
    // Collect its output from before the kill.
    lines.extend(console_lines.try_iter());
    let Some(ended) = ended else {
        let seen = VmRecording { ended: VmExit::InOrder, at, lines };
        return Err(format!("nothing happened within {limit:?}:\n{}", seen.console()));
    };
    let seen = VmRecording { ended, at, lines };
    if !still_runs && !status.success() {
        return Err(format!("QEMU failed with {status}:\n{}", seen.console()));
    }
    Ok(seen)
}
