//! Priority, locked memory and protection from the OOM killer, as far as permitted, so that guard and node
//! keep their deadlines on a machine that is busy or short of memory.
//!
//! The single-threaded guard and the node's lease thread have real-time priority. The node's other threads
//! must not: the store spins on locks that ordinary threads hold, and real-time threads spinning on every
//! core would starve those. They get nice values instead. With `sched_autogroup`, Linux compares nice values
//! only within a session, so the session gets the same value if the guard leads it.

use std::{
    fs, io,
    sync::atomic::{AtomicBool, Ordering},
};

use nix::{
    sys::{
        mman::{MlockAllFlags, mlockall},
        resource::{Resource, getrlimit},
    },
    unistd::{geteuid, getpid, getsid},
};
use rustix::process::{self, Rlimit, getpriority_process, setpriority_process};

/// 28 times the weight of an ordinary thread.
const THREAD_NICE: i32 = -15;
/// Three times the weight of an ordinary thread.
const RAISED_NICE: i32 = -5;
/// Real-time priorities on Linux.
const MAX_REAL_TIME_PRIORITY: i32 = 99;
const MIN_REAL_TIME_PRIORITY: i32 = 1;
/// Where the nice value of a process's session is, on kernels that have one.
const AUTOGROUP_PATH: &str = "/proc/self/autogroup";
/// Processor time that the guard may use at real-time priority without sleeping once, in microseconds.
const REAL_TIME_LIMIT_US: u64 = 500_000;
/// The OOM killer never chooses the guard.
pub const GUARD_OOM_SCORE: i32 = -1000;
/// The OOM killer chooses the node only if that has taken most of the memory itself; the guard then starts another.
pub const NODE_OOM_SCORE: i32 = -900;

/// Set by the handler of SIGXCPU.
static DEMOTED: AtomicBool = AtomicBool::new(false);
/// Set by [`outside_real_time`] if the kernel refuses to give the priority back.
static REFUSED: AtomicBool = AtomicBool::new(false);

/// The result of [`prefer_in_time`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GrantedPriority {
    /// `SCHED_RR`; children start with ordinary priority.
    pub real_time: bool,
    /// No page of this process is ever read from disk again.
    pub locked_memory: bool,
}

/// Requests real-time priority and locked memory.
#[must_use]
pub fn prefer_in_time() -> GrantedPriority {
    // The highest priority, so that no program of root's can delay lease expiry.
    let real_time = [MAX_REAL_TIME_PRIORITY, MIN_REAL_TIME_PRIORITY].into_iter().any(set_real_time);
    GrantedPriority { real_time, locked_memory: lock_memory() }
}

/// Keeps children from inheriting the negative nice value with which init starts the guard. A guard with real-time
/// priority gives that value up, so that a demotion leaves an ordinary process.
pub(crate) fn keep_nice_from_children(real_time: bool) {
    let is_raised = getpriority_process(None).is_ok_and(i32::is_negative);
    if is_raised && (real_time || kernel::schedule(Policy::Ordinary).is_err()) {
        let _lowering_is_always_permitted = setpriority_process(None, 0);
    }
}

/// Raises the CPU share of this process's session, if it leads one, and returns whether it does. Resources
/// run in their own sessions. A guard that was started by hand leads none.
///
/// # Errors
/// If that is not permitted, or the kernel has no autogroups.
pub fn session_in_time() -> io::Result<bool> {
    let leads = getsid(None).is_ok_and(|session| session == getpid());
    if leads {
        fs::write(AUTOGROUP_PATH, THREAD_NICE.to_string())?;
    }
    Ok(leads)
}

/// Locks pages as they are touched, for a multithreaded process, where locking everything would fill every
/// thread's stack. Its threads request priority individually.
#[must_use]
pub fn keep_touched_memory() -> bool {
    use rustix::mm::{MlockAllFlags, mlockall};
    let flags = MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT;
    may_lock() && mlockall(flags).is_ok()
}

/// Makes the allocator return each large block to the kernel. By default glibc stops that after the first one, and each
/// thread that has written a snapshot keeps its buffers, locked, for ever.
pub fn return_large_blocks() {
    // Setting the threshold, even to its initial value, ends its automatic adjustment (mallopt(3)).
    #[cfg(target_env = "gnu")]
    kernel::set_malloc_option(nix::libc::M_MMAP_THRESHOLD, 128 << 10);
}

/// Makes later threads allocate from one heap. By default glibc has eight per core, and each keeps the peak of the threads
/// that have used it.
pub fn share_one_heap() {
    #[cfg(target_env = "gnu")]
    kernel::set_malloc_option(nix::libc::M_ARENA_MAX, 1);
}

/// Raises this thread's CPU share, if permitted. New threads and children do not inherit it. The thread runs
/// first when it wakes, without starving those that it waits for.
pub fn thread_in_time() -> bool {
    kernel::schedule(Policy::Ordinary).is_ok() && setpriority_process(None, THREAD_NICE).is_ok()
}

