//! Confinement without cgroups: finds processes by a mark in their environment, and from those by parent and
//! session.

use std::{
    collections::BTreeSet,
    fs, io,
    sync::{Arc, Mutex, PoisonError},
};

use rustix::process::Signal;
use tasuki_core::time::Timestamp;

use super::{MARK, millis_left};
use crate::process::{self, ProcessId, Stat};

/// Pause between two scans that find nothing.
const SCAN_INTERVAL_MS: u16 = 1;

/// Finds the processes of one resource.
#[derive(Clone, Debug)]
pub(super) struct Tracker {
    mark: String,
    /// Sessions whose leader was once a member. A process that cleared its environment and lost its parent is
    /// still in one of them.
    sessions: Arc<Mutex<BTreeSet<i32>>>,
}

impl Tracker {
    pub(super) fn new(mark: String) -> Self {
        Self { mark, sessions: Arc::default() }
    }

    /// Adds a session of this resource, whether or not its leader is alive. During `execve` a process briefly
    /// has no environment, and so no mark.
    pub(super) fn track_session(&self, leader: ProcessId) {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner).insert(leader.pid);
    }

    pub(super) fn members(&self) -> io::Result<Vec<ProcessId>> {
        let processes = process::all()?;
        let mut sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        let mut found: BTreeSet<i32> = processes
            .iter()
            .filter(|stat| mark_of(stat.id.pid).as_deref() == Some(self.mark.as_str()))
            .map(|stat| stat.id.pid)
            .collect();
        loop {
            let before = found.len();
            // Count a session only if its leader is a member: before `setsid`, a child is still in the
            // session of the node or of an operator's shell.
            sessions.extend(
                processes
                    .iter()
                    .filter(|stat| stat.session == stat.id.pid && found.contains(&stat.id.pid))
                    .map(|stat| stat.session),
            );
            let near = |stat: &&Stat| found.contains(&stat.parent) || sessions.contains(&stat.session);
            let more: Vec<i32> = processes.iter().filter(near).map(|stat| stat.id.pid).collect();
            found.extend(more);
            if found.len() == before {
                break;
            }
        }
        let other = |pid: i32| mark_of(pid).is_some_and(|mark| mark != self.mark);
        Ok(processes
            .iter()
            .map(|stat| stat.id)
            .filter(|id| found.contains(&id.pid) && !other(id.pid))
            .collect())
    }

    pub(super) fn kill(&self) -> io::Result<()> {
        for member in self.members()? {
            member.signal(Signal::KILL);
        }
        Ok(())
    }

    /// Scans repeatedly, because processes can fork between scans. Two empty scans in a row count as empty.
    pub(super) fn wait_until_empty(&self, deadline: Timestamp, kill: bool) -> io::Result<bool> {
        let mut empty_scans = 0;
        loop {
            let members = self.members()?;
            if members.is_empty() {
                empty_scans += 1;
                if empty_scans == 2 {
                    return Ok(true);
                }
                // A process in `execve` has no mark at this moment.
                process::wait_for_an_end(&[], SCAN_INTERVAL_MS);
                continue;
            }
            empty_scans = 0;
            if kill {
                for member in &members {
                    member.signal(Signal::KILL);
                }
            }
            let Some(millis) = millis_left(deadline) else { return Ok(false) };
            // After the signals, which need descriptors too.
            let open: Vec<_> = members.iter().filter_map(ProcessId::open).collect();
            process::wait_for_an_end(&open, millis.min(20));
        }
    }
}

/// The names, in cgroup form, of this server's resources that have processes.
pub(super) fn names(instance: &str) -> io::Result<Vec<String>> {
    let prefix = format!("{instance}/");
    let names: BTreeSet<String> = process::all()?
        .iter()
        .filter_map(|stat| mark_of(stat.id.pid))
        .filter_map(|mark| Some(mark.strip_prefix(&prefix)?.replace('/', ".")))
        .collect();
    Ok(names.into_iter().collect())
}

fn mark_of(pid: i32) -> Option<String> {
    let environment = fs::read(format!("/proc/{pid}/environ")).ok()?;
    environment.split(|byte| *byte == 0).find_map(|variable| {
        let variable = std::str::from_utf8(variable).ok()?;
        Some(variable.strip_prefix(MARK)?.strip_prefix('=')?.to_owned())
    })
}
