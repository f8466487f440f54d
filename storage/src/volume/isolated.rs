//! Threads that have a file table of their own.
//!
//! A thread that waits for a hung drive cannot be killed, and keeps its file table open. With the process's table, that
//! would be the mirror's port and the areas on every healthy drive, which the next process could then not open. So each
//! area makes its system calls on threads that have no other file.
//!
//! The `unsafe` here lends a caller's borrows to such a thread, while the caller waits.

#![allow(unsafe_code)]

use std::{
    cell::Cell,
    fs, io,
    os::fd::{AsRawFd as _, BorrowedFd, RawFd},
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{Mutex, MutexGuard, PoisonError, mpsc},
    thread::{self, JoinHandle},
};

use nix::{
    sched::{CloneFlags, unshare},
    unistd::close,
};

/// As many as a secondary has writes in flight.
const MAX_IDLE_THREADS: usize = 128;
const STACK_BYTES: usize = 256 * 1024;

type Job<'a> = Box<dyn FnOnce() + Send + 'a>;

thread_local! {
    static IS_WORKER: Cell<bool> = const { Cell::new(false) };
}

/// Gives this thread its own file table, and closes all but the standard streams and `keep` in it.
///
/// # Errors
/// If the kernel refuses, or `/proc` is not mounted.
pub fn unshare_files(keep: &[RawFd]) -> io::Result<()> {
    // Neither a missing `/proc` nor a full table may leave the thread with a copy of every file.
    fs::metadata("/proc/thread-self/fd")?;
    unshare(CloneFlags::CLONE_FILES)?;
    let _now_there_is_room = (3..).find(|number| !keep.contains(number)).map(close);
    let numbers = |entry: io::Result<fs::DirEntry>| entry.ok()?.file_name().to_str()?.parse::<RawFd>().ok();
    // Collect first: the directory is itself an open file.
    let open: Vec<RawFd> = fs::read_dir("/proc/thread-self/fd")?.filter_map(numbers).collect();
    for descriptor in open.into_iter().filter(|number| *number > 2 && !keep.contains(number)) {
        let _closed = close(descriptor); // the directory's own is closed already
    }
    Ok(())
}

/// The threads of one file. They are started as needed. Once this is dropped, none has the file open.
#[derive(Debug, Default)]
pub(super) struct Workers(Mutex<Vec<Worker>>);

#[derive(Debug)]
struct Worker {
    jobs: mpsc::Sender<Job<'static>>,
    thread: JoinHandle<()>,
}

impl Worker {
    fn start(file: RawFd) -> io::Result<Self> {
        let (jobs, incoming) = mpsc::channel::<Job<'static>>();
        let serve = move || {
            IS_WORKER.set(true);
            // A container may forbid this. The thread then works with the shared table.
            let has_own_table = unshare_files(&[file]).is_ok();
            incoming.into_iter().for_each(|job| job());
            // The kernel would close it only after the thread can be joined.
            let _closed = has_own_table.then(|| close(file));
        };
        Ok(Self {
            jobs,
            thread: thread::Builder::new().name("area".into()).stack_size(STACK_BYTES).spawn(serve)?,
        })
    }

    fn stop(self) {
        drop(self.jobs);
        let _its_jobs_catch_their_panics = self.thread.join();
    }
}

impl Workers {
    fn idle(&self) -> MutexGuard<'_, Vec<Worker>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `call` on a thread that has only `file`, which must always be the same, and waits for it.
    pub(super) fn run<T: Send + 'static>(
        &self,
        file: BorrowedFd<'_>,
        call: impl FnOnce() -> io::Result<T> + Send,
    ) -> io::Result<T> {
        if IS_WORKER.get() {
            return call();
        }
        let idle = self.idle().pop();
        // A lack of threads must not look like a failure of the drive.
        let Some(worker) = idle.or_else(|| Worker::start(file.as_raw_fd()).ok()) else { return call() };
        let (done, result) = mpsc::sync_channel(1);
        let job: Job<'_> = Box::new(move || drop(done.send(catch_unwind(AssertUnwindSafe(call)))));
        // SAFETY: only the lifetime changes. This function returns once `call` has returned or unwound. The job has no
        // other borrows, and a worker runs every job that it is sent.
        let job = unsafe { std::mem::transmute::<Job<'_>, Job<'static>>(job) };
        drop(worker.jobs.send(job));
        let result = result.recv().map_err(io::Error::other)?;
        let mut idle = self.idle();
        idle.push(worker);
        let spare = (idle.len() > MAX_IDLE_THREADS).then(|| idle.swap_remove(0));
        drop(idle);
        spare.into_iter().for_each(Worker::stop);
        result.unwrap_or_else(|panic| resume_unwind(panic))
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        std::mem::take(&mut *self.idle()).into_iter().for_each(Worker::stop);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::{
        io::Read as _,
        os::{fd::AsFd as _, unix::net::UnixStream},
    };

    use super::*;

    #[test]
    fn a_worker_keeps_no_other_file_open_and_its_own_only_until_it_is_dropped() {
        let ((own, mut own_peer), (other, mut other_peer)) =
            (UnixStream::pair().unwrap(), UnixStream::pair().unwrap());
        let is_closed = |peer: &mut UnixStream| {
            peer.set_read_timeout(Some(std::time::Duration::from_secs(10))).unwrap();
            peer.read(&mut [0]).is_ok_and(|read| read == 0)
        };
        let (workers, borrowed) = (Workers::default(), [7]);
        assert_eq!(workers.run(own.as_fd(), || Ok(rustix::io::write(&own, &borrowed)?)).unwrap(), 1);
        own_peer.read_exact(&mut [0]).unwrap();
        drop(other);
        assert!(is_closed(&mut other_peer));
        drop((workers, own));
        assert!(is_closed(&mut own_peer));
    }
}
