//! The trace of a run: a hash that must be equal for two runs of one seed, the last lines for failure
//! reports, and optionally all lines on standard output.

use std::collections::VecDeque;

/// The number of lines shown on a failure.
const KEPT: usize = 160;

#[derive(Debug)]
pub struct Trace {
    hash: u64,
    lines: u64,
    last: VecDeque<String>,
    aloud: bool,
}

impl Trace {
    /// An empty trace; `aloud` prints every line at once.
    #[must_use]
    pub fn new(aloud: bool) -> Self {
        Self { hash: 0xcbf2_9ce4_8422_2325, lines: 0, last: VecDeque::new(), aloud }
    }

    /// Appends a line at `now` nanoseconds.
    pub fn say(&mut self, now: u64, line: &str) {
        let line = format!("{:>10.3} {line}", now as f64 / 1e9);
        for byte in line.bytes() {
            self.hash = (self.hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
        self.lines += 1;
        if self.aloud {
            println!("{line}");
        }
        if self.last.len() == KEPT {
            self.last.pop_front();
        }
        self.last.push_back(line);
    }

    /// A hash of all lines.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.hash
    }

    #[must_use]
    pub fn lines(&self) -> u64 {
        self.lines
    }

    #[must_use]
    pub fn tail(&self) -> Vec<String> {
        self.last.iter().cloned().collect()
    }
}
