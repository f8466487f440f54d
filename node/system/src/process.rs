//! Processes of this machine, identified so that a reused pid is not mistaken for them.

mod details;
mod tree;

use std::{
    fs, io,
    os::fd::{AsFd, OwnedFd},
    time::Duration,
};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::{
    io::Errno,
    process::{
        Pid, PidfdFlags, Signal, WaitId, WaitIdOptions, pidfd_open, pidfd_send_signal, test_kill_process,
        waitid,
    },
};
use serde::{Deserialize, Serialize};
use tasuki_core::time::Timestamp;

use crate::{clock, procfs};

/// A process that may not be signalled could fork for ever.
const MAX_TREE_SEARCHES: usize = 16;

/// A process: its pid and its start time (clock ticks since boot, `/proc/PID/stat`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessId {
    pub pid: i32,
    pub start_time: u64,
}

/// A process's fields from `/proc/PID/stat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stat {
    pub id: ProcessId,
    /// Its parent's pid.
    pub parent: i32,
    pub session: i32,
    /// It is a zombie.
    pub ended: bool,
}

impl ProcessId {
    /// The process that has this pid now.
    #[must_use]
    pub fn of(pid: i32) -> Option<Self> {
        stat(pid).map(|stat| stat.id)
    }

    /// Its start time on the boot clock, to a hundredth of a second.
    #[must_use]
    pub fn began(&self) -> Timestamp {
        /// `USER_HZ` is 100.
        const TICK_NS: u64 = 1_000_000_000 / 100;
        Timestamp(self.start_time.saturating_mul(TICK_NS))
    }

    /// False only if it has certainly ended.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        match try_stat(self.pid) {
            Ok(now) => now.is_some_and(|now| now.id == *self && !now.ended),
            Err(_) => Pid::from_raw(self.pid).is_some_and(may_run),
        }
    }

    /// A pidfd of exactly this process, if it is alive. `None` does not prove an exit, because descriptors can run out.
    #[must_use]
    pub fn open(&self) -> Option<OwnedFd> {
        let fd = pidfd_open(Pid::from_raw(self.pid)?, PidfdFlags::NONBLOCK).ok()?;
        // Checked after opening: from here on the pidfd is not affected by pid reuse.
        let now = stat(self.pid)?;
        (now.id == *self && !now.ended).then_some(fd)
    }

    /// Signals exactly this process, unless it has exited.
    pub fn signal(&self, signal: Signal) {
        if let Some(fd) = self.open() {
            let _ended_meanwhile = pidfd_send_signal(fd, signal);
        }
    }

    /// Kills it and its descendants, unless it has exited. A daemon that has left its parent is not among them.
    pub fn kill_tree(&self) {
        // All are stopped first, because the child of a killed process could not be found.
        let mut stopped = Vec::new();
        for _ in 0..MAX_TREE_SEARCHES {
            let new: Vec<_> = self.tree().into_iter().filter(|process| !stopped.contains(process)).collect();
            if new.is_empty() {
                break;
            }
            new.iter().for_each(|process| process.signal(Signal::STOP));
            stopped.extend(new);
        }
        stopped.iter().for_each(|process| process.signal(Signal::KILL));
    }
}

/// Reads one process's stat. `None` when it is gone or cannot be read.
#[must_use]
pub fn stat(pid: i32) -> Option<Stat> {
    try_stat(pid).ok()?
}

/// Whether the process's main thread has exited. Its other threads may still be waiting in the kernel.
pub(crate) fn has_main_thread_exited(pid: i32) -> bool {
    let stat = procfs::read(format!("/proc/{pid}/stat"));
    stat.is_ok_and(|text| {
        text.rsplit_once(')').is_some_and(|(_, fields)| fields.trim_start().starts_with('Z'))
    })
}

/// Fails for lack of descriptors or memory, which says nothing about the process.
fn try_stat(pid: i32) -> io::Result<Option<Stat>> {
    match procfs::read(format!("/proc/{pid}/stat")) {
        Ok(text) => Ok(parse_stat(pid, &text)),
        Err(error) if is_shortage(&error) => Err(error),
        Err(_) => Ok(None),
    }
}

pub(crate) fn is_shortage(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM))
}

/// Needs no descriptor, but is also true for a reused pid, and for another parent's zombie.
fn may_run(pid: Pid) -> bool {
    let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    !matches!(waitid(WaitId::Pid(pid), peek), Ok(Some(_))) && test_kill_process(pid) != Err(Errno::SRCH)
}

/// The processes among `pids` that have not ended.
pub(crate) fn running(pids: impl IntoIterator<Item = i32>) -> io::Result<Vec<Stat>> {
    let mut processes = Vec::new();
    for pid in pids {
        processes.extend(try_stat(pid)?.filter(|stat| !stat.ended));
    }
    Ok(processes)
}

