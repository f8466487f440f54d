//! The guard's side effects on processes, addresses and files. The decisions are made in `decide`.

use std::{
    ffi::OsString,
    fs::{self, OpenOptions},
    io::{self, Write},
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    path::Path,
    process::{Command, ExitStatus},
    time::Duration,
};

use nix::{
    sys::wait::{WaitPidFlag, WaitStatus, waitpid},
    unistd::Pid,
};
use rustix::process::{Signal, WaitId, WaitIdOptions, pidfd_send_signal, waitid};
use tasuki_core::{ids::BootId, time::Timestamp};

use super::{
    cleaner::{Cleaner, Frozen, Spared},
    decide::Event,
    lease_file::LeaseFile,
    mirror_process::MirrorProcess,
    protocol::{
        self, ENDS_UNITS_VARIABLE, FREEZES_UNITS_VARIABLE, GUARD_PID_VARIABLE, ISOLATES_VARIABLE,
        MIRRORS_VARIABLE, REAPS_VARIABLE, SOCKET_VARIABLE, STARTS_VARIABLE, ToNode,
    },
    record_cache::RecordCache,
};
use crate::{
    clock,
    confinement::{CONFINEMENT_VARIABLE, Confinement},
    isolation::{BootScoped, HeldLock, IsolationLock, parse_boot_scoped},
    layout::Layout,
    process::{self, ProcessId},
    scheduling,
    shared_disk::DiskClaim,
};

/// The longest that a command of systemd's runs in a frozen unit.
const FROZEN_UNIT_INTERVAL: Duration = Duration::from_millis(50);

/// Performs the guard's actions on this server.
#[derive(Debug)]
pub(super) struct GuardEffects {
    layout: Layout,
    pub(super) confinement: Confinement,
    boot: BootId,
    node_command: Vec<OsString>,
    /// How many nodes were started.
    node_starts: u32,
    node: Option<NodeProcess>,
    /// The node's exit status, until it is collected.
    node_exit_status: Option<String>,
    mirror: MirrorProcess,
    pub(super) lease_file: LeaseFile,
    cache: RecordCache,
    cleaner: Cleaner,
    /// The stop that is under way, until it ends or a node starts.
    stop: Option<Stop>,
    /// The isolation that is under way, until it is resumed or a node starts.
    isolation: Option<(HeldLock, Frozen)>,
    /// Keeps a node that returns its lease from restoring what the guard removes (R49).
    release: Option<HeldLock>,
}

/// The resources that a stop leaves alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sparing {
    Nothing,
    /// Exempt groups (R44), and at lease expiry the programs whose `on_quorum_loss` asks for it.
    Survivors {
        exempt: bool,
        at_expiry: bool,
    },
    /// All that the isolation has dealt with.
    Isolated,
}

#[derive(Debug)]
struct Stop {
    /// The arguments of [`GuardEffects::stop_all`]. With other ones, another stop begins.
    with_node: bool,
    spare: Sparing,
    spared: Spared,
    /// Without cgroups: a process that lost its mark may still be alive.
    has_strays: bool,
}

#[derive(Debug)]
struct NodeProcess {
    id: ProcessId,
    fd: OwnedFd,
    /// `None` for the node of an earlier guard.
    socket: Option<OwnedFd>,
}

impl GuardEffects {
    pub(super) fn new(
        layout: Layout,
        confinement: Confinement,
        boot: BootId,
        node_command: Vec<OsString>,
    ) -> io::Result<Self> {
        let lease_file = LeaseFile::open(&layout, boot.clone())?;
        let node =
            parse_boot_scoped::<ProcessId>(&fs::read(layout.node_process()).unwrap_or_default(), &boot)
                .and_then(|id| Some(NodeProcess { id, fd: id.open()?, socket: None }));
        let (cache, cleaner) = (
            RecordCache::new(&layout),
            Cleaner::new(
                &layout,
                confinement.clone(),
                &boot,
                node_command.first().cloned().unwrap_or_default(),
            ),
        );
        Ok(Self {
            layout,
            confinement,
            boot,
            node_command,
            node_starts: 0,
            node,
            node_exit_status: None,
            mirror: MirrorProcess::default(),
            lease_file,
            cache,
            cleaner,
            stop: None,
            isolation: None,
            release: None,
        })
    }