/// A larger share than that of ordinary programs, and a smaller one than [`thread_in_time`] asks for.
pub fn thread_ahead() -> bool {
    kernel::schedule(Policy::Ordinary).is_ok() && setpriority_process(None, RAISED_NICE).is_ok()
}

/// The same for this thread and all that it starts. Only for a process that runs no other programs.
pub fn process_ahead() -> bool {
    setpriority_process(None, RAISED_NICE).is_ok()
}

/// Real-time priority for a thread that only watches and shares no lock with others, if permitted.
pub fn watcher_in_time() -> bool {
    set_real_time(MIN_REAL_TIME_PRIORITY)
}

/// Runs `work` with a raised ordinary priority if this thread has a real-time one, which it then gets back. That is for a
/// system call that spins in the kernel until an ordinary thread has run, and would otherwise starve that thread.
pub(crate) fn outside_real_time<T>(work: impl FnOnce() -> T) -> T {
    let Some(priority) = kernel::real_time_priority() else { return work() };
    let nice = getpriority_process(None).unwrap_or_default();
    // First, so that the thread never has only an ordinary share.
    let _it_may_be_forbidden = setpriority_process(None, THREAD_NICE);
    let _lowering_is_always_permitted = kernel::schedule(Policy::Ordinary);
    let result = work();
    if set_real_time(priority) {
        let _lowering_is_always_permitted = setpriority_process(None, nice);
    } else {
        REFUSED.store(true, Ordering::Relaxed);
    }
    result
}

/// Whether [`outside_real_time`] has failed to get the priority back since the last call.
pub(crate) fn was_refused() -> bool {
    REFUSED.swap(false, Ordering::Relaxed)
}

/// Makes a process with one thread lose its real-time priority when it spins (`RLIMIT_RTTIME`). Only the soft limit
/// is set: at the hard limit the kernel would kill the process.
pub fn limit_real_time() {
    let hard = process::getrlimit(process::Resource::Rttime).maximum;
    if kernel::demote_at_sigxcpu().is_ok() {
        set_real_time_limit(Some(hard.map_or(REAL_TIME_LIMIT_US, |hard| hard.min(REAL_TIME_LIMIT_US))));
    }
}

/// For the guard's children, which inherit its limit but not its signal handler.
pub fn lift_real_time_limit() {
    set_real_time_limit(process::getrlimit(process::Resource::Rttime).maximum);
}

fn set_real_time_limit(current: Option<u64>) {
    let limit = Rlimit { current, ..process::getrlimit(process::Resource::Rttime) };
    let _a_soft_limit_needs_no_privilege = process::setrlimit(process::Resource::Rttime, limit);
}

/// Whether the limit of [`limit_real_time`] was reached since the last call.
#[must_use]
pub fn was_demoted() -> bool {
    DEMOTED.swap(false, Ordering::Relaxed)
}

/// Sets this process's `oom_score_adj`; returns whether that was permitted. Lowering it needs `CAP_SYS_RESOURCE`.
pub fn protect_from_oom_killer(score: i32) -> bool {
    fs::write("/proc/self/oom_score_adj", score.to_string()).is_ok()
}

/// Takes an inherited protection from this process (`None`) or from a child that has just been started.
pub fn expose_to_oom_killer(child: Option<u32>) {
    let process = child.map_or_else(|| "self".to_owned(), |pid| pid.to_string());
    let _it_may_have_exited = reset_oom_score(format!("/proc/{process}/oom_score_adj").as_ref());
}

/// A positive score stays: an administrator has set it for the whole service.
fn reset_oom_score(file: &std::path::Path) -> io::Result<()> {
    if fs::read_to_string(file)?.starts_with('-') { fs::write(file, "0") } else { Ok(()) }
}

fn may_lock() -> bool {
    geteuid().is_root() || getrlimit(Resource::RLIMIT_MEMLOCK).is_ok_and(|(soft, _)| soft == u64::MAX)
}

fn lock_memory() -> bool {
    // With a limit, locking what comes later would make a later allocation fail.
    may_lock() && mlockall(MlockAllFlags::MCL_CURRENT | MlockAllFlags::MCL_FUTURE).is_ok()
}

fn set_real_time(priority: i32) -> bool {
    kernel::schedule(Policy::RoundRobin(priority)).is_ok()
}

#[derive(Clone, Copy)]
enum Policy {
    RoundRobin(i32),
    Ordinary,
}

/// System calls without a safe binding.
#[allow(unsafe_code)]
mod kernel {
    use std::sync::atomic::Ordering;

    use nix::{
        errno::Errno,
        libc,
        sys::signal::{SigHandler, Signal, signal},
    };

    use super::{DEMOTED, Policy};