fn parse_stat(pid: i32, text: &str) -> Option<Stat> {
    // The command name is in parentheses, and may contain them too.
    let fields: Vec<&str> = text.get(text.rfind(')')? + 1..)?.split_ascii_whitespace().collect();
    Some(Stat {
        id: ProcessId { pid, start_time: fields.get(19)?.parse().ok()? },
        parent: fields.get(1)?.parse().ok()?,
        session: fields.get(3)?.parse().ok()?,
        // An exited main thread is a zombie while other threads still run.
        ended: match *fields.first()? {
            "Z" => fields.get(17)?.parse::<u32>().ok()? <= 1,
            state => state == "X",
        },
    })
}

/// All processes that have not ended.
///
/// # Errors
/// When `/proc` cannot be read.
pub fn all() -> io::Result<Vec<Stat>> {
    let mut processes = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let name = entry?.file_name();
        let pid = name.to_str().and_then(|name| name.parse().ok());
        processes.extend(running(pid)?);
    }
    Ok(processes)
}

/// Waits until one of the processes ends, at most `millis`.
pub fn wait_for_an_end(processes: &[OwnedFd], millis: u16) {
    let mut waiting: Vec<PollFd<'_>> =
        processes.iter().map(|fd| PollFd::new(fd.as_fd(), PollFlags::POLLIN)).collect();
    let _either_way_the_caller_looks = poll(&mut waiting, PollTimeout::from(millis));
}

/// Whether a process has exited, reaped or not.
#[must_use]
pub fn has_ended(process: &OwnedFd) -> bool {
    poll(&mut [PollFd::new(process.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO)
        .is_ok_and(|ready| ready > 0)
}

/// `root` and all its descendants.
#[must_use]
pub fn descendants(processes: &[Stat], root: i32) -> Vec<ProcessId> {
    let mut found: Vec<ProcessId> =
        processes.iter().filter(|stat| stat.id.pid == root).map(|stat| stat.id).collect();
    let mut next = 0;
    while let Some(parent) = found.get(next).map(|process| process.pid) {
        next += 1;
        found.extend(processes.iter().filter(|stat| stat.parent == parent).map(|stat| stat.id));
    }
    found
}

/// Its descendants without itself.
pub(crate) fn strict_descendants(processes: &[Stat], root: i32) -> Vec<ProcessId> {
    descendants(processes, root).into_iter().filter(|process| process.pid != root).collect()
}

/// Kills the processes that `select` picks, again and again because they may fork meanwhile. Returns those that are left at
/// `deadline`: they are in uninterruptible sleep, or belong to another user.
pub(crate) fn kill_all(
    deadline: Timestamp,
    select: impl Fn(&[Stat]) -> Vec<ProcessId>,
) -> io::Result<Vec<ProcessId>> {
    loop {
        let left = select(&all()?);
        left.iter().for_each(|process| process.signal(Signal::KILL));
        if left.is_empty() || clock::now() >= deadline {
            return Ok(left);
        }
        let open: Vec<OwnedFd> = left.iter().filter_map(ProcessId::open).collect();
        let millis = deadline.since(clock::now()).as_millis().min(if open.is_empty() { 0 } else { 100 });
        wait_for_an_end(&open, u16::try_from(millis).unwrap_or_default());
    }
}

/// Kills all descendants of a process, including those forked meanwhile. The process must be a child
/// subreaper, or orphans are missed.
pub fn kill_below(root: i32) {
    let deadline = clock::now() + Duration::from_secs(10);
    let _they_end_when_the_kernel_lets_them = kill_all(deadline, |all| strict_descendants(all, root));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descendants_are_found_over_generations() {
        let stat =
            |pid, parent| Stat { id: ProcessId { pid, start_time: 0 }, parent, session: 0, ended: false };
        let all = [stat(1, 0), stat(7, 1), stat(9, 8), stat(8, 7), stat(10, 1)];
        let found: Vec<i32> = descendants(&all, 7).iter().map(|process| process.pid).collect();
        assert_eq!(found, [7, 8, 9]);
        assert!(descendants(&all, 11).is_empty());
    }

    #[test]
    fn stat_is_read_past_any_name() {
        let text = "7 (a) b (c) S 3 7 5 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 1 0 4242 9 10";
        let read = parse_stat(7, text);
        let id = ProcessId { pid: 7, start_time: 4242 };
        assert_eq!(read, Some(Stat { id, parent: 3, session: 5, ended: false }));
    }

    #[test]
    fn a_process_has_ended_only_when_its_last_thread_has() {
        let stat = |state: &str, threads: u32| {
            let text = format!("7 (a) {state} 3 7 5 0 -1 4 1 2 3 4 5 6 7 8 20 0 {threads} 0 4242 9 10");
            parse_stat(7, &text).is_some_and(|stat| stat.ended)
        };
        assert!(stat("Z", 1) && stat("Z", 0) && stat("X", 0));
        assert!(!stat("Z", 2) && !stat("S", 1));
    }

    #[test]
    fn a_number_used_again_is_another_process() {
        let me = i32::try_from(std::process::id()).ok().and_then(ProcessId::of);
        assert!(me.is_some_and(|me| me.open().is_some()));
        let other = me.map(|me| ProcessId { start_time: me.start_time + 1, ..me });
        assert!(other.is_some_and(|other| other.open().is_none()));
    }
}