    /// Whether anything runs that needs a lease. True if that cannot be determined.
    pub(super) fn anything_needs_lease(&self) -> bool {
        self.cleaner.needs_lease(self.lease_file.read().is_none_or(|end| end <= clock::now()))
    }

    /// Whether this server holds a shared disk that the others take over on the word of its watchdog (R37).
    pub(super) fn holds_disk_until_reset(&mut self) -> bool {
        self.restore_run_directory();
        let claims = DiskClaim::records(&self.layout, self.boot.clone()).all();
        claims.map_or(true, |claims| claims.iter().any(|claim| claim.content.needs_reset()))
    }

    /// Keeps a copy of the records, and restores the run directory if it was deleted.
    pub(super) fn watch_run_directory(&mut self) {
        if !self.restore_run_directory() {
            self.cache.refresh();
        }
    }

    /// Returns whether the directory had been deleted.
    fn restore_run_directory(&mut self) -> bool {
        if self.cache.is_intact() && !self.lease_file.is_deleted() {
            return false;
        }
        let end = self.lease_file.read();
        let restored = self.layout.create_directories().and_then(|()| {
            self.cache.restore()?;
            self.lease_file = LeaseFile::open(&self.layout, self.boot.clone())?;
            self.lease_file.write(end)?;
            self.confinement.remember(&self.layout)
        });
        self.cleaner.republish();
        let path = self.layout.run_dir().display();
        match restored {
            Ok(()) => {
                tracing::error!(%path, "TSK-1510: the run directory was deleted; the guard restored it")
            }
            Err(error) => tracing::error!(%path, %error, "TSK-1510: the run directory cannot be restored"),
        }
        true
    }

    pub(super) fn has_node(&self) -> bool {
        self.node.is_some()
    }