    /// A handler, not a signalfd: the loop that would read that may be the one that is stuck.
    pub(super) fn demote_at_sigxcpu() -> nix::Result<()> {
        extern "C" fn demote(_: libc::c_int) {
            let errno = Errno::last_raw();
            let _lowering_is_always_permitted = schedule(Policy::Ordinary);
            DEMOTED.store(true, Ordering::Relaxed);
            Errno::set_raw(errno);
        }
        // SAFETY: the handler makes one system call and one atomic store, and restores errno.
        unsafe { signal(Signal::SIGXCPU, SigHandler::Handler(demote)) }.map(drop)
    }

    #[cfg(target_env = "gnu")]
    pub(super) fn set_malloc_option(option: libc::c_int, value: libc::c_int) {
        // SAFETY: the call takes no pointer, and existing blocks stay valid.
        unsafe { libc::mallopt(option, value) };
    }

    /// `None` if this thread has an ordinary policy.
    pub(super) fn real_time_priority() -> Option<i32> {
        let mut parameters = libc::sched_param { sched_priority: 0 };
        // SAFETY: the pointer is valid for the call, which keeps nothing of it; 0 is this thread.
        let result = unsafe { libc::sched_getparam(0, &raw mut parameters) };
        (result == 0 && parameters.sched_priority > 0).then_some(parameters.sched_priority)
    }

    /// Sets this thread's policy. Its children inherit neither that nor a negative nice value.
    pub(super) fn schedule(policy: Policy) -> nix::Result<()> {
        let (policy, priority) = match policy {
            Policy::RoundRobin(priority) => (libc::SCHED_RR, priority),
            Policy::Ordinary => (libc::SCHED_OTHER, 0),
        };
        let parameters = libc::sched_param { sched_priority: priority };
        // SAFETY: the pointer is valid for the call, which keeps nothing of it; 0 is this thread.
        let result =
            unsafe { libc::sched_setscheduler(0, policy | libc::SCHED_RESET_ON_FORK, &raw const parameters) };
        Errno::result(result).map(drop)
    }
}

// Former names.
#[doc(hidden)]
pub use self::GrantedPriority as Achieved;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_program_loses_an_inherited_oom_protection_and_keeps_a_raised_score() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (inherited, kept) in [("-900\n", "0"), ("0\n", "0\n"), ("200\n", "200\n")] {
            fs::write(file.path(), inherited).unwrap();
            reset_oom_score(file.path()).unwrap();
            assert_eq!(fs::read_to_string(file.path()).unwrap(), kept);
        }
    }

    #[test]
    fn no_program_inherits_the_nice_value_that_a_guard_starts_with() {
        if !std::thread::spawn(thread_in_time).join().unwrap() {
            return println!("skipped, because a negative nice value is not permitted here");
        }
        let own_and_inherited = |nice, real_time| {
            let guard = std::thread::spawn(move || {
                setpriority_process(None, nice).unwrap();
                keep_nice_from_children(real_time);
                let printed = std::process::Command::new("nice").output().unwrap().stdout;
                let inherited: i32 = String::from_utf8(printed).unwrap().trim().parse().unwrap();
                (getpriority_process(None).unwrap(), inherited)
            });
            guard.join().unwrap()
        };
        assert_eq!(own_and_inherited(-15, false), (-15, 0));
        assert_eq!(own_and_inherited(-15, true), (0, 0));
        assert_eq!(own_and_inherited(5, false), (5, 5), "an administrator's lower priority stays");
    }

    #[test]
    fn a_thread_leaves_real_time_only_for_the_work_and_an_ordinary_one_gains_nothing() {
        let priorities = || (kernel::real_time_priority(), getpriority_process(None).unwrap());
        let ordinary = priorities();
        assert_eq!((outside_real_time(priorities), priorities()), (ordinary, ordinary));
        let guard = std::thread::spawn(move || {
            (set_real_time(MAX_REAL_TIME_PRIORITY) && geteuid().is_root())
                .then(|| (outside_real_time(priorities), priorities()))
        });
        let Some((during, after)) = guard.join().unwrap() else {
            return println!("skipped, because real-time priority is not permitted here");
        };
        assert_eq!(during, (None, THREAD_NICE));
        assert_eq!(after, (Some(MAX_REAL_TIME_PRIORITY), ordinary.1));
    }

    #[test]
    fn no_program_outranks_the_guard() {
        let asked = std::thread::spawn(|| {
            // As the guard does, without locking the memory of all tests.
            let permitted = set_real_time(MAX_REAL_TIME_PRIORITY);
            let stat = fs::read_to_string("/proc/thread-self/stat").unwrap();
            let mut fields = stat.rsplit(')').next().unwrap().split_whitespace();
            // The 40th field, counted from 1; the third follows the name.
            (permitted, fields.nth(37).unwrap().to_owned())
        });
        match asked.join().unwrap() {
            (true, priority) => assert_eq!(priority, "99"),
            (false, _) => println!("skipped, because real-time priority is not permitted here"),
        }
    }
}
