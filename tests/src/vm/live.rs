//! A virtual machine that a test controls while it runs, and can power off at any moment.

use std::{
    io::{self, BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{Child, ChildStdin, Stdio},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread::{self, JoinHandle},
    time::Instant,
};

use tempfile::TempDir;

use super::{Kit, Machine, Switch, watch::LIMIT};

/// A machine that can be booted repeatedly on the same disks.
#[derive(Debug)]
pub struct VmImage {
    kit: Kit,
    _dir: TempDir,
    first: PathBuf,
    disks: Vec<PathBuf>,
    more: Vec<String>,
}

/// A running machine.
#[derive(Debug)]
pub struct RunningVm {
    name: String,
    child: Child,
    stdin: ChildStdin,
    console: Arc<Console>,
    reader: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Console {
    lines: Mutex<(Vec<String>, bool)>,
    more: Condvar,
}

impl Console {
    fn lines(&self) -> MutexGuard<'_, (Vec<String>, bool)> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Kit {
    /// Packs one of two linked machines, whose sockets are in `plugs`. Its file `me` contains its number.
    pub fn packed(&self, machine: &Machine, number: usize, plugs: &Path) -> Result<VmImage, String> {
        self.packed_with_card(machine, number, super::pair::link_args(plugs, number))
    }

    /// The same for a machine on a switch.
    pub fn packed_on(&self, machine: &Machine, number: usize, switch: &Switch) -> Result<VmImage, String> {
        self.packed_with_card(machine, number, switch.card_args(number))
    }

    fn packed_with_card(
        &self,
        machine: &Machine,
        number: usize,
        more: Vec<String>,
    ) -> Result<VmImage, String> {
        let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
        let mut machine = machine.clone();
        machine.files.push(("me".to_owned(), format!("{number}\n")));
        let first = self.pack(&machine, dir.path())?;
        Ok(VmImage { kit: self.clone(), _dir: dir, first, disks: machine.disks, more })
    }
}

impl VmImage {
    /// Boots the machine; `name` is used in messages.
    pub fn boot(&self, name: &str) -> Result<RunningVm, String> {
        let mut qemu = self.kit.command(&self.first, &self.disks, &self.more);
        let mut child = qemu.stdin(Stdio::piped()).spawn().map_err(|error| error.to_string())?;
        let (Some(stdin), Some(output)) = (child.stdin.take(), child.stdout.take()) else {
            return Err("QEMU has no console".into());
        };
        let console = Arc::new(Console::default());
        let sink = console.clone();
        let reader = thread::spawn(move || {
            for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
                let line = String::from_utf8_lossy(&line).trim_end().to_owned();
                sink.lines().0.push(line);
                sink.more.notify_all();
            }
            sink.lines().1 = true;
            sink.more.notify_all();
        });
        Ok(RunningVm { name: name.to_owned(), child, stdin, console, reader: Some(reader) })
    }
}

impl RunningVm {
    /// Waits for `count` console lines with the prefix `begin`, starting at line `from`. Returns the last
    /// one's number and the text after the prefix. Fails if the machine ends or times out.
    pub fn until(&self, from: usize, begin: &str, count: usize) -> Result<(usize, String), String> {
        let end = Instant::now() + LIMIT;
        let mut lines = self.console.lines();
        loop {
            let found = lines.0.iter().enumerate().skip(from);
            let mut found = found.filter_map(|(at, line)| Some((at, line.strip_prefix(begin)?)));
            if let Some((at, rest)) = found.nth(count - 1) {
                return Ok((at, rest.trim().to_owned()));
            }
            let left = end.saturating_duration_since(Instant::now());
            if lines.1 || left.is_zero() {
                let text = lines.0.join("\n");
                return Err(format!("{}: never {count} times {begin:?}:\n{text}", self.name));
            }
            lines = self.console.more.wait_timeout(lines, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// The console lines so far.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        self.console.lines().0.clone()
    }

    /// Sends a command to the machine.
    pub fn order(&mut self, command: &str) -> io::Result<()> {
        writeln!(self.stdin, "{command}")?;
        self.stdin.flush()
    }

    /// Cuts the power and returns the console output.
    #[must_use]
    pub fn cut(mut self) -> Vec<String> {
        self.end();
        std::mem::take(&mut self.console.lines().0)
    }

    fn end(&mut self) {
        let _it_has_ended = self.child.kill();
        let _it_has_ended = self.child.wait();
        if let Some(reader) = self.reader.take() {
            let _a_thread_of_ours = reader.join();
        }
    }
}

impl Drop for RunningVm {
    fn drop(&mut self) {
        self.end();
    }
}