    pub(super) fn node_fd(&self) -> Option<BorrowedFd<'_>> {
        self.node.as_ref().map(|node| node.fd.as_fd())
    }

    pub(super) fn node_socket(&self) -> Option<BorrowedFd<'_>> {
        self.node.as_ref()?.socket.as_ref().map(OwnedFd::as_fd)
    }

    /// Stops reading from the node, after it has closed its side.
    pub(super) fn close_socket(&mut self) {
        if let Some(node) = &mut self.node {
            node.socket = None;
        }
    }

    pub(super) fn start_node(
        &mut self,
        lease_end: Option<Timestamp>,
        watchdog: Option<Duration>,
    ) -> io::Result<i32> {
        (self.stop, self.isolation, self.release) = (None, None, None);
        let (ours, theirs) = protocol::pair()?;
        let (program, arguments) = self.node_command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let mut command = Command::new(program);
        command.args(arguments).stdin(theirs).env_remove(super::NOTIFY_SOCKET);
        command.env(SOCKET_VARIABLE, "0").env(GUARD_PID_VARIABLE, std::process::id().to_string());
        command.env(CONFINEMENT_VARIABLE, self.confinement.name()).env(ENDS_UNITS_VARIABLE, "1");
        command.env(MIRRORS_VARIABLE, "1").env(REAPS_VARIABLE, "1").env(FREEZES_UNITS_VARIABLE, "1");
        if self.confinement.can_freeze() {
            command.env(ISOLATES_VARIABLE, "1");
        }
        self.node_starts = self.node_starts.saturating_add(1);
        command.env(STARTS_VARIABLE, self.node_starts.to_string());
        let child = command.spawn()?;
        let missing = || io::Error::other("the node exited immediately");
        let id = i32::try_from(child.id()).ok().and_then(ProcessId::of).ok_or_else(missing)?;
        let fd = id.open().ok_or_else(missing)?;
        let text = serde_json::to_vec(&BootScoped { boot: self.boot.clone(), content: id })?;
        // The kernel kills a node whose guard dies. This file covers the moment before the node sets that
        // signal.
        if let Err(error) = fs::write(self.layout.node_process(), text) {
            tracing::warn!(%error, "cannot record the node's pid");
        }
        let watchdog_ms = watchdog.and_then(|timeout| u64::try_from(timeout.as_millis()).ok());
        protocol::send_message(&ours, &ToNode::Welcome { lease_end, watchdog_ms })?;
        self.node = Some(NodeProcess { id, fd, socket: Some(ours) });
        Ok(id.pid)
    }

    pub(super) fn start_mirror(&mut self) -> io::Result<()> {
        self.mirror.start(self.node_command.first().ok_or(io::ErrorKind::InvalidInput)?, &self.layout)
    }

    /// Sends SIGKILL to the node and the mirror process, and waits for their exits, so that they send nothing
    /// afterwards. Waits at most half the time until `deadline`: a process that is blocked on a disk must not keep the
    /// resources alive. Reaping them gives up real-time priority, so it is left to the stop that follows.
    pub(super) fn kill_node(&mut self, deadline: Timestamp) {
        let until = clock::now() + deadline.since(clock::now()) / 2;
        let node = self.node.as_mut().map(|node| {
            let _ended_meanwhile = pidfd_send_signal(&node.fd, Signal::KILL);
            node.socket = None;
            &node.fd
        });
        for killed in node.into_iter().chain(self.mirror.kill()).flat_map(OwnedFd::try_clone) {
            let millis = u16::try_from(until.since(clock::now()).as_millis()).unwrap_or(u16::MAX);
            process::wait_for_an_end(&[killed], millis);
        }
        self.take_ended_node();
    }

    /// Freezes what the policy says, and stops the rest like [`stop_all`](Self::stop_all). The node keeps running.
    pub(super) fn isolate(&mut self, deadline: Timestamp) -> io::Result<Event> {
        if self.isolation.is_none() {
            // Killing the node instead needs the other half.
            let held =
                IsolationLock::new(&self.layout).exclude(clock::now() + deadline.since(clock::now()) / 2)?;
            self.isolation = Some((held, self.cleaner.freeze(deadline)?));
        }
        Ok(self.stop_all(false, Sparing::Isolated, deadline))
    }

    pub(super) fn resume(&mut self) -> io::Result<()> {
        let Some((_, frozen)) = &self.isolation else { return Ok(()) };
        self.cleaner.thaw(frozen)?;
        self.isolation = None;
        Ok(())
    }

    /// Keeps the frozen resources from holding up others: systemd, and a new owner that needs their file locks.
    pub(super) fn tend_frozen(&mut self) {
        if let Some((_, frozen)) = &mut self.isolation {
            frozen.tend_units();
            frozen.kill_lock_holders();
        }
    }

    /// The lease file must be void by now.
    pub(super) fn acknowledge_release(&mut self, id: u64) {
        self.release = None;
        self.send_to_node(&ToNode::LeaseEnded { id });
    }

    /// Stops everything but what `spare` says. The first call waits for that until `deadline`; later calls for the
    /// same stop wait for nothing.
    pub(super) fn stop_all(&mut self, with_node: bool, spare: Sparing, deadline: Timestamp) -> Event {
        if !with_node && self.isolation.is_none() && self.release.is_none() {
            let by = clock::now() + deadline.since(clock::now()) / 2;
            match IsolationLock::new(&self.layout).exclude(by) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Event::StillRunning,
                held => self.release = held.ok(),
            }
        }
        let begun = self.stop.take().filter(|stop| (stop.with_node, stop.spare) == (with_node, spare));
        let is_first = begun.is_none();
        let wait_until = if is_first { deadline } else { clock::now() };
        self.restore_run_directory();
        let mut stop = begun.unwrap_or_else(|| {
            // Killing needs the other half.
            let frozen_by = clock::now() + deadline.since(clock::now()) / 2;
            let spared = match (spare, &self.isolation) {
                (Sparing::Survivors { exempt, at_expiry }, _) => {
                    self.cleaner.spare(exempt, at_expiry, frozen_by)
                }
                (Sparing::Isolated, Some((_, frozen))) => frozen.spared(),
                (Sparing::Nothing | Sparing::Isolated, _) => Spared::default(),
            };
            Stop { with_node, spare, spared, has_strays: with_node && self.confinement.is_marked() }
        });
        // A node that is still exiting may finish writing a record after the search has passed it.
        let node_is_gone = |effects: &Self| !with_node || effects.node.is_none();
        let mut found_all = node_is_gone(self) & self.cleaner.stop_all(&stop.spared, deadline);
        if is_first {
            // Before any reaping, which gives up real-time priority. The first step removes the addresses.
            self.cleaner.step();
            self.cleaner.sweep(clock::now() + deadline.since(clock::now()) / 2);
        }
        loop {
            self.reap_while_stopping(with_node);
            self.cleaner.step();
            stop.has_strays = stop.has_strays && !matches!(self.kill_descendants(), Ok(0));
            if !found_all && node_is_gone(self) && clock::now() < wait_until {
                found_all = self.cleaner.stop_all(&stop.spared, deadline);
            }
            let done = found_all && !stop.has_strays && self.cleaner.cleanup().is_done();
            if done || clock::now() >= wait_until {
                break;
            }
            process::wait_for_an_end(&[], 1);
        }
        let nothing_else = self.cleaner.end_units(wait_until) && !stop.has_strays;
        self.cleaner.forget();
        self.cleaner.forget_programs(&stop.spared);
        let (published, cleanup) = (self.cleaner.publish(), self.cleaner.cleanup());
        if found_all && cleanup.is_done() && nothing_else {
            return Event::AllStopped;
        }
        self.stop = Some(stop);
        if found_all && !cleanup.is_done() && published {
            Event::LeftOver { stuck: cleanup.is_stuck(clock::now()) }
        } else {
            Event::StillRunning
        }
    }

    /// The end of a node that was not killed is left for the guard's loop to report.
    fn reap_while_stopping(&mut self, with_node: bool) {
        if with_node {
            self.reap();
        } else {
            self.reap_children();
        }
    }

    /// Whether [`stop_all`](Self::stop_all) has begun and not ended.
    pub(super) fn is_stopping(&self) -> bool {
        self.stop.is_some()
    }

    /// Takes over the leftovers of the previous guard of this boot.
    pub(super) fn resume_leftovers(&mut self) {
        self.cleaner.resume();
    }

    /// Goes on stopping the leftovers, beside a node that may be running other groups.
    pub(super) fn stop_leftovers(&mut self) {
        self.cleaner.step();
        self.cleaner.forget();
        self.cleaner.publish();
    }

    pub(super) fn has_leftovers(&self) -> bool {
        !self.cleaner.cleanup().is_done()
    }

    pub(super) fn next_cleanup_step(&self, now: Timestamp) -> Option<Timestamp> {
        let has_frozen_units = self.isolation.as_ref().is_some_and(|(_, frozen)| frozen.has_units());
        let unit_check = has_frozen_units.then(|| now + FROZEN_UNIT_INTERVAL);
        self.cleaner.cleanup().next_tick(now).into_iter().chain(unit_check).min()
    }

    /// Without cgroups: kills the guard's descendants, which include processes that cleared their mark, since
    /// the guard is their subreaper. Spares agents that are stopping resources. Returns the number killed.
    fn kill_descendants(&self) -> io::Result<usize> {
        let processes = process::all()?;
        let mut found = vec![i32::try_from(std::process::id()).map_err(io::Error::other)?];
        let mut next = 0;
        while let Some(parent) = found.get(next).copied() {
            next += 1;
            let undoes = |pid| self.cleaner.is_agent(pid);
            for child in processes.iter().filter(|stat| stat.parent == parent && !undoes(stat.id.pid)) {
                child.id.signal(Signal::KILL);
                found.push(child.id.pid);
            }
        }
        Ok(found.len() - 1)
    }

    /// Reaping a process spins in the kernel until its last threads have removed their entries from `/proc`. At real-time
    /// priority that starves those threads, and so stops the guard for a second on a busy machine.
    fn reap_children(&mut self) {
        let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        while matches!(waitid(WaitId::All, peek), Ok(Some(_))) {
            match scheduling::outside_real_time(|| waitpid(None::<Pid>, Some(WaitPidFlag::WNOHANG))) {
                Ok(WaitStatus::Exited(pid, code)) if self.is_node(pid) => {
                    self.node_exit_status = Some(format!("exit code {code}"));
                }
                Ok(WaitStatus::Signaled(pid, signal, _)) if self.is_node(pid) => {
                    self.node_exit_status = Some(format!("killed by {signal}"));
                }
                Ok(WaitStatus::Exited(pid, code)) => self.cleaner.exited(pid, Some(code)),
                Ok(WaitStatus::Signaled(pid, ..)) => self.cleaner.exited(pid, None),
                Ok(WaitStatus::StillAlive) | Err(_) => break,
                Ok(_) => {}
            }
        }
    }

    /// Reaps children. Returns the node's status if it has exited.
    pub(super) fn reap(&mut self) -> Option<String> {
        self.reap_children();
        self.take_ended_node()
    }

    fn take_ended_node(&mut self) -> Option<String> {
        if self.node.as_ref().is_some_and(|node| process::has_ended(&node.fd)) {
            self.node = None;
            return Some(
                self.node_exit_status
                    .take()
                    .unwrap_or_else(|| "unknown: another guard started it".to_owned()),
            );
        }
        None
    }

    fn is_node(&self, pid: Pid) -> bool {
        self.node.as_ref().is_some_and(|node| node.id.pid == pid.as_raw())
    }

    pub(super) fn send_to_node(&self, message: &ToNode) {
        if let Some(socket) = self.node_socket()
            && let Err(error) = protocol::send_message(socket, message)
        {
            tracing::warn!(%error, ?message, "cannot send to the node");
        }
    }

    /// Removes the guard's own state before it exits.
    pub(super) fn remove_own_state(&self) {
        let _another_boot_ignores_it = fs::remove_file(self.layout.node_process());
        self.confinement.remove();
    }
}

/// Resets the machine without stopping anything or syncing. Returns only if neither SysRq nor `reboot(2)` is
/// permitted.
pub(super) fn reset() -> io::Error {
    let asked = sysrq_reset(Path::new("/proc/sysrq-trigger"));
    match nix::sys::reboot::reboot(nix::sys::reboot::RebootMode::RB_AUTOBOOT) {
        Ok(never) => match never {},
        Err(error) => asked.err().unwrap_or_else(|| error.into()),
    }
}

/// SysRq `b`, which waits for nothing, not even a hung disk.
fn sysrq_reset(keyboard: &Path) -> io::Result<()> {
    OpenOptions::new().write(true).open(keyboard)?.write_all(b"b")
}

/// Reboots or powers off through the service manager.
pub(super) fn systemctl_power(verb: &str) -> io::Result<ExitStatus> {
    Command::new("systemctl").arg(verb).status()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_killed_node_is_gone_before_it_is_reaped() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::open(&dir.path().join("data"), &dir.path().join("run")).unwrap();
        let (confinement, command) = (Confinement::marked(&layout), ["sleep", "60"].map(OsString::from));
        let mut effects =
            GuardEffects::new(layout, confinement, clock::boot_id().unwrap(), command.into()).unwrap();
        let node = Pid::from_raw(effects.start_node(None, None).unwrap());
        effects.kill_node(clock::now() + Duration::from_secs(20));
        assert!(!effects.has_node());
        assert!(matches!(waitpid(node, Some(WaitPidFlag::WNOHANG)), Ok(WaitStatus::Signaled(..))));
    }

    /// Writes to a plain file, so the test machine is not reset.
    #[test]
    fn a_reset_is_asked_of_the_kernel_with_the_one_key_that_waits_for_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let keyboard = dir.path().join("sysrq-trigger");
        assert!(sysrq_reset(&keyboard).is_err(), "a kernel without it is noticed");
        fs::write(&keyboard, "").unwrap();
        sysrq_reset(&keyboard).unwrap();
        assert_eq!(fs::read(&keyboard).unwrap(), b"b");
    }
}
